//! The health check of `quorate lock` and `quorate elect`: a shell command that runs periodically.

use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process_group, waitid, waitpgid,
};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::guard::reap_adopted;
use crate::online::verb::*;

/// How often a running check is polled for its exit.
const POLL: Duration = Duration::from_millis(10);
/// How much of the end of a failed check's output is printed.
const OUTPUT_BYTES_MAX: usize = 150;
/// How long a finished check's output may take to arrive.
const OUTPUT_TIME: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(super) struct Check {
    /// Health check, run by sh: wait or hold only while it exits with 0. QUORATE_ROLE is candidate or holder
    #[arg(long, value_name = "CMD", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    check: Option<String>,
    /// Pause between health checks
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "2s", requires = "check")]
    check_interval: Duration,
    /// A health check that runs longer than this is killed and fails
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "5s", requires = "check")]
    check_timeout: Duration,
    /// Consecutive results that change the health: failures make this process unhealthy, and successes make it healthy again
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), default_value = "3", requires = "check")]
    check_threshold: u32,
    /// Time for the command to start: a new holder's failed checks do not count until one has passed or this time is over
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "0s", requires = "check")]
    check_start_period: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// No check has finished yet.
    Unknown,
    Healthy,
    /// With the last failure. It is stored in a znode that anyone may read, so it must not contain the check's output.
    Unhealthy(String),
}

/// Turns the results of checks into a state that does not change with a single one.
#[derive(Debug)]
struct Debounce {
    threshold: u32,
    /// Consecutive results that contradict the state.
    streak: u32,
}

impl Debounce {
    /// Returns the new state if it changes. The first result decides by itself.
    fn next(&mut self, state: &State, result: Result<(), String>) -> Option<State> {
        let agrees = *state != State::Unknown && result.is_ok() == (*state == State::Healthy);
        self.streak = if agrees { 0 } else { self.streak + 1 };
        if *state != State::Unknown && self.streak < self.threshold {
            return None;
        }
        self.streak = 0;
        Some(result.map_or_else(State::Unhealthy, |()| State::Healthy))
    }
}

/// The current health. Without a check it is always good. Checks end when the last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct Health {
    state: watch::Receiver<State>,
    /// When the current tenure began; `None` for a candidate.
    held_since: Arc<Mutex<Option<Instant>>>,
}

impl Health {
    pub(super) fn start(check: &Check, path: &str) -> Self {
        let first = check
            .check
            .as_ref()
            .map_or(State::Healthy, |_| State::Unknown);
        let (sender, state) = watch::channel(first);
        let held_since = Arc::default();
        if let Some(command) = check.check.clone() {
            let (check, path, held_since) =
                (check.clone(), path.to_owned(), Arc::clone(&held_since));
            tokio::spawn(async move {
                tokio::select! {
                    () = check.repeat(&command, &path, &held_since, &sender) => {}
                    () = sender.closed() => {}
                }
            });
        }
        Self { state, held_since }
    }

    /// Sets `QUORATE_ROLE` for later checks. Each tenure begins a new start period.
    pub(super) fn set_holder(&self, is_holder: bool) {
        *self.held_since.lock() = is_holder.then(Instant::now);
    }

    /// Waits for the first result. Returns the failure if this process is unhealthy.
    pub(super) async fn failure(&self) -> Option<String> {
        match self.until(|state| *state != State::Unknown).await {
            State::Unhealthy(why) => Some(why),
            _ => None,
        }
    }

    pub(super) fn is_unhealthy(&self) -> bool {
        matches!(*self.state.borrow(), State::Unhealthy(_))
    }

    pub(super) async fn healthy(&self) {
        self.until(|state| *state == State::Healthy).await;
    }

    /// Waits until this process is unhealthy, and returns the failure.
    pub(super) async fn unhealthy(&self) -> String {
        match self
            .until(|state| matches!(state, State::Unhealthy(_)))
            .await
        {
            State::Unhealthy(why) => why,
            _ => String::new(),
        }
    }

    async fn until(&self, is_so: impl FnMut(&State) -> bool) -> State {
        let mut state = self.state.clone();
        let reached = state.wait_for(is_so).await.map(|state| state.clone()).ok();
        match reached {
            Some(state) => state,
            // There is no check, so the state never changes.
            None => std::future::pending().await,
        }
    }
}

impl Check {
    async fn repeat(
        &self,
        command: &str,
        path: &str,
        held_since: &Mutex<Option<Instant>>,
        state: &watch::Sender<State>,
    ) {
        let mut debounce = Debounce {
            threshold: self.check_threshold,
            streak: 0,
        };
        // The last tenure in which a check has passed.
        let mut passed_in = None;
        loop {
            reap_adopted();
            let (tenure, began, output) = (*held_since.lock(), Instant::now(), Mutex::default());
            let role = tenure.map_or("candidate", |_| "holder");
            let result = match timeout(self.check_timeout, run(command, path, role, &output)).await
            {
                Ok(Ok(result)) => result,
                Ok(Err(error)) => Err(format!("could not be run ({error})")),
                Err(_) => Err(format!("timed out after {:?}", self.check_timeout)),
            };
            let output = match String::from_utf8_lossy(&output.lock()).trim() {
                "" => String::new(),
                output => format!(" ({})", escaped(output)),
            };
            passed_in = tenure.filter(|_| result.is_ok()).or(passed_in);
            let is_starting = tenure.is_some_and(|since| {
                passed_in != tenure && began - since < self.check_start_period
            });
            // A probe of the last tenure's command says nothing about the next one.
            let is_outdated = tenure.is_some() && tenure != *held_since.lock();
            if is_starting {
                debounce.streak = 0;
            }
            let before = state.borrow().clone();
            if !is_starting
                && !is_outdated
                && let Some(now) = debounce.next(
                    &before,
                    result.map_err(|why| format!("the health check {why}")),
                )
            {
                match (&before, &now) {
                    (_, State::Unhealthy(why)) if role == "candidate" => {
                        say(&format!(
                            "{why}{output}: not queueing for {path} until it passes"
                        ));
                    }
                    (_, State::Unhealthy(why)) if !output.is_empty() => {
                        say(&format!("{why}{output}"));
                    }
                    (State::Unhealthy(_), _) => {
                        say(&format!("the health check passes: queueing for {path}"));
                    }
                    _ => {}
                }
                state.send_replace(now);
            }
            sleep(self.check_interval.max(POLL)).await;
        }
    }
}

/// The process group of a check. Dropping it kills whatever is left of it.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let group = self.0;
        let _ = kill_process_group(group, Signal::KILL);
        // On a thread, because a process that is stuck in I/O does not die. This process also adopts the check's orphans.
        let reap = move || while waitpgid(group, WaitOptions::empty()).is_ok() {};
        let _ = std::thread::Builder::new().spawn(reap);
    }
}

/// Keeps the end of what a check prints in `output`, and copies it to our standard error if `is_shown`.
async fn capture(pipe: Option<impl Into<OwnedFd>>, output: &Mutex<Vec<u8>>, is_shown: bool) {
    let Some(Ok(mut pipe)) = pipe.map(|pipe| pipe::Receiver::from_owned_fd(pipe.into())) else {
        return;
    };
    let mut bytes = vec![0; 16 << 10];
    while let Ok(length @ 1..) = pipe.read(&mut bytes).await {
        let bytes = &bytes[..length];
        {
            let mut output = output.lock();
            output.extend(bytes);
            let excess = output.len().saturating_sub(OUTPUT_BYTES_MAX);
            output.drain(..excess);
        }
        if is_shown {
            // A full pipe must not block the thread that keeps the session alive.
            let bytes = bytes.to_vec();
            let _ = tokio::task::spawn_blocking(move || io::stderr().write_all(&bytes)).await;
        }
    }
}

/// Runs the check once. Its standard error is copied to ours.
async fn run(
    command: &str,
    path: &str,
    role: &str,
    output: &Mutex<Vec<u8>>,
) -> io::Result<Result<(), String>> {
    let mut child = Command::new("sh")
        .args(["-c", command])
        .envs([("QUORATE_LOCK_PATH", path), ("QUORATE_ROLE", role)])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    let group = Group(pid.ok_or(io::ErrorKind::InvalidData)?);
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let captured = async {
        tokio::join!(
            capture(stdout, output, false),
            capture(stderr, output, true)
        )
    };
    let (mut captured, mut exited) = (std::pin::pin!(captured), std::pin::pin!(exit_of(group)));
    tokio::select! {
        _ = &mut captured => exited.await,
        result = &mut exited => {
            let _ = timeout(OUTPUT_TIME, captured).await;
            result
        }
    }
}

async fn exit_of(group: Group) -> io::Result<Result<(), String>> {
    // It is not reaped before its group is killed, so the id cannot be reused.
    let has_exited = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    loop {
        if let Some(status) = waitid(WaitId::Pid(group.0), has_exited)? {
            return Ok(match status.exit_status() {
                Some(0) => Ok(()),
                Some(code) => Err(format!("exited with {code}")),
                None => Err("was killed by a signal".to_owned()),
            });
        }
        sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_results_change_the_state() {
        let (mut debounce, mut state) = (
            Debounce {
                threshold: 2,
                streak: 0,
            },
            State::Unknown,
        );
        let states: String = "+-+--+-++"
            .chars()
            .map(|result| {
                let result = if result == '+' {
                    Ok(())
                } else {
                    Err(String::new())
                };
                state = debounce.next(&state, result).unwrap_or(state.clone());
                if state == State::Healthy { '+' } else { '-' }
            })
            .collect();
        assert_eq!(states, "++++----+");
    }
}
