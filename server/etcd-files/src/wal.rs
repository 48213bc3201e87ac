//! Reads etcd's write-ahead log: a sequence of files of framed records, with one running CRC over all of them.
//!
//! Only the place of each entry is kept in memory. A torn write is accepted at the end of the last file, if nothing follows it.
//! etcd also accepts one with data after it, but that cannot be distinguished from damage to acknowledged writes.

use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use prost::encoding::decode_varint;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use crate::Error;
use crate::proto::{Entry, HardState, Metadata, Record, WalSnapshot};

/// A frame starts with the length of its record, and is padded to a multiple of this.
const WORD_BYTES: u64 = 8;
/// A write is torn only at a multiple of this.
const SECTOR_BYTES: u64 = 512;
/// etcd preallocates each file to this size (`SegmentSizeBytes`).
const SEGMENT_BYTES: u64 = 64_000_000;
/// The most that precedes the data of a record: three tags and three varints.
const RECORD_HEADER_BYTES_MAX: u64 = 24;

/// A log that was checked from start to end.
#[derive(Debug)]
pub(crate) struct Wal {
    pub(crate) dir: PathBuf,
    segments: Vec<Segment>,
    pub(crate) metadata: Metadata,
    /// Consecutive, and without those that were overwritten.
    entries: Vec<Place>,
    /// The newest committed snapshot. Its index is 0 if there is none.
    pub(crate) snapshot: WalSnapshot,
    /// The last commit index that was written. etcd does not sync it, so later entries may be committed too.
    pub(crate) commit: u64,
}

#[derive(Debug)]
struct Segment {
    path: PathBuf,
    file: File,
    bytes: u64,
}

/// Where the record of an entry is.
#[derive(Clone, Copy, Debug)]
struct Place {
    term: u64,
    index: u64,
    segment: usize,
    offset: u64,
    bytes: usize,
    /// Of the record's data alone.
    crc: u32,
}

/// What the records so far amount to.
#[derive(Default)]
struct Scan {
    crc: u32,
    metadata: Option<Metadata>,
    hard_state: HardState,
    entries: Vec<Place>,
    /// Each with the segment and offset of its record, if it replaced the log before it.
    snapshots: Vec<(WalSnapshot, Option<(usize, u64)>)>,
}

impl Wal {
    /// Holds a read lock on each file until it is dropped.
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        let segments = open_segments(dir)?;
        let mut scan = Scan::default();
        for (number, segment) in segments.iter().enumerate() {
            segment.scan(number, number + 1 == segments.len(), &mut scan)?;
        }
        let (commit, mut entries) = (scan.hard_state.commit, scan.entries);
        let committed = scan.snapshots.into_iter();
        let committed = committed.filter(|(snapshot, _)| snapshot.index <= commit);
        let newest = committed.max_by_key(|(snapshot, _)| snapshot.index);
        let (snapshot, replaced_at) = newest.unwrap_or_default();
        entries.retain(|entry| Some((entry.segment, entry.offset)) > replaced_at);
        let metadata = scan.metadata;
        let wal = Self {
            dir: dir.to_owned(),
            segments,
            metadata: metadata.ok_or_else(|| Error::damaged(dir, "it has no WAL files"))?,
            entries,
            snapshot,
            commit,
        };
        match wal.last_entry() {
            (_, last) if last < commit => Err(Error::damaged(
                dir,
                format_args!("it ends at entry {last}, but entry {commit} is committed"),
            )),
            _ => Ok(wal),
        }
    }

    /// The term and the index at which the log ends.
    pub(crate) fn last_entry(&self) -> (u64, u64) {
        let last = self.entries.last();
        last.filter(|last| last.index > self.snapshot.index)
            .map_or((self.snapshot.term, self.snapshot.index), |last| {
                (last.term, last.index)
            })
    }

    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        position(&self.entries, index).map(|at| self.entries[at].term)
    }

    /// Returns the entries after `index`, or `None` if the first of them is missing.
    pub(crate) fn entries_after(
        &self,
        index: u64,
    ) -> Option<impl Iterator<Item = Result<Entry, Error>>> {
        let first = match index < self.last_entry().1 {
            true => position(&self.entries, index + 1)?,
            false => self.entries.len(),
        };
        Some(self.entries[first..].iter().map(|place| self.read(place)))
    }

    pub(crate) fn unreplayable(&self, entry: &Entry, why: &str) -> Error {
        Error::Unreplayable {
            path: self.dir.clone(),
            index: entry.index,
            why: why.to_owned(),
        }
    }

    fn read(&self, place: &Place) -> Result<Entry, Error> {
        let segment = &self.segments[place.segment];
        let record = Record::decode(segment.read(place.offset, place.bytes)?).ok();
        let record = record.filter(|record| crc32c::crc32c(&record.data) == place.crc);
        let entry = record.and_then(|record| Entry::decode(record.data).ok());
        entry.ok_or_else(|| Error::damaged(&segment.path, "it changed while it was being read"))
    }
}

fn position(entries: &[Place], index: u64) -> Option<usize> {
    let found = entries.binary_search_by_key(&index, |entry| entry.index);
    found.ok()
}

/// Files are named `SEQUENCE-INDEX.wal`, in hexadecimal.
fn open_segments(dir: &Path) -> Result<Vec<Segment>, Error> {
    let sequence = |path: &Path| {
        let name = path.file_name()?.to_str()?.strip_suffix(".wal")?;
        u64::from_str_radix(name.split_once('-')?.0, 16).ok()
    };
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(Error::io(dir))? {
        let path = entry.map_err(Error::io(dir))?.path();
        paths.extend(sequence(&path).map(|sequence| (sequence, path)));
    }
    paths.sort();
    if let Some(pair) = paths.windows(2).find(|pair| pair[1].0 - pair[0].0 != 1) {
        let why = format_args!("the file that precedes {} is missing", pair[1].1.display());
        return Err(Error::damaged(dir, why));
    }
    let segments = paths.into_iter().map(|(_, path)| {
        let file = File::open(&path).map_err(Error::io(&path))?;
        // etcd releases the lock on its database while it replaces that file, but never these.
        match fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => {}
            Err(Errno::AGAIN | Errno::ACCESS) => return Err(Error::InUse { path }),
            Err(error) => return Err(Error::io(&path)(error.into())),
        }
        let bytes = file.metadata().map_err(Error::io(&path))?.len();
        Ok(Segment { path, file, bytes })
    });
    segments.collect()
}

impl Segment {
    fn read(&self, offset: u64, bytes: usize) -> Result<Bytes, Error> {
        let mut data = vec![0; bytes];
        let read = self.file.read_exact_at(&mut data, offset);
        read.map_err(Error::io(&self.path))?;
        Ok(data.into())
    }

    /// Reads at most `bytes_max`, which is small.
    fn read_up_to(&self, offset: u64, bytes_max: u64) -> Result<Bytes, Error> {
        let bytes = bytes_max.min(self.bytes.saturating_sub(offset));
        self.read(offset, usize::try_from(bytes).unwrap_or_default())
    }

    /// The offset from which the file has only zeros.
    fn written_bytes(&self) -> Result<u64, Error> {
        static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
        let mut end = self.bytes;
        while end > 0 {
            let start = end.saturating_sub(ZEROS.len() as u64);
            let chunk = self.read_up_to(start, end - start)?;
            if chunk != ZEROS[..chunk.len()] {
                let zeros = chunk.iter().rev().take_while(|byte| **byte == 0).count();
                return Ok(end - zeros as u64);
            }
            end = start;
        }
        Ok(0)
    }

    /// Returns true if the file is shorter than etcd has left it, as after an interrupted copy. etcd itself shortens its last
    /// file only to repair a torn write, and then keeps the original as `NAME.broken`.
    fn is_truncated(&self) -> bool {
        self.bytes < SEGMENT_BYTES && !self.path.with_extension("wal.broken").exists()
    }

    fn scan(&self, number: usize, is_last: bool, scan: &mut Scan) -> Result<(), Error> {
        let written = self.written_bytes()?;
        let mut input = BufReader::with_capacity(1 << 16, &self.file);
        let mut read = |out: &mut [u8]| input.read_exact(out).map_err(Error::io(&self.path));
        let (mut offset, mut records) = (0, 0);
        while offset < written {
            let damaged =
                |why| Error::damaged(&self.path, format!("the record at byte {offset} {why}"));
            let start = offset + WORD_BYTES;
            if start > self.bytes {
                return Err(damaged("is truncated"));
            }
            let mut word = [0; 8];
            read(&mut word)?;
            let length = record_length(word).ok_or_else(|| damaged("has an invalid length"))?;
            let end = start + length.next_multiple_of(WORD_BYTES);
            let torn_at = written.next_multiple_of(SECTOR_BYTES).min(self.bytes);
            let may_be_torn = torn_at < start + length;
            // The CRC does not cover the length, so it is checked before it is used to allocate or to end the log.
            if may_be_torn || length > 1 << 20 {
                let visible = RECORD_HEADER_BYTES_MAX.min(torn_at - start);
                let header = self.read_up_to(start, visible)?;
                if declared_length(&header)
                    .map_or(visible == RECORD_HEADER_BYTES_MAX, |it| it != length)
                {
                    return Err(damaged("has an invalid length"));
                }
            }
            let is_torn = is_last && may_be_torn && records >= 2;
            if end > self.bytes {
                return match is_torn && !self.is_truncated() {
                    true => Ok(()),
                    false => Err(damaged("is truncated")),
                };
            }
            let size = |bytes| usize::try_from(bytes).map_err(|_| damaged("is too large"));
            let mut frame = vec![0; size(end - start)?];
            read(&mut frame)?;
            frame.truncate(size(length)?);
            let record = Record::decode(Bytes::from(frame)).ok();
            let record = match record.filter(|it| scan.has_valid_crc(it, number == 0)) {
                Some(record) => record,
                None if is_torn => return Ok(()),
                None => return Err(damaged("fails its CRC check")),
            };
            let is_in_place = match records {
                0 => record.kind == Record::CRC,
                1 => record.kind == Record::METADATA,
                _ => record.kind != Record::CRC,
            };
            let added = is_in_place.then(|| scan.add(record, number, start, size(length).ok()?));
            added
                .flatten()
                .ok_or_else(|| damaged("contradicts the records before it"))?;
            (offset, records) = (end, records + 1);
        }
        match records {
            0 | 1 => Err(Error::damaged(&self.path, "it has no header")),
            // Without preallocated space after the last record, more records may have followed it.
            _ if is_last && offset == self.bytes && self.is_truncated() => Err(Error::damaged(
                &self.path,
                format_args!("it is truncated to {offset} of {SEGMENT_BYTES} bytes"),
            )),
            _ => Ok(()),
        }
    }
}

/// The top byte of a length is 0, or 0x80 plus the number of padding bytes.
fn record_length(word: [u8; 8]) -> Option<u64> {
    let length = u64::from_le_bytes(word) & (u64::MAX >> 8);
    let top = match length.next_multiple_of(WORD_BYTES) - length {
        0 => 0,
        padding => 0x80 | padding,
    };
    (length > 0 && u64::from(word[7]) == top).then_some(length)
}

/// The length of a record according to its own first bytes, if they reach the length of its data.
fn declared_length(header: &[u8]) -> Option<u64> {
    let mut rest = header;
    let mut last = 0;
    for tag in [0x08, 0x10, 0x1a] {
        rest = rest.strip_prefix(&[tag])?;
        last = decode_varint(&mut rest).ok()?;
    }
    last.checked_add((header.len() - rest.len()) as u64)
}

impl Scan {
    /// A file starts with the CRC at which the one before it ended.
    fn has_valid_crc(&self, record: &Record, is_first_file: bool) -> bool {
        match record.kind {
            Record::CRC => record.data.is_empty() && (is_first_file || record.crc == self.crc),
            _ => record.crc == crc32c::crc32c_append(self.crc, &record.data),
        }
    }

    /// Returns `None` if Raft cannot have written this record here. The CRC does not cover its kind.
    fn add(&mut self, record: Record, segment: usize, offset: u64, bytes: usize) -> Option<()> {
        self.crc = record.crc;
        match record.kind {
            Record::CRC => Some(()),
            Record::METADATA => {
                let metadata = Metadata::decode(record.data).ok()?;
                (*self.metadata.get_or_insert(metadata.clone()) == metadata).then_some(())
            }
            Record::HARD_STATE => {
                let state = HardState::decode(record.data).ok()?;
                let last_term = self.entries.last().map_or(1, |last| last.term);
                (state.term >= last_term).then(|| self.hard_state = state)
            }
            Record::SNAPSHOT => {
                let snapshot = WalSnapshot::decode(record.data).ok()?;
                let covered = position(&self.entries, snapshot.index);
                let replaces = covered.is_some_and(|at| self.entries[at].term != snapshot.term);
                let replaced_at = replaces.then_some((segment, offset));
                self.snapshots.push((snapshot, replaced_at));
                Some(())
            }
            Record::ENTRY => {
                let crc = crc32c::crc32c(&record.data);
                let entry = Entry::decode(record.data).ok()?;
                let is_change = entry.kind == Entry::CONF_CHANGE && !entry.data.is_empty();
                let Entry { term, index, .. } =
                    (is_change || entry.kind == Entry::NORMAL).then_some(entry)?;
                self.add_entry(Place {
                    term,
                    index,
                    segment,
                    offset,
                    bytes,
                    crc,
                })
            }
            _ => None,
        }
    }

    fn add_entry(&mut self, place: Place) -> Option<()> {
        let before = place.index.checked_sub(1)?;
        let last = self.entries.last().map_or(before, |last| last.index);
        if place.index <= last.min(self.hard_state.commit) && !self.entries.is_empty() {
            return None;
        }
        if last < before {
            // Only a snapshot from the leader skips entries.
            self.snapshots.iter().find(|(it, _)| it.index == before)?;
            self.entries.clear();
        }
        let kept = self.entries.partition_point(|it| it.index < place.index);
        self.entries.truncate(kept);
        self.entries.push(place);
        Some(())
    }
}
