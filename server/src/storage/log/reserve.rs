//! Space reserved on the log's disk, for use when the disk is full.
//!
//! A copy-on-write file system (btrfs, ZFS) allocates new blocks for every write, even into a
//! pre-zeroed segment. On a full disk, the log could not even record a vote. A dedicated file
//! therefore reserves some space. It is emptied when there is no space for a log write, or for a
//! snapshot that would allow a purge, and refilled once the disk has that much to spare. Its
//! contents are incompressible and differ between servers, so that the space is really allocated.
//!
//! The file is named like an unfinished snapshot. All tools skip such files, and the earliest
//! releases remove this one from `dataDir` at startup.

use std::path::Path;
use std::sync::Arc;

use super::super::StorageError;
use super::super::file::{Disk, File, write_all_at};
use super::entry::next_word;
use super::segment::remove_if_there;

pub(crate) const RESERVE_FILE: &str = "snapshot-reserve.snap.tmp";
/// The reserve takes at most `1 / SHARE` of the free space, which matters on small disks.
const SHARE: u64 = 16;
/// Maximum bytes per write, so that the log's own syncs are not delayed.
const PIECE: u64 = 256 << 10;

/// The reserve file and its size.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    file: Option<Arc<dyn File>>,
    length: u64,
    /// The size of the reserve when it was released, until the disk has that much to spare again.
    given_back: Option<u64>,
}

impl Reserve {
    /// Adopts the reserve file of an earlier run, if any.
    pub(crate) fn find(disk: &dyn Disk, folder: &Path) -> Reserve {
        let file = disk.open(&folder.join(RESERVE_FILE)).ok();
        let length = file.as_ref().and_then(|file| file.length().ok());
        Reserve {
            file,
            length: length.unwrap_or_default(),
            given_back: None,
        }
    }

    /// Returns true if the reserve was released and the disk has not regained that much space
    /// since.
    pub(crate) fn is_given_back(&self) -> bool {
        self.given_back.is_some()
    }

    /// Marks the reserve as released, and returns its file, if any, for [`empty`].
    pub(crate) fn take(&mut self) -> Option<Arc<dyn File>> {
        let held = std::mem::take(&mut self.length);
        self.given_back = Some(self.given_back.unwrap_or_default().max(held));
        self.file.take()
    }

    /// Returns true if `wanted` of the disk's `free` bytes may be allocated, and if so clears the
    /// released state.
    pub(crate) fn allows(&mut self, wanted: u64, free: u64) -> bool {
        // The released bytes show up as free at first, and must not be mistaken for new space.
        let missing = self.given_back.map(|held| 2 * held.max(PIECE) + wanted);
        let allows = missing.is_none_or(|missing| free >= missing);
        if allows {
            self.given_back = None;
        }
        allows
    }

    /// The next piece to add, if the reserve should grow with `free` bytes on the disk.
    pub(crate) fn next_piece(&self, bytes_max: u64, free: u64) -> Option<Piece> {
        let length = PIECE.min(bytes_max.saturating_sub(self.length));
        let is_due = length > 0 && !self.is_given_back();
        let fits = (self.length + length).saturating_mul(SHARE) <= free;
        (is_due && fits).then(|| Piece {
            file: self.file.clone(),
            offset: self.length,
            length,
        })
    }

    /// Records that a piece was written. Returns the file, for [`empty`], if the space was released
    /// in the meantime.
    #[must_use]
    pub(crate) fn add(&mut self, file: Arc<dyn File>, piece: &Piece) -> Option<Arc<dyn File>> {
        if self.is_given_back() {
            return Some(file);
        }
        self.file = Some(file);
        self.length = piece.offset + piece.length;
        None
    }
}

/// Frees the file's disk space and removes the file.
pub(crate) fn empty(disk: &dyn Disk, folder: &Path, file: &dyn File) -> Result<(), StorageError> {
    let path = folder.join(RESERVE_FILE);
    // An unlinked file keeps its blocks for as long as it is open, so truncate it first.
    file.set_length(0)
        .map_err(StorageError::during("empty", &path))?;
    remove_if_there(disk, &path)
}

/// The next part of the file.
#[derive(Debug)]
pub(crate) struct Piece {
    file: Option<Arc<dyn File>>,
    offset: u64,
    length: u64,
}

impl Piece {
    /// Writes and syncs the piece. Data that is only in the page cache occupies no disk space yet.
    pub(crate) fn write(
        &self,
        disk: &dyn Disk,
        folder: &Path,
        seed: u32,
    ) -> Result<Arc<dyn File>, StorageError> {
        let path = folder.join(RESERVE_FILE);
        let file = match &self.file {
            Some(file) => file.clone(),
            None => {
                remove_if_there(disk, &path)?;
                let file = disk.create(&path);
                let file = file.map_err(StorageError::during("create", &path))?;
                // Startup after a power cut may need the reserve.
                disk.sync_folder(folder)
                    .map_err(StorageError::during("sync", folder))?;
                file
            }
        };
        write_all_at(&*file, &noise(seed, self.offset, self.length), self.offset)
            .map_err(StorageError::during("write", &path))?;
        file.sync_data()
            .map_err(StorageError::during("sync", &path))?;
        Ok(file)
    }
}

/// Generates bytes that a file system can neither compress nor deduplicate.
fn noise(seed: u32, offset: u64, length: u64) -> Vec<u8> {
    let mut state = u64::from(seed) << 32 ^ offset;
    let length = usize::try_from(length).unwrap_or(0);
    // A plain loop, because every startup runs it over megabytes, even in unoptimized builds.
    let mut bytes = vec![0; length.next_multiple_of(8)];
    for word in bytes.as_chunks_mut().0 {
        *word = next_word(&mut state).to_le_bytes();
    }
    bytes.truncate(length);
    bytes
}
