//! Latency histograms, and the quantiles computed from them.
//!
//! [`Times`] holds plain counters, for local accumulation and for reading. [`SharedTimes`] is
//! updated by many threads without a lock.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::summary::Summary;

/// The inclusive upper bounds of the buckets, in microseconds. A request takes tens of
/// microseconds, an election a second, and anything longer than a minute is an outage.
pub(crate) const BOUNDS_US: [u64; 21] = [
    10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000,
    500_000, 1_000_000, 2_000_000, 5_000_000, 10_000_000, 20_000_000, 60_000_000,
];

/// The number of samples in each bucket. The last bucket counts samples above all bounds.
pub(crate) type Buckets = [u64; BOUNDS_US.len() + 1];

/// A histogram of durations in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    pub summary: Summary,
    pub(crate) buckets: Buckets,
    /// One bit for each non-empty bucket, so that the many empty ones can be skipped.
    filled: u32,
}

impl Times {
    pub fn record(&mut self, us: u64) {
        self.summary.record(us);
        let bucket = bucket_of(us);
        self.buckets[bucket] += 1;
        self.filled |= 1 << bucket;
    }

    /// Merges two histograms.
    pub(crate) fn with(mut self, other: Self) -> Self {
        self.summary = self.summary.with(other.summary);
        for (number, more) in self.buckets.iter_mut().zip(other.buckets) {
            *number += more;
        }
        self.filled |= other.filled;
        self
    }

    /// Returns the `share` quantile, in microseconds, of the subset of samples counted in `of`.
    /// Returns `None` if the subset is empty.
    pub(crate) fn quantile_us(&self, of: &Buckets, share: f64) -> Option<f64> {
        let (min, max) = (self.summary.min(), self.summary.max());
        quantile_us(of, share).map(|us| us.clamp(as_f64(min), as_f64(max)))
    }
}

/// Finds the bucket with almost no data-dependent branches, which the processor could not predict.
fn bucket_of(us: u64) -> usize {
    let bits = (u64::BITS - us.leading_zeros()) as usize;
    let first = FIRST_OF_BITS[bits];
    first + usize::from(BOUNDS_US.get(first).is_some_and(|bound| *bound < us))
}

/// For each bit length, the bucket of the smallest number of that length. Doubling a number crosses
/// at most one bound.
const FIRST_OF_BITS: [usize; 65] = {
    let mut first = [0; 65];
    let mut bits = 1;
    while bits <= 64 {
        let smallest = 1 << (bits - 1);
        let mut bucket = first[bits - 1];
        while bucket < BOUNDS_US.len() && BOUNDS_US[bucket] < smallest {
            bucket += 1;
        }
        first[bits] = bucket;
        bits += 1;
    }
    first
};

/// Estimates a quantile, assuming that samples are evenly distributed within a bucket.
fn quantile_us(buckets: &Buckets, share: f64) -> Option<f64> {
    let count: u64 = buckets.iter().sum();
    if count == 0 {
        return None;
    }
    let rank = as_f64(count) * share;
    let (mut below, mut from) = (0, 0);
    for (bound, number) in BOUNDS_US.iter().zip(buckets) {
        if *number > 0 && as_f64(below + number) >= rank {
            let into = (rank - as_f64(below)) / as_f64(*number);
            return Some(as_f64(from) + into * as_f64(bound - from));
        }
        below += number;
        from = *bound;
    }
    Some(as_f64(from))
}

pub(crate) fn as_f64(number: u64) -> f64 {
    number as f64
}

/// Returns the positions of the set bits.
pub(crate) fn bits(mut set: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = set.trailing_zeros() as usize;
        let is_any = set != 0;
        set &= set.wrapping_sub(1);
        is_any.then_some(lowest)
    })
}

/// A histogram that many threads update concurrently.
#[derive(Debug)]
pub struct SharedTimes {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
    min_us: AtomicU64,
    max_us: AtomicU64,
}

impl Default for SharedTimes {
    fn default() -> Self {
        Self {
            buckets: Default::default(),
            sum_us: AtomicU64::new(0),
            min_us: AtomicU64::new(u64::MAX),
            max_us: AtomicU64::new(0),
        }
    }
}

impl SharedTimes {
    pub fn record(&self, us: u64) {
        self.buckets[bucket_of(us)].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(us, Relaxed);
        self.include(us, us);
    }

    pub fn record_span(&self, span: Duration) {
        self.record(u64::try_from(span.as_micros()).unwrap_or(u64::MAX));
    }

    /// Adds locally accumulated samples.
    pub fn add(&self, times: &Times) {
        if times.summary.count == 0 {
            return;
        }
        for bucket in bits(times.filled.into()) {
            self.buckets[bucket].fetch_add(times.buckets[bucket], Relaxed);
        }
        self.sum_us.fetch_add(times.summary.sum, Relaxed);
        self.include(times.summary.min(), times.summary.max());
    }

    /// Updates the minimum and maximum. Loads first, because a new extreme is rare and a load does
    /// not invalidate other processors' caches.
    fn include(&self, min_us: u64, max_us: u64) {
        if min_us < self.min_us.load(Relaxed) {
            self.min_us.fetch_min(min_us, Relaxed);
        }
        if max_us > self.max_us.load(Relaxed) {
            self.max_us.fetch_max(max_us, Relaxed);
        }
    }

    pub fn read(&self) -> Times {
        let buckets = self.buckets.each_ref().map(|number| number.load(Relaxed));
        let filled = buckets.iter().enumerate().fold(0, |filled, (at, number)| {
            filled | u32::from(*number > 0) << at
        });
        Times {
            summary: Summary::of(
                buckets.iter().sum(),
                self.sum_us.load(Relaxed),
                self.min_us.load(Relaxed),
                self.max_us.load(Relaxed),
            ),
            buckets,
            filled,
        }
    }

    pub fn reset(&self) {
        for number in &self.buckets {
            number.store(0, Relaxed);
        }
        self.sum_us.store(0, Relaxed);
        self.min_us.store(u64::MAX, Relaxed);
        self.max_us.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{BOUNDS_US, SharedTimes, Times, bucket_of, quantile_us};

    fn times(all: &[u64]) -> Times {
        let mut times = Times::default();
        for us in all {
            times.record(*us);
        }
        times
    }

    #[test]
    fn bucket_upper_bounds_are_inclusive() {
        let counted = times(&[0, 10, 11, 60_000_000, 60_000_001]);
        assert_eq!(counted.buckets[..2], [2, 1]);
        assert_eq!(counted.buckets[BOUNDS_US.len() - 1..], [1, 1]);
    }

    #[test]
    fn each_time_falls_into_the_first_bucket_that_holds_it() {
        let around = |bound: &u64| [bound - 1, *bound, bound + 1];
        let powers = (0..64).map(|bits| 1 << bits);
        let all = BOUNDS_US.iter().flat_map(around).chain(powers);
        for us in all.chain([0, u64::MAX]) {
            let expected = BOUNDS_US.partition_point(|bound| *bound < us);
            assert_eq!(bucket_of(us), expected, "{us}");
        }
    }

    #[test]
    fn batched_and_direct_samples_add_up() {
        let shared = SharedTimes::default();
        shared.add(&times(&[30, 700]));
        shared.add(&Times::default());
        shared.record(5);
        assert_eq!(shared.read(), times(&[30, 700, 5]));
        shared.reset();
        assert_eq!(shared.read(), Times::default());
    }

    #[test]
    fn quantile_estimate_lies_in_the_bucket_of_the_exact_value() {
        assert_eq!(quantile_us(&Times::default().buckets, 0.5), None);
        let all: Vec<u64> = (1..=1000).map(|ms| ms * 1000).collect();
        let buckets = times(&all).buckets;
        for (share, from, to) in [
            (0.5, 499_000.0, 501_000.0),
            (0.99, 970_000.0, 1_000_000.0),
            (1.0, 1_000_000.0, 1_000_000.0),
        ] {
            let found = quantile_us(&buckets, share).unwrap();
            assert!((from..=to).contains(&found), "{share}: {found}");
        }
        let one = times(&[124]);
        assert_eq!(one.quantile_us(&one.buckets, 0.5), Some(124.0));
        let endless = times(&[u64::MAX / 2]).buckets;
        assert_eq!(quantile_us(&endless, 0.5), Some(60_000_000.0));
    }
}
