//! On a full disk, a server's history and its archive lose their oldest part, and no more than is needed.

use super::*;
use crate::storage::retention::{self, Shortage};

/// Commands per snapshot. Their chunk is several times as large as the snapshot.
const STEP: u64 = 200;
/// What the archiver leaves free on any disk.
const SLACK_BYTES: u64 = 64 << 10;

fn used(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.map(|file| file.metadata().unwrap().len()).sum()
}

impl Scene {
    fn step(&mut self) {
        self.write((0..STEP).map(|_| 1));
        self.maker.snapshot();
    }

    fn folder(&self) -> std::path::PathBuf {
        archive::folder_of(self.archive.path(), 7)
    }

    /// Archives everything on a disk of `capacity` bytes.
    fn round_on(
        &self,
        archiver: &mut Archiver,
        capacity: u64,
        headroom: u64,
    ) -> Result<(), StorageError> {
        let space = Space {
            free: &|folder| Some(capacity.saturating_sub(used(folder))),
            headroom,
        };
        archiver.round(&self.maker.log, &self.store(), self.maker.next - 1, space)
    }

    /// The number of the steps whose first moment can be read, which must be the newest steps.
    fn steps_left(&self, timeline: &Timeline) -> u64 {
        let steps = self.maker.next / STEP;
        let is_read = |step: &u64| {
            let past = timeline.read(Moment::Before(Zxid((step * STEP + 2).cast_signed())));
            past.map(|past| assert_eq!(past.state.digest(), self.digests[&(step * STEP + 1)]))
                .is_ok()
        };
        let left: Vec<u64> = (0..steps).filter(is_read).collect();
        assert!(left.iter().copied().eq(steps - left.len() as u64..steps));
        left.len() as u64
    }
}

/// Shrinks a server that is to keep three snapshots. Returns how many steps of its history are left.
fn shrink(scene: &mut Scene, adjust: impl FnOnce(&mut Shortage)) -> Option<u64> {
    let mut shortage = Shortage {
        kept: 3,
        base: u64::MAX,
        held_after: u64::MAX,
        missing_bytes: u64::MAX,
        urgent_bytes: 0,
        is_full: false,
    };
    adjust(&mut shortage);
    let (store, log) = (scene.store(), &scene.maker.log);
    for snapshot in store.list().unwrap() {
        store.verify(&snapshot.unwrap()).unwrap();
    }
    let shrunk = retention::shrink(&store, log, shortage).unwrap()?;
    log.purge(log.id_at(shrunk.purge_up_to).unwrap()).unwrap();
    // The vote follows the purge to the disk.
    scene.maker.vote(1, 1);
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while scene.maker.log.bytes_freed_by_purge(shrunk.purge_up_to) > 0 {
        assert!(
            std::time::Instant::now() < deadline,
            "no segment is removed"
        );
        std::thread::yield_now();
    }
    Some(scene.steps_left(&Timeline::of_server(&scene.folders()).unwrap()))
}

#[test]
fn a_server_deletes_its_oldest_history_first_and_configured_snapshots_only_if_that_is_urgent() {
    let mut scene = Scene::new();
    (0..6).for_each(|_| scene.step());
    let step_bytes = scene.maker.log.bytes_freed_by_purge(6 * STEP) / 6;
    let missing = |bytes| move |it: &mut Shortage| it.missing_bytes = bytes;
    assert_eq!(shrink(&mut scene, missing(step_bytes * 3 / 2)), Some(4));
    assert_eq!(shrink(&mut scene, missing(1)), Some(3));
    assert_eq!(shrink(&mut scene, missing(u64::MAX)), Some(2));
    assert_eq!(shrink(&mut scene, missing(u64::MAX)), None);
    assert_eq!(shrink(&mut scene, |it| it.urgent_bytes = 1), Some(1));
    assert_eq!(shrink(&mut scene, |it| it.urgent_bytes = u64::MAX), Some(0));
    assert_eq!(shrink(&mut scene, |it| it.urgent_bytes = u64::MAX), None);
    assert_eq!(scene.store().list().unwrap().len(), 1);
}

#[test]
fn the_snapshot_in_use_always_stays_and_the_log_that_a_follower_needs_goes_last() {
    let mut scene = Scene::new();
    (0..6).for_each(|_| scene.step());
    let purged = |scene: &Scene| scene.maker.log.state().purged.unwrap().index;
    shrink(&mut scene, |it| {
        (it.held_after, it.urgent_bytes) = (STEP, 1);
    });
    assert_eq!(purged(&scene), STEP);
    shrink(&mut scene, |it| {
        (it.base, it.held_after, it.urgent_bytes) = (5 * STEP, STEP, u64::MAX);
    });
    assert_eq!(purged(&scene), 5 * STEP);
    assert_eq!(scene.store().list().unwrap().len(), 2);
}

#[test]
fn an_archive_on_a_full_disk_goes_on_without_a_gap_and_without_its_oldest_part() {
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    for _ in 0..4 {
        scene.step();
        scene.round_on(&mut archiver, u64::MAX, 0).unwrap();
    }
    assert_eq!(archiver.shortened, None);
    let capacity = used(&scene.folder()) + SLACK_BYTES;
    for _ in 0..6 {
        scene.step();
        scene.round_on(&mut archiver, capacity, 0).unwrap();
        scene.compact();
        assert!((2..=4).contains(&scene.steps_left(&scene.archived())));
    }
    assert!(archiver.shortened.is_some());
    assert_eq!(archiver.gaps(&scene.maker.log), 0);

    // Another program fills the disk. Deleting the archive would not help.
    let before = used(&scene.folder());
    scene.step();
    scene.round_on(&mut archiver, 0, 0).unwrap_err();
    assert_eq!(used(&scene.folder()), before);
}

#[test]
fn an_archive_on_the_data_disk_releases_what_the_server_needs_and_starts_again_later() {
    const HEADROOM: u64 = 1 << 20;
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    for _ in 0..4 {
        scene.step();
        scene.round_on(&mut archiver, u64::MAX, HEADROOM).unwrap();
    }
    let capacity = 2 * HEADROOM + used(&scene.folder()) - 1;
    scene.round_on(&mut archiver, capacity, HEADROOM).unwrap();
    assert_eq!(scene.steps_left(&scene.archived()), 3);
    scene
        .round_on(&mut archiver, HEADROOM, HEADROOM)
        .unwrap_err();
    assert!(archiver.is_empty() && used(&scene.folder()) == 0);
    scene.round_on(&mut archiver, u64::MAX, HEADROOM).unwrap();
    assert_eq!(scene.steps_left(&scene.archived()), 4);
}

#[test]
fn a_torn_last_chunk_is_archived_again_or_counts_as_a_gap() {
    for is_purged in [false, true] {
        let mut scene = Scene::new();
        scene.write([1, 2, 3, 4]);
        for applied in [2, 4] {
            scene.round(&mut scene.archiver(1), applied).unwrap();
        }
        let last = Listing::read(&scene.folder()).unwrap().chunks[1];
        fs::write(last.path(&scene.folder()), "torn").unwrap();
        if is_purged {
            scene.compact();
        }
        let mut archiver = scene.archiver(1);
        scene.round(&mut archiver, 4).unwrap();
        assert_eq!(archiver.gaps(&scene.maker.log), u64::from(is_purged));
        assert_eq!(scene.readable(&scene.archived()).contains(&3), !is_purged);
    }
}

fn tear(path: &Path) {
    let bytes = fs::read(path).unwrap();
    fs::write(path, &bytes[..bytes.len() - 1]).unwrap();
}

#[test]
fn the_newest_files_are_archived_again_if_they_are_torn_while_the_server_runs() {
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    scene.write([1, 2]);
    scene.round(&mut archiver, 2).unwrap();
    let chunk = Listing::read(&scene.folder()).unwrap().chunks[0].path(&scene.folder());
    for path in [chunk, scene.folder().join(snapshots::name_upto(0))] {
        tear(&path);
        scene.round(&mut archiver, 2).unwrap();
        assert_eq!(scene.readable(&scene.archived()), [0, 1, 2]);
    }
}

#[test]
fn the_retention_never_keeps_a_torn_snapshot_in_place_of_an_intact_one() {
    // The newest snapshot, and an older one that is the last beyond the retention.
    for from_end in [1, 2] {
        let mut scene = Scene::new();
        let mut archiver = scene.archiver(1);
        for _ in 0..4 {
            scene.step();
            scene.round_on(&mut archiver, u64::MAX, 0).unwrap();
        }
        let listed = Listing::read(&scene.folder()).unwrap().snapshots;
        let old = &listed[..=listed.len() - from_end];
        let [.., intact, torn] = *old else {
            panic!("too few snapshots: {listed:?}");
        };
        let path = |index: u64| scene.folder().join(snapshots::name_upto(index));
        tear(&path(torn));
        for index in old {
            let file = fs::File::open(path(*index)).unwrap();
            file.set_modified(SystemTime::now() - 2 * HOUR).unwrap();
        }
        scene.round_on(&mut archiver, u64::MAX, 0).unwrap();
        assert_eq!(scene.steps_left(&scene.archived()), 4 - intact / STEP);
    }
}
