//! Tests of the log on an in-memory disk, with fault injection.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use bytes::Bytes;
use proptest::prelude::*;

use super::super::memory::MemoryDisk;
use super::entry::{BatchBuffer, BatchHeader, Checkpoint, Place, SECTOR, checksum_seed};
use super::*;

const IDENTITY: Identity = Identity {
    cluster: 7,
    server: 1,
    incarnation: 5,
};

fn folder() -> &'static Path {
    Path::new("/log")
}

fn segment_path(sequence: u64) -> PathBuf {
    folder().join(segment::name(sequence))
}

/// Small limits and no automatic seals, so that a test controls when writes happen.
fn small() -> LogOptions {
    LogOptions {
        segment_bytes: 8 << 10,
        batch_bytes_max: 1 << 10,
        queue_bytes_max: 64 << 10,
        cache_bytes_max: 4 << 10,
        reserve_bytes: 4 << 10,
        space_retry: Duration::from_millis(1),
        seal_after: Duration::from_secs(3600),
        kept_back_max: 0,
        look_interval: Duration::from_secs(3600),
    }
}

/// Segments short enough to test every byte offset.
fn short() -> LogOptions {
    LogOptions {
        segment_bytes: 6 << 10,
        ..small()
    }
}

/// Seals the log as soon as it is idle.
fn sealing() -> LogOptions {
    LogOptions {
        seal_after: Duration::ZERO,
        ..small()
    }
}

fn ignore_fatal() -> FatalHook {
    Arc::new(|_: &StorageError| {})
}

fn new_disk(options: &LogOptions) -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.create_folder(folder()).unwrap();
    Log::create(&disk, folder(), IDENTITY, options).unwrap();
    disk
}

fn try_open(disk: &MemoryDisk, options: &LogOptions) -> Result<Log, StorageError> {
    Log::open(
        Arc::new(disk.clone()),
        folder(),
        IDENTITY,
        options.clone(),
        ignore_fatal(),
    )
}

fn open(disk: &MemoryDisk) -> Log {
    try_open(disk, &small()).unwrap()
}

/// Creates and opens a new log.
fn start(options: &LogOptions) -> (MemoryDisk, Log) {
    let disk = new_disk(options);
    let log = try_open(&disk, options).unwrap();
    (disk, log)
}

/// Reopens the log after a power cut that loses all unsynced data.
fn after_a_power_cut(disk: &MemoryDisk) -> Log {
    open(&disk.crash(|| false))
}

fn id(term: u64, index: u64) -> EntryId {
    EntryId { term, index }
}

fn entry(term: u64, index: u64, length: usize) -> LogEntry {
    let byte = u8::try_from((term * 31 + index) % 256).unwrap();
    LogEntry {
        id: id(term, index),
        kind: 1,
        payload: Bytes::from(vec![byte; length]),
    }
}

type Outcome = Result<(), StorageError>;

/// A completion, and a channel for its result.
fn waiter() -> (Box<dyn Completion>, mpsc::Receiver<Outcome>) {
    let (send, receive) = mpsc::channel();
    (
        Box::new(move |result: Outcome| send.send(result).unwrap_or_default()),
        receive,
    )
}

/// Panics if the completion is never called.
fn wait(receive: &mpsc::Receiver<Outcome>) -> Outcome {
    receive
        .recv_timeout(Duration::from_secs(20))
        .expect("every completion is called")
}

fn append(log: &Log, entries: impl IntoIterator<Item = LogEntry>) -> Outcome {
    let (done, receive) = waiter();
    log.append(entries, done)?;
    wait(&receive)
}

/// Appends `count` entries of `length` bytes, each in its own batch.
fn append_each(log: &Log, count: u64, length: usize) {
    for index in 0..count {
        append(log, [entry(1, index, length)]).unwrap();
    }
}

fn vote(log: &Log, term: u64) -> Outcome {
    let (done, receive) = waiter();
    log.save_vote(
        SavedVote {
            term,
            server: 1,
            committed: false,
        },
        done,
    )?;
    wait(&receive)
}

fn all(log: &Log) -> Vec<LogEntry> {
    log.find(0, u64::MAX, usize::MAX).read().unwrap()
}

/// Waits for the next segment, so that only the writer uses the disk.
fn wait_for_spare(log: &Log) {
    wait_until(log, |inner| inner.spare.is_some());
}

fn wait_until(log: &Log, what: impl Fn(&Inner) -> bool) {
    let Signal::Thread(work) = &log.shared.work else {
        panic!("there is no simulation here");
    };
    let mut inner = log.shared.inner.lock();
    while !what(&inner) {
        assert!(
            !work
                .wait_for(&mut inner, Duration::from_secs(20))
                .timed_out()
        );
    }
}

/// Polls a condition that has no signal.
fn wait_for(is_so: impl Fn() -> bool) {
    let start = Instant::now();
    while !is_so() {
        assert!(start.elapsed() < Duration::from_secs(20));
        std::thread::yield_now();
    }
}

/// Returns true if recovery would find the log sealed, with `committed` as the commit position.
fn is_sealed(disk: &MemoryDisk, committed: EntryId) -> bool {
    let disk = MemoryDisk::from_image(&disk.image());
    let recovered = recovery::read(&disk, folder(), IDENTITY, usize::MAX)
        .unwrap()
        .unwrap();
    recovered.sealed && recovered.view.committed == Some(committed)
}

/// Runs `future`, and returns `None` if it takes longer than `limit`.
fn within<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_time().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(limit, future).await.ok() })
}

#[test]
fn recovery_and_inspection_read_a_log_larger_than_the_cache() {
    let options = small();
    let (disk, log) = start(&options);
    let length = 1 << 10;
    let count = 4 * options.cache_bytes_max / length;
    append_each(&log, count as u64, length);
    log.close().unwrap();
    let written: Vec<LogEntry> = (0..count as u64)
        .map(|index| entry(1, index, length))
        .collect();
    let found = inspect::outlook(&disk, folder(), IDENTITY).unwrap();
    assert_eq!(found.unwrap().entries, written);
    let log = open(&disk);
    let kept = log.shared.inner.lock().view.plan(0, u64::MAX, usize::MAX);
    assert!(kept.cached.len() <= options.cache_bytes_max / length);
    assert_eq!(all(&log), written);
}

/// Returns the disk of an unsealed log with several batches in one segment, and its entries.
fn several_batches(options: &LogOptions) -> (MemoryDisk, Vec<LogEntry>) {
    let (disk, log) = start(options);
    wait_for_spare(&log);
    vote(&log, 3).unwrap();
    // The last batch takes three sectors.
    let lengths = [10, 700, 0, 40, 1300];
    let entries: Vec<LogEntry> = (0..5)
        .map(|index| entry(1, index, lengths[usize::try_from(index).unwrap()]))
        .collect();
    append(&log, entries[..2].to_vec()).unwrap();
    append(&log, entries[2..3].to_vec()).unwrap();
    append(&log, entries[3..].to_vec()).unwrap();
    drop(log);
    (disk, entries)
}

/// Opens the log with `bytes` as its first segment. Checks that a failed open changes nothing.
fn open_damaged(
    image: &BTreeMap<PathBuf, Vec<u8>>,
    bytes: &[u8],
    options: &LogOptions,
) -> Result<(Option<SavedVote>, Vec<LogEntry>), StorageError> {
    let disk = MemoryDisk::from_image(image);
    disk.plant(&segment_path(1), bytes);
    let before = disk.image();
    match try_open(&disk, options) {
        Ok(log) => Ok((log.state().vote, all(&log))),
        Err(error) => {
            assert_eq!(disk.image(), before, "a refused start has changed the disk");
            Err(error)
        }
    }
}

#[test]
fn appended_entries_survive_close_kill_and_power_cut() {
    let mut disk = new_disk(&small());
    let mut expected = Vec::new();
    for round in 0..9_u64 {
        let log = open(&disk);
        assert_eq!(all(&log), expected);
        for index in round * 20..(round + 1) * 20 {
            expected.push(entry(round, index, 100));
        }
        let (done, receive) = waiter();
        log.append(expected[expected.len() - 20..].to_vec(), done)
            .unwrap();
        assert_eq!(all(&log), expected, "readable at once");
        wait(&receive).unwrap();
        vote(&log, round).unwrap();
        match round % 3 {
            0 => log.close().unwrap(),
            1 => drop(log),
            _ => disk = disk.crash(|| false),
        }
    }
    let log = open(&disk);
    assert_eq!(all(&log), expected);
    assert_eq!(log.state().vote.unwrap().term, 8);
    vote(&log, 9).unwrap();
    let stats = log.stats();
    assert_eq!(
        (stats.batches, stats.bytes, stats.queued_bytes),
        (1, 512, 0)
    );
    assert!(stats.busy_max > Duration::ZERO && stats.writing_for.is_none());
}

#[test]
fn a_segment_truncated_at_any_byte_is_rejected_and_not_modified() {
    let options = short();
    let (disk, entries) = several_batches(&options);
    let image = disk.image();
    let whole = image[&segment_path(1)].clone();
    for length in 0..whole.len() {
        match open_damaged(&image, &whole[..length], &options) {
            Err(StorageError::Damaged { path, .. }) => assert_eq!(path, segment_path(1)),
            other => panic!("cut at {length}: {other:?}"),
        }
    }
    assert_eq!(open_damaged(&image, &whole, &options).unwrap().1, entries);
}

#[test]
fn a_flipped_bit_never_silently_loses_an_acknowledged_entry() {
    let options = short();
    let (disk, entries) = several_batches(&options);
    let image = disk.image();
    let whole = image[&segment_path(1)].clone();
    let used = whole
        .chunks(SECTOR)
        .rposition(|sector| sector.iter().any(|byte| *byte != 0));
    let used = (used.unwrap() + 1) * SECTOR;
    assert!(used < whole.len(), "some of the segment is unused");
    // One bit of each byte: `quorate-proof bit-flips` tests all bits.
    for byte in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[byte] ^= 1 << (byte % 8);
        let found = open_damaged(&image, &flipped, &options);
        if byte < used {
            let refused = matches!(&found, Err(StorageError::Damaged { path, .. }) if *path == segment_path(1));
            assert!(refused, "byte {byte}: {found:?}");
        } else if let Ok((vote, found)) = found {
            assert_eq!((vote.unwrap().term, &found), (3, &entries), "byte {byte}");
        }
    }
}

/// In an unsealed last batch a lost sector looks like one that was never written.
#[test]
fn a_zeroed_sector_is_damage_anywhere_but_in_an_unsealed_last_batch() {
    let options = short();
    for sealed in [false, true] {
        let (disk, entries) = several_batches(&options);
        if sealed {
            try_open(&disk, &options).unwrap().close().unwrap();
        }
        let image = disk.image();
        let whole = image[&segment_path(1)].clone();
        let mut cut_off = 0;
        for sector in 0..whole.len() / SECTOR {
            let mut zeroed = whole.clone();
            let sector = &mut zeroed[sector * SECTOR..(sector + 1) * SECTOR];
            if sector.iter().all(|byte| *byte == 0) {
                continue;
            }
            sector.fill(0);
            match open_damaged(&image, &zeroed, &options) {
                Err(StorageError::Damaged { .. }) => {}
                Ok((vote, found)) => {
                    cut_off += 1;
                    assert_eq!(vote.unwrap().term, 3);
                    // Either the batch with entries 3 and 4 is lost, or the seal after them.
                    let kept = if sealed { entries.len() } else { 3 };
                    assert_eq!(found, entries[..kept]);
                }
                Err(error) => panic!("{error}"),
            }
        }
        // The last batch has three sectors, the seal one.
        assert_eq!(cut_off, if sealed { 1 } else { 3 });
    }
}

/// Checks that the log recovers exactly `expected`, and that a further append is durable.
fn goes_on_after(disk: &MemoryDisk, mut expected: Vec<LogEntry>, what: &str) {
    let log = open(disk);
    assert_eq!(all(&log), expected, "{what}");
    let next = entry(3, expected.len() as u64, 5);
    append(&log, [next.clone()]).unwrap();
    expected.push(next);
    drop(log);
    assert_eq!(all(&after_a_power_cut(disk)), expected, "{what}");
}

#[test]
fn a_torn_write_is_truncated_and_overwritten() {
    let (disk, entries) = several_batches(&small());
    let next = entry(2, 5, 1200);
    let batch = batch_at_end(&entries, next.clone());
    let sectors = batch.len() / SECTOR;
    assert_eq!(sectors, 3);
    let image = disk.image();
    let offset = last_batch_end(&image[&segment_path(1)]);
    let with = |written: &dyn Fn(usize) -> bool| {
        let mut image = image.clone();
        let bytes = image.get_mut(&segment_path(1)).unwrap();
        for position in (0..batch.len()).filter(|position| written(*position)) {
            bytes[offset + position] = batch[position];
        }
        MemoryDisk::from_image(&image)
    };
    // After a power cut any subset of its sectors may be there.
    for kept in 0..1_u32 << sectors {
        let disk = with(&|position| kept >> (position / SECTOR) & 1 == 1);
        let mut expected = entries.clone();
        expected.extend((kept == 7).then(|| next.clone()));
        goes_on_after(&disk, expected, &format!("sectors {kept:b}"));
    }
    // After a kill during the write, any prefix of the batch may be on disk.
    for length in 0..batch.len() {
        let disk = with(&|position| position < length);
        goes_on_after(&disk, entries.clone(), &format!("{length} bytes"));
    }
}

/// The bytes of the next batch after those of `several_batches`.
fn batch_at_end(entries: &[LogEntry], next: LogEntry) -> Vec<u8> {
    let (disk, same) = several_batches(&small());
    assert_eq!(same, entries);
    let log = open(&disk);
    let offset = last_batch_end(&disk.contents(&segment_path(1)).unwrap());
    append(&log, [next]).unwrap();
    drop(log);
    let bytes = disk.contents(&segment_path(1)).unwrap();
    bytes[offset..last_batch_end(&bytes)].to_vec()
}

fn last_batch_end(bytes: &[u8]) -> usize {
    let seed = checksum_seed(IDENTITY.cluster, IDENTITY.server);
    let mut offset = SECTOR;
    while let Some(header) = BatchHeader::decode(&bytes[offset..], seed) {
        offset += header.length_on_disk();
    }
    offset
}

#[test]
fn a_missing_segment_is_detected() {
    let (disk, log) = start(&small());
    append_each(&log, 60, 500);
    log.close().unwrap();
    let image = disk.image();
    let names: Vec<&PathBuf> = image.keys().collect();
    assert!(names.len() > 3);
    // The last file is the spare segment, which is empty.
    for name in &names[..names.len() - 1] {
        let mut image = image.clone();
        image.remove(*name);
        let disk = MemoryDisk::from_image(&image);
        let found = try_open(&disk, &small());
        assert!(
            matches!(found, Err(StorageError::Missing { .. })),
            "{name:?}: {found:?}"
        );
        assert_eq!(disk.image(), image);
    }
    let mut without_any = MemoryDisk::from_image(&image).image();
    without_any.clear();
    without_any.insert(folder().join("something"), Vec::new());
    let found = try_open(&MemoryDisk::from_image(&without_any), &small());
    assert!(matches!(found, Err(StorageError::Missing { .. })));
}

#[test]
fn misnamed_foreign_and_newer_format_segments_are_rejected() {
    let (disk, _) = several_batches(&small());
    let image = disk.image();

    let mut renamed = image.clone();
    renamed.insert(segment_path(2), image[&segment_path(1)].clone());
    let found = try_open(&MemoryDisk::from_image(&renamed), &small());
    assert!(
        matches!(found, Err(StorageError::Damaged { .. })),
        "{found:?}"
    );

    let other = Identity {
        server: 2,
        ..IDENTITY
    };
    let found = Log::open(Arc::new(disk), folder(), other, small(), ignore_fatal());
    assert!(matches!(
        found,
        Err(StorageError::Foreign {
            found_server: 1,
            server: 2,
            ..
        })
    ));

    let mut newer = image[&segment_path(1)].clone();
    newer[8] = 2;
    let checksum = crc32c::crc32c(&newer[..SECTOR - 4]);
    newer[SECTOR - 4..SECTOR].copy_from_slice(&checksum.to_le_bytes());
    let found = open_damaged(&image, &newer, &small());
    let Err(
        error @ StorageError::NewerFormat {
            found: 2,
            supported: 1,
            ..
        },
    ) = found
    else {
        panic!("{found:?}");
    };
    assert!(error.to_string().contains("format version"), "{error}");
}

#[test]
fn a_failed_sync_is_fatal_reported_once_and_never_retried() {
    let (disk, entries) = several_batches(&small());
    let told = Arc::new(AtomicUsize::new(0));
    let hook: FatalHook = {
        let told = told.clone();
        Arc::new(move |_: &StorageError| {
            told.fetch_add(1, Ordering::SeqCst);
        })
    };
    let log = Log::open(Arc::new(disk.clone()), folder(), IDENTITY, small(), hook).unwrap();
    wait_for_spare(&log);
    append(&log, [entry(2, 5, 10)]).unwrap();
    disk.fail_sync(1);
    let failed = append(&log, [entry(2, 6, 10)]).unwrap_err();
    assert!(failed.to_string().contains("cannot sync /log/"), "{failed}");
    let syncs = disk.syncs();
    for _ in 0..3 {
        assert!(append(&log, [entry(2, 7, 10)]).is_err());
        assert!(vote(&log, 9).is_err());
        assert!(log.truncate_after(None).is_err());
        assert!(log.purge(id(1, 1)).is_err());
        assert!(log.save_committed(None).is_err());
    }
    assert!(log.close().is_err());
    drop(log);
    assert_eq!((disk.syncs(), told.load(Ordering::SeqCst)), (syncs, 1));

    // The page cache still has the batch. Once a new process has exposed it, it must be durable.
    let log = open(&disk);
    let shown = all(&log);
    assert_eq!(shown[..5], entries);
    assert_eq!(shown.len(), 7);
    drop(log);
    assert_eq!(all(&after_a_power_cut(&disk)), shown);
}

#[test]
fn short_and_interrupted_writes_are_continued() {
    let (disk, log) = start(&small());
    wait_for_spare(&log);
    disk.set_write_bytes_max(Some(100));
    disk.interrupt_writes(5);
    append(&log, [entry(1, 0, 900)]).unwrap();
    drop(log);
    assert_eq!(all(&after_a_power_cut(&disk)), [entry(1, 0, 900)]);
}

#[test]
fn a_write_that_cannot_be_completed_kills_the_log() {
    for fault in 0..3 {
        let (disk, entries) = several_batches(&small());
        let log = open(&disk);
        wait_for_spare(&log);
        match fault {
            0 => disk.set_write_bytes_max(Some(0)),
            1 => disk.fail_write(1, io::ErrorKind::ReadOnlyFilesystem),
            _ => {
                // A partial write followed by a failure.
                disk.set_write_bytes_max(Some(600));
                disk.fail_write(2, io::ErrorKind::Other);
            }
        }
        assert!(append(&log, [entry(2, 5, 900)]).is_err());
        disk.set_write_bytes_max(None);
        assert!(append(&log, [entry(2, 5, 900)]).is_err());
        drop(log);
        assert_eq!(all(&open(&disk)), entries);
    }
}

#[test]
fn a_write_waits_for_disk_space_and_loses_nothing() {
    let (disk, log) = start(&small());
    wait_for_spare(&log);
    // A partial write followed by a transient lack of space.
    disk.set_write_bytes_max(Some(600));
    disk.fail_write(2, io::ErrorKind::StorageFull);
    append(&log, [entry(1, 0, 900)]).unwrap();
    let mut space = log.space();
    let passed = async { space.wait_for(|space| *space).await.is_ok() };
    assert_eq!(within(Duration::from_secs(20), passed), Some(true));
    drop(log);
    assert_eq!(all(&after_a_power_cut(&disk)), [entry(1, 0, 900)]);
}

#[test]
fn a_full_copy_on_write_disk_releases_the_reserve_and_refills_it_later() {
    let options = LogOptions {
        kept_back_max: 4 << 10,
        ..small()
    };
    let (disk, log) = start(&options);
    let kept_back = |disk: &MemoryDisk| {
        let contents = disk.contents(&folder().join(RESERVE_FILE));
        contents.map_or(0, |contents| contents.len())
    };
    wait_for_spare(&log);
    wait_for(|| kept_back(&disk) == 4 << 10);
    disk.copy_on_write();
    disk.set_capacity(Some(disk.used()));
    append(&log, [entry(1, 0, 900)]).unwrap();
    assert!(!log.has_space(), "clients are to go elsewhere");
    assert_eq!(kept_back(&disk), 0);

    disk.set_capacity(None);
    let mut space = log.space();
    let passed = async { space.wait_for(|space| *space).await.is_ok() };
    assert_eq!(within(Duration::from_secs(20), passed), Some(true));
    wait_for(|| kept_back(&disk) == 4 << 10);
    drop(log);

    // Recovery must write before the log can be read.
    let disk = disk.crash(|| false);
    disk.copy_on_write();
    disk.set_capacity(Some(disk.used()));
    let log = open(&disk);
    assert_eq!(all(&log), [entry(1, 0, 900)]);
    assert_eq!(kept_back(&disk), 0);
}

/// Writes to a deleted file succeed, so the log needs a separate check.
#[test]
fn the_log_fails_if_a_segment_is_removed_renamed_or_replaced() {
    let options = LogOptions {
        look_interval: Duration::from_millis(1),
        ..small()
    };
    let harms: [fn(&MemoryDisk, &Path); 3] = [
        |disk, path| disk.remove(path).unwrap(),
        |disk, path| disk.rename(path, &path.with_extension("old")).unwrap(),
        |disk, path| disk.plant(path, &disk.contents(path).unwrap()),
    ];
    for harm in harms {
        let (disk, log) = start(&options);
        append(&log, [entry(1, 0, 10)]).unwrap();
        let path = folder().join(segment::name(1));
        harm(&disk, &path);
        wait_until(&log, |inner| inner.failed.is_some());
        let error = append(&log, [entry(1, 1, 10)]).unwrap_err();
        assert!(matches!(&error, StorageError::Gone { path: lost } if *lost == path));
    }
}

#[test]
fn a_full_disk_is_reported_early_and_writes_resume_once_space_is_free() {
    let disk = new_disk(&small());
    disk.set_capacity(Some(disk.used() + 2000));
    let log = open(&disk);
    wait_until(&log, |inner| inner.full.is_some());
    let mut space = log.space();
    assert!(log.has_space(), "the first segment is empty still");
    let mut index = 0;
    while log.has_space() {
        append(&log, [entry(1, index, 400)]).unwrap();
        index += 1;
    }
    assert!(
        log.shared.inner.lock().remaining >= 3 << 10,
        "there is a reserve left"
    );
    // Writes that were already accepted still fit.
    for _ in 0..3 {
        append(&log, [entry(1, index, 400)]).unwrap();
        index += 1;
    }
    // Further writes block: they are neither acknowledged nor failed.
    let (done, receive) = waiter();
    let more: Vec<LogEntry> = (index..index + 10)
        .map(|index| entry(1, index, 400))
        .collect();
    log.append(more, done).unwrap();
    assert!(receive.recv_timeout(Duration::from_millis(50)).is_err());
    assert_eq!(all(&log).len() as u64, index + 10, "reads go on");
    disk.set_capacity(None);
    wait(&receive).unwrap();
    let passed = async { space.wait_for(|space| *space).await.is_ok() };
    assert_eq!(within(Duration::from_secs(20), passed), Some(true));
    drop(log);
    assert_eq!(all(&after_a_power_cut(&disk)).len() as u64, index + 10);
}

#[test]
fn closing_on_a_full_disk_fails_but_keeps_acknowledged_entries() {
    let disk = new_disk(&small());
    disk.set_capacity(Some(disk.used() + 2000));
    let log = open(&disk);
    wait_until(&log, |inner| inner.full.is_some());
    append(&log, [entry(1, 0, 400)]).unwrap();
    let (done, receive) = waiter();
    let more: Vec<LogEntry> = (1..40).map(|index| entry(1, index, 400)).collect();
    log.append(more, done).unwrap();
    let error = log.close().unwrap_err();
    assert!(error.is_no_space(), "{error}");
    assert!(wait(&receive).is_err());
    drop(log);
    disk.set_capacity(None);
    assert_eq!(all(&after_a_power_cut(&disk))[0], entry(1, 0, 400));
}

#[test]
fn purge_frees_segments_only_once_durable_and_survives_a_power_cut() {
    let (disk, log) = start(&small());
    append_each(&log, 100, 400);
    // The next sync must be the writer's and not that of a new segment.
    wait_for_spare(&log);
    let segments = |disk: &MemoryDisk| {
        let names = disk.list(folder()).unwrap();
        names.iter().filter(|name| name.ends_with(".log")).count()
    };
    let before = segments(&disk);
    disk.fail_sync(1);
    log.purge(id(1, 89)).unwrap();
    assert_eq!(all(&log).len(), 10);
    while append(&log, [entry(1, log.state().last.unwrap().index + 1, 10)]).is_ok() {}
    drop(log);
    assert!(segments(&disk) >= before);
    let disk = disk.crash(|| false);
    let log = open(&disk);
    assert_eq!(all(&log)[0].id.index, 0, "the purge was never durable");
    log.purge(id(1, 89)).unwrap();
    let next = log.state().last.unwrap().index + 1;
    append(&log, [entry(1, next, 10)]).unwrap();
    let kept = all(&log);
    assert_eq!(kept[0].id.index, 90);
    log.close().unwrap();
    assert!(segments(&disk) < before / 2);
    let log = after_a_power_cut(&disk);
    assert_eq!(all(&log), kept);
    assert_eq!(log.state().purged, Some(id(1, 89)));
    assert_eq!(log.id_at(89), Some(id(1, 89)));
    assert_eq!(log.id_at(88), None);
}

#[test]
fn startup_removes_purged_segments_that_a_crash_has_left() {
    let (disk, log) = start(&small());
    append_each(&log, 100, 400);
    wait_for_spare(&log);
    let mut image = disk.image();
    log.purge(id(1, 89)).unwrap();
    let kept = all(&log);
    log.close().unwrap();
    let purged = disk.image();
    assert!(!purged.contains_key(&segment_path(1)));
    // The purge is durable, but no segment has been removed.
    image.extend(purged.clone());
    let disk = MemoryDisk::from_image(&image);
    open(&disk).close().unwrap();
    let names = |image: BTreeMap<PathBuf, _>| image.into_keys().collect::<Vec<_>>();
    assert_eq!(names(disk.image()), names(purged));
    assert_eq!(all(&after_a_power_cut(&disk)), kept);
}

#[test]
fn a_purge_removes_its_segments_although_a_truncation_is_queued() {
    let (disk, log) = start(&small());
    append_each(&log, 100, 400);
    // The writer pauses, and then puts the purge and the truncation into separate batches.
    let ((pauses, has_paused), (resume, resumed)) = (mpsc::channel(), mpsc::channel::<()>());
    let pausing = move |result: Outcome| {
        pauses.send(result).unwrap();
        resumed.recv().ok();
    };
    log.append([entry(1, 100, 10)], Box::new(pausing)).unwrap();
    wait(&has_paused).unwrap();
    log.append([entry(1, 101, 10)], waiter().0).unwrap();
    log.purge(id(1, 89)).unwrap();
    log.truncate_after(Some(id(1, 99))).unwrap();
    drop(resume);
    let kept = all(&log);
    log.close().unwrap();
    assert_eq!(disk.contents(&segment_path(1)), None);
    assert_eq!(all(&after_a_power_cut(&disk)), kept);
}

#[test]
fn a_log_opens_without_the_segments_that_a_truncation_has_emptied() {
    let (disk, log) = start(&small());
    append_each(&log, 100, 400);
    log.purge(id(1, 0)).unwrap();
    vote(&log, 2).unwrap();
    log.truncate_after(Some(id(1, 0))).unwrap();
    append(&log, [entry(2, 1, 10)]).unwrap();
    log.close().unwrap();
    assert_eq!(disk.contents(&segment_path(1)), None);
    assert_eq!(all(&after_a_power_cut(&disk)), [entry(2, 1, 10)]);
}

/// Without directory syncs, a segment's name is lost together with its acknowledged entries. This
/// test verifies that the in-memory disk models that loss.
#[test]
fn the_memory_disk_loses_segments_without_directory_syncs() {
    let disk = new_disk(&small());
    disk.ignore_folder_syncs();
    let log = open(&disk);
    append_each(&log, 60, 500);
    drop(log);
    assert!(all(&after_a_power_cut(&disk)).len() < 60);
}

#[test]
fn a_failed_directory_sync_kills_the_log_without_losing_acknowledged_entries() {
    let disk = new_disk(&small());
    disk.fail_folder_syncs(true);
    let log = open(&disk);
    let mut acknowledged = 0;
    while append(&log, [entry(1, acknowledged, 500)]).is_ok() {
        acknowledged += 1;
    }
    drop(log);
    disk.fail_folder_syncs(false);
    assert!(all(&after_a_power_cut(&disk)).len() as u64 >= acknowledged);
}

#[test]
fn callers_wait_while_the_queue_is_full() {
    let disk = new_disk(&small());
    disk.set_capacity(Some(disk.used()));
    let options = LogOptions {
        queue_bytes_max: 10_000,
        ..small()
    };
    let log = try_open(&disk, &options).unwrap();
    wait_until(&log, |inner| inner.full.is_some());
    let has_room = |limit| within(limit, log.wait_for_room()).map(Result::unwrap);
    let mut index = 0;
    while has_room(Duration::from_millis(50)).is_some() {
        log.append([entry(1, index, 1000)], waiter().0).unwrap();
        index += 1;
        assert!(index < 100, "the queue is not bounded");
    }
    disk.set_capacity(None);
    assert!(has_room(Duration::from_secs(20)).is_some());
}

/// Written by the release that introduced format 1, which has to stay readable.
#[test]
fn a_log_of_format_1_can_be_read() {
    let image = [(
        segment_path(1),
        include_bytes!("fixtures/format-1.log").to_vec(),
    )];
    let disk = MemoryDisk::from_image(&image.into());
    let log = open(&disk);
    let expected = LogState {
        purged: Some(id(1, 0)),
        last: Some(id(3, 3)),
        vote: Some(SavedVote {
            term: 3,
            server: 2,
            committed: true,
        }),
        committed: Some(id(1, 1)),
    };
    assert_eq!(log.state(), expected);
    let found = all(&log);
    let found = found.iter().map(|one| (one.id, one.kind, &one.payload[..]));
    let expected = [
        (id(1, 1), 1, &b"one"[..]),
        (id(3, 2), 0, b""),
        (id(3, 3), 2, &[0; 1500]),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

#[test]
fn append_rejects_an_index_gap() {
    let (_, log) = start(&small());
    append(&log, [entry(1, 0, 1)]).unwrap();
    let gap = log.append([entry(1, 2, 1)], waiter().0);
    assert!(matches!(
        gap,
        Err(StorageError::Gap {
            expected: 1,
            found: 2
        })
    ));
    append(&log, [entry(1, 1, 1)]).unwrap();
    assert_eq!(all(&log).len(), 2);
}

#[test]
fn an_entry_longer_than_a_segment_gets_a_larger_segment() {
    let (disk, log) = start(&small());
    let long = entry(1, 1, 50_000);
    append(&log, [entry(1, 0, 10), long.clone(), entry(1, 2, 10)]).unwrap();
    append(&log, [entry(1, 3, 10)]).unwrap();
    drop(log);
    let expected = [entry(1, 0, 10), long, entry(1, 2, 10), entry(1, 3, 10)];
    assert_eq!(all(&after_a_power_cut(&disk)), expected);
}

#[test]
fn an_idle_log_seals_itself_and_records_the_commit_position() {
    let (disk, log) = start(&sealing());
    append(&log, [entry(1, 0, 10), entry(1, 1, 10)]).unwrap();
    log.save_committed(Some(id(1, 1))).unwrap();
    // Once everything is sealed and published, the writer waits without a timeout.
    wait_for(|| is_sealed(&disk, id(1, 1)));
}

#[test]
fn the_writer_goes_idle_after_the_commit_position_is_cleared() {
    let (disk, log) = start(&sealing());
    append(&log, [entry(1, 0, 10)]).unwrap();
    log.save_committed(Some(id(1, 0))).unwrap();
    wait_for(|| is_sealed(&disk, id(1, 0)));
    log.save_committed(None).unwrap();
    append(&log, [entry(1, 1, 10)]).unwrap();
    wait_for(|| log.shared.inner.lock().resting);
    log.close().unwrap();
}

/// `save_committed` wakes the writer only if the commit position would otherwise stay unwritten.
#[test]
fn a_commit_position_saved_after_the_seal_is_written() {
    let (disk, log) = start(&sealing());
    append(&log, [entry(1, 0, 10)]).unwrap();
    wait_for(|| log.shared.inner.lock().resting);
    log.save_committed(Some(id(1, 0))).unwrap();
    wait_for(|| is_sealed(&disk, id(1, 0)));
}

#[test]
fn an_idle_log_caches_only_unapplied_entries() {
    let (_, log) = start(&sealing());
    let entries = [0, 1, 2].map(|index| entry(1, index, 10));
    append(&log, entries.clone()).unwrap();
    log.note_applied(2);
    log.save_committed(Some(id(1, 2))).unwrap();
    wait_for(|| {
        let inner = log.shared.inner.lock();
        inner.resting && inner.view.plan(0, 3, usize::MAX).cached == entries[2..]
    });
    assert_eq!(all(&log), entries);
}

#[test]
fn the_recovered_commit_position_never_exceeds_the_log() {
    let (disk, log) = start(&small());
    wait_for_spare(&log);
    append(&log, [entry(1, 0, 10)]).unwrap();
    // The entry became durable on the peers first.
    log.save_committed(Some(id(1, 7))).unwrap();
    append(&log, [entry(1, 1, 10)]).unwrap();
    drop(log);
    assert_eq!(open(&disk).state().committed, Some(id(1, 1)));
}

#[test]
fn entries_that_replace_lost_ones_are_not_recovered_as_committed() {
    let (disk, log) = start(&small());
    append(&log, [entry(1, 0, 10)]).unwrap();
    log.save_committed(Some(id(1, 7))).unwrap();
    append(&log, [entry(1, 1, 10)]).unwrap();
    drop(log);
    let log = open(&disk);
    append(&log, [entry(2, 2, 10)]).unwrap();
    drop(log);
    assert_eq!(open(&disk).state().committed, Some(id(1, 1)));
}

#[test]
fn entries_awaiting_truncation_are_not_recorded_as_committed() {
    let (disk, log) = start(&small());
    // The writer pauses after each of the first two batches.
    let ((stands, has_stopped), (go_on, may_go_on)) = (mpsc::channel(), mpsc::channel());
    let may_go_on = Arc::new(Mutex::new(may_go_on));
    let stopping = || -> Box<dyn Completion> {
        let (stands, may_go_on) = (stands.clone(), Arc::clone(&may_go_on));
        Box::new(move |result: Outcome| {
            stands.send(result).unwrap();
            may_go_on
                .lock()
                .recv_timeout(Duration::from_secs(20))
                .unwrap_or(());
        })
    };
    log.append([entry(1, 0, 10)], stopping()).unwrap();
    wait(&has_stopped).unwrap();
    log.append([entry(1, 1, 10)], stopping()).unwrap();
    log.truncate_after(Some(id(1, 0))).unwrap();
    log.append([entry(2, 1, 10), entry(2, 2, 10)], waiter().0)
        .unwrap();
    log.save_committed(Some(id(2, 2))).unwrap();
    go_on.send(()).unwrap();
    wait(&has_stopped).unwrap();
    let found = after_a_power_cut(&disk);
    drop(go_on);
    assert_eq!(all(&found), [entry(1, 0, 10), entry(1, 1, 10)]);
    assert_eq!(found.state().committed, None);
}

#[test]
fn reads_stop_near_the_byte_limit_and_give_at_least_one_entry() {
    for cache_bytes_max in [0, 1 << 20] {
        let (_, log) = start(&LogOptions {
            cache_bytes_max,
            ..small()
        });
        append_each(&log, 50, 400);
        assert_eq!(log.find(3, 50, 0).read().unwrap(), [entry(1, 3, 400)]);
        let some = log.find(3, 50, 4000).read().unwrap();
        assert!(some.len() > 3 && some.len() < 20, "{}", some.len());
        let indexes: Vec<u64> = some.iter().map(|entry| entry.id.index).collect();
        assert_eq!(indexes, (3..3 + some.len() as u64).collect::<Vec<u64>>());
    }
}

#[test]
fn entries_found_before_a_purge_can_be_read_after_it() {
    let (_, log) = start(&LogOptions {
        cache_bytes_max: 0,
        ..small()
    });
    append_each(&log, 50, 400);
    let found = log.find(0, 50, usize::MAX);
    assert!(!found.is_in_memory());
    log.purge(id(1, 49)).unwrap();
    append(&log, [entry(1, 50, 10)]).unwrap();
    log.close().unwrap();
    assert_eq!(found.read().unwrap().len(), 50);
}

/// The contents that a log may have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Model {
    entries: Vec<LogEntry>,
    purged: Option<EntryId>,
    vote: Option<SavedVote>,
}

impl Model {
    fn next(&self) -> u64 {
        let last = self.entries.last().map(|entry| entry.id).or(self.purged);
        last.map_or(0, |last| last.index + 1)
    }

    fn of(log: &Log) -> Result<Model, StorageError> {
        let state = log.state();
        let entries = log.find(0, u64::MAX, usize::MAX).read()?;
        Ok(Model {
            entries,
            purged: state.purged,
            vote: state.vote,
        })
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends entries of these lengths, in a new term or the old one.
    Append {
        lengths: Vec<usize>,
        new_term: bool,
    },
    Vote,
    /// Drops N entries at the end.
    Truncate(u64),
    /// Drops N entries at the beginning. N may exceed the log's length, as after a received
    /// snapshot.
    Purge(u64),
    Commit,
    /// Waits for all operations.
    Sync,
    Close,
    Kill,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let lengths = prop::collection::vec(prop_oneof![0..50_usize, 300..1500_usize], 1..6);
    let step = prop_oneof![
        8 => (lengths, prop::bool::weighted(0.2))
            .prop_map(|(lengths, new_term)| Step::Append { lengths, new_term }),
        2 => Just(Step::Vote),
        2 => (1..6_u64).prop_map(Step::Truncate),
        2 => prop_oneof![1..8_u64, 20..25_u64].prop_map(Step::Purge),
        1 => Just(Step::Commit),
        4 => Just(Step::Sync),
        1 => Just(Step::Close),
        1 => Just(Step::Kill),
    ];
    prop::collection::vec(step, 1..40)
}

/// Runs steps, and tracks the contents that each would leave if it were the last to reach the disk.
struct Trial {
    disk: MemoryDisk,
    options: LogOptions,
    log: Log,
    term: u64,
    /// The contents after each change that may be durable. The oldest change is known to be
    /// durable.
    possible: Vec<Model>,
    waiting: Vec<(usize, mpsc::Receiver<Outcome>)>,
    changes: usize,
}

impl Trial {
    fn new(disk: MemoryDisk, options: LogOptions) -> Result<Trial, StorageError> {
        let log = try_open(&disk, &options)?;
        let possible = vec![Model::of(&log)?];
        let term = possible[0].entries.last().map_or(1, |entry| entry.id.term);
        Ok(Trial {
            disk,
            options,
            log,
            term,
            possible,
            waiting: Vec::new(),
            changes: 0,
        })
    }

    fn now(&self) -> Model {
        self.possible.last().cloned().unwrap()
    }

    fn change(&mut self, model: Model) {
        self.possible.push(model);
        self.changes += 1;
    }

    /// Checks for new completions, and forgets contents that are no longer possible.
    fn learn(&mut self) {
        let changes = self.changes;
        let mut durable = None;
        self.waiting
            .retain(|(change, receive)| match receive.try_recv() {
                Ok(Ok(())) => {
                    durable = Some(*change);
                    false
                }
                Ok(Err(_)) | Err(mpsc::TryRecvError::Disconnected) => false,
                Err(mpsc::TryRecvError::Empty) => true,
            });
        if let Some(durable) = durable {
            // A completion that arrives during the check is seen after the later ones, and adds
            // nothing.
            let oldest = (self.possible.len() - 1).saturating_sub(changes - durable);
            self.possible.drain(..oldest);
            // Offsets count from the end, so nothing else moves.
        }
    }

    fn step(&mut self, step: &Step) -> Outcome {
        let mut model = self.now();
        match step {
            Step::Append { lengths, new_term } => {
                self.term += u64::from(*new_term);
                let first = model.next();
                let entries: Vec<LogEntry> = (first..)
                    .zip(lengths)
                    .map(|(index, length)| entry(self.term, index, *length))
                    .collect();
                let (done, receive) = waiter();
                self.log.append(entries.clone(), done)?;
                for entry in entries {
                    model.entries.push(entry);
                    self.change(model.clone());
                }
                self.waiting.push((self.changes, receive));
            }
            Step::Vote => {
                self.term += 1;
                let vote = SavedVote {
                    term: self.term,
                    server: 1,
                    committed: self.term.is_multiple_of(2),
                };
                let (done, receive) = waiter();
                self.log.save_vote(vote, done)?;
                model.vote = Some(vote);
                self.change(model);
                self.waiting.push((self.changes, receive));
            }
            Step::Truncate(count) => {
                let count = usize::try_from(*count).unwrap();
                let keep = model.entries.len().saturating_sub(count);
                model.entries.truncate(keep);
                let last = model.entries.last().map(|entry| entry.id).or(model.purged);
                self.log.truncate_after(last)?;
                self.change(model);
            }
            Step::Purge(count) => {
                let first = model.entries.first();
                let first = first.map_or(model.next(), |entry| entry.id.index);
                let upto = first + count - 1;
                let known = model.entries.iter().find(|entry| entry.id.index == upto);
                let id = known.map_or(id(self.term, upto), |entry| entry.id);
                self.log.purge(id)?;
                model.entries.retain(|entry| entry.id.index > upto);
                model.purged = Some(id);
                self.change(model);
            }
            Step::Commit => {
                let last = model.entries.last().map(|entry| entry.id);
                self.log.save_committed(last)?;
            }
            Step::Sync => {
                let (done, receive) = waiter();
                self.log.append([], done)?;
                wait(&receive)?;
            }
            Step::Close => {
                self.log.close()?;
                self.restart()?;
                // After a clean close, only one state is possible.
                assert_eq!(self.possible.len(), 1);
            }
            Step::Kill => {
                self.log.end(Stop::Abandon);
                self.restart()?;
            }
        }
        Ok(())
    }

    /// Reopens the log and checks that its contents match one of the possible models.
    fn restart(&mut self) -> Outcome {
        self.learn();
        let closed = self.log.shared.inner.lock().closed;
        self.log = try_open(&self.disk, &self.options)?;
        let found = Model::of(&self.log)?;
        if closed {
            assert_eq!(found, self.now(), "a clean close loses nothing");
        }
        let possible = &self.possible;
        let is_one = possible.contains(&found);
        assert!(is_one, "found {found:#?}, of these possible: {possible:#?}");
        let committed = self.log.state().committed;
        assert!(committed <= self.log.state().last);
        let term = found.entries.last().map_or(1, |entry| entry.id.term);
        self.term = self.term.max(term);
        self.possible = vec![found];
        self.waiting.clear();
        self.changes = 0;
        Ok(())
    }
}

proptest! {
    // Failures cannot be replayed, as the batches depend on the threads' timing.
    #![proptest_config(ProptestConfig {
        cases: 500,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// The power is cut at any change of the disk, and any part of the unsynced data is kept. The
    /// log then has the effect of some prefix of the calls, which includes all that were completed.
    #[test]
    fn a_power_cut_at_any_point_preserves_acknowledged_operations_in_order(
        steps in steps(),
        cuts in prop::collection::vec((0..60_u64, any::<u64>()), 1..6),
        no_cache in any::<bool>(),
        seals in any::<bool>(),
    ) {
        let options = LogOptions {
            cache_bytes_max: if no_cache { 0 } else { 4 << 10 },
            seal_after: if seals { Duration::ZERO } else { Duration::from_secs(3600) },
            ..small()
        };
        let mut run = Trial::new(new_disk(&options), options).unwrap();
        let mut cuts = cuts.into_iter();
        let mut cut_next = |disk: &MemoryDisk, changes_max: u64| {
            if let Some((nth, seed)) = cuts.next() {
                disk.cut_power_at(nth % changes_max + 1, seed);
            }
        };
        cut_next(&run.disk, 60);
        for step in &steps {
            if run.step(step).is_err() {
                run.log.end(Stop::Abandon);
                run.learn();
                run.disk = run.disk.power_on();
                // The next cut may happen during recovery.
                cut_next(&run.disk, 10);
                if run.restart().is_err() {
                    run.disk = run.disk.crash(|| true);
                    run.restart().unwrap();
                }
                cut_next(&run.disk, 60);
            }
            run.learn();
            // Readers see every operation, durable or not, unless the power is off.
            if let Ok(seen) = Model::of(&run.log) {
                prop_assert_eq!(run.now(), seen);
            }
        }
    }
}

#[test]
fn the_maximum_batch_sequence_is_reported_as_damage() {
    let options = small();
    let disk = new_disk(&options);
    let mut batch = BatchBuffer::default();
    batch.clear();
    batch.insert_checkpoint(&Checkpoint::default());
    let place = Place {
        seed: checksum_seed(IDENTITY.cluster, IDENTITY.server),
        segment: 1,
        sequence: u64::MAX,
        previous: 0,
    };
    let (bytes, _) = batch.finish(place, true);
    let mut file = disk.contents(&segment_path(1)).unwrap();
    file[SECTOR..SECTOR + bytes.len()].copy_from_slice(bytes);
    disk.plant(&segment_path(1), &file);
    let refused = try_open(&disk, &options).unwrap_err();
    assert!(matches!(refused, StorageError::Damaged { .. }), "{refused}");
}

#[test]
fn entries_leave_memory_once_the_applier_and_all_readers_have_them() {
    const LENGTH: usize = 200 << 10;
    let log = Arc::new(
        start(&LogOptions {
            segment_bytes: 2 << 20,
            seal_after: Duration::from_secs(3600),
            ..LogOptions::default()
        })
        .1,
    );
    let (slow, fast) = (Reader::new(log.clone(), 0), Reader::new(log.clone(), 0));
    append_each(&log, 5, LENGTH);
    let first_in_memory = |applied| {
        log.note_applied(applied);
        (0..5).find(|index| log.find(*index, 5, 0).is_in_memory())
    };
    fast.move_to(4);
    assert_eq!(first_in_memory(3), Some(0));
    slow.move_to(2);
    assert_eq!(first_in_memory(3), Some(2));
    drop(slow);
    assert_eq!(first_in_memory(3), Some(3));
    assert_eq!(first_in_memory(5), Some(4));
    assert!(
        all(&log)
            .into_iter()
            .eq((0..5).map(|index| entry(1, index, LENGTH)))
    );
}

/// Appends single entries from a serving thread until one is written inline by such a thread.
/// Returns the next index.
fn append_until_one_is_written_here(runtime: &tokio::runtime::Runtime, log: &Arc<Log>) -> u64 {
    for index in 0..10_000 {
        let (log, (send, receive)) = (log.clone(), mpsc::channel());
        let done = move |result: Outcome| {
            let is_here = tokio::runtime::Handle::try_current().is_ok();
            send.send(result.map(|()| is_here)).unwrap();
        };
        runtime.spawn(async move { log.append([entry(1, index, 10)], Box::new(done)) });
        if receive
            .recv_timeout(Duration::from_secs(20))
            .unwrap()
            .unwrap()
        {
            return index + 1;
        }
    }
    panic!("the log's own thread has written them all");
}

#[test]
fn inline_writes_by_a_serving_thread_are_durable_and_sealed() {
    let runtime = threads::builder(2).build().unwrap();
    let (disk, log) = start(&LogOptions {
        seal_after: Duration::from_millis(50),
        ..small()
    });
    let log = Arc::new(log);
    let next = append_until_one_is_written_here(&runtime, &log);
    let last = id(1, next - 1);
    log.save_committed(Some(last)).unwrap();
    wait_for(|| is_sealed(&disk, last));
    log.close().unwrap();

    let (disk, log) = start(&small());
    let log = Arc::new(log);
    let last = id(1, append_until_one_is_written_here(&runtime, &log) - 1);
    assert_eq!(after_a_power_cut(&disk).state().last, Some(last));
}

#[test]
fn segments_grow_from_a_short_first_one_to_the_configured_length() {
    let disk = new_disk(&small());
    let options = LogOptions {
        segment_bytes: 48 << 10,
        ..small()
    };
    let log = try_open(&disk, &options).unwrap();
    append_each(&log, 120, 1 << 10);
    let kib = [1, 2, 3, 4, 5].map(|n| disk.contents(&segment_path(n)).unwrap().len() >> 10);
    assert_eq!(kib, [8, 16, 32, 48, 48]);
    assert_eq!(after_a_power_cut(&disk).state().last, Some(id(1, 119)));
}
