//! Tests of the `quorate serve` process: startup conditions and signal handling.

use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStderr, ExitStatus, Stdio};

use quorate_ports::reserve_port;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::environment::isolated;
use crate::lone::{freeze, signal};
use crate::run::{quorate, quorate_with, said, text, until};

/// A server on a free port of this machine, and its log.
pub(super) struct Server {
    child: Child,
    log: Lines<BufReader<ChildStderr>>,
}

impl Server {
    pub(super) fn start(data: &Path, flags: &[&str]) -> Self {
        Self::start_with(data, flags, &[])
    }

    pub(super) fn start_with(data: &Path, flags: &[&str], environment: &[(&str, &str)]) -> Self {
        let mut arguments = vec!["serve", "--client-port", "0", "--data-dir", text(data)];
        arguments.extend(flags);
        Self::run(&arguments, environment)
    }

    /// Any command that serves until it is stopped.
    pub(super) fn run(arguments: &[&str], environment: &[(&str, &str)]) -> Self {
        let mut child = isolated(env!("CARGO_BIN_EXE_quorate"))
            .args(arguments)
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary runs");
        let log = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        Self { child, log }
    }

    /// Starts a server that must refuse to serve and exit with code 3, and returns its error
    /// message.
    pub(super) fn refused(data: &Path) -> String {
        let mut server = Self::start(data, &[]);
        let lines = server.log.by_ref().map_while(Result::ok);
        let mut last = lines.skip_while(|line| {
            assert!(!line.contains("serving clients"), "{line}");
            !line.starts_with("quorate: ")
        });
        let reason = last.next().expect("a reason");
        drop(last);
        assert_eq!(
            server.child.wait().expect("it is our child").code(),
            Some(3)
        );
        reason
    }

    /// Reads the log up to the first line that contains `text`, and returns that line.
    pub(super) fn says(&mut self, text: &str) -> String {
        let mut before = String::new();
        for line in self.log.by_ref().map_while(Result::ok) {
            if line.contains(text) {
                return line;
            }
            before.push_str(&line);
            before.push('\n');
        }
        panic!("it never said \"{text}\": {before}");
    }

    pub(super) fn signal(&self, which: Signal) {
        signal(&self.child, which);
    }

    pub(super) fn freeze(&self) {
        freeze(&self.child);
    }

    pub(super) fn end(mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        let _rest: Vec<_> = self.log.by_ref().collect();
        self.child.wait().expect("it is our child")
    }
}

/// Kills the server, so that a failed test leaves no process behind.
impl Drop for Server {
    fn drop(&mut self) {
        // The server may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// These settings guard against an unmounted volume. The markers are those of ZooKeeper's
/// `zkServer-initialize.sh`.
#[test]
fn with_autocreate_disabled_a_server_starts_empty_only_in_an_initialized_directory() {
    let folder = TempDir::new().expect("a temporary directory");
    for (setting, data, mark) in [
        (
            ("JVMFLAGS", "-Dzookeeper.datadir.autocreate=false"),
            "one",
            "version-2",
        ),
        (("ZOO_DATADIR_AUTOCREATE_DISABLE", "1"), "two", "version-2"),
        (
            ("SERVER_JVMFLAGS", "-Dzookeeper.db.autocreate=false"),
            "three",
            "initialize",
        ),
    ] {
        let data = folder.path().join(data);
        let arguments = ["serve", "--client-port", "0", "--data-dir", text(&data)];
        let refuse = || {
            let refused = said(&quorate_with(&arguments, &[setting]), 3);
            assert!(refused.contains(text(&data.join(mark))), "{refused}");
        };
        refuse();
        assert_eq!(data.exists(), mark == "initialize", "{setting:?}");
        // A freshly formatted volume may contain this directory.
        fs::create_dir_all(data.join("lost+found")).expect("a folder");
        refuse();

        fs::create_dir(data.join(mark)).expect("a folder");
        if mark == "initialize" {
            fs::remove_dir(data.join(mark)).expect("it is there");
            fs::write(data.join(mark), "").expect("a file");
        }
        for _ in 0..2 {
            let mut server = Server::start_with(&data, &[], &[setting]);
            server.says("serving clients");
            assert_eq!(server.end().code(), Some(0));
        }
        if mark == "initialize" {
            // The marker permits only one empty start.
            fs::remove_dir_all(&data).expect("it is there");
            refuse();
        }
    }
}

#[test]
fn sighup_is_logged_and_does_not_stop_the_server() {
    let folder = TempDir::new().expect("a temporary directory");
    let mut server = Server::start(&folder.path().join("data"), &[]);
    server.says("serving clients");
    for _ in 0..2 {
        server.signal(Signal::HUP);
        server.says("SIGHUP");
    }
    assert_eq!(server.end().code(), Some(0));
}

#[test]
fn sighup_reloads_valid_certificates_and_rejects_invalid_ones() {
    let folder = TempDir::new().expect("a temporary directory");
    let certs = folder.path().join("certs");
    let init = || said(&quorate(&["certs", "init", "--dir", text(&certs)]), 0);
    init();
    let own = certs.join("localhost.pem");
    let lines = format!(
        "client.portUnification=true\nclient.certReload=false\n\
         ssl.keyStore.location={}\nssl.trustStore.location={}\n",
        own.display(),
        certs.join("ca.pem").display()
    );
    let config = folder.path().join("zoo.cfg");
    fs::write(&config, lines).expect("a file");
    let mut server = Server::start(&folder.path().join("data"), &[text(&config)]);
    server.says("serving clients");
    server.signal(Signal::HUP);
    server.says("unchanged");
    fs::remove_file(&own).expect("it is there");
    server.signal(Signal::HUP);
    server.says(text(&own));
    init();
    server.signal(Signal::HUP);
    server.says("SIGHUP: reloaded");
    assert_eq!(server.end().code(), Some(0));
}

/// PowerShell's `>` writes UTF-16.
#[test]
fn a_super_digest_may_come_from_a_file_in_utf_16() {
    let folder = TempDir::new().expect("a temporary directory");
    let file = folder.path().join("digest");
    let text = "\u{feff}super:gTmFuTZBmGXBUZ4NrKAk5uSWfOQ=\r\n";
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&file, bytes).expect("a file");
    let flag = format!("--super-digest-file={}", file.display());
    let mut server = Server::start(&folder.path().join("data"), &[&flag]);
    server.says("serving clients");
    assert_eq!(server.end().code(), Some(0));
}

/// A fresh server's memory is scattered, so huge pages would double its size.
#[cfg(target_os = "linux")]
#[test]
fn a_server_enables_huge_pages_once_it_has_grown() {
    // A server that inherits a ban on huge pages keeps it.
    rustix::thread::disable_transparent_huge_pages(false).expect("Linux has this setting");
    let folder = TempDir::new().expect("a temporary directory");
    let port = reserve_port().to_string();
    let data = folder.path().join("data");
    let flags = ["serve", "--client-port", &port, "--data-dir", text(&data)];
    let mut server = Server::run(&flags, &[]);
    server.says("serving clients");
    let takes = |process: &str, wanted: &str| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
        status.contains(&format!("THP_enabled:\t{wanted}\n"))
    };
    let process = server.child.id().to_string();
    assert!(takes(&process, "0"));
    let memory = fs::read_to_string(format!("/proc/{process}/smaps_rollup")).expect("it runs");
    let huge = memory
        .lines()
        .find_map(|line| line.strip_prefix("AnonHugePages:"));
    let huge = huge.and_then(|kib| kib.split_whitespace().next()?.parse::<u32>().ok());
    // The allocator starts before the server can disable huge pages.
    assert!(huge <= Some(4096), "{memory}");
    let large = vec![b'd'; 900_000];
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = quorate_client::Client::connect(&format!("127.0.0.1:{port}")).await;
        let client = client.expect("the server accepts a session");
        for number in 0..310 {
            let created = client.create(&format!("/{number}"), &large).await;
            created.expect("the server stores the znode");
        }
    });
    until("huge pages", || takes(&process, "1"));
}
