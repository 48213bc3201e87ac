//! The state of a lease that only elections use: transfer requests, and the hold-off after a term.

use std::sync::Arc;
use std::time::Duration;

use crate::lock::lease::handle::{Lease, Transfer};

impl Lease {
    pub(crate) fn set_hold_off(&self, hold_off: Duration) {
        *self.inner.hold_off.lock() = Some(hold_off);
    }

    pub(crate) fn hold_off(&self) -> Option<Duration> {
        *self.inner.hold_off.lock()
    }

    /// Locked during a transfer.
    pub(crate) async fn handing_over(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.inner.handing_over).lock_owned().await
    }

    pub(crate) fn transfers(&self) -> tokio::sync::watch::Receiver<Option<Transfer>> {
        self.inner.transfer.subscribe()
    }

    pub(crate) fn ask_for_transfer(&self, transfer: Option<Transfer>) {
        self.inner.transfer.send_if_modified(|last| {
            let is_new = *last != transfer;
            *last = transfer;
            is_new
        });
    }
}
