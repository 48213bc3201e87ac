//! Predicts when a disk will be full, from its usage over the last few hours.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The time between two samples.
const INTERVAL: Duration = Duration::from_secs(600);
/// Six hours of samples. The log is purged at each snapshot, so free space fluctuates.
const SAMPLES_MAX: usize = 36;
/// Two hours of samples. With fewer, a new server's first files look like a trend.
const SAMPLES_MIN: usize = 12;
/// Warn a day ahead, which gives an operator time to act.
const HORIZON: Duration = Duration::from_secs(24 * 3600);
/// How often the warning is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// The free bytes of one disk over time.
#[derive(Debug, Default)]
pub(crate) struct Forecast {
    samples: VecDeque<u64>,
    sampled: Option<Instant>,
    told: Option<Instant>,
}

impl Forecast {
    /// Records the free bytes at `now`. Returns the estimated time until the disk is full, if a
    /// warning is due.
    pub(crate) fn note(&mut self, free: u64, now: Instant) -> Option<Duration> {
        let is_within = |at: Option<Instant>, span| at.is_some_and(|at| now - at < span);
        if is_within(self.sampled, INTERVAL) {
            return None;
        }
        self.sampled = Some(now);
        self.samples.push_back(free);
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
        let left = self.left().filter(|left| *left <= HORIZON)?;
        if is_within(self.told, REPEAT_INTERVAL) {
            return None;
        }
        self.told = Some(now);
        Some(left)
    }

    /// Estimates the time left by comparing the peak free space in the older and newer halves of
    /// the samples. The difference is space that was used and never released.
    fn left(&self) -> Option<Duration> {
        let half = self.samples.len() / 2;
        if half * 2 < SAMPLES_MIN {
            return None;
        }
        let older = self.samples.iter().take(half).max()?;
        let newer = self.samples.iter().rev().take(half).max()?;
        let used = older.checked_sub(*newer).filter(|used| *used > 0)?;
        let per_interval = used.div_ceil(half as u64);
        let intervals = self.samples.back()? / per_interval;
        INTERVAL.checked_mul(u32::try_from(intervals).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// Returns each warning with its interval number. `free` gives the free bytes at each interval.
    fn said(intervals: u32, free: impl Fn(u64) -> u64) -> Vec<(u32, Duration)> {
        let (mut forecast, begun) = (Forecast::default(), Instant::now());
        let said = (0..intervals).filter_map(|number| {
            let left = forecast.note(free(number.into()), begun + INTERVAL * number)?;
            Some((number, left))
        });
        said.collect()
    }

    #[test]
    fn filling_disk_causes_early_and_rate_limited_warnings() {
        let said = said(72, |number| 100 * GIB - number * GIB);
        let first = said[0];
        assert_eq!(first, (11, INTERVAL * 89));
        assert_eq!(said.len(), 2, "{said:?}");
    }

    #[test]
    fn periodic_purges_and_slow_growth_cause_no_warning() {
        let sawtooth = |number| 10 * GIB - (number % 5) * GIB;
        assert_eq!(said(20 * 36, sawtooth), []);
        assert_eq!(said(72, |number| 10_000 * GIB - number * GIB), []);
        assert_eq!(said(72, |number| GIB + number), []);
    }
}
