//! The [`Lease`] type, and the state that its clones share.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_client::{Client, LeaseInstant, SessionId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::lock::layout::token::FencingToken;
use crate::lock::rules::lease_state::LeaseState;
use crate::lock::rules::policy::Overrun;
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
    /// When the creation of the holder's znode was confirmed.
    pub(super) joined: LeaseInstant,
    pub(super) schedule: Schedule,
    pub(super) overrun: Overrun,
    pub(super) cancelled_work_hold: Option<Duration>,
    /// The shutdown token of an election or job.
    pub(super) shutdown: Option<CancellationToken>,
    pub(super) state: Mutex<LeaseState>,
    /// Wakes threads when the work is signalled to stop.
    pub(super) changed: Condvar,
    /// Cancelled once `state` has a reason to stop.
    pub(super) stopping: CancellationToken,
    /// Cancelled once `state` is over.
    pub(super) over: CancellationToken,
    pub(super) tracker: Mutex<Tracker>,
    pub(super) part_ended: Notify,
    /// How long a leader that has stepped down waits before it campaigns again.
    pub(super) hold_off: Mutex<Option<Duration>>,
    pub(super) handing_over: Arc<tokio::sync::Mutex<()>>,
    /// The last request to hand over that was read.
    pub(super) transfer: tokio::sync::watch::Sender<Option<Transfer>>,
    /// Each reader keeps the holder's znode from being deleted, even after the lease has ended.
    pub(super) release_delays: Arc<tokio::sync::RwLock<()>>,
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
    pub(crate) joined: LeaseInstant,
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
        let state = LeaseState::new(
            granted.schedule,
            granted.end,
            granted.progress_deadline,
            now,
        );
        Self {
            inner: Arc::new(Inner {
                client: granted.client,
                path: granted.path,
                node: granted.node,
                companion: granted.companion,
                identity: granted.identity,
                session: granted.session,
                token: granted.token,
                joined: granted.joined,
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
                hold_off: Mutex::default(),
                handing_over: Arc::default(),
                transfer: tokio::sync::watch::Sender::default(),
                release_delays: Arc::default(),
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

    /// Returns the time since the holder's znode was created, or slightly less.
    pub(crate) fn age(&self) -> Duration {
        let now = self.inner.client.clock().lease_now();
        now.since(self.inner.joined)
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
