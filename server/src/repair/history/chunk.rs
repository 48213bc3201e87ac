//! Chunk files, in which an archive stores consecutive committed log entries.
//!
//! A chunk is [`MAGIC`], one byte of version, MessagePack of the ensemble's id and the entries, and the little-endian CRC32C
//! of all that. Its name has the first index, the last index and the latest timestamp, so a listing is enough to find one.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::storage::StorageError;
use crate::storage::log::{EntryId, LogEntry};

const MAGIC: &[u8] = b"QuorArc\n";
const VERSION: u8 = 1;

/// The ensemble's id, and the term, index, kind and payload of each entry.
type Contents = (u64, Vec<(u64, u64, u8, Bytes)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Chunk {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The latest timestamp of its commands; 0 if it has none.
    pub(crate) newest_ms: i64,
}

impl Chunk {
    pub(crate) fn path(self, folder: &Path) -> PathBuf {
        let Self {
            first,
            last,
            newest_ms,
        } = self;
        folder.join(format!("entries-{first:020}-{last:020}-{newest_ms}.chunk"))
    }

    pub(crate) fn of_name(name: &str) -> Option<Self> {
        let numbers = name.strip_prefix("entries-")?.strip_suffix(".chunk")?;
        let mut numbers = numbers.splitn(3, '-');
        let chunk = Self {
            first: numbers.next()?.parse().ok()?,
            last: numbers.next()?.parse().ok()?,
            newest_ms: numbers.next()?.parse().ok()?,
        };
        (chunk.first <= chunk.last && chunk.last < u64::MAX).then_some(chunk)
    }

    /// Returns true if the file can be read and fails its checksum.
    pub(crate) fn is_torn(self, folder: &Path) -> bool {
        // In pieces, because a running server calls this.
        let has_wrong_sum = || -> io::Result<bool> {
            let mut file = fs::File::open(self.path(folder))?;
            let mut stored = [0; 4];
            let Some(length) = file.metadata()?.len().checked_sub(4) else {
                return Ok(true);
            };
            let mut summed = crc32c::Crc32cReader::new((&mut file).take(length));
            io::copy(&mut summed, &mut io::sink())?;
            let sum = summed.crc32c();
            file.read_exact(&mut stored)?;
            Ok(sum != u32::from_le_bytes(stored))
        };
        has_wrong_sum().unwrap_or(false)
    }

    /// Reads the entries, and checks that they are the ones that the name promises.
    pub(crate) fn read(self, folder: &Path, cluster: u64) -> Result<Vec<LogEntry>, StorageError> {
        let path = self.path(folder);
        let damaged = |what: &str| StorageError::damaged(&path, 0, what);
        let bytes = fs::read(&path).map_err(StorageError::during("read", &path))?;
        let checked = checked(&bytes)
            .ok_or_else(|| damaged("checksum mismatch: the file is truncated or corrupt"))?;
        let Some([VERSION, body @ ..]) = checked.strip_prefix(MAGIC) else {
            return Err(damaged(
                "unknown format: a later release may have written it",
            ));
        };
        let (found, entries): Contents =
            rmp_serde::from_slice(body).map_err(|_| damaged("cannot be decoded"))?;
        if found != cluster
            || !entries
                .iter()
                .map(|entry| entry.1)
                .eq(self.first..=self.last)
        {
            return Err(damaged(
                "it holds other entries than its name and directory say",
            ));
        }
        let entry = |(term, index, kind, payload)| LogEntry {
            id: EntryId { term, index },
            kind,
            payload,
        };
        Ok(entries.into_iter().map(entry).collect())
    }
}

/// Returns the bytes before the checksum, if they match it.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (rest, sum) = bytes.split_last_chunk()?;
    (crc32c::crc32c(rest) == u32::from_le_bytes(*sum)).then_some(rest)
}

pub(crate) fn encode(cluster: u64, entries: Vec<LogEntry>) -> Vec<u8> {
    let stored = |entry: LogEntry| (entry.id.term, entry.id.index, entry.kind, entry.payload);
    let contents: Contents = (cluster, entries.into_iter().map(stored).collect());
    let mut bytes = [MAGIC, &[VERSION]].concat();
    rmp_serde::encode::write(&mut bytes, &contents).expect("numbers and bytes can be encoded");
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}
