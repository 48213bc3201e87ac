//! Keeps loading a snapshot and replaying the log within the memory limit.
//!
//! Both run before a server measures its memory, or while it cannot. If the data does not fit, they fail with an error that
//! names the limit, shortly before the kernel would kill the process without one. A server that has peers ends its replay
//! early instead, so that it can still vote.

use std::io::{self, Read};
use std::time::Duration;

use crate::replica::defragmentation::Defragmenter;
use crate::replica::{CONTENDER_BYTES, Replica};
use crate::system::memory::{LIMIT_INTERVAL, Meter, reserve_bytes};

pub(super) const ADVICE: &str = "raise the memory limit; the files are intact";
/// What a replay allocates between two checks, and the kernel's own memory for the process.
const MARGIN_BYTES_MIN: u64 = 6 << 20;
/// A snapshot's contents take up to four times their size.
const CHECK_EVERY_BYTES: usize = 512 << 10;
/// Only one thread releases free pages at a time, so a measurement beyond the limit is repeated after this pause.
const REMEASURE_PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the data does not fit into the memory limit of {} MiB", .0 >> 20)]
pub(super) struct DoesNotFit(u64);

impl DoesNotFit {
    /// Returns true if the limit has been raised since.
    pub(super) fn is_outdated(self) -> bool {
        Meter::read().is_some_and(|it| it.cgroup().soft > self.0)
    }

    /// Resolves when the limit has been raised, or after `pause`.
    pub(super) async fn until_worth_retrying(self, pause: Duration) {
        let raised = async {
            while !self.is_outdated() {
                tokio::time::sleep(LIMIT_INTERVAL).await;
            }
        };
        tokio::time::timeout(pause, raised).await.ok();
    }
}

/// What a server does about data that does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The server exits. So it goes nearly up to the limit at which the kernel would kill it, and ignores `memory.high`.
    Exits,
    /// The server stops applying. It needs half of its reserve to store entries and answer requests meanwhile.
    Stops,
}

#[derive(Clone, Debug)]
pub(super) struct LoadingLimit(Option<Meter>);

impl LoadingLimit {
    pub(super) fn read() -> Self {
        Self(Meter::read())
    }

    /// Returns the memory in use, and the limit.
    fn measure(&self) -> Option<(u64, u64)> {
        let meter = self.0.as_ref()?;
        Some((meter.used_bytes()?, meter.cgroup().soft))
    }

    /// The margin never exceeds half of the reserve, which a running server keeps free, so it prevents no restart within the
    /// same limit.
    fn check(&self, failure: Failure) -> Result<(), DoesNotFit> {
        let Some(meter) = &self.0 else {
            return Ok(());
        };
        let limit = match failure {
            Failure::Exits => meter.cgroup().hard,
            Failure::Stops => meter.cgroup().soft,
        };
        let half = reserve_bytes(limit) / 2;
        let margin = match failure {
            Failure::Exits => (half / 4).max(MARGIN_BYTES_MIN).min(half),
            Failure::Stops => half,
        };
        match meter.used_bytes() {
            Some(used) if used > limit - margin => Err(DoesNotFit(limit)),
            _ => Ok(()),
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
        failure: Failure,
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
        if self.check(failure).is_ok() {
            return Ok(());
        }
        defragmenter.rest().await;
        defragmenter.run_if_due(replica, (used, limit), true).await;
        tokio::time::sleep(REMEASURE_PAUSE).await;
        self.check(failure)
    }
}

/// The memory in use beyond which a running server drops its lock index.
fn indexing_bytes_max(limit: u64) -> u64 {
    limit - reserve_bytes(limit) / 4 * 5
}

/// Fails when the process is about to reach its memory limit.
pub(super) struct LimitedReader<R> {
    reader: R,
    limit: LoadingLimit,
    on_failure: Failure,
    unchecked_bytes: usize,
    pub(super) failure: Option<DoesNotFit>,
}

impl<R> LimitedReader<R> {
    pub(super) fn new(reader: R, on_failure: Failure) -> Self {
        Self {
            reader,
            limit: LoadingLimit::read(),
            on_failure,
            unchecked_bytes: 0,
            failure: None,
        }
    }
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unchecked_bytes >= CHECK_EVERY_BYTES {
            let checked = self.limit.check(self.on_failure).or_else(|_| {
                std::thread::sleep(REMEASURE_PAUSE);
                self.limit.check(self.on_failure)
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
