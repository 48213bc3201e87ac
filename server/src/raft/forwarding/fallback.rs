//! Notices lost writes on a stream to a leader of an earlier release, which reports no progress.

use std::time::Duration;

/// If no write is applied for this long, plus the measured delays, the connection is replaced. A false alarm costs one marker.
const TIMEOUT: Duration = Duration::from_secs(3);
const DOUBLINGS_MAX: u32 = 4;

/// A connection's number, and the sequence number of one of its writes.
type Write = (u64, u64);

/// The decisions, without a clock.
#[derive(Debug, Default)]
pub(super) struct LostWrites {
    /// The oldest write in flight at the last check.
    oldest: Option<Write>,
    /// How often that write has seemed lost.
    alarms: u32,
}

impl LostWrites {
    /// Returns the time between two checks. Writes wait for the marker of the newest stream, so the time grows until a stream
    /// outlasts a commit.
    pub(super) fn interval(&self, delays: Duration) -> Duration {
        (TIMEOUT + delays) * (1 << self.alarms.min(DOUBLINGS_MAX))
    }

    /// Returns true if the oldest write in flight is the same as at the last check.
    pub(super) fn check(&mut self, oldest: Option<Write>) -> bool {
        let is_lost = oldest.is_some() && oldest == self.oldest;
        self.alarms = if is_lost {
            self.alarms.saturating_add(1)
        } else {
            0
        };
        self.oldest = oldest;
        is_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_lost_at_its_second_check_and_each_alarm_doubles_the_interval() {
        let mut lost = LostWrites::default();
        for oldest in [None, None, Some((1, 1)), Some((1, 2))] {
            assert!(!lost.check(oldest));
        }
        for factor in [2, 4, 8, 16, 16] {
            assert!(lost.check(Some((1, 2))));
            assert_eq!(lost.interval(Duration::ZERO), TIMEOUT * factor);
        }
        assert!(!lost.check(Some((1, 3))));
        assert_eq!(lost.interval(TIMEOUT), TIMEOUT * 2);
    }
}
