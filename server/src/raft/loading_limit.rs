//! Keeps loading a snapshot and replaying the log within the memory limit.
//!
//! Both run before a server measures its memory, or while it cannot. If the data does not fit, they fail with an error that
//! names the limit, shortly before the kernel would kill the process without one.

use std::io::{self, Read};
use std::time::Duration;

use crate::replica::defragmentation::Defragmenter;
use crate::replica::{CONTENDER_BYTES, Replica};
use crate::storage::snapshots::SnapshotReader;
use crate::system::memory::{DoesNotFit, Meter, reserve_bytes};

/// What a replay allocates between two checks, and the kernel's own memory for the process.
const MARGIN_BYTES_MIN: u64 = 6 << 20;
/// A snapshot's contents take up to four times their size.
const CHECK_EVERY_BYTES: usize = 512 << 10;
/// Only one thread releases free pages at a time, so a measurement beyond the limit is repeated after this pause.
const REMEASURE_PAUSE: Duration = Duration::from_millis(250);

/// How much memory a load leaves free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Margin {
    /// The server exits if the load fails. So it goes nearly up to the limit at which the kernel would kill it, and ignores
    /// `memory.high`.
    Minimal,
    /// The server keeps serving its old state meanwhile, which needs half of its reserve.
    Serving,
}

#[derive(Clone, Debug)]
pub(super) struct LoadingLimit(Option<Meter>);

impl LoadingLimit {
    pub(super) fn read() -> Self {
        Self(Meter::read())
    }

    /// Returns the memory in use, and the limit.
    fn measure(&self) -> Option<(u64, u64)> {
        self.0.as_ref()?.measure()
    }

    /// Returns the memory in use and the limit, if less than the margin is free. The margin never exceeds half of the reserve,
    /// which a running server keeps free, so it prevents no restart within the same limit.
    fn excess(&self, margin: Margin) -> Option<(u64, u64)> {
        let meter = self.0.as_ref()?;
        let (used, soft) = meter.measure()?;
        let limit = match margin {
            Margin::Minimal => meter.available_of(meter.cgroup().hard, used),
            Margin::Serving => soft,
        };
        let half = reserve_bytes(limit) / 2;
        let margin = match margin {
            Margin::Minimal => (half / 4).max(MARGIN_BYTES_MIN).min(half),
            Margin::Serving => half,
        };
        (used > limit - margin).then_some((used, limit))
    }

    /// Limits what the server takes from its leader between the end of its replay and its first regular measurement.
    pub(super) fn limit_catching_up(&self, replica: &Replica) {
        if let Some((used, limit)) = self.measure() {
            let spare = (limit - reserve_bytes(limit) / 2).saturating_sub(used);
            replica.affordable.set_spare_bytes(spare.cast_signed());
        }
    }

    /// Lets a replay record the lock history while the memory for that is free. [`Self::make_room`] drops the index after that.
    pub(super) fn index_locks(&self, replica: &Replica) {
        let Some((used, limit)) = self.measure() else {
            return;
        };
        // Half, because contenders with long paths take several times the estimate.
        let room = indexing_bytes_max(limit).saturating_sub(used) / 2;
        let contenders = room.min(limit / 10) / CONTENDER_BYTES;
        let locks = replica.locks();
        locks.set_capacity(
            locks
                .capacity()
                .max(usize::try_from(contenders).unwrap_or(usize::MAX)),
        );
        if locks.is_suspended() {
            replica.inspect(|state| locks.resume(state));
        }
    }

    /// Makes room for the next entries of a replay, as the server did when it first applied them.
    pub(super) async fn make_room(
        &self,
        replica: &Replica,
        defragmenter: &mut Defragmenter,
    ) -> Result<(), DoesNotFit> {
        let Some((used, limit)) = self.measure() else {
            return Ok(());
        };
        if used > indexing_bytes_max(limit) {
            replica.drop_lock_index();
        }
        let is_urgent = used > limit - reserve_bytes(limit);
        defragmenter
            .run_if_due(replica, (used, limit), is_urgent)
            .await;
        if self.excess(Margin::Minimal).is_none() {
            return Ok(());
        }
        defragmenter.rest().await;
        defragmenter.run_if_due(replica, (used, limit), true).await;
        tokio::time::sleep(REMEASURE_PAUSE).await;
        let stored = replica.stored_bytes();
        let excess = self.excess(Margin::Minimal);
        excess.map_or(Ok(()), |(_, limit)| Err(DoesNotFit::Log { stored, limit }))
    }
}

/// The memory in use beyond which a running server drops its lock index.
fn indexing_bytes_max(limit: u64) -> u64 {
    limit - reserve_bytes(limit) / 4 * 5
}

/// Fails when the process is about to reach its memory limit.
pub(super) struct LimitedReader {
    reader: SnapshotReader,
    limit: LoadingLimit,
    margin: Margin,
    unchecked_bytes: usize,
    pub(super) failure: Option<DoesNotFit>,
}

impl LimitedReader {
    pub(super) fn new(reader: SnapshotReader, margin: Margin) -> Self {
        Self {
            reader,
            limit: LoadingLimit::read(),
            margin,
            unchecked_bytes: 0,
            failure: None,
        }
    }
}

impl Read for LimitedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unchecked_bytes >= CHECK_EVERY_BYTES {
            let excess = self.limit.excess(self.margin).and_then(|_| {
                std::thread::sleep(REMEASURE_PAUSE);
                self.limit.excess(self.margin)
            });
            let (read, length) = self.reader.progress();
            self.unchecked_bytes = 0;
            self.failure = excess.map(|(used, limit)| DoesNotFit::Snapshot {
                needed: (used.saturating_mul(length >> 10) / (read >> 10).max(1)).max(used),
                limit,
            });
        }
        if let Some(failure) = self.failure {
            return Err(io::Error::other(failure));
        }
        let bytes = self.reader.read(buffer)?;
        self.unchecked_bytes += bytes;
        Ok(bytes)
    }
}
