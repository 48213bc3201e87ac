//! The files of etcd and ZooKeeper, which a migration reads.
//!
//! A fuzzer cannot guess checksums, so each target computes them. The parts of an input are each preceded by their length
//! in two bytes, little-endian. Each target returns whether the files were accepted, or `None` if their header or first
//! record was rejected.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::sync::LazyLock;

use quorate_etcd_files::{Error, Snapshot, StoppedMember, load_snapshot};
use quorate_state::State;
use quorate_state::kv::{Builder, Pair, Secret};
use quorate_zookeeper_files::{Folders, LoadError, SUBFOLDER, export, load, summarize};
use tempfile::TempDir;

use crate::memory_file::MemoryFile;

/// The page size of the generated bbolt files.
const PAGE_BYTES: usize = 4096;
/// The checksummed fields of a bbolt meta page. The checksum follows them.
const META_FIELDS: std::ops::Range<usize> = 16..72;
/// The size of a generated bbolt file.
const PAGES: usize = 32;
/// The size of the header of ZooKeeper's logs and snapshots.
const ZOOKEEPER_HEADER_BYTES: u64 = 16;

/// Flaws in a znode's own `Stat`. As in ZooKeeper, a file with a valid checksum loads with whatever values it has there.
const STAT_FLAWS: [&str; 4] = [
    "mzxid",
    "pzxid",
    "than were ever created",
    "which is not open",
];

/// Splits an input into its parts. The last one may be shorter than its length says.
fn parts(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_first_chunk()?;
        let length = usize::from(u16::from_le_bytes(*length)).min(rest.len());
        input = &rest[length..];
        Some(&rest[..length])
    })
}

/// In memory if possible: on a disk, creating and syncing the files takes most of the time.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .expect("a temporary directory can be created")
}

fn write(path: &Path, contents: &[u8]) {
    fs::create_dir_all(path.parent().expect("it is in a directory")).expect("it can be created");
    fs::write(path, contents).expect("it can be written");
}

/// A bbolt file. Each part is the start of one page.
pub fn etcd_database(input: &[u8]) -> Option<bool> {
    let mut file = Vec::new();
    for (number, part) in parts(input).take(PAGES).enumerate() {
        let mut page = part.to_vec();
        page.resize(PAGE_BYTES, 0);
        if number < 2 {
            let checksum = fnv1a(&page[META_FIELDS]);
            page[META_FIELDS.end..][..8].copy_from_slice(&checksum.to_le_bytes());
        }
        file.extend(page);
    }
    let stored = MemoryFile::new(&file);
    // A file with fewer pages than its meta page says would be rejected unread.
    let extended = stored.file.set_len((PAGES * PAGE_BYTES) as u64);
    extended.expect("there is memory");
    check_etcd(load_snapshot(&stored.path), &["meta page", "is truncated"])
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// A member with an empty database and one WAL file. Each part is one record: its type in one byte, then its data. A part
/// of type 0 is written as it is, without a frame.
pub fn etcd_wal(input: &[u8]) -> Option<bool> {
    static EMPTY: LazyLock<Vec<u8>> = LazyLock::new(|| {
        etcd_snapshot(&Builder::new(Secret::drawn(|bytes| bytes.fill(1))).finish())
    });
    let (mut file, mut crc) = (Vec::new(), 0);
    for (kind, data) in parts(input).filter_map(<[u8]>::split_first) {
        if *kind == 0 {
            file.extend(data);
            continue;
        }
        crc = crc32c::crc32c_append(crc, data);
        let mut record = Vec::new();
        for (tag, value) in [
            (0x08, u64::from(*kind)),
            (0x10, crc.into()),
            (0x1a, data.len() as u64),
        ] {
            record.push(tag);
            prost::encoding::encode_varint(value, &mut record);
        }
        record.extend(data);
        let padded = record.len().next_multiple_of(8);
        let top = match (padded - record.len()) as u64 {
            0 => 0,
            padding => 0x80 | padding,
        };
        file.extend((record.len() as u64 | top << 56).to_le_bytes());
        record.resize(padded, 0);
        file.extend(record);
    }
    // etcd preallocates its files.
    file.resize(file.len() + 512, 0);
    let dir = directory();
    let name = "member/wal/0000000000000000-0000000000000000.wal";
    write(&dir.path().join(name), &file);
    write(&dir.path().join("member/snap/db"), &EMPTY);
    let loaded = StoppedMember::open(dir.path()).and_then(|member| {
        assert!(member.committed_entry().1 <= member.last_entry().1);
        member.load()
    });
    // The header is the first two records.
    check_etcd(loaded, &["no header", "at byte 0 ", "at byte 16 "])
}

fn etcd_snapshot(state: &State) -> Vec<u8> {
    let view = state.kv().expect("the store is open").view();
    let mut file = Vec::new();
    let read = Snapshot::new(view).read_to_end(&mut file);
    read.expect("a snapshot never fails");
    file
}

/// A store that was accepted can be saved as an etcd snapshot, which has the same history. `of_header` identifies the errors
/// in a file's header.
fn check_etcd(loaded: Result<State, Error>, of_header: &[&str]) -> Option<bool> {
    let state = match loaded {
        Ok(state) => state,
        Err(Error::Damaged { why, .. }) if of_header.iter().any(|it| why.contains(it)) => {
            return None;
        }
        Err(_) => return Some(false),
    };
    let contents = |state: &State| -> (i64, Vec<Pair>) {
        let view = state.kv().expect("the store is open").view();
        (view.revision(), view.versions().collect())
    };
    let saved = MemoryFile::new(&etcd_snapshot(&state));
    let again = load_snapshot(&saved.path).expect("a saved snapshot loads");
    assert_eq!(contents(&again), contents(&state));
    Some(true)
}

/// A transaction log without a snapshot. Each part is one transaction. After an empty part, parts are written without a frame.
pub fn zookeeper_log(input: &[u8]) -> Option<bool> {
    let mut file = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0".to_vec();
    let mut parts = parts(input);
    for part in parts.by_ref().take_while(|part| !part.is_empty()) {
        file.extend(u64::from(simd_adler32::adler32(&part)).to_be_bytes());
        let length = u32::try_from(part.len()).expect("a part is short");
        file.extend(length.to_be_bytes());
        file.extend(part);
        file.push(b'B');
    }
    file.extend(parts.flatten());
    check_zookeeper_file("log.1", &file)
}

/// A snapshot. The first byte selects the compression. If there is none, each part is followed by a seal.
pub fn zookeeper_snapshot(input: &[u8]) -> Option<bool> {
    match input.split_first() {
        Some((1, file)) => check_zookeeper_file("snapshot.ff.gz", file),
        Some((2, file)) => check_zookeeper_file("snapshot.ff.snappy", file),
        Some((_, rest)) => {
            let mut file = Vec::new();
            for part in parts(rest) {
                file.extend(part);
                let checksum = u64::from(simd_adler32::adler32(&file.as_slice()));
                file.extend(checksum.to_be_bytes());
                file.extend(b"\0\0\0\x01/");
            }
            check_zookeeper_file("snapshot.ff", &file)
        }
        None => None,
    }
}

/// A tree that was accepted has a consistent structure, and an export of it loads with as many znodes.
fn check_zookeeper_file(name: &str, contents: &[u8]) -> Option<bool> {
    let folders = |dir: &Path| Folders {
        data: dir.to_owned(),
        logs: dir.to_owned(),
    };
    let dir = directory();
    write(&dir.path().join(SUBFOLDER).join(name), contents);
    let summary = summarize(&folders(dir.path()));
    let restored = match load(&folders(dir.path()), &|_, _| {}) {
        Ok(restored) => restored?,
        Err(
            LoadError::Damaged { offset, .. }
            | LoadError::DamagedWithin { offset, .. }
            | LoadError::Unknown { offset, .. },
        ) => return (offset > ZOOKEEPER_HEADER_BYTES).then_some(false),
        Err(_) => return Some(false),
    };
    let mut flaws = restored.state.audit(usize::MAX);
    flaws.retain(|flaw| !STAT_FLAWS.iter().any(|it| flaw.what.contains(it)));
    assert_eq!(flaws, []);
    if let Ok(Some(summary)) = summary {
        assert_eq!(summary.last_zxid, restored.summary.last_zxid);
    }
    let exported = dir.path().join("exported");
    if export(&restored.state.view(), &exported, &|_, _| {}).is_ok() {
        let again = load(&folders(&exported), &|_, _| {}).expect("an export loads");
        assert_eq!(again.map(|again| again.znodes), Some(restored.znodes));
    }
    (restored.transactions > 0 || restored.summary.snapshot.is_some()).then_some(true)
}
