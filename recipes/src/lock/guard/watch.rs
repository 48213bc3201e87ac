//! The state of the task that watches over a guard, and the order that makes it release the lock.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_client::Unfinished;
use quorate_client::internal::LockUse;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::Error;
use crate::lock::layout::record::StoredRecord;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;
use crate::lock::metrics::Metrics;
use crate::lock::options::Options;
use crate::lock::wait_queue::contenders::Contenders;

/// Logs a step of a lease, with the path, holder, token and session in each line.
macro_rules! tell {
    ($level:ident, $lease:expr, $($rest:tt)+) => {{
        let lease: &$crate::lock::lease::handle::Lease = $lease;
        tracing::$level!(
            path = lease.path(),
            identity = lease.identity(),
            token = lease.token().get(),
            session = %lease.session(),
            $($rest)+
        );
    }};
}

pub(super) use tell;

/// Has the task give it back: the owner of the guard does nothing more under it. At most two are ever
/// sent, and the first counts.
pub(super) struct Order {
    pub(super) reason: StopReason,
    /// Told when others can have it.
    pub(super) done: Option<oneshot::Sender<Result<(), Error>>>,
    /// Closing the client waits for it.
    pub(super) _unfinished: Unfinished,
}

pub(super) struct Watch {
    pub(super) lease: Lease,
    pub(super) line: Contenders,
    pub(super) options: Options,
    pub(super) since: Instant,
    /// As the grant left it.
    pub(super) record: Option<StoredRecord>,
    /// The work was told to stop, and so were the metrics.
    pub(super) is_told: AtomicBool,
    pub(super) _in_use: LockUse,
}

impl Watch {
    /// Once.
    pub(super) fn tell_stopping(&self, reason: &StopReason) {
        // A holder that gives it back by itself knows.
        if self.is_told.swap(true, Ordering::Relaxed) || *reason == StopReason::Released {
            return;
        }
        tell!(info, &self.lease, %reason, "signalled to stop");
        self.count(|metrics| metrics.on_stopping(self.lease.path(), reason));
    }

    /// A panic in the metrics must not end this task: the znode would stay.
    pub(super) fn count(&self, tell: impl FnOnce(&dyn Metrics)) {
        if let Some(metrics) = &self.options.metrics {
            let told = catch_unwind(AssertUnwindSafe(|| tell(metrics.as_ref())));
            if told.is_err() {
                tracing::error!(path = self.lease.path(), "a metrics callback panicked");
            }
        }
    }
}
