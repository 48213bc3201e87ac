//! `quorate lock --every`: one attempt at a period of a [`PeriodicJob`], and with `--catch-up` at each unfinished one.

mod clock_change;
mod invocation;
mod length;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use quorate_recipes::internal::{JobCall, Step, Turn};
use quorate_recipes::{Cause, Error, JobRun, Lease, Mutex, PeriodicJob};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use self::invocation::Invocation;
pub(super) use self::invocation::Job;
use super::options::CONNECT_MIN;
use super::turn::{Ended, NOT_OBTAINED, Turns, Waited};
use super::{escaped, failure, hold};
use crate::online::signals::ended_by;
use crate::online::verb::*;

/// A waiting invocation reads the record at least this often, because a clock may have been corrected.
const LOOK: Duration = Duration::from_secs(60);

struct Runner<'a> {
    cli: &'a Cli,
    client: &'a Client,
    invocation: &'a Invocation,
    turns: &'a mut Turns,
    call: JobCall,
    /// The exit code of the first attempt that has failed.
    failed: Option<Exit>,
    has_run: bool,
    has_warned_of_clock: bool,
}

pub(super) async fn run(
    cli: &Cli,
    client: &Client,
    invocation: &Invocation,
    turns: &mut Turns,
) -> Result<Exit, Failure> {
    let options = turns.options.clone();
    // A silent server must not delay the first read either.
    let _in_use = client.use_lock(&turns.path, 1);
    let job = PeriodicJob::new(client, &turns.path)
        .identity(options.identity())
        .lock_delay(options.lock_delay);
    let call = invocation
        .call(job)
        .map_err(|it| options.before_it_ran(failure(it)))?;
    let mut runner = Runner {
        cli,
        client,
        invocation,
        turns,
        call,
        failed: None,
        has_run: false,
        has_warned_of_clock: false,
    };
    loop {
        if let Some(exit) = runner
            .pass()
            .await
            .map_err(|it| options.before_it_ran(it))?
        {
            return Ok(exit);
        }
    }
}

impl Runner<'_> {
    /// Makes at most one attempt. Returns the exit code, unless the invocation continues.
    async fn pass(&mut self) -> Result<Option<Exit>, Failure> {
        let (limit, path) = (self.outage_limit(), escaped(&self.turns.path).into_owned());
        let turn = match self
            .turns
            .unless_interrupted(timeout(limit, self.call.peek()))
            .await
        {
            Waited::Interrupted(exit) => return Ok(Some(exit)),
            Waited::Granted(Ok(turn)) => turn.map_err(failure)?,
            Waited::Granted(Err(_)) => {
                self.turns.give_up();
                bail!(Unavailable: "cannot read the job {path}: the ensemble is unavailable: check the servers and the network");
            }
        };
        self.warn(&turn);
        if !matches!(turn.step, Step::NeedsLock) {
            return self.idle(turn).await;
        }
        // An invocation in the last moments of its period still gets a free lock.
        let is_over = turn.left.is_zero() && self.invocation.elapsed() > CONNECT_MIN;
        if is_over && !self.invocation.is_named() && !self.invocation.catches_up() {
            bail!(Unavailable: "{path}: the command did not run, because its period {} ended while it was waiting", turn.period);
        }
        self.attempt(&turn).await
    }

    /// Returns how long a request waits for a server.
    fn outage_limit(&self) -> Duration {
        let length = self.invocation.length.duration;
        let limit = self.turns.wait_left().map_or(length, |it| it.min(length));
        limit.max(CONNECT_MIN)
    }

    /// Returns how much longer the invocation may wait for the lock or a pause.
    fn wait_limit(&self, turn: &Turn) -> Option<Duration> {
        let period = (!self.invocation.is_named()).then_some(turn.left);
        period.into_iter().chain(self.turns.wait_left()).min()
    }

    async fn attempt(&mut self, peeked: &Turn) -> Result<Option<Exit>, Failure> {
        let limit = self.wait_limit(peeked);
        let ends_with_period = limit == Some(peeked.left) && !self.invocation.is_named();
        if let Some(limit) = limit {
            self.turns.wait_at_most(limit);
        }
        let Some(mut guard) = self.turns.guard(self.cli, self.client)? else {
            bail!(Usage: "--every requires a command");
        };
        let lock = Mutex::new(self.client, &format!("{}/lock", self.turns.path));
        let holder = async { Some(lock.holder().await.ok()??.identity) };
        let ask = |left| hold::within(self.call.acquire(), left);
        let held = match self.turns.wait(Some(&mut guard), ask, holder).await {
            Ok(Waited::Granted(held)) => held,
            Ok(Waited::Interrupted(exit)) => return Ok(Some(exit)),
            Err(late) if ends_with_period && late.exit == NOT_OBTAINED => {
                let (path, period) = (escaped(&self.turns.path), &peeked.period);
                bail!((NOT_OBTAINED): "{path}: the command did not run, because its period {period} has ended: {}", late.message);
            }
            Err(failure) => return Err(failure),
        };
        let lease = held.lease().clone();
        let begun = self
            .turns
            .give_back(while_held(&lease, self.call.begin(&lease)))
            .await;
        let run = match begun {
            Some(Ok(turn)) => {
                self.warn(&turn);
                let Step::Run(run) = turn.step else {
                    self.turns.give_back(held.release()).await;
                    return self.idle(turn).await;
                };
                run
            }
            Some(Err(error)) if !matches!(error, Error::Lost { .. }) => return Err(failure(error)),
            // The command has not started, so the invocation can try again.
            Some(Err(_)) if !self.turns.signals.is_told => return Ok(None),
            _ => return Ok(Some(self.signalled())),
        };
        if self.turns.signals.is_told {
            lease.relinquish_as(Cause::ShutDown, "shut down by a signal");
            self.turns
                .give_back(run.finish(Err("not started".to_owned())))
                .await;
            return Ok(Some(self.signalled()));
        }
        if !std::mem::replace(&mut self.has_run, true) {
            self.warn_of_average_months();
        }
        let variables = [
            ("QUORATE_PERIOD", run.period().to_owned()),
            ("QUORATE_ATTEMPT", run.attempt().to_string()),
        ];
        let ended = self.turns.take(guard, &lease, &variables).await;
        let ended = self.finish(&run, ended).await;
        // The record decides the result, even if the lock was lost meanwhile.
        self.turns.give_back(held.release()).await;
        let is_stopped = matches!(ended, Ended::Stopped);
        let exit = ended.exit();
        if exit != Exit::Command(0) {
            self.failed.get_or_insert(exit);
            self.call.skip(run.period());
        }
        let has_survived_hangup = exit == Exit::Command(0) && self.turns.told_to_end().is_none();
        Ok(match self.invocation.catches_up() && !is_stopped {
            // After a signal, the record tells whether any period is left.
            true if self.turns.signals.is_told && !has_survived_hangup => {
                Some(self.exit_after_signal(exit).await)
            }
            true => {
                self.turns.go_on();
                None
            }
            false => Some(exit),
        })
    }

    async fn exit_after_signal(&mut self, last: Exit) -> Exit {
        let peeked = self.turns.give_back(self.call.peek()).await;
        match (self.failed, peeked) {
            (Some(failed), _) => failed,
            (
                None,
                Some(Ok(Turn {
                    step: Step::Done, ..
                })),
            ) => last,
            _ => self.signalled(),
        }
    }

    /// Returns the exit code for the signal that has interrupted a wait.
    fn signalled(&self) -> Exit {
        self.turns.told_to_end().unwrap_or(ended_by(Signal::HUP))
    }

    /// Handles a pass that has made no attempt.
    async fn idle(&mut self, turn: Turn) -> Result<Option<Exit>, Failure> {
        let (limit, path) = (
            self.wait_limit(&turn),
            escaped(&self.turns.path).into_owned(),
        );
        let exceeds = |pause: Duration| limit.is_some_and(|it| pause > it);
        let pause = match turn.step {
            Step::Refused(error) => return Err(failure(error)),
            Step::Early(pause, None) => pause,
            // A named period in the future is more likely a mistake than a wrong clock.
            Step::Early(pause, Some(error)) if exceeds(pause) || self.invocation.is_named() => {
                return Err(failure(error));
            }
            Step::Early(pause, Some(error)) => {
                if !std::mem::replace(&mut self.has_warned_of_clock, true) {
                    say(&format!(
                        "warning: {}; waiting for the servers' clock",
                        escaped(&error.to_string())
                    ));
                }
                pause
            }
            Step::Pause(pause) => {
                let pause_text =
                    humantime::format_duration(Duration::from_secs(pause.as_secs() + 1));
                let why = format!(
                    "attempts at {} have crashed or lost their lock, so the next waits for {pause_text}",
                    escaped(&turn.period)
                );
                if exceeds(pause) {
                    bail!((NOT_OBTAINED): "{path}: the command did not run: {why}");
                }
                if io::stderr().is_terminal() {
                    say(&format!("{path}: {why}"));
                }
                pause
            }
            Step::Done | Step::NeedsLock | Step::Run(_) => {
                if !self.has_run {
                    self.explain_skip(&turn);
                }
                return Ok(Some(self.failed.unwrap_or(Exit::Graceful)));
            }
        };
        Ok(
            match self.turns.unless_interrupted(sleep(pause.min(LOOK))).await {
                Waited::Granted(()) => None,
                Waited::Interrupted(exit) => Some(exit),
            },
        )
    }

    /// Records the outcome. A success that is not on record is none, because another host may repeat the period.
    async fn finish(&mut self, run: &JobRun, ended: Ended) -> Ended {
        let (lease, has_finished) = (run.lease(), self.turns.has_finished);
        let reason = lease
            .stop_reason()
            .map_or_else(|| "stopped".to_owned(), |it| it.to_string());
        // Finished work is worth waiting for, as the invocation would have waited to start it.
        let limit = match has_finished {
            true => self.invocation.length.duration,
            false => lease.deadline().remaining(),
        };
        let result = if has_finished { Ok(()) } else { Err(reason) };
        let mut recorded = std::pin::pin!(timeout(limit.max(CONNECT_MIN), run.finish(result)));
        let recorded = self.turns.give_back(async {
            tokio::select! {
                biased;
                recorded = &mut recorded => return recorded,
                () = sleep(CONNECT_MIN), if has_finished => {}
            }
            say(&format!(
                "{}: the command has succeeded; waiting for a server to record that",
                escaped(lease.path())
            ));
            recorded.await
        });
        let why = match recorded.await {
            _ if !matches!(ended, Ended::ByItself(Exit::Command(0))) => return ended,
            _ if !has_finished => "it was interrupted by a signal".to_owned(),
            Some(Ok(Ok(()))) => return ended,
            Some(Ok(Err(error))) => error.to_string(),
            Some(Err(_)) | None => "no server is reachable".to_owned(),
        };
        let period = escaped(run.period());
        let why = format!(
            "the command exited with 0, but {period} is not recorded as done and may run again: {why}"
        );
        self.turns.stopped(lease, &why)
    }

    fn warn(&self, turn: &Turn) {
        for warning in &turn.warnings {
            say(&escaped(&format!(
                "warning: {}: {warning}",
                self.turns.path
            )));
        }
    }

    fn explain_skip(&self, turn: &Turn) {
        let period = escaped(&turn.period);
        self.warn_of_average_months();
        if turn
            .began_in_utc
            .is_some_and(|it| self.invocation.is_repeated_by_clock_change(it))
        {
            say(&format!(
                "warning: skipping this run: the local clocks went forward, so it falls into the UTC period {period}, which is \
                already done. If it was due, run the command by hand. To prevent this, count days in cron's zone with --zone, \
                or move the period's boundary away from the job's time with --offset"
            ));
        } else if io::stderr().is_terminal() || self.invocation.is_named() {
            // Cron mails all output.
            say(&format!("{period} is already done"));
        }
    }

    fn warn_of_average_months(&self) {
        let length = self.invocation.length;
        if self.call.has_average_months() || length.has_calendar_unit && length.months.is_none() {
            say(
                "warning: this job counts a month as 30.44 days and a year as 365.25, so it skips some calendar months or years. \
                For calendar months, use a single unit, such as --every 1month, with a --zone and an offset below 28d",
            );
        }
    }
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
