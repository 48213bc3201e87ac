//! The messages between the lock holder and the guard, encoded as one JSON value per line.

use std::ffi::OsString;
use std::time::Duration;

use quorate_recipes::Lease;
use rustix::time::clock_gettime;
use serde::Deserialize;

use crate::online::contexts::Context;
use crate::online::verb::*;
use crate::platform::LEASE_CLOCK;

/// A message from the holder to the guard.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Begin(Task, Until),
    /// New deadlines, after the session was confirmed again or the lease was lost.
    GoOn(Until),
    /// A signal to forward to the command.
    Signal(i32),
    /// The terminal has sent this signal to the holder's process group.
    Typed(i32),
    /// The command has to stop.
    Stop,
    /// How to close the holder's session if the holder dies.
    Session(Box<Session>),
    /// The holder is about to close the connection, and has not died.
    Dismiss,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) connection: Context,
    pub(super) ticket: String,
}

/// The guard's final report, sent when the command and its background work have ended.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in super::super) struct Gone {
    /// The command's exit code, or 128 plus the number of the signal that killed it.
    pub(in super::super) code: u8,
    /// The command was asked to stop, by an order or because its deadline passed.
    pub(in super::super) was_told: bool,
    /// Processes that it left running were stopped, so its work is incomplete.
    pub(in super::super) is_incomplete: bool,
    /// It was signalled to end, but all of its processes ignored that, so it has run to its own end.
    pub(in super::super) has_ignored_signals: bool,
}

impl Gone {
    /// The report for a command that did not run to its own exit.
    pub(super) fn failed(code: u8, was_told: bool) -> Self {
        Self {
            code,
            was_told,
            is_incomplete: true,
            has_ignored_signals: false,
        }
    }
}

/// What happens to the processes that outlive the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in super::super) enum Background {
    /// All are awaited except daemons, which are left running.
    AwaitWork,
    /// All are awaited.
    AwaitAll,
    /// They are stopped after the grace period, which leaves the work incomplete.
    Stop,
    /// They are stopped after the grace period, and are not part of the work.
    Discard,
}

/// The command to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in super::super) struct Task {
    /// The program and its arguments.
    pub(in super::super) words: Vec<OsString>,
    /// Added to the environment.
    pub(in super::super) variables: Vec<(String, String)>,
    /// The time between SIGTERM and SIGKILL.
    pub(in super::super) grace: Duration,
    pub(in super::super) background: Background,
}

/// The command's deadlines, on the lease clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in super::super) struct Until {
    /// When the command is asked to stop.
    pub(super) stop: Duration,
    /// When the command is killed.
    pub(super) kill: Duration,
}

impl Until {
    /// Deadlines that have already passed.
    pub(super) const OVER: Self = Self {
        stop: Duration::ZERO,
        kill: Duration::ZERO,
    };

    /// Returns true if the deadline moved, in either direction, by more than reading a clock takes.
    pub(super) fn differs_from(self, other: Self) -> bool {
        self.kill.abs_diff(other.kill) > Duration::from_millis(1)
    }

    /// Derives the deadlines from a lease. The lease leaves a margin before the session can expire,
    /// and half of it is reserved for killing: SIGKILL takes effect immediately, but there may be
    /// many processes to find.
    pub(in super::super) fn of(lease: &Lease) -> Self {
        // Read the clock first: if this process then stalls, the deadlines are early rather than
        // late.
        let now = now();
        let killing = lease.client().session_timeout() / 24;
        Self {
            stop: now + lease.renew_deadline().remaining(),
            kill: now + lease.deadline().before(killing).remaining(),
        }
    }
}

pub(super) fn now() -> Duration {
    let time = clock_gettime(LEASE_CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

pub(super) fn line(message: &impl Serialize) -> Vec<u8> {
    // Serialization cannot fail, because messages hold only plain data.
    let mut line = serde_json::to_vec(message).unwrap_or_default();
    line.push(b'\n');
    line
}
