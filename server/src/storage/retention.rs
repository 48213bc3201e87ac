//! Decides how much history to delete when a disk is nearly full: the oldest part, and no more than is needed.

use std::fmt;
use std::time::{Duration, SystemTime};

use super::StorageError;
use super::log::{EntryId, Log};
use super::snapshots::{self, SnapshotStore};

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

/// Deletes the oldest snapshots beyond the newest `kept`, until they and the log before the next one add up to `missing_bytes`.
/// Returns the entry up to which the caller has to purge the log, unless there was nothing to delete.
pub(crate) fn shrink(
    store: &SnapshotStore,
    log: &Log,
    kept: usize,
    missing_bytes: u64,
) -> Result<Option<(EntryId, Remainder)>, StorageError> {
    let mut left: Vec<_> = store.list()?.into_iter().flatten().collect();
    let (before, mut snapshot_bytes) = (left.len(), 0);
    while left.len() > kept.max(1) {
        snapshot_bytes += left.pop().map_or(0, |oldest| oldest.length());
        let covered = left.last().and_then(|oldest| oldest.info().last);
        let log_bytes = covered.map_or(0, |last| log.bytes_freed_by_purge(last.index));
        if snapshot_bytes + log_bytes >= missing_bytes {
            break;
        }
    }
    let Some(oldest) = left.last().filter(|_| left.len() < before) else {
        return Ok(None);
    };
    let remainder = Remainder::of(snapshots::age(oldest.path()).unwrap_or_default());
    Ok(store.purge(left.len())?.map(|upto| (upto, remainder)))
}
