//! The wall clock may jump; sessions live by another one.

use std::time::{Duration, Instant};

use quorate_protocol::{EventType, Request};
use quorate_tests::client::{EPHEMERAL, create, exists, set_data};
use quorate_tests::shim::WallClock;
use quorate_tests::this_test::until;
use quorate_tests::transcript::now_ms;

use crate::single_server::harness::Node;

const HOUR_MS: i64 = 3_600_000;

#[test]
fn a_wall_clock_that_jumps_expires_nobody_early_and_keeps_nobody_alive() {
    let mut node = Node::new();
    let shim = node.shim();
    let clock = WallClock::new(&node.folder().join("clock")).unwrap();
    node.launch().variables = clock.variables(&shim);
    node.start();
    let mut alive = node.connect_for(3_000);
    alive.ask(&create("/alive", b"", EPHEMERAL));
    for hours in [1, -1, 24, -24, 365 * 24, 0] {
        let jump_ms = hours * HOUR_MS;
        let mut silent = node.connect_for(1_200);
        silent.ask(&create("/silent", b"", EPHEMERAL));
        alive.ask(&exists("/silent", true));
        clock.set_ahead_ms(jump_ms).unwrap();
        let begun = Instant::now();
        // Shown by the time of a write: the server does live by the new time.
        let reply = alive.ask(&set_data("/alive", b"", -1));
        let skew_ms = reply.stat().unwrap().mtime - now_ms().cast_signed() - jump_ms;
        assert!(skew_ms.abs() < 60_000, "no jump by {hours} h: {skew_ms}");
        silent.ask(&Request::Ping);
        let event = until(|| {
            alive.ask(&Request::Ping);
            alive.events.pop_front().ok_or("it never expires")
        });
        assert_eq!(event.kind, EventType::NodeDeleted);
        let (took, due) = (begun.elapsed(), Duration::from_millis(1_200));
        assert!(took >= due, "{hours} h: expired after {took:?}");
    }
    assert_eq!(alive.ask(&exists("/alive", false)).code(), 0);
}
