//! Hooks for collecting client metrics.

#[cfg(feature = "metrics")]
mod emitter;

use std::fmt::Debug;
use std::time::Duration;

#[cfg(feature = "metrics")]
pub use self::emitter::MetricsEmitter;
use crate::error::Outcome;
use crate::session::state::SessionState;

/// A receiver of client metrics events. Methods are called from the session task and from callers'
/// tasks, and must not block.
///
/// Every method has a default implementation that does nothing.
pub trait Metrics: Debug + Send + Sync + 'static {
    /// Called when a request completes. `outcome` is `Applied` on success, and `took` is the time
    /// since the request was issued.
    fn on_request(&self, operation: &'static str, outcome: Outcome, took: Duration) {
        let _ = (operation, outcome, took);
    }

    /// Called when the session state changes.
    fn on_state(&self, state: SessionState) {
        let _ = state;
    }

    /// Called when a connection attempt to one host fails.
    fn on_connect_failure(&self) {}
}
