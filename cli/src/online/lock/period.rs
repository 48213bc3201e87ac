//! `quorate lock --every`: one attempt at the current period of a [`PeriodicJob`].

mod clock_change;

use std::io::{self, IsTerminal as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_recipes::{Error, Every, JobRun, Lease, Mutex, PeriodicJob};

use super::turn::{Ended, Turns, Waited};
use super::{escaped, failure, hold};
use crate::online::verb::*;

/// The value of `--every`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Length {
    duration: Duration,
    /// It was given in months or years, which stand for their average length.
    has_calendar_unit: bool,
}

impl Length {
    pub(super) fn parse(text: &str) -> Result<Self, humantime::DurationError> {
        let mut units = text.split(|it: char| !it.is_alphabetic());
        Ok(Self {
            duration: crate::online::parse_time(text)?,
            has_calendar_unit: units
                .any(|it| it == "M" || it.starts_with("mo") || it.starts_with('y')),
        })
    }
}

/// The period in which this process was started.
pub(super) struct Period {
    name: String,
    length: Duration,
    offset: Duration,
    invoked: SystemTime,
}

impl Period {
    /// Returns true if only a clock change has put this invocation into the period of the run that `began` earlier.
    fn is_repeated_by_clock_change(&self, began: SystemTime) -> bool {
        let seconds = |it: Duration| i64::try_from(it.as_secs()).unwrap_or(i64::MAX);
        let unix = |it: SystemTime| seconds(it.duration_since(UNIX_EPOCH).unwrap_or_default());
        let (now, length) = (unix(self.invoked), seconds(self.length));
        let start = now - (now - seconds(self.offset)) % length;
        let period = start..start.saturating_add(length);
        clock_change::skips_run(&period, unix(began), now, clock_change::utc_offset)
    }
}

/// Returns the current period.
pub(super) fn current(length: Length, offset: Duration) -> Result<Period, Failure> {
    if length.has_calendar_unit {
        say(
            "warning: --every counts a month as 30.44 days and a year as 365.25, so it skips some calendar months or years. \
            Let cron choose the day, as in '0 2 1 * *', and pass --every 1d",
        );
    }
    let (length, invoked) = (length.duration, SystemTime::now());
    let name = Every::new(length)
        .offset(offset)
        .period_at(invoked)
        .map_err(|error| failure!((Exit::Command(125)): "--every and --offset: {error}"))?;
    Ok(Period {
        name,
        length,
        offset,
        invoked,
    })
}

pub(super) async fn attempt(
    cli: &Cli,
    client: &Client,
    period: &Period,
    turns: &mut Turns,
) -> Result<Exit, Failure> {
    let options = turns.options.clone();
    let failed = |error| options.before_it_ran(failure(error));
    // A silent server must not delay the first read either.
    let _in_use = client.use_lock(&turns.path, 1);
    let job = PeriodicJob::new(client, &turns.path)
        .identity(options.identity())
        .lock_delay(options.lock_delay);
    if is_done(&job, period)
        .await
        .map_err(|it| options.before_it_ran(it))?
    {
        return Ok(Exit::Graceful);
    }
    let Some(mut guard) = turns.guard(cli, client)? else {
        bail!(Usage: "--every requires a command");
    };
    let lock = Mutex::new(client, &format!("{}/lock", turns.path));
    let runner = async { Some(lock.holder().await.ok()??.identity) };
    let ask = |left| hold::within(job.acquire(), left);
    let held = match turns.wait(Some(&mut guard), ask, runner).await? {
        Waited::Granted(held) => held,
        Waited::Interrupted(exit) => return Ok(exit),
    };
    let lease = held.lease().clone();
    let ended = match while_held(&lease, job.begin(&lease, &period.name)).await {
        Ok(Some(run)) => {
            let variables = [
                ("QUORATE_PERIOD", period.name.clone()),
                ("QUORATE_ATTEMPT", run.attempt().to_string()),
            ];
            let ended = turns.take(guard, &lease, &variables).await;
            Ok(finish(&run, ended, turns).await)
        }
        Ok(None) => match is_done(&job, period).await {
            Ok(_) => Ok(Ended::ByItself(Exit::Graceful)),
            Err(failure) => Err(options.before_it_ran(failure)),
        },
        Err(error) => Err(failed(error)),
    };
    Ok(turns.conclude(held, ended).await?.exit())
}

/// Returns true if `period` is complete, and fails if it can no longer run because a later one has begun.
async fn is_done(job: &PeriodicJob, current: &Period) -> Result<bool, Failure> {
    let period = current.name.as_str();
    let last = job.status().await.map_err(failure)?;
    let Some(last) = last.filter(|last| last.covers(period)) else {
        return Ok(false);
    };
    let (by, theirs) = (escaped(&last.identity), escaped(&last.period));
    if last.period != period {
        bail!(Conflict: "cannot run {period}, because {by} has already begun the later period {theirs}: check the clocks and \
            --every, and if that period is wrong, reset the job with 'quorate rm -r'");
    }
    if current.is_repeated_by_clock_change(last.began) {
        say(&format!(
            "warning: skipping this run: the local clocks went forward, so it falls into the UTC period {period}, which {by} \
            has already completed. If it was due, run the command by hand. To prevent this, schedule the job in UTC, \
            or move the period's boundary away from the job's time with --offset"
        ));
    } else if io::stderr().is_terminal() {
        // Cron mails all output.
        say(&format!("{by} has already completed {period}"));
    }
    Ok(true)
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
    }
}
