//! The ensemble's capacity, with servers in memory cgroups of different sizes.

use quorate_tests::client::{PERSISTENT, create, exists, set_record};
use quorate_tests::this_test::{assert_has, until};

use super::contained::{
    Contained, LIMIT_BYTES, REFUSED, UNLIMITED, batch_len, commit, flood, store,
};
use super::snapshots::delete_all;
use super::*;

const VALUE_BYTES: usize = 90_000;
const SMALL_LIMIT_BYTES: usize = LIMIT_BYTES * 3 / 8;
/// The capacity that this limit gives.
const SMALL_BYTES: usize = 36 * MIB;
const CAPACITY: &str = "quorate_stored_capacity_bytes";

/// Stores znodes until `quorate_stored_bytes` has grown by about `mib`. Returns their number.
pub(super) fn store_mib(session: &mut Connection, mib: usize) -> usize {
    let len = batch_len(VALUE_BYTES);
    // The allocator takes 128 KiB for each.
    let count = (mib * 8).next_multiple_of(len);
    for first in (0..count).step_by(len) {
        assert_eq!(store(session, "/data", first, VALUE_BYTES), 0);
    }
    count
}

/// The server must exit with an error, before the kernel kills it.
fn assert_too_small(scene: &mut Contained, id: u64) {
    let status = scene.ensemble.wait_exit(id).unwrap();
    assert!(status.code().is_some_and(|it| it != 0), "{status}");
    assert_has(&scene.ensemble.log(id), "memory limit of 96 MiB");
}

#[test]
#[ignore = "release check: needs a memory cgroup"]
fn the_smallest_voter_sets_the_capacity_while_it_is_down_and_growth_resumes_after_deletes() {
    let mut scene = Contained::start(&[LIMIT_BYTES, LIMIT_BYTES, SMALL_LIMIT_BYTES], &[]);
    scene.until_metric(1, CAPACITY, |bytes| bytes == SMALL_BYTES);
    assert!(scene.ensemble.stop(3).unwrap().success());
    scene.ensemble.wait_for_leader(&[1, 2]).unwrap();
    let mut session = scene.session(1);
    let count = flood(&mut session, "/data", VALUE_BYTES);
    let stored = scene.metric(1, "quorate_stored_bytes");
    assert!((SMALL_BYTES..SMALL_BYTES + MIB).contains(&stored));
    // Empty znodes look like the directories of locks.
    let mut flooder = scene.session(2);
    (0..).find(|n| {
        flooder
            .ask(&create(&format!("/{n}"), b"", PERSISTENT))
            .code()
            == REFUSED
    });
    scene.ensemble.spawn(3).unwrap();
    scene.take_locks(3);
    let health = scene.run(1, None, "health");
    assert_has(&health.stdout, "memory limit of server 3");
    delete_all(&mut session, "/data", 0..count / 4);
    assert_eq!(store(&mut session, "/more", 0, VALUE_BYTES), 0);
    scene.ensemble.check_running().unwrap();
}

#[test]
#[ignore = "release check: needs a memory cgroup"]
fn a_limit_that_is_lowered_below_the_data_stops_growth_but_not_locks() {
    let mut scene = Contained::start(&[LIMIT_BYTES; 3], &[]);
    let mut session = scene.session(1);
    store_mib(&mut session, 60);
    until(|| {
        let checked = scene.run_within(3, LIMIT_BYTES / 2, "check zoo.cfg").stdout;
        checked.contains("capacity").then_some(()).ok_or(checked)
    });
    scene.cgroups[2].set_limit(LIMIT_BYTES / 2);
    scene.restart(3);
    scene.until_metric(1, CAPACITY, |bytes| bytes == 48 * MIB);
    until(
        || match store(&mut scene.session(1), "/data", 0, VALUE_BYTES) {
            REFUSED => Ok(()),
            code => Err(code),
        },
    );
    for id in scene.ensemble.ids() {
        scene.take_locks(id);
    }
}

#[test]
#[ignore = "release check: needs a memory cgroup"]
fn data_from_before_the_capacity_keeps_growing_until_it_has_fitted_once() {
    let mut scene = Contained::start(&[LIMIT_BYTES / 2], &[UNLIMITED]);
    let count = store_mib(&mut scene.session(1), 55);
    assert!(scene.ensemble.stop(1).unwrap().success());
    // As after a migration or a restore, the directory has no record of a capacity.
    std::fs::remove_file(scene.ensemble.data_dir(1).join("capacity.json")).ok();
    scene.ensemble.set(UNLIMITED.0, "0");
    scene.ensemble.spawn(1).unwrap();
    scene.until_metric(1, CAPACITY, |bytes| bytes == 48 * MIB);
    assert_eq!(store(&mut scene.session(1), "/data", count, VALUE_BYTES), 0);
    let health = scene.run(1, None, "health");
    assert!(health.success, "{health:?}");
    assert_has(&health.stdout, "quorate.capacityBytes");
}

#[test]
#[ignore = "release check: needs a memory cgroup"]
fn a_server_that_is_too_small_for_the_log_or_the_snapshot_fails_alone() {
    let limits = [LIMIT_BYTES, LIMIT_BYTES, SMALL_LIMIT_BYTES];
    let mut scene = Contained::start(&limits, &[UNLIMITED, ("snapCount", "1000")]);
    scene.ensemble.kill(3);
    scene.ensemble.wait_for_leader(&[1, 2]).unwrap();
    store_mib(&mut scene.session(1), 140);
    // It fails when it catches up, and then when it replays its own log.
    for _ in 0..2 {
        scene.ensemble.spawn(3).unwrap();
        assert_too_small(&mut scene, 3);
    }
    scene.outrun_log();
    scene.ensemble.lose_data(3).unwrap();
    scene.ensemble.spawn(3).unwrap();
    assert_too_small(&mut scene, 3);
    scene.take_locks(1);
    scene.cgroups[2].set_limit(LIMIT_BYTES);
    scene.ensemble.spawn(3).unwrap();
    scene.take_locks(3);
    assert_eq!(scene.session(3).ask(&exists("/data0", false)).code(), 0);
}

#[test]
#[ignore = "release check: needs a memory cgroup"]
fn watches_leave_room_for_the_data_to_reach_its_capacity() {
    let mut scene = Contained::start(&[LIMIT_BYTES / 2; 3], &[]);
    let _watchers = [2, 3].map(|id| scene.watcher(id, 90 * MIB));
    flood(&mut scene.session(2), "/data", 100_000);
    assert!(scene.metric(2, "quorate_stored_bytes") >= scene.metric(2, CAPACITY));
    for id in scene.ensemble.ids() {
        scene.take_locks(id);
    }
    scene.ensemble.check_running().unwrap();
}

#[test]
#[ignore = "release check: needs a memory cgroup"]
fn sessions_count_toward_the_share_but_a_flood_of_watches_leaves_room_for_them() {
    let scene = Contained::start(&[SMALL_LIMIT_BYTES], &[]);
    let _watcher = scene.watcher(1, 60 * MIB);
    let open = || Connection::open(scene.ensemble.address(1), 40_000).ok();
    let sessions = Vec::from_iter(std::iter::from_fn(open).take(3_000));
    assert!((300..3_000).contains(&sessions.len()), "{}", sessions.len());
}

#[test]
#[ignore = "release check: needs a memory cgroup"]
fn overwrites_that_enlarge_records_leave_room_for_locks() {
    // The records of these values move into the next size class when they are first modified.
    const BYTES: usize = 1_000;
    let scene = Contained::start(&[LIMIT_BYTES], &[]);
    let mut session = scene.session(1);
    let count = flood(&mut session, "/", BYTES);
    let overwrite = |n| MultiOp::SetData(set_record(&format!("/{n}"), &[2; BYTES], -1));
    for first in (0..count).step_by(batch_len(BYTES)) {
        let numbers = first..first + batch_len(BYTES);
        commit(&mut session, numbers.map(overwrite).collect()).unwrap();
    }
    let stored = scene.metric(1, "quorate_stored_bytes");
    assert!(stored > scene.metric(1, CAPACITY) + 4 * MIB, "{stored}");
    scene.take_locks(1);
}
