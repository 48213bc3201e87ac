//! A client that behaves, beside those that do not: it must not notice them.

use std::time::{Duration, Instant};

use quorate_protocol::Request;
use quorate_tests::client::{Connection, create, get_children, get_data, set_data};
use quorate_tests::this_test::until;

use crate::single_server::harness::Node;

const FOLDER: &str = "/neighbour";
const ZNODES: usize = 20;

/// A session with data that nobody else touches.
pub(super) struct Neighbour {
    pub(super) client: Connection,
    version: i32,
    /// The longest that one of its questions took.
    pub(super) slowest: Duration,
}

impl Neighbour {
    /// Starts a server, and has somebody work on it.
    pub(super) fn beside(node: Node) -> (Node, Self) {
        let node = node.started();
        // A short handshake timeout can expire while the session is being committed.
        let mut client = until(|| Connection::open(node.address(), 10_000));
        client.ask(&create(FOLDER, b"", 0));
        for number in 0..ZNODES {
            let ephemeral = i32::from(number % 2 == 0);
            let made = client.call(&create(&path(number), &data(number), ephemeral));
            assert_eq!(made.unwrap().code(), 0);
        }
        let neighbour = Self {
            client,
            version: 0,
            slowest: Duration::ZERO,
        };
        (node, neighbour)
    }

    /// Sends a ping, a write and a read. A missing bound costs minutes, which exceeds the connection's hang deadline;
    /// `quorate-bench strain` measures the latency.
    pub(super) fn goes_on(&mut self, after: &str) {
        let set = set_data(FOLDER, b"x", self.version);
        for request in [Request::Ping, set, get_data(FOLDER, false)] {
            let begun = Instant::now();
            let reply = self.client.call(&request);
            let reply = reply.unwrap_or_else(|error| panic!("after {after}: {error}"));
            assert_eq!(reply.code(), 0, "after {after}: {request:?}");
            self.slowest = self.slowest.max(begun.elapsed());
            if let (Request::GetData(_), Some(stat)) = (&request, reply.stat()) {
                assert_eq!(stat.version, self.version, "after {after}");
            }
            if matches!(request, Request::SetData(_)) {
                self.version += 1;
            }
        }
    }

    /// All it ever wrote is there, as it wrote it.
    pub(super) fn has_everything(&mut self) {
        let children = self.client.ask(&get_children(FOLDER, false));
        assert_eq!(children.children().unwrap().len(), ZNODES);
        for number in 0..ZNODES {
            let read = self.client.ask(&get_data(&path(number), false));
            assert_eq!(read.data(), Some(&data(number)[..]), "{}", path(number));
            let stat = read.stat().unwrap();
            assert_eq!((stat.version, stat.aversion), (0, 0), "{}", path(number));
        }
    }
}

fn path(number: usize) -> String {
    format!("{FOLDER}/{number}")
}

fn data(number: usize) -> Vec<u8> {
    format!("data of {number}").into_bytes()
}
