//! What real clients put on the wire, kept in `protocol/tests/recorded`.
//!
//! Scripts run through recording proxies against Apache ZooKeeper. `RECORD=1` writes what the clients
//! send; otherwise a test holds them to it: all that was recorded must still be sent.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::prerequisites::{Need, require};
use quorate_tests::proxy::{Direction, Proxy};
use quorate_tests::server::Product;
use quorate_tests::subjects::{Server, Settings};

use crate::interop::REFERENCE;
use crate::interop::programs::play;

/// Longer frames say nothing more.
const FRAME_BYTES_MAX: usize = 600;
/// A ping needs idle time, and both kinds of setWatches carry a zxid.
const OTHER_EACH_TIME: [i32; 3] = [11, 101, 105];

/// Runs the scripts, and compares with or writes `file`.
pub(crate) fn record(file: &str, needs: &[Need], scripts: impl Fn() -> Vec<Command>) {
    require(&[REFERENCE]);
    require(needs);
    let mut sent: Vec<String> = Vec::new();
    for script in scripts() {
        let server = Server::start(Product::ApacheZookeeper, &Settings::default()).unwrap();
        let [direct, steered] = [(); 2].map(|()| Proxy::start(server.address()).unwrap());
        play(script, direct.address(), &steered);
        for request in [direct, steered].iter().flat_map(requests) {
            if !sent.contains(&request) {
                sent.push(request);
            }
        }
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../protocol/tests/recorded");
    if std::env::var_os("RECORD").is_some() {
        let heading = "# Requests of a client, in hexadecimal, without their length and xid.";
        return fs::write(
            folder.join(file),
            format!("{heading}\n{}\n", sent.join("\n")),
        )
        .unwrap();
    }
    let recorded = fs::read_to_string(folder.join(file)).unwrap();
    for request in recorded.lines().filter(|line| !line.starts_with('#')) {
        let is_sent = sent.iter().any(|sent| sent == request);
        assert!(is_sent, "{file}: {request} is not sent any more");
    }
}

/// The requests that are the same in every run, in hexadecimal, without their xid: how many went before
/// depends on timing.
fn requests(proxy: &Proxy) -> Vec<String> {
    let pieces = proxy.recording();
    let connections = pieces.iter().map(|piece| piece.connection).max();
    let mut requests = Vec::new();
    for connection in 0..=connections.unwrap_or(0) {
        let sent = pieces.iter().filter(|piece| {
            piece.connection == connection && piece.direction == Direction::ToServer
        });
        let bytes: Vec<u8> = sent.flat_map(|piece| piece.bytes.clone()).collect();
        // The first frame asks for a session, with a password.
        for frame in frames(&bytes)
            .skip(1)
            .filter(|frame| frame.len() < FRAME_BYTES_MAX)
        {
            let request = &frame[4..];
            let op = request.first_chunk().map(|op| i32::from_be_bytes(*op));
            if op.is_some_and(|op| !OTHER_EACH_TIME.contains(&op)) {
                requests.push(request.iter().map(|byte| format!("{byte:02x}")).collect());
            }
        }
    }
    requests
}

/// The whole frames in `bytes`; none if they are no frames (a four-letter word).
fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (frame, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        bytes = rest;
        Some(frame)
    })
}
