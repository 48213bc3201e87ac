//! The port as probes, scripts and strangers use it, before a server in this process.

use std::path::Path;

use quorate_protocol::Id;
use quorate_state::State;
use quorate_zookeeper_files::{Folders, load};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::*;
use crate::Server;
use crate::admin::access::ACCESS_FILE;
use crate::config::Config;

/// What has been answered.
#[derive(Debug)]
struct Answer {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Answer {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    fn json(&self) -> serde_json::Value {
        serde_json::from_str(self.text()).unwrap()
    }

    fn error(&self) -> String {
        self.json()["error"].as_str().unwrap_or_default().to_owned()
    }
}

/// `lines` are headers, each with its end.
async fn ask(address: SocketAddr, request: &str, lines: &str) -> Answer {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("{request} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{lines}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    let body = answer.split_off(end.unwrap() + 4);
    let head = String::from_utf8(answer).unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Answer { status, head, body }
}

struct Fixture {
    folder: TempDir,
    config: Config,
    port: AdminPort,
    address: SocketAddr,
}

async fn opened(lines: &str) -> Fixture {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("zoo.cfg");
    let text = format!(
        "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.serverPort=0\n{lines}",
        folder.path().join("data").display(),
        quorate_ports::reserve_port()
    );
    std::fs::write(&file, text).unwrap();
    let config = Config::load(Some(&file), &[]).unwrap().0;
    let port = AdminPort::open(&config, |_| Router::new());
    let address = loop {
        match port.address() {
            Some(address) => break address,
            None => sleep(Duration::from_millis(5)).await,
        }
    };
    Fixture {
        folder,
        config,
        port,
        address,
    }
}

impl Fixture {
    async fn start(&self) -> Server {
        let server = Server::start(self.config.clone()).await.unwrap();
        server.ready().await;
        self.port.serves(server.node());
        server
    }

    async fn get(&self, path: &str) -> Answer {
        ask(self.address, &format!("GET {path}"), "").await
    }

    fn key(&self) -> String {
        let path = self.config.data_dir.join(ACCESS_FILE);
        let text = std::fs::read_to_string(path).unwrap();
        let key = text.trim().split_once(' ').unwrap().1;
        format!("Authorization: local {key}\r\n")
    }
}

#[tokio::test]
async fn a_probe_has_a_true_answer_in_every_phase() {
    let node = opened("").await;
    assert!(node.address.ip().is_loopback());
    assert_eq!(node.get("/livez").await.status, 200);
    let early = node.get("/readyz").await;
    assert_eq!(early.status, 503);
    assert!(early.text().contains("is starting"), "{early:?}");
    let ruok = node.get("/commands/ruok").await;
    assert_eq!(ruok.status, 200);
    assert!(ruok.error().contains("not currently serving"));

    let server = node.start().await;
    for path in ["/livez", "/readyz"] {
        let answer = node.get(path).await;
        assert_eq!((answer.status, answer.text()), (200, "ok\n"));
    }
    let verbose = node.get("/readyz?verbose").await;
    assert!(verbose.text().contains("[+]leader ok\n"), "{verbose:?}");
    assert!(verbose.text().ends_with("check passed\n"));
    let json = "Accept: application/json\r\n";
    let json = ask(node.address, "GET /readyz", json).await.json();
    assert_eq!(json["ok"], true);
    assert!(json["checks"].as_array().unwrap().len() > 4);

    node.port.stops();
    assert_eq!(node.get("/livez").await.status, 200);
    assert_eq!(node.get("/readyz").await.status, 503);
    server.shutdown().await.unwrap();
    node.port.close().await;
    assert!(TcpStream::connect(node.address).await.is_err());
}

#[tokio::test]
async fn every_command_that_only_looks_answers_anybody() {
    let node = opened("admin.commandURL=/zk/\n").await;
    let server = node.start().await;
    let page = node.get("/zk").await;
    let names = page.text().lines().filter_map(|line| {
        let name = line.strip_prefix("<a href=\"/zk/")?;
        Some(name.split('"').next().unwrap().to_owned())
    });
    let names: Vec<String> = names.collect();
    assert!(names.len() > 25, "{page:?}");
    let needs_more = [
        "drain",
        "end_session",
        "enforce_quotas",
        "backup",
        "history",
        "lock_history",
        "locks",
        "move_leader",
        "remove_limits",
        "restore",
        "set_limits",
        "snapshot",
        "undrain",
    ];
    for name in &names {
        let answer = node.get(&format!("/zk/{name}")).await;
        assert_eq!(answer.json()["command"], name.as_str());
        match name.as_str() {
            "leader" => assert_eq!(answer.error(), "server is not initialized"),
            "set_trace_mask" => assert!(answer.error().contains("traceMask")),
            name if needs_more.contains(&name) => assert!(answer.status >= 400),
            _ => {
                assert_eq!(answer.status, 200);
                assert!(answer.text().contains("\"error\" : null"), "{answer:?}");
            }
        }
    }
    let unknown = node.get("/zk/x").await;
    assert_eq!(
        (unknown.status, unknown.error()),
        (200, "Unknown command: x".to_owned())
    );
    assert_eq!(node.get("/commands/ruok").await.status, 404);
    let head = ask(node.address, "HEAD /zk/ruok", "").await;
    assert_eq!((head.status, head.body.len()), (200, 0));
    assert_eq!(ask(node.address, "PUT /zk/ruok", "").await.status, 405);
    assert_eq!(
        node.get("/zk/stmk?traceMask=7").await.json()["tracemask"],
        7
    );
    assert_eq!(node.get("/zk/gtmk").await.json()["tracemask"], 7);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn what_does_more_than_look_takes_authorisation() {
    let digest = Id::digest(b"super:secret").id;
    let lines = format!("DigestAuthenticationProvider.superDigest={digest}\n");
    let node = opened(&lines).await;
    let server = node.start().await;
    let missing = node.get("/commands/snapshot").await;
    assert_eq!(missing.status, 401);
    assert_eq!(missing.error(), "Auth info is missing for the command");
    for (shown, status) in [
        ("digest super:wrong", 403),
        // Everybody may do everything with a new tree, so this alone proves nothing.
        ("digest anybody:secret", 403),
        ("ip", 403),
        ("basic eDp5", 401),
        ("local", 401),
    ] {
        let header = format!("Authorization: {shown}\r\nX-Forwarded-For: 127.0.0.1\r\n");
        let refused = ask(node.address, "POST /commands/drain", &header).await;
        assert_eq!(refused.status, status, "{shown}");
    }
    let stats = node.get("/commands/srvr").await.json();
    assert_eq!(stats["server_stats"]["auth_failed_count"], 5);
    assert!(!server.node().drain.is_draining());

    let header = "Authorization: digest super:secret\r\n";
    let drained = ask(node.address, "POST /commands/drain", header).await;
    assert_eq!(drained.json()["drained"], true);
    assert_eq!(node.get("/readyz").await.status, 503);
    let undrained = ask(node.address, "POST /commands/undrain", &node.key()).await;
    assert_eq!(undrained.status, 200);
    assert_eq!(node.get("/readyz").await.status, 200);
    let alone = ask(node.address, "POST /commands/move-leader", &node.key()).await;
    assert_eq!(alone.status, 409);
    assert!(alone.error().contains("only voter"));
    for (query, status) in [("", 400), ("?session=31", 400), ("?session=0x1f", 404)] {
        let request = format!("POST /commands/end_session{query}");
        let refused = ask(node.address, &request, &node.key()).await;
        assert_eq!(refused.status, status, "{query}");
        let request = ask(node.address, &request, "").await;
        assert_eq!(request.status, 401, "{query}");
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_client_is_where_it_comes_from_whatever_a_header_claims() {
    let node = opened("audit.enable=true\n").await;
    let server = node.start().await;
    let lines = "Authorization: ip\r\nX-Forwarded-For: 192.0.2.1\r\nForwarded: for=192.0.2.1\r\n";
    let refused = ask(node.address, "GET /commands/snapshot", lines).await;
    assert_eq!(refused.status, 403);
    server.shutdown().await.unwrap();
    let log = node.config.data_dir.join("audit/audit.log");
    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains("\"user\":\"127.0.0.1"), "{log}");
    assert!(!log.contains("192.0.2.1"), "{log}");
}

/// The state that ZooKeeper would have of these bytes.
fn read_snapshot(folder: &Path, name: &str, bytes: &[u8]) -> State {
    let version = folder.join("version-2");
    std::fs::create_dir_all(&version).unwrap();
    std::fs::write(version.join(name), bytes).unwrap();
    let folders = Folders {
        data: folder.to_owned(),
        logs: folder.to_owned(),
    };
    load(&folders, &|_, _| {}).unwrap().unwrap().state
}

#[tokio::test]
async fn a_snapshot_is_one_that_zookeeper_starts_from_and_restores_and_restoring_here_says_what_to_do()
 {
    let node = opened("").await;
    let server = node.start().await;
    let answer = ask(node.address, "GET /commands/snap", &node.key()).await;
    assert_eq!(answer.status, 200, "{}", answer.head);
    assert!(answer.head.contains("application/octet-stream"));
    let size = format!("snapshot_size: {}\r\n", answer.body.len());
    assert!(answer.head.contains(&size), "{}", answer.head);
    let (_, zxid) = answer.head.split_once("last_zxid: 0x").unwrap();
    let zxid = zxid.lines().next().unwrap();
    let folder = node.folder.path().join("zookeeper");
    let state = read_snapshot(&folder, &format!("snapshot.{zxid}"), &answer.body);
    assert!(state.stat("/zookeeper").is_some());
    // `DataTree.deserializeZxidDigest()` and `deserializeLastProcessedZxid()` of version 3.9. The checksums in
    // between have been compared.
    let end = &answer.body[answer.body.len() - 54..];
    let (digest, last) = (&end[..20], &end[33..41]);
    assert_eq!(digest, [&[0; 11][..], &[2], &[0; 8]].concat());
    assert_eq!(last, i64::from_str_radix(zxid, 16).unwrap().to_be_bytes());
    let again = ask(node.address, "GET /commands/snapshot", &node.key()).await;
    assert_eq!(again.status, 429);
    assert!(!node.config.data_dir.join("admin-snapshot.tmp").exists());

    let restore = ask(node.address, "POST /commands/restore", &node.key()).await;
    assert_eq!(restore.status, 409);
    assert!(restore.error().contains("quorate snapshot restore"));
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_port_that_another_program_has_is_taken_when_it_is_free() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("zoo.cfg");
    let text = format!(
        "dataDir=x\nclientPort=2181\nadmin.serverPort={}\n",
        address.port()
    );
    std::fs::write(&file, text).unwrap();
    let port = AdminPort::open(&Config::load(Some(&file), &[]).unwrap().0, |_| {
        Router::new()
    });
    sleep(http::BIND_INTERVAL / 4).await;
    assert_eq!(port.address(), None);
    drop(taken);
    while port.address().is_none() {
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(ask(address, "GET /livez", "").await.status, 200);
}

#[test]
fn the_manual_has_the_table_of_pages() {
    let rows = PAGES.map(|(path, _)| format!("| `{path}` | Nothing |"));
    crate::admin::manual::assert_has_table(rows);
}
