//! The binary under the name `etcd`, as launchers start it and wait for it.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::symlink;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_ports::{reserve_address, reserve_port};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::environment::isolated;
use crate::run::{assert_names, said, until};

const READY: &str = "ready to serve client requests";
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(60));

/// The working directory of some members, with a link `etcd` to the binary.
struct Lab(TempDir);

/// Serves clients on the socket `NAME.sock`, and logs to `NAME.log`.
struct Member {
    process: Child,
    /// The path of its files without an extension.
    stem: PathBuf,
    systemd: UnixDatagram,
}

impl Lab {
    fn new() -> Self {
        let directory = TempDir::new().expect("a directory");
        symlink(env!("CARGO_BIN_EXE_quorate"), directory.path().join("etcd")).expect("a link");
        Self(directory)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn etcd(&self, words: &str) -> Command {
        let mut command = isolated(self.path("etcd"));
        command.args(words.split_whitespace());
        command.current_dir(self.0.path()).stdin(Stdio::null());
        command
    }

    fn start(&self, name: &str, flags: &str) -> Member {
        let stem = self.path(name);
        let file = |extension| stem.with_extension(extension);
        fs::remove_file(file("notify")).ok();
        let systemd = UnixDatagram::bind(file("notify")).expect("a socket");
        systemd.set_read_timeout(TIMEOUT).expect("a timeout");
        let clients = format!("unix://{}", file("sock").display());
        let process = self
            .etcd(&format!(
                "--name={name} --listen-client-urls={clients} {flags}"
            ))
            .env("NOTIFY_SOCKET", file("notify"))
            .stdout(File::create(file("out")).expect("a file"))
            .stderr(File::create(file("log")).expect("a file"))
            .spawn()
            .expect("the binary runs");
        Member {
            process,
            stem,
            systemd,
        }
    }
}

impl Member {
    fn read(&self, extension: &str) -> String {
        fs::read_to_string(self.stem.with_extension(extension)).unwrap_or_default()
    }

    fn notification(&self) -> String {
        let mut message = [0; 1000];
        let length = self.systemd.recv(&mut message);
        let length = length.unwrap_or_else(|error| panic!("{error}: {}", self.read("log")));
        String::from_utf8_lossy(&message[..length]).into_owned()
    }

    /// Waits for `READY=1`, and writes without a retry.
    fn until_writable(&self) {
        while !self.notification().contains("READY=1") {}
        self.call("kv/put", &json!({ "key": "YQ==" }));
    }

    fn call(&self, method: &str, request: &Value) -> Value {
        let mut socket =
            UnixStream::connect(self.stem.with_extension("sock")).expect("the member listens");
        socket.set_read_timeout(TIMEOUT).expect("a timeout");
        let (body, mut response) = (request.to_string(), String::new());
        let head = format!(
            "POST /v3/{method} HTTP/1.0\r\nContent-Length: {}",
            body.len()
        );
        write!(socket, "{head}\r\n\r\n{body}").expect("the request is sent");
        socket.read_to_string(&mut response).expect("a response");
        let (head, body) = response.split_once("\r\n\r\n").expect("a body");
        assert!(head.contains(" 200 "), "{response}");
        serde_json::from_str(body).expect("JSON")
    }

    fn remove(&self, name: &str) {
        let list = self.call("cluster/member/list", &json!({ "linearizable": true }));
        let mut members = list["members"].as_array().expect("a list").iter();
        let member = members
            .find(|it| it["name"] == name)
            .expect("a member of that name");
        assert_eq!(member["peerURLs"], json!([format!("unix://{name}:1")]));
        self.call("cluster/member/remove", &json!({ "ID": member["ID"] }));
    }

    fn exit_code(&mut self) -> Option<i32> {
        until("an exit", || {
            self.process.try_wait().expect("a child").is_some()
        });
        self.process.wait().expect("a child").code()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The flags of a member whose peers use Unix sockets.
fn member_flags(name: &str, all: &[&str]) -> String {
    let all: Vec<_> = all.iter().map(|it| format!("{it}=unix://{it}:1")).collect();
    format!(
        "--listen-peer-urls=unix://{name}:1 --initial-advertise-peer-urls=unix://{name}:1 --initial-cluster={}",
        all.join(",")
    )
}

#[test]
fn a_test_server_logs_json_and_restarts_over_its_abandoned_socket() {
    let lab = Lab::new();
    for _ in 0..2 {
        let member = lab.start(
            "a",
            "--listen-peer-urls=http://127.0.0.1:0 --log-level=debug",
        );
        member.until_writable();
        until(READY, || member.read("log").contains(READY));
        let log = member.read("log");
        for line in log.split_inclusive('\n').filter(|it| it.ends_with('\n')) {
            let entry: Value = serde_json::from_str(line).unwrap();
            let text = |key: &str| entry[key].as_str().unwrap();
            assert!(["debug", "info", "warn"].contains(&text("level")), "{line}");
            assert!(text("caller").contains(".rs:") && !text("msg").is_empty());
            humantime::parse_rfc3339(text("ts")).unwrap();
        }
    }
}

#[test]
fn the_log_goes_to_every_output_in_the_chosen_format() {
    let flags = "--listen-peer-urls=unix://a:1 --log-format=console --log-outputs=stdout,a.file";
    let lab = Lab::new();
    let member = lab.start("a", flags);
    for output in ["out", "file"] {
        let is_ready = |line: &str| line.split('\t').nth(3) == Some(READY);
        until(output, || member.read(output).lines().any(is_ready));
    }
    assert_eq!(member.read("log"), "");
}

#[test]
fn members_are_ready_only_when_they_can_write_and_exit_when_removed() {
    let lab = Lab::new();
    let flags = |name| member_flags(name, &["a", "b", "c"]) + " --set initLimit=1";
    let a = lab.start("a", &flags("a"));
    let waiting = a.notification();
    assert!(!waiting.contains("READY=1"), "{waiting}");
    let [mut b, c] = ["b", "c"].map(|name| lab.start(name, &flags(name)));
    for member in [&a, &b, &c] {
        member.until_writable();
    }

    drop(c);
    a.call("kv/put", &json!({ "key": "YQ==" }));
    a.remove("c");
    let mut c = lab.start("c", &flags("c"));
    assert_eq!(c.exit_code(), Some(0));

    a.remove("b");
    assert_eq!(b.exit_code(), Some(0));
    assert!(!lab.path("b.sock").exists());

    let peer = json!({ "peerURLs": ["unix://d:1"] });
    a.call("cluster/member/add", &peer);
    let flags = member_flags("d", &["a", "d"]) + " --initial-cluster-state=existing";
    let d = lab.start("d", &flags);
    d.until_writable();
    assert!(d.call("maintenance/status", &json!({}))["isLearner"].is_null());
}

#[test]
fn a_wiped_first_member_does_not_bootstrap_beside_a_running_leader() {
    let lab = Lab::new();
    let flags = member_flags("a", &["a"]);
    let a = lab.start("a", &flags);
    a.until_writable();
    let names = ["a", "b", "c"];
    let _peers = [1, 2].map(|index| {
        let name = names[index];
        let peer = json!({ "peerURLs": [format!("unix://{name}:1")] });
        a.call("cluster/member/add", &peer);
        let flags = member_flags(name, &names[..=index]) + " --initial-cluster-state=existing";
        let member = lab.start(name, &flags);
        member.until_writable();
        member
    });
    drop(a);
    // The member listens for two of its heartbeats, and the leader dials at each of its own.
    let (directory, flags) = (lab.path("a.etcd"), flags + " --heartbeat-interval=200");
    // A busy machine can delay the leader. The member then discards its new cluster into a subdirectory.
    until("a start that does not bootstrap", || {
        fs::remove_dir_all(&directory).unwrap();
        let a = lab.start("a", &flags);
        until("a peer", || a.read("log").contains("trying to reach"));
        drop(a);
        let mut files = fs::read_dir(&directory).unwrap().map(Result::unwrap);
        !files.any(|it| it.path().is_dir() || it.file_name() == "identity")
    });
}

#[test]
fn peers_are_accepted_at_the_listen_url_and_not_at_the_advertised_one() {
    let (lab, ip, port) = (Lab::new(), reserve_address(), reserve_port());
    let flags = format!(
        "--listen-peer-urls=http://{ip}:2380 --initial-advertise-peer-urls=http://127.0.0.1:{port}"
    );
    let member = lab.start("a", &flags);
    member.until_writable();
    TcpStream::connect((ip, 2380)).unwrap();
    TcpStream::connect((ip, port)).unwrap_err();
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap_err();
}

#[test]
fn a_check_fails_as_the_start_does_and_changes_nothing() {
    let lab = Lab::new();
    fs::write(lab.path("file"), "not a certificate").unwrap();
    let base = "--listen-client-urls=unix://a.sock --listen-peer-urls=unix://a:1";
    let run = |flags: &str| lab.etcd(&format!("{base} {flags}")).output().unwrap();
    said(
        &run("--check --force-new-cluster --listen-client-urls=unixs://a.sock --auto-tls"),
        0,
    );
    said(
        &run("--check --data-dir=new --listen-client-urls=unix://new/a.sock,unix://new/a.sock"),
        0,
    );
    assert_eq!(fs::read_dir(lab.0.path()).unwrap().count(), 2);
    for (flags, code, fact) in [
        ("--max-request-bytes=104857600", 2, "--max-request-bytes"),
        ("--max-txn-ops=100000", 2, "--max-txn-ops"),
        (
            "--auto-compaction-mode=revision --auto-compaction-retention=1h",
            2,
            "--auto-compaction-retention",
        ),
        ("--set=tickTime=soon", 2, "tickTime"),
        ("--initial-cluster=other=unix://a:1", 2, "--name"),
        ("--initial-cluster-state=existing", 2, "--initial-cluster"),
        (
            "--initial-cluster=default=unix:///a.sock",
            2,
            "unix:///a.sock",
        ),
        (
            "--initial-cluster=default=http://127.0.0.1:0,b=http://127.0.0.1:1",
            2,
            "127.0.0.1:0",
        ),
        (
            "--listen-client-urls=unixs://a.sock --cert-file=file --key-file=file",
            2,
            "file",
        ),
        (
            "--listen-client-urls=unix://missing/a.sock",
            3,
            "missing/a.sock",
        ),
        ("--data-dir=file/data", 3, "file/data"),
    ] {
        for mode in ["--check", ""] {
            assert_names(&said(&run(&format!("{flags} {mode}")), code), &[fact]);
        }
    }
}

#[test]
fn a_second_start_leaves_the_files_of_a_running_member_alone() {
    let lab = Lab::new();
    let member = lab.start("a", &member_flags("a", &["a"]));
    member.until_writable();
    let saved = || fs::read_to_string(lab.path("a.etcd/members.cfg")).unwrap();
    let before = saved();
    let flags = member_flags("b", &["b"])
        + " --name=b --data-dir=a.etcd --listen-client-urls=unixs://b.sock --auto-tls";
    said(&lab.etcd(&flags).output().unwrap(), 3);
    assert_eq!(saved(), before);
    assert!(!lab.path("a.etcd/tls.crt").exists());
}

#[test]
fn a_member_restarts_although_its_saved_members_cannot_be_rewritten() {
    let (lab, flags) = (Lab::new(), member_flags("a", &["a"]));
    lab.start("a", &flags).until_writable();
    // This fails the write, as a full disk does.
    fs::create_dir(lab.path("a.etcd/members.cfg.tmp")).unwrap();
    lab.start("a", &flags).until_writable();
    let moved = member_flags("b", &["b"]).replace(":1", ":2")
        + " --data-dir=a.etcd --listen-client-urls=unix://a.sock";
    let output = lab.etcd(&moved).output().unwrap();
    assert_names(&said(&output, 3), &["members.cfg"]);
}

#[test]
fn a_check_finds_what_is_in_the_way_of_the_sockets_and_certificates() {
    let lab = Lab::new();
    for directory in ["damaged/fixtures/client", "taken"] {
        fs::create_dir_all(lab.path(directory)).unwrap();
    }
    for file in [
        "file:1",
        "damaged/fixtures/client/cert.pem",
        "damaged/fixtures/client/key.pem",
        "taken/tls.crt",
    ] {
        fs::write(lab.path(file), "data").unwrap();
    }
    symlink("missing", lab.path("dangling")).unwrap();
    let base = "--listen-client-urls=unixs://a.sock --auto-tls --listen-peer-urls=unix://a:1";
    let (url, long) = (
        format!("http://127.0.0.1:{}", reserve_port()),
        "x".repeat(200),
    );
    for (flags, code) in [
        ("--listen-client-urls=unix://file:1", 3),
        ("--listen-peer-urls=unix://file:1", 3),
        ("--listen-metrics-urls=unix://a.sock", 3),
        (&format!("--listen-client-urls=unix://{long}"), 3),
        (
            &format!("--listen-client-urls={url} --listen-metrics-urls={url}"),
            4,
        ),
        (
            &format!("--listen-client-urls={url} --listen-peer-urls={url}"),
            4,
        ),
        (
            &format!(
                "--listen-client-urls={url} --listen-peer-urls= --initial-advertise-peer-urls={url}"
            ),
            4,
        ),
        ("--data-dir=damaged", 2),
        ("--data-dir=taken", 3),
        ("--data-dir=dangling", 3),
    ] {
        for mode in ["--check", ""] {
            said(
                &lab.etcd(&format!("{base} {flags} {mode}"))
                    .output()
                    .unwrap(),
                code,
            );
        }
    }
}

#[test]
fn clients_may_use_port_2181_while_the_zookeeper_port_is_closed() {
    let lab = Lab::new();
    for (is_open, code) in [(false, 0), (true, 2)] {
        let flags = format!(
            "--check --listen-client-urls=http://127.0.0.1:2181 --set quorate.zookeeperPortEnabled={is_open}"
        );
        said(&lab.etcd(&flags).output().unwrap(), code);
    }
}

#[test]
fn an_unknown_cipher_suite_is_reported() {
    let lab = Lab::new();
    let flags = "--check --listen-client-urls=unixs://a.sock --auto-tls \
                 --cipher-suites=TLS_MISSPELT,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
    let warnings = said(&lab.etcd(flags).output().unwrap(), 0);
    assert_names(&warnings, &["TLS_MISSPELT"]);
    assert!(!warnings.contains("CHACHA20"), "{warnings}");
}

#[test]
fn a_configuration_file_cannot_turn_a_start_into_a_check() {
    let lab = Lab::new();
    let keys = "check: true\nversion: 3\nlisten-client-urls: unix://a.sock\nlisten-peer-urls: unix://a:1\n";
    fs::write(lab.path("etcd.yaml"), keys).unwrap();
    lab.start("a", "--config-file=etcd.yaml").until_writable();
}

#[test]
fn the_proxies_are_refused_by_name() {
    let lab = Lab::new();
    for proxy in ["gateway", "grpc-proxy"] {
        let output = lab.etcd(&format!("{proxy} start")).output().unwrap();
        assert_names(&said(&output, 2), &[&format!("etcd {proxy}")]);
    }
}

#[test]
fn the_yaml_that_etcd_accepts_is_accepted() {
    let lab = Lab::new();
    let keys = "quota-backend-bytes: 8.589934592e+09\nmax-txn-ops: 0x\nmax-txn-ops: 256\nlog-level: INFO\nName: a\n\
                watch-progress-notify-interval: 5e+09\nsocket-options:\n  reuse-address: true\n  reuse-port: true\n---\nlog-level: none\n";
    fs::write(lab.path("etcd.yaml"), keys).unwrap();
    let checked = said(
        &lab.etcd("--check --config-file=etcd.yaml")
            .output()
            .unwrap(),
        0,
    );
    assert!(!checked.contains("is not a setting"), "{checked}");
}

#[test]
fn the_gateway_can_be_turned_off() {
    let lab = Lab::new();
    let member = lab.start(
        "a",
        "--listen-peer-urls=unix://a:1 --enable-grpc-gateway=false",
    );
    while !member.notification().contains("READY=1") {}
    for (request, status) in [
        ("POST /v3/maintenance/status", " 404 "),
        ("GET /version", " 200 "),
    ] {
        let (mut socket, mut response) = (
            UnixStream::connect(lab.path("a.sock")).unwrap(),
            String::new(),
        );
        write!(socket, "{request} HTTP/1.0\r\n\r\n").unwrap();
        socket.read_to_string(&mut response).unwrap();
        assert!(response.contains(status), "{response}");
    }
}

#[test]
fn a_check_does_not_count_members_that_only_etcds_data_can_tell() {
    let lab = Lab::new();
    let warns = |members: &[&str]| {
        let flags = format!(
            "--check --name=a --listen-client-urls=unix://a.sock {}",
            member_flags("a", members)
        );
        said(&lab.etcd(&flags).output().unwrap(), 0).contains("WARNING: --initial-cluster:")
    };
    assert!(warns(&["a"]));
    fs::create_dir_all(lab.path("a.etcd/member/snap")).unwrap();
    // A running etcd locks its database.
    let database = File::create(lab.path("a.etcd/member/snap/db")).unwrap();
    database.lock().unwrap();
    assert!(!warns(&["a", "b", "c"]));
    // The flag of a cluster's first member often names only that member.
    assert!(!warns(&["a"]));
}
