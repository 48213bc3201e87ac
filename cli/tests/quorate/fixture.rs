//! `quorate dev` as a test fixture: free ports, the JSON description, cleanup, and the control interface.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;
use tempfile::TempDir;

use crate::dev::{free_ports, has_ended};
use crate::environment::isolated;
use crate::run::{quorate, quorate_with, said, text, until};

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const FLAGS: &str = "dev --client-port 0 --json --control --exit-with-parent";

struct Fixture {
    child: Child,
    description: Value,
    /// The fixture's `TMPDIR`.
    temporary: TempDir,
}

impl Fixture {
    fn start(flags: &[&str]) -> Self {
        Self::of(isolated(BINARY).args(FLAGS.split(' ')).args(flags))
    }

    fn of(command: &mut Command) -> Self {
        let temporary = TempDir::new().expect("a temporary directory");
        let command = command.env("TMPDIR", temporary.path());
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let mut line = String::new();
        let output = child.stdout.as_mut().expect("it is piped");
        BufReader::new(output).read_line(&mut line).expect("a line");
        Self {
            child,
            description: serde_json::from_str(&line).expect("a line of JSON"),
            temporary,
        }
    }

    fn get(&self, key: &str) -> &str {
        string(&self.description[key])
    }

    fn servers(&self) -> &[Value] {
        self.description["servers"].as_array().expect("a list")
    }

    /// Sends a control request, and returns its response, which must have this status.
    #[track_caller]
    fn post(&self, path: &str, status: u16) -> Value {
        let (found, body) = http(self.get("control"), &format!("POST {path}"), "");
        assert_eq!(found, status, "{path}: {body}");
        let body: Value = serde_json::from_str(&body).expect("JSON");
        assert_eq!(body["error"].is_string(), status != 200, "{body}");
        body
    }

    /// Checks each port once, without waiting.
    fn assert_serves(&self, server: &Value) {
        assert!(srvr(string(&server["client"])).is_ok_and(|it| it.contains("Mode: ")));
        let (status, body) = http(string(&server["admin"]), "GET /readyz?voting", "");
        assert_eq!(status, 200, "{body}");
        if let Some(etcd) = server["etcd"].as_str() {
            let (status, body) = http(etcd, "GET /health", "");
            assert_eq!(status, 200, "{body}");
        }
    }

    /// Waits until no file and no process of the fixture remains.
    fn assert_leaves_nothing(&self) {
        let variable = format!("TMPDIR={}\0", text(self.temporary.path()));
        until("all processes have exited", || {
            let mut processes = fs::read_dir("/proc").expect("Linux").flatten();
            !processes.any(|process| {
                let environment = fs::read(process.path().join("environ")).unwrap_or_default();
                String::from_utf8_lossy(&environment).contains(&variable)
            })
        });
        let left = fs::read_dir(self.temporary.path()).expect("it exists");
        assert_eq!(left.count(), 0);
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
            let _ = self.child.wait();
        }
    }
}

fn string(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn http(url: &str, request: &str, headers: &str) -> (u16, String) {
    let host = url.strip_prefix("http://").expect("a URL");
    let mut stream = TcpStream::connect(host).expect("the port is open");
    let request =
        format!("{request} HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it reads");
    let response = io::read_to_string(stream).expect("it responds");
    let (head, body) = response.split_once("\r\n\r\n").expect("a response");
    (head[9..12].parse().expect("a status"), body.to_owned())
}

fn srvr(address: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(b"srvr")?;
    io::read_to_string(stream)
}

/// A ZooKeeper connection that sends only what the test tells it to.
struct Session {
    stream: TcpStream,
    id: i64,
}

impl Session {
    fn open(address: &str) -> Self {
        let stream = TcpStream::connect(address).expect("the port is open");
        let mut session = Self { stream, id: 0 };
        // Version, last zxid, timeout, session ID, and a password of 16 bytes.
        let (timeout_ms, password_bytes) = (40_000_i32.to_be_bytes(), 16_i32.to_be_bytes());
        session.send(
            &[
                &[0; 12][..],
                &timeout_ms,
                &[0; 8],
                &password_bytes,
                &[0; 16],
            ]
            .concat(),
        );
        let response = session.receive().expect("a session");
        session.id = i64::from_be_bytes(response[8..16].try_into().expect("8 bytes"));
        session
    }

    fn send(&mut self, frame: &[u8]) {
        let length = u32::try_from(frame.len()).expect("it is short");
        let bytes = [&length.to_be_bytes(), frame].concat();
        self.stream.write_all(&bytes).expect("it is open");
    }

    fn ping(&mut self) {
        self.send(&[(-2_i32).to_be_bytes(), 11_i32.to_be_bytes()].concat());
    }

    fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame)?;
        Ok(frame)
    }

    /// Returns true if the connection is open and has nothing to read.
    fn is_silent(&self) -> bool {
        let brief = Some(Duration::from_millis(100));
        self.stream.set_read_timeout(brief).expect("a socket");
        let peeked = self.stream.peek(&mut [0]);
        self.stream.set_read_timeout(None).expect("a socket");
        peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

#[test]
fn every_port_serves_when_the_description_is_printed() {
    let mut fixture = Fixture::start(&["--etcd-port", "0"]);
    assert_eq!(fixture.servers().len(), 3);
    for (index, server) in fixture.servers().iter().enumerate() {
        fixture.assert_serves(server);
        assert_eq!(server["id"], index + 1);
        assert_eq!(server["etcd"], fixture.description["etcd"][index]);
        let client = fixture.get("connect").split(',').nth(index);
        assert_eq!(server["client"].as_str(), client);
    }
    assert!(fs::exists(fixture.get("directory")).expect("it is readable"));
    kill_process(Pid::from_child(&fixture.child), Signal::TERM).expect("it is running");
    let rest = io::read_to_string(fixture.child.stdout.take().expect("it is piped"));
    assert_eq!(rest.expect("the end of the output"), "");
    assert!(fixture.child.wait().expect("a child").success());
    fixture.assert_leaves_nothing();
}

/// Each is started by a thread that then exits, which must not count as the exit of its parent.
#[test]
fn twenty_fixtures_start_concurrently() {
    let starts = [(); 20].map(|()| thread::spawn(|| Fixture::start(&["--servers", "1"])));
    let fixtures = starts.map(|start| start.join().expect("it starts"));
    for fixture in &fixtures {
        fixture.assert_serves(&fixture.servers()[0]);
    }
    let addresses: BTreeSet<&str> = fixtures.iter().map(|it| it.get("connect")).collect();
    assert_eq!(addresses.len(), 20);
}

#[test]
fn nothing_remains_after_sigkill() {
    let script = format!("\"$0\" {FLAGS} --servers 1; exit");
    let mut parent = Fixture::of(isolated("sh").args(["-c", &script, BINARY]));
    parent.child.kill().expect("it is running");
    parent.assert_leaves_nothing();

    let mut itself = Fixture::start(&["--servers", "1"]);
    itself.child.kill().expect("it is running");
    itself.assert_leaves_nothing();

    let group = Fixture::of(isolated(BINARY).args(FLAGS.split(' ')).process_group(0));
    kill_process_group(Pid::from_child(&group.child), Signal::KILL).expect("it is running");
    group.assert_leaves_nothing();
}

#[test]
fn a_fixture_whose_output_has_no_reader_exits() {
    let (reader, writer) = io::pipe().expect("a pipe");
    drop(reader);
    let mut command = isolated(BINARY);
    let command = command.args(FLAGS.split(' ')).args(["--servers", "1"]);
    let mut child = command.stdout(writer).spawn().expect("it starts");
    until("it exits", || has_ended(child.id()));
    assert_eq!(child.wait().expect("a child").code(), Some(1));
}

#[test]
fn a_named_parent_counts_even_behind_a_wrapper_or_if_it_has_already_exited() {
    let cat = isolated("cat").stdin(Stdio::piped()).spawn();
    let mut parent = cat.expect("it starts");
    let flags = format!("{FLAGS}={} --servers 1", parent.id());
    let mut fixture = Fixture::of(isolated(BINARY).args(flags.split(' ')));
    fixture.assert_serves(&fixture.servers()[0]);
    // Its own parent may reap it only after the fixture has closed an inherited pipe.
    parent.kill().expect("it is running");
    fixture.assert_leaves_nothing();
    parent.wait().expect("a child");
    assert!(fixture.child.wait().expect("a child").success());

    let environment = [("TMPDIR", text(fixture.temporary.path()))];
    let flags: Vec<&str> = flags.split(' ').collect();
    assert!(said(&quorate_with(&flags, &environment), 1).contains("--exit-with-parent"));
    fixture.assert_leaves_nothing();
}

/// The first run has reserved ports, which no other test can take between the runs.
fn start_kept(flags: &[&str]) -> Fixture {
    let mut command = isolated(BINARY);
    let port = free_ports().to_string();
    Fixture::of(
        command
            .args(["dev", "--json", "--client-port", &port])
            .args(flags),
    )
}

#[test]
fn a_kept_directory_keeps_its_ports_and_its_data() {
    for servers in ["1", "3"] {
        let kept = TempDir::new().expect("a temporary directory");
        let flags = ["--servers", servers, "--dir", text(kept.path())];
        let first = start_kept(&[&flags[..], &["--control"]].concat());
        let connect = first.get("connect").to_owned();
        said(&quorate(&["create", "/kept", "yes", "-s", &connect]), 0);
        drop(first);
        let second = Fixture::start(&flags);
        assert_eq!(second.get("connect"), connect);
        assert_eq!(said(&quorate(&["get", "/kept", "-s", &connect]), 0), "yes");
    }
}

#[test]
fn a_kept_ensemble_that_advertises_its_client_addresses_gets_no_control_interface() {
    let kept = TempDir::new().expect("a temporary directory");
    let flags = ["--dir", text(kept.path())];
    drop(start_kept(&flags));
    let flags: Vec<&str> = FLAGS.split(' ').chain(flags).collect();
    assert!(said(&quorate(&flags), 2).contains("--control"));
}

#[test]
fn a_server_that_is_killed_during_startup_fails_the_command() {
    // With a file size limit, the kernel kills the server when it creates its first log segment.
    let script = format!("ulimit -c 0; ulimit -f 100; exec \"$0\" {FLAGS} --servers 1");
    let output = isolated("sh").args(["-c", &script, BINARY]).output();
    let output = output.expect("it starts");
    assert!(said(&output, 1).contains("server 1"));
    assert!(output.stdout.is_empty());
}

#[test]
fn a_server_restarts_after_the_binary_has_been_deleted() {
    let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let copy = directory.path().join("quorate");
    fs::hard_link(BINARY, &copy).expect("the same file system");
    let fixture = Fixture::of(
        isolated(&copy)
            .args(FLAGS.split(' '))
            .args(["--servers", "1"]),
    );
    fs::remove_file(&copy).expect("it exists");
    fixture.post("/servers/1/restart", 200);
    fixture.assert_serves(&fixture.servers()[0]);
}

#[test]
fn link_faults_affect_only_that_link() {
    let fixture = Fixture::start(&["--servers", "1", "--etcd-port", "0"]);
    let [link, other] = [(); 2].map(|()| fixture.post("/links", 200));
    let change = |action: &str| fixture.post(&format!("/links/{}/{action}", link["id"]), 200);
    let address = string(&link["connect"]);
    let mut session = Session::open(address);
    let mut bystander = Session::open(string(&other["connect"]));

    change("freeze");
    session.ping();
    bystander.ping();
    bystander.receive().expect("a response");
    assert!(session.is_silent());
    change("heal");
    session.receive().expect("the held response");

    change("cut");
    assert!(session.receive().is_err());
    for address in [address, &string(&link["etcd"][0])["http://".len()..]] {
        let refused = TcpStream::connect(address).expect_err("the link is cut");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
    bystander.ping();
    bystander.receive().expect("a response");
    change("heal");
    let mut session = Session::open(address);
    let endpoint = string(&link["etcd"][0]);
    said(
        &quorate(&["kv", "put", "a", "b", "--endpoint", endpoint]),
        0,
    );

    // A frozen link hides even the death of its server.
    change("freeze");
    fixture.post("/leader/kill", 200);
    assert!(bystander.receive().is_err());
    assert!(session.is_silent());
    change("remove");
    assert!(session.receive().is_err());
    fixture.post(&format!("/links/{}/heal", link["id"]), 404);
}

#[test]
fn an_expired_session_is_gone_from_every_server() {
    let fixture = Fixture::start(&[]);
    let forms = [|id: i64| id.to_string(), |id: i64| format!("{id:#x}")];
    for (server, form) in fixture.servers().iter().zip(forms.iter().cycle()) {
        let mut session = Session::open(string(&server["client"]));
        let path = format!("/sessions/{}/expire", form(session.id));
        let is_listed = |server: &Value| {
            let mut stream = TcpStream::connect(string(&server["client"])).expect("it serves");
            stream.write_all(b"dump").expect("it reads");
            let dump = io::read_to_string(stream).expect("it responds");
            dump.contains(&format!("{:#x}", session.id))
        };
        assert!(is_listed(server));
        fixture.post(&path, 200);
        assert!(!fixture.servers().iter().any(is_listed));
        assert!(session.receive().is_err());
        fixture.post(&path, 404);
    }
}

#[test]
fn killed_leaders_stay_down_until_they_are_restarted() {
    let fixture = Fixture::start(&["--etcd-port", "0"]);
    let connect = fixture.get("connect");
    said(&quorate(&["create", "/kept", "yes", "-s", connect]), 0);
    // The addresses would let a client bypass its link.
    let config = said(&quorate(&["get", "/zookeeper/config", "-s", connect]), 0);
    assert!(!connect.split(',').any(|address| config.contains(address)));
    let killed = [(); 2].map(|()| {
        let id = &fixture.post("/leader/kill", 200)["id"];
        let server = fixture.servers().iter().find(|it| it["id"] == *id);
        server.expect("one of the servers")
    });
    assert_ne!(killed[0], killed[1]);
    fixture.post("/leader/kill", 409);
    fixture.post("/sessions/1/expire", 409);
    for server in killed {
        let client = string(&server["client"]);
        assert!(srvr(client).is_err());
        fixture.post(&format!("/servers/{}/restart", server["id"]), 200);
        fixture.assert_serves(server);
        assert_eq!(said(&quorate(&["get", "/kept", "-s", client]), 0), "yes");
    }
}

#[test]
fn invalid_control_requests_are_rejected_and_change_nothing() {
    let fixture = Fixture::start(&["--servers", "1"]);
    for path in ["/", "/links/1/cut", "/links/x/cut", "/servers/2/restart"] {
        fixture.post(path, 404);
    }
    fixture.post("/sessions/x/expire", 400);
    let control = fixture.get("control");
    assert!(control.starts_with("http://127.0.0.1:"), "{control}");
    assert_eq!(http(control, "GET /leader/kill", "").0, 405);
    let from_a_page = "Origin: http://localhost\r\n";
    assert_eq!(http(control, "POST /leader/kill", from_a_page).0, 403);
    fixture.assert_serves(&fixture.servers()[0]);
}

#[test]
fn there_is_no_control_interface_without_its_flag() {
    let flags = ["dev", "--servers", "1", "--client-port", "0", "--json"];
    let fixture = Fixture::of(isolated(BINARY).args(flags));
    assert_eq!(fixture.description["control"], Value::Null);
}
