//! `quorate lock --every`: one attempt at the current period of a [`PeriodicJob`].

mod clock_change;

use std::io::{self, IsTerminal as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_recipes::internal::{Calendar, Period};
use quorate_recipes::{Error, Every, JobRun, JobStatus, Lease, Mutex, PeriodicJob};

use super::options::CONNECT_MIN;
use super::turn::{Ended, NOT_OBTAINED, Turns, Waited};
use super::{escaped, failure, hold};
use crate::online::verb::*;

/// The value of `--every`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Length {
    /// Months and years have their average length here.
    pub(super) duration: Duration,
    has_calendar_unit: bool,
    /// The length in months, if it was given as one number of months or years.
    months: Option<u16>,
}

impl Length {
    pub(super) fn parse(text: &str) -> Result<Self, humantime::DurationError> {
        let months_in = |unit: &str| match unit {
            _ if unit == "M" || unit.starts_with("mo") => Some(1),
            _ if unit.starts_with('y') => Some(12),
            _ => None,
        };
        let mut units = text.split(|it: char| !it.is_alphabetic());
        let (text, number) = (
            text.trim(),
            text.trim().trim_end_matches(char::is_alphabetic),
        );
        let count = number.trim().parse::<u16>().ok();
        let months = count.zip(text.strip_prefix(number).and_then(months_in));
        Ok(Self {
            duration: crate::online::parse_time(text)?,
            has_calendar_unit: units.any(|it| months_in(it).is_some()),
            months: months.and_then(|(count, each)| count.checked_mul(each)),
        })
    }
}

/// The schedule, and the time at which this process was started. The job's record decides which period that is.
pub(super) struct Invocation {
    calendar: Calendar,
    length: Length,
    offset: Duration,
    time: SystemTime,
}

impl Invocation {
    pub(super) fn now(length: Length, offset: Option<Duration>) -> Result<Self, Failure> {
        let every = Every::new(length.duration);
        let calendar = match offset {
            Some(offset) => Calendar::utc(every.offset(offset)),
            None => Calendar::of_cron(every, length.months),
        };
        Ok(Self {
            calendar: calendar
                .map_err(|error| failure!((Exit::Command(125)): "--every and --offset: {error}"))?,
            length,
            offset: offset.unwrap_or_default(),
            time: SystemTime::now(),
        })
    }

    fn elapsed(&self) -> Duration {
        self.time.elapsed().unwrap_or_default()
    }

    /// Returns true if only a clock change has put this invocation into the UTC period of the run that `began` earlier.
    fn is_repeated_by_clock_change(&self, began: SystemTime) -> bool {
        let seconds = |it: Duration| i64::try_from(it.as_secs()).unwrap_or(i64::MAX);
        let unix = |it: SystemTime| seconds(it.duration_since(UNIX_EPOCH).unwrap_or_default());
        let (now, length) = (unix(self.time), seconds(self.length.duration));
        let start = now - (now - seconds(self.offset)) % length;
        let period = start..start.saturating_add(length);
        clock_change::skips_run(&period, unix(began), now, clock_change::utc_offset)
    }

    /// Reads the job's record. Returns this invocation's period, or `None` if that is complete.
    async fn open_period(&self, job: &PeriodicJob, path: &str) -> Result<Option<Period>, Failure> {
        let last = job.status().await.map_err(failure)?;
        let period = self.calendar.period(path, last.as_ref(), self.time);
        let period = period.map_err(failure)?;
        match last.filter(|last| last.covers(&period.name)) {
            Some(last) => self.skip(&period, &last).map(|()| None),
            None => Ok(Some(period)),
        }
    }

    /// Explains why `period` does not run after `last`, and fails if that is because a later period has begun.
    fn skip(&self, current: &Period, last: &JobStatus) -> Result<(), Failure> {
        let period = current.name.as_str();
        let (by, theirs) = (escaped(&last.identity), escaped(&last.period));
        if last.period != period {
            bail!(Conflict: "cannot run {period}, because {by} has already begun the later period {theirs}: check the clocks and \
                --every, and if that period is wrong, reset the job with 'quorate rm -r'");
        }
        self.warn_of_average_months(current);
        if current.zone.is_none() && self.is_repeated_by_clock_change(last.began) {
            say(&format!(
                "warning: skipping this run: the local clocks went forward, so it falls into the UTC period {period}, which {by} \
                has already completed. If it was due, run the command by hand. To prevent this, schedule the job in UTC, \
                or move the period's boundary away from the job's time with --offset"
            ));
        } else if io::stderr().is_terminal() {
            // Cron mails all output.
            say(&format!("{by} has already completed {period}"));
        }
        Ok(())
    }

    fn warn_of_average_months(&self, period: &Period) {
        if self.length.has_calendar_unit && (period.zone.is_none() || self.length.months.is_none())
        {
            say(
                "warning: this job counts a month as 30.44 days and a year as 365.25, so it skips some calendar months or years. \
                For calendar months, use a new PATH with a single unit, such as --every 1month, and no --offset",
            );
        }
    }
}

pub(super) async fn attempt(
    cli: &Cli,
    client: &Client,
    invocation: &Invocation,
    turns: &mut Turns,
) -> Result<Exit, Failure> {
    let (options, path) = (turns.options.clone(), turns.path.clone());
    // A silent server must not delay the first read either.
    let _in_use = client.use_lock(&path, 1);
    let job = PeriodicJob::new(client, &path)
        .identity(options.identity())
        .lock_delay(options.lock_delay);
    let open_period = || async {
        let read = invocation.open_period(&job, &path).await;
        read.map_err(|it| options.before_it_ran(it))
    };
    let Some(period) = open_period().await? else {
        return Ok(Exit::Graceful);
    };
    invocation.warn_of_average_months(&period);
    let too_late = |why: &str| {
        let (path, period) = (escaped(&path), &period.name);
        failure!((NOT_OBTAINED): "{path}: the command did not run, because its period {period} has ended: {why}")
    };
    // An invocation in the last moments of its period still gets a free lock.
    if invocation.elapsed() > period.left.max(CONNECT_MIN) {
        let late = too_late("the ensemble was unavailable");
        return Err(options.before_it_ran(Failure::new(Exit::Unavailable, late.message)));
    }
    let ends_with_period = turns.wait_at_most(period.left.saturating_sub(invocation.elapsed()));
    let Some(mut guard) = turns.guard(cli, client)? else {
        bail!(Usage: "--every requires a command");
    };
    let lock = Mutex::new(client, &format!("{path}/lock"));
    let runner = async { Some(lock.holder().await.ok()??.identity) };
    let ask = |left| hold::within(job.acquire(), left);
    let held = match turns.wait(Some(&mut guard), ask, runner).await {
        Ok(Waited::Granted(held)) => held,
        Ok(Waited::Interrupted(exit)) => return Ok(exit),
        Err(late) if ends_with_period && late.exit == NOT_OBTAINED => {
            return Err(too_late(&late.message));
        }
        Err(failure) => return Err(failure),
    };
    let lease = held.lease().clone();
    let begun = job.begin_at(&lease, &invocation.calendar, invocation.time);
    let ended = match while_held(&lease, begun).await {
        Ok(Some(run)) => {
            let variables = [
                ("QUORATE_PERIOD", run.period().to_owned()),
                ("QUORATE_ATTEMPT", run.attempt().to_string()),
            ];
            let ended = turns.take(guard, &lease, &variables).await;
            Ok(finish(&run, ended, turns).await)
        }
        Ok(None) => open_period().await.map(|_| Ended::ByItself(Exit::Graceful)),
        Err(error) => Err(options.before_it_ran(failure(error))),
    };
    Ok(turns.conclude(held, ended).await?.exit())
}

/// Records the outcome. A success that is not on record is none, because another host may repeat the period.
async fn finish(run: &JobRun, ended: Ended, turns: &mut Turns) -> Ended {
    let result = match (&ended, run.lease().stop_reason()) {
        (Ended::ByItself(Exit::Command(0)), _) if turns.told_to_end().is_none() => Ok(()),
        (_, reason) => Err(reason.map_or_else(|| "stopped".to_owned(), |it| it.to_string())),
    };
    let is_complete = result.is_ok();
    let why = match turns
        .give_back(while_held(run.lease(), run.finish(result)))
        .await
    {
        _ if !matches!(ended, Ended::ByItself(Exit::Command(0))) => return ended,
        _ if !is_complete => "it was interrupted by a signal".to_owned(),
        Some(Ok(())) => return ended,
        Some(Err(error)) => error.to_string(),
        None => "no server is reachable".to_owned(),
    };
    let period = run.period();
    let why = format!(
        "the command exited with 0, but {period} is not recorded as done and may run again: {why}"
    );
    turns.stopped(run.lease(), &why)
}

async fn while_held<T>(
    lease: &Lease,
    write: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        biased;
        done = write => done,
        reason = lease.lost() => Err(Error::Lost { path: lease.path().to_owned(), reason }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_and_years_are_told_apart_from_other_units() {
        let is_calendar = |text| Length::parse(text).unwrap().has_calendar_unit;
        for text in ["1month", "3 months", "1M", "1y", "2years", "1M 2d"] {
            assert!(is_calendar(text), "{text}");
        }
        for text in ["1m", "5min", "30days", "1day", "4w", "10ms"] {
            assert!(!is_calendar(text), "{text}");
        }
        let months = ["1month", " 3 months", "2y", "1M 2d", "1y 6M", "5min"];
        let months = months.map(|text| Length::parse(text).unwrap().months);
        assert_eq!(months, [Some(1), Some(3), Some(24), None, None, None]);
    }
}
