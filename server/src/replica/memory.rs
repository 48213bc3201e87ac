//! What the replica gives up when memory runs out: first the lock index, then the change history, and last applying entries.

use std::io;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use quorate_state::State;

use super::{CONTENDERS_KEPT, Replica};

/// Longer than the interval of the measurements near the limit.
const MEASUREMENT_WAIT: Duration = Duration::from_millis(50);
/// What may be applied after that wait, even if no measurement has come.
const UNMEASURED_BYTES: i64 = 1 << 20;
/// The part of the change history that a server keeps when memory is short: enough for clients that reconnect quickly.
const HISTORY_BYTES_KEPT: usize = 1 << 20;

/// What the last measurement of the memory has left for replication.
#[derive(Debug)]
pub(crate) struct Affordable {
    /// The memory that entries may take before the next measurement.
    pub(crate) applied_bytes: AtomicI64,
    /// The leader's entries that may wait for the disk, those that may wait to be applied, and a chunk of the archive.
    pub(crate) appended_bytes: AtomicUsize,
}

impl Default for Affordable {
    fn default() -> Self {
        Self {
            applied_bytes: i64::MAX.into(),
            appended_bytes: usize::MAX.into(),
        }
    }
}

/// Whether entries may be applied, as far as memory decides that.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Applying {
    is_out_of_memory: bool,
    /// The leader's snapshot did not fit.
    awaits_snapshot: bool,
    is_shutting_down: bool,
}

impl Replica {
    /// Drops the lock index, unless it is small. That may take long.
    pub(crate) fn drop_lock_index(&self) {
        self.locks.set_capacity(CONTENDERS_KEPT);
        if self.locks.contender_count() > CONTENDERS_KEPT {
            self.locks.suspend();
        }
    }

    /// Returns true if [`Replica::shorten_history`] would free enough to be worth a pause.
    pub(crate) fn has_long_history(&self) -> bool {
        self.inspect(State::history_bytes) > 2 * HISTORY_BYTES_KEPT
    }

    /// Frees all but the newest part of the change history. That may take long.
    pub(crate) fn shorten_history(&self) {
        self.state.write().shorten_history(HISTORY_BYTES_KEPT);
    }

    /// Returns true while this server has stopped applying entries, and so serving, for lack of memory.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        let applying = *self.applying.borrow();
        applying.is_out_of_memory || applying.awaits_snapshot
    }

    pub(crate) fn set_out_of_memory(&self, is_out: bool) {
        self.applying.send_modify(|it| it.is_out_of_memory = is_out);
    }

    /// Returns true while the reason for [`Replica::is_out_of_memory`] is a snapshot that does not fit.
    pub(crate) fn awaits_snapshot(&self) -> bool {
        self.applying.borrow().awaits_snapshot
    }

    pub(crate) fn set_awaits_snapshot(&self, awaits: bool) {
        self.applying.send_modify(|it| it.awaits_snapshot = awaits);
    }

    /// Ends every wait for memory, which would hold up a shutdown.
    pub(crate) fn stop_waiting_for_memory(&self) {
        self.applying.send_modify(|it| it.is_shutting_down = true);
    }

    /// Notes that entries are applied which take about `bytes`.
    pub(crate) fn charge_applied(&self, bytes: u64) {
        let affordable = &self.affordable.applied_bytes;
        affordable.fetch_sub(bytes.cast_signed(), Relaxed);
    }

    /// Waits for a measurement if entries have used up the last one. A server that catches up must not outrun the measurements.
    pub(crate) async fn await_measurement(&self) {
        let affordable = &self.affordable.applied_bytes;
        if affordable.load(Relaxed) < 0 {
            tokio::time::sleep(MEASUREMENT_WAIT).await;
            affordable.fetch_max(UNMEASURED_BYTES, Relaxed);
        }
    }

    /// Resolves when [`Replica::is_out_of_memory`] is false. Cancel safe.
    pub(crate) async fn until_it_may_apply(&self) {
        let mut applying = self.applying.subscribe();
        applying.wait_for(|it| !it.is_out_of_memory).await.ok();
    }

    /// Resolves when [`Replica::is_out_of_memory`] is true. Cancel safe.
    pub(crate) async fn until_out_of_memory(&self) {
        let mut applying = self.applying.subscribe();
        let stopped = applying.wait_for(|it| it.is_out_of_memory || it.awaits_snapshot);
        stopped.await.ok();
    }

    /// Waits for `event`. Cancel safe if that is.
    ///
    /// # Errors
    ///
    /// The server is shutting down.
    pub(crate) async fn unless_shutting_down<F: Future>(&self, event: F) -> io::Result<()> {
        let mut applying = self.applying.subscribe();
        tokio::select! {
            biased;
            _ = event => Ok(()),
            _ = applying.wait_for(|it| it.is_shutting_down) => {
                Err(io::Error::other("shutting down without the memory to apply the log"))
            }
        }
    }
}
