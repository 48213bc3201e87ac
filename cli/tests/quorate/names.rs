//! Names that clients choose: reserved paths, sequence numbers, etcd's locks, and control characters.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Output;

use quorate_ports::reserve_port;
use quorate_state::Numbers;
use serde_json::json;
use tempfile::TempDir;

use crate::lone::{Lone, wait};
use crate::run::{assert_names, quorate, said, text, until};

struct Fixture {
    directory: TempDir,
    server: Lone,
    admin: u16,
    etcd: u16,
}

impl Fixture {
    fn new() -> Self {
        let (directory, admin, etcd) = (
            TempDir::new().expect("a directory"),
            reserve_port(),
            reserve_port(),
        );
        let settings =
            format!("admin.serverPort={admin}\netcdPort={etcd}\n4lw.commands.whitelist=*\n");
        let server = Lone::of(
            env!("CARGO_BIN_EXE_quorate").into(),
            directory.path(),
            &settings,
        );
        Self {
            directory,
            server,
            admin,
            etcd,
        }
    }

    fn start(&mut self) {
        self.server.start();
        until("it serves", || self.run("ls /").status.success());
    }

    fn run(&self, words: &str) -> Output {
        let address = self.server.address();
        quorate(&Vec::from_iter(
            words.split(' ').chain(["--server", &address]),
        ))
    }

    fn metrics(&self) -> String {
        exchange(self.admin, b"GET /metrics HTTP/1.0\r\n\r\n")
    }

    fn call(&self, call: &str, body: &serde_json::Value) {
        let body = body.to_string();
        let request = format!(
            "POST /v3/{call} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        until(call, || {
            exchange(self.etcd, request.as_bytes()).contains(" 200 ")
        });
    }

    fn put(&self, key: &str, value: &str, lease: i64) {
        use base64::prelude::{BASE64_STANDARD, Engine as _};
        let [key, value] = [key, value].map(|it| BASE64_STANDARD.encode(it));
        self.call(
            "kv/put",
            &json!({ "key": key, "value": value, "lease": lease }),
        );
    }
}

fn exchange(port: u16, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    stream.write_all(request).expect("it is sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).ok();
    response
}

#[test]
fn virtual_znodes_cannot_be_hidden_and_stored_ones_are_kept_but_not_believed() {
    let mut fixture = Fixture::new();
    fixture.start();
    for path in ["/zookeeper/ensemble", "/zookeeper/lock-history/-/lock"] {
        assert!(
            !fixture
                .run(&format!("create {path} x --parents"))
                .status
                .success()
        );
        said(&fixture.run(&format!("stat {path}")), 6);
    }
    said(&fixture.run("create /zookeeper/other"), 0);
    fixture.server.stop();

    // An earlier release has stored such znodes.
    let mut fixture = Fixture::new();
    fixture.store_shadows();
    fixture.start();
    assert_names(
        &said(&fixture.run("get /zookeeper/ensemble"), 0),
        &["stored"],
    );
    assert_names(
        &said(&fixture.run("who /lock --history"), 7),
        &["/zookeeper/lock-history"],
    );
    said(&fixture.run("create /app"), 0);
    let undo = format!(
        "undo /app --from {} --latest --yes",
        text(&fixture.server.config())
    );
    assert_names(
        &said(&fixture.run(&undo), 2),
        &["/zookeeper/ensemble", "--other-ensemble"],
    );
    for path in ["/zookeeper/ensemble", "/zookeeper/lock-history"] {
        said(&fixture.run(&format!("rm --recursive --yes {path}")), 0);
    }
    said(&fixture.run("who /lock --history"), 0);
    said(&fixture.run(&undo), 0);
}

impl Fixture {
    /// Begins the server's data with real znodes at the reserved paths.
    fn store_shadows(&self) {
        let mut lines = vec![json!({ "quorate_tree": 1, "path": "/zookeeper", "zxid": "0x1" })];
        for path in [
            "",
            "/ensemble",
            "/lock-history",
            "/lock-history/-",
            "/lock-history/-/lock",
        ] {
            lines.push(json!({
                "path": format!("/zookeeper{path}"), "text": "stored", "acl": ["world:anyone:cdrwa"],
                "version": 0, "cversion": 0, "aversion": 0, "children_created": 1, "ctime": 1, "mtime": 1,
                "czxid": "0x1", "mzxid": "0x1", "pzxid": "0x1",
            }));
        }
        let file = self.directory.path().join("tree.jsonl");
        fs::write(
            &file,
            lines
                .iter()
                .map(|line| format!("{line}\n"))
                .collect::<String>(),
        )
        .expect("a file");
        said(
            &quorate(&["import", text(&file), text(&self.server.config())]),
            0,
        );
    }
}

#[test]
fn a_directory_refuses_sequence_numbers_with_eleven_digits_until_it_is_recreated() {
    let mut fixture = Fixture::new();
    fixture.start();
    said(&fixture.run("create /q"), 0);
    let advance = |fixture: &Fixture, counter| {
        let request = Numbers::new(0, 0, counter).request("/q");
        until("the counter is raised", || {
            wait(async {
                let client = fixture.server.client().await;
                let set = client.set(&request.path, request.data.clone().unwrap_or_default());
                set.if_version(request.version).await.is_ok()
            })
        });
    };
    let next = |fixture: &Fixture| fixture.run("create /q/n- --sequential");
    advance(&fixture, 9_989_999_999);
    assert_names(&said(&next(&fixture), 0), &["/q/n-9989999999"]);
    assert!(!next(&fixture).status.success());
    said(&fixture.run("create /q/plain"), 0);
    assert_names(
        &fixture.metrics(),
        &["quorate_sequence_numbers_left{directory=\"/q\"} 0\n"],
    );

    fixture.server.stop();
    let to = fixture.directory.path().join("zookeeper");
    let exported = quorate(&["export", text(&fixture.server.config()), "--to", text(&to)]);
    assert_names(&said(&exported, 0), &["/q", "2147483647"]);

    fixture.start();
    said(&fixture.run("rm --recursive --yes /q"), 0);
    said(&fixture.run("create /q"), 0);
    advance(&fixture, 3_000_000_000);
    said(&next(&fixture), 0);
    said(&fixture.run("rm --recursive --yes /q"), 0);
    said(&fixture.run("create /q"), 0);
    assert_names(
        &fixture.metrics(),
        &["quorate_sequence_numbers_left{directory=\"\"} 2147483647\n"],
    );
    assert_names(&said(&next(&fixture), 0), &["/q/n-0000000000"]);
}

#[test]
fn who_shows_the_locks_of_nodes_etcd3_and_never_calls_an_unknown_layout_free() {
    const LEASE: i64 = 7_587_869_753_155_676_689;
    let mut fixture = Fixture::new();
    fixture.start();
    fixture.call("lease/grant", &json!({ "ID": LEASE, "TTL": 600 }));
    fixture.put("/jobs/report", "", LEASE);
    fixture.put(&format!("election/billing/{LEASE}"), "node-a", LEASE);
    fixture.put("/odd/holder", "x", LEASE);
    fixture.put("/unleased", "", 0);
    fixture.put("/locks/python", "uuid", LEASE);
    fixture.put(&format!("/go/{LEASE:x}"), "", LEASE);
    fixture.put(&format!("registry/{LEASE}"), "10.0.0.1:80", LEASE);
    for (name, code, fact) in [
        ("/jobs/report", 0, "holds"),
        ("billing", 0, "node-a"),
        ("election/billing", 0, "node-a"),
        ("/odd", 6, "not recognized"),
        ("/odd/holder", 6, "not recognized"),
        ("/unleased", 6, "not recognized"),
        ("registry", 6, "not recognized"),
        ("python", 0, "holds"),
        ("/go/", 0, "holds"),
        ("/absent", 0, "not held"),
    ] {
        let who = fixture.run(&format!(
            "who etcd:{name} --endpoint 127.0.0.1:{}",
            fixture.etcd
        ));
        assert_names(&said(&who, code), &[fact]);
    }
    let all = fixture.run(&format!("who --admin {}", text(&fixture.server.config())));
    assert_names(&said(&all, 0), &["etcd:election/billing", "node-a"]);
}

#[test]
fn control_characters_in_names_are_escaped_in_metrics_and_watch_listings() {
    const NAME: &str = "a\u{1b}[2J\r\u{9b}\nb";
    let mut fixture = Fixture::new();
    fixture.start();
    for lease in [1, 2] {
        fixture.call("lease/grant", &json!({ "ID": lease, "TTL": 600 }));
        fixture.put(&format!("{NAME}/{lease}"), "", lease);
    }
    // Our client refuses such a path, so these are the frames of a new session and of `exists` with a watch.
    let port: u16 = fixture
        .server
        .address()
        .rsplit(':')
        .next()
        .and_then(|it| it.parse().ok())
        .expect("a port");
    let sized = |bytes: &[u8]| {
        [
            &u32::try_from(bytes.len())
                .expect("it is short")
                .to_be_bytes(),
            bytes,
        ]
        .concat()
    };
    let connect = [
        &[0; 12][..],
        &60_000_u32.to_be_bytes(),
        &[0; 8],
        &sized(&[0; 16]),
    ]
    .concat();
    let exists = [
        &[0, 0, 0, 1, 0, 0, 0, 3][..],
        &sized(format!("/{NAME}").as_bytes()),
        &[1],
    ]
    .concat();
    let mut watcher = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    watcher
        .write_all(&[sized(&connect), sized(&exists)].concat())
        .expect("it is sent");
    let pages: [&dyn Fn() -> String; 3] = [
        &|| {
            fixture
                .metrics()
                .split_once("\r\n\r\n")
                .map(|(_, body)| body.to_owned())
                .unwrap_or_default()
        },
        &|| exchange(port, b"wchp"),
        &|| exchange(port, b"wchc"),
    ];
    for page in pages {
        until("the name is listed", || page().contains("[2J"));
        let page = page();
        assert!(
            !page.contains(['\u{1b}', '\r', '\u{9b}']) && !page.contains("\nb\n"),
            "{page:?}"
        );
    }
}

#[test]
fn the_list_of_all_locks_fails_if_an_acl_hides_a_part_of_the_tree() {
    let mut fixture = Fixture::new();
    fixture.start();
    said(&fixture.run("create /private"), 0);
    said(&fixture.run("who"), 0);
    said(&fixture.run("acl set /private ip:192.0.2.1:r --yes"), 0);
    assert_names(&said(&fixture.run("who"), 9), &["--auth"]);
    let config = text(&fixture.server.config()).to_owned();
    said(&fixture.run(&format!("who --admin {config}")), 0);
}
