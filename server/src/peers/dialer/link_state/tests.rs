//! The state machine of a link, with made-up events and times.

use super::LaneId::{Control, Forward, Heartbeat, Replication};
use super::*;
use crate::peers::reports::REPORT_INTERVAL;

const HOUR: Duration = Duration::from_secs(3600);

struct Test {
    link: LinkState,
    now: Instant,
}

impl Test {
    fn new() -> Self {
        let (link, now) = (LinkState::default(), Instant::now());
        Self { link, now }
    }

    fn with_open(id: LaneId) -> Self {
        let mut test = Self::new();
        assert!(test.link.request(id));
        assert_eq!(test.after(Duration::ZERO), [id]);
        assert!(test.link.on_connected(id, test.now));
        test
    }

    /// Advances the time, and returns the lanes to dial.
    fn after(&mut self, span: Duration) -> Vec<LaneId> {
        self.now += span;
        self.link.poll(Duration::ZERO, self.now)
    }

    fn report(&mut self, id: LaneId, received_bytes: u64, sent_bytes: u64, is_busy: bool) {
        let report = Report {
            received_bytes,
            is_busy,
        };
        self.link.on_report(id, report, sent_bytes, self.now);
    }

    fn fail(&mut self, id: LaneId) -> State {
        self.link.on_dial_failed(id, self.now)
    }
}

#[test]
fn an_idle_a_slow_and_a_busy_receiver_keep_their_connections() {
    type Receiver = fn(u64) -> (u64, u64, bool);
    let receivers: [Receiver; 3] = [
        |_| (0, 0, false),
        |count| (count, 1 << 20, false),
        |_| (0, 1 << 20, true),
    ];
    for receiver in receivers {
        let mut test = Test::with_open(Replication);
        for count in 0..100 {
            assert_eq!(test.after(REPORT_INTERVAL), []);
            let (received, sent, is_busy) = receiver(count);
            test.report(Replication, received, sent, is_busy);
        }
    }
}

#[test]
fn a_connection_that_reports_but_receives_nothing_is_replaced() {
    let mut test = Test::with_open(Forward);
    for _ in 0..3 {
        assert_eq!(test.after(REPORT_INTERVAL), []);
        test.report(Forward, 0, 10_000, false);
    }
    assert_eq!(test.after(REPORT_INTERVAL), [Forward]);
    assert_eq!(test.link.state(Forward), State::Replacing);
    assert!(test.link.on_connected(Forward, test.now));
    assert_eq!(test.link.state(Forward), State::Open);
}

#[test]
fn a_silent_connection_is_kept_for_as_long_as_no_other_can_be_opened() {
    let mut test = Test::with_open(Control);
    test.link.set_standing(&[Control]);
    assert_eq!(
        test.link.next_poll(test.now),
        Some(test.now + PROGRESS_TIMEOUT)
    );
    assert_eq!(test.after(PROGRESS_TIMEOUT), [Control]);
    let first_failure = test.now;
    for _ in 0..10 {
        assert_eq!(test.fail(Control), State::Stalled);
        assert_eq!(test.after(HOUR), [Control]);
    }
    assert_eq!(test.link.unreachable_since(), Some(first_failure));
    test.report(Control, 0, 0, false);
    assert_eq!(test.fail(Control), State::Open);
    assert_eq!(test.link.unreachable_since(), None);
}

#[test]
fn a_connection_that_recovers_during_the_handshake_is_kept() {
    let mut test = Test::with_open(Heartbeat);
    assert_eq!(test.after(PROGRESS_TIMEOUT), [Heartbeat]);
    assert_eq!(test.after(PROGRESS_TIMEOUT), [], "one dial at a time");
    test.link.on_response(Heartbeat, false, test.now);
    assert!(!test.link.on_connected(Heartbeat, test.now));
}

#[test]
fn distance_extends_the_timeout() {
    let (mut test, round_trip) = (Test::with_open(Control), Duration::from_secs(1));
    let deadline = test.now + PROGRESS_TIMEOUT + ROUND_TRIPS * round_trip;
    assert_eq!(test.link.poll(round_trip, deadline - round_trip), []);
    assert_eq!(test.link.poll(round_trip, deadline), [Control]);
}

#[test]
fn an_abandoned_connection_is_replaced_unless_it_drains_or_no_other_can_be_opened() {
    let abandoned = || {
        let mut test = Test::with_open(Replication);
        test.link.on_abandoned(Replication);
        assert_eq!(test.after(Duration::ZERO), [Replication]);
        test.report(Replication, 1, 10_000, false);
        test
    };
    let mut test = abandoned();
    assert!(test.link.on_connected(Replication, test.now));

    let mut test = abandoned();
    test.link.on_response(Replication, true, test.now);
    assert!(!test.link.on_connected(Replication, test.now));

    assert_eq!(abandoned().fail(Replication), State::Open);
}

#[test]
fn standing_lanes_wait_for_the_control_lane_unless_they_are_requested() {
    let mut test = Test::new();
    test.link.set_standing(&[Control, Heartbeat, Forward]);
    assert_eq!(test.after(Duration::ZERO), [Control]);
    assert_eq!(test.fail(Control), State::Closed);
    assert_eq!(test.after(RETRY_PAUSE), []);

    test.link.request(Heartbeat);
    assert_eq!(test.after(Duration::ZERO), [Heartbeat]);
    test.fail(Heartbeat);
    test.link.request(Heartbeat);
    assert_eq!(test.link.next_poll(test.now), Some(test.now + RETRY_PAUSE));
    assert_eq!(test.after(BACKGROUND_RETRY_PAUSE), [Control, Heartbeat]);

    test.link.on_connected(Control, test.now);
    assert_eq!(test.after(Duration::ZERO), [Forward]);
}
