//! What backups and the archive read from a running server.

use std::sync::Arc;

use super::applier::Applier;
use super::{Consensus, snapshot_io};
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotStore;

impl Consensus {
    /// A view of the applied state, which later entries do not change. `None` if the server is stopping.
    pub(crate) async fn current_state(&self) -> Option<snapshot_io::Source> {
        let state = self.raft.with_state_machine(|applier: &mut Applier| {
            let source = applier.snapshot_source();
            Box::pin(async move { source })
        });
        state.await.ok()
    }

    /// All entries up to this one are committed.
    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.raft.applied_index()
    }

    pub(crate) fn files(&self) -> (Arc<Log>, SnapshotStore) {
        (Arc::clone(&self.log), self.snapshots.clone())
    }
}
