//! Replaces the state with a leader's snapshot, within the memory limit.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_state::State;

use super::{Applier, Skip};
use crate::raft::loading_limit::{DoesNotFit, Failure};
use crate::raft::offers::Offer;
use crate::raft::snapshot_io;
use crate::raft::types::{SnapshotData, SnapshotMeta};
use crate::raft::zxids::ZxidBase;
use crate::replica::Replica;
use crate::system::memory::Meter;
use crate::system::tasks;

/// The first pause before a snapshot that did not fit is tried again. The clients' memory has been released by then.
const INSTALL_RETRY: Duration = Duration::from_secs(5);

/// Returns true if a process that has `used` bytes of its `limit`, with a state of `stored` bytes, can load a snapshot beside it.
fn may_keep_old_state(limit: u64, used: u64, stored: u64, snapshot_bytes: u64) -> bool {
    // Small keys and znodes take up to four times their size in a snapshot.
    let needed = snapshot_bytes.saturating_mul(4).max(used);
    // Freeing a small state gains too little for a pause of the whole load.
    stored < limit / 20 || used.saturating_add(needed) <= limit / 5 * 4
}

impl Applier {
    /// Installs the library's snapshot. If it does not fit, this waits for a higher limit, or for a newer snapshot that does.
    pub(super) async fn install(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let mut pause = INSTALL_RETRY;
        while !self.skips(meta.last_log_id)? {
            if let Some(last) = meta.last_log_id {
                self.check_follows(last, 0..=u64::MAX)?;
            }
            let Err(reason) = self.try_install(meta, snapshot.clone()).await? else {
                break;
            };
            self.replica.set_awaits_snapshot(true);
            let retry = reason.until_worth_retrying(pause);
            self.take_offers_until(retry).await?;
            pause = pause.saturating_mul(4);
        }
        self.replica.set_awaits_snapshot(false);
        Ok(())
    }

    /// Waits for `event`, or until an offered snapshot has replaced the state.
    ///
    /// # Errors
    ///
    /// A snapshot cannot be read, or the server is shutting down.
    pub(super) async fn take_offers_until(&mut self, event: impl Future) -> io::Result<()> {
        let (offers, replica) = (Arc::clone(&self.shared.offers), Arc::clone(&self.replica));
        let mut event = std::pin::pin!(replica.unless_shutting_down(event));
        while !self.take_offer().await? {
            tokio::select! {
                result = &mut event => return result,
                () = offers.arrived() => {}
            }
        }
        Ok(())
    }

    /// Loads the offered snapshot, if there is one and this server still needs it. Returns true if it replaced the state.
    pub(in crate::raft) async fn take_offer(&mut self) -> io::Result<bool> {
        let Some(Offer { snapshot, outcome }) = self.shared.offers.take() else {
            return Ok(false);
        };
        let (meta, file, before) = (snapshot.meta, snapshot.snapshot, self.applied_index());
        let needed = meta
            .last_log_id
            .filter(|last| last.index > before && self.replica.is_out_of_memory());
        let Some(last) = needed else {
            outcome.send(true).ok();
            return Ok(false);
        };
        self.check_follows(last, 1..=u64::MAX)?;
        let fits = self.try_install(&meta, file).await?.is_ok();
        if fits {
            tracing::info!(
                index = last.index,
                "replaced the data that did not fit into memory with the leader's snapshot"
            );
            let from = self.skip.map_or(before, |it| it.from);
            self.skip = Some(Skip { from, last });
        } else if !self.shared.offers.may_be_installed(last.index)
            && let Err(error) = self.snapshots.remove_at(last.index)
        {
            tracing::warn!(%error, "cannot delete a snapshot that does not fit into memory");
        }
        outcome.send(fits).ok();
        Ok(fits)
    }

    /// Replaces the state with that of `snapshot`, or keeps it if that does not fit into memory.
    async fn try_install(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<Result<(), DoesNotFit>> {
        let result = self.replace_state(meta, snapshot).await?;
        if let Err(reason) = result {
            tracing::error!(
                "cannot load the leader's snapshot ({reason}), so this server does not serve clients: raise the \
                 memory limit, or delete data through its peers; it resumes automatically"
            );
            let index = meta.last_log_id.map_or(0, |last| last.index);
            self.shared.offers.on_too_large(index, reason);
            return Ok(result);
        }
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        let stored = self.replica.inspect(State::footprint).stored_bytes;
        self.shared.progress.on_stored(stored);
        self.shared.progress.forget_peak();
        Ok(result)
    }

    async fn replace_state(
        &self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<Result<(), DoesNotFit>> {
        let mut beside = None;
        if self.has_room_for_both(snapshot.length()) {
            let file = snapshot.clone();
            match tasks::blocking(move || snapshot_io::read_within_limit(&file, Failure::Stops))
                .await??
            {
                Ok(state) => beside = Some(Ok(state)),
                // The state is too small for freeing it to help.
                Err(reason) if self.has_room_for_both(u64::MAX) => return Ok(Err(reason)),
                // The file's length says little if its data compresses well.
                Err(reason) => beside = Some(Err(reason)),
            }
        }
        let loaded = match beside {
            Some(Ok(state)) => Ok(state),
            failed => {
                self.shared.progress.until_none_is_written().await;
                match (self.save_state().await, failed) {
                    // Without a saved state, a second failure would abort the process.
                    (None, Some(Err(reason))) => return Ok(Err(reason)),
                    (saved, _) => Err((snapshot, saved)),
                }
            }
        };
        let last = meta.last_log_id.map(|id| id.index);
        let (shared, membership) = (self.shared.clone(), meta.last_membership.clone());
        let replace = move |replica: &Replica| {
            // In this order, because `replace_with` disconnects the clients whose proposals are dropped.
            shared.proposals.clear();
            let mut result = Ok(());
            replica.replace_with(|old| {
                let state;
                (state, result) = match loaded {
                    Ok(state) => (state, Ok(())),
                    Err((file, saved)) => snapshot_io::load_instead_of(old, &file, saved.as_ref()),
                };
                if result.is_ok() {
                    let index = last.unwrap_or(0);
                    shared.zxids.rebase(ZxidBase::after(&state, index));
                    shared
                        .observer
                        .on_snapshot(&state, last, membership.membership());
                }
                state
            });
            result
        };
        self.replica.in_pause(replace).await
    }

    /// Returns a snapshot of the present state, which it writes if there is none. `None` if that fails.
    async fn save_state(&self) -> Option<SnapshotData> {
        let index = self.last_applied?.index;
        let find = || {
            let file = self.snapshots.newest_verified_up_to(index).ok()??;
            (file.info().last?.index == index).then_some(file)
        };
        if find().is_none()
            && let Err(error) =
                snapshot_io::write(self.snapshot_source(), self.snapshots.clone()).await
        {
            tracing::warn!(%error, "cannot save this server's state before it loads the leader's snapshot");
        }
        find()
    }

    /// Returns false if the old state must be freed before a snapshot of this length is loaded.
    fn has_room_for_both(&self, snapshot_bytes: u64) -> bool {
        let measure = |meter: Meter| Some((meter.limit_bytes(), meter.used_bytes()?));
        let Some((limit, used)) = Meter::read().and_then(measure) else {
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
