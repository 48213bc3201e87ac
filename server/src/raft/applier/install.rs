//! Replaces the state with a leader's snapshot, within the memory limit.

use std::io;

use quorate_state::State;

use super::Applier;
use crate::raft::loading_limit::Margin;
use crate::raft::snapshot_io;
use crate::raft::types::{SnapshotData, SnapshotMeta};
use crate::raft::zxids::ZxidBase;
use crate::replica::Replica;
use crate::system::memory::Meter;
use crate::system::tasks;

/// Returns true if a process that has `used` bytes of its `limit`, with a state of `stored` bytes, can load a snapshot beside it.
fn may_keep_old_state(limit: u64, used: u64, stored: u64, snapshot_bytes: u64) -> bool {
    // Small keys and znodes take up to four times their size in a snapshot.
    let needed = snapshot_bytes.saturating_mul(4).max(used);
    // Freeing a small state gains too little for a pause of the whole load.
    stored < limit / 20 || used.saturating_add(needed) <= limit / 5 * 4
}

impl Applier {
    /// Installs the library's snapshot. The process exits if it does not fit into memory.
    pub(super) async fn install(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        if let Some(last) = meta.last_log_id {
            self.check_follows(last, 0..=u64::MAX)?;
        }
        let mut beside = None;
        if self.has_room_for_both(snapshot.length()) {
            let file = snapshot.clone();
            let load = move || snapshot_io::read_within_limit(&file, Margin::Serving);
            // The file's length says little if its data compresses well.
            beside = tasks::blocking(load).await??.ok();
        }
        if beside.is_none() {
            self.shared.progress.until_none_is_written().await;
        }
        let last = meta.last_log_id.map(|id| id.index);
        let (shared, membership) = (self.shared.clone(), meta.last_membership.clone());
        let replace = move |replica: &Replica| {
            // In this order, because `replace_with` disconnects the clients whose proposals are dropped.
            shared.proposals.clear();
            replica.replace_with(|old| {
                let state = beside.unwrap_or_else(|| snapshot_io::load_instead_of(old, &snapshot));
                let (zxids, observer) = (&shared.zxids, &shared.observer);
                zxids.rebase(ZxidBase::after(&state, last.unwrap_or(0)));
                observer.on_snapshot(&state, last, membership.membership());
                state
            });
        };
        self.replica.in_pause(replace).await?;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        let stored = self.replica.inspect(State::footprint).stored_bytes;
        self.shared.progress.on_stored(stored);
        self.shared.progress.forget_peak();
        Ok(())
    }

    /// Returns false if the old state must be freed before a snapshot of this length is loaded.
    fn has_room_for_both(&self, snapshot_bytes: u64) -> bool {
        let Some((used, limit)) = Meter::read().and_then(|meter| meter.measure()) else {
            return true;
        };
        let stored = self.replica.inspect(State::footprint).stored_bytes;
        may_keep_old_state(limit, used, stored, snapshot_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::may_keep_old_state;

    #[test]
    fn a_large_state_is_freed_before_a_snapshot_that_may_not_fit() {
        assert!(!may_keep_old_state(512, 280, 250, 250));
        assert!(!may_keep_old_state(512, 280, 250, 20), "leased keys");
        assert!(!may_keep_old_state(512, 100, 70, 100), "small znodes");
        assert!(may_keep_old_state(4_096, 280, 250, 250));
        assert!(may_keep_old_state(512, 30, 1, 250), "a new server");
    }
}
