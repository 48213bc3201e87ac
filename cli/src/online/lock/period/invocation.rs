//! The options of a job, and the period that they select.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_recipes::internal::JobCall;
use quorate_recipes::{Error, Every, PeriodicJob};

use super::clock_change;
use super::length::Length;
use crate::online::verb::*;

const SHORTEST_MONTH: Duration = Duration::from_hours(28 * 24);

/// The options of `quorate lock` that make it a job.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Job {
    /// Complete the command at most once per period of this length, such as 1h, 1d or 1month
    #[arg(long, value_name = "TIME", value_parser = Length::parse, requires = "COMMAND", conflicts_with_all = ["limit", "naming"])]
    every: Option<Length>,
    /// Begin each period this much later, such as 2h for days that begin at 02:00; counted in UTC unless --zone is given
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, requires = "every")]
    offset: Option<Duration>,
    /// Count days and months in this time zone, such as Europe/Helsinki [default: the job's zone; for a new job, that of
    /// CRON_TZ, TZ or the system]
    #[arg(long, value_name = "ZONE", requires = "every")]
    zone: Option<String>,
    /// Also run missed and failed periods, oldest first; the command must use QUORATE_PERIOD
    #[arg(long, requires = "every")]
    catch_up: bool,
    /// Run this earlier period instead of the current one, such as 2026-12-22, unless it is done
    #[arg(long, value_name = "NAME", requires = "every")]
    period: Option<String>,
    /// Run --period even if the record cannot tell whether it is done
    #[arg(long, requires = "period")]
    force: bool,
}

/// A job's options, and the time at which this process was started. The job's record decides which period that is.
pub(crate) struct Invocation {
    job: Job,
    pub(super) length: Length,
    time: SystemTime,
}

impl Job {
    pub(crate) fn length(&self) -> Option<Duration> {
        self.every.map(|it| it.duration)
    }

    /// Checks the options. Returns `None` without `--every`.
    pub(crate) fn invocation(&self) -> Result<Option<Invocation>, Failure> {
        let Some(mut length) = self.every else {
            return Ok(None);
        };
        // Not every calendar month has room for such an offset, so these months have their average length.
        if self.zone.is_none() && self.offset >= Some(SHORTEST_MONTH) {
            length.months = None;
        }
        let (job, time) = (self.clone(), SystemTime::now());
        let invocation = Invocation { job, length, time };
        JobCall::check(invocation.every(length.months), self.zone.as_deref()).map_err(
            |error| failure!((Exit::Command(125)): "--every, --offset and --zone: {error}"),
        )?;
        Ok(Some(invocation))
    }
}

impl Invocation {
    fn every(&self, months: Option<u16>) -> Every {
        let every = months.map_or(Every::new(self.length.duration), |it| {
            Every::months(it.into())
        });
        every.offset(self.job.offset.unwrap_or_default())
    }

    pub(super) fn call(&self, mut job: PeriodicJob) -> Result<JobCall, Error> {
        if let Some(zone) = &self.job.zone {
            job = job.zone(zone);
        }
        if self.job.catch_up {
            job = job.catch_up();
        }
        let mut call = JobCall::new(
            &job,
            Some(self.every(self.length.months)),
            self.job.period.as_deref(),
        )?;
        call.made_at(self.time);
        if self.job.offset.is_some() && self.job.zone.is_none() {
            call.count_in_utc();
        }
        if self.job.force {
            call.force();
        }
        if self.length.months.is_some() {
            call.or_average_months(self.every(None));
        }
        Ok(call)
    }

    pub(super) fn catches_up(&self) -> bool {
        self.job.catch_up
    }

    pub(super) fn is_named(&self) -> bool {
        self.job.period.is_some()
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.time.elapsed().unwrap_or_default()
    }

    /// Returns true if only a clock change has put this invocation into the UTC period of the run that `began` earlier.
    pub(super) fn is_repeated_by_clock_change(&self, began: SystemTime) -> bool {
        let seconds = |it: Duration| i64::try_from(it.as_secs()).unwrap_or(i64::MAX);
        let unix = |it: SystemTime| seconds(it.duration_since(UNIX_EPOCH).unwrap_or_default());
        let (now, length) = (unix(self.time), seconds(self.length.duration));
        let start = now - (now - seconds(self.job.offset.unwrap_or_default())) % length;
        let period = start..start.saturating_add(length);
        !self.is_named()
            && self.length.months.is_none()
            && clock_change::skips_run(&period, unix(began), now, clock_change::utc_offset)
    }
}
