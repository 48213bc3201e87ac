//! Limits the requests in flight on a connection, so that heartbeats are answered in time.
//!
//! Servers respond in order, so a heartbeat waits for every request sent before it. A server's throughput is unknown
//! and varies: the window grows while responses are prompt, and is halved when a request has queued for too long. The
//! network round trip is not counted, because a smaller window would not shorten it.

use std::time::Duration;

/// The minimum window, in bytes as [`Call::cost`](super::request_queue::Call::cost) counts them: about 200 small
/// requests. If a server is slow with so few, they are not the cause.
const LEAST: usize = 64 << 10;
/// Requests may queue for `timeout / WAIT_PARTS`. The lease and the detection of a silent server tolerate longer
/// delays.
const WAIT_PARTS: u32 = 24;

/// An adaptive limit on the bytes in flight.
#[derive(Debug)]
pub(super) struct Window {
    size: usize,
    under_way: usize,
    wait_max: Duration,
    /// The shortest response time seen, used as the network round trip.
    way: Duration,
    /// The number of the last request sent before the window last shrank.
    cut_after: u64,
}

impl Window {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            size: LEAST,
            under_way: 0,
            wait_max: timeout / WAIT_PARTS,
            way: Duration::MAX,
            cut_after: 0,
        }
    }

    /// Returns true if another request may be sent, whatever its size.
    pub(super) fn has_room(&self) -> bool {
        self.under_way < self.size
    }

    pub(super) fn sent(&mut self, cost: usize) {
        self.under_way += cost;
    }

    /// Records that request `number` was answered after `took`. `last` is the number of the last request sent.
    pub(super) fn answered(&mut self, cost: usize, number: u64, last: u64, took: Duration) {
        self.way = self.way.min(took);
        let waited = took.saturating_sub(self.way);
        if waited > self.wait_max && number > self.cut_after {
            self.size = (self.size.min(self.under_way) / 2).max(LEAST);
            self.cut_after = last;
        } else if waited < self.wait_max / 2 && self.under_way >= self.size / 2 {
            self.size += cost;
        }
        self.under_way -= cost;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(4);
    const COST: usize = 400;

    /// Simulates a server that processes requests sequentially, and a client that always has more to send. Times are in
    /// microseconds.
    struct Line {
        window: Window,
        now: u64,
        free_at: u64,
        sent: u64,
        /// Each request's number, send time and response time.
        under_way: VecDeque<(u64, u64, u64)>,
    }

    impl Line {
        fn new() -> Self {
            Self {
                window: Window::new(TIMEOUT),
                now: 0,
                free_at: 0,
                sent: 0,
                under_way: VecDeque::new(),
            }
        }

        /// Returns the highest latency and the number of responses.
        fn run(&mut self, span: Duration, way: u64, each: u64) -> (Duration, u64) {
            let end = self.now + u64::try_from(span.as_micros()).expect("short");
            let (mut longest, mut count) = (0, 0);
            while self.now < end {
                while self.window.has_room() {
                    self.window.sent(COST);
                    self.sent += 1;
                    self.free_at = self.free_at.max(self.now + way / 2) + each;
                    let answered = self.free_at + way / 2;
                    self.under_way.push_back((self.sent, self.now, answered));
                }
                let (number, sent, answered) = self.under_way.pop_front().expect("there is room");
                self.now = self.now.max(answered);
                let took = self.now - sent;
                (longest, count) = (longest.max(took), count + 1);
                let took = Duration::from_micros(took);
                self.window.answered(COST, number, self.sent, took);
            }
            (Duration::from_micros(longest), count)
        }
    }

    #[test]
    fn a_busy_server_responds_within_a_sixteenth_of_the_timeout_and_is_never_idle() {
        for each in [20, 200, 1000] {
            let mut line = Line::new();
            let (longest, count) = line.run(Duration::from_secs(5), 200, each);
            assert!(longest < TIMEOUT / 16, "{each} us each: {longest:?}");
            assert!(count > 4_900_000 / each, "{each} us each: {count}");
        }
    }

    #[test]
    fn the_window_shrinks_when_the_server_slows_down() {
        let mut line = Line::new();
        line.run(Duration::from_secs(5), 200, 50);
        line.run(Duration::from_secs(10), 200, 1000);
        let (longest, _) = line.run(Duration::from_secs(5), 200, 1000);
        assert!(longest < TIMEOUT / 16, "{longest:?}");
    }

    #[test]
    fn a_server_that_is_far_away_is_kept_busy() {
        let mut line = Line::new();
        line.run(Duration::from_secs(10), 500_000, 100);
        let (_, count) = line.run(Duration::from_secs(5), 500_000, 100);
        assert!(count > 10_000, "{count}");
    }

    #[test]
    fn a_request_larger_than_the_window_is_sent_alone() {
        let mut window = Window::new(TIMEOUT);
        window.sent(1 << 20);
        assert!(!window.has_room());
        window.answered(1 << 20, 1, 1, Duration::from_millis(1));
        assert!(window.has_room());
    }
}
