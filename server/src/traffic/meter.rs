//! Counts requests per second.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

const SECOND_US: u64 = 1_000_000;

/// The traffic of the last complete second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Rates {
    pub reads_per_second: u64,
    pub writes_per_second: u64,
    /// The size of the responses to reads.
    pub read_bytes_per_second: u64,
    /// The size of the write requests.
    pub write_bytes_per_second: u64,
    /// Requests that a hard limit delayed or rejected.
    pub limited_per_second: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    second: u64,
    current: Rates,
    previous: Rates,
}

impl Rates {
    pub(super) fn add_request(&mut self, access: Access, bytes: u64) {
        let (requests, sum) = match access {
            Access::Read => (&mut self.reads_per_second, &mut self.read_bytes_per_second),
            Access::Write => (
                &mut self.writes_per_second,
                &mut self.write_bytes_per_second,
            ),
        };
        *requests += 1;
        *sum += bytes;
    }

    /// Orders the busiest last. Writes cost every server, so they count first.
    pub(super) fn weight(&self) -> (u64, u64) {
        (
            self.writes_per_second + self.limited_per_second,
            self.reads_per_second,
        )
    }
}

impl AddAssign for Rates {
    fn add_assign(&mut self, other: Self) {
        self.reads_per_second += other.reads_per_second;
        self.writes_per_second += other.writes_per_second;
        self.read_bytes_per_second += other.read_bytes_per_second;
        self.write_bytes_per_second += other.write_bytes_per_second;
        self.limited_per_second += other.limited_per_second;
    }
}

impl Meter {
    /// Returns the counts of the second that is in progress. A time in an earlier second counts for it too.
    pub(super) fn at(&mut self, now_us: u64) -> &mut Rates {
        if now_us / SECOND_US > self.second {
            self.previous = self.last_second(now_us);
            (self.second, self.current) = (now_us / SECOND_US, Rates::default());
        }
        &mut self.current
    }

    pub(super) fn last_second(&self, now_us: u64) -> Rates {
        match (now_us / SECOND_US).saturating_sub(self.second) {
            0 => self.previous,
            1 => self.current,
            _ => Rates::default(),
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        self.current == Rates::default() && self.previous == Rates::default()
    }

    pub(super) fn idle_us(&self, now_us: u64) -> u64 {
        now_us.saturating_sub(self.second * SECOND_US)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_that_of_the_last_complete_second() {
        let mut meter = Meter::default();
        for now_us in [5_000_000, 5_999_999, 6_000_000] {
            meter.at(now_us).add_request(Access::Write, 10);
        }
        let bytes = |now_us| meter.last_second(now_us).write_bytes_per_second;
        assert_eq!([6_500_000, 7_000_000, 8_000_000].map(bytes), [20, 10, 0]);
        meter.at(9_000_000).add_request(Access::Read, 1);
        assert_eq!(meter.last_second(9_000_001), Rates::default());
    }
}
