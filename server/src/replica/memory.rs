//! What the replica gives up when memory runs out: the lock index, the change history, and the speed of bulk writes.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_state::State;
use tokio::time::Instant;

use super::{CONTENDERS_KEPT, Replica};
use crate::system::memory::DoesNotFit;

/// Longer than the interval of the measurements near the limit.
const MEASUREMENT_WAIT: Duration = Duration::from_millis(50);
/// What may be applied after each measurement or wait, however little memory is free.
const APPLIED_BYTES_MIN: i64 = 1 << 20;
const APPENDED_BYTES_MIN: i64 = 256 << 10;
/// The part of the change history that a server keeps when memory is short: enough for clients that reconnect quickly.
const HISTORY_BYTES_KEPT: usize = 1 << 20;
/// The rate of the log while a snapshot is short of memory: about 8 MiB/s, well below that of a snapshot on a slow disk.
const PACED_NS_PER_BYTE: u64 = 120;

/// What the last measurement of the memory has left for replication.
#[derive(Debug)]
pub(crate) struct Affordable {
    /// The memory that entries may take before the next measurement.
    applied_bytes: AtomicI64,
    /// The leader's entries that may wait for the disk, those that may wait to be applied, and a chunk of the archive.
    pub(crate) appended_bytes: AtomicUsize,
    /// A leader paces what it appends. If it applied late, every read index would wait for it.
    pub(crate) appending: Pace,
    /// A follower paces what it applies, and lags.
    pub(crate) applying: Pace,
    /// A snapshot in progress must be abandoned, because the old values that it keeps no longer fit.
    pub(crate) abandons_snapshot: AtomicBool,
    /// Set once the writes of its peers have filled this server.
    pub(crate) failure: Mutex<Option<DoesNotFit>>,
}

impl Default for Affordable {
    fn default() -> Self {
        Self {
            applied_bytes: i64::MAX.into(),
            appended_bytes: usize::MAX.into(),
            appending: Pace::default(),
            applying: Pace::default(),
            abandons_snapshot: AtomicBool::default(),
            failure: Mutex::default(),
        }
    }
}

impl Affordable {
    /// Sets the memory that is measured to be free for temporary use. It may be negative.
    pub(crate) fn set_spare_bytes(&self, bytes: i64) {
        self.applied_bytes
            .store(bytes.max(APPLIED_BYTES_MIN), Relaxed);
        // A follower holds its leader's entries until they are on the disk, and one more request.
        let appended = usize::try_from((bytes / 8).max(APPENDED_BYTES_MIN));
        self.appended_bytes
            .store(appended.unwrap_or(usize::MAX), Relaxed);
    }

    /// Waits until commands of `bytes` may be applied. A server that catches up must not outrun the measurements.
    pub(crate) async fn before_applying(&self, bytes: u64) -> Result<(), DoesNotFit> {
        self.applying.wait(bytes).await;
        // Small znodes and keys take several times the size of their commands.
        let cost = bytes.saturating_mul(4).cast_signed();
        if self.applied_bytes.fetch_sub(cost, Relaxed) < 0 {
            tokio::time::sleep(MEASUREMENT_WAIT).await;
            self.applied_bytes.fetch_max(APPLIED_BYTES_MIN, Relaxed);
        }
        let failure = *self.failure.lock();
        failure.map_or(Ok(()), Err)
    }
}

/// Slows the log down while a snapshot is short of memory, because the snapshot keeps the old value of everything that changes.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    pub(crate) is_on: AtomicBool,
    /// When the bytes so far will have passed.
    free_at: Mutex<Option<Instant>>,
}

impl Pace {
    /// Waits until `bytes` may pass. Cancel safe.
    pub(crate) async fn wait(&self, bytes: u64) {
        if !self.is_on.load(Relaxed) {
            return;
        }
        let now = Instant::now();
        let turn = {
            let mut free_at = self.free_at.lock();
            let turn = free_at.map_or(now, |it| it.max(now));
            *free_at = Some(turn + Duration::from_nanos(bytes * PACED_NS_PER_BYTE));
            turn
        };
        if turn > now {
            tokio::time::sleep_until(turn).await;
        }
    }
}

impl Replica {
    /// Returns the size of the state after the last applied entry, as the capacity counts it.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.stored_bytes.load(Relaxed)
    }

    pub(super) fn publish_size(&self, state: &State) {
        let bytes = state.footprint().total_bytes();
        self.stored_bytes.store(bytes, Relaxed);
    }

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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pacing_delays_only_what_follows_bulk_writes_and_only_while_it_is_on() {
        let (pace, start) = (Pace::default(), Instant::now());
        pace.wait(1 << 30).await;
        pace.is_on.store(true, Relaxed);
        pace.wait(8 << 20).await;
        assert_eq!(start.elapsed(), Duration::ZERO);
        pace.wait(100).await;
        assert_eq!(start.elapsed().as_secs(), 1);
    }
}
