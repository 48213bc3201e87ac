//! `quorate health` and `status` where the `server.N` lines do not say where clients go: nobody can ask the other servers.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use quorate_ports::reserve_port;
use serde_json::Value;
use tempfile::TempDir;

use crate::run::{quorate, said, until};
use crate::serve::Server;

/// Where the server answers clients.
fn address(server: &mut Server) -> String {
    let line = server.says("serving clients");
    let address = line.split("address=").nth(1).expect("an address");
    address
        .split_whitespace()
        .next()
        .expect("it has an end")
        .to_owned()
}

#[test]
fn each_server_gives_the_same_verdict_and_a_dead_one_has_its_id() {
    let folder = TempDir::new().expect("a temporary directory");
    let lines: Vec<String> = (1..=3)
        .map(|id| {
            format!(
                "--server={id}=127.0.0.1:{}:{}",
                reserve_port(),
                reserve_port()
            )
        })
        .collect();
    let start = |id: usize| {
        let id = id.to_string();
        let mut flags = vec!["--server-id", &id, "--client-address", "127.0.0.1"];
        flags.extend(lines.iter().map(String::as_str));
        Server::start(&folder.path().join(&id), &flags)
    };
    let mut servers: Vec<Server> = (1..=3).map(start).collect();
    let addresses: Vec<String> = servers.iter_mut().map(address).collect();
    let healthy = "healthy: 3 of 3 ";
    for address in &addresses {
        until_verdict(address, 0, healthy);
    }

    let dead = servers.remove(0);
    assert_eq!(dead.end().code(), Some(0));
    for address in &addresses[1..] {
        until_verdict(address, 1, "unhealthy: 2 of 3 ");
    }
    let status = quorate(&["status", "--server", &addresses.join(","), "-o", "json"]);
    let rows: Vec<Value> = serde_json::from_str(&said(&status, 0)).expect("JSON");
    let ids: Vec<(Option<u64>, bool)> = rows
        .iter()
        .map(|row| (row["id"].as_u64(), row["role"] == "down"))
        .collect();
    assert_eq!(ids, [(Some(1), true), (Some(2), false), (Some(3), false)]);

    // The last one does not know yet that it is alone.
    drop(servers.remove(0));
    let last = addresses[2].clone();
    let checking = thread::spawn(move || {
        said(
            &quorate(&["health", "--server", &last, "--timeout", "1h"]),
            8,
        )
    });
    until("health exits without a quorum", || checking.is_finished());
    let verdict = checking.join().expect("the exit code is 8");
    assert!(verdict.contains("not served"), "{verdict}");
}

/// Relays one connection. The first response to `srvr` reports a follower, as all servers do during a transfer.
fn relay(mut client: TcpStream, upstream: &str, has_led: &AtomicBool) -> io::Result<()> {
    let (mut server, mut first) = (TcpStream::connect(upstream)?, [0; 4]);
    client.read_exact(&mut first)?;
    server.write_all(&first)?;
    if &first == b"srvr" && !has_led.swap(true, Relaxed) {
        let response = io::read_to_string(server)?.replace("standalone", "follower");
        return client.write_all(response.as_bytes());
    }
    let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
    thread::spawn(move || io::copy(&mut from, &mut to));
    io::copy(&mut server, &mut client)?;
    client.shutdown(Shutdown::Write)
}

#[test]
fn health_finds_a_leader_that_took_over_during_the_check() {
    let folder = TempDir::new().expect("a temporary directory");
    let mut server = Server::start(folder.path(), &["--client-address", "127.0.0.1"]);
    let upstream = address(&mut server);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let relayed = listener.local_addr().expect("an address").to_string();
    let has_led = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&has_led);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (upstream, has_led) = (upstream.clone(), Arc::clone(&shared));
            thread::spawn(move || relay(client, &upstream, &has_led));
        }
    });
    said(
        &quorate(&["health", "--server", &relayed, "--timeout", "1m"]),
        0,
    );
    assert!(has_led.load(Relaxed));
}

fn until_verdict(address: &str, code: i32, verdict: &str) {
    until(verdict, || {
        let asked = quorate(&["health", "--server", address]);
        let text = String::from_utf8_lossy(&asked.stdout);
        asked.status.code() == Some(code) && text.starts_with(verdict)
    });
}
