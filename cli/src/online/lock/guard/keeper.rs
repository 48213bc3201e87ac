//! The guard process, which starts the command and terminates it before the lease expires.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdStream;
use std::process::Stdio;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getppid, kill_process_group, wait};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::marker::Marker;
use super::messages::{Background, Gone, Order, Task, Until, line, now};
use super::orphan::Orphan;
use super::terminal::Job;
use super::{descendants, handle, start};
use crate::online::signals::Signals;
use crate::online::verb::*;
use crate::platform::{Process, TRACKS_DESCENDANTS};

/// The maximum interval between clock checks. Timers do not advance while the machine is suspended.
const LOOK: Duration = Duration::from_millis(200);
/// The polling interval while killing processes.
const KILLING: Duration = Duration::from_millis(2);

/// Runs the guard. Standard input is a socket to the lock holder, which passes the command's
/// standard input over it.
pub(super) fn run(_: Vec<OsString>) -> Result<Exit, Failure> {
    let failed = |error: io::Error| Failure::new(Exit::Command(125), error);
    crate::platform::set_process_name(c"lock-guard");
    crate::platform::adopt_orphans();
    let holder = getppid();
    let (stream, stdin) = handle::accept().map_err(failed)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(failed)?;
    // Start the command from this thread, because the command is killed when its parent thread
    // exits.
    let mut orphan = Orphan::new(holder);
    let kept = runtime.block_on(keep(stream, stdin, holder, &mut orphan));
    // `keep` returns only when the command and its work have ended, or it was never started.
    runtime.block_on(orphan.close_session());
    runtime.shutdown_background();
    kept.map_err(failed)?;
    Ok(Exit::Graceful)
}

async fn keep(
    stream: StdStream,
    stdin: OwnedFd,
    holder: Option<Pid>,
    orphan: &mut Orphan,
) -> io::Result<()> {
    let (orders, mut reports) = UnixStream::from_std(stream)?.into_split();
    let mut orders = BufReader::new(orders).lines();
    // Catch signals, so that one meant for the command cannot terminate its guard.
    let (mut signals, mut stops) = (Signals::for_commands()?, Signals::stops()?);
    let mut children = signal(SignalKind::child())?;
    let mut next = async || -> Option<Order> {
        loop {
            let line = orders.next_line().await.ok().flatten();
            match line.and_then(|line| serde_json::from_str(&line).ok()) {
                Some(Order::Session(session)) => orphan.session = Some(*session),
                Some(Order::Dismiss) => orphan.session = None,
                order => {
                    orphan.is_disconnected = order.is_none();
                    return order;
                }
            }
        }
    };
    let Some(Order::Begin(task, until)) = next().await else {
        return Ok(());
    };
    // The lease may have run out between the grant and this point.
    if now() >= until.stop {
        return reports.write_all(&line(&Gone::failed(125, true))).await;
    }
    let mut keeper = match Keeper::start(task, until, stdin, holder) {
        Ok(keeper) => keeper,
        Err(error) => {
            say(&format!("cannot start the command: {error}"));
            return reports.write_all(&line(&Gone::failed(125, false))).await;
        }
    };
    let mut has_holder = true;
    while let Some(nap) = keeper.look() {
        tokio::select! {
            order = next(), if has_holder => match order {
                Some(Order::GoOn(until)) => keeper.until = until,
                Some(Order::Signal(number)) => keeper.pass_on(number, false),
                Some(Order::Typed(number)) => keeper.pass_on(number, true),
                Some(_) => keeper.stop(),
                None => {
                    has_holder = false;
                    keeper.stop();
                }
            },
            () = keeper.marker.closed() => {}
            _ = children.recv() => {}
            _ = signals.next() => {}
            _ = stops.next() => {}
            () = tokio::time::sleep(nap) => {}
        }
    }
    if let Some(job) = &keeper.job {
        job.reclaim_terminal();
    }
    let gone = Gone {
        code: keeper.code.unwrap_or(125),
        was_told: keeper.was_told,
        is_incomplete: keeper.is_incomplete,
        has_ignored_signals: keeper.has_ignored_signals == Some(true),
    };
    // The holder may have exited.
    let _ = reports.write_all(&line(&gone)).await;
    Ok(())
}

struct Keeper {
    command: Pid,
    /// The process group that the command shares with its caller. Without one, the command leads its own.
    job: Option<Job>,
    marker: Marker,
    until: Until,
    grace: Duration,
    /// The command's exit code, once it has exited.
    code: Option<u8>,
    /// When the work ended. `None` while the command runs or background processes are awaited.
    ended: Option<Duration>,
    background: Background,
    /// A signal has interrupted the work, so background processes are no longer awaited.
    is_interrupted: bool,
    /// When to name the background processes that keep the lock.
    name_at: Option<Duration>,
    /// The last signal that was forwarded to background processes after the command had exited.
    forwarded: Option<i32>,
    /// When the command or its background processes were asked to stop.
    told: Option<Duration>,
    /// Whether that request came before the work had ended.
    was_told: bool,
    /// Whether the background processes were also asked to stop.
    were_others_told: bool,
    is_incomplete: bool,
    /// Whether every signal to end was ignored, once there has been one.
    has_ignored_signals: Option<bool>,
    wants_terminal: bool,
    has_said: bool,
}

impl Keeper {
    fn start(task: Task, until: Until, stdin: OwnedFd, holder: Option<Pid>) -> io::Result<Self> {
        let job = holder.and_then(Job::of);
        let (marker, _inherited) = Marker::new()?;
        let child = start::command(&task.words, until, job.as_ref())
            .envs(task.variables)
            .stdin(Stdio::from(stdin))
            .spawn()?;
        let command = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        Ok(Self {
            command: command.ok_or(io::ErrorKind::InvalidData)?,
            job,
            marker,
            until,
            grace: task.grace,
            code: None,
            ended: None,
            background: task.background,
            is_interrupted: false,
            name_at: None,
            forwarded: None,
            told: None,
            was_told: false,
            were_others_told: false,
            is_incomplete: false,
            has_ignored_signals: None,
            wants_terminal: false,
            has_said: false,
        })
    }

    /// Enforces the deadlines. Returns how long to wait before the next check, or `None` when the
    /// lock can be released.
    fn look(&mut self) -> Option<Duration> {
        if self.is_done() {
            return None;
        }
        self.resume_in_foreground();
        let now = now();
        if now >= self.until.stop {
            self.stop();
        }
        // Allow a grace period: leftover processes, such as a pipe's reader, may be about to exit.
        if self.ended.is_some_and(|ended| now >= ended + self.grace) {
            self.stop();
        }
        if self.code.is_some() && self.told.is_some() && !self.were_others_told {
            self.were_others_told = true;
            self.stop_background();
        }
        let kill = match self.told {
            Some(told) => self.until.kill.min(told + self.grace),
            None => self.until.kill,
        };
        if now >= kill {
            self.signal_own_group(Signal::KILL);
            descendants::signal_all(Signal::KILL);
            return Some(KILLING);
        }
        if self.name_at.take_if(|at| now >= *at).is_some() && self.spares_daemons() {
            self.name_background();
        }
        let next = match (self.told, self.ended) {
            (Some(_), _) => kill,
            (None, Some(ended)) => self.until.stop.min(ended + self.grace),
            (None, None) => self.until.stop,
        };
        Some(next.saturating_sub(now).clamp(KILLING, LOOK))
    }

    fn awaits_background(&self) -> bool {
        matches!(
            self.background,
            Background::AwaitWork | Background::AwaitAll
        ) && !self.is_interrupted
    }

    /// Returns true if the command has exited undisturbed, and only its daemons may outlive the lock.
    fn spares_daemons(&self) -> bool {
        self.background == Background::AwaitWork
            && self.code.is_some()
            && !self.is_interrupted
            && self.told.is_none()
    }

    fn is_done(&mut self) -> bool {
        if self.reap() {
            return TRACKS_DESCENDANTS || self.marker.is_closed || !self.spares_daemons();
        }
        if !self.spares_daemons() || !self.marker.is_closed {
            return false;
        }
        // An exiting process counts until its status is known, because a forwarded signal may have killed it.
        let keeps_lock = |it: &Process| it.is_exiting || self.marker.is_work(it);
        // A process that forks and exits during a scan hides its child from that scan.
        if (0..2).any(|_| descendants::living().iter().any(keeps_lock)) {
            return false;
        }
        self.reap() || self.spares_daemons()
    }

    /// Asks the command to stop. Only the first call has an effect.
    fn stop(&mut self) {
        if self.told.is_none() {
            self.told = Some(now());
            self.was_told = self.ended.is_none();
            self.before_ending(Signal::TERM);
            self.signal_command(Signal::TERM);
            // A suspended process cannot handle SIGTERM until it is resumed.
            self.signal_command(Signal::CONT);
        }
    }

    /// Notes whether the command can see a signal that is meant to end it.
    fn before_ending(&mut self, signal: Signal) {
        let is_ignored = self.has_ignored_signals != Some(false) && descendants::all_ignore(signal);
        self.has_ignored_signals = Some(is_ignored);
    }

    fn name_background(&self) {
        let mut work = descendants::living();
        work.retain(|it| self.marker.is_work(it));
        // Another user's descriptors cannot be read.
        let names =
            descendants::describe(&work).or_else(|| descendants::describe(&descendants::living()));
        if let Some(names) = names {
            say(&format!(
                "the command has exited; keeping the lock until the processes it left running exit: {names}; pass \
                 --stop-background to stop them instead"
            ));
        }
    }

    fn stop_background(&mut self) {
        let names = descendants::describe(&descendants::living());
        descendants::signal_all(Signal::TERM);
        self.has_ignored_signals = self.has_ignored_signals.filter(|_| names.is_none());
        let Some(names) = names.filter(|_| !self.was_told) else {
            return;
        };
        self.is_incomplete = self.background != Background::Discard;
        let advice = match self.background {
            Background::Stop => {
                "; pass --wait-for-background to let them finish, or --stop-background if they are not part of the work"
            }
            _ => "",
        };
        say(&format!(
            "the command has exited; sending SIGTERM to the processes it left running: {names}{advice}"
        ));
    }

    /// Handles a signal that the holder has received. `is_typed` means that it came from the
    /// terminal, so the rest of the job has received it too.
    fn pass_on(&mut self, number: i32, is_typed: bool) {
        let signal = match Signal::from_named_raw(number) {
            None => return,
            Some(Signal::TSTP) => return self.refuse_suspension(),
            Some(Signal::TTIN | Signal::TTOU) => {
                self.wants_terminal = true;
                return;
            }
            Some(signal) => signal,
        };
        if [Signal::INT, Signal::TERM].contains(&signal) {
            self.before_ending(signal);
        }
        // Avoid a duplicate signal: many programs skip their cleanup on a second Ctrl-C.
        match is_typed && self.job.is_some() {
            true => self.signal_own_group(signal),
            false => self.signal_command(signal),
        }
        self.signal_command(Signal::CONT);
        if !self.awaits_background() {
            return;
        }
        if self.code.is_some() {
            self.forwarded = Some(number);
            descendants::signal_those(signal, |it| !is_typed || !self.is_in_job(it));
            descendants::signal_all(Signal::CONT);
        }
        // Forwarding is not enough: a shell starts background processes with SIGINT and SIGQUIT ignored.
        if [Signal::INT, Signal::QUIT, Signal::TERM].contains(&signal) {
            self.interrupt_background(number);
        }
    }

    /// Stops waiting for background processes because of `signal`. An earlier success of the command no longer counts.
    fn interrupt_background(&mut self, signal: i32) {
        if !self.awaits_background() {
            return;
        }
        self.is_interrupted = true;
        self.ended = self.code.map(|_| now());
        if self.code == Some(0) {
            self.code = Some(u8::try_from(128 + signal).unwrap_or(u8::MAX));
        }
    }

    fn is_in_job(&self, process: &Process) -> bool {
        self.job
            .as_ref()
            .is_some_and(|job| job.group() == process.group)
    }

    /// Signals the command and the descendants in its process group, but not the caller that may share that group.
    fn signal_command(&self, signal: Signal) {
        self.signal_own_group(signal);
        if self.job.is_some() && self.code.is_none() {
            descendants::signal_those(signal, |it| self.is_in_job(it));
        }
    }

    /// Signals the process group that the command leads, if there is one.
    fn signal_own_group(&self, signal: Signal) {
        // Once the command has been reaped, its process group ID may be reused.
        if self.code.is_none() {
            let _ = kill_process_group(self.command, signal);
        }
    }

    /// Reaps exited children. Returns true if no descendants are left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                // A background process can reuse the command's process ID.
                Ok(Some((process, status))) if process == self.command && self.code.is_none() => {
                    self.note(status);
                }
                Ok(Some((_, status))) => {
                    if let Some(signal) = status.terminating_signal()
                        && self.forwarded == Some(signal)
                    {
                        self.interrupt_background(signal);
                    }
                }
                // Every living descendant is a child of this process or has a living parent.
                Err(Errno::CHILD) => return true,
                Ok(None) | Err(_) => return false,
            }
        }
    }

    /// Handles the exit or suspension of the command.
    fn note(&mut self, status: WaitStatus) {
        let code = status
            .exit_status()
            .or_else(|| status.terminating_signal().map(|signal| 128 + signal));
        if let Some(code) = code {
            self.code = Some(u8::try_from(code).unwrap_or(u8::MAX));
            self.ended = (!self.awaits_background()).then(now);
            // A daemon needs a moment to close its descriptors.
            self.name_at = Some(now() + self.grace.max(LOOK));
            if let Some(signal) = status.terminating_signal() {
                self.interrupt_background(signal);
            }
        } else if status.stopping_signal() == Some(Signal::TSTP.as_raw()) {
            self.refuse_suspension();
        }
    }

    /// Undoes Ctrl-Z, because a suspended command would block all other clients from the lock.
    fn refuse_suspension(&mut self) {
        self.say_once("the command holds a lock and cannot be suspended: press Ctrl-C to stop it, after 'fg' if necessary");
        self.resume();
    }

    /// Resumes a command that was stopped because it used the terminal from the background. `fg` does not, because the
    /// shell sees the holder running.
    fn resume_in_foreground(&mut self) {
        let Some(job) = self.job.as_ref().filter(|_| self.wants_terminal) else {
            return;
        };
        if job.is_in_foreground() {
            self.wants_terminal = false;
            self.resume();
        } else {
            self.say_once("the command holds a lock and is waiting for the terminal: run 'fg'");
        }
    }

    fn resume(&self) {
        self.signal_own_group(Signal::CONT);
        if let Some(job) = &self.job {
            descendants::signal_those(Signal::CONT, |it| self.is_in_job(it));
            job.resume_pipeline();
        }
    }

    fn say_once(&mut self, text: &str) {
        if !self.has_said {
            self.has_said = true;
            say(text);
        }
    }
}
