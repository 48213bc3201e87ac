//! For clients of real servers: how long to wait for one that says nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a client waits for a server that something happened to, before it tries another.
const SHORT_PATIENCE: Duration = Duration::from_millis(700);
/// For an answer of a server that nothing happens to.
const PATIENCE: Duration = Duration::from_secs(60);

/// Which servers something may be wrong with, and with no others, as whoever makes the faults says it.
///
/// Clients soon leave those, and wait for the others for long: one of these that does not answer breaks
/// a promise.
#[derive(Clone, Debug)]
pub struct Disturbed(Arc<Mutex<(BTreeSet<u64>, Instant)>>);

impl Disturbed {
    /// None is, as yet.
    #[must_use]
    pub fn none() -> Self {
        Self(Arc::new(Mutex::new((BTreeSet::new(), Instant::now()))))
    }

    pub fn set(&self, servers: &BTreeSet<u64>) {
        *self.0.lock() = (servers.clone(), Instant::now());
    }

    fn contains(&self, server: u64) -> bool {
        self.0.lock().0.contains(&server)
    }

    /// For how long to wait for the answer to a handshake, at most.
    pub(crate) fn handshake(&self, server: u64, max: Duration) -> Duration {
        match self.contains(server) {
            true => SHORT_PATIENCE,
            false => max,
        }
    }

    /// When a server is given up that has been silent since then, and whether that is its fault.
    pub(crate) fn give_up(&self, server: u64, silent_since: Instant) -> (Instant, bool) {
        match self.contains(server) {
            true => (silent_since + SHORT_PATIENCE, false),
            false => (silent_since.max(self.0.lock().1) + PATIENCE, true),
        }
    }
}
