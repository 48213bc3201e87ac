//! The guard: starts the command, and ends it in time.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdStream;
use std::process::Stdio;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, getppid, kill_process_group, wait,
    waitid,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::messages::{Gone, Order, Task, Until, line, now};
use super::orphan::Orphan;
use super::terminal::{Terminal, is_pipe};
use super::{descendants, handle, start};
use crate::online::signals::Signals;
use crate::online::verb::*;

/// The longest pause between two looks at the clock: timers stand still while the machine sleeps.
const LOOK: Duration = Duration::from_millis(200);
/// While it kills.
const KILLING: Duration = Duration::from_millis(2);

/// Standard input is the way to the holder of the lock, which sends the command's own through it.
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
    // On this thread, with which the command dies.
    let mut orphan = Orphan::new(holder);
    let kept = runtime.block_on(keep(stream, stdin, holder, &mut orphan));
    // `keep` returns only when nothing of the command is left, or it was never started.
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
    // A signal to the command must not end its guard, whoever was meant.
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
    // It may have taken long from the grant to here.
    if now() >= until.stop {
        let gone = Gone {
            code: 125,
            was_told: true,
        };
        return reports.write_all(&line(&gone)).await;
    }
    let mut keeper = match Keeper::start(task, until, stdin, holder) {
        Ok(keeper) => keeper,
        Err(error) => {
            say(&format!("cannot start the command: {error}"));
            let gone = Gone {
                code: 125,
                was_told: false,
            };
            return reports.write_all(&line(&gone)).await;
        }
    };
    let mut has_holder = true;
    while let Some(nap) = keeper.look() {
        tokio::select! {
            order = next(), if has_holder => match order {
                Some(Order::GoOn(until)) => keeper.until = until,
                Some(Order::Signal(number)) => keeper.pass_on(number),
                Some(_) => keeper.stop(),
                None => {
                    has_holder = false;
                    keeper.stop();
                }
            },
            _ = children.recv() => {}
            _ = signals.next() => {}
            _ = stops.next() => {}
            () = tokio::time::sleep(nap) => {}
        }
    }
    let gone = Gone {
        code: keeper.code.unwrap_or(125),
        was_told: keeper.was_told,
    };
    // The holder may be gone.
    let _ = reports.write_all(&line(&gone)).await;
    Ok(())
}

/// What happens to the processes that outlive the command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Background {
    /// They are stopped after the grace period.
    Stopped,
    /// They are part of the work.
    Awaited,
    /// They were awaited until a signal interrupted the work, and are now stopped after the grace period.
    Interrupted,
}

struct Keeper {
    /// The command's process, and its process group.
    command: Pid,
    until: Until,
    grace: Duration,
    /// As the command itself has ended.
    code: Option<u8>,
    /// When the work ended, which is not while background processes are awaited.
    ended: Option<Duration>,
    background: Background,
    /// The last signal that was forwarded to background processes after the command had exited.
    forwarded: Option<i32>,
    /// When the command, or what it has left behind, was told to stop.
    told: Option<Duration>,
    /// The command was, before it had ended.
    was_told: bool,
    /// What the command has left behind was told as well.
    were_others_told: bool,
    terminal: Option<Terminal>,
    wants_terminal: bool,
    has_said: bool,
}

impl Keeper {
    fn start(task: Task, until: Until, stdin: OwnedFd, holder: Option<Pid>) -> io::Result<Self> {
        let in_pipeline = is_pipe(&stdin) || is_pipe(io::stdout());
        let terminal = holder.and_then(Terminal::of);
        let gets_terminal = !in_pipeline && terminal.as_ref().is_some_and(Terminal::is_home);
        let child = start::command(&task.words, until, gets_terminal)
            .envs(task.variables)
            .stdin(Stdio::from(stdin))
            .spawn()?;
        let command = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let command = command.ok_or(io::ErrorKind::InvalidData)?;
        let mut terminal = terminal;
        if let Some(terminal) = &mut terminal
            && gets_terminal
        {
            terminal.lend(command);
        }
        Ok(Self {
            command,
            until,
            grace: task.grace,
            code: None,
            ended: None,
            background: match task.wait_for_background {
                true => Background::Awaited,
                false => Background::Stopped,
            },
            forwarded: None,
            told: None,
            was_told: false,
            were_others_told: false,
            terminal,
            wants_terminal: false,
            has_said: false,
        })
    }

    /// Does what the clock demands. Returns how long to wait; `None` when nothing of the command is left.
    fn look(&mut self) -> Option<Duration> {
        if self.reap() {
            return None;
        }
        self.lend_terminal();
        if self.terminal.as_ref().is_some_and(Terminal::is_lent)
            && self.code.is_none()
            && descendants::waits_for_a_stopped_child(self.command)
        {
            self.go_on();
        }
        let now = now();
        if now >= self.until.stop {
            self.stop();
        }
        // What it has left behind may be about to end, as the other end of a pipe is.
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
            self.signal_group(Signal::KILL);
            descendants::signal_all(Signal::KILL);
            return Some(KILLING);
        }
        let next = match (self.told, self.ended) {
            (Some(_), _) => kill,
            (None, Some(ended)) => self.until.stop.min(ended + self.grace),
            (None, None) => self.until.stop,
        };
        Some(next.saturating_sub(now).clamp(KILLING, LOOK))
    }

    /// Once.
    fn stop(&mut self) {
        if self.told.is_none() {
            self.told = Some(now());
            self.was_told = self.ended.is_none();
            self.signal_group(Signal::TERM);
            // What is stopped could not obey.
            self.signal_group(Signal::CONT);
        }
    }

    fn stop_background(&self) {
        let names = (!self.was_told).then(descendants::describe).flatten();
        descendants::signal_all(Signal::TERM);
        let advice = match self.background {
            Background::Stopped => "; pass --wait-for-background to let them finish",
            Background::Awaited | Background::Interrupted => "",
        };
        if let Some(names) = names {
            say(&format!(
                "the command has exited; sending SIGTERM to the processes it left running: {names}{advice}"
            ));
        }
    }

    fn pass_on(&mut self, number: i32) {
        let Some(signal) = Signal::from_named_raw(number) else {
            return;
        };
        self.signal_group(signal);
        self.signal_group(Signal::CONT);
        if self.background != Background::Awaited {
            return;
        }
        if self.code.is_some() {
            self.forwarded = Some(number);
            descendants::signal_all(signal);
            descendants::signal_all(Signal::CONT);
        }
        // Forwarding is not enough: a shell starts background processes with SIGINT and SIGQUIT ignored.
        if [Signal::INT, Signal::QUIT, Signal::TERM].contains(&signal) {
            self.interrupt_background(number);
        }
    }

    /// Stops waiting for background processes because of `signal`. An earlier success of the command no longer counts.
    fn interrupt_background(&mut self, signal: i32) {
        if self.background != Background::Awaited {
            return;
        }
        self.background = Background::Interrupted;
        self.ended = self.code.map(|_| now());
        if self.code == Some(0) {
            self.code = Some(u8::try_from(128 + signal).unwrap_or(u8::MAX));
        }
    }

    fn signal_group(&self, signal: Signal) {
        // Once the command was waited for, the group may be another's.
        if self.code.is_none() {
            let _ = kill_process_group(self.command, signal);
        }
    }

    /// Waits for what has ended. Returns whether nothing is left.
    fn reap(&mut self) -> bool {
        let has_ended = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if let Some(terminal) = &mut self.terminal
            && self.code.is_none()
            && matches!(waitid(WaitId::Pid(self.command), has_ended), Ok(Some(_)))
        {
            terminal.take_back();
        }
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
                // Whatever lives has this process, or one below it that lives, as its parent.
                Err(Errno::CHILD) => return true,
                Ok(None) | Err(_) => return false,
            }
        }
    }

    /// The command has ended, or was stopped.
    fn note(&mut self, status: WaitStatus) {
        let code = status
            .exit_status()
            .or_else(|| status.terminating_signal().map(|signal| 128 + signal));
        if let Some(code) = code {
            self.code = Some(u8::try_from(code).unwrap_or(u8::MAX));
            self.ended = (self.background != Background::Awaited).then(now);
            // Ctrl-C reaches a command that has the terminal without being forwarded.
            if let Some(signal) = status.terminating_signal() {
                self.interrupt_background(signal);
            }
            return;
        }
        let by = status.stopping_signal().and_then(Signal::from_named_raw);
        match by {
            Some(Signal::TTIN | Signal::TTOU) => self.wants_terminal = true,
            // Ctrl-Z: a command that is stopped would keep the lock from all others.
            Some(Signal::TSTP) => self.go_on(),
            // Whoever sends SIGSTOP wants that.
            _ => {}
        }
    }

    fn go_on(&mut self) {
        self.say_once("the command holds a lock and cannot be suspended: press Ctrl-C to stop it");
        self.signal_group(Signal::CONT);
    }

    /// Where the command was stopped because it reads from a terminal that it does not have.
    fn lend_terminal(&mut self) {
        let Some(terminal) = self.terminal.as_mut().filter(|_| self.wants_terminal) else {
            return;
        };
        if terminal.is_lent() || terminal.lend(self.command) {
            self.wants_terminal = false;
            self.signal_group(Signal::CONT);
        } else {
            self.say_once("the command holds a lock and is waiting for the terminal: run 'fg'");
        }
    }

    fn say_once(&mut self, text: &str) {
        if !self.has_said {
            self.has_said = true;
            say(text);
        }
    }
}
