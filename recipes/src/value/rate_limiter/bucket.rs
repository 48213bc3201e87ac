//! The arithmetic of a rate limit. Uses no clock or I/O.
//!
//! Consumed permits are stored as a backlog: the time that they take to accrue again. The backlog
//! shrinks by one second per second, whatever the rate. A caller that exceeds the burst waits until
//! the backlog has shrunk to the burst.
//!
//! Time comes from the servers: the leader timestamps each write, and the next write calculates
//! from that. A write cannot know its own timestamp, so it stores the previous backlog, the
//! previous write's timestamp, and its own cost.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::shared::directory::Kind;

/// While callers wait for permits, a block holds at most what accrues in this time. All processes
/// together then make about ten writes per second.
const BLOCK: Duration = Duration::from_millis(100);
/// Multiplies the maximum block size while no caller has to wait, because a server may take longer
/// than [`BLOCK`] to respond.
const PLENTY: u32 = 10;
/// The minimum lifetime of a permit. Blocks are sized to be used up within it.
pub(crate) const LAPSE: Duration = Duration::from_millis(500);

/// The znode's data. An unused limiter has only the recipe marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) recipe: Kind,
    /// The timestamp of the previous write, in milliseconds since the Unix epoch.
    #[serde(default)]
    before: i64,
    /// The backlog right after that write, in nanoseconds.
    #[serde(default)]
    backlog: u64,
    /// The nanoseconds that this write adds to the backlog.
    #[serde(default)]
    taken: u64,
}

impl Record {
    /// Returns the backlog right after this record was written. If the leader's clock is behind the
    /// previous leader's, no permits accrue between the two writes.
    pub(crate) fn backlog(&self, written: i64) -> Duration {
        let passed = u64::try_from(written.saturating_sub(self.before)).unwrap_or(0);
        let left = self
            .backlog
            .saturating_sub(passed.saturating_mul(1_000_000));
        Duration::from_nanos(left.saturating_add(self.taken))
    }

    /// Returns the record for the next write, which adds `cost` to the backlog.
    pub(crate) fn take(&self, written: i64, cost: Duration) -> Self {
        Self {
            recipe: Kind::RateLimiter,
            before: written,
            backlog: nanos(self.backlog(written)),
            taken: nanos(cost),
        }
    }
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

/// A rate of `permits` per `per`, with up to `burst` permits available without waiting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    pub(crate) permits: u32,
    pub(crate) per: Duration,
    pub(crate) burst: u32,
}

impl Rate {
    /// # Errors
    ///
    /// [`Error::InvalidArgument`]: the rate is zero, or so many permits are never to be had at once.
    pub(crate) fn check(&self, wanted: u32) -> Result<(), Error> {
        let most = self.permits.max(self.burst);
        let what = if self.permits == 0 {
            "a rate limiter needs at least 1 permit per period".to_owned()
        } else if self.per.is_zero() {
            "a rate limiter's period must be longer than zero".to_owned()
        } else if self.burst == 0 {
            "a rate limiter's burst must be at least 1".to_owned()
        } else if wanted > most {
            format!("cannot acquire {wanted} permits at once: the maximum is {most}")
        } else {
            return Ok(());
        };
        Err(Error::InvalidArgument(what))
    }

    /// Returns the time in which `permits` permits accrue, rounded up so that the rate is never
    /// exceeded.
    pub(crate) fn cost(&self, permits: u32) -> Duration {
        let nanos = self.per.as_nanos().saturating_mul(u128::from(permits));
        let nanos = nanos.div_ceil(u128::from(self.permits.max(1)));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Returns the time until `backlog` has shrunk to the burst allowance.
    pub(crate) fn wait(&self, backlog: Duration) -> Duration {
        backlog.saturating_sub(self.cost(self.burst))
    }

    /// Returns how long a block of `permits` stays usable. This is at least the time that they take
    /// to accrue, so a caller that finds them expired can get replacements.
    pub(crate) fn lapse(&self, permits: u32) -> Duration {
        self.cost(permits).max(LAPSE)
    }

    /// Returns the next block's size, given that the previous block had `last` permits and was used
    /// up `lasted` after it became due.
    pub(crate) fn block(&self, last: u32, lasted: Duration, has_waited: bool) -> u32 {
        let all = BLOCK.as_nanos().saturating_mul(u128::from(self.permits));
        let all = all.checked_div(self.per.as_nanos()).unwrap_or(0);
        let all = u32::try_from(all).unwrap_or(u32::MAX);
        let most = match has_waited {
            true => all,
            false => all.saturating_mul(PLENTY),
        };
        let next = if lasted < LAPSE / 2 {
            last.saturating_mul(2)
        } else if lasted <= LAPSE {
            last
        } else {
            last / 2
        };
        next.min(most).min(self.burst).max(1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn unused() -> Record {
        serde_json::from_str(r#"{"recipe":"rate-limiter"}"#).unwrap()
    }

    #[test]
    fn block_size_follows_demand_within_its_limits() {
        let rate = |permits, per, burst| Rate {
            permits,
            per,
            burst,
        };
        let (fast, slow) = (SECOND / 100, SECOND * 2);
        for (rate, last, lasted, size) in [
            (rate(1_000, SECOND, 1_000), 1, fast, 2),
            (rate(1_000, SECOND, 1_000), 64, fast, 100),
            (rate(1_000, SECOND, 1_000), 64, SECOND * 2 / 5, 64),
            (rate(1_000, SECOND, 1_000), 64, slow, 32),
            (rate(1_000, SECOND, 1_000), 1, slow, 1),
            (rate(1_000, SECOND, 10), 64, fast, 10),
            (rate(5, SECOND * 60, 5), 1, fast, 1),
            (
                rate(u32::MAX, SECOND / 1_000, u32::MAX),
                u32::MAX,
                fast,
                u32::MAX,
            ),
        ] {
            assert_eq!(
                rate.block(last, lasted, true),
                size,
                "{rate:?} {last} {lasted:?}"
            );
        }
        let unused = rate(1_000, SECOND, 2_000);
        assert_eq!(unused.block(800, fast, false), 1_000);
        assert_eq!(unused.block(800, fast, true), 100);
    }

    #[test]
    fn backlog_tolerates_clock_regression_and_saturates() {
        let taken = unused().take(10_000, SECOND);
        assert_eq!(taken.backlog(9_000), SECOND);
        let next = taken.take(9_000, SECOND);
        assert_eq!(next.backlog(9_500), SECOND * 3 / 2);
        let most = next
            .take(i64::MAX, Duration::MAX)
            .take(i64::MIN, Duration::MAX);
        assert_eq!(most.backlog(i64::MIN), Duration::from_nanos(u64::MAX));
        assert_eq!(most.backlog(i64::MAX).as_nanos(), u128::from(u64::MAX));
    }

    proptest! {
        /// The bound holds for any sequence of request sizes and times.
        #[test]
        fn no_interval_exceeds_the_rate_plus_one_burst(
            permits in 1..2_000_u32,
            burst in 1..200_u32,
            takes in prop::collection::vec((0..200_i64, 1..200_u32), 1..60),
        ) {
            let rate = Rate { permits, per: SECOND, burst };
            let (mut record, mut written, mut now) = (unused(), 0, 1_000_000);
            // When each block can be used, and its size.
            let mut due = Vec::new();
            for (gap, size) in takes {
                now += gap;
                let size = size.min(burst);
                record = record.take(written, rate.cost(size));
                written = now;
                let wait = rate.wait(record.backlog(written));
                due.push((Duration::from_millis(now.unsigned_abs()) + wait, size));
            }
            for (first, (from, _)) in due.iter().enumerate() {
                let mut sum = 0;
                for (to, size) in &due[first..] {
                    sum += size;
                    let span = to.saturating_sub(*from);
                    let allowed = span.as_secs_f64() * f64::from(permits) + f64::from(burst);
                    prop_assert!(f64::from(sum) <= allowed + 0.001, "{} in {:?}", sum, span);
                }
            }
        }
    }
}
