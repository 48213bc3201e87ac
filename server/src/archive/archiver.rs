//! Copies a running server's committed entries and snapshots to its archive, and deletes what has aged out there.
//!
//! Each round compares the archive with the server's own log and adds what is missing, so a restart, a failed round and a
//! second server in the same directory need no special case. The server never waits for its archive: if it purges entries
//! that nobody has archived, the next round reports the gap and continues from a later snapshot. On a nearly full disk,
//! the oldest part of the archive makes room for the newest.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::space::Sizes;
use crate::repair::history::archive::{self, Listing};
use crate::repair::history::chunk::{self, Chunk};
use crate::repair::history::timeline::time_of;
use crate::repair::offline::Folders;
use crate::replica::Replica;
use crate::storage::file::sync_name;
use crate::storage::log::Log;
use crate::storage::retention::Remainder;
use crate::storage::snapshots::{self, SnapshotFile, SnapshotStore};
use crate::storage::{Identity, StorageError};
use crate::system::ownership;

const CHUNK_BYTES: usize = 8 << 20;
/// A snapshot is archived at least this often, which bounds the replay for one moment.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// What the archive's disk offers.
#[derive(Clone, Copy)]
pub(crate) struct Space<'a> {
    /// Measures the free bytes at a path.
    pub(crate) free: &'a dyn Fn(&Path) -> Option<u64>,
    /// The bytes that the server needs to be free on this disk; 0 if its own files are elsewhere.
    pub(crate) headroom: u64,
}

/// The archive leaves this multiple of the headroom free, so that it shrinks before the server's own history does.
pub(crate) const HEADROOM_FACTOR: u64 = 2;
/// File systems need space for metadata, and servers that share the archive write concurrently.
const SLACK_BYTES: u64 = 64 << 10;

#[derive(Debug)]
pub(crate) struct Archiver {
    root: PathBuf,
    folder: PathBuf,
    identity: Identity,
    retention: Duration,
    /// As of the last round that could read the directory.
    listing: Listing,
    sizes: Sizes,
    /// The newest chunk that was found complete, and its length then.
    checked_chunk: Option<(Chunk, u64)>,
    /// The same for the newest snapshot.
    checked_snapshot: Option<(u64, u64)>,
    /// What was left when the archive last shrank for lack of space.
    pub(crate) shortened: Option<Remainder>,
    /// The server whose free memory limits a chunk.
    pub(crate) replica: Option<Arc<Replica>>,
}

impl Archiver {
    pub(crate) fn new(root: &Path, identity: Identity, retention: Duration) -> Self {
        Self {
            root: root.to_owned(),
            folder: archive::folder_of(root, identity.cluster),
            identity,
            retention,
            listing: Listing::default(),
            sizes: Sizes::default(),
            checked_chunk: None,
            checked_snapshot: None,
            shortened: None,
            replica: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listing.snapshots.is_empty()
    }

    /// Counts the gaps that this server can no longer fill.
    pub(crate) fn gaps(&self, log: &Log) -> u64 {
        self.listing
            .gaps(log.state().purged.map_or(0, |it| it.index))
    }

    /// Archives everything up to the entry `applied`.
    pub(crate) fn round(
        &mut self,
        log: &Log,
        store: &SnapshotStore,
        applied: u64,
        space: Space<'_>,
    ) -> Result<(), StorageError> {
        // Not the root, whose absence may mean that a disk is not mounted.
        match ownership::create_directory(&self.folder, 0o700) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created
                .and_then(|()| sync_name(&self.folder))
                .map_err(StorageError::during("create a directory in", &self.root))?,
        }
        self.listing = Listing::read(&self.folder)?;
        self.set_aside_torn_chunks()?;
        self.set_aside_torn_snapshots()?;
        // First, because it may free the space that the rest needs.
        self.prune()?;
        self.yield_space(space)?;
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
            self.add_snapshot(store, *index, oldest, space)?;
        }
        let Some(oldest) = self.listing.snapshots.first() else {
            return Ok(());
        };
        let mut reach = self.listing.reach(purged.max(*oldest));
        while reach < applied {
            let affordable = |it: &Arc<Replica>| it.affordable.appended_bytes.load(Relaxed);
            let bytes_max = self.replica.as_ref().map_or(usize::MAX, affordable);
            let selection = log.find(reach + 1, applied + 1, bytes_max.min(CHUNK_BYTES));
            let entries = selection.read()?;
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
            self.make_room(bytes.len() as u64, false, space)?;
            self.write(&chunk.path(&self.folder), |file| file.write_all(&bytes))?;
            let at = self.listing.chunks.partition_point(|it| *it < chunk);
            self.listing.chunks.insert(at, chunk);
            self.checked_chunk = Some((chunk, bytes.len() as u64));
            reach = self.listing.reach(chunk.last);
            if let Some((index, file)) = own.iter().find(|(index, _)| *index <= reach)
                && self.measure().is_snapshot_due(*index, file.length())
            {
                self.add_snapshot(store, *index, file, space)?;
            }
        }
        let due = SNAPSHOT_INTERVAL.min(self.retention);
        match own.first().zip(self.listing.snapshots.last()) {
            Some(((index, newest), archived)) if index > archived && self.age(*archived) >= due => {
                self.add_snapshot(store, *index, newest, space)
            }
            _ => Ok(()),
        }
    }

    fn add_snapshot(
        &mut self,
        store: &SnapshotStore,
        index: u64,
        snapshot: &SnapshotFile,
        space: Space<'_>,
    ) -> Result<(), StorageError> {
        store.verify(snapshot)?;
        self.make_room(snapshot.length(), true, space)?;
        self.write(&self.snapshot_path(index), |file| {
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

    /// Renames the newest chunks while they are torn, so that they are archived again or count as a gap. Some network file
    /// systems, and copies of an archive, leave such a file.
    fn set_aside_torn_chunks(&mut self) -> Result<(), StorageError> {
        while let Some(last) = self.listing.chunks.last().copied() {
            let path = last.path(&self.folder);
            let found = Some((last, length_of(&path)));
            if self.checked_chunk == found || !last.is_torn(&self.folder) {
                self.checked_chunk = found;
                break;
            }
            set_aside(&path)?;
            self.listing.chunks.pop();
            self.sizes.chunks.remove(&last);
        }
        Ok(())
    }

    /// Does the same for the newest snapshots. If any snapshot connects to the server's log, the newest one does.
    fn set_aside_torn_snapshots(&mut self) -> Result<(), StorageError> {
        while let Some(last) = self.listing.snapshots.last().copied() {
            let found = Some((last, length_of(&self.snapshot_path(last))));
            if self.checked_snapshot == found {
                break;
            }
            match self.verify_snapshot(last) {
                Ok(()) => self.checked_snapshot = found,
                Err(StorageError::Damaged { .. }) => self.set_aside_snapshot(last)?,
                // This says nothing about its contents, so the next round tries again.
                Err(error) => {
                    tracing::warn!(%error, "cannot verify the newest snapshot of the archive");
                    break;
                }
            }
        }
        Ok(())
    }

    fn snapshot_path(&self, index: u64) -> PathBuf {
        self.folder.join(snapshots::name_upto(index))
    }

    fn verify_snapshot(&self, index: u64) -> Result<(), StorageError> {
        let store = Folders::snapshots_in(&self.folder, self.identity.cluster)?;
        store.verify(&store.open_file(self.snapshot_path(index))?)
    }

    fn set_aside_snapshot(&mut self, index: u64) -> Result<(), StorageError> {
        set_aside(&self.snapshot_path(index))?;
        self.listing.snapshots.retain(|it| *it != index);
        self.sizes.snapshots.remove(&index);
        Ok(())
    }

    /// Returns the lengths of the listed files. Files never change, so each is measured once.
    fn measure(&mut self) -> &Sizes {
        let (sizes, listing, folder) = (&mut self.sizes, &self.listing, &self.folder);
        let Sizes { snapshots, chunks } = sizes;
        snapshots.retain(|index, _| listing.snapshots.binary_search(index).is_ok());
        chunks.retain(|chunk, _| listing.chunks.binary_search(chunk).is_ok());
        for index in &listing.snapshots {
            let measure = || length_of(&folder.join(snapshots::name_upto(*index)));
            snapshots.entry(*index).or_insert_with(measure);
        }
        for chunk in &listing.chunks {
            let measure = || length_of(&chunk.path(folder));
            chunks.entry(*chunk).or_insert_with(measure);
        }
        &self.sizes
    }

    fn missing_bytes(&self, wanted: u64, space: Space<'_>) -> u64 {
        (space.free)(&self.folder).map_or(0, |free| wanted.saturating_sub(free))
    }

    /// Shrinks an archive on the server's own disk. The newest snapshot and its entries go only if the server needs their space.
    fn yield_space(&mut self, space: Space<'_>) -> Result<(), StorageError> {
        let wanted = self.missing_bytes(space.headroom * HEADROOM_FACTOR, space);
        let needed = self.missing_bytes(space.headroom, space);
        let Some(newest) = self.listing.snapshots.last().copied() else {
            return match needed {
                0 => Ok(()),
                _ => self.delete_before(u64::MAX).map(drop),
            };
        };
        let sizes = self.measure();
        let cut = |bytes| sizes.cut(bytes).unwrap_or(u64::MAX);
        match wanted {
            0 => Ok(()),
            _ => {
                let kept = cut(wanted).min(newest).max(cut(needed));
                self.shrink_to(kept)
            }
        }
    }

    /// Deletes the oldest files, if that lets a new file of `bytes` fit. Only a snapshot can replace the whole archive.
    fn make_room(
        &mut self,
        bytes: u64,
        is_snapshot: bool,
        space: Space<'_>,
    ) -> Result<(), StorageError> {
        let wanted = space.headroom * HEADROOM_FACTOR + bytes + SLACK_BYTES;
        let missing = self.missing_bytes(wanted, space);
        if missing == 0 {
            return Ok(());
        }
        let kept = self.measure().cut(missing);
        if let Some(kept) = kept.filter(|kept| is_snapshot || *kept < u64::MAX) {
            return self.shrink_to(kept);
        }
        let reason = match space.headroom {
            0 => "its disk is full: free some space, or enlarge it".to_owned(),
            headroom => format!(
                "it must leave {} MiB free for the server's own files on this disk: put the archive on another disk",
                (headroom * HEADROOM_FACTOR) >> 20
            ),
        };
        let error = io::Error::new(io::ErrorKind::StorageFull, reason);
        Err(StorageError::io("extend", &self.folder, error))
    }

    fn shrink_to(&mut self, kept: u64) -> Result<(), StorageError> {
        if self.delete_before(kept)? {
            let left = Remainder::of(self.age(kept));
            self.shortened = Some(left);
            tracing::warn!(
                archive = %self.folder.display(),
                "the archive's disk is nearly full: deleted the oldest part of the archive, which now reaches back {left}, \
                 less than quorate.archiveHours asks for; free some space or enlarge the disk"
            );
        }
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
        fs::remove_file(&temporary).ok();
        let written = ownership::create_file(&temporary, 0o600).and_then(|mut file| {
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
        snapshots::age(&self.snapshot_path(index)).unwrap_or_default()
    }

    /// Keeps the newest intact snapshot that is older than the retention, and everything after it.
    fn prune(&mut self) -> Result<(), StorageError> {
        let listed = self.listing.snapshots.iter().copied();
        let mut old: Vec<u64> = listed
            .take_while(|it| self.age(*it) >= self.retention)
            .collect();
        while let Some(kept) = old.pop() {
            // Keeping the oldest snapshot deletes no other, so it is not read in every round.
            let verified = match old.is_empty() {
                true => Ok(()),
                false => self.verify_snapshot(kept),
            };
            match verified {
                Ok(()) => return self.delete_before(kept).map(drop),
                Err(StorageError::Damaged { .. }) => self.set_aside_snapshot(kept)?,
                Err(error) => {
                    tracing::warn!(%error, "cannot verify a snapshot of the archive, so an older one is kept");
                }
            }
        }
        Ok(())
    }

    /// Deletes what the moments from the snapshot at `kept` on do not need. Returns true if there was any such file.
    fn delete_before(&mut self, kept: u64) -> Result<bool, StorageError> {
        let mut has_deleted = false;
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
                _ => has_deleted = true,
            }
        }
        Ok(has_deleted)
    }
}

/// Returns 0 if the length is not known.
fn length_of(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |found| found.len())
}

fn set_aside(path: &Path) -> Result<(), StorageError> {
    fs::rename(path, path.with_extension("damaged"))
        .map_err(StorageError::during("rename", path))?;
    tracing::warn!(file = %path.display(), "renamed a damaged file of the archive to *.damaged");
    Ok(())
}
