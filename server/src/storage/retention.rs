//! Decides how much history to delete when a disk is nearly full: the oldest part, and no more than is needed.

use std::fmt;
use std::time::{Duration, SystemTime};

use super::StorageError;
use super::log::Log;
use super::snapshots::{self, SnapshotFile, SnapshotStore};

/// The history that is left after its oldest part was deleted for lack of space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Remainder {
    since: SystemTime,
}

impl Remainder {
    /// `age` is that of the oldest snapshot that is left.
    pub(crate) fn of(age: Duration) -> Self {
        let now = SystemTime::now();
        Self {
            since: now.checked_sub(age).unwrap_or(now),
        }
    }

    /// How far back the history reaches now.
    pub(crate) fn reach(self) -> Duration {
        self.since.elapsed().unwrap_or_default()
    }
}

impl fmt::Display for Remainder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reach().as_secs() {
            seconds @ ..120 => write!(formatter, "{seconds} s"),
            seconds @ ..7_200 => write!(formatter, "{} min", seconds / 60),
            seconds => write!(formatter, "{} h", seconds / 3_600),
        }
    }
}

/// How much space is missing, and what may be deleted for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shortage {
    /// The configured number of snapshots.
    pub(crate) kept: usize,
    /// The newest verified snapshot up to this index always stays, with everything after it.
    pub(crate) base: u64,
    /// A follower needs the log after this index, which therefore goes last.
    pub(crate) held_after: u64,
    /// What the history beyond the `kept` snapshots should make up for.
    pub(crate) missing_bytes: u64,
    /// The part of that which is worth anything that is not mandatory.
    pub(crate) urgent_bytes: u64,
    /// A write has failed, so even a little space helps.
    pub(crate) is_full: bool,
}

/// The outcome of [`shrink`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shrunk {
    /// The caller has to purge the log up to this index.
    pub(crate) purge_up_to: u64,
    /// The number of snapshots that are left.
    pub(crate) snapshots: usize,
    /// `None` if no snapshot was deleted.
    pub(crate) remainder: Option<Remainder>,
}

fn index_of(file: &SnapshotFile) -> u64 {
    file.info().last.map_or(0, |last| last.index)
}

/// Deletes the oldest snapshots, until they and the log before the next one make up for the shortage. Returns `None` if that
/// frees nothing. Fails with [`StorageError::Damaged`] rather than give up a configured snapshot for a damaged one, which it
/// deletes instead if an older snapshot is intact.
pub(crate) fn shrink(
    store: &SnapshotStore,
    log: &Log,
    shortage: Shortage,
) -> Result<Option<Shrunk>, StorageError> {
    let Some(base) = store.newest_verified_up_to(shortage.base)? else {
        return Ok(None);
    };
    let all: Vec<_> = store.list()?.into_iter().flatten().collect();
    let Some(mandatory) = all.iter().position(|it| it.path() == base.path()) else {
        return Ok(None);
    };
    // What is freed if `all[oldest]` is the oldest snapshot that stays, and the log is purged at most up to `limit`.
    let freed = |oldest: usize, limit: u64| {
        let snapshots: u64 = all[oldest + 1..].iter().map(SnapshotFile::length).sum();
        snapshots + log.bytes_freed_by_purge(index_of(&all[oldest]).min(limit))
    };
    // A small state keeps its spare snapshots on a disk that something else has filled.
    let is_worthwhile = shortage.is_full || freed(mandatory, u64::MAX) >= log.segment_bytes() / 2;
    let urgent_bytes = u64::from(is_worthwhile) * shortage.urgent_bytes;
    let wanted = |oldest: usize| match oldest >= shortage.kept {
        true => shortage.missing_bytes,
        false => urgent_bytes,
    };
    let is_enough = |oldest: &usize| freed(*oldest, shortage.held_after) >= wanted(*oldest);
    let (oldest, limit) = match (mandatory..all.len()).rev().find(is_enough) {
        Some(oldest) => (oldest, shortage.held_after),
        None if freed(mandatory, shortage.held_after) >= urgent_bytes => {
            (mandatory, shortage.held_after)
        }
        None => (mandatory, u64::MAX),
    };
    if freed(oldest, limit) == 0 {
        return Ok(None);
    }
    let (left, deleted) = all.split_at(oldest + 1);
    if left.len() < shortage.kept && !deleted.is_empty() {
        // Its last check may be a day old, and what is deleted now would make up for damage.
        if let Err(error) = store.verify(&base) {
            // A replacement may fit only in its place. A restart, too, would use an older snapshot and the log.
            let purged = log.state().purged.map_or(0, |it| it.index);
            let is_usable = |it| index_of(it) >= purged && store.verify(it).is_ok();
            if matches!(error, StorageError::Damaged { .. })
                && all[mandatory + 1..].iter().any(is_usable)
            {
                store.remove_all(&[base])?;
            }
            return Err(error);
        }
    }
    store.remove_all(deleted)?;
    let age = snapshots::age(all[oldest].path()).unwrap_or_default();
    Ok(Some(Shrunk {
        purge_up_to: index_of(&all[oldest]).min(limit),
        snapshots: left.len(),
        remainder: (!deleted.is_empty()).then(|| Remainder::of(age)),
    }))
}
