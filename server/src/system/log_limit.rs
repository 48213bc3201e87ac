//! Bounds lines of the log that any stranger can cause any number of.
//!
//! Some are written as they come, so that whoever looks into something sees each. Beyond that they are counted,
//! and the next line that is written says how many were left out.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// So many lines of one kind are written in [`WINDOW`], if nothing else is said.
const LINES: u32 = 20;
const WINDOW: Duration = Duration::from_secs(10);

/// The lines of one kind.
#[derive(Debug)]
pub struct LogLimit {
    lines_max: u32,
    window: Duration,
    lines: Mutex<Lines>,
}

#[derive(Debug)]
struct Lines {
    since: Option<Instant>,
    written: u32,
    left_out: u64,
}

impl Default for LogLimit {
    fn default() -> Self {
        Self::for_clients()
    }
}

impl LogLimit {
    /// The default, for lines that clients can cause.
    pub const fn for_clients() -> Self {
        Self::new(LINES, WINDOW)
    }

    /// For a failure that repeats with every retry until its cause is removed.
    pub(crate) const fn for_retries() -> Self {
        Self::new(2, Duration::from_secs(60))
    }

    /// So many lines in each `window`.
    pub const fn new(lines_max: u32, window: Duration) -> Self {
        Self {
            lines_max,
            window,
            lines: Mutex::new(Lines {
                since: None,
                written: 0,
                left_out: 0,
            }),
        }
    }

    /// How many lines were left out since the last one that was written, if another may be written now.
    pub fn next(&self) -> Option<u64> {
        self.next_at(Instant::now())
    }

    fn next_at(&self, now: Instant) -> Option<u64> {
        let mut lines = self.lines.lock();
        let is_over = |since: Instant| now.saturating_duration_since(since) >= self.window;
        if lines.since.is_none_or(is_over) {
            lines.since = Some(now);
            lines.written = 0;
        }
        if lines.written == self.lines_max {
            lines.left_out += 1;
            return None;
        }
        lines.written += 1;
        Some(std::mem::take(&mut lines.left_out))
    }
}

/// Logs at `$level` within [`LogLimit::for_retries`]. Each call site has its own limit.
macro_rules! log_retry {
    ($level:ident, $($line:tt)+) => {{
        use $crate::system::log_limit::LogLimit;
        static LINES: LogLimit = LogLimit::for_retries();
        if let Some(left_out) = LINES.next() {
            tracing::$level!(left_out, $($line)+);
        }
    }};
}
pub(crate) use log_retry;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_many_lines_some_are_written_and_the_next_one_says_how_many_were_not() {
        let limit = LogLimit::default();
        let now = Instant::now();
        for _ in 0..LINES {
            assert_eq!(limit.next_at(now), Some(0));
        }
        for _ in 0..100_000 {
            assert_eq!(limit.next_at(now + WINDOW / 2), None);
        }
        assert_eq!(limit.next_at(now + WINDOW), Some(100_000));
        assert_eq!(limit.next_at(now + WINDOW), Some(0));
    }
}
