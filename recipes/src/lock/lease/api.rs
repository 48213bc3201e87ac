//! The public methods with which work observes its lease. [`tasks`](super::tasks) has those that run work.

use std::time::Duration;

use quorate_client::{Client, LeaseInstant, SessionId, Transaction};
use tokio_util::sync::CancellationToken;

use crate::lock::layout::cause::Cause;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::token::FencingToken;
use crate::lock::lease::handle::Lease;
use crate::lock::rules::timing::Phase;
use crate::shared::waiting::FAR;

/// The limit for a reason, which is written into the lock's record.
const REASON_CHARS_MAX: usize = 1_000;

impl Lease {
    /// Returns the fencing token, which is greater than that of every earlier grant at this path to
    /// any holder.
    pub fn token(&self) -> FencingToken {
        self.inner.token
    }

    /// Returns the holder's identity, as other clients see it.
    pub fn identity(&self) -> &str {
        &self.inner.identity
    }

    /// The path of the lock or election.
    pub fn path(&self) -> &str {
        &self.inner.path
    }

    /// Returns the path of the holder's znode. No other client can take over while that znode
    /// exists.
    pub fn node(&self) -> &str {
        &self.inner.node
    }

    /// Returns the client whose session holds the lock.
    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// Returns the id of the session that holds the lock.
    pub fn session(&self) -> SessionId {
        self.inner.session
    }

    /// Returns the time at which the work is dropped: a safety margin before the session can
    /// expire. It is derived from [`Client::lease_deadline`], which advances as servers confirm the
    /// session.
    pub fn deadline(&self) -> LeaseInstant {
        self.end().before(self.inner.schedule.margin)
    }

    /// Returns the time at which the work is signalled to stop unless the session is confirmed
    /// first. It precedes [`Lease::deadline`] and advances with it.
    pub fn renew_deadline(&self) -> LeaseInstant {
        self.end().before(self.inner.schedule.grace)
    }

    /// Returns true if the lock is still held, as far as this process can tell.
    ///
    /// Returns false as soon as the session may have expired, including immediately after a process
    /// pause. Check it before any action that must be exclusive. If a write could arrive late, that
    /// check is not enough: use [`Lease::token`].
    pub fn is_held(&self) -> bool {
        self.look() != Phase::Over
    }

    /// Returns true if the lock is held and the work has not been signalled to stop.
    pub fn is_good(&self) -> bool {
        matches!(self.look(), Phase::Held { .. }) && !self.inner.stopping.is_cancelled()
    }

    /// Returns true if the work should stop. Blocking code calls this between its steps.
    ///
    /// It reads the lease clock and sends no request, so it works on any thread, even if the runtime is blocked.
    pub fn is_stopping(&self) -> bool {
        !self.is_good()
    }

    /// Blocks this thread until the stop signal and returns its reason, or returns `None` after `timeout`.
    ///
    /// Blocking code uses this in place of `thread::sleep`. Pass `Duration::MAX` to wait without a limit.
    pub fn wait_for_stop(&self, timeout: Duration) -> Option<StopReason> {
        let until = self.client().clock().lease_now().after(timeout.min(FAR));
        loop {
            let phase = self.look();
            let mut state = self.inner.state.lock();
            let (Phase::Held { left }, None) = (phase, state.stop_reason()) else {
                return state.stop_reason().cloned();
            };
            let rest = until.remaining();
            if rest.is_zero() {
                return None;
            }
            // The timeout of a condition variable stops while the machine sleeps.
            let nap = left.min(rest).min(self.inner.schedule.session_timeout / 24);
            self.inner.changed.wait_for(&mut state, nap);
        }
    }

    /// Reports that the work has advanced, which restarts its [progress deadline](crate::Mutex::progress_deadline).
    ///
    /// Call it from the work itself, after each step, and not from a timer. It sends no request. It has no effect without
    /// a deadline, or once the deadline has passed.
    pub fn report_progress(&self) {
        let mut state = self.inner.state.lock();
        state.on_progress(self.inner.client.clock().lease_now());
    }

    /// Signals the work to stop, with a reason that appears in the lock's history. The lock is released as usual, once the
    /// work has ended.
    pub fn relinquish(&self, reason: impl Into<String>) {
        self.relinquish_as(Cause::Relinquished, reason);
    }

    /// Like [`Lease::relinquish`], with a cause for the history. It has no effect after a stop signal.
    ///
    /// A panic is recorded automatically, and so is an error from the work of an election or a job. [`Mutex::run`](crate::Mutex::run)
    /// does not inspect its result, so call this with [`Cause::Failed`] before returning an error.
    pub fn relinquish_as(&self, cause: Cause, reason: impl Into<String>) {
        let reason = reason.into().chars().take(REASON_CHARS_MAX).collect();
        self.stop_as(cause, StopReason::Relinquished { reason });
    }

    /// Waits for the stop signal and returns its reason. Cancel safe.
    pub async fn stopping(&self) -> StopReason {
        self.inner.stopping.cancelled().await;
        self.stop_reason().unwrap_or(StopReason::Released)
    }

    /// Returns the reason for the stop signal, or `None` if there has been none.
    pub fn stop_reason(&self) -> Option<StopReason> {
        self.inner.state.lock().stop_reason().cloned()
    }

    /// Waits until the lock is no longer held and returns the reason. [`StopReason::is_loss`]
    /// distinguishes a loss from a release.
    ///
    /// Cancel safe.
    pub async fn lost(&self) -> StopReason {
        self.inner.over.cancelled().await;
        self.over().unwrap_or(StopReason::Released)
    }

    /// Returns a `CancellationToken` that is cancelled on the stop signal.
    pub fn cancellation_token(&self) -> CancellationToken {
        self.inner.stopping.child_token()
    }

    /// Starts a transaction that is applied only while the lock is held.
    ///
    /// Once the holder's znode is gone, the server rejects the transaction, however late it
    /// arrives, with [`quorate_client::Reason::NoNode`] at the first operation.
    pub fn transaction(&self) -> Transaction {
        self.inner.client.transaction().check(&self.inner.node)
    }
}

/// An extension trait that makes a transaction conditional on a lease.
pub trait HeldBy {
    /// Adds a check that the holder's znode for `lease` still exists. The transaction's client must
    /// have the same chroot as the holder's.
    #[must_use = "nothing is sent before `.send()` or `.await`"]
    fn held_by(self, lease: impl AsRef<Lease>) -> Self;
}

impl HeldBy for Transaction {
    fn held_by(self, lease: impl AsRef<Lease>) -> Self {
        self.check(lease.as_ref().node())
    }
}

impl AsRef<Self> for Lease {
    fn as_ref(&self) -> &Self {
        self
    }
}
