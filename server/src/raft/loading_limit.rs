//! Keeps loading a snapshot and replaying the log within the memory limit.
//!
//! Both run before a server measures its memory, or while it cannot. If the data does not fit, they fail with an error that
//! names the limit, shortly before the kernel would kill the process without one. A server that has peers ends its replay
//! early instead, so that it can still vote.

use std::io::{self, Read};
use std::time::Duration;

use crate::metrics::process;
use crate::replica::defragmentation::Defragmenter;
use crate::replica::{CONTENDER_BYTES, Replica};
use crate::system::memory::reserve_bytes;
use crate::system::tasks;

pub(super) const ADVICE: &str = "raise the memory limit; the files are intact";
/// Loading fails when one part in this many of the reserve is left.
const FAILING_SHARE: u64 = 8;
/// The same for the end of a replay on a server with peers. The rest of its startup needs memory too, and it then applies as
/// much more as fits.
const STOPPING_SHARE: u64 = 2;
/// What a replay allocates between two checks, and the kernel's own memory for the process.
const MARGIN_BYTES_MIN: u64 = 6 << 20;
/// A snapshot's contents take up to four times their size.
const CHECK_EVERY_BYTES: usize = 512 << 10;
/// Only one thread releases free pages at a time, so a measurement beyond the limit is repeated after this pause.
const REMEASURE_PAUSE: Duration = Duration::from_millis(250);
/// How often a server that waits for a higher limit reads it.
const LIMIT_INTERVAL: Duration = Duration::from_millis(2_500);

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the data does not fit into the memory limit of {} MiB", .0 >> 20)]
pub(super) struct DoesNotFit(u64);

impl DoesNotFit {
    /// Resolves when the limit has been raised, or after `pause`.
    pub(super) async fn until_worth_retrying(self, pause: Duration) {
        let raised = async {
            while LoadingLimit::read().0.is_none_or(|limit| limit <= self.0) {
                tokio::time::sleep(LIMIT_INTERVAL).await;
            }
        };
        tokio::time::timeout(pause, raised).await.ok();
    }
}

/// The limit that the kernel enforces by killing, if it is known.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadingLimit(Option<u64>);

impl LoadingLimit {
    pub(super) fn read() -> Self {
        Self(
            (!tasks::is_simulated())
                .then(process::memory_limit_bytes)
                .flatten(),
        )
    }

    /// Returns the memory in use, and the limit.
    fn measure(self) -> Option<(u64, u64)> {
        let limit = self.0?;
        Some((process::used_bytes(limit)?, limit))
    }

    /// Checks that one part in `share` of the reserve is free.
    fn check(self, share: u64) -> Result<(), DoesNotFit> {
        match self.measure() {
            Some((used, limit)) if used > limit - margin_bytes(limit, share) => {
                Err(DoesNotFit(limit))
            }
            _ => Ok(()),
        }
    }

    /// Lets a replay record the lock history while the memory for that is free. [`Self::make_room`] drops the index after that.
    pub(super) fn index_locks(self, replica: &Replica) {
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
        self,
        replica: &Replica,
        defragmenter: &mut Defragmenter,
        has_peers: bool,
    ) -> Result<(), DoesNotFit> {
        let Some((used, limit)) = self.measure() else {
            return Ok(());
        };
        let share = if has_peers {
            STOPPING_SHARE
        } else {
            FAILING_SHARE
        };
        if used > indexing_bytes_max(limit) {
            replica.drop_lock_index();
        }
        let is_urgent = used > limit - reserve_bytes(limit);
        defragmenter
            .run_if_due(replica, (used, limit), is_urgent)
            .await;
        if self.check(share).is_ok() {
            return Ok(());
        }
        defragmenter.rest().await;
        defragmenter.run_if_due(replica, (used, limit), true).await;
        tokio::time::sleep(REMEASURE_PAUSE).await;
        self.check(share)
    }
}

/// It never exceeds half of the reserve, which a running server keeps free, so it prevents no restart within the same limit.
fn margin_bytes(limit: u64, share: u64) -> u64 {
    let reserve = reserve_bytes(limit);
    (reserve / share).max(MARGIN_BYTES_MIN.min(reserve / 2))
}

/// The memory in use beyond which a running server drops its lock index.
fn indexing_bytes_max(limit: u64) -> u64 {
    limit - reserve_bytes(limit) / 4 * 5
}

/// Fails when the process is about to reach its memory limit.
pub(super) struct LimitedReader<R> {
    reader: R,
    limit: LoadingLimit,
    share: u64,
    unchecked_bytes: usize,
    pub(super) failure: Option<DoesNotFit>,
}

impl<R> LimitedReader<R> {
    /// A running server needs a larger margin, because it receives entries and requests meanwhile.
    pub(super) fn new(reader: R, is_running: bool) -> Self {
        Self {
            reader,
            limit: LoadingLimit::read(),
            share: if is_running {
                STOPPING_SHARE
            } else {
                FAILING_SHARE
            },
            unchecked_bytes: 0,
            failure: None,
        }
    }
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unchecked_bytes >= CHECK_EVERY_BYTES {
            let checked = self.limit.check(self.share).or_else(|_| {
                std::thread::sleep(REMEASURE_PAUSE);
                self.limit.check(self.share)
            });
            (self.unchecked_bytes, self.failure) = (0, checked.err());
        }
        if let Some(failure) = self.failure {
            return Err(io::Error::other(failure));
        }
        let bytes = self.reader.read(buffer)?;
        self.unchecked_bytes += bytes;
        Ok(bytes)
    }
}
