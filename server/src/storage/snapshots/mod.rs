//! Snapshot files. They are written once, verified before use, and removed only when newer ones
//! exist.
//!
//! A snapshot is written under a temporary name, synced, read back from the disk and then renamed.
//! The directory is synced last. A file with a snapshot's name was therefore once complete. If it
//! is empty, truncated or modified, the damage is reported with its offset, and the file is neither
//! ignored nor removed. See `format` for the layout. The contents and the membership are opaque
//! here.

mod format;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::StorageError;
use super::file::{Disk, File, write_all_at};
use super::log::{EntryId, RESERVE_FILE};
pub(crate) use format::SnapshotReader;
pub(crate) use format::check_blocks;
use format::{BlockWriter, Summary};

const PREFIX: &str = "snapshot-";
const SUFFIX: &str = ".snap";
const TEMPORARY_SUFFIX: &str = ".snap.tmp";
/// Bytes to write between two syncs. On a shared disk, the log's own sync waits for all of them: 16 ms at 125 MiB/s.
pub(crate) const BYTES_PER_SYNC: u64 = 2 << 20;
/// The sync interval for a snapshot from another server. The log is idle until the snapshot has
/// arrived, so this only limits the dirty pages.
const RECEIVED_BYTES_PER_SYNC: u64 = 32 << 20;

/// The entries that a snapshot covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The last entry covered.
    pub last: Option<EntryId>,
    /// The membership at that point, encoded by the caller.
    pub membership: Vec<u8>,
}

/// The snapshots in a directory. Clones share their state.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    cluster: u64,
    /// For unique temporary names.
    next_temporary: Arc<AtomicU64>,
    /// Snapshots that this process has read completely.
    verified: Arc<Mutex<BTreeSet<PathBuf>>>,
    /// `quorate.historyHours`.
    retention: Duration,
}

/// A finished snapshot. It can still be read after it was purged.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    path: PathBuf,
    file: Arc<dyn File>,
    cluster: u64,
    info: SnapshotInfo,
    length: u64,
}

impl SnapshotStore {
    /// Opens the snapshots in `folder` and removes incomplete ones.
    pub fn open(
        disk: Arc<dyn Disk>,
        folder: &Path,
        cluster: u64,
    ) -> Result<SnapshotStore, StorageError> {
        for name in disk
            .list(folder)
            .map_err(StorageError::during("list", folder))?
        {
            if is_temporary(&name) && name != RESERVE_FILE {
                super::log::remove_if_there(&*disk, &folder.join(name))?;
            }
        }
        Ok(SnapshotStore {
            disk,
            folder: folder.to_owned(),
            cluster,
            next_temporary: Arc::default(),
            verified: Arc::default(),
            retention: Duration::ZERO,
        })
    }

    /// Sets how far back the history should reach; see [`SnapshotStore::retained`].
    pub(crate) fn set_retention(&mut self, retention: Duration) {
        self.retention = retention;
    }

    /// The number of snapshots that retention requires: all within the period, plus the one before.
    pub(crate) fn retained(&self) -> Result<usize, StorageError> {
        if self.retention.is_zero() {
            return Ok(0);
        }
        let is_young =
            |file: &SnapshotFile| age(&file.path).is_some_and(|age| age < self.retention);
        Ok(self
            .list()?
            .into_iter()
            .flatten()
            .take_while(is_young)
            .count()
            + 1)
    }

    /// Starts a snapshot, which is valid once [`SnapshotWriter::finish`] has returned.
    pub fn begin(&self, info: SnapshotInfo) -> Result<SnapshotWriter, StorageError> {
        let mut temporary = self.temporary()?;
        let (blocks, header) = BlockWriter::new(self.cluster, &info)?;
        temporary.write(&header)?;
        Ok(SnapshotWriter {
            temporary,
            blocks,
            info,
            failed: None,
        })
    }

    /// Starts a copy of another server's snapshot file.
    pub fn receive(&self) -> Result<SnapshotReceiver, StorageError> {
        let mut temporary = self.temporary()?;
        temporary.bytes_per_sync = RECEIVED_BYTES_PER_SYNC;
        Ok(SnapshotReceiver { temporary })
    }

    /// Copies a snapshot of the same ensemble into this store.
    pub(crate) fn copy(&self, from: &SnapshotFile) -> Result<SnapshotFile, StorageError> {
        let mut receiver = self.receive()?;
        let (mut bytes, mut offset) = (vec![0; 256 << 10], 0);
        while let length @ 1.. = from.read_at(&mut bytes, offset)? {
            receiver.write(&bytes[..length])?;
            offset += length as u64;
        }
        receiver.finish()
    }

    /// The snapshot directory.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// All snapshots, the newest first, or the error for one whose header cannot be read.
    pub fn list(&self) -> Result<Vec<Result<SnapshotFile, StorageError>>, StorageError> {
        let names = self.disk.list(&self.folder);
        let mut names = names.map_err(StorageError::during("list", &self.folder))?;
        names.retain(|name| is_snapshot(name));
        names.sort_unstable_by(|first, second| second.cmp(first));
        let open = |name| match self.open_file(self.folder.join(name)) {
            // This error does not mean that the file is damaged.
            Err(error) if error.is_out_of_descriptors() => Err(error),
            opened => Ok(opened),
        };
        names.iter().map(open).collect()
    }

    /// The newest snapshot, after a complete check. If it is damaged, an older one is used only if
    /// the log continues from there, which `covered` decides (`None`: from the very beginning).
    /// Otherwise the damage is the error.
    pub(crate) fn open_latest(
        &self,
        covered: impl Fn(Option<EntryId>) -> bool,
    ) -> Result<Option<SnapshotFile>, StorageError> {
        let mut damage = None;
        for candidate in self.list()? {
            let checked = candidate.and_then(|snapshot| {
                self.verify(&snapshot)?;
                Ok(snapshot)
            });
            match checked {
                Ok(snapshot) if damage.is_none() || covered(snapshot.info.last) => {
                    return Ok(Some(snapshot));
                }
                Ok(_) => {}
                Err(error @ StorageError::Damaged { .. }) => {
                    tracing::error!(%error, "skipping an unusable snapshot");
                    damage = damage.or(Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        match damage {
            Some(error) if !covered(None) => Err(error),
            _ => Ok(None),
        }
    }

    /// The newest snapshot that this process has written or read completely.
    pub(crate) fn newest_verified(&self) -> Result<Option<SnapshotFile>, StorageError> {
        self.newest_verified_up_to(u64::MAX)
    }

    /// The newest verified snapshot that covers no entry beyond `index`.
    pub(crate) fn newest_verified_up_to(
        &self,
        index: u64,
    ) -> Result<Option<SnapshotFile>, StorageError> {
        for snapshot in self.list()?.into_iter().filter_map(Result::ok) {
            if snapshot.info.last.is_none_or(|last| last.index <= index)
                && self.verified.lock().contains(&snapshot.path)
            {
                return Ok(Some(snapshot));
            }
        }
        Ok(None)
    }

    /// Reads a whole snapshot and checks every checksum.
    pub fn verify(&self, snapshot: &SnapshotFile) -> Result<(), StorageError> {
        check_blocks(snapshot)?;
        self.verified.lock().insert(snapshot.path.clone());
        Ok(())
    }

    /// Verifies the newest snapshot, then removes all but the newest `keep` (at least one). Returns
    /// the last entry that the oldest remaining snapshot covers: the log must be kept from there
    /// on.
    pub fn purge(&self, keep: usize) -> Result<Option<EntryId>, StorageError> {
        let all = self.list()?;
        if let Some(newest) = all.first() {
            let newest = newest.as_ref().map_err(StorageError::clone)?;
            if !self.verified.lock().contains(&newest.path) {
                self.verify(newest)?;
            }
        }
        let whole: Vec<SnapshotFile> = all.into_iter().filter_map(Result::ok).collect();
        let (kept, purged) = whole.split_at(keep.max(1).min(whole.len()));
        self.remove_all(purged)?;
        Ok(kept.last().and_then(|snapshot| snapshot.info.last))
    }

    /// Durably removes these snapshots. The caller knows that a newer one is intact.
    pub(super) fn remove_all(&self, snapshots: &[SnapshotFile]) -> Result<(), StorageError> {
        for snapshot in snapshots {
            self.remove(&snapshot.path)?;
        }
        if !snapshots.is_empty() {
            let synced = self.disk.sync_folder(&self.folder);
            synced.map_err(StorageError::during("sync", &self.folder))?;
        }
        Ok(())
    }

    /// Removes the snapshot up to `index`. The caller knows that the log and the other snapshots make up for it.
    pub(crate) fn remove_at(&self, index: u64) -> Result<(), StorageError> {
        self.remove(&self.folder.join(name_upto(index)))
    }

    fn remove(&self, path: &Path) -> Result<(), StorageError> {
        super::log::remove_if_there(&*self.disk, path)?;
        self.verified.lock().remove(path);
        Ok(())
    }

    fn temporary(&self) -> Result<Temporary, StorageError> {
        let number = self.next_temporary.fetch_add(1, Ordering::Relaxed);
        let path = self
            .folder
            .join(format!("{PREFIX}{number}{TEMPORARY_SUFFIX}"));
        let file = self
            .disk
            .create(&path)
            .map_err(StorageError::during("create", &path))?;
        Ok(Temporary {
            store: self.clone(),
            path,
            file,
            length: 0,
            unsynced: 0,
            bytes_per_sync: BYTES_PER_SYNC,
            done: false,
        })
    }

    pub(crate) fn open_file(&self, path: PathBuf) -> Result<SnapshotFile, StorageError> {
        let file = self
            .disk
            .open(&path)
            .map_err(StorageError::during("open", &path))?;
        SnapshotFile::open(path, file, self.cluster)
    }
}

/// Finds the first snapshot with data in a directory without an identity. A snapshot that covers
/// only entry 0 does not count, because an interrupted initialization may leave one.
pub(crate) fn first_with_contents(
    disk: &dyn Disk,
    folder: &Path,
) -> Result<Option<PathBuf>, StorageError> {
    let names = disk.list(folder);
    let names = names.map_err(StorageError::during("list", folder))?;
    let mut names = names.iter().filter(|name| is_snapshot(name));
    let found = names.find(|name| **name != name_upto(0));
    Ok(found.map(|name| folder.join(name)))
}

/// Removes the snapshot that covers only entry 0, if there is one.
pub(crate) fn remove_first(disk: &dyn Disk, folder: &Path) -> Result<(), StorageError> {
    super::log::remove_if_there(disk, &folder.join(name_upto(0)))?;
    disk.sync_folder(folder)
        .map_err(StorageError::during("sync", folder))
}

/// The file name of a snapshot up to `index`. The width is fixed, so that names sort like indexes.
pub(crate) fn name_upto(index: u64) -> String {
    format!("{PREFIX}{index:020}{SUFFIX}")
}

/// The inverse of [`name_upto`].
pub(crate) fn index_of(file_name: &str) -> Option<u64> {
    let index = file_name
        .strip_prefix(PREFIX)?
        .strip_suffix(SUFFIX)?
        .parse()
        .ok()?;
    (name_upto(index) == file_name).then_some(index)
}

/// The time since a file on the real file system was modified. A future time counts as now.
pub(crate) fn age(path: &Path) -> Option<Duration> {
    let written = std::fs::metadata(path).ok()?.modified().ok()?;
    Some(written.elapsed().unwrap_or_default())
}

fn is_snapshot(file_name: &str) -> bool {
    file_name.starts_with(PREFIX) && file_name.ends_with(SUFFIX)
}

fn is_temporary(file_name: &str) -> bool {
    file_name.starts_with(PREFIX) && file_name.ends_with(TEMPORARY_SUFFIX)
}

/// Whether this is the name of a snapshot, complete or not.
pub(crate) fn is_file_of_snapshots(file_name: &str) -> bool {
    is_snapshot(file_name) || is_temporary(file_name)
}

impl SnapshotFile {
    fn open(
        path: PathBuf,
        file: Arc<dyn File>,
        cluster: u64,
    ) -> Result<SnapshotFile, StorageError> {
        let length = file.length().map_err(StorageError::during("read", &path))?;
        let (info, _) = format::read_header(&*file, &path, length, cluster)?;
        Ok(SnapshotFile {
            path,
            file,
            cluster,
            info,
            length,
        })
    }

    /// The entries that the snapshot covers.
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// The file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The open file, which stays readable after it is unlinked.
    pub(crate) fn file(&self) -> Arc<dyn File> {
        Arc::clone(&self.file)
    }

    /// The file's length, which a receiver has to write as well.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Reads the contents. Every block is checked before any of its bytes is returned.
    pub fn read(&self) -> Result<SnapshotReader, StorageError> {
        SnapshotReader::new(self)
    }

    /// Reads the raw file, to send it to another server. Returns 0 at the end of the file.
    pub fn read_at(&self, bytes: &mut [u8], offset: u64) -> Result<usize, StorageError> {
        loop {
            match self.file.read_some_at(bytes, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read.map_err(StorageError::during("read", &self.path)),
            }
        }
    }
}

/// A file with a temporary name, removed unless it is finished.
#[derive(Debug)]
struct Temporary {
    store: SnapshotStore,
    path: PathBuf,
    file: Arc<dyn File>,
    length: u64,
    unsynced: u64,
    bytes_per_sync: u64,
    done: bool,
}

impl Temporary {
    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let written = write_all_at(&*self.file, bytes, self.length);
        written.map_err(StorageError::during("write", &self.path))?;
        self.length += bytes.len() as u64;
        self.unsynced += bytes.len() as u64;
        if self.unsynced >= self.bytes_per_sync {
            self.file
                .sync_data()
                .map_err(StorageError::during("sync", &self.path))?;
            self.unsynced = 0;
        }
        Ok(())
    }

    /// Syncs, reads back, renames, and syncs the directory, in this order. Stops at the first
    /// failure.
    fn finish(mut self, expected: Option<Summary>) -> Result<SnapshotFile, StorageError> {
        let synced = self.file.sync_all();
        synced.map_err(StorageError::during("sync", &self.path))?;
        // Some file systems do not support this. Then the cache is read back.
        self.file.forget_cached().ok();
        let store = self.store.clone();
        let written = SnapshotFile::open(self.path.clone(), self.file.clone(), store.cluster)?;
        let mut reader = written.read()?;
        reader.skip_to_end()?;
        if expected.is_some_and(|expected| expected != reader.summary()) {
            let what = "the data read back differs from the data written";
            return Err(StorageError::damaged(&self.path, 0, what));
        }
        let index = written.info.last.map_or(0, |last| last.index);
        let path = store.folder.join(name_upto(index));
        let renamed = store.disk.rename(&self.path, &path);
        renamed.map_err(StorageError::during("rename", &self.path))?;
        self.done = true;
        let synced = store.disk.sync_folder(&store.folder);
        synced.map_err(StorageError::during("sync", &store.folder))?;
        store.verified.lock().insert(path.clone());
        Ok(SnapshotFile { path, ..written })
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.done
            && let Err(error) = self.store.disk.remove(&self.path)
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove a temporary file");
        }
    }
}

/// Writes the contents of a snapshot, in pieces of any size.
#[derive(Debug)]
pub struct SnapshotWriter {
    temporary: Temporary,
    blocks: BlockWriter,
    info: SnapshotInfo,
    /// After a failure nothing more is accepted, as the file would have a gap.
    failed: Option<StorageError>,
}

impl SnapshotWriter {
    /// The entries that the snapshot will cover.
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// The disk's error, if there was one.
    pub fn failure(&self) -> Option<&StorageError> {
        self.failed.as_ref()
    }

    /// Makes the snapshot durable, reads it back, and gives it its name.
    pub fn finish(mut self) -> Result<SnapshotFile, StorageError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let temporary = &mut self.temporary;
        let summary = self.blocks.finish(|bytes| temporary.write(bytes))?;
        self.temporary.finish(Some(summary))
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(error) = &self.failed {
            return Err(error.clone().into());
        }
        let temporary = &mut self.temporary;
        match self.blocks.write(bytes, |block| temporary.write(block)) {
            Ok(()) => Ok(bytes.len()),
            Err(error) => {
                self.failed = Some(error.clone());
                Err(error.into())
            }
        }
    }

    /// Does nothing: full blocks are written, and everything is made durable at the end.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Receives another server's snapshot file.
#[derive(Debug)]
pub struct SnapshotReceiver {
    temporary: Temporary,
}

impl SnapshotReceiver {
    /// Adds the next bytes of the file.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.temporary.write(bytes)
    }

    /// Checks the whole file, makes it durable and gives it its name.
    pub fn finish(self) -> Result<SnapshotFile, StorageError> {
        self.temporary.finish(None)
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        Ok(self.read_some(bytes)?)
    }
}
