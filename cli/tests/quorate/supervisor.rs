//! What systemd is told, by a socket that stands for its own.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use quorate_ports::reserve_port;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::run::text;
use crate::serve::Server;

/// Far longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(60);
const OF_OTHERS: &str = "of other services";

struct Systemd {
    folder: TempDir,
    socket: UnixDatagram,
}

impl Systemd {
    fn new() -> Self {
        let folder = TempDir::new().expect("a temporary directory");
        let socket = UnixDatagram::bind(folder.path().join("notify")).expect("a socket");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        Self { folder, socket }
    }

    fn start(&self, flags: &[&str]) -> Server {
        let socket = self.folder.path().join("notify");
        let environment = [
            ("NOTIFY_SOCKET", text(&socket)),
            ("WATCHDOG_USEC", "300000"),
        ];
        Server::start_with(&self.folder.path().join("data"), flags, &environment)
    }

    fn fill_queue(&self) {
        let others = UnixDatagram::unbound().expect("a socket");
        others.set_nonblocking(true).expect("a mode");
        let notify = self.folder.path().join("notify");
        while others.send_to(OF_OTHERS.as_bytes(), &notify).is_ok() {}
    }

    /// The server's next message that is no sign of life.
    fn hears(&self) -> String {
        loop {
            let message = self.next();
            if message != "WATCHDOG=1" && message != OF_OTHERS {
                return message;
            }
        }
    }

    fn next(&self) -> String {
        let mut message = [0; 1000];
        let length = self.socket.recv(&mut message).expect("a message");
        String::from_utf8_lossy(&message[..length]).into_owned()
    }
}

#[test]
fn systemd_is_told_when_a_server_serves_reloads_and_stops() {
    let systemd = Systemd::new();
    let server = systemd.start(&[]);
    assert_eq!(systemd.hears(), "READY=1\nSTATUS=serving clients");
    server.signal(Signal::HUP);
    assert!(systemd.hears().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(systemd.hears(), "READY=1");
    server.signal(Signal::TERM);
    assert_eq!(systemd.hears(), "STOPPING=1\nSTATUS=stopping");
    assert_eq!(server.end().code(), Some(0));
}

#[test]
fn a_server_gives_signs_of_life_for_as_long_as_it_moves() {
    let systemd = Systemd::new();
    let server = systemd.start(&[]);
    systemd.hears();
    for _ in 0..3 {
        assert_eq!(systemd.next(), "WATCHDOG=1");
    }
    server.freeze();
    // What it has said before.
    systemd.socket.set_nonblocking(true).expect("a mode");
    while systemd.socket.recv(&mut [0; 100]).is_ok() {}
    systemd.socket.set_nonblocking(false).expect("a mode");
    let interval = Some(Duration::from_millis(300));
    systemd
        .socket
        .set_read_timeout(interval)
        .expect("a timeout");
    assert!(systemd.socket.recv(&mut [0; 100]).is_err());
    server.signal(Signal::CONT);
    assert_eq!(server.end().code(), Some(0));
}

#[test]
fn systemd_learns_the_state_once_its_queue_has_room_again() {
    let systemd = Systemd::new();
    systemd.fill_queue();
    let mut server = systemd.start(&[]);
    server.says("serving clients");
    assert_eq!(systemd.hears(), "READY=1\nSTATUS=serving clients");
    // Also the last one, which the end of the process must not cut off.
    systemd.fill_queue();
    server.signal(Signal::TERM);
    server.says("stopped");
    assert_eq!(systemd.hears(), "STOPPING=1\nSTATUS=stopping");
    assert_eq!(server.end().code(), Some(0));
}

/// Whoever starts one server after the other, and waits for each, would never get to the second.
#[test]
fn a_new_server_counts_as_started_while_it_waits_for_the_others() {
    let systemd = Systemd::new();
    let mut flags = vec!["--tick-ms", "100", "--server-id", "1"];
    let lines: Vec<String> = (1..=3)
        .map(|id| {
            format!(
                "--server={id}=127.0.0.1:{}:{}",
                reserve_port(),
                reserve_port()
            )
        })
        .collect();
    flags.extend(lines.iter().map(String::as_str));
    let server = systemd.start(&flags);
    let message = systemd.hears();
    assert!(message.starts_with("READY=1\nSTATUS=waiting"), "{message}");
    assert_eq!(server.end().code(), Some(0));
}

#[test]
fn a_server_runs_without_the_systemd_that_its_variables_name() {
    let folder = TempDir::new().expect("a temporary directory");
    let nobody = Path::new("/no/such/socket");
    let environment = [("NOTIFY_SOCKET", text(nobody))];
    let mut server = Server::start_with(&folder.path().join("data"), &[], &environment);
    server.says("serving clients");
    assert_eq!(server.end().code(), Some(0));
}
