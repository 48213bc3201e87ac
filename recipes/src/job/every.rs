//! The public form of a job's schedule.

use std::time::{Duration, SystemTime};

use crate::Error;
use crate::job::rules::record::unix_ms;
use crate::job::rules::schedule::{DAY, Schedule};
use crate::job::rules::zone::Offsets;

/// A schedule of periods, counted from 1970-01-01 (a Thursday).
///
/// ```
/// # use std::time::Duration;
/// # use quorate_recipes::Every;
/// const HOUR: Duration = Duration::from_secs(3600);
/// let nightly = Every::new(24 * HOUR).offset(2 * HOUR); // every day at 02:00 UTC
/// let mondays = Every::new(7 * 24 * HOUR).offset(4 * 24 * HOUR);
/// let quarterly = Every::months(3);
/// ```
///
/// A period is named after its start: `2026-12` for months, `2026-12-22` for whole days, and otherwise
/// `2026-12-22T14:05:00Z`.
///
/// Days and months follow the job's [time zone](crate::PeriodicJob::zone). Other lengths are counted in UTC, and so is a
/// schedule with an offset, unless the program names a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Every {
    length: Duration,
    months: u32,
    offset: Duration,
}

impl Every {
    /// Creates a schedule with periods of `length`, which must be a whole number of seconds, at
    /// least one.
    pub fn new(length: Duration) -> Self {
        Self {
            length,
            months: 0,
            offset: Duration::ZERO,
        }
    }

    /// Creates a schedule with periods of `months` calendar months, at least one.
    pub fn months(months: u32) -> Self {
        Self {
            months,
            ..Self::new(Duration::ZERO)
        }
    }

    /// Delays the start of each period by `offset`, which must be a whole number of seconds and
    /// less than the length, or than 28 days for months.
    #[must_use]
    pub fn offset(mut self, offset: Duration) -> Self {
        self.offset = offset;
        self
    }

    /// Returns the name of the period that contains `time`, in UTC.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if the length or the offset is invalid.
    pub fn period_at(self, time: SystemTime) -> Result<String, Error> {
        let schedule = self.schedule(false)?;
        let index = schedule.index_at(unix_ms(time) / 1000, &Offsets::default());
        Ok(schedule.period(index).name)
    }

    pub(crate) fn schedule(self, names_zone: bool) -> Result<Schedule, Error> {
        let Self {
            length,
            months,
            offset,
        } = self;
        let seconds = |it: Duration| match it.subsec_nanos() {
            0 => i64::try_from(it.as_secs()).unwrap_or(-1),
            _ => -1,
        };
        let schedule = Schedule::new(seconds(length), months.into(), seconds(offset), names_zone);
        let what = if !(Schedule {
            offset: 0,
            ..schedule
        })
        .is_valid()
        {
            match months {
                0 => format!(
                    "invalid period length {length:?}: use whole seconds or months, from 1 second to 500 years"
                ),
                _ => format!("invalid period length of {months} months: use at most 500 years"),
            }
        } else if !schedule.is_valid() {
            format!(
                "invalid offset {offset:?}: use whole seconds, less than the period length, or than 28 days for months"
            )
        } else if names_zone && schedule.seconds % DAY != 0 {
            format!(
                "periods of length {length:?} are counted in UTC: omit the time zone, or use whole days"
            )
        } else {
            return Ok(schedule);
        };
        Err(Error::InvalidArgument(what))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn invalid_lengths_and_offsets_are_rejected() {
        assert!(Every::new(HOUR).offset(HOUR / 2).schedule(false).is_ok());
        for (bad, names_zone, named) in [
            (Every::new(Duration::ZERO), false, "length 0ns"),
            (Every::months(0), false, "length"),
            (Every::months(9999), false, "9999 months"),
            (Every::new(HOUR / 7_200), false, "length 500ms"),
            (Every::new(HOUR).offset(HOUR), false, "offset 3600s"),
            (Every::new(HOUR).offset(HOUR / 7_200), false, "offset 500ms"),
            (Every::months(1).offset(28 * 24 * HOUR), false, "offset"),
            (Every::new(HOUR), true, "zone"),
        ] {
            let error = bad.schedule(names_zone).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    proptest! {
        #[test]
        fn no_schedule_or_time_causes_a_panic(time in any::<u32>(), length in any::<u64>(), months in 0..7000_u32, shift in 0..64) {
            let (length, time) = (Duration::from_secs(length >> shift), Duration::from_secs(u64::from(time) * 1_000));
            for every in [Every::new(length).offset(length / 2), Every::months(months).offset(length)] {
                every.period_at(SystemTime::UNIX_EPOCH + time).ok();
            }
        }
    }
}
