//! Reads a log without opening it, for offline tools and backups.
//!
//! [`scan`] reads all segments record by record, and reports damage without stopping at it.
//! [`outlook`] reports what recovery would find and do, and `written` reports what a running server
//! has written; both use the recovery code. All three are read-only.

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::super::StorageError;
use super::super::data_dir::Identity;
use super::super::file::{Disk, read_exact_at};
use super::entry::{BatchHeader, Record, SECTOR, checksum_seed, is_zero};
use super::segment::{self, SEGMENT_HEADER, Segment};
use super::{EntryId, LogEntry, LogState, SavedVote, StoredLog, recovery};

/// One record of the log, as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// An entry.
    Entry(LogEntry),
    /// A vote.
    Vote(SavedVote),
    /// Everything up to this entry was committed.
    Committed(EntryId),
    /// The entries after this one were dropped; all of them if `None`.
    Truncated(Option<EntryId>),
    /// The entries up to this one were dropped.
    Purged(EntryId),
    /// The state so far, which each segment begins with.
    Repeated(LogState),
}

/// A batch with valid checksums: one write and one sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The segment that contains the batch.
    pub path: PathBuf,
    /// The batch's offset in the segment.
    pub offset: u64,
    /// The batch's sequence number.
    pub sequence: u64,
    /// Bytes on disk.
    pub length: u64,
    /// Whether it was written because the log was idle or closed.
    pub is_seal: bool,
    /// Its records.
    pub items: Vec<Item>,
}

/// The readable part of a segment.
#[derive(Clone, Debug)]
pub struct Scanned {
    /// The file.
    pub path: PathBuf,
    /// The file's length.
    pub length: u64,
    /// The number of valid batches.
    pub batches: u64,
    /// The number of entries in them.
    pub entries: u64,
    /// The first and the last index among them.
    pub indexes: Option<(u64, u64)>,
    /// All damage.
    pub damage: Vec<StorageError>,
}

/// Reads all segments in order, and calls `visit` with each valid batch.
///
/// # Errors
///
/// The directory cannot be read. Damage is no error here.
pub fn scan(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
    mut visit: impl FnMut(&Batch),
) -> Result<Vec<Scanned>, StorageError> {
    let mut chain = None;
    let mut scanned: Vec<Scanned> = Vec::new();
    for sequence in sequences(disk, folder)? {
        let path = folder.join(segment::name(sequence));
        let mut result = Scanned {
            path: path.clone(),
            length: 0,
            batches: 0,
            entries: 0,
            indexes: None,
            damage: Vec::new(),
        };
        match segment::open(disk, path, sequence, identity) {
            Ok(segment) => {
                result.length = segment.length;
                let contents = contents(&segment)?;
                Scan {
                    segment: &segment,
                    contents: &contents,
                    seed: checksum_seed(identity.cluster, identity.server),
                    result: &mut result,
                    chain: &mut chain,
                }
                .run(&mut visit);
            }
            Err(error) => {
                chain = None;
                result.damage.push(error);
            }
        }
        scanned.push(result);
    }
    Ok(scanned)
}

/// The log as recovery would find it.
#[derive(Clone, Debug)]
pub struct Outlook {
    /// The log's bounds, vote and commit position.
    pub state: LogState,
    /// All entries kept.
    pub entries: Vec<LogEntry>,
    /// A torn write, which recovery would discard.
    pub torn: Option<(PathBuf, Range<u64>)>,
    /// Segments without valid contents, which would be removed.
    pub useless: Vec<PathBuf>,
    /// Whether the log ends with a seal, which means that it was closed or idle.
    pub is_sealed: bool,
}

/// Reports what recovery would find. Returns `None` if there is no log.
///
/// # Errors
///
/// Those of a start, mainly damage.
pub fn outlook(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
) -> Result<Option<Outlook>, StorageError> {
    let Some(recovered) = recovery::read(disk, folder, identity, usize::MAX)? else {
        return Ok(None);
    };
    let view = &recovered.view;
    let active = recovered.segments.values().next_back();
    let torn = active
        .zip(recovered.torn())
        .map(|(active, torn)| (active.path.clone(), torn));
    Ok(Some(Outlook {
        state: view.checkpoint(),
        // The cache is unbounded, so it holds every entry.
        entries: view.plan(0, u64::MAX, usize::MAX).cached,
        torn,
        useless: recovered.useless().to_vec(),
        is_sealed: recovered.sealed,
    }))
}

/// A log up to its last whole batch.
#[derive(Debug)]
pub(crate) struct Written {
    /// Held open so that they stay readable if the server removes them. Bytes after `written` count
    /// as zeros.
    pub(crate) segments: Vec<Segment>,
    pub(crate) log: StoredLog,
}

/// Reads the log of a server that may be running. Concurrent writes and removals may look like
/// damage, which disappears on a retry.
pub(crate) fn written(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
) -> Result<Written, StorageError> {
    let recovered = recovery::read(disk, folder, identity, 0)?;
    let found = recovered.ok_or_else(|| StorageError::Missing {
        path: folder.join(segment::name(1)),
        what: super::LOG_GONE.to_owned(),
    })?;
    let segments: Vec<Segment> = found.segments.into_values().collect();
    let log = StoredLog::new(found.view, &segments, folder, identity);
    Ok(Written { segments, log })
}

/// Finds the first non-empty segment in a directory without an identity.
///
/// # Errors
///
/// The directory cannot be read.
pub(crate) fn first_with_contents(
    disk: &dyn Disk,
    folder: &Path,
) -> Result<Option<PathBuf>, StorageError> {
    for sequence in sequences(disk, folder)? {
        let path = folder.join(segment::name(sequence));
        if !recovery::holds_nothing(disk, &path, sequence)? {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

pub(crate) fn sequences(disk: &dyn Disk, folder: &Path) -> Result<Vec<u64>, StorageError> {
    let names = disk
        .list(folder)
        .map_err(StorageError::during("list", folder))?;
    let mut sequences: Vec<u64> = names
        .iter()
        .filter_map(|name| segment::parse_name(name))
        .collect();
    sequences.sort_unstable();
    Ok(sequences)
}

fn contents(segment: &Segment) -> Result<Vec<u8>, StorageError> {
    let length = usize::try_from(segment.length).map_err(|_| {
        StorageError::damaged(
            &segment.path,
            40,
            "the file is too large to load into memory",
        )
    })?;
    let mut contents = vec![0; length];
    read_exact_at(&*segment.file, &mut contents, 0)
        .map_err(StorageError::during("read", &segment.path))?;
    Ok(contents)
}

/// The walk through one segment.
struct Scan<'a> {
    segment: &'a Segment,
    contents: &'a [u8],
    seed: u32,
    result: &'a mut Scanned,
    /// The sequence number and predecessor of the next batch; unknown after damage.
    chain: &'a mut Option<(u64, u32)>,
}

impl Scan<'_> {
    fn run(&mut self, visit: &mut impl FnMut(&Batch)) {
        let mut offset = usize::try_from(SEGMENT_HEADER).unwrap_or(SECTOR);
        while offset < self.contents.len() {
            match BatchHeader::decode(&self.contents[offset..], self.seed) {
                Some(header) => offset = self.batch(offset, &header, visit),
                None => offset = self.no_batch(offset),
            }
        }
    }

    /// Returns the offset at which to continue.
    fn batch(
        &mut self,
        offset: usize,
        header: &BatchHeader,
        visit: &mut impl FnMut(&Batch),
    ) -> usize {
        let end = offset.saturating_add(header.length_on_disk());
        let bytes = self.contents.get(offset..end);
        let Some(bytes) = bytes.filter(|_| header.segment == self.segment.sequence) else {
            self.damage(offset, "a batch header does not match its position");
            *self.chain = None;
            return offset + SECTOR;
        };
        let Some(records) = header.records(bytes.to_vec()) else {
            self.damage(offset, "batch checksum mismatch");
            *self.chain = None;
            return offset + SECTOR;
        };
        if self
            .chain
            .is_some_and(|expected| expected != (header.sequence, header.previous))
        {
            self.damage(offset, "a batch is not contiguous with the previous batch");
        }
        *self.chain = Some((header.sequence.saturating_add(1), header.checksum));
        let mut items = Vec::new();
        for record in records {
            match record {
                Ok(record) => items.push(self.item(record)),
                Err(_) => self.damage(offset, "a batch contains an invalid record"),
            }
        }
        self.result.batches += 1;
        visit(&Batch {
            path: self.segment.path.clone(),
            offset: offset as u64,
            sequence: header.sequence,
            length: (end - offset) as u64,
            is_seal: header.seal,
            items,
        });
        end
    }

    fn item(&mut self, record: Record) -> Item {
        match record {
            Record::Entry(entry) => {
                let index = entry.id.index;
                let first = self.result.indexes.map_or(index, |(first, _)| first);
                self.result.entries += 1;
                self.result.indexes = Some((first, index));
                Item::Entry(entry)
            }
            Record::Vote(vote) => Item::Vote(vote),
            Record::Committed(id) => Item::Committed(id),
            Record::Truncate(last) => Item::Truncated(last),
            Record::Purge(id) => Item::Purged(id),
            Record::Checkpoint(checkpoint) => Item::Repeated(checkpoint),
        }
    }

    /// Skips free space. Anything else there is damage, reported once for each stretch.
    fn no_batch(&mut self, offset: usize) -> usize {
        let sectors = self.contents[offset..].chunks(SECTOR).enumerate();
        let mut wrong = None;
        for (number, sector) in sectors {
            let at = offset + number * SECTOR;
            if BatchHeader::decode(sector, self.seed).is_some() {
                self.stretch(wrong);
                self.damage(
                    offset,
                    "the log has a gap: it stops here and continues later",
                );
                *self.chain = None;
                return at;
            }
            if wrong.is_none() && !is_zero(sector) {
                wrong = Some(at);
            }
        }
        self.stretch(wrong);
        self.contents.len()
    }

    fn stretch(&mut self, wrong: Option<usize>) {
        if let Some(at) = wrong {
            self.damage(at, "expected a batch or free space");
        }
    }

    fn damage(&mut self, offset: usize, what: &str) {
        let error = StorageError::damaged(&self.segment.path, offset as u64, what);
        self.result.damage.push(error);
    }
}
