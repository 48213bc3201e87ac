//! Tests of `zkServer.sh`, as operators' scripts use it.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use quorate_ports::reserve_port;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::environment::isolated;
use crate::run::{assert_names, quorate, said, text, until};

/// A directory with the script and a configuration file.
struct Installed {
    folder: TempDir,
}

impl Installed {
    fn new() -> Self {
        let folder = TempDir::new().expect("a temporary directory");
        let installed = Self { folder };
        symlink(env!("CARGO_BIN_EXE_quorate"), installed.path("zkServer.sh")).expect("a link");
        installed.configure(&format!("clientPort={}", reserve_port()));
        installed
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn configure(&self, line: &str) {
        let data = self.path("data");
        let text = format!(
            "dataDir={}\nclientPortAddress=127.0.0.1\n{line}\n",
            data.display()
        );
        fs::write(self.path("zoo.cfg"), text).expect("a file");
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = isolated(self.path("zkServer.sh"));
        command
            .args(words)
            .env("ZOOCFGDIR", self.folder.path())
            .env("ZOO_LOG_DIR", self.path("logs"))
            .stdin(Stdio::null());
        command
    }

    fn run(&self, words: &[&str]) -> Output {
        self.command(words).output().expect("the script runs")
    }
}

/// Stops the server, so that a failed test leaves no process behind.
impl Drop for Installed {
    fn drop(&mut self) {
        self.run(&["stop"]);
    }
}

#[test]
fn start_status_restart_and_stop_behave_like_zookeepers_script() {
    let installed = Installed::new();
    let pid_file = installed.path("data/zookeeper_server.pid");

    let stopped = said(&installed.run(&["status"]), 1);
    assert!(
        stopped.contains("Error contacting service. It is probably not running."),
        "{stopped}"
    );
    assert!(!installed.path("data").exists(), "looking changes nothing");

    assert!(said(&installed.run(&["start"]), 0).contains("Starting zookeeper ... STARTED"));
    let pid = fs::read_to_string(&pid_file).expect("a pid file");
    assert!(
        said(&installed.run(&["start"]), 1).contains(&format!("already running as process {pid}."))
    );
    until("it serves", || installed.run(&["status"]).status.success());
    assert!(said(&installed.run(&["status"]), 0).contains("\nMode: standalone\n"));

    assert!(said(&installed.run(&["restart", "zoo.cfg"]), 0).contains("STARTED"));
    assert_ne!(fs::read_to_string(&pid_file).expect("a pid file"), pid);

    assert!(
        said(
            &installed.run(&["--config", text(installed.folder.path()), "stop"]),
            0
        )
        .contains("STOPPED")
    );
    assert!(!pid_file.exists());
    assert!(said(&installed.run(&["stop"]), 0).contains("no zookeeper to stop"));
}

/// This is the container image's command.
#[cfg(target_os = "linux")]
#[test]
fn a_foreground_server_starts_without_huge_pages() {
    rustix::thread::disable_transparent_huge_pages(false).expect("Linux has this setting");
    let installed = Installed::new();
    let mut command = installed.command(&["start-foreground"]);
    let mut server = command.stderr(Stdio::null()).spawn().expect("it starts");
    until("it serves", || installed.run(&["status"]).status.success());
    let status = fs::read_to_string(format!("/proc/{}/status", server.id()));
    server.kill().expect("it runs");
    server.wait().expect("it exits");
    assert!(status.expect("it ran").contains("THP_enabled:\t0\n"));
}

#[test]
fn stop_ends_a_server_whose_binary_has_another_name() {
    // A hard link needs the binary's file system.
    let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    for name in ["quorate-1.2.3", "zkServer.sh", "etcd"] {
        let binary = directory.path().join(name);
        fs::hard_link(env!("CARGO_BIN_EXE_quorate"), &binary).expect("a hard link");
        let installed = Installed::new();
        fs::remove_file(installed.path("zkServer.sh")).expect("the link exists");
        symlink(&binary, installed.path("zkServer.sh")).expect("a link");
        said(&installed.run(&["start"]), 0);
        let pid = fs::read_to_string(installed.path("data/zookeeper_server.pid"));
        let pid = pid.ok().and_then(|pid| Pid::from_raw(pid.parse().ok()?));
        until("it serves", || installed.run(&["status"]).status.success());

        said(&installed.run(&["stop"]), 0);
        if installed.run(&["status"]).status.success() {
            kill_process(pid.expect("a pid file"), Signal::KILL).expect("the server is running");
            panic!("{name} still serves after stop");
        }
    }
}

/// Starts a server under another program name and writes its PID file, as an operator's own script would.
fn start_renamed(installed: &Installed, zoo_cfg: &str) -> (Child, PathBuf) {
    let server = isolated(env!("CARGO_BIN_EXE_quorate"))
        .arg0("quorate-1.2.3")
        .args(["serve", zoo_cfg])
        .current_dir(installed.folder.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the server starts");
    until("it serves", || installed.run(&["status"]).status.success());
    let pid_file = installed.path("data/zookeeper_server.pid");
    fs::write(&pid_file, server.id().to_string()).expect("a file");
    (server, pid_file)
}

#[cfg(target_os = "linux")]
fn assert_stop_ends(installed: &Installed, mut server: Child) {
    let stopped = installed.run(&["stop"]);
    let status = installed.run(&["status"]);
    server.kill().expect("the server is a child");
    server.wait().expect("the server exits");
    said(&stopped, 0);
    said(&status, 1);
}

#[cfg(target_os = "linux")]
#[test]
fn stop_recognizes_a_server_by_its_configuration_file() {
    let installed = Installed::new();
    let (server, _) = start_renamed(&installed, text(&installed.path("zoo.cfg")));
    assert_stop_ends(&installed, server);
}

#[test]
fn start_and_stop_fail_and_keep_the_pid_file_of_an_unrecognized_server() {
    let installed = Installed::new();
    let (mut server, pid_file) = start_renamed(&installed, "zoo.cfg");
    let pid = server.id().to_string();
    let started = installed.run(&["start"]);
    let stopped = installed.run(&["stop"]);
    server.kill().expect("the server is running");
    server.wait().expect("the server exits");
    assert!(said(&started, 1).contains(&pid));
    assert!(said(&stopped, 1).contains(&pid));
    assert!(pid_file.exists());

    // After a reboot, both files can name an unrelated process.
    for file in [&pid_file, &installed.path("data/lock")] {
        fs::write(file, std::process::id().to_string()).expect("a file");
    }
    said(&installed.run(&["stop"]), 0);
    assert!(!pid_file.exists());
}

#[test]
fn stop_ends_apache_zookeeper_with_either_main_class() {
    for class in ["quorum.QuorumPeerMain", "ZooKeeperServerMain"] {
        let installed = Installed::new();
        // Only the command line matters. The shell waits until its input is closed.
        let mut java = isolated("sh")
            .args([
                "-c",
                "read line",
                &format!("org.apache.zookeeper.server.{class}"),
            ])
            .stdin(Stdio::piped())
            .spawn()
            .expect("the shell starts");
        let pid_file = installed.path("pid");
        until("the process is stopped", || {
            fs::write(&pid_file, java.id().to_string()).expect("a file");
            let stopped = installed
                .command(&["stop"])
                .env("ZOOPIDFILE", &pid_file)
                .output();
            said(&stopped.expect("the script runs"), 0).contains("STOPPED")
        });
        let status = java.wait().expect("the shell exits");
        assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
    }
}

/// A directory under `/run` is missing after every reboot.
#[test]
fn start_creates_the_directory_of_the_pid_file() {
    for name in ["run/zookeeper/pid", "pid"] {
        let installed = Installed::new();
        let run = |verb: &str| {
            let mut command = installed.command(&[verb]);
            command
                .current_dir(installed.folder.path())
                .env("ZOOPIDFILE", name);
            command.output().expect("the script runs")
        };
        let started = run("start");
        let has_pid_file = installed.path(name).is_file();
        let stopped = run("stop");
        assert!(said(&started, 0).contains("STARTED"));
        assert!(has_pid_file, "{name}");
        assert!(said(&stopped, 0).contains("STOPPED"));
    }
}

/// The PID file survives a power failure, after which its PID may belong to any process.
#[test]
fn a_pid_file_that_names_an_unrelated_process_is_stale() {
    let installed = Installed::new();
    fs::create_dir(installed.path("data")).expect("a folder");
    let pid_file = installed.path("data/zookeeper_server.pid");
    fs::write(&pid_file, std::process::id().to_string()).expect("a file");
    assert!(said(&installed.run(&["stop"]), 0).contains("no zookeeper to stop"));
    fs::write(&pid_file, std::process::id().to_string()).expect("a file");
    assert!(said(&installed.run(&["start"]), 0).contains("STARTED"));
}

#[cfg(target_os = "linux")]
#[test]
fn a_pid_file_that_names_a_client_or_the_script_itself_is_stale() {
    let installed = Installed::new();
    fs::create_dir(installed.path("data")).expect("a directory");
    let pid_file = installed.path("data/zookeeper_server.pid");
    // The client keeps reconnecting to a port that never responds.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("an address").to_string();
    let mut client = isolated(env!("CARGO_BIN_EXE_quorate"))
        .args(["get", "/serve", "--server", &address, "--timeout", "10m"])
        .stderr(Stdio::null())
        .spawn()
        .expect("the client starts");
    silent.set_nonblocking(true).expect("a socket");
    until("the client connects", || silent.accept().is_ok());
    let outputs = ["stop", "start"].map(|verb| {
        fs::write(&pid_file, client.id().to_string()).expect("a file");
        installed.run(&[verb])
    });
    let has_exited = client.try_wait().expect("the client is a child").is_some();
    client.kill().expect("the client is a child");
    client.wait().expect("the client exits");
    assert!(!has_exited, "stop ended the client");
    assert!(said(&outputs[1], 0).contains("STARTED"));
    said(&installed.run(&["stop"]), 0);

    // A container's processes get the same IDs after each restart.
    let script = r#"echo $$ >"$ZOOPIDFILE" && exec "$0" stop"#;
    let stopped = isolated("sh")
        .args(["-c", script, text(&installed.path("zkServer.sh"))])
        .env("ZOOCFGDIR", installed.folder.path())
        .env("ZOOPIDFILE", &pid_file)
        .output();
    said(&stopped.expect("the script runs"), 0);
}

#[cfg(target_os = "linux")]
#[test]
fn stop_ends_a_server_that_runs_in_the_foreground() {
    let installed = Installed::new();
    let mut command = installed.command(&["start-foreground"]);
    let server = command.stderr(Stdio::null()).spawn().expect("it starts");
    until("it serves", || installed.run(&["status"]).status.success());
    let pid_file = installed.path("data/zookeeper_server.pid");
    fs::write(pid_file, server.id().to_string()).expect("a file");
    assert_stop_ends(&installed, server);
}

#[cfg(target_os = "linux")]
#[test]
fn a_pid_file_that_names_another_server_is_stale() {
    let (installed, other) = (Installed::new(), Installed::new());
    said(&other.run(&["start"]), 0);
    until("it serves", || other.run(&["status"]).status.success());
    fs::create_dir(installed.path("data")).expect("a directory");
    let pid = fs::read(other.path("data/zookeeper_server.pid")).expect("a pid file");
    for verb in ["stop", "start"] {
        for file in ["data/zookeeper_server.pid", "data/lock"] {
            fs::write(installed.path(file), &pid).expect("a file");
        }
        said(&installed.run(&[verb]), 0);
        said(&other.run(&["status"]), 0);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn stop_fails_if_the_configuration_names_another_directory_than_its_server_holds() {
    let installed = Installed::new();
    said(&installed.run(&["start"]), 0);
    until("it serves", || installed.run(&["status"]).status.success());
    let mut stop = installed.command(&["stop"]);
    stop.env("ZOOPIDFILE", installed.path("data/zookeeper_server.pid"))
        .env("QUORATE_DATA_DIR", installed.path("moved"));
    assert_names(&said(&stop.output().expect("it runs"), 1), &["moved"]);
    assert!(said(&installed.run(&["stop"]), 0).contains("STOPPED"));
}

#[cfg(target_os = "linux")]
#[test]
fn stop_ends_a_starting_server_only_if_it_has_this_configuration() {
    let (installed, other) = (Installed::new(), Installed::new());
    // Opening a FIFO without a writer blocks, so the server never reaches its data directory.
    let fifo = installed.path("fifo");
    rustix::fs::mkfifoat(rustix::fs::CWD, &fifo, rustix::fs::Mode::RWXU).expect("a FIFO");
    let mut server = isolated(env!("CARGO_BIN_EXE_quorate"))
        .args(["serve", "zoo.cfg", "--super-digest-file", text(&fifo)])
        .current_dir(installed.folder.path())
        .spawn()
        .expect("the server starts");
    let command_line = format!("/proc/{}/cmdline", server.id());
    until("it runs", || {
        fs::read(&command_line).is_ok_and(|it| !it.is_empty())
    });
    let [by_other, by_own] = [&other, &installed].map(|it| {
        fs::write(it.path("pid"), server.id().to_string()).expect("a file");
        let mut stop = it.command(&["stop"]);
        stop.env("ZOOPIDFILE", it.path("pid")).output()
    });
    server.kill().expect("the server is a child");
    let status = server.wait().expect("the server exits");
    assert!(!said(&by_other.expect("it runs"), 0).contains("STOPPED"));
    assert!(said(&by_own.expect("it runs"), 0).contains("STOPPED"));
    assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
}

#[test]
fn concurrent_starts_leave_one_server_that_stop_finds() {
    let installed = Installed::new();
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let starts = [(); 4].map(|()| {
        isolated("sh")
            .args(["-c", r#"read -r line; exec "$0" start >/dev/null 2>&1"#])
            .arg(installed.path("zkServer.sh"))
            .env("ZOOCFGDIR", installed.folder.path())
            .env("ZOO_LOG_DIR", installed.path("logs"))
            .stdin(reader.try_clone().expect("a descriptor"))
            .spawn()
            .expect("the shell starts")
    });
    // Releases all shells together.
    drop(writer);
    let statuses = starts.map(|mut it| it.wait().expect("the script exits"));
    until("it serves", || installed.run(&["status"]).status.success());
    let pid = fs::read_to_string(installed.path("data/lock")).expect("a lock file");
    said(&installed.run(&["stop"]), 0);
    if installed.run(&["status"]).status.success() {
        let pid = Pid::from_raw(pid.trim().parse().expect("a number"));
        kill_process(pid.expect("a process ID"), Signal::KILL).expect("the server is running");
        panic!("a server still serves after stop");
    }
    assert_eq!(statuses.iter().filter(|it| it.success()).count(), 1);
}

#[test]
fn a_foreign_lock_on_the_output_file_does_not_prevent_start() {
    let installed = Installed::new();
    said(&installed.run(&["start"]), 0);
    said(&installed.run(&["stop"]), 0);
    let logs = fs::read_dir(installed.path("logs")).expect("a directory");
    let open = |it: fs::DirEntry| fs::File::open(it.path()).expect("a file");
    let files = Vec::from_iter(logs.flatten().map(open));
    assert!(!files.is_empty());
    for file in &files {
        file.lock().expect("a lock");
    }
    said(&installed.run(&["start"]), 0);
}

#[test]
fn empty_variables_select_the_default_configuration_and_pid_files() {
    for name in ["ZOOCFG", "ZOOPIDFILE"] {
        let installed = Installed::new();
        let started = installed.command(&["start"]).env(name, "").output();
        said(&started.expect("the script runs"), 0);
        assert!(installed.path("data/zookeeper_server.pid").is_file());
    }
}

#[test]
fn start_fails_with_the_reason_if_the_server_exits_immediately() {
    let installed = Installed::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port();
    installed.configure(&format!("clientPort={port}"));
    // The script waits one second, and on a busy machine the server may take longer to try its port.
    let mut failed = String::new();
    until("it ends while the script looks", || {
        let output = installed.run(&["start"]);
        let has_failed = output.status.code() == Some(1);
        failed = said(&output, i32::from(has_failed));
        has_failed && failed.contains("FAILED TO START")
    });
    assert!(failed.contains(&format!("127.0.0.1:{port}")), "{failed}");
    // A configuration error must not stop the running server.
    installed.configure("clientPort=many");
    let refused = said(&installed.run(&["restart"]), 2);
    assert!(!refused.contains("Stopping"), "{refused}");
}

/// Starts a TLS-only server with `more` appended to its configuration. Returns the directory of its certificates.
fn start_with_tls_alone(installed: &Installed, more: &str) -> PathBuf {
    let made = installed.path("certs");
    said(&quorate(&["certs", "init", "--dir", text(&made)]), 0);
    let zoo_cfg = format!(
        "dataDir={}\nsecureClientPort={}\nssl.keyStore.location={}\nssl.trustStore.location={}\n{more}\n",
        text(&installed.path("data")),
        reserve_port(),
        text(&made.join("localhost.pem")),
        text(&made.join("ca.pem")),
    );
    fs::write(installed.path("zoo.cfg"), zoo_cfg).expect("a file");
    assert!(said(&installed.run(&["start"]), 0).contains("STARTED"));
    until("it serves", || installed.run(&["status"]).status.success());
    made
}

#[test]
fn status_of_a_tls_only_server_needs_no_certificate() {
    let installed = Installed::new();
    start_with_tls_alone(&installed, &format!("admin.serverPort={}", reserve_port()));
    let status = said(&installed.run(&["status"]), 0);
    assert!(
        status.contains("Client SSL: true.\nMode: standalone\n"),
        "{status}"
    );
}

#[test]
fn status_without_an_admin_port_uses_the_server_or_client_tls_files() {
    let installed = Installed::new();
    let made = start_with_tls_alone(&installed, "admin.enableServer=false");
    let with_flags = |key_store: &str| {
        let path = made.join(key_store);
        let flags = format!("-Xmx64m -Dzookeeper.ssl.keyStore.location={}", text(&path));
        let mut status = installed.command(&["status"]);
        status
            .env("CLIENT_JVMFLAGS", flags)
            .output()
            .expect("it runs")
    };
    assert!(said(&with_flags("client.pem"), 0).contains("\nMode: standalone\n"));
    let failed = said(&with_flags("absent.pem"), 1);
    assert_names(&failed, &["absent.pem", "os error 2"]);
}
