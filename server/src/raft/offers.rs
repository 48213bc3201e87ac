//! Passes a leader's snapshot to an applier that has stopped for lack of memory.
//!
//! Such a server cannot apply the deletes that would make room, because it would first have to apply what does not fit. The
//! Raft library would queue the snapshot behind those entries. So the applier loads it directly, and then skips them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::loading_limit::DoesNotFit;
use super::types::Snapshot;

/// Holds at most one offer, because a server receives one snapshot at a time.
#[derive(Default)]
pub(crate) struct Offers {
    waiting: Mutex<Option<Offer>>,
    arrived: Notify,
    /// The last index of the newest snapshot that did not fit.
    too_large: Mutex<Option<(u64, DoesNotFit)>>,
    /// The last index of the newest snapshot that was passed to the library.
    installed: AtomicU64,
}

pub(super) struct Offer {
    pub(super) snapshot: Snapshot,
    /// Receives false if the snapshot does not fit.
    pub(super) outcome: oneshot::Sender<bool>,
}

impl Offers {
    pub(super) fn add(&self, snapshot: Snapshot) -> oneshot::Receiver<bool> {
        let (outcome, receiver) = oneshot::channel();
        *self.waiting.lock() = Some(Offer { snapshot, outcome });
        self.arrived.notify_one();
        receiver
    }

    pub(super) fn take(&self) -> Option<Offer> {
        self.waiting.lock().take()
    }

    /// Resolves when an offer may be waiting. Cancel safe.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    pub(super) fn on_passed_to_library(&self, index: u64) {
        self.installed.fetch_max(index, Relaxed);
    }

    /// Returns true if the library may still install this snapshot, and then delete the log that it covers.
    pub(super) fn may_be_installed(&self, index: u64) -> bool {
        index <= self.installed.load(Relaxed)
    }

    pub(super) fn on_too_large(&self, index: u64, reason: DoesNotFit) {
        *self.too_large.lock() = Some((index, reason));
    }

    /// Returns true if a snapshot up to `index` or beyond did not fit into the present memory limit.
    pub(crate) fn was_too_large(&self, index: u64) -> bool {
        let last = *self.too_large.lock();
        last.is_some_and(|(last, reason)| index <= last && !reason.is_outdated())
    }
}
