//! The lease of a holder: a token, a deadline, and the signal to stop.
//!
//! This file has the shared state. `api` has the methods that work calls, `lifecycle` decides when the lease stops and
//! ends, `activity` tracks what is still running under it, and `leadership` has what only elections use.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_client::{Client, LeaseInstant, SessionId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::lock::layout::cause::Cause;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::token::FencingToken;
use crate::lock::rules::policy::Overrun;
use crate::lock::rules::progress::Progress;
use crate::lock::rules::timing::Schedule;
use crate::lock::rules::tracker::Tracker;

/// The handle through which work observes the lock, permit or leadership it runs under. Cheap to
/// clone.
///
/// After the stop signal, the lock stays held for a grace period so that the work can finish
/// cleanly. Work still running at [`Lease::deadline`] is dropped, before the session can expire.
#[derive(Clone)]
pub struct Lease {
    pub(super) inner: Arc<Inner>,
}

/// A handle that keeps neither the lease nor its client alive.
pub(crate) struct WeakLease(Weak<Inner>);

impl WeakLease {
    pub(crate) fn upgrade(&self) -> Option<Lease> {
        self.0.upgrade().map(|inner| Lease { inner })
    }
}

pub(super) struct Inner {
    pub(super) client: Client,
    /// The recipe's directory.
    pub(super) path: String,
    /// The path of the holder's znode.
    pub(super) node: String,
    /// The path of its companion.
    pub(super) companion: Option<String>,
    pub(super) identity: String,
    pub(super) session: SessionId,
    pub(super) token: FencingToken,
    pub(super) schedule: Schedule,
    pub(super) overrun: Overrun,
    pub(super) cancelled_work_hold: Option<Duration>,
    /// The shutdown token of an election or job.
    pub(super) shutdown: Option<CancellationToken>,
    pub(super) state: Mutex<State>,
    /// Wakes threads when the work is signalled to stop.
    pub(super) changed: Condvar,
    /// Told to stop.
    pub(super) stopping: CancellationToken,
    /// Held no more.
    pub(super) over: CancellationToken,
    pub(super) tracker: Mutex<Tracker>,
    pub(super) part_ended: Notify,
    pub(super) handing_over: Arc<tokio::sync::Mutex<()>>,
    /// The last request to hand over that was read.
    pub(super) transfer: tokio::sync::watch::Sender<Option<Transfer>>,
    /// The holder's znode is given back, or seen to in the background.
    pub(super) gone: CancellationToken,
    /// Closing the client no longer waits for this lease.
    pub(super) close_delay_ended: CancellationToken,
    /// All leases of its [`MultiLease`](crate::MultiLease), if it is part of one.
    pub(super) group: OnceLock<Vec<Weak<Inner>>>,
}

/// A request to a leader to hand over, from the data of its znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transfer {
    pub(crate) to: String,
    /// The version of the znode, on which the answer depends.
    pub(crate) version: i32,
}

#[derive(Debug)]
pub(super) struct State {
    /// No server ends the session before.
    pub(super) end: LeaseInstant,
    /// Proofs of the session no longer count: the znode may not be ours any more.
    pub(super) frozen: bool,
    /// The first reason to stop.
    pub(super) stop: Option<StopReason>,
    /// The cause that came with `stop`, if it is more specific.
    pub(super) cause: Option<Cause>,
    /// Why it is held no more.
    pub(super) over: Option<StopReason>,
    /// How long the holder wants to stand back after it.
    pub(super) hold_off: Option<Duration>,
    pub(super) progress: Option<Progress>,
    pub(super) owner: Owner,
    /// The lease has ended because the client is being closed, and not because the lock was in doubt.
    pub(super) is_closed: bool,
    pub(super) has_reported_overrun: bool,
}

/// Who has the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The program, whose work cannot be seen and counts as running.
    Program { since: LeaseInstant },
    /// A recipe: a `run` method, whose work is tracked, or a `MultiLock` that is waiting for its other locks.
    Recipe,
    /// The guard was dropped or released.
    Gone,
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("path", &self.inner.path)
            .field("node", &self.inner.node)
            .field("token", &self.inner.token.get())
            .field("state", &*self.inner.state.lock())
            .finish_non_exhaustive()
    }
}

/// The facts that a lease begins with.
pub(crate) struct Granted {
    pub(crate) client: Client,
    pub(crate) path: String,
    pub(crate) node: String,
    pub(crate) companion: Option<String>,
    pub(crate) identity: String,
    pub(crate) session: SessionId,
    pub(crate) token: FencingToken,
    pub(crate) schedule: Schedule,
    pub(crate) end: LeaseInstant,
    pub(crate) progress_deadline: Option<Duration>,
    pub(crate) overrun: Overrun,
    pub(crate) cancelled_work_hold: Option<Duration>,
    pub(crate) shutdown: Option<CancellationToken>,
}

impl Lease {
    pub(crate) fn new(granted: Granted) -> Self {
        let now = granted.client.clock().lease_now();
        let progress = |deadline| Progress::new(deadline, &granted.schedule, now);
        let state = State {
            progress: granted.progress_deadline.map(progress),
            end: granted.end,
            frozen: false,
            stop: None,
            cause: None,
            over: None,
            hold_off: None,
            owner: Owner::Program { since: now },
            is_closed: false,
            has_reported_overrun: false,
        };
        Self {
            inner: Arc::new(Inner {
                client: granted.client,
                path: granted.path,
                node: granted.node,
                companion: granted.companion,
                identity: granted.identity,
                session: granted.session,
                token: granted.token,
                schedule: granted.schedule,
                overrun: granted.overrun,
                cancelled_work_hold: granted.cancelled_work_hold,
                shutdown: granted.shutdown,
                state: Mutex::new(state),
                changed: Condvar::new(),
                stopping: CancellationToken::new(),
                over: CancellationToken::new(),
                tracker: Mutex::default(),
                part_ended: Notify::new(),
                handing_over: Arc::default(),
                transfer: tokio::sync::watch::Sender::default(),
                gone: CancellationToken::new(),
                close_delay_ended: CancellationToken::new(),
                group: OnceLock::new(),
            }),
        }
    }

    pub(crate) fn downgrade(&self) -> WeakLease {
        WeakLease(Arc::downgrade(&self.inner))
    }

    pub(crate) fn companion(&self) -> Option<&str> {
        self.inner.companion.as_deref()
    }

    pub(crate) fn overrun(&self) -> Overrun {
        self.inner.overrun
    }

    pub(crate) fn cancelled_work_hold(&self) -> Option<Duration> {
        self.inner.cancelled_work_hold
    }

    pub(crate) fn schedule(&self) -> &Schedule {
        &self.inner.schedule
    }
}
