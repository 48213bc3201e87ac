//! Events that a service can count.

use std::time::{Duration, SystemTime};

use crate::lock::layout::stop_reason::StopReason;

/// A receiver of metrics events from locks, elections and periodic jobs. Methods are called on the
/// recipes' own tasks and must not block.
pub trait Metrics: Send + Sync {
    /// Called when a lock, permit or term is granted, after `waited` in the queue.
    fn on_granted(&self, path: &str, waited: Duration) {
        let _ = (path, waited);
    }

    /// Called when a holder is signalled to stop.
    fn on_stopping(&self, path: &str, reason: &StopReason) {
        let _ = (path, reason);
    }

    /// Called when a holder releases or loses its grant, after holding it for `held`.
    /// [`StopReason::is_loss`] distinguishes a loss from a release.
    fn on_ended(&self, path: &str, reason: &StopReason, held: Duration) {
        let _ = (path, reason, held);
    }

    /// Reports a periodic job's latest completed period and its completion time, whichever runner
    /// completed it.
    ///
    /// Each runner calls this whenever it checks for work: at least once a minute, except while it
    /// is running the job or queued for it.
    fn on_period_done(&self, path: &str, period: &str, at: SystemTime) {
        let _ = (path, period, at);
    }
}
