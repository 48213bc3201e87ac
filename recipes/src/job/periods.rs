//! Computes, names and orders the periods of a schedule. Uses no clock or I/O.

use std::cmp::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::Error;

const DAY_SECONDS: u64 = 24 * 60 * 60;
/// The last Unix timestamp that RFC 3339 can represent.
const LAST_SECOND: u64 = 253_402_300_799;

/// A schedule of fixed-length periods, counted from 1970-01-01 00:00:00 UTC (a Thursday).
///
/// ```
/// # use std::time::Duration;
/// # use quorate_recipes::Every;
/// const HOUR: Duration = Duration::from_secs(3600);
/// let nightly = Every::new(24 * HOUR).offset(2 * HOUR); // every day at 02:00 UTC
/// let mondays = Every::new(7 * 24 * HOUR).offset(4 * 24 * HOUR);
/// ```
///
/// A period is named after its start: `2026-12-22` if the length is a whole number of days,
/// otherwise `2026-12-22T14:05:00Z`.
///
/// If `quorate lock --every` has started a job in a [time zone](crate::JobStatus::zone),
/// [`PeriodicJob::run`](crate::PeriodicJob::run) counts whole days without an offset in that zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Every {
    length: Duration,
    offset: Duration,
}

impl Every {
    /// Creates a schedule with periods of `length`, which must be a whole number of seconds, at
    /// least one.
    pub fn new(length: Duration) -> Self {
        Self {
            length,
            offset: Duration::ZERO,
        }
    }

    /// Delays the start of each period by `offset`, which must be a whole number of seconds and
    /// less than the length.
    #[must_use]
    pub fn offset(mut self, offset: Duration) -> Self {
        self.offset = offset;
        self
    }

    /// Returns the name of the period that contains `time`.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if the length or the offset is invalid.
    pub fn period_at(self, time: SystemTime) -> Result<String, Error> {
        self.check().map(|()| self.at(time).name)
    }

    /// # Errors
    ///
    /// [`Error::InvalidArgument`].
    pub(crate) fn check(self) -> Result<(), Error> {
        let Self { length, offset } = self;
        let what = if length.is_zero() || length.subsec_nanos() != 0 {
            format!("invalid period length {length:?}: use whole seconds, at least 1")
        } else if offset.subsec_nanos() != 0 {
            format!("invalid offset {offset:?}: use whole seconds")
        } else if offset >= length {
            format!("invalid offset {offset:?}: it must be less than the period length, {length:?}")
        } else {
            return Ok(());
        };
        Err(Error::InvalidArgument(what))
    }

    /// Returns the length in days, if every period begins at midnight.
    pub(crate) fn whole_days(self) -> Option<i64> {
        let seconds = self.length.as_secs();
        let is_whole = self.offset.is_zero() && seconds.is_multiple_of(DAY_SECONDS);
        i64::try_from(seconds / DAY_SECONDS)
            .ok()
            .filter(|_| is_whole)
    }

    /// Returns the period that contains `now`.
    pub(crate) fn at(self, now: SystemTime) -> Period {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let (length, offset) = (self.length.as_secs().max(1), self.offset.as_secs());
        // Times before the first period map to the first period.
        let count = now.as_secs().saturating_sub(offset) / length;
        let begin = Duration::from_secs(count.saturating_mul(length).saturating_add(offset));
        let written = UNIX_EPOCH + begin.min(Duration::from_secs(LAST_SECOND));
        let mut name = humantime::format_rfc3339_seconds(written).to_string();
        if length.is_multiple_of(DAY_SECONDS) {
            name.truncate("2026-12-22".len());
        }
        let end = begin.saturating_add(Duration::from_secs(length));
        Period {
            since: now.saturating_sub(begin),
            left: end.saturating_sub(now),
            ..Period::named(name)
        }
    }
}

/// A period, as seen from an instant within it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Period {
    /// The name, by which periods are ordered.
    pub name: String,
    /// The time since the period began.
    pub(crate) since: Duration,
    /// The time until the next period begins.
    pub left: Duration,
    /// The time zone in which the period is counted, or `None` for fixed periods in UTC.
    pub zone: Option<String>,
    /// The name of the fixed period in UTC at the same time, if it differs.
    pub(crate) utc_name: Option<String>,
}

impl Period {
    /// Returns a period of a custom calendar, of which only the name is known.
    pub(crate) fn named(name: String) -> Self {
        Self {
            name,
            since: Duration::ZERO,
            left: Duration::ZERO,
            zone: None,
            utc_name: None,
        }
    }
}

/// Orders two period names as text, comparing embedded numbers by value: `2026-W9` sorts before
/// `2026-W10` and equals `2026-W09`.
pub(crate) fn compare(one: &str, other: &str) -> Ordering {
    let (mut one, mut other) = (one.as_bytes(), other.as_bytes());
    loop {
        let order = match (number(one), number(other)) {
            (Some((digits, rest)), Some((other_digits, other_rest))) => {
                (one, other) = (rest, other_rest);
                let longer = digits.len().cmp(&other_digits.len());
                longer.then_with(|| digits.cmp(other_digits))
            }
            _ => match (one.split_first(), other.split_first()) {
                (Some((first, rest)), Some((other_first, other_rest))) => {
                    (one, other) = (rest, other_rest);
                    first.cmp(other_first)
                }
                (first, other_first) => return first.is_some().cmp(&other_first.is_some()),
            },
        };
        if order.is_ne() {
            return order;
        }
    }
}

/// Splits `text` into its leading digits, without leading zeros, and the remainder.
fn number(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let count = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, rest) = text.split_at(count);
    let zeros = digits.iter().take_while(|digit| **digit == b'0').count();
    (count > 0).then_some((&digits[zeros..], rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn at_returns_the_most_recently_started_period() {
        let nightly = Every::new(24 * HOUR).offset(2 * HOUR);
        let weekly = Every::new(7 * 24 * HOUR).offset(4 * 24 * HOUR);
        let hourly = Every::new(HOUR).offset(HOUR / 12);
        for (every, now, name, minutes_left) in [
            (nightly, "2026-12-22T01:59:00Z", "2026-12-21", 1),
            (nightly, "2026-12-22T02:00:00Z", "2026-12-22", 24 * 60),
            (weekly, "2026-12-22T00:00:00Z", "2026-12-21", 6 * 24 * 60),
            (hourly, "2026-12-22T14:04:00Z", "2026-12-22T13:05:00Z", 1),
            (hourly, "2026-12-22T14:06:00Z", "2026-12-22T14:05:00Z", 59),
            (nightly, "1970-01-01T00:00:00Z", "1970-01-01", 26 * 60),
        ] {
            let period = every.at(humantime::parse_rfc3339(now).unwrap());
            assert_eq!(period.name, name, "{now}");
            assert_eq!(period.left, HOUR / 60 * minutes_left, "{now}");
        }
    }

    #[test]
    fn check_rejects_invalid_lengths_and_offsets() {
        assert!(Every::new(HOUR).offset(HOUR / 2).check().is_ok());
        for (bad, named) in [
            (Every::new(Duration::ZERO), "length 0ns"),
            (Every::new(HOUR / 7_200), "length 500ms"),
            (Every::new(HOUR).offset(HOUR), "offset 3600s"),
            (Every::new(HOUR).offset(HOUR / 7_200), "offset 500ms"),
        ] {
            let error = bad.check().unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    proptest! {
        #[test]
        fn compare_is_a_total_order(a in "[0-2a-]{0,6}", b in "[0-2a-]{0,6}", c in "[0-2a-]{0,6}") {
            prop_assert_eq!(compare(&a, &b), compare(&b, &a).reverse());
            if compare(&a, &b).is_le() && compare(&b, &c).is_le() {
                prop_assert!(compare(&a, &c).is_le());
            }
        }

        #[test]
        fn later_periods_have_later_names(
            seconds in 0..=u64::from(u32::MAX), later in 0..10_000_000_u64,
            length in 1..1_000_000_u64, offset in 0..1_000_000_u64,
        ) {
            let length = Duration::from_secs(length);
            let every = Every::new(length).offset(Duration::from_secs(offset % length.as_secs()));
            let now = UNIX_EPOCH + Duration::from_secs(seconds);
            let (one, other) = (every.at(now), every.at(now + Duration::from_secs(later)));
            let is_same = other.since >= Duration::from_secs(later) && one.left > Duration::from_secs(later);
            prop_assert_eq!(compare(&one.name, &other.name).is_eq(), is_same);
            prop_assert!(compare(&one.name, &other.name).is_le());
        }

        #[test]
        fn at_never_panics(seconds in any::<u32>(), length in any::<u64>(), offset in any::<u64>()) {
            let every = Every::new(Duration::from_secs(length)).offset(Duration::from_secs(offset));
            every.at(UNIX_EPOCH + Duration::from_secs(u64::from(seconds) * 1_000));
        }
    }
}
