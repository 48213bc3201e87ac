//! Divides time into numbered periods, names them, and tells when periods of two schedules are the same.
//!
//! Times are Unix seconds. A *local* time counts the seconds since 1970-01-01 00:00 on the clocks of the job's zone.

use std::ops::Range;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, date};
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

use super::is_default;
use super::name::{compare, numbers};
use super::zone::Offsets;

pub(crate) const DAY: i64 = 24 * 60 * 60;
/// The start of the year 9000. Later clocks are clamped to this, so that every period ends before the year 10000.
pub(crate) const LAST_SECOND: i64 = 221_845_392_000;
/// The longest periods: about 500 years.
const SECONDS_MAX: i64 = 500 * 365 * DAY;
const MONTHS_MAX: i64 = 500 * 12;

/// Periods of a number of `seconds` or else `months`, counted from 1970-01-01.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Schedule {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) seconds: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) months: i64,
    /// Delays the start of each period, in seconds.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) offset: i64,
    /// The periods are counted in the job's zone, and not in UTC.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) zoned: bool,
}

/// One period of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) name: String,
    /// `None` for a period of the program's own calendar.
    pub(crate) every: Option<Schedule>,
    /// The period's number in `every`.
    pub(crate) index: i64,
}

impl Schedule {
    /// Days and months follow the job's zone. With an offset, they do so only if the program names the zone.
    pub(crate) fn new(seconds: i64, months: i64, offset: i64, names_zone: bool) -> Self {
        Self {
            seconds,
            months,
            offset,
            zoned: seconds % DAY == 0 && (offset == 0 || names_zone),
        }
    }

    pub(crate) fn is_valid(self) -> bool {
        let is_length = match self.months {
            0 => (1..=SECONDS_MAX).contains(&self.seconds),
            months => (1..=MONTHS_MAX).contains(&months) && self.seconds == 0,
        };
        let shortest = if self.months == 0 {
            self.seconds
        } else {
            28 * DAY
        };
        is_length && (0..shortest).contains(&self.offset)
    }

    /// Returns the highest index of a period that a record may contain.
    pub(crate) fn index_max(self) -> i64 {
        self.local_index(LAST_SECOND + 2 * DAY)
    }

    pub(crate) fn has_length_of(self, other: Self) -> bool {
        (self.seconds, self.months) == (other.seconds, other.months)
    }

    pub(crate) fn period(self, index: i64) -> Period {
        let format = match self.months {
            0 if self.seconds % DAY != 0 => "%FT%TZ",
            0 => "%F",
            _ => "%Y-%m",
        };
        Period {
            name: civil(self.local_start(index)).strftime(format).to_string(),
            every: Some(self),
            index,
        }
    }

    pub(crate) fn start(self, index: i64, zone: &Offsets) -> i64 {
        let local = self.local_start(index);
        if self.zoned {
            zone.instant(local)
        } else {
            local
        }
    }

    /// Returns the index of the period that contains `time`. Times before the first period belong to it.
    pub(crate) fn index_at(self, time: i64, zone: &Offsets) -> i64 {
        let index = self.local_index(time + if self.zoned { zone.at(time) } else { 0 });
        // The clocks may have gone back across the boundary.
        index + i64::from(self.start(index + 1, zone) <= time)
    }

    /// Returns the period of this schedule that has the name, if there is one.
    pub(crate) fn named(self, name: &str) -> Option<Period> {
        let period = self.period(self.local_index(self.local_start_of(name)?));
        compare(&period.name, name).is_eq().then_some(period)
    }

    /// Like [`Self::named`], with whichever offset gives a period that name. Release 0.6 records only a period's name.
    pub(crate) fn named_with_any_offset(self, name: &str) -> Option<Period> {
        let offset = match self.months {
            0 => self.local_start_of(name)? % self.seconds,
            _ => self.offset,
        };
        Self { offset, ..self }.named(name)
    }

    /// Returns the local time at which a period with this name would begin.
    fn local_start_of(self, name: &str) -> Option<i64> {
        let is_date = self.seconds % DAY == 0;
        let (year, month, rest) = match (self.months, &numbers(name)?[..]) {
            (1.., &[year, month]) => (year, month, self.offset),
            (0, &[year, month, day]) if is_date => {
                (year, month, (day - 1) * DAY + self.offset % DAY)
            }
            (0, &[year, month, day, hour, minute, second]) if !is_date => (
                year,
                month,
                (day - 1) * DAY + hour * 3600 + minute * 60 + second,
            ),
            _ => return None,
        };
        let is_month = (1970..9000).contains(&year) && (1..=12).contains(&month);
        let start = is_month.then(|| month_start((year - 1970) * 12 + month - 1) + rest);
        start.filter(|it| (0..LAST_SECOND).contains(it))
    }

    fn local_start(self, index: i64) -> i64 {
        match self.months {
            0 => index * self.seconds + self.offset,
            months => month_start(index * months) + self.offset,
        }
    }

    fn local_index(self, local: i64) -> i64 {
        let elapsed = (local - self.offset).max(0);
        if self.months == 0 {
            return elapsed / self.seconds;
        }
        let day = civil(elapsed);
        ((i64::from(day.year()) - 1970) * 12 + i64::from(day.month()) - 1) / self.months
    }
}

impl Period {
    /// Returns a period of the program's own calendar.
    pub(crate) fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            every: None,
            index: 0,
        }
    }

    /// Returns the start and the end, if the period has a schedule.
    pub(crate) fn span(&self, zone: &Offsets) -> Option<Range<i64>> {
        let every = self.every?;
        Some(every.start(self.index, zone)..every.start(self.index + 1, zone))
    }

    /// Returns true if one run serves both periods: they have the same name and length, or overlap for more than half of
    /// the longer. If an offset has moved by exactly half a period, equal indices decide.
    pub(crate) fn is_same(&self, other: &Self, zone: &Offsets) -> bool {
        let has_name = compare(&self.name, &other.name).is_eq();
        let (Some(one), Some(two)) = (self.span(zone), other.span(zone)) else {
            return has_name;
        };
        let has_length = (self.every.zip(other.every)).is_some_and(|(a, b)| a.has_length_of(b));
        let overlap = one.end.min(two.end) - one.start.max(two.start);
        let longer = (one.end - one.start).max(two.end - two.start);
        let is_tie = 2 * overlap == longer && self.index == other.index;
        2 * overlap > longer || has_length && (has_name || is_tie)
    }
}

fn civil(local: i64) -> DateTime {
    Offset::UTC.to_datetime(Timestamp::from_second(local).unwrap_or(Timestamp::MAX))
}

/// Returns the local time at which the month begins that is `months` after January 1970.
fn month_start(months: i64) -> i64 {
    let (year, month) = (
        i16::try_from(1970 + months / 12),
        i8::try_from(months % 12 + 1),
    );
    let first =
        (year.ok().zip(month.ok())).and_then(|(year, month)| Date::new(year, month, 1).ok());
    first
        .unwrap_or(Date::MAX)
        .duration_since(date(1970, 1, 1))
        .as_secs()
}
