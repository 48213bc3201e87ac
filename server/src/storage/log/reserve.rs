//! Room that is kept back on the disk of the log, for when that is full.
//!
//! A file system that copies on write (btrfs, ZFS) takes new blocks for every write, also into a
//! segment that was zeroed in advance. On a full disk such a log could not take another vote. So a
//! file of its own holds some room; it is emptied when a write finds none, or a snapshot by which
//! the log could be cut, and fills again once the disk has that much to spare. Its contents do not
//! compress, and differ between servers, so that the room is really taken.
//!
//! The name is that of an unfinished snapshot. All tools skip such files, and a server of the first
//! releases removes this one from its `dataDir` when it starts.

use std::path::Path;
use std::sync::Arc;

use super::super::StorageError;
use super::super::file::{Disk, File, write_all_at};
use super::entry::next_word;
use super::segment::remove_if_there;

pub(crate) const RESERVE_FILE: &str = "snapshot-reserve.snap.tmp";
/// On a small disk it is at most one part in so many of what is free.
const SHARE: u64 = 16;
/// Most bytes to write at a time, so that the log's own syncs are not delayed.
const PIECE: u64 = 256 << 10;

/// The file and what it holds.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    file: Option<Arc<dyn File>>,
    length: u64,
    /// What it held when it was taken away, until the disk has as much to spare.
    given_back: Option<u64>,
}

impl Reserve {
    /// Takes over the file of an earlier run.
    pub(crate) fn find(disk: &dyn Disk, folder: &Path) -> Reserve {
        let file = disk.open(&folder.join(RESERVE_FILE)).ok();
        let length = file.as_ref().and_then(|file| file.length().ok());
        Reserve {
            file,
            length: length.unwrap_or_default(),
            given_back: None,
        }
    }

    /// Whether the room was needed, and the disk has not had as much since.
    pub(crate) fn is_given_back(&self) -> bool {
        self.given_back.is_some()
    }

    /// Takes the room away, for [`empty`]. `None` if there is none.
    pub(crate) fn take(&mut self) -> Option<Arc<dyn File>> {
        let held = std::mem::take(&mut self.length);
        self.given_back = Some(self.given_back.unwrap_or_default().max(held));
        self.file.take()
    }

    /// Notes that the disk has `free` bytes, of which `wanted` are needed elsewhere. Returns whether
    /// those may be taken.
    pub(crate) fn allows(&mut self, wanted: u64, free: u64) -> bool {
        // What was given back is free at first, and is not to be taken for new room.
        let missing = self.given_back.map(|held| 2 * held.max(PIECE) + wanted);
        let allows = missing.is_none_or(|missing| free >= missing);
        if allows {
            self.given_back = None;
        }
        allows
    }

    /// How much to add, if it is to grow, with `free` bytes on the disk.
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

    /// Notes that a piece was written. Returns the file, for [`empty`], if the space was released in the meantime.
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

/// Gives the room of the file to others.
pub(crate) fn empty(disk: &dyn Disk, folder: &Path, file: &dyn File) -> Result<(), StorageError> {
    let path = folder.join(RESERVE_FILE);
    // Without its name it would keep its blocks for as long as it is open.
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
    /// Writes and syncs it: what is only in the page cache has no room on the disk yet.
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
                // A start after a power cut may need it.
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

/// Bytes that no file system can store in less room, and that it finds in no other file.
fn noise(seed: u32, offset: u64, length: u64) -> Vec<u8> {
    let mut state = u64::from(seed) << 32 ^ offset;
    let length = usize::try_from(length).unwrap_or(0);
    // A plain loop, because every start runs it over megabytes, also in unoptimized builds.
    let mut bytes = vec![0; length.next_multiple_of(8)];
    for word in bytes.as_chunks_mut().0 {
        *word = next_word(&mut state).to_le_bytes();
    }
    bytes.truncate(length);
    bytes
}
