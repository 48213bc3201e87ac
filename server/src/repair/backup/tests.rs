//! Backups of a server that runs, on real files.

use std::fs::{self, File};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quorate_protocol::Zxid;
use quorate_state::State;
use tempfile::TempDir;

use super::save::SaveOptions;
use super::schedule::Schedule;
use super::*;
use crate::raft::snapshot_io;
use crate::repair::bootstrap::{RecoveredData, Terms, first_zxid};
use crate::repair::offline::Folders;
use crate::repair::offline::check::{Start, check};
use crate::repair::offline::maker::{BLANK, Maker, data, options, sound};
use crate::storage::memory::MemoryDisk;
use crate::storage::{DataDir, StorageError};
use crate::system::clock::Clock;
use crate::system::random::Randomness;

const WALL_MS: i64 = 1_800_000_000_000;

#[derive(Debug)]
struct Still(i64);

impl Clock for Still {
    fn wall_ms(&self) -> i64 {
        self.0
    }

    fn monotonic_us(&self) -> u64 {
        0
    }
}

#[derive(Debug)]
struct Fixed;

impl Randomness for Fixed {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(9);
    }
}

fn folders(disk: &MemoryDisk) -> Folders {
    Folders::on(Arc::new(disk.clone()), data(), data()).unwrap()
}

fn save_options(force: bool) -> SaveOptions {
    SaveOptions {
        time_ms: WALL_MS,
        force,
    }
}

fn go_on(_: Progress) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn save_to(disk: &MemoryDisk, target: &Path) -> Result<PathBuf, SaveError> {
    let source = Source::open(&folders(disk))?;
    Ok(save(&source, target, save_options(false), &mut go_on)?.0)
}

fn whole(path: &Path) -> Result<Archive, ArchiveError> {
    let archive = Archive::open(path)?;
    archive.check(&mut go_on)?;
    Ok(archive)
}

/// A backup of a server, and the folder that it is in.
fn backup_of(disk: &MemoryDisk) -> (TempDir, Archive) {
    let folder = TempDir::new().unwrap();
    let path = save_to(disk, folder.path()).unwrap();
    (folder, whole(&path).unwrap())
}

fn open(disk: &MemoryDisk) -> DataDir {
    DataDir::open_on(Arc::new(disk.clone()), data(), data()).unwrap()
}

/// Checks what a start would find. Nothing may be wrong.
fn is_sound(folders: &Folders) {
    let report = check(folders).unwrap();
    assert!(report.is_sound(), "{report:#?}");
    assert_eq!(report.start, Start::Starts);
}

fn names(folder: &Path) -> Vec<String> {
    let files = fs::read_dir(folder).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

#[test]
fn a_backup_of_a_running_server_has_all_that_it_has_written() {
    let folder = TempDir::new().unwrap();
    let maker = sound();
    let path = save_to(&maker.disk, folder.path()).unwrap();
    let name = "quorate-0000000000000007-1-20270115T080000Z.tar";
    assert_eq!(names(folder.path()), [name]);
    let archive = whole(&path).unwrap();
    let last = maker.state.last_zxid();
    assert_eq!(archive.manifest().zxid, last.0);
    assert_eq!(archive.manifest().time_ms, WALL_MS);

    has_all(&archive, &maker.state);
}

/// Checks what a restore would find.
fn has_all(archive: &Archive, state: &State) {
    is_sound(&archive.folders().unwrap());
    let recovered = RecoveredData::read(&archive.folders().unwrap()).unwrap();
    let found = recovered.holdings();
    assert_eq!(Zxid(found.zxid), state.last_zxid());
    assert_eq!(found.znodes, state.node_count());
    assert_eq!(found.ephemerals, state.ephemeral_count());
    assert_eq!(found.sessions, state.session_count());
}

#[test]
fn a_copy_made_while_the_server_writes_is_a_log_that_it_could_have_left() {
    let mut maker = Maker::new(1);
    let disk = maker.disk.clone();
    let is_done = AtomicBool::new(false);
    let copy = || {
        let source = Source::open(&folders(&disk)).unwrap();
        let log = source.folders().unwrap().whole_log().unwrap();
        assert!(log.torn.is_none() && log.useless.is_empty());
        (log.state.last, source.files.len())
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            for number in 0..600 {
                maker.add(1, BLANK, vec![7; number % 900].into());
            }
            is_done.store(true, Ordering::Release);
        });
        let mut last = None;
        while !is_done.load(Ordering::Acquire) {
            let (found, _) = copy();
            assert!(found >= last, "it went back");
            last = found;
        }
    });
    let (last, files) = copy();
    assert_eq!(last.map(|last| last.index), Some(600));
    assert!(files > 10, "it went through several segments");
}

/// Whoever has no Quorate at hand can still look into a backup.
#[test]
fn tar_unpacks_a_backup_to_the_files_of_the_server() {
    let folder = TempDir::new().unwrap();
    let disk = sound().close();
    let path = save_to(&disk, folder.path()).unwrap();
    let unpacked = folder.path().join("unpacked");
    fs::create_dir(&unpacked).unwrap();
    let mut tar = Command::new("tar");
    let done = tar.arg("xf").arg(&path).arg("-C").arg(&unpacked).status();
    assert!(done.unwrap().success());
    let image = disk.image();
    let mut count = 0;
    for name in names(&unpacked) {
        if name != manifest::NAME {
            let found = fs::read(unpacked.join(&name)).unwrap();
            assert!(found == image[&data().join(&name)], "{name}");
            count += 1;
        }
    }
    assert!(count > 3, "there are an identity, a snapshot and segments");
    is_sound(&Folders::lock(&unpacked, &unpacked).unwrap());
}

#[test]
fn what_a_server_removes_while_it_is_saved_is_in_the_backup() {
    let folder = TempDir::new().unwrap();
    let maker = sound();
    let source = Source::open(&folders(&maker.disk)).unwrap();
    let state = State::load(&mut &*bytes_of(&maker.state)).unwrap();
    let mut maker = Some(maker);
    let path = save(&source, folder.path(), save_options(false), &mut |_| {
        if let Some(maker) = maker.take() {
            let last = maker.log.state().last.unwrap();
            maker.snapshot();
            maker.log.purge(last).unwrap();
            let disk = maker.close();
            for path in disk.image().into_keys() {
                crate::storage::file::Disk::remove(&disk, &path).unwrap();
            }
        }
        ControlFlow::Continue(())
    });
    let archive = whole(&path.unwrap().0).unwrap();
    has_all(&archive, &state);
}

fn bytes_of(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.view().write(&mut bytes).unwrap();
    bytes
}

#[test]
fn a_backup_that_lacks_its_last_byte_or_any_more_or_has_another_byte_anywhere_is_noticed() {
    let folder = TempDir::new().unwrap();
    let path = save_to(&sound().close(), folder.path()).unwrap();
    whole(&path).unwrap();
    let bytes = fs::read(&path).unwrap();
    let spoilt = folder.path().join("spoilt.tar");
    // The end of the manifest and what follows it byte by byte, and all else in steps that are no multiple of a block.
    let last = bytes.len() - 1600;
    for length in (0..last).step_by(509).chain(last..bytes.len()) {
        fs::write(&spoilt, &bytes[..length]).unwrap();
        let cut = whole(&spoilt).unwrap_err();
        let is_said = matches!(cut, ArchiveError::Incomplete { .. });
        assert!(is_said, "cut at {length}: {cut}");
    }
    fs::write(&spoilt, &bytes).unwrap();
    let file = File::options().write(true).open(&spoilt).unwrap();
    for at in (0..last).step_by(97).chain((last..bytes.len()).step_by(3)) {
        file.write_all_at(&[bytes[at] ^ 4], at as u64).unwrap();
        assert!(whole(&spoilt).is_err(), "changed at {at}");
        file.write_all_at(&[bytes[at]], at as u64).unwrap();
    }
    // Tapes, and tools that copy in blocks, fill up the last one.
    file.set_len(bytes.len() as u64 + 10_000).unwrap();
    whole(&spoilt).unwrap();
    let version = b"\"quorate_backup\": ";
    let mut parts = bytes.windows(version.len());
    let at = parts.position(|part| part == version);
    let mut later = bytes.clone();
    later[at.unwrap() + version.len()] = b'2';
    for (text, said) in [
        (&b""[..], "incomplete"),
        (b"\x1f\x8b\x08\x00", "gunzip"),
        (b"no archive at all", "not a Quorate backup"),
        (&later, "format version 2, but this release reads up to 1"),
    ] {
        fs::write(&spoilt, text).unwrap();
        let error = whole(&spoilt).unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
}

#[test]
fn a_file_that_exists_is_replaced_only_by_force_and_what_fails_leaves_nothing() {
    let folder = TempDir::new().unwrap();
    let disk = sound().close();
    let target = folder.path().join("kept.tar");
    fs::write(&target, "precious").unwrap();
    let refused = save_to(&disk, &target);
    assert!(matches!(refused, Err(SaveError::Exists { .. })));

    let source = Source::open(&folders(&disk)).unwrap();
    let mut total = 0;
    let other = folder.path().join("other.tar");
    let saved = save(&source, &other, save_options(false), &mut |progress| {
        assert!(progress.done <= progress.total);
        total = progress.total;
        ControlFlow::Continue(())
    });
    saved.unwrap();
    // Neither half, nor what was written and not read back.
    for part in [0, total / 2, total - 1] {
        let stop = &mut |progress: Progress| match progress.done > part {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        let stopped = save(&source, &target, save_options(true), stop);
        assert!(matches!(stopped, Err(SaveError::Stopped)), "{part}");
        assert_eq!(names(folder.path()), ["kept.tar", "other.tar"]);
        assert_eq!(fs::read(&target).unwrap(), b"precious");
    }
    // What a killed process has left is in nobody's way.
    fs::write(folder.path().join("kept.tar.tmp"), vec![1; 100_000]).unwrap();
    save(&source, &target, save_options(true), &mut go_on).unwrap();
    whole(&target).unwrap();
    assert_eq!(names(folder.path()), ["kept.tar", "other.tar"]);
}

#[test]
fn two_backups_do_not_write_to_one_file() {
    let folder = TempDir::new().unwrap();
    let disk = sound().close();
    let target = folder.path().join("one.tar");
    let source = Source::open(&folders(&disk)).unwrap();
    let mut second = None;
    let first = save(&source, &target, save_options(false), &mut |_| {
        second.get_or_insert_with(|| save_to(&disk, &target));
        ControlFlow::Continue(())
    });
    first.unwrap();
    assert!(matches!(second, Some(Err(SaveError::Busy { .. }))));
    whole(&target).unwrap();
}

#[test]
fn what_cannot_be_saved_is_said_before_anything_is_written() {
    let folder = TempDir::new().unwrap();
    let nobodys = MemoryDisk::new();
    open(&nobodys);
    let refused = save_to(&nobodys, folder.path());
    assert!(matches!(refused, Err(SaveError::Nobodys { .. })));

    let joining = sound().close();
    open(&joining).joining().set(true).unwrap();
    let refused = save_to(&joining, folder.path());
    assert!(matches!(refused, Err(SaveError::Joining { .. })));

    let mut source = Source::open(&folders(&sound().close())).unwrap();
    source.files[0].part.stored = 1 << 60;
    let refused = save(&source, folder.path(), save_options(false), &mut go_on);
    assert!(matches!(refused, Err(SaveError::NoRoom { .. })));

    let refused = save_to(&sound().close(), &folder.path().join("none/b.tar"));
    assert!(matches!(refused, Err(SaveError::Write { .. })));
    assert!(names(folder.path()).is_empty());
}

/// A backup of a server whose disk has lost something would be found out when it is needed.
#[test]
fn damaged_data_are_not_saved() {
    let folder = TempDir::new().unwrap();
    let disk = sound().close();
    let segments = disk.image().into_keys();
    let path = segments.filter(|path| path.extension() == Some("log".as_ref()));
    let path = path.min().unwrap();
    let mut contents = disk.contents(&path).unwrap();
    contents[1500] ^= 1;
    disk.plant(&path, &contents);
    let refused = save_to(&disk, folder.path());
    assert!(matches!(refused, Err(SaveError::Storage(_))), "{refused:?}");
    assert!(names(folder.path()).is_empty());
}

#[test]
fn a_batch_that_was_durable_and_is_gone_is_damage_wherever_it_was() {
    let disk = sound().close();
    let image = disk.image();
    let segments = image.keys();
    let segments = segments.filter(|path| path.extension() == Some("log".as_ref()));
    let segments: Vec<_> = segments.collect();
    let source = Source::open(&folders(&disk)).unwrap();
    // Of the very last batch nobody can know, and after it there is a spare segment.
    let last = source.files.last().unwrap().path.clone();
    let mut others = segments.iter().filter(|path| **path < &last).peekable();
    assert!(others.peek().is_some());
    for path in others {
        let mut contents = image[*path].clone();
        contents[512..1024].fill(0);
        let damaged = MemoryDisk::from_image(&image);
        damaged.plant(path, &contents);
        let refused = Source::open(&folders(&damaged));
        assert!(refused.is_err(), "{}", path.display());
    }
    // Without the log's first segments nobody knows what was in them.
    let rest = image.iter().filter(|(path, _)| *path != segments[0]);
    let rest = rest.map(|(path, contents)| (path.clone(), contents.clone()));
    let refused = Source::open(&folders(&MemoryDisk::from_image(&rest.collect())));
    let is_missing = matches!(
        refused,
        Err(SaveError::Storage(StorageError::Missing { .. }))
    );
    assert!(is_missing, "{refused:?}");
}

#[test]
fn what_was_purged_is_known_from_the_log() {
    let maker = sound();
    let upto = maker.log.id_at(30).unwrap();
    maker.log.purge(upto).unwrap();
    let source = Source::open(&folders(&maker.close())).unwrap();
    let log = source.folders().unwrap().whole_log().unwrap();
    assert_eq!(log.state.purged, Some(upto));
}

fn terms(clock: &Still) -> Terms<'_> {
    Terms {
        clock,
        randomness: &Fixed,
        log: options(),
        server: None,
        member: None,
        past_damage: false,
    }
}

fn restored(
    archive: &Archive,
    sessions: Sessions,
    clock: &Still,
) -> Result<(Restored, State), RestoreError> {
    restored_on(&MemoryDisk::new(), archive, sessions, clock)
}

fn restored_on(
    disk: &MemoryDisk,
    archive: &Archive,
    sessions: Sessions,
    clock: &Still,
) -> Result<(Restored, State), RestoreError> {
    let mut data_dir = open(disk);
    let done = restore(archive, &mut data_dir, sessions, &terms(clock))?;
    assert_eq!(data_dir.identity(), Some(done.identity));
    is_sound(&folders(disk));
    let snapshots = folders(disk).snapshots().unwrap();
    let loaded = snapshot_io::load_newest(&snapshots, None).unwrap();
    Ok((done, loaded.state))
}

#[test]
fn a_restored_ensemble_has_the_tree_and_no_session_of_the_old_one() {
    let maker = sound();
    let (_folder, archive) = backup_of(&maker.disk);
    let (done, state) = restored(&archive, Sessions::End, &Still(WALL_MS + 5)).unwrap();
    assert_eq!(done.first_zxid, first_zxid(WALL_MS + 5));
    assert_eq!(state.last_zxid(), done.first_zxid);
    assert_ne!(done.identity.cluster, 7);
    assert_eq!((done.found.sessions, done.found.ephemerals), (1, 10));
    assert_eq!((state.session_count(), state.ephemeral_count()), (0, 0));
    for kind in ["before", "between", "after"] {
        for number in 0..20 {
            let path = format!("/{kind}{number}");
            let (old, new) = (maker.state.stat(&path), state.stat(&path));
            let is_ephemeral = old.unwrap().ephemeral_owner != 0;
            assert_eq!(new, old.filter(|_| !is_ephemeral), "{path}");
        }
    }

    let (_, state) = restored(&archive, Sessions::GoOn, &Still(WALL_MS)).unwrap();
    assert_eq!((state.session_count(), state.ephemeral_count()), (1, 10));
}

/// As after a takeover from a ZooKeeper that has held many elections: zxids are far above what the clock gives.
#[test]
fn zxids_go_on_above_all_that_was_written_since_the_backup() {
    let (_folder, archive) = backup_of(&sound().close());
    let (disk, years) = (MemoryDisk::new(), 20 * 365 * 24 * 3_600_000);
    let ahead = restored_on(&disk, &archive, Sessions::End, &Still(WALL_MS + years));
    let high = ahead.unwrap().0.first_zxid;
    let (_folder, archive) = backup_of(&disk);
    assert_eq!(archive.manifest().zxid, high.0);
    let day = 24 * 3_600_000;
    let (done, _) = restored(&archive, Sessions::End, &Still(WALL_MS + day)).unwrap();
    // A thousand writes in each millisecond.
    assert!(done.first_zxid.0 > high.0 + day * 1000);
    assert!(done.first_zxid < first_zxid(WALL_MS + years + 2 * day));
}

#[test]
fn a_backup_is_restored_neither_over_data_nor_by_a_clock_that_is_behind() {
    let disk = sound().close();
    let (_folder, archive) = backup_of(&disk);
    let behind = restored(&archive, Sessions::End, &Still(WALL_MS - 3_600_000));
    assert!(matches!(behind, Err(RestoreError::Clock { .. })));
    restored(&archive, Sessions::End, &Still(WALL_MS - 1000)).unwrap();

    let (before, terms) = (disk.image(), &terms(&Still(WALL_MS)));
    let refused = restore(&archive, &mut open(&disk), Sessions::End, terms);
    assert!(matches!(refused, Err(RestoreError::Occupied { .. })));
    assert!(disk.image() == before);
}

#[test]
fn a_directory_that_has_accepted_a_bootstrap_record_is_not_restored_into() {
    let (_folder, archive) = backup_of(&sound().close());
    let target = TempDir::new().unwrap();
    let founding = target.path().join("founding");
    fs::create_dir(&founding).unwrap();
    let ledger = include_bytes!("../bootstrap/samples/ledger-1");
    fs::write(founding.join("ledger"), ledger).unwrap();
    let mut dir = DataDir::open(target.path(), target.path()).unwrap();
    let terms = &terms(&Still(WALL_MS));
    let refused = restore(&archive, &mut dir, Sessions::End, terms);
    assert!(matches!(refused, Err(RestoreError::Storage(_))));
    fs::remove_dir_all(founding).unwrap();
    restore(&archive, &mut dir, Sessions::End, terms).unwrap();
}

fn schedule(disk: &MemoryDisk, folder: &Path, wall_ms: i64) -> Schedule {
    Schedule {
        folder: folder.to_owned(),
        interval: Duration::from_secs(3600),
        kept: 2,
        disk: Arc::new(disk.clone()),
        data: data().to_owned(),
        log: data().to_owned(),
        clock: Arc::new(Still(wall_ms)),
    }
}

#[test]
fn a_server_keeps_its_newest_backups_whatever_the_clock_says_and_deletes_nobody_elses() {
    let folder = TempDir::new().unwrap();
    let hour = 3_600_000;
    let mut other = Maker::new(2);
    other.open_session();
    for time in 0..3 {
        let schedule = schedule(&other.disk, folder.path(), WALL_MS + time * hour);
        schedule.make(None, &|| false).unwrap();
    }
    // Of server 1, by their names.
    let foreign = [
        "quorate-0000000000000007-1-20200101T000000Z.tar",
        "quorate-0000000000000007-1-20200101T000000Z-scheduled.tar",
        "quorate-0000000000000007-1-notes.txt",
        "quorate-0000000000000007-11-20200101T000000Z.tar.tmp",
    ];
    for name in foreign {
        fs::write(folder.path().join(name), "not ours").unwrap();
    }
    let abandoned = "quorate-0000000000000007-1-20210101T000000Z.tar.tmp";
    fs::write(folder.path().join(abandoned), "half").unwrap();
    let before = names(folder.path());

    let mut maker = sound();
    let session = maker.state.sessions().next().unwrap().0;
    let mut made = Vec::new();
    // The first ones are from a future that never came.
    for (number, time) in [90, 80, 0, 1, 2].into_iter().enumerate() {
        maker.create(1, session, &format!("/later{number}"), 0);
        let schedule = schedule(&maker.disk, folder.path(), WALL_MS + time * hour);
        let (path, manifest) = schedule.make(None, &|| false).unwrap();
        assert_eq!(manifest.zxid, maker.state.last_zxid().0);
        whole(&path).unwrap();
        made.push(path.file_name().unwrap().to_str().unwrap().to_owned());
    }
    let mut expected = before;
    expected.retain(|name| name != abandoned);
    expected.extend(made.split_off(3));
    expected.sort();
    assert_eq!(names(folder.path()), expected);
}

#[test]
fn a_backup_is_due_an_interval_after_the_last_one_also_after_a_restart() {
    let folder = TempDir::new().unwrap();
    let disk = sound().close();
    let hour = 3_600_000;
    let due = |wall_ms| schedule(&disk, folder.path(), wall_ms).due_in().as_secs();
    assert_eq!(due(WALL_MS), 0);
    let first = schedule(&disk, folder.path(), WALL_MS);
    first.make(None, &|| false).unwrap();
    for (wall_ms, expected) in [
        (WALL_MS, 3600),
        (WALL_MS + hour / 4, 2700),
        (WALL_MS + 5 * hour, 0),
        // The clock was put back.
        (WALL_MS - 500 * hour, 3600),
    ] {
        assert_eq!(due(wall_ms), expected, "at {wall_ms}");
    }
}

/// A released format opens for ever.
#[test]
fn a_backup_of_format_1_can_be_restored() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("1.tar");
    let packed = include_bytes!("samples/1.tar.zst");
    let bytes = zstd::bulk::decompress(packed, 1 << 20).unwrap();
    fs::write(&path, bytes).unwrap();
    let archive = whole(&path).unwrap();
    assert_eq!(archive.manifest().ensemble, "7e0302f27c83d5b9");
    assert_eq!(archive.manifest().zxid, 0x1_cec3_4d1f_4048);
    let (done, state) = restored(&archive, Sessions::End, &Still(WALL_MS)).unwrap();
    assert_eq!((done.found.znodes, done.found.ephemerals), (13, 1));
    assert_eq!(state.stat("/app/config").unwrap().version, 60);
    assert_eq!(state.stat("/app/queue").unwrap().cversion, 4);
    assert!(state.stat("/app/member").is_none());
}
