//! The error type of all recipes.

use std::time::{Duration, SystemTime};

use quorate_client::internal::shell_word;
use quorate_client::{Outcome, Reason, SessionId};

use crate::lock::held_here;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::rules::timing::TimingError;
use crate::shared::directory::{Kind, RECORD_OR_EMPTY};

/// Why a recipe failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A client request failed. [`quorate_client::Error::outcome`] tells whether it was applied.
    #[error(transparent)]
    Client(#[from] quorate_client::Error),
    /// The znode belongs to a different kind of recipe. Choose another path.
    #[error("{path} belongs to {found}, not to {wanted}: choose another path")]
    OtherRecipe {
        /// The path of the znode.
        path: String,
        /// The kind of recipe that tried to use the znode.
        wanted: Kind,
        /// The kind of recipe that owns the znode.
        found: Kind,
    },
    /// The znode has data or children that this recipe did not write. If other clients lock this
    /// path, clear its data: a lock on another path would not exclude them.
    #[error(
        "{path} holds {found} where {wanted} was expected{}",
        advice(path, wanted)
    )]
    Foreign {
        /// The path of the znode.
        path: String,
        /// A description of the data or child that was found.
        found: String,
        /// The content that was expected.
        wanted: &'static str,
    },
    /// The operation timed out. It leaves no znode behind.
    #[error("timed out after {waited:?}")]
    TimedOut {
        /// How long the operation waited.
        waited: Duration,
    },
    /// Another client holds the lock, and the caller chose not to wait. No znode is left behind.
    #[error("{path} is held by {}", holder_text(path, holder, "another client"))]
    WouldBlock {
        /// The recipe's path.
        path: String,
        /// The holder's identity; empty if it has none.
        holder: String,
    },
    /// The wait for a lock held by another client timed out. No znode is left behind.
    #[error(
        "{path} was not acquired within {waited:?}: it is held by {}",
        holder_text(path, holder, "an unidentified client")
    )]
    HeldByAnother {
        /// The recipe's path.
        path: String,
        /// The holder's identity; empty if it has none, or it could not be read.
        holder: String,
        /// How long the caller waited.
        waited: Duration,
    },
    /// The ensemble did not respond within the [wait limit](crate::Acquire::wait_for_holder), or within a session timeout if that
    /// is longer. The lock may be free.
    #[error(
        "{path} was not acquired, because the ensemble is unavailable (waited {waited:.1?}): check the servers and the network, and retry"
    )]
    #[non_exhaustive]
    Unavailable {
        /// The recipe's path.
        path: String,
        /// How long the caller waited.
        waited: Duration,
    },
    /// The lock is free, but its last holder was lost and the lock delay has not passed. See
    /// [`Acquire::report_lock_delay`](crate::Acquire::report_lock_delay).
    #[error(
        "{path} is in its lock delay for another {remaining:.1?}, because its last holder did not release it"
    )]
    #[non_exhaustive]
    LockDelay {
        /// The recipe's path.
        path: String,
        /// The lost holder's identity; empty if it is unknown.
        lost_holder: String,
        /// The time until a request can succeed.
        remaining: Duration,
    },
    /// Other clients use this semaphore with a different number of permits. Use the same number, or
    /// change it with [`Semaphore::set_limit`](crate::Semaphore::set_limit).
    #[error("{path} has {theirs} permits, not {ours}")]
    LimitMismatch {
        /// The semaphore's path.
        path: String,
        /// The limit that this client passed.
        ours: u32,
        /// The limit stored in the semaphore's znode.
        theirs: u32,
    },
    /// This contender's znode was deleted by another client.
    #[error("this client's znode in the wait queue at {path} was deleted")]
    Displaced {
        /// The recipe's path.
        path: String,
    },
    /// A leadership transfer failed: the candidate does not exist, uses another library or does not
    /// respond, or another transfer is pending. The current leader continues, unless it is already
    /// stopping.
    #[error("cannot transfer leadership of {path} to {candidate:?}: {why}")]
    NoSuccessor {
        /// The election's path.
        path: String,
        /// The identity of the intended successor.
        candidate: String,
        /// Why the transfer failed.
        why: &'static str,
    },
    /// The lock, permit or leadership was lost. Work running under it was dropped, or ended too late to be exclusive.
    #[error("{path} was lost: {reason}")]
    Lost {
        /// The recipe's path.
        path: String,
        /// Why it was lost.
        reason: StopReason,
    },
    /// A task or thread that the work started through its lease has panicked after the work had returned.
    #[error(
        "the work under {path} is incomplete, because a task or thread that it spawned has panicked"
    )]
    #[non_exhaustive]
    TaskPanicked {
        /// The recipe's path.
        path: String,
    },
    /// A job run must stop before completing. Return this error from the work, and the next runner
    /// resumes it.
    #[error("{path} must stop: {reason}")]
    Stopped {
        /// The job's path.
        path: String,
        /// Why the run must stop.
        reason: StopReason,
    },
    /// The job's record cannot tell whether a period is done, so the period was not run.
    #[error(
        "cannot tell whether the period {period} of {path} is done, because it is older than the job's history, or a host of \
         release 0.6 may have run it: if it did not run, use `quorate lock {} --every INTERVAL --period {} --force -- COMMAND`",
        shell_word(path),
        shell_word(period)
    )]
    #[non_exhaustive]
    UnknownPeriod {
        /// The job's path.
        path: String,
        /// The period's name.
        period: String,
    },
    /// By the servers' clock, a job's period has not begun, or is over and a later one has begun.
    #[error(
        "the period {period} of {path} is not the current one: the time is {} on the servers and {} on this host: check \
         the clocks, and the period's name if you have passed one",
        humantime::format_rfc3339_seconds(*.servers),
        humantime::format_rfc3339_seconds(*.host)
    )]
    #[non_exhaustive]
    ClockSkew {
        /// The job's path.
        path: String,
        /// The period's name.
        period: String,
        /// This host's time.
        host: SystemTime,
        /// The servers' time.
        servers: SystemTime,
    },
    /// The watchdog thread that [`Overrun`](crate::Overrun) requires could not be
    /// started, so the work was not run.
    #[error("{path}: cannot start the watchdog thread: {why}")]
    NoWatchdog {
        /// The recipe's path.
        path: String,
        /// The operating system's error.
        why: String,
    },
    /// The [`Timing`](crate::Timing) settings are invalid for this session.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// Every attempt conflicted with a write by another client. Nothing was changed; retry later.
    #[error(
        "{path} is contended: another client modified it during each of {attempts} attempts; \
         retry later"
    )]
    Contended {
        /// The path of the znode.
        path: String,
        /// The number of attempts.
        attempts: u32,
    },
    /// The result would be out of range. Nothing was changed.
    #[error("{path} holds {value}, and adding {change} is out of range")]
    Overflow {
        /// The path of the znode.
        path: String,
        /// The current value.
        value: i64,
        /// The number that was to be added.
        change: i64,
    },
    /// The value cannot be encoded in its format. Nothing was changed.
    #[error("{path}: the value cannot be written: {what}")]
    Unwritable {
        /// The path of the znode.
        path: String,
        /// Why encoding failed.
        what: String,
    },
    /// Another client's znode already exists at this path. Choose another name, or wait until it is
    /// deleted.
    #[error("{path} is taken by {}", owner_text(*.owner))]
    Taken {
        /// The path of the znode.
        path: String,
        /// The session that owns it; `None` if it is not ephemeral.
        owner: Option<SessionId>,
    },
    /// The handle that maintained the znode was closed, through this clone or another.
    #[error("{path} is no longer maintained: its handle was closed")]
    Closed {
        /// The path of the znode.
        path: String,
    },
    /// The session ended while a queue item was being processed, so the item is redelivered and may
    /// be processed twice.
    #[error("{path}: the session ended while the item was locked; the item will be redelivered")]
    ItemLost {
        /// The item's path.
        path: String,
    },
    /// The holder uses a library that does not read requests to release or step down. Nothing was written, because a
    /// request replaces the holder's identity.
    #[error(
        "the holder of {znode} uses a library that ignores requests to release or step down: stop its process, or end \
         its session"
    )]
    NotRevocable {
        /// The path of the holder's znode.
        znode: String,
    },
    /// An argument or option is invalid.
    #[error("{0}")]
    InvalidArgument(String),
}

/// Returns advice for `Error::Foreign`. Curator stores its host's address in a znode that it
/// creates without data. The advice is to clear that data, because a lock on another path would not
/// exclude Curator's clients.
fn advice(path: &str, wanted: &str) -> String {
    match wanted {
        RECORD_OR_EMPTY => {
            let path = shell_word(path);
            format!(
                ": if no program needs that data, clear it with `quorate set {path} ''`, using the same connect string"
            )
        }
        _ => String::new(),
    }
}

fn holder_text(path: &str, holder: &str, unknown: &str) -> String {
    match holder {
        "" => unknown.to_owned(),
        _ if held_here::is_holder(path, holder) => {
            format!("{holder:?}, which is this process itself: drop that guard first")
        }
        _ => format!("{holder:?}"),
    }
}

fn owner_text(owner: Option<SessionId>) -> String {
    owner.map_or_else(
        || "a znode that is not ephemeral".to_owned(),
        |owner| format!("session {owner}"),
    )
}

impl Error {
    /// Returns true if the server rejected a request for `reason`.
    pub fn is(&self, reason: Reason) -> bool {
        matches!(self, Self::Client(error) if error.is(reason))
    }

    /// Returns whether the failed request was applied.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Client(error) => error.outcome(),
            _ => Outcome::NotApplied,
        }
    }
}
