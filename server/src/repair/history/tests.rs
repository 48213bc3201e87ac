//! Every retained moment equals the state that the server had then, in its own files and in an archive.

mod reading;
mod space;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_protocol::Zxid;
use quorate_state::{Action, Command, Origin, Rules};
use tempfile::TempDir;

use super::archive::{self, Listing};
use super::chunk::Chunk;
use super::timeline::time_of;
use super::{HistoryError, Moment, Timeline};
use crate::archive::archiver::{Archiver, Space};
use crate::repair::backup::Source;
use crate::repair::offline::Folders;
use crate::repair::offline::check::check;
use crate::repair::offline::maker::{BLANK, Maker, NORMAL, data};
use crate::storage::snapshots::{self, SnapshotStore};
use crate::storage::{Identity, StorageError};

const HOUR: Duration = Duration::from_secs(3600);

/// A server, and the digest of its state after each entry. Zxids equal indexes.
struct Scene {
    maker: Maker,
    digests: BTreeMap<u64, u64>,
    archive: TempDir,
}

impl Scene {
    fn new() -> Self {
        let maker = Maker::new(1);
        maker.vote(1, 1);
        maker.snapshot();
        let digests = BTreeMap::from([(0, maker.state.digest())]);
        Self {
            maker,
            digests,
            archive: TempDir::new().unwrap(),
        }
    }

    /// Applies one command for each time. Each changes the digest.
    fn write(&mut self, times: impl IntoIterator<Item = i64>) {
        for time_ms in times {
            let index = self.maker.next;
            let action = Action::Admit {
                server: 9,
                incarnation: index,
            };
            let command = Command {
                time_ms,
                origin: Origin::default(),
                rules: Rules::default(),
                action,
            };
            self.maker.add(1, NORMAL, command.encode(0).unwrap());
            self.maker.commit(index);
            self.digests.insert(index, self.maker.state.digest());
        }
    }

    fn folders(&self) -> Folders {
        Folders::on(Arc::new(self.maker.disk.clone()), data(), data()).unwrap()
    }

    fn store(&self) -> SnapshotStore {
        SnapshotStore::open(Arc::new(self.maker.disk.clone()), data(), 7).unwrap()
    }

    /// Takes a snapshot, and purges everything before it.
    fn compact(&self) {
        self.maker.snapshot();
        let oldest = self.store().purge(1).unwrap().unwrap();
        self.maker.log.purge(oldest).unwrap();
    }

    fn archiver(&self, server: u64) -> Archiver {
        Archiver::new(
            self.archive.path(),
            Identity {
                cluster: 7,
                server,
                incarnation: 0,
            },
            HOUR,
        )
    }

    fn round(&self, archiver: &mut Archiver, applied: u64) -> Result<(), StorageError> {
        let space = Space {
            free: &|_| None,
            headroom: 0,
        };
        archiver.round(&self.maker.log, &self.store(), applied, space)
    }

    fn archived(&self) -> Timeline {
        Timeline::of_archive(self.archive.path()).unwrap()
    }

    /// The indexes after which the state can be read. Each such state must be the right one.
    fn readable(&self, timeline: &Timeline) -> Vec<u64> {
        let is_readable = |(index, digest): &(&u64, &u64)| {
            let read = timeline.read(Moment::Before(Zxid(index.cast_signed() + 1)));
            read.map(|past| assert_eq!(past.state.digest(), **digest, "{index}"))
                .is_ok()
        };
        self.digests
            .iter()
            .filter(is_readable)
            .map(|(index, _)| *index)
            .collect()
    }
}

fn zxid_at(timeline: &Timeline, time_ms: i64) -> Result<i64, HistoryError> {
    timeline
        .read(Moment::At(time_ms))
        .map(|past| past.state.last_zxid().0)
}

#[test]
fn every_moment_since_the_oldest_snapshot_is_read_and_no_other() {
    let mut scene = Scene::new();
    scene.write([100, 200, 300]);
    scene.compact();
    scene.write([400, 400, 500]);
    scene.maker.snapshot();
    scene.write([600, 700]);
    let timeline = Timeline::of_server(&scene.folders()).unwrap();
    assert_eq!(scene.readable(&timeline), [3, 4, 5, 6, 7, 8]);
    assert_eq!(
        [400, 499, 500, 650, 700].map(|ms| zxid_at(&timeline, ms).unwrap()),
        [5, 5, 6, 7, 8]
    );
    let too_old = zxid_at(&timeline, 399);
    assert!(
        matches!(too_old, Err(HistoryError::TooOld { oldest: Some(it) }) if it.time_ms == 400),
        "{too_old:?}"
    );
    let too_new = zxid_at(&timeline, 701);
    assert!(
        matches!(too_new, Err(HistoryError::TooNew { newest: Some(it) }) if it.zxid == 8),
        "{too_new:?}"
    );
    for zxid in [i64::MIN, 0, 10, i64::MAX] {
        timeline.read(Moment::Before(Zxid(zxid))).unwrap_err();
    }
}

#[test]
fn a_time_that_occurs_twice_is_refused_with_both_places() {
    let mut scene = Scene::new();
    scene.write([100, 300, 150, 400]);
    let timeline = Timeline::of_server(&scene.folders()).unwrap();
    let Err(HistoryError::Ambiguous { candidates }) = zxid_at(&timeline, 200) else {
        panic!("the time occurs twice");
    };
    let first_undone = candidates.iter().map(|it| it.first_undone.unwrap().zxid);
    assert_eq!(Vec::from_iter(first_undone), [2, 4]);
    assert_eq!(zxid_at(&timeline, 350).unwrap(), 3);
}

#[test]
fn a_plain_backup_has_only_the_newest_state_and_one_with_history_has_all() {
    let mut scene = Scene::new();
    scene.write([1, 2]);
    scene.maker.snapshot();
    scene.write([3, 4]);
    let plain = Source::open(&scene.folders()).and_then(Source::without_history);
    for (source, expected) in [
        (plain, &[4][..]),
        (Source::with_history(&scene.folders()), &[0, 1, 2, 3, 4]),
    ] {
        let folders = source.unwrap().folders().unwrap();
        let report = check(&folders).unwrap();
        assert!(report.is_sound(), "{report:#?}");
        assert_eq!(
            scene.readable(&Timeline::of_server(&folders).unwrap()),
            expected
        );
    }
}

#[test]
fn two_servers_share_an_archive_that_outlives_their_logs() {
    let mut scene = Scene::new();
    let (mut one, mut lagging) = (scene.archiver(1), scene.archiver(2));
    for round in 0..3 {
        scene.write((1..=4).map(|step| 10 * (4 * round + step)));
        let applied = scene.maker.next - 1;
        scene.round(&mut lagging, applied - 2).unwrap();
        scene.round(&mut one, applied).unwrap();
        scene.round(&mut lagging, applied - 1).unwrap();
        scene.compact();
    }
    let timeline = scene.archived();
    assert_eq!(scene.readable(&timeline), Vec::from_iter(0..=12));
    assert!((1..=12).all(|index| zxid_at(&timeline, 10 * index).unwrap() == index));
    assert!((1..12).all(|index| zxid_at(&timeline, 10 * index + 5).unwrap() == index));
    let chain = timeline.verify().unwrap();
    assert_eq!(
        (
            chain.entries,
            chain.problems.len(),
            one.gaps(&scene.maker.log)
        ),
        (12, 0, 0)
    );
}

#[test]
fn a_gap_is_counted_while_the_archive_is_still_unwritable_and_the_archive_goes_on_after_it() {
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    scene.write([10, 20]);
    scene.round(&mut archiver, 2).unwrap();
    // Every write fails, as on a full disk.
    let obstacle = archive::folder_of(scene.archive.path(), 7).join("server-1.tmp");
    fs::create_dir(&obstacle).unwrap();
    scene.write([30, 40]);
    scene.round(&mut archiver, 4).unwrap_err();
    assert_eq!(archiver.gaps(&scene.maker.log), 0);
    scene.compact();
    scene.write([50, 60]);
    scene.round(&mut archiver, 6).unwrap_err();
    assert_eq!(archiver.gaps(&scene.maker.log), 1);

    fs::remove_dir(obstacle).unwrap();
    scene.round(&mut archiver, 6).unwrap();
    let timeline = scene.archived();
    assert_eq!(scene.readable(&timeline), [0, 1, 2, 4, 5, 6]);
    assert!(matches!(
        zxid_at(&timeline, 35),
        Err(HistoryError::Gap { after: Zxid(2) })
    ));
    assert_eq!(timeline.verify().unwrap().problems.len(), 1);
}

#[test]
fn an_archive_keeps_the_newest_snapshot_beyond_its_retention_and_all_after_it() {
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    let folder = archive::folder_of(scene.archive.path(), 7);
    for time_ms in [1, 2, 3] {
        scene.write([time_ms]);
        scene.maker.snapshot();
        scene.round(&mut archiver, scene.maker.next - 1).unwrap();
        for index in Listing::read(&folder).unwrap().snapshots {
            let file = fs::File::open(folder.join(snapshots::name_upto(index))).unwrap();
            file.set_modified(SystemTime::now() - 2 * HOUR).unwrap();
        }
    }
    assert_eq!(scene.readable(&scene.archived()), [2, 3]);
    assert_eq!(archiver.gaps(&scene.maker.log), 0);
}

#[test]
fn a_chunk_without_commands_does_not_make_an_earlier_time_readable() {
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    scene.maker.add(1, BLANK, bytes::Bytes::new());
    scene.round(&mut archiver, 1).unwrap();
    scene.write([100, 200]);
    scene.round(&mut archiver, 3).unwrap();
    assert!(matches!(
        zxid_at(&scene.archived(), 99),
        Err(HistoryError::TooOld { .. })
    ));
    assert_eq!(zxid_at(&scene.archived(), 100).unwrap(), 2);
}

#[test]
fn a_damaged_chunk_fails_verification_and_only_the_moments_that_need_it() {
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    scene.write([1, 2, 3, 4]);
    scene.round(&mut archiver, 2).unwrap();
    scene.round(&mut archiver, 4).unwrap();
    let folder = archive::folder_of(scene.archive.path(), 7);
    let last = Listing::read(&folder).unwrap().chunks[1].path(&folder);
    let whole = fs::read(&last).unwrap();
    for length in [0, 3, whole.len() / 2, whole.len() - 1] {
        fs::write(&last, &whole[..length]).unwrap();
        scene.archived().verify().unwrap_err();
        assert_eq!(scene.readable(&scene.archived()), [0, 1, 2], "{length}");
    }
}

#[test]
fn a_stored_chunk_of_version_1_opens() {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/repair/history/samples");
    let (folder, cluster) = archive::find(&samples).unwrap();
    let chunk: Chunk = Listing::read(&folder).unwrap().chunks[1];
    let newest = chunk
        .read(&folder, cluster)
        .unwrap()
        .iter()
        .filter_map(time_of)
        .max();
    assert_eq!(newest, Some(chunk.newest_ms));
    let past = Timeline::of_archive(&samples)
        .unwrap()
        .read(Moment::Newest)
        .unwrap();
    assert_eq!(past.state.stat("/sample").map(|stat| stat.version), Some(1));
}

#[test]
fn the_retention_keeps_young_snapshots_and_the_one_before_them() {
    let (scene, folder) = (Scene::new(), TempDir::new().unwrap());
    let mut store =
        SnapshotStore::open(Arc::new(crate::storage::file::RealDisk), folder.path(), 7).unwrap();
    for (index, hours) in [(1, 9), (2, 5), (3, 3), (4, 1)] {
        let mut info = scene
            .store()
            .list()
            .unwrap()
            .remove(0)
            .unwrap()
            .info()
            .clone();
        info.last = info
            .last
            .map(|last| crate::storage::log::EntryId { index, ..last });
        let written = store.begin(info).unwrap().finish().unwrap();
        fs::File::open(written.path())
            .unwrap()
            .set_modified(SystemTime::now() - hours * HOUR)
            .unwrap();
    }
    assert_eq!(store.retained().unwrap(), 0);
    store.set_retention(4 * HOUR);
    assert_eq!(store.retained().unwrap(), 3);
}
