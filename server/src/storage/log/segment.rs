//! Segment files: their names, preparation and header.
//!
//! A segment is `<sequence, 16 hex digits>.log`. Its first sector is the header, and batches
//! follow. The file gets its final name only after its header and zero fill are durable, and the
//! name is durable before the first batch is written. An undamaged segment is therefore never
//! shorter than its header states, and its unwritten space is all zeros.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::super::StorageError;
use super::super::data_dir::Identity;
use super::super::file::{Disk, File, read_exact_at, write_all_at, write_zeros};
use super::entry::{SECTOR, u32_at, u64_at};

/// The format version that this release writes, and the newest that it reads.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// Bytes before the first batch.
pub(crate) const SEGMENT_HEADER: u64 = SECTOR as u64;
/// The name of a segment in preparation.
pub(crate) const PREPARING: &str = "segment.tmp";

/// The magic number. Its offset and the checksum's offset are the same in every format version.
const MAGIC: &[u8; 8] = b"QuorLog\n";
const CHECKSUM_AT: usize = SECTOR - 4;
/// The maximum number of bytes zeroed between two syncs, so that preparation does not delay the
/// log's own syncs for long.
const ZEROED_PER_SYNC: u64 = 8 << 20;

/// An open segment.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn File>,
    pub(crate) length: u64,
    /// The end of the last complete batch, as found by [`recovery`](super::recovery).
    pub(crate) written: u64,
}

/// The file name of a segment.
pub(crate) fn name(sequence: u64) -> String {
    format!("{sequence:016x}.log")
}

/// The sequence number in a file name; `None` for other files.
pub(crate) fn parse_name(file_name: &str) -> Option<u64> {
    let digits = file_name.strip_suffix(".log")?;
    let sequence = u64::from_str_radix(digits, 16).ok()?;
    (name(sequence) == file_name).then_some(sequence)
}

/// Whether a file of this name is part of a log.
pub(crate) fn is_file_of_log(file_name: &str) -> bool {
    file_name == PREPARING || parse_name(file_name).is_some()
}

/// A segment being prepared, as the module documentation describes. Preparation is slow, so it is
/// kept off the writer.
pub(crate) struct NewSegment {
    segment: Segment,
    folder: PathBuf,
    temporary: PathBuf,
    zeroed: u64,
}

impl NewSegment {
    /// Creates the file with its full length and its header. If the disk is full, the file is
    /// removed.
    pub(crate) fn begin(
        disk: &dyn Disk,
        folder: &Path,
        identity: Identity,
        sequence: u64,
        length: u64,
    ) -> Result<NewSegment, StorageError> {
        let temporary = folder.join(PREPARING);
        remove_if_there(disk, &temporary)?;
        let failed = |operation| StorageError::during(operation, &temporary);
        let file = disk.create(&temporary).map_err(failed("create"))?;
        let segment_file = NewSegment {
            segment: Segment {
                sequence,
                path: folder.join(name(sequence)),
                file,
                length,
                written: SEGMENT_HEADER,
            },
            folder: folder.to_owned(),
            temporary,
            zeroed: SEGMENT_HEADER,
        };
        let header = encode_header(identity, sequence, length);
        let file = &segment_file.segment.file;
        let begun = file
            .allocate(length)
            .map_err(segment_file.failed("reserve space for"))
            .and_then(|()| write_all_at(&**file, &header, 0).map_err(segment_file.failed("write")));
        segment_file.or_abandon(disk, begun)?;
        Ok(segment_file)
    }

    fn failed(&self, operation: &'static str) -> impl FnOnce(std::io::Error) -> StorageError {
        StorageError::during(operation, &self.temporary)
    }

    /// The end of the zeroed part, header included.
    pub(crate) fn zeroed(&self) -> u64 {
        self.zeroed
    }

    pub(crate) fn is_zeroed(&self) -> bool {
        self.zeroed >= self.segment.length
    }

    /// Zeroes the file up to offset `to`, syncing periodically.
    pub(crate) fn zero(&mut self, disk: &dyn Disk, to: u64) -> Result<(), StorageError> {
        let to = to.min(self.segment.length);
        while self.zeroed < to {
            let next = to.min(self.zeroed + ZEROED_PER_SYNC);
            let file = &*self.segment.file;
            let mut zeroed = write_zeros(file, self.zeroed, next).map_err(self.failed("write"));
            if zeroed.is_ok() && next < self.segment.length {
                zeroed = file.sync_data().map_err(self.failed("sync"));
            }
            self.or_abandon(disk, zeroed)?;
            self.zeroed = next;
        }
        Ok(())
    }

    /// Syncs the segment and renames it to its final name.
    pub(crate) fn finish(self, disk: &dyn Disk) -> Result<Segment, StorageError> {
        let synced = self.segment.file.sync_all().map_err(self.failed("sync"));
        self.or_abandon(disk, synced)?;
        disk.rename(&self.temporary, &self.segment.path)
            .map_err(self.failed("rename"))?;
        disk.sync_folder(&self.folder)
            .map_err(StorageError::during("sync", &self.folder))?;
        Ok(self.segment)
    }

    /// Removes the unfinished file to free its space.
    pub(crate) fn abandon(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        remove_if_there(disk, &self.temporary)
    }

    fn or_abandon(
        &self,
        disk: &dyn Disk,
        result: Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        if result.as_ref().is_err_and(StorageError::is_no_space) {
            self.abandon(disk)?;
        }
        result
    }
}

/// Removes a file, if it exists.
pub(crate) fn remove_if_there(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    match disk.remove(path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StorageError::io("remove", path, error)),
    }
}

/// Opens a segment and checks its length, owner and format version.
pub(crate) fn open(
    disk: &dyn Disk,
    path: PathBuf,
    sequence: u64,
    identity: Identity,
) -> Result<Segment, StorageError> {
    let failed = |operation| StorageError::during(operation, &path);
    let file = disk.open(&path).map_err(failed("open"))?;
    let actual = file.length().map_err(failed("read"))?;
    if actual < SEGMENT_HEADER {
        return Err(StorageError::damaged(
            &path,
            actual,
            "the file ends inside its header",
        ));
    }
    let mut header = [0; SECTOR];
    read_exact_at(&*file, &mut header, 0).map_err(failed("read"))?;
    let length = check_header(&header, &path, sequence, identity)?;
    if actual != length {
        let what = format!("the file is {actual} bytes long, but was created with {length}");
        return Err(StorageError::damaged(&path, actual.min(length), what));
    }
    Ok(Segment {
        sequence,
        path,
        file,
        length,
        written: SEGMENT_HEADER,
    })
}

fn encode_header(identity: Identity, sequence: u64, length: u64) -> [u8; SECTOR] {
    let mut header = [0; SECTOR];
    header[0..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
    header[16..24].copy_from_slice(&identity.cluster.to_le_bytes());
    header[24..32].copy_from_slice(&identity.server.to_le_bytes());
    header[32..40].copy_from_slice(&sequence.to_le_bytes());
    header[40..48].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32c::crc32c(&header[..CHECKSUM_AT]);
    header[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
    header
}

/// Checks the checksum first, so that a flipped bit does not look like a later format.
fn check_header(
    header: &[u8; SECTOR],
    path: &Path,
    sequence: u64,
    identity: Identity,
) -> Result<u64, StorageError> {
    if &header[0..8] != MAGIC
        || crc32c::crc32c(&header[..CHECKSUM_AT]) != u32_at(header, CHECKSUM_AT)
    {
        return Err(StorageError::damaged(path, 0, "invalid log segment header"));
    }
    StorageError::check_format(path, u32_at(header, 8), FORMAT_VERSION)?;
    identity.check(path, u64_at(header, 16), u64_at(header, 24))?;
    if u64_at(header, 32) != sequence {
        let what = format!(
            "the file contains segment {:016x}, which does not match its name",
            u64_at(header, 32)
        );
        return Err(StorageError::damaged(path, 32, what));
    }
    Ok(u64_at(header, 40))
}
