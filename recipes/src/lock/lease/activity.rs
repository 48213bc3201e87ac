//! Tracks what may still be running under a lease: the parts of its work, and the owner of its guard.

use std::sync::{Arc, Weak};

use parking_lot::MutexGuard;
use quorate_client::LeaseInstant;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::sync::futures::Notified;

use crate::lock::lease::handle::Lease;
use crate::lock::rules::lease_state::{LeaseState, Owner};
use crate::lock::rules::tracker::{Ending, PartId, Tracker};

impl Lease {
    /// Makes work under any of these leases keep all of their locks.
    pub(crate) fn tie_together(leases: &[Self]) {
        let group: Vec<_> = leases.iter().map(|it| Arc::downgrade(&it.inner)).collect();
        for lease in leases {
            lease.inner.group.set(group.clone()).ok();
        }
    }

    /// Returns the leases that work under this one relies on, including this one.
    pub(super) fn group(&self) -> Vec<Self> {
        let Some(group) = self.inner.group.get() else {
            return vec![self.clone()];
        };
        let alive = group.iter().filter_map(Weak::upgrade);
        alive.map(|inner| Self { inner }).collect()
    }

    /// Whether somebody may still be at work: a closure, a task, or the owner of the guard.
    pub(crate) fn is_at_work(&self) -> bool {
        self.has_work() || self.inner.state.lock().owner != Owner::Gone
    }

    /// Whether a closure or task still exists.
    pub(crate) fn has_work(&self) -> bool {
        self.tracker().has_parts_except(&[])
    }

    /// Returns the time since which work has been executing without a pause. A suspended future is not executing.
    pub(crate) fn running_since(&self) -> Option<LeaseInstant> {
        let owner = self.inner.state.lock().owner;
        match owner {
            Owner::Program { since } => Some(since),
            Owner::Recipe | Owner::Gone => self.tracker().running_since(),
        }
    }

    /// Returns true if the program has the guard, and may be working under it.
    pub(crate) fn is_guarded(&self) -> bool {
        matches!(self.inner.state.lock().owner, Owner::Program { .. })
    }

    pub(crate) fn pass_guard_to_recipe(&self) {
        self.inner.state.lock().owner = Owner::Recipe;
    }

    pub(crate) fn pass_guard_to_program(&self) {
        let since = self.client().clock().lease_now();
        self.inner.state.lock().owner = Owner::Program { since };
    }

    /// The owner of the guard does nothing more under it.
    pub(crate) fn leave(&self) {
        self.inner.state.lock().owner = Owner::Gone;
        self.tracker().on_returned();
    }

    /// Keeps the lock taken until the result is dropped, for as long as the session lasts. This is not work, so it cannot
    /// overrun. Returns `None` if the release is already in progress.
    pub(crate) fn delay_release(&self) -> Option<OwnedRwLockReadGuard<()>> {
        Arc::clone(&self.inner.release_delays).try_read_owned().ok()
    }

    /// Waits until nothing [delays the release](Self::delay_release).
    pub(crate) async fn release_delays_ended(&self) {
        drop(self.inner.release_delays.write().await);
    }

    pub(crate) fn tracker(&self) -> MutexGuard<'_, Tracker> {
        self.inner.tracker.lock()
    }

    /// Resolves when a part of the work ends after this call.
    pub(crate) fn part_ended(&self) -> Notified<'_> {
        self.inner.part_ended.notified()
    }

    /// Ends the parts that `select` returns, and returns their number. Whether the lock was still ours is recorded before
    /// the release can proceed.
    pub(crate) fn end_parts(
        &self,
        ending: Ending,
        select: impl FnOnce(&Tracker) -> Vec<PartId>,
    ) -> usize {
        self.look();
        let at = self.update(LeaseState::moment);
        let mut tracker = self.tracker();
        let ids = select(&tracker);
        for id in &ids {
            tracker.end(*id, ending, &at);
        }
        drop(tracker);
        self.inner.part_ended.notify_waiters();
        ids.len()
    }

    /// Reports an overrun, once, if the lease has ended. The caller has just seen work running.
    pub(crate) fn report_if_ended(&self) {
        if self.is_held() || self.is_kept() {
            return;
        }
        let reason = self.inner.state.lock().on_overrun();
        if let Some(reason) = reason {
            tracing::warn!(path = self.path(), %reason, "work was still running after its lease had ended");
        }
    }
}
