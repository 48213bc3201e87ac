//! Keeps the log and the history within the disk.
//!
//! The log reports each segment that it allocates or removes. On a small disk, snapshots then become due sooner, so that the
//! configured number of them fits with its log.
//!
//! Only the newest verified snapshot and the log after it are mandatory. Everything older is deleted, oldest first, before a
//! write or the next snapshot would fail: the history of `quorate.historyHours` when less than the headroom is free, and when
//! two more segments are missing also the other snapshots, and last the log that followers still need.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_state::State;
use quorate_state::kv::Store;
use tokio::time::Instant;

use super::compaction::Compaction;
use crate::replica::Replica;
use crate::storage::log::Log;
use crate::storage::retention::{self, Shortage};
use crate::system::tasks;

/// How long a deletion may take to free its space. File systems free it late, and a backup keeps deleted files open.
const RELEASE_TIME: Duration = Duration::from_secs(5);
/// After a full disk, the log resumes only when three segments are free.
const HEADROOM_SEGMENTS: u64 = 4;
/// The part of the headroom that is not worth a configured snapshot. It gives an archive on this disk time to shrink first.
const OPTIONAL_SEGMENTS: u64 = 2;
/// What a znode takes in a snapshot beside its path and data, at most.
const ZNODE_BYTES: u64 = 100;

/// What was measured when history was last deleted.
#[derive(Clone, Copy, Debug)]
struct Deletion {
    free: u64,
    at: Instant,
}

impl Deletion {
    /// A smaller rise may come from other programs.
    fn has_freed_space(self, free: u64, segment_bytes: u64) -> bool {
        free.saturating_sub(self.free) >= segment_bytes / 2
    }
}

/// Returns how many bytes to free now. `is_full` means that a write has failed, which a quota causes with any `free`.
fn missing_bytes(free: u64, headroom: u64, is_full: bool, last: Option<Deletion>) -> u64 {
    let is_released = last.is_none_or(|last| last.at.elapsed() >= RELEASE_TIME);
    match headroom.saturating_sub(free) {
        0 if is_full && is_released => headroom,
        // Unless the disk has filled further, the last deletion may still be enough.
        missing if is_full && is_released || last.is_none_or(|last| free < last.free) => missing,
        _ => 0,
    }
}

/// Returns the log between two snapshots for which `kept` of them fit, with the log after each. `spare` is the space that is free
/// or holds the log, less the headroom.
///
/// A snapshot is never due early unless it fits, and replaces more log than it takes itself.
fn log_bytes_max(spare: u64, free: u64, kept: usize, (snapshot, segment): (u64, u64)) -> u64 {
    match free >= snapshot {
        // The log is freed in whole segments.
        true => (spare / kept.max(1) as u64)
            .max(segment / 4)
            .max(snapshot / 4 * 5),
        false => u64::MAX,
    }
}

/// About the size of a snapshot of `state`, at most.
pub(crate) fn snapshot_bytes_max(state: &State) -> u64 {
    state.approximate_data_size()
        + state.node_count() * ZNODE_BYTES
        + state.kv().map_or(0, Store::bytes)
}

/// Returns the disk space that history must leave free, for the next log segments and the next snapshot.
pub(crate) fn headroom(log: &Log, replica: &Replica) -> u64 {
    HEADROOM_SEGMENTS * log.segment_bytes() + replica.inspect(snapshot_bytes_max)
}

impl Compaction {
    /// Runs until it is dropped. `kept` is the configured number of snapshots.
    pub(super) async fn watch_disk(&self, kept: usize) {
        let mut measured = self.log.space_changes();
        measured.mark_changed();
        let mut last = None;
        loop {
            let has_failed = tokio::select! {
                changed = measured.changed() => match changed {
                    Ok(()) => false,
                    Err(_) => return,
                },
                () = self.progress.lacks_space.notified() => true,
            };
            let free = self.free_bytes().await;
            let headroom = headroom(&self.log, &self.replica);
            let is_full = has_failed || self.log.is_disk_full();
            let segment_bytes = self.log.segment_bytes();
            let usable = free.saturating_add(self.log.bytes_on_disk());
            let sizes = (self.replica.inspect(snapshot_bytes_max), segment_bytes);
            let spare = self.progress.scaled(usable.saturating_sub(headroom));
            let bytes_max = log_bytes_max(spare, free, kept, sizes);
            self.progress.set_disk_bytes_max(bytes_max);
            last.take_if(|last: &mut Deletion| {
                !is_full && (free >= headroom || last.has_freed_space(free, segment_bytes))
            });
            let missing = missing_bytes(free, headroom, is_full, last);
            if missing > 0 && self.shrink(kept, missing, is_full).await {
                let at = Instant::now();
                last = Some(Deletion { free, at });
            }
        }
    }

    /// The free space on the disk of the log or that of the snapshots, whichever has less; `u64::MAX` if it is unknown.
    pub(super) async fn free_bytes(&self) -> u64 {
        let log = Arc::clone(&self.log);
        let free = tasks::blocking(move || log.free_bytes()).await;
        free.ok().flatten().unwrap_or(u64::MAX)
    }

    /// Deletes about `missing_bytes` of the oldest files. Returns true if that included a snapshot.
    pub(super) async fn shrink(&self, kept: usize, missing_bytes: u64, is_full: bool) -> bool {
        // A newer file may be a leader's snapshot that was not installed, and the library purges only up to one that it knows.
        let Some(base) = self.raft.logs().snapshot().min(self.raft.applied_index()) else {
            return false;
        };
        let optional_bytes = match is_full {
            true => 0,
            false => OPTIONAL_SEGMENTS * self.log.segment_bytes(),
        };
        let shortage = Shortage {
            kept,
            base,
            held_after: self.holds.limit(),
            missing_bytes,
            urgent_bytes: missing_bytes.saturating_sub(optional_bytes),
            is_full,
        };
        if shortage.urgent_bytes > 0 {
            self.holds.abandon_up_to(self.purge_requested.load(Relaxed));
        }
        let (store, log) = (self.snapshots.clone(), Arc::clone(&self.log));
        let shrunk = tasks::blocking(move || retention::shrink(&store, &log, shortage));
        let shrunk = match shrunk.await {
            Ok(Ok(Some(shrunk))) => shrunk,
            Ok(Err(error)) => {
                self.progress.replace_if_damaged(&error);
                return false;
            }
            _ => return false,
        };
        self.purge_log(shrunk.purge_up_to).await.ok();
        let Some(left) = shrunk.remainder else {
            return false;
        };
        let mut status = self.metrics.history.lock();
        status.shortened = Some(left);
        status.lacks_snapshots |= shrunk.snapshots < kept;
        tracing::warn!(
            snapshots_left = shrunk.snapshots,
            "the disk is nearly full: deleted the oldest history, which now reaches back {left}; free some space or \
             enlarge the disk"
        );
        true
    }

    /// Releases the space that is reserved for a snapshot on a full disk. Returns true if there was any.
    pub(super) async fn release_reserve(&self) -> bool {
        let log = self.log.clone();
        tasks::blocking(move || log.give_back())
            .await
            .unwrap_or(false)
    }

    /// Resolves when the log runs out of disk space. Cancel safe.
    pub(super) async fn until_disk_full(&self) {
        let mut space = self.log.space();
        space.mark_unchanged();
        while space.changed().await.is_ok() {
            if !*space.borrow_and_update() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_disk_gets_early_snapshots_only_if_they_fit_and_free_more_than_they_take() {
        let threshold = |spare, free, snapshot| log_bytes_max(spare, free, 3, (snapshot, 64));
        assert_eq!(threshold(120, 300, 1), 40);
        assert_eq!(threshold(0, 100, 1), 16);
        assert_eq!(threshold(120, 300, 100), 125);
        assert_eq!(threshold(0, 99, 100), u64::MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn history_is_deleted_again_only_if_the_disk_fills_further_or_stays_full() {
        assert_eq!(missing_bytes(100, 100, false, None), 0);
        assert_eq!(missing_bytes(70, 100, false, None), 30);
        let at = Instant::now();
        let last = Some(Deletion { free: 70, at });
        assert_eq!(missing_bytes(60, 100, false, last), 40);
        assert_eq!(missing_bytes(70, 100, true, last), 0);
        assert_eq!(missing_bytes(500, 100, true, last), 0);
        tokio::time::sleep(RELEASE_TIME).await;
        assert_eq!(missing_bytes(70, 100, false, last), 0);
        assert_eq!(missing_bytes(70, 100, true, last), 30);
        assert_eq!(missing_bytes(500, 100, true, last), 100);
    }
}
