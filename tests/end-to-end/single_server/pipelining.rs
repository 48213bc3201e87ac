//! Pipelined requests make progress under any limits on the requests in flight.

use std::thread;

use quorate_protocol::Request;
use quorate_tests::client::{Connection, create, exists, get_data, set_data, sync};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::single_server::harness::Node;

const SEED: u64 = 46;
const DRAWS: usize = 12;
const CLIENTS: usize = 3;
const REQUESTS: usize = 300;
/// Admits a long request, which reserves memory before it is read.
const FRAME_BYTES: u64 = 100_000;
const LONG_DATA_BYTES: usize = 70_000;
const COUNT_MAX: u64 = i32::MAX as u64;

/// Draws from the whole range, with small orders of magnitude as the most likely.
fn draw(rng: &mut StdRng, min: u64, max: u64) -> u64 {
    let bits = rng.random_range(0..=max.ilog2() + 1);
    let bits = rng.random_range(0..=bits);
    (min + rng.random_range(0..1 << bits)).min(max)
}

/// Runs of one kind of request, each long enough to fill a small window.
fn burst(rng: &mut StdRng, path: &str) -> Vec<Request> {
    let mut requests = Vec::new();
    while requests.len() < REQUESTS {
        let (request, run_max) = match rng.random_range(0..7) {
            0 => (set_data(path, b"x", -1), 20),
            1 => (set_data("/", &vec![7; LONG_DATA_BYTES], -1), 3),
            2 => (sync(path), 10),
            3 => (Request::Ping, 10),
            4 => (exists(path, false), 100),
            _ => (get_data(path, false), 100),
        };
        requests.extend(vec![request; rng.random_range(1..=run_max)]);
    }
    requests
}

/// Sends all requests at once and nothing afterwards, so no further input can wake the connection.
fn assert_answered_in_order(client: &mut Connection, path: &str, requests: &[Request]) {
    assert_eq!(client.ask(&create(path, b"", 0)).code(), 0);
    let mut version = 0;
    for (request, reply) in requests.iter().zip(client.ask_all(requests)) {
        assert_eq!(reply.code(), 0, "{:?}", request.op());
        match request {
            Request::SetData(set) if set.path == path => version += 1,
            Request::GetData(_) => assert_eq!(reply.stat().unwrap().version, version),
            _ => {}
        }
    }
}

#[test]
fn pipelined_requests_are_all_answered_under_any_limits() {
    let rng = &mut StdRng::seed_from_u64(SEED);
    let mut counts = vec![
        (1, 1),
        (1, COUNT_MAX),
        (COUNT_MAX, 1),
        (COUNT_MAX, COUNT_MAX),
    ];
    counts.extend((0..DRAWS).map(|_| (draw(rng, 1, COUNT_MAX), draw(rng, 1, COUNT_MAX))));
    for (global, per_connection) in counts {
        let limits = [
            ("globalOutstandingLimit", global),
            ("quorate.requestsPerConnectionMax", per_connection),
            ("jute.maxbuffer", FRAME_BYTES),
            ("quorate.requestBytesMax", draw(rng, FRAME_BYTES, 1 << 40)),
            ("quorate.outboxBytesMax", draw(rng, FRAME_BYTES, 1 << 40)),
            ("quorate.bulkWritesMin", draw(rng, 1, COUNT_MAX)),
            ("quorate.memoryBudgetBytes", draw(rng, 1, 1 << 40)),
        ];
        println!("{limits:?}");
        let with = |node: Node, (key, value): (&str, u64)| node.with(key, &value.to_string());
        let node = limits.into_iter().fold(Node::new(), with).started();
        // While it is active, the others share the window for bulk writers.
        let mut interactive = node.connect();
        assert_eq!(interactive.ask(&set_data("/", b"", -1)).code(), 0);
        thread::scope(|scope| {
            for number in 0..CLIENTS {
                let (mut client, path) = (node.connect(), format!("/{number}"));
                let requests = burst(rng, &path);
                scope.spawn(move || assert_answered_in_order(&mut client, &path, &requests));
            }
        });
    }
}

#[test]
fn a_burst_of_reads_is_answered_under_zookeepers_default_limit() {
    let node = Node::new().with("globalOutstandingLimit", "1000");
    let (_node, mut client) = node.connected();
    assert_answered_in_order(&mut client, "/a", &vec![get_data("/a", false); 3_000]);
}
