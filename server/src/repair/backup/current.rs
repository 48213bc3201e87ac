//! Backups of the current state only: a new snapshot and an empty log, so that overwritten and deleted data is left out.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::save::SaveError;
use super::source::Source;
use crate::consensus::Consensus;
use crate::raft::applier::Applier;
use crate::raft::disk_pressure::snapshot_bytes_max;
use crate::raft::log_store::to_entry_id;
use crate::raft::snapshot_io;
use crate::repair::bootstrap as files;
use crate::repair::bootstrap::{RecoveredData, RenewError};
use crate::repair::offline::Folders;
use crate::replica::Replica;
use crate::replica::outbox::OutOfService;
use crate::storage::file::Disk;
use crate::storage::log::LogOptions;
use crate::storage::memory::MemoryDisk;
use crate::storage::{DataDir, StorageError};

/// The log of such a backup is never written to.
const SEGMENT_BYTES: u64 = 64 << 10;

/// A view of a running server's applied state, which later entries do not change.
pub(crate) struct Current {
    state: snapshot_io::Source,
    replica: Arc<Replica>,
    /// About the size of its snapshot.
    pub(crate) bytes: u64,
}

impl Current {
    /// Fails with the reason why the server's state must not be copied now.
    pub(crate) async fn of(consensus: &Consensus) -> Result<Self, &'static str> {
        let state = consensus.raft.with_state_machine(|applier: &mut Applier| {
            let source = applier.snapshot_source();
            Box::pin(async move { source })
        });
        let state = state.await.map_err(|_| "the server is stopping")?;
        if consensus.readiness.out_of_service() == Some(OutOfService::Differs) {
            return Err("this server's state differs from that of the majority");
        }
        let bytes = consensus.replica.inspect(snapshot_bytes_max);
        let replica = Arc::clone(&consensus.replica);
        Ok(Self {
            state,
            replica,
            bytes,
        })
    }
}

impl Source {
    /// Replays these files, and returns a source that has only the resulting state. The state and its snapshot are in memory.
    ///
    /// # Errors
    ///
    /// [`SaveError`]: an entry cannot be applied, or a file is damaged.
    pub fn without_history(self) -> Result<Self, SaveError> {
        let folders = self.folders()?;
        let recovered = RecoveredData::read(&folders).map_err(|error| match error {
            RenewError::Storage(error) => error,
            error => StorageError::damaged(folders.data(), 0, error.to_string()),
        })?;
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        Self::of_state(
            &recovered.into_snapshot(),
            &folders,
            &disk,
            Path::new("/backup"),
            &|| false,
        )
    }

    /// Like [`Source::of_state`] in the server's own data directory, where as much space again must stay free.
    pub(crate) fn of_current(
        current: &Current,
        folders: &Folders,
        disk: &Arc<dyn Disk>,
        name: &str,
    ) -> Result<Self, SaveError> {
        let (folder, needed) = (folders.data().to_owned(), current.bytes);
        let is_abandoned = || current.replica.affordable.abandons_snapshot.load(Relaxed);
        match disk.room(&folder).map(|room| room.free) {
            Some(free) if free < needed.saturating_mul(2) => Err(SaveError::NoRoom {
                folder,
                needed,
                free,
                is_with_data: true,
            }),
            _ => Self::of_state(
                &current.state,
                folders,
                disk,
                &folder.join(name),
                &is_abandoned,
            ),
        }
    }

    /// Writes a snapshot of the server that owns `folders` to the directory `scratch`, which is removed again. The files stay
    /// open.
    fn of_state(
        state: &snapshot_io::Source,
        folders: &Folders,
        disk: &Arc<dyn Disk>,
        scratch: &Path,
        is_abandoned: &dyn Fn() -> bool,
    ) -> Result<Self, SaveError> {
        let data_dir = folders.data().to_owned();
        let known = folders.identity().zip(state.last_applied.map(to_entry_id));
        let Some((identity, last)) = known.filter(|_| !folders.is_joining().unwrap_or(false))
        else {
            return Err(SaveError::Joining { data_dir });
        };
        // A process that was killed may have left one.
        remove(&**disk, scratch)?;
        let written = DataDir::open_on(Arc::clone(disk), scratch, scratch).and_then(|mut dir| {
            dir.set_continued(folders.continued());
            let options = LogOptions {
                segment_bytes: SEGMENT_BYTES,
                ..LogOptions::default()
            };
            dir.initialize_after(identity, &options, last, |store| {
                files::write_snapshot(store, last, &state.view, &state.membership, is_abandoned)
                    .map(drop)
            })?;
            Folders::of(&dir)
        });
        let source = written
            .map_err(SaveError::from)
            .and_then(|written| Self::open(&written));
        remove(&**disk, scratch)?;
        let mut source = source?;
        for file in &mut source.files {
            file.path = data_dir.join(file.name());
        }
        Ok(source)
    }
}

fn remove(disk: &dyn Disk, folder: &Path) -> Result<(), StorageError> {
    let removed = disk.list(folder).and_then(|names| {
        names
            .iter()
            .try_for_each(|name| disk.remove(&folder.join(name)))?;
        disk.remove_folder(folder)
    });
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::io("delete", folder, error))
        }
        _ => Ok(()),
    }
}
