//! Tests of offline checks and merges, with intact and damaged directories, in memory and on disk.

use bytes::Bytes;
use quorate_protocol::Password;
use quorate_state::{Action, Command, Origin, Rules};

use super::check::{Problem, Report, Start, check};
use super::maker::{BLANK, Maker, data, options, sound};
use super::merge::{Difference, MergeError, Merged, Source, merge};
use super::*;
use crate::storage::log::{EntryId, RESERVE_FILE};
use crate::storage::memory::MemoryDisk;

fn folders_on(disk: &MemoryDisk) -> Folders {
    Folders::on(Arc::new(disk.clone()), data(), data()).expect("the identity is sound")
}

fn look(disk: &MemoryDisk) -> Report {
    let (before, changes) = (disk.image(), disk.changes());
    let report = check(&folders_on(disk)).expect("the folders can be read");
    assert_eq!(disk.changes(), changes, "looking changes nothing");
    assert!(disk.image() == before, "looking changes nothing");
    report
}

/// Opens the storage as startup does.
fn start(disk: &MemoryDisk) -> Result<(), StorageError> {
    // Use a copy, because a successful startup modifies the files.
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::from_image(&disk.image()));
    let folders = DataDir::open_on(disk, data(), data())?;
    let snapshots = folders.open_snapshots()?;
    let load = |purged| snapshot_io::load_newest(&snapshots, purged);
    folders.open_log_after(options(), Arc::new(|_| {}), load)?;
    Ok(())
}

fn flip(disk: &MemoryDisk, path: &Path, offset: usize) -> MemoryDisk {
    let mut image = disk.image();
    image.get_mut(path).expect("the file is there")[offset] ^= 4;
    MemoryDisk::from_image(&image)
}

#[test]
fn check_accepts_intact_directories_and_reproduces_the_state() {
    let maker = sound();
    let (digest, zxid) = (maker.state.digest(), maker.state.last_zxid().0);
    let entries = maker.next;
    let report = look(&maker.close());
    assert!(report.is_sound(), "{report:#?}");
    assert_eq!(report.start, Start::Starts);
    assert_eq!(report.notes, [""; 0]);
    let state = report.state.expect("it can be replayed");
    assert_eq!((state.digest, state.zxid), (digest, zxid));
    let log = report.log.expect("there is a log");
    assert_eq!((log.entries, log.sealed), (entries, true));
    assert_eq!(report.snapshots.len(), 2);
    assert!(report.segments.len() > 1, "{:?}", report.segments);
}

#[test]
fn directory_without_identity_is_new_if_empty_and_refused_otherwise() {
    let disk = MemoryDisk::new();
    disk.create_folder(data()).unwrap();
    let report = look(&disk);
    assert!(report.is_sound());
    assert_eq!((report.start, report.identity), (Start::New, None));

    let disk = sound().close();
    let mut image = disk.image();
    image.remove(&data().join("identity"));
    let report = look(&MemoryDisk::from_image(&image));
    assert!(matches!(report.start, Start::Refuses { .. }), "{report:#?}");
}

#[test]
fn torn_write_is_reported_with_its_offset_but_not_as_damage() {
    let maker = sound();
    let disk = maker.crash();
    let folders = folders_on(&disk);
    let mut end = None;
    let visit = |batch: &Batch| end = Some((batch.path.clone(), batch.offset + batch.length));
    folders.scan(visit).expect("it can be read");
    let (path, end) = end.expect("there are batches");
    // As if only the second sector of the next batch had been written.
    let mut image = disk.image();
    let from = usize::try_from(end).unwrap() + 512;
    image.get_mut(&path).unwrap()[from..from + 512].fill(9);
    let report = look(&MemoryDisk::from_image(&image));
    assert!(report.is_sound(), "{report:#?}");
    let expected = Start::CutsOff {
        path,
        offset: end + 512,
        bytes: 512,
    };
    assert_eq!(report.start, expected);
}

/// Flips a sample of the bits; `quorate-proof bit-flips` tests all of them.
#[test]
fn check_locates_damage_and_agrees_with_startup() {
    let disk = sound().close();
    let mut refused = 0;
    for (path, contents) in disk.image() {
        // The reserve file holds no data, and exists only if a background thread has already
        // written it.
        if path.ends_with(RESERVE_FILE) {
            continue;
        }
        for offset in (0..contents.len()).step_by(397) {
            let damaged = flip(&disk, &path, offset);
            let Ok(folders) = Folders::on(Arc::new(damaged.clone()), data(), data()) else {
                assert!(path.ends_with("identity"));
                continue;
            };
            let report = check(&folders).expect("the folders can be read");
            let refuses = match start(&damaged) {
                Ok(()) => None,
                Err(error) => Some(error.to_string()),
            };
            let said = match &report.start {
                Start::Refuses { why } => Some(why.clone()),
                _ => None,
            };
            assert_eq!(said, refuses, "{} at {offset}", path.display());
            let is_told = |problem: &Problem| problem.path == path && problem.offset.is_some();
            let is_torn = matches!(report.start, Start::CutsOff { .. });
            // Damage in the preallocated next segment is reported as a note.
            let is_noted = report
                .notes
                .iter()
                .any(|note| note.contains(path.to_str().unwrap()));
            assert!(
                report.problems.iter().any(is_told) || is_torn || is_noted,
                "{} at {offset}: {report:#?}",
                path.display()
            );
            refused += usize::from(said.is_some());
        }
    }
    assert!(refused > 10, "{refused} refusals");
}

#[test]
fn check_continues_after_the_first_damage() {
    let disk = sound().close();
    let segments: Vec<PathBuf> = disk
        .image()
        .into_keys()
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    let disk = flip(&flip(&disk, &segments[0], 700), &segments[1], 900);
    let disk = flip(&disk, &segments[0], 3000);
    let report = look(&disk);
    let places: Vec<_> = report
        .problems
        .iter()
        .map(|problem| problem.path.clone())
        .collect();
    assert!(
        places.iter().filter(|path| **path == segments[0]).count() >= 2,
        "{report:#?}"
    );
    assert!(places.contains(&segments[1]), "{report:#?}");
}

#[test]
fn check_detects_a_snapshot_that_differs_from_the_log() {
    let mut maker = sound();
    // Change the state without a log entry.
    let open = Action::OpenSession {
        timeout_ms: 1,
        password: Password::default(),
    };
    let command = Command {
        time_ms: 0,
        origin: Origin::default(),
        rules: Rules::default(),
        action: open,
    };
    maker.state.apply(maker.state.last_zxid(), command);
    maker.snapshot();
    let report = look(&maker.close());
    assert_eq!(report.problems.len(), 1, "{report:#?}");
    assert!(report.problems[0].what.contains("digest"), "{report:#?}");
    assert_eq!(report.start, Start::Starts);
}

#[test]
fn server_and_offline_inspection_exclude_each_other() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("data");
    assert!(Folders::lock(&path, &path).is_err(), "there is nothing");
    let server = DataDir::open(&path, &path).unwrap();
    let refused = Folders::lock(&path, &path).map(|_| ());
    assert!(
        matches!(refused, Err(StorageError::Locked { .. })),
        "{refused:?}"
    );
    drop(server);
    let one = Folders::lock(&path, &path).unwrap();
    let another = Folders::lock(&path, &path).expect("one more may look");
    let refused = DataDir::open(&path, &path).map(|_| ());
    assert!(
        matches!(refused, Err(StorageError::Locked { .. })),
        "{refused:?}"
    );
    drop((one, another));
    DataDir::open(&path, &path).expect("nobody looks any more");
}

/// Builds the disk of `server`, with one entry for each of `terms` after the common first entry.
/// The server knows that `committed` of them are committed.
fn with_terms(server: u64, terms: &[u64], committed: u64, voted: u64) -> MemoryDisk {
    let mut maker = Maker::new(server);
    for term in terms {
        maker.add(*term, BLANK, Bytes::new());
    }
    maker.commit(committed);
    maker.vote(voted, 1);
    maker.close()
}

fn merged(disks: &[MemoryDisk]) -> Result<Merged, MergeError> {
    let sources = disks.iter().map(|disk| Source::read(&folders_on(disk)));
    merge(&sources.collect::<Result<Vec<Source>, _>>()?)
}

#[test]
fn merge_is_certain_up_to_the_highest_known_commit() {
    let disks = [
        with_terms(1, &[1, 1, 2, 2], 3, 2),
        with_terms(2, &[1, 1, 2], 2, 2),
        with_terms(3, &[1], 0, 2),
    ];
    let merged = merged(&disks).expect("they belong together");
    assert_eq!(merged.differences, []);
    assert_eq!(merged.certain_upto, Some(3));
    let entries: Vec<(u64, u64, bool)> = merged
        .entries
        .iter()
        .map(|merged| {
            (
                merged.entry.id.index,
                merged.entry.id.term,
                merged.is_certain,
            )
        })
        .collect();
    let expected = [
        (0, 1, true),
        (1, 1, true),
        (2, 1, true),
        (3, 2, true),
        (4, 2, false),
    ];
    assert_eq!(entries, expected);
    assert_eq!((merged.missing, merged.overruled), (vec![], vec![]));
}

#[test]
fn majority_makes_an_entry_certain_only_without_later_votes() {
    // Two of three servers have entry 2, and both last voted in its term.
    let certain = [with_terms(1, &[1, 2], 0, 2), with_terms(2, &[1, 2], 0, 2)];
    assert_eq!(merged(&certain).unwrap().certain_upto, Some(2));
    // One server has voted in a later term, whose leader may have a different entry at that index.
    let in_doubt = [with_terms(1, &[1, 2], 0, 2), with_terms(2, &[1, 2], 0, 3)];
    assert_eq!(merged(&in_doubt).unwrap().certain_upto, Some(0));
    // One of three is not a majority.
    let alone = [with_terms(1, &[1, 2], 1, 2)];
    let merged = merged(&alone).unwrap();
    assert_eq!(merged.certain_upto, Some(1));
    assert_eq!(
        merged
            .entries
            .iter()
            .filter(|entry| !entry.is_certain)
            .count(),
        1
    );
}

#[test]
fn overruled_entries_are_not_a_contradiction() {
    let disks = [
        with_terms(1, &[1, 3, 3], 3, 3),
        with_terms(2, &[1, 2, 2], 1, 3),
    ];
    let merged = merged(&disks).unwrap();
    assert_eq!(merged.differences, []);
    assert_eq!(merged.overruled, [(2, 2, 3)]);
    assert_eq!(merged.certain_upto, Some(3));
}

#[test]
fn committed_entries_that_differ_are_a_contradiction() {
    let disks = [
        with_terms(1, &[1, 3, 3], 3, 3),
        with_terms(2, &[1, 2, 2], 2, 3),
    ];
    let expected = Difference::Committed {
        index: 2,
        servers: (1, 2),
        terms: (3, 2),
    };
    assert_eq!(merged(&disks).unwrap().differences, [expected]);
}

#[test]
fn different_entries_with_the_same_id_are_a_contradiction() {
    let with = |server, path: &str| {
        let mut maker = Maker::new(server);
        let session = maker.open_session();
        maker.create(1, session, path, 0);
        maker.create(1, session, "/same", 0);
        maker.close()
    };
    assert_eq!(
        merged(&[with(1, "/a"), with(2, "/a")]).unwrap().differences,
        []
    );
    let expected = Difference::Contents {
        id: EntryId { term: 1, index: 2 },
        servers: (1, 2),
    };
    assert_eq!(
        merged(&[with(1, "/a"), with(2, "/b")]).unwrap().differences,
        [expected]
    );
}

#[test]
fn agreement_on_an_entry_but_not_on_one_before_it_is_a_contradiction() {
    let disks = [
        with_terms(1, &[1, 2, 4], 0, 4),
        with_terms(2, &[1, 3, 4], 0, 4),
    ];
    let expected = Difference::Before {
        agreed: EntryId { term: 4, index: 3 },
        index: 2,
        servers: (1, 2),
    };
    assert_eq!(merged(&disks).unwrap().differences, [expected]);
}

#[test]
fn merged_log_begins_after_the_entries_purged_on_all_servers() {
    let purged = |server, upto| {
        let mut maker = Maker::new(server);
        for _ in 0..5 {
            maker.add(1, BLANK, Bytes::new());
        }
        maker.snapshot();
        maker.commit(5);
        maker
            .log
            .purge(EntryId {
                term: 1,
                index: upto,
            })
            .unwrap();
        maker.close()
    };
    let merged = merged(&[purged(1, 3), purged(2, 2)]).unwrap();
    assert_eq!(merged.differences, []);
    let first = merged
        .entries
        .first()
        .expect("some are left")
        .entry
        .id
        .index;
    assert_eq!((first, merged.certain_upto), (3, Some(5)));
    assert_eq!(merged.missing, []);
    assert_eq!(merged.zxids, Some(ZxidBase::new(0)));
}

#[test]
fn merge_rejects_duplicate_servers_and_directories_without_identity() {
    let twice = [with_terms(1, &[1], 1, 1), with_terms(1, &[1], 1, 1)];
    assert!(matches!(
        merged(&twice),
        Err(MergeError::Twice { server: 1, .. })
    ));
    let disk = MemoryDisk::new();
    disk.create_folder(data()).unwrap();
    assert!(matches!(merged(&[disk]), Err(MergeError::Nobodys { .. })));
}
