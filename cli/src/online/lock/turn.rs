//! One turn as lock holder or leader: acquiring the lock, and running the command while it is held.

use std::io::{self, IsTerminal};
use std::time::Duration;

use quorate_client::TicketFile;
use quorate_recipes::{CancellationToken, Cause, Error, Lease, StopReason};
use rustix::process::Signal;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::super::signals::{self, Signals, ended_by};
use super::super::ticket;
use super::guard::{Guard, Task};
use super::health::Health;
use super::options::Options;
use super::{escaped, failure, nested};
use crate::online::verb::*;

const LOST: Exit = Exit::Command(123);
pub(super) const NOT_OBTAINED: Exit = Exit::Command(124);

/// After waiting this long, print who holds the lock.
const SHORT: Duration = Duration::from_secs(1);
/// The delay between retries while no server is reachable.
const PAUSE: Duration = Duration::from_millis(200);

/// State shared by successive turns, including the signals and deadlines that can end one.
pub(super) struct Turns {
    pub(super) path: String,
    pub(super) options: Options,
    pub(super) signals: Signals,
    began: Instant,
    /// The deadline for the next acquisition.
    until: Option<Instant>,
    /// The deadline for exiting, whether or not a server responds.
    gives_up: Option<Instant>,
    /// Cancelled when the caller no longer waits for the result.
    pub(super) stop: CancellationToken,
    health: Health,
    ticket_file: Option<TicketFile>,
    /// Another turn follows one that was stopped, unless a signal ends this process.
    pub(super) rejoins: bool,
    /// The last command has exited with 0, and has seen no signal to end.
    pub(super) has_finished: bool,
}

/// How a turn has ended.
pub(super) enum Ended {
    /// The command exited, possibly because of an external signal, or the caller cancelled it.
    ByItself(Exit),
    /// The command was stopped because of the lock. The reason has been printed.
    Stopped,
}

impl Ended {
    /// Returns the exit code for a caller that takes only one turn.
    pub(super) fn exit(self) -> Exit {
        match self {
            Self::ByItself(exit) => exit,
            Self::Stopped => LOST,
        }
    }
}

/// The result of waiting.
pub(super) enum Waited<T> {
    Granted(T),
    /// A signal or a cancellation ended the wait.
    Interrupted(Exit),
}

impl Turns {
    /// Runs `work` to completion even if this future is dropped, as the shell does on Ctrl-C. In
    /// that case the command is stopped and the lock is released.
    pub(super) async fn run<F>(
        path: &str,
        options: &Options,
        work: impl FnOnce(Self) -> F,
    ) -> Result<Exit, Failure>
    where
        F: Future<Output = Result<Exit, Failure>> + Send + 'static,
    {
        let signals = Signals::for_commands().or_fail(Exit::Command(125))?;
        let mut interrupts = Signals::catch(&[Signal::INT]).or_fail(Exit::Command(125))?;
        let stop = CancellationToken::new();
        let _dropped = stop.clone().drop_guard();
        let turns = Self {
            began: Instant::now(),
            until: options.wait.map(|wait| Instant::now() + wait),
            gives_up: None,
            health: Health::start(&options.health, path),
            ticket_file: None,
            rejoins: false,
            has_finished: false,
            path: path.to_owned(),
            options: options.clone(),
            signals,
            stop,
        };
        let work = tokio::spawn(work(turns)).await;
        let done = work.unwrap_or_else(|error| Err(Failure::new(Exit::Other, error)));
        // As with flock, Ctrl-C stops the calling script even if the command has handled it.
        let is_typed = std::iter::from_fn(|| interrupts.pending()).any(|it| it.is_typed);
        if is_typed && !options.command.is_empty() {
            let message = done.err().map(|it| it.message).unwrap_or_default();
            return Err(Failure::new(ended_by(Signal::INT), message));
        }
        done
    }

    /// Opens the session that the turns use.
    pub(super) async fn connect(&mut self, cli: &Cli) -> Result<Waited<Client>, Failure> {
        let options = self.options.clone();
        let client = match self.unless_interrupted(options.connect(cli)).await {
            Waited::Granted(connected) => connected?,
            Waited::Interrupted(exit) => return Ok(Waited::Interrupted(exit)),
        };
        let is_nested = tokio::select! {
            biased;
            is_nested = nested::is_held_by_caller(&client, &self.path) => Ok(is_nested),
            signal = self.signals.next() => Err(ended_by(signal)),
        };
        if is_nested != Ok(false) {
            self.give_back(client.close()).await;
            let exit = self
                .options
                .wait
                .map_or(Exit::Command(125), |_| NOT_OBTAINED);
            return match is_nested {
                Err(interrupted) => Ok(Waited::Interrupted(interrupted)),
                Ok(_) => Err(
                    failure!((exit): "cannot acquire {}: the quorate command that started this process holds it, and \
                    locks are not reentrant: remove the nested call, or unset {} if the holder does not wait for this process",
                    escaped(&self.path), nested::VARIABLE),
                ),
            };
        }
        if let Some(path) = &self.options.ticket_file {
            match ticket::keep(&client, path) {
                Ok(file) => self.ticket_file = Some(file),
                Err(failure) => {
                    self.give_back(client.close()).await;
                    return Err(self.options.before_it_ran(failure));
                }
            }
        }
        Ok(Waited::Granted(client))
    }

    /// Ends the wait for the next turn after `limit`.
    pub(super) fn wait_at_most(&mut self, limit: Duration) {
        self.until = Some(Instant::now() + limit);
    }

    /// Awaits `work`, unless a signal or a cancellation comes first.
    pub(super) async fn unless_interrupted<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Waited<T> {
        tokio::select! {
            biased;
            signal = self.signals.next() => Waited::Interrupted(ended_by(signal)),
            () = self.stop.cancelled() => Waited::Interrupted(Exit::Other),
            done = work => Waited::Granted(done),
        }
    }

    /// Returns what is left of `--wait`.
    pub(super) fn wait_left(&self) -> Option<Duration> {
        self.options
            .wait
            .map(|it| it.saturating_sub(self.began.elapsed()))
    }

    /// Keeps [`Self::give_back`] from waiting any longer for a server.
    pub(super) fn give_up(&mut self) {
        self.gives_up = Some(Instant::now() + PAUSE);
    }

    /// Starts a guard if there is a command to run.
    pub(super) fn guard(&self, cli: &Cli, client: &Client) -> Result<Option<Guard>, Failure> {
        let has_command = !self.options.command.is_empty();
        let guard = has_command.then(|| Guard::start(&cli.options, client));
        guard.transpose().or_fail(Exit::Command(125))
    }

    /// Returns the exit code if this process has received a termination signal.
    pub(super) fn told_to_end(&self) -> Option<Exit> {
        self.signals.ended_by.map(ended_by)
    }

    /// Returns true if the health check is failing, after a turn has ended.
    pub(super) fn has_failed_as_holder(&self) -> bool {
        self.health.is_unhealthy()
    }

    /// Resets the shutdown state before another turn: a SIGHUP that the last command survived must
    /// not shorten later timeouts.
    pub(super) fn go_on(&mut self) {
        (self.signals.is_told, self.gives_up) = (false, None);
    }

    /// Awaits `work`, which releases a lock or a session. Returns `None` if this process must exit,
    /// because of a signal or a lost lock, and no server has responded in time.
    pub(super) async fn give_back<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let Self {
            signals,
            stop,
            gives_up,
            ..
        } = self;
        let patience = async {
            let limit = *gives_up;
            if !signals.is_told {
                tokio::select! {
                    _ = signals.next() => {}
                    () = stop.cancelled() => {}
                    () = sleep_until(limit.unwrap_or_else(Instant::now)), if limit.is_some() => {}
                }
            }
            let soon = Instant::now() + signals::PATIENCE;
            sleep_until(*gives_up.insert(limit.map_or(soon, |limit| limit.min(soon)))).await;
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = patience => None,
        }
    }

    /// Waits for a grant for as long as the options allow. `ask` receives the remaining time, and
    /// is retried while no server is reachable. `holder` looks up the current holder.
    pub(super) async fn wait<T, A>(
        &mut self,
        guard: Option<&mut Guard>,
        ask: impl Fn(Option<Duration>) -> A,
        holder: impl Future<Output = Option<String>>,
    ) -> Result<Waited<T>, Failure>
    where
        A: Future<Output = Result<T, Error>>,
    {
        let limit = self.options.wait;
        let until = self.until.take();
        let until = until.or_else(|| limit.map(|limit| Instant::now() + limit));
        let health = &self.health;
        health.set_holder(false);
        // The outer error is a health check failure that lasts until the deadline.
        let granted = async {
            // `--wait 0` still runs the check once.
            if let Some(until) = until.filter(|_| limit != Some(Duration::ZERO)) {
                let first = timeout_at(until, health.failure()).await;
                first.map_err(|_| "the health check has not finished".to_owned())?;
            }
            loop {
                match (health.failure().await, until) {
                    (None, _) => {}
                    (Some(_), None) => health.healthy().await,
                    (Some(why), Some(until)) => {
                        timeout_at(until, health.healthy()).await.map_err(|_| why)?;
                    }
                }
                let left = until.map(|until| until.saturating_duration_since(Instant::now()));
                // Zero would wait out a lock delay, which only `--wait 0` asks for.
                let left = left.max(limit.min(Some(Duration::from_nanos(1))));
                let answered = tokio::select! {
                    biased;
                    answered = ask(left) => answered,
                    _ = health.unhealthy() => continue,
                };
                match answered {
                    Err(Error::Client(error))
                        if error.is_retryable()
                            && until.is_none_or(|until| Instant::now() < until) =>
                    {
                        tracing::info!(%error, "retrying the acquisition");
                        sleep(PAUSE).await;
                    }
                    answered => break Ok::<_, String>(answered),
                }
            }
        };
        let inform_guard = async {
            if let Some(guard) = guard {
                guard.follow_session().await;
            }
            std::future::pending::<()>().await;
        };
        let tell = async {
            sleep(SHORT).await;
            if io::stderr().is_terminal()
                && let Some(holder) = holder.await
            {
                say(&format!("{} is held by {holder}: waiting", self.path));
            }
            std::future::pending::<()>().await;
        };
        let granted = tokio::select! {
            biased;
            signal = self.signals.next() => return Ok(Waited::Interrupted(ended_by(signal))),
            () = self.stop.cancelled() => return Ok(Waited::Interrupted(Exit::Other)),
            () = inform_guard => return Ok(Waited::Interrupted(Exit::Other)),
            granted = granted => granted,
            () = tell => return Ok(Waited::Interrupted(Exit::Other)),
        };
        let path = &self.path;
        let late = |message: &str| Failure::new(NOT_OBTAINED, escaped(message));
        let granted = granted.map_err(|why| late(&format!("{path} was not requested: {why}")))?;
        if matches!(granted, Err(Error::Unavailable { .. })) {
            // Closing the session would wait for a server as long again.
            self.gives_up = Some(Instant::now() + PAUSE);
        }
        granted.map(Waited::Granted).map_err(|error| match error {
            Error::WouldBlock { holder, .. } => {
                late(&format!("{path} is held by {}", named(&holder)))
            }
            Error::HeldByAnother { holder, .. } => {
                let within = limit.map(|it| format!(" within {}", humantime::format_duration(it)));
                let (within, holder) = (within.unwrap_or_default(), named(&holder));
                late(&format!(
                    "could not acquire {path}{within}: {holder} holds it"
                ))
            }
            Error::LockDelay { .. } => late(&format!(
                "{error}: use a longer --wait, or --wait 0, which waits out the delay"
            )),
            error => self.options.before_it_ran(failure(error)),
        })
    }

    /// Runs the command while `lease` is held. The command's work has ended when this returns.
    pub(super) async fn take(
        &mut self,
        guard: Guard,
        lease: &Lease,
        more: &[(&str, String)],
    ) -> Ended {
        let variable = |name: &str, value: String| (name.to_owned(), value);
        let lease_ms = lease.client().session_timeout().as_millis();
        let mut task = Task {
            words: self.options.command.clone(),
            variables: vec![
                variable("QUORATE_LOCK_TOKEN", lease.token().to_string()),
                variable("QUORATE_LOCK_PATH", lease.path().to_owned()),
                variable("QUORATE_LEASE_MS", lease_ms.to_string()),
                variable(ticket::SESSION_VARIABLE, lease.session().to_string()),
                variable(nested::VARIABLE, nested::chain(lease.session())),
            ],
            grace: self.options.grace,
            background: self.options.background(self.rejoins),
        };
        task.variables.extend(
            more.iter()
                .map(|(name, value)| variable(name, value.clone())),
        );
        let ended = guard.run(task, lease, &mut self.signals, &self.stop);
        let ended = while_healthy(&self.health, lease, ended).await;
        let is_undisturbed = !ended.was_told && self.signals.ended_by.is_none();
        self.has_finished = ended.code == 0
            && !ended.is_incomplete
            && (is_undisturbed || ended.has_ignored_signals);
        if !ended.was_told || self.stop.is_cancelled() {
            // The reason is recorded in the lock's history.
            match (self.signals.ended_by, ended.code) {
                (Some(_), _) => lease.relinquish_as(Cause::ShutDown, "shut down by a signal"),
                (None, _) if self.stop.is_cancelled() => {
                    lease.relinquish_as(Cause::ShutDown, "interrupted");
                }
                (None, 0) if ended.is_incomplete => {
                    lease.relinquish_as(
                        Cause::Failed,
                        "the command's background processes were stopped",
                    );
                }
                (None, 0) => {}
                // A shell reports a killed child in the same way.
                (None, code @ 129..=192) => {
                    lease.relinquish_as(
                        Cause::Killed,
                        format!("the command was killed by signal {}", code - 128),
                    );
                }
                (None, code) => {
                    lease.relinquish_as(Cause::Failed, format!("the command exited with {code}"));
                }
            }
            return Ended::ByItself(match ended.code {
                0 if ended.is_incomplete => LOST,
                code => Exit::Command(code),
            });
        }
        // A job's finished work counts, even if the lock has not outlasted it.
        if self.has_finished && self.options.period.is_some() {
            return Ended::ByItself(Exit::Command(0));
        }
        // Check the lease clock now: its monitoring task may not have noticed the expiry yet.
        lease.is_held();
        let why = why(&lease.stop_reason().unwrap_or(StopReason::Unproven));
        self.stopped(lease, &format!("{why}: the command was stopped"))
    }

    /// Reports the end of a turn before any clean-up, which can wait for the network.
    pub(super) fn stopped(&mut self, lease: &Lease, why: &str) -> Ended {
        let path = lease.path();
        if self.rejoins && self.told_to_end().is_none() {
            say(&format!("{path}: {why}; rejoining the election"));
        } else {
            say(&format!("{path}: {why}"));
            // A script may treat this process's exit as the loss of the lock, so the process must
            // not outlive the lease.
            self.gives_up = Some(Instant::now() + lease.deadline().remaining().max(PAUSE));
        }
        Ended::Stopped
    }

    /// Releases the lock, and returns how the turn has ended. A success counts only if the lock was held until then.
    pub(super) async fn conclude(
        &mut self,
        held: quorate_recipes::Guard,
        ended: Result<Ended, Failure>,
    ) -> Result<Ended, Failure> {
        let (path, client) = (
            held.lease().path().to_owned(),
            held.lease().client().clone(),
        );
        // The command has ended, so this only decides whether the lock was held until now.
        let concluded = self.give_back(held.run(async |_| ())).await;
        let Ended::ByItself(exit) = ended? else {
            return Ok(Ended::Stopped);
        };
        match concluded {
            Some(Ok(())) if client.state().is_connected() => {}
            Some(Err(error)) => {
                say(&format!(
                    "{error}; another client may have held it at the same time"
                ));
                if matches!(exit, Exit::Graceful | Exit::Command(0)) {
                    return Ok(Ended::ByItself(LOST));
                }
            }
            Some(Ok(())) | None => say(&format!(
                "{path} was not released cleanly: no server is reachable: it becomes available when the session ends, at the latest"
            )),
        }
        Ok(Ended::ByItself(exit))
    }

    /// Prints the token and holds the lock until this process is terminated. Used when no command
    /// is given.
    pub(super) async fn hold(&mut self, cli: &Cli, lease: &Lease) -> Result<Ended, Failure> {
        let held = Held {
            path: lease.path(),
            identity: lease.identity(),
            token: lease.token().get(),
        };
        cli.output.event(&held, &held.token.to_string())?;
        if io::stderr().is_terminal() {
            say(&format!("{} is held until Ctrl-C", lease.path()));
        }
        let reason = tokio::select! {
            biased;
            _ = self.signals.next() => return Ok(Ended::ByItself(Exit::Graceful)),
            () = self.stop.cancelled() => return Ok(Ended::ByItself(Exit::Graceful)),
            reason = while_healthy(&self.health, lease, lease.stopping()) => reason,
        };
        Ok(self.stopped(lease, &why(&reason)))
    }
}

/// Awaits `work`, and signals it through `lease` to stop if the health check fails meanwhile.
async fn while_healthy<T>(health: &Health, lease: &Lease, work: impl Future<Output = T>) -> T {
    health.set_holder(true);
    let mut work = std::pin::pin!(work);
    tokio::select! {
        biased;
        done = &mut work => return done,
        why = health.unhealthy() => lease.relinquish_as(Cause::CheckFailed, why),
    }
    work.await
}

fn why(reason: &StopReason) -> String {
    match reason {
        StopReason::Revoked { reason } if reason.is_empty() => "revoked".to_owned(),
        reason => escaped(&reason.to_string()).into_owned(),
    }
}

/// Returns a display name for a holder. Holders that use other libraries may have no name.
fn named(holder: &str) -> &str {
    match holder {
        "" => "another",
        name => name,
    }
}

#[derive(Serialize)]
struct Held<'a> {
    path: &'a str,
    identity: &'a str,
    token: u64,
}
