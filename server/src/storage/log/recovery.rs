//! Log recovery at startup: replays the segments and distinguishes torn writes from damage.
//!
//! Recovery relies on three invariants. A segment is durably zeroed before it gets its name. A
//! batch is written only after the sync of the previous batch has returned. No sector of a batch is
//! all zeros. Let `B` be the first batch in the chain that is missing or incomplete:
//!
//! - A later batch exists (a header with a higher sequence number): `B` was once durable and may
//!   have been acknowledged. This is damage, and recovery fails.
//! - `B`'s header is valid, and a sector of `B` or its last byte is zero: the write was torn and
//!   never acknowledged. `B` is discarded.
//! - `B`'s header is valid, no sector is zero, and the checksum fails: every sector was written and
//!   one has changed since. This is damage.
//! - `B`'s first sector is zero: nothing was written, or a torn write missed that sector. Any data
//!   after it is discarded.
//! - `B`'s first sector is zero from the end of the header on: the write was torn within the
//!   header. `B` is discarded.
//! - Anything else is damage, because sectors are written atomically.
//!
//! One fault is undetectable: the disk reverts a whole sector of the last batch to zeros after
//! reporting it durable. The log therefore seals itself with an empty batch when it is idle or
//! closed. From then on, the first rule covers everything that was acknowledged.
//!
//! [`read`] changes nothing. [`Recovered::repair`] zeroes the torn write and rewrites the last
//! batch: if its sync failed, the page cache may show data that the disk does not hold (Rebello et
//! al., ATC 2020). Earlier batches cannot be affected.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::super::StorageError;
use super::super::data_dir::Identity;
use super::super::file::{Disk, write_all_at, write_zeros};
use super::contents::{Contents, PIECE};
use super::entry::{
    BATCH_HEADER, BatchHeader, Record, Records, SECTOR, checksum_seed, is_incomplete,
    is_incomplete_header, is_zero,
};
use super::segment::{self, SEGMENT_HEADER, Segment};
use super::view::{Run, View};

/// The contents of the segments, and the position of the next batch.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) view: View,
    /// All segments with batches, by sequence.
    pub(crate) segments: BTreeMap<u64, Segment>,
    /// The offset of the next batch in the last segment.
    pub(crate) offset: u64,
    pub(crate) next_sequence: u64,
    pub(crate) previous: u32,
    /// Whether the last batch is a seal.
    pub(crate) sealed: bool,
    /// An incomplete write in the last segment.
    torn: Option<Range<u64>>,
    /// The last batch.
    last_batch: Option<(u64, Vec<u8>)>,
    /// Files without valid contents: segments before a gap left by a purge, or without a batch. In
    /// the order in which to remove them.
    useless: Vec<PathBuf>,
}

/// Follows the chain of batches.
struct Walk {
    seed: u32,
    view: View,
    cache_bytes_max: usize,
    /// `(sequence, previous)` of the batch that comes next; `None` before the first.
    expected: Option<(u64, u32)>,
    /// According to a checkpoint, entries up to this index are in segments that no longer exist.
    missing_upto: Option<u64>,
    last_batch: Option<LastBatch>,
    /// Where the chain stopped: see [`Stop`].
    stop: Option<Stop>,
}

struct LastBatch {
    segment: u64,
    offset: u64,
    bytes: Vec<u8>,
    sealed: bool,
}

/// The end of the chain.
struct Stop {
    path: PathBuf,
    segment: u64,
    offset: u64,
    found: Found,
}

enum Found {
    /// Zeros up to `upto`, then other data until `end`. `upto` is `None` if there are only zeros.
    Zeros { upto: Option<u64>, end: u64 },
    /// A valid header with an invalid body, and the bytes that it covers.
    BadBody {
        covered: Range<u64>,
        is_incomplete: bool,
    },
    /// A batch that does not continue the chain.
    OutOfTurn,
    /// Impossible contents.
    Nonsense(&'static str),
}

/// The contents at the offset of the next batch.
enum Next {
    /// The next batch: its header, its bytes and its records.
    Batch(BatchHeader, Vec<u8>, Records),
    /// Nothing, or an incomplete header.
    Nothing,
    Bad(Found),
}

/// The rest of a segment after the end of the chain.
#[derive(Default)]
struct Rest {
    /// The offset of the first sector that is not zero; `end` follows the last one.
    first: Option<u64>,
    end: u64,
    /// Whether there is a batch that belongs further along the chain.
    has_later_batch: bool,
}

const OUT_OF_TURN: &str = "a batch is not contiguous with the previous batch";

/// Reads all segments in `folder`. Returns `None` if there is no batch at all. About
/// `cache_bytes_max` bytes of the newest entries stay in memory; rereading the older ones at
/// startup is cheaper than allocating memory for all of them.
pub(crate) fn read(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
    cache_bytes_max: usize,
) -> Result<Option<Recovered>, StorageError> {
    let mut found = Vec::new();
    for sequence in super::inspect::sequences(disk, folder)? {
        let path = folder.join(segment::name(sequence));
        found.push(segment::open(disk, path, sequence, identity)?);
    }
    // The log starts after the last gap. Either a crash during a purge left the segments before it,
    // or segments are missing, which `missing_upto` detects.
    let gap = found
        .windows(2)
        .rposition(|pair| pair[0].sequence + 1 != pair[1].sequence);
    let mut log = found.split_off(gap.map_or(0, |gap| gap + 1));
    let mut useless: Vec<PathBuf> = found.into_iter().map(|segment| segment.path).collect();

    let mut walk = Walk::new(identity, cache_bytes_max);
    for segment in &mut log {
        walk.segment(segment)?;
    }
    let Some(last) = walk.last_batch.take() else {
        return if useless.is_empty() {
            walk.check_stop(0)?;
            Ok(None)
        } else {
            Err(walk.missing(folder, &log))
        };
    };
    let torn = walk.check_stop(last.segment)?;
    if walk.missing_upto > walk.view.purged.map(|purged| purged.index) {
        return Err(walk.missing(folder, &log));
    }
    let mut segments = BTreeMap::new();
    // The highest first, so that there is never a gap.
    for segment in log.into_iter().rev() {
        if segment.sequence > last.segment {
            useless.push(segment.path);
        } else {
            segments.insert(segment.sequence, segment);
        }
    }
    let (next_sequence, previous) = walk.expected.unwrap_or_default();
    let mut view = walk.view;
    // A leader may know from its followers that an entry is committed before its own disk has it.
    if view.committed > view.last {
        view.committed = view.last;
    }
    Ok(Some(Recovered {
        view,
        segments,
        offset: last.offset + last.bytes.len() as u64,
        next_sequence,
        previous,
        sealed: last.sealed,
        torn,
        last_batch: Some((last.offset, last.bytes)),
        useless,
    }))
}

/// Returns true if a segment is empty: a spare, or as [`Log::create`](super::Log::create) leaves
/// it.
pub(crate) fn holds_nothing(
    disk: &dyn Disk,
    path: &Path,
    sequence: u64,
) -> Result<bool, StorageError> {
    let failed = |operation| StorageError::during(operation, path);
    let file = disk.open(path).map_err(failed("open"))?;
    let length = file.length().map_err(failed("read"))?;
    let first_seal = if sequence == 1 { SECTOR as u64 } else { 0 };
    let mut at = SEGMENT_HEADER + first_seal;
    let mut contents = Contents::new(&*file, path, length);
    while at < length {
        let piece = contents.read(at, PIECE)?;
        if !is_zero(piece) {
            return Ok(false);
        }
        at += piece.len() as u64;
    }
    Ok(true)
}

impl Walk {
    fn new(identity: Identity, cache_bytes_max: usize) -> Walk {
        Walk {
            seed: checksum_seed(identity.cluster, identity.server),
            view: View::default(),
            cache_bytes_max,
            expected: None,
            missing_upto: None,
            last_batch: None,
            stop: None,
        }
    }

    /// Follows the chain through one segment. If it had stopped before, this segment may continue
    /// it.
    fn segment(&mut self, segment: &mut Segment) -> Result<(), StorageError> {
        let mut contents = Contents::new(&*segment.file, &segment.path, segment.length);
        let mut offset = SEGMENT_HEADER;
        let mut bad = None;
        while offset < segment.length {
            match self.batch_at(segment, &mut contents, offset)? {
                Next::Batch(header, bytes, records) => {
                    // No batch is missing in between, so the earlier stop was harmless.
                    self.stop = None;
                    offset = self.take(segment, offset, &header, bytes, records)?;
                }
                Next::Nothing => break,
                Next::Bad(found) => {
                    bad = Some(found);
                    break;
                }
            }
        }
        segment.written = offset;
        let rest = self.rest(segment, &mut contents, offset)?;
        let found = bad.unwrap_or(Found::Zeros {
            upto: rest.first,
            end: rest.end,
        });
        if rest.has_later_batch {
            return Err(self.damaged_before_later_batch(segment, offset, &found));
        }
        let stop = |found| Stop {
            path: segment.path.clone(),
            segment: segment.sequence,
            offset,
            found,
        };
        let Some(before) = &self.stop else {
            self.stop = Some(stop(found));
            return Ok(());
        };
        // The chain stopped in an earlier segment and does not continue here. One of the two may
        // have an incomplete write, as a batch that does not fit goes to the next segment.
        match (&before.found, &found) {
            (_, Found::Zeros { upto: None, .. }) => Ok(()),
            (Found::Zeros { upto: None, .. }, _) => {
                self.stop = Some(stop(found));
                Ok(())
            }
            _ => Err(self.damaged_at_stop()),
        }
    }

    /// Reads at the offset of the next batch.
    fn batch_at(
        &self,
        segment: &Segment,
        contents: &mut Contents<'_>,
        offset: u64,
    ) -> Result<Next, StorageError> {
        let first_sector = contents.read(offset, SECTOR)?;
        let Some(header) = BatchHeader::decode(first_sector, self.seed) else {
            return Ok(
                if is_zero(first_sector) || is_incomplete_header(first_sector) {
                    Next::Nothing
                } else {
                    let what = "expected a batch or free space";
                    Next::Bad(Found::Nonsense(what))
                },
            );
        };
        let length = header.length_on_disk();
        let end = offset + length as u64;
        if header.segment != segment.sequence || end > segment.length {
            return Ok(Next::Bad(Found::Nonsense(
                "a batch header does not match its position",
            )));
        }
        if let Some(expected) = self.expected
            && expected != (header.sequence, header.previous)
        {
            return Ok(Next::Bad(Found::OutOfTurn));
        }
        let bytes = contents.read(offset, length)?.to_vec();
        Ok(match header.records(bytes.clone()) {
            Some(records) => Next::Batch(header, bytes, records),
            None => Next::Bad(Found::BadBody {
                covered: offset..end,
                is_incomplete: is_incomplete(&bytes),
            }),
        })
    }

    /// Replays a batch. Returns the offset after it.
    fn take(
        &mut self,
        segment: &Segment,
        offset: u64,
        header: &BatchHeader,
        bytes: Vec<u8>,
        records: Records,
    ) -> Result<u64, StorageError> {
        let length = bytes.len() as u64;
        let damaged = |what: &str| StorageError::damaged(&segment.path, offset, what);
        let mut entries: Option<(u64, u64)> = None;
        let mut truncates = false;
        let first_in_segment = offset == SEGMENT_HEADER;
        for (number, record) in records.enumerate() {
            let record = record.map_err(|_| damaged("a batch contains an invalid record"))?;
            if first_in_segment && number == 0 && !matches!(record, Record::Checkpoint(_)) {
                return Err(damaged("a segment does not begin with its checkpoint"));
            }
            match record {
                Record::Entry(entry) => {
                    self.view
                        .check_next(entry.id.index)
                        .map_err(|_| damaged("a gap"))?;
                    let first = entries.map_or(entry.id.index, |(first, _)| first);
                    entries = Some((first, entry.id.index));
                    self.view.push(entry);
                }
                Record::Vote(vote) => self.view.vote = Some(vote),
                Record::Committed(id) => self.view.committed = Some(id),
                Record::Truncate(last) => {
                    truncates = true;
                    if entries.is_some() {
                        return Err(damaged("a truncation follows entries in one batch"));
                    }
                    if !self.view.may_truncate(last) {
                        return Err(damaged("a truncation record points outside the log"));
                    }
                    let next = last.map_or(0, |last| last.index + 1);
                    self.missing_upto = match next.checked_sub(1) {
                        Some(last) => self.missing_upto.map(|missing| missing.min(last)),
                        None => None,
                    };
                    self.view.truncate(last);
                    // Some entries may be missing here and turn out to be purged, so the record's
                    // own value counts.
                    self.view.last = last;
                }
                Record::Purge(id) => {
                    self.view.purge(id);
                }
                Record::Checkpoint(checkpoint) if self.last_batch.is_none() => {
                    self.view = View::from_checkpoint(&checkpoint);
                    if !self.view.is_possible() {
                        return Err(damaged("a checkpoint ends before the purge point"));
                    }
                    self.missing_upto = (checkpoint.last != checkpoint.purged)
                        .then_some(checkpoint.last)
                        .flatten()
                        .map(|last| last.index);
                }
                Record::Checkpoint(mut checkpoint) => {
                    self.view.committed = checkpoint.committed;
                    checkpoint.committed = None;
                    let mut replayed = self.view.checkpoint();
                    replayed.committed = None;
                    if checkpoint != replayed {
                        return Err(damaged("a checkpoint contradicts the records before it"));
                    }
                }
            }
        }
        if let Some((first, last)) = entries {
            let run = Run {
                first,
                last,
                segment: segment.sequence,
                offset,
                length,
            };
            self.view.add_run(run, u64::MAX, !truncates);
            self.view.keep_newest(self.cache_bytes_max);
        }
        let next = header.sequence.checked_add(1);
        let next = next.ok_or_else(|| damaged("a batch has an out-of-range number"))?;
        self.expected = Some((next, header.checksum));
        self.last_batch = Some(LastBatch {
            segment: segment.sequence,
            offset,
            bytes,
            sealed: header.seal,
        });
        Ok(offset + length)
    }

    /// Reads the rest of a segment from the end of the chain.
    fn rest(
        &self,
        segment: &Segment,
        contents: &mut Contents<'_>,
        offset: u64,
    ) -> Result<Rest, StorageError> {
        let expected = self.expected.map_or(0, |(sequence, _)| sequence);
        let is_later = |header: BatchHeader| {
            header.segment == segment.sequence
                && (header.sequence > expected || self.expected.is_none())
        };
        let mut rest = Rest::default();
        let mut at = offset;
        while at < segment.length {
            let piece = contents.read(at, PIECE)?;
            let end = at + piece.len() as u64;
            // The usual case.
            if is_zero(piece) {
                at = end;
                continue;
            }
            for sector in piece.chunks(SECTOR) {
                let end = at + sector.len() as u64;
                if !is_zero(sector) {
                    rest.first.get_or_insert(at);
                    rest.end = end;
                    rest.has_later_batch |=
                        BatchHeader::decode(sector, self.seed).is_some_and(is_later);
                }
                at = end;
            }
        }
        Ok(rest)
    }

    /// The error for a missing batch: a later one with a higher sequence number proves that it was
    /// durable.
    fn damaged_before_later_batch(
        &self,
        segment: &Segment,
        offset: u64,
        found: &Found,
    ) -> StorageError {
        let before = self.stop.as_ref().map(|stop| &stop.found);
        match (before, found) {
            // The previous segment ends cleanly, and this one does not begin with the next batch. A
            // valid later batch proves that the next one existed.
            (None, _)
            | (
                Some(Found::Zeros { upto: None, .. }),
                Found::Zeros { .. } | Found::BadBody { .. } | Found::Nonsense(_),
            ) => {
                let what = "a batch is missing or modified, but later batches exist";
                StorageError::damaged(&segment.path, offset, what)
            }
            _ => self.damaged_at_stop(),
        }
    }

    fn damaged_at_stop(&self) -> StorageError {
        let what = "the log has a gap: it stops here and continues later";
        match &self.stop {
            Some(stop) => StorageError::damaged(&stop.path, stop.offset, what),
            None => StorageError::damaged(Path::new("log"), 0, what),
        }
    }

    /// Classifies the end of the chain. Returns the range to zero in the last segment.
    fn check_stop(&self, last_segment: u64) -> Result<Option<Range<u64>>, StorageError> {
        let Some(stop) = &self.stop else {
            return Ok(None);
        };
        let damaged = |what: &str| Err(StorageError::damaged(&stop.path, stop.offset, what));
        let torn = match &stop.found {
            Found::Zeros { upto: None, .. } => None,
            Found::Zeros {
                upto: Some(from),
                end,
            } => Some(*from..*end),
            Found::BadBody {
                covered,
                is_incomplete: true,
            } => Some(covered.clone()),
            Found::BadBody { .. } => {
                return damaged("a batch was modified after it was completely written");
            }
            Found::OutOfTurn => return damaged(OUT_OF_TURN),
            Found::Nonsense(what) => return damaged(what),
        };
        // If a segment's first batch is incomplete, the whole segment is removed.
        Ok(torn.filter(|_| stop.segment == last_segment))
    }

    fn missing(&self, folder: &Path, log: &[Segment]) -> StorageError {
        let first = log.first().map_or(0, |segment| segment.sequence);
        let what = match self.missing_upto {
            Some(upto) => format!("it held entries up to {upto} that were not purged"),
            None => "earlier and later segments exist".to_owned(),
        };
        StorageError::Missing {
            path: folder.join(segment::name(first.saturating_sub(1))),
            what,
        }
    }
}

impl Recovered {
    /// Prepares the disk for new batches, according to what [`read`] has found.
    ///
    /// A power cut in between must not look like damage. So the header of an incomplete batch is
    /// zeroed last and separately. Until then the rest of the batch still shows that its write was
    /// interrupted.
    pub(crate) fn repair(&mut self, disk: &dyn Disk, folder: &Path) -> Result<(), StorageError> {
        if let Some(active) = self.segments.values().next_back() {
            let failed = |operation| StorageError::during(operation, &active.path);
            let zero = |from, to| -> Result<(), StorageError> {
                write_zeros(&*active.file, from, to).map_err(failed("write"))?;
                active.file.sync_data().map_err(failed("sync"))
            };
            if let Some(torn) = &self.torn {
                let header_end = torn.start + BATCH_HEADER as u64;
                zero(header_end, torn.end)?;
                zero(torn.start, header_end)?;
            }
            // Seals are rewritten as well: the sync of one may have failed, so that it exists only
            // in the page cache. Later batches must not outlive it.
            if let Some((offset, bytes)) = &self.last_batch {
                write_all_at(&*active.file, bytes, *offset).map_err(failed("write"))?;
                active.file.sync_data().map_err(failed("sync"))?;
            }
        }
        for path in std::mem::take(&mut self.useless) {
            segment::remove_if_there(disk, &path)?;
            disk.sync_folder(folder)
                .map_err(StorageError::during("sync", folder))?;
        }
        Ok(())
    }

    /// The range of an incomplete write in the last segment.
    pub(crate) fn torn(&self) -> Option<Range<u64>> {
        self.torn.clone()
    }

    /// The files that [`Recovered::repair`] removes.
    pub(crate) fn useless(&self) -> &[PathBuf] {
        &self.useless
    }

    /// The length of the incomplete write.
    pub(crate) fn torn_bytes(&self) -> u64 {
        self.torn.as_ref().map_or(0, |torn| torn.end - torn.start)
    }
}
