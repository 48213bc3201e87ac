//! Copies a running server's committed entries and snapshots to its archive, and deletes what has aged out there.
//!
//! Each round compares the archive with the server's own log and adds what is missing, so a restart, a failed round and a
//! second server in the same directory need no special case. The server never waits for its archive: if it purges entries
//! that nobody has archived, the next round reports the gap and continues from a later snapshot.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::archive::{self, Listing};
use super::chunk::{self, Chunk};
use super::timeline::time_of;
use crate::consensus::Consensus;
use crate::metrics::Metrics;
use crate::storage::file::sync_name;
use crate::storage::log::Log;
use crate::storage::snapshots::{self, SnapshotFile, SnapshotStore};
use crate::storage::{Identity, StorageError};
use crate::system::tasks;

/// A round that takes this long counts as an error, because a mount that hangs never reports one.
const OVERDUE: Duration = Duration::from_secs(300);
const CHUNK_BYTES: usize = 8 << 20;
/// A snapshot is archived this often, which bounds the replay for one moment.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug)]
pub(crate) struct Archiver {
    root: PathBuf,
    folder: PathBuf,
    identity: Identity,
    retention: Duration,
    /// As of the last round that could read the directory.
    listing: Listing,
}

impl Archiver {
    pub(crate) fn new(root: &Path, identity: Identity, retention: Duration) -> Self {
        Self {
            root: root.to_owned(),
            folder: archive::folder_of(root, identity.cluster),
            identity,
            retention,
            listing: Listing::default(),
        }
    }

    /// Runs a round at each interval, until the future is dropped.
    pub(crate) async fn run(
        mut self,
        consensus: Arc<Consensus>,
        metrics: Arc<Metrics>,
        interval: Duration,
    ) {
        let mut has_failed = false;
        loop {
            if let Some(applied) = consensus.applied_index() {
                let (log, snapshots) = consensus.files();
                let round = tasks::blocking(move || {
                    let done = self.round(&log, &snapshots, applied);
                    (self.gaps(&log), done, self)
                });
                let mut round = std::pin::pin!(round);
                let ended = loop {
                    if let Ok(ended) = tokio::time::timeout(OVERDUE, &mut round).await {
                        break ended;
                    }
                    metrics.archive_errors.fetch_add(1, Relaxed);
                    tracing::error!(
                        error = "the disk is very slow or hangs",
                        "cannot write to quorate.archiveDir"
                    );
                };
                let Ok((gaps, done, archiver)) = ended else {
                    return;
                };
                self = archiver;
                if std::mem::replace(&mut has_failed, done.is_err()) && done.is_ok() {
                    tracing::info!("the archive is being written again");
                }
                if let Err(error) = done {
                    metrics.archive_errors.fetch_add(1, Relaxed);
                    // The advice of a storage error is for the server's own files.
                    let error = match error {
                        StorageError::Io {
                            operation,
                            path,
                            source,
                        } => format!("cannot {operation} {}: {source}", path.display()),
                        error => error.to_string(),
                    };
                    tracing::error!(error, "cannot write to quorate.archiveDir");
                }
                if metrics.archive_gaps.swap(gaps, Relaxed) < gaps {
                    tracing::error!(archive = %self.folder.display(), "the archive has a gap: this server has purged log \
                        entries that are not archived; raise quorate.historyHours to bridge longer outages");
                }
            }
            tokio::time::sleep(interval).await;
        }
    }

    /// Counts the gaps that this server can no longer fill.
    pub(super) fn gaps(&self, log: &Log) -> u64 {
        self.listing
            .gaps(log.state().purged.map_or(0, |it| it.index))
    }

    /// Archives everything up to the entry `applied`.
    pub(super) fn round(
        &mut self,
        log: &Log,
        store: &SnapshotStore,
        applied: u64,
    ) -> Result<(), StorageError> {
        // Not the root, whose absence may mean that a disk is not mounted.
        match DirBuilder::new().mode(0o700).create(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created
                .and_then(|()| sync_name(&self.folder))
                .map_err(StorageError::during("create a directory in", &self.root))?,
        }
        self.listing = Listing::read(&self.folder)?;
        // First, because it may free the space that the rest needs.
        self.prune()?;
        let purged = log.state().purged.map_or(0, |it| it.index);
        let own = store.list()?.into_iter().flatten();
        let own = own.filter_map(|file| Some((file.info().last?.index, file)));
        let own: Vec<_> = own
            .filter(|(index, _)| (purged..=applied).contains(index))
            .collect();
        let is_anchored = |index: &u64| self.listing.reach(*index) >= purged;
        if !self.listing.snapshots.iter().any(is_anchored)
            && let Some((index, oldest)) = own.last()
        {
            self.add_snapshot(store, *index, oldest)?;
        }
        let Some(oldest) = self.listing.snapshots.first() else {
            return Ok(());
        };
        let mut reach = self.listing.reach(purged.max(*oldest));
        while reach < applied {
            let entries = log.find(reach + 1, applied + 1, CHUNK_BYTES).read()?;
            // Otherwise they were purged meanwhile, which the next round sees.
            let Some((first, last)) = entries
                .first()
                .zip(entries.last())
                .filter(|it| it.0.id.index == reach + 1)
            else {
                return Ok(());
            };
            let chunk = Chunk {
                first: first.id.index,
                last: last.id.index,
                newest_ms: entries.iter().filter_map(time_of).max().unwrap_or(0),
            };
            let bytes = chunk::encode(self.identity.cluster, entries);
            self.write(&chunk.path(&self.folder), |file| file.write_all(&bytes))?;
            let at = self.listing.chunks.partition_point(|it| *it < chunk);
            self.listing.chunks.insert(at, chunk);
            reach = self.listing.reach(chunk.last);
        }
        let due = SNAPSHOT_INTERVAL.min(self.retention);
        match own.first().zip(self.listing.snapshots.last()) {
            Some(((index, newest), archived)) if index > archived && self.age(*archived) >= due => {
                self.add_snapshot(store, *index, newest)
            }
            _ => Ok(()),
        }
    }

    fn add_snapshot(
        &mut self,
        store: &SnapshotStore,
        index: u64,
        snapshot: &SnapshotFile,
    ) -> Result<(), StorageError> {
        store.verify(snapshot)?;
        self.write(&self.folder.join(snapshots::name_upto(index)), |file| {
            let (mut piece, mut offset) = (vec![0; 1 << 20], 0);
            loop {
                let read = snapshot.read_at(&mut piece, offset)?;
                if read == 0 {
                    return Ok(());
                }
                file.write_all(&piece[..read])?;
                offset += read as u64;
            }
        })?;
        let at = self.listing.snapshots.partition_point(|it| *it < index);
        self.listing.snapshots.insert(at, index);
        Ok(())
    }

    /// A file gets its name only once it is complete and durable.
    fn write(
        &self,
        path: &Path,
        fill: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> Result<(), StorageError> {
        let temporary = self
            .folder
            .join(format!("server-{}.tmp", self.identity.server));
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        let written = options.open(&temporary).and_then(|mut file| {
            fill(&mut file)?;
            file.sync_all()?;
            fs::rename(&temporary, path)?;
            sync_name(path)
        });
        written.map_err(|error| {
            fs::remove_file(&temporary).ok();
            StorageError::io("write", path, error)
        })
    }

    /// How long ago a snapshot was archived; zero if that is not known.
    fn age(&self, index: u64) -> Duration {
        snapshots::age(&self.folder.join(snapshots::name_upto(index))).unwrap_or_default()
    }

    /// Keeps the newest snapshot that is older than the retention, and everything after it.
    fn prune(&mut self) -> Result<(), StorageError> {
        let old = self
            .listing
            .snapshots
            .iter()
            .take_while(|it| self.age(**it) >= self.retention);
        let Some(kept) = old.last().copied() else {
            return Ok(());
        };
        let snapshots = self.listing.snapshots.extract_if(.., |index| *index < kept);
        let snapshots = snapshots.map(|index| self.folder.join(snapshots::name_upto(index)));
        let chunks = self
            .listing
            .chunks
            .extract_if(.., |chunk| chunk.last <= kept);
        for path in snapshots.chain(chunks.map(|chunk| chunk.path(&self.folder))) {
            match fs::remove_file(&path) {
                // Another server may have been faster.
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(StorageError::io("delete", &path, error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
