//! Chooses between a job's fixed periods in UTC and the calendar days or months of the zone in its record. No clock.

use std::time::{Duration, SystemTime};

use jiff::civil::{Date, date};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

use crate::job::periods::{Every, Period};
use crate::job::zone;
use crate::{Error, JobStatus};

/// Periods are counted from this date, as those of [`Every`] are.
const EPOCH: Date = date(1970, 1, 1);

#[derive(Clone, Copy, Debug)]
enum Length {
    Days(i64),
    Months(i64),
}

/// The schedule of a job, which follows the time zone in the job's record if its periods are whole days or months.
#[derive(Clone, Debug)]
pub struct Calendar {
    /// Applies if there is no `length` or no zone.
    every: Every,
    length: Option<Length>,
    /// The zone for a job that has never run.
    first_zone: Option<String>,
}

impl Calendar {
    /// Returns a schedule that is always in UTC.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if `every` is invalid.
    pub fn utc(every: Every) -> Result<Self, Error> {
        every.check()?;
        Ok(Self {
            every,
            length: None,
            first_zone: None,
        })
    }

    /// Returns a schedule that follows an existing job's zone, and starts a new job in UTC.
    pub(crate) fn following(every: Every) -> Result<Self, Error> {
        let length = every.whole_days().map(Length::Days);
        Ok(Self {
            length,
            ..Self::utc(every)?
        })
    }

    /// Returns a schedule that starts a new job in the zone of this host's cron. `every` stands for a number of `months`,
    /// if that is given.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if `every` is invalid.
    pub fn of_cron(every: Every, months: Option<u16>) -> Result<Self, Error> {
        let mut calendar = Self::following(every)?;
        let months = months.filter(|it| *it > 0).map(i64::from);
        calendar.length = months.map(Length::Months).or(calendar.length);
        calendar.first_zone = calendar.length.map(|_| zone::of_cron());
        Ok(calendar)
    }

    /// Returns the period that contains `time`, for the job at `path` whose latest run is `last`.
    ///
    /// # Errors
    ///
    /// [`Error::Foreign`] if the record's zone is unknown.
    pub fn period(
        &self,
        path: &str,
        last: Option<&JobStatus>,
        time: SystemTime,
    ) -> Result<Period, Error> {
        let utc = self.every.at(time);
        let zone = last.map_or(&self.first_zone, |last| &last.zone);
        let (Some(length), Some(name)) = (self.length, zone) else {
            return Ok(utc);
        };
        let zone = zone::resolve(name).ok_or_else(|| Error::Foreign {
            path: path.to_owned(),
            found: format!("the unknown time zone {name:?} (update this host's tzdata)"),
            wanted: "a periodic job record with a known time zone",
        })?;
        let local = length.period(&zone, time).map_err(|error| {
            Error::InvalidArgument(format!("{path}: no period in the zone {name:?}: {error}"))
        })?;
        Ok(Period {
            zone: Some(name.clone()),
            utc_name: Some(utc.name).filter(|it| *it != local.name),
            ..local
        })
    }
}

impl Length {
    fn period(self, zone: &TimeZone, time: SystemTime) -> Result<Period, jiff::Error> {
        let now = Timestamp::try_from(time)?;
        let today = zone.to_datetime(now).date();
        let (elapsed, count, format) = match self {
            Self::Days(count) => (today.duration_since(EPOCH).as_hours() / 24, count, "%F"),
            Self::Months(count) => {
                let months = (i64::from(today.year()) - 1970) * 12 + i64::from(today.month()) - 1;
                (months, count, "%Y-%m")
            }
        };
        let date_after = |units: i64| match self {
            Self::Days(_) => EPOCH.checked_add(Span::new().try_days(units)?),
            Self::Months(_) => EPOCH.checked_add(Span::new().try_months(units)?),
        };
        let first = elapsed - elapsed.rem_euclid(count);
        let (begin, end) = (date_after(first)?, date_after(first + count)?);
        let midnight = |day: Date| zone.to_timestamp(day.at(0, 0, 0, 0));
        let between = |from: Timestamp, to: Timestamp| {
            Duration::try_from(to.duration_since(from)).unwrap_or_default()
        };
        Ok(Period {
            since: between(midnight(begin)?, now),
            left: between(now, midnight(end)?),
            ..Period::named(begin.strftime(format).to_string())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn record(zone: Option<&str>) -> JobStatus {
        let sample = include_bytes!("samples/record-with-zone.json");
        let mut record = JobStatus::parse("/job", sample).unwrap().unwrap();
        record.zone = zone.map(str::to_owned);
        record
    }

    fn period(calendar: &Calendar, zone: Option<&str>, time: &str) -> Result<Period, Error> {
        let time = time.parse::<Timestamp>().unwrap().try_into().unwrap();
        calendar.period("/job", Some(&record(zone)), time)
    }

    #[test]
    fn a_daily_job_has_each_local_date_once_when_the_clocks_change() {
        let daily = Calendar::following(Every::new(DAY)).unwrap();
        // Santiago changes its clocks at midnight, and Lord Howe Island by half an hour.
        for name in ["Europe/Helsinki", "America/Santiago", "Australia/Lord_Howe"] {
            let zone = zone::resolve(name).unwrap();
            for day in date(2027, 1, 1).series(Span::new().days(1)).take(365) {
                for hour in [0, 2, 20, 23] {
                    let time = zone.to_timestamp(day.at(hour, 0, 0, 0)).unwrap();
                    let found = period(&daily, Some(name), &time.to_string()).unwrap();
                    assert_eq!(found.name, day.to_string(), "{name} {time}");
                }
            }
        }
    }

    #[test]
    fn weeks_months_and_years_begin_and_end_at_local_midnight() {
        for (days, months, now, name, hours) in [
            (1, None, "2027-03-28T00:00+02", "2027-03-28", (0, 23)),
            (7, None, "2027-01-06T23:00+02", "2026-12-31", (167, 1)),
            (30, Some(1), "2027-02-01T00:00+02", "2027-02", (0, 28 * 24)),
            (91, Some(3), "2027-06-30T23:00+03", "2027-04", (2183, 1)),
            (365, Some(12), "2027-12-31T23:00+02", "2027-01", (8759, 1)),
        ] {
            let calendar = Calendar::of_cron(Every::new(DAY * days), months).unwrap();
            let found = period(&calendar, Some("Europe/Helsinki"), now).unwrap();
            let expected = (name, HOUR * hours.0, HOUR * hours.1);
            assert_eq!((&*found.name, found.since, found.left), expected);
        }
    }

    #[test]
    fn an_old_record_an_offset_and_a_short_period_stay_in_utc() {
        let (now, zone) = ("2027-01-06T23:00Z", Some("Asia/Tokyo"));
        let of_cron = |every| Calendar::of_cron(every, None).unwrap();
        for (calendar, zone, name) in [
            (of_cron(Every::new(DAY)), None, "2027-01-06"),
            (of_cron(Every::new(DAY).offset(HOUR)), zone, "2027-01-06"),
            (Calendar::utc(Every::new(DAY)).unwrap(), zone, "2027-01-06"),
            (of_cron(Every::new(HOUR * 6)), zone, "2027-01-06T18:00:00Z"),
        ] {
            let found = period(&calendar, zone, now).unwrap();
            assert_eq!((&*found.name, found.zone), (name, None));
        }
    }

    #[test]
    fn an_unknown_zone_is_not_taken_for_utc() {
        let daily = Calendar::following(Every::new(DAY)).unwrap();
        let found = period(&daily, Some("../Mars"), "2027-01-06T23:00Z");
        assert!(matches!(found, Err(Error::Foreign { .. })), "{found:?}");
    }
}
