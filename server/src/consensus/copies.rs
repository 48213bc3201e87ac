//! What backups and the archive read from a running server.

use std::sync::Arc;

use super::Consensus;
use crate::raft::applier::Applier;
use crate::raft::disk_pressure::snapshot_bytes_max;
use crate::raft::snapshot_io;
use crate::replica::outbox::OutOfService;
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotStore;

/// A view of the applied state, which later entries do not change.
pub(crate) struct Current {
    pub(crate) state: snapshot_io::Source,
    /// About the size of its snapshot.
    pub(crate) bytes: u64,
}

impl Consensus {
    /// Fails with the reason why this server's state must not be copied now.
    pub(crate) async fn current_state(&self) -> Result<Current, &'static str> {
        let state = self.raft.with_state_machine(|applier: &mut Applier| {
            let source = applier.snapshot_source();
            Box::pin(async move { source })
        });
        let state = state.await.map_err(|_| "the server is stopping")?;
        if self.members.out_of_service() == Some(OutOfService::Differs) {
            return Err("this server's state differs from that of the majority");
        }
        let bytes = self.replica.inspect(snapshot_bytes_max);
        Ok(Current { state, bytes })
    }

    /// All entries up to this one are committed.
    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.raft.applied_index()
    }

    pub(crate) fn files(&self) -> (Arc<Log>, SnapshotStore) {
        (Arc::clone(&self.log), self.snapshots.clone())
    }
}
