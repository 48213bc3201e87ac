//! Snapshots within the limits of memory and disk.

use std::path::PathBuf;

use quorate_tests::client::{
    EPHEMERAL, PERSISTENT, SEQUENTIAL, create, delete, delete_record, set_data,
};
use quorate_tests::disk::SmallDisk;
use quorate_tests::this_test::{assert_has, until};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::contained::{Contained, LIMIT_BYTES, UNLIMITED, commit, flood};
use super::*;

const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
/// Small enough to share its chunk with other znodes.
const VALUE_BYTES: usize = 3_000;

/// The snapshot files of a server, oldest first.
pub(super) fn snapshots_of(ensemble: &Ensemble, id: u64) -> Vec<PathBuf> {
    let files = std::fs::read_dir(ensemble.data_dir(id)).unwrap();
    let paths = files.flatten().map(|it| it.path());
    let mut paths =
        Vec::from_iter(paths.filter(|it| it.extension().is_some_and(|it| it == "snap")));
    paths.sort();
    paths
}

pub(super) fn delete_all(
    session: &mut Connection,
    parent: &str,
    numbers: impl Iterator<Item = usize>,
) {
    for numbers in Vec::from_iter(numbers).chunks(1_000) {
        let delete = |n| MultiOp::Delete(delete_record(&format!("{parent}{n}"), -1));
        let deleted = commit(session, numbers.iter().map(delete).collect());
        assert_eq!(deleted.unwrap(), 0);
    }
}

/// Fills the servers nearly to their capacity, and overwrites scattered znodes through server `id` until each server has written two
/// snapshots to a slow disk. No session may end, and no write may fail. Deletes the znodes again.
pub(super) fn overwrite_during_snapshots(scene: &Contained, id: u64) {
    let (mut writer, mut other) = (scene.session(id), scene.session(id));
    let flooded = flood(&mut writer, "/hot", VALUE_BYTES);
    let count = flooded.saturating_sub(MIB / VALUE_BYTES).max(1);
    delete_all(&mut writer, "/hot", count..flooded);
    let ids = scene.ensemble.ids();
    let slow_down = |id: &u64| scene.ensemble.spoil_syncs(*id, "delay_enter=30000");
    let tracers = Vec::from_iter(ids.iter().map(slow_down));
    let newest = |id: &u64| snapshots_of(&scene.ensemble, *id).pop();
    let mut numbers = (0..).map(|n| n * 7_919 % count);
    let (mut random, mut value) = (StdRng::seed_from_u64(1), [0; VALUE_BYTES]);
    let mut overwrite = |n| {
        random.fill(&mut value[..]);
        set_data(&format!("/hot{n}"), &value, -1)
    };
    for _ in 0..2 {
        for (id, before) in Vec::from_iter(ids.iter().map(|id| (id, newest(id)))) {
            until(|| {
                let writes = Vec::from_iter(numbers.by_ref().take(500).map(&mut overwrite));
                let replies = writer.ask_all(&writes);
                assert!(replies.iter().all(|it| it.code() == 0));
                let small = other.ask(&create("/small", b"data", PERSISTENT));
                assert_eq!(small.code(), 0);
                other.ask(&delete("/small", -1));
                (newest(id) > before).then_some(()).ok_or("no snapshot")
            });
        }
    }
    drop(tracers);
    delete_all(&mut writer, "/hot", 0..count);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup and strace"]
fn a_nearly_full_server_survives_overwrites_during_slow_snapshots() {
    let mut scene = Contained::start(&[LIMIT_BYTES], &[("snapCount", "2000")]);
    overwrite_during_snapshots(&scene, 1);
    scene.ensemble.check_running().unwrap();
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_stalled_download_of_a_snapshot_ends_before_it_keeps_a_server_from_writing() {
    let scene = Contained::start(&[LIMIT_BYTES / 2], &[UNLIMITED]);
    let (client, reader, runtime) = (scene.etcd(1), scene.etcd(1), &scene.runtime);
    let overwrite_all = || {
        for number in 0..130 {
            let request = put(number, 8, 500_000);
            let written = until(|| runtime.block_on(client.call::<Acknowledgement>(PUT, &request)));
            let (revision, physical) = (written.header.unwrap().revision, true);
            let compact = CompactionRequest { revision, physical };
            let compacted = client.call::<Acknowledgement>(COMPACT, &compact);
            runtime.block_on(compacted).unwrap();
        }
    };
    overwrite_all();
    let request = Empty {};
    let download = reader.stream::<SnapshotResponse>(SNAPSHOT, &request);
    let mut download = runtime.block_on(download).unwrap();
    runtime.block_on(download.next()).unwrap();
    overwrite_all();
    let error = std::iter::repeat_with(|| runtime.block_on(download.next())).find_map(Result::err);
    assert_has(error.unwrap().message(), "memory limit");
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn deleted_znodes_do_not_end_the_download_of_a_snapshot_from_a_full_server() {
    let scene = Contained::start(&[LIMIT_BYTES / 2], &[UNLIMITED]);
    let (client, reader, runtime) = (scene.etcd(1), scene.etcd(1), &scene.runtime);
    let mut session = scene.session(1);
    let write = |n| runtime.block_on(client.call::<Acknowledgement>(PUT, &put(n, 8, 500_000)));
    (0..).find(|n| write(*n).is_err()).unwrap();
    // Beyond the threshold, so that the server keeps rejecting writes.
    for _ in 0..300 {
        session.ask(&create("/held-", &[0; 15_000], EPHEMERAL | SEQUENTIAL));
    }
    let download = reader.stream::<SnapshotResponse>(SNAPSHOT, &Empty {});
    let mut download = runtime.block_on(download).unwrap();
    let mut next = || runtime.block_on(download.next()).unwrap();
    next();
    for _ in 0..600 {
        session.ask(&create("/lock", &[0; 15_000], EPHEMERAL));
        session.ask(&delete("/lock", -1));
    }
    while next().remaining_bytes > 0 {}
}

#[test]
fn the_servers_of_an_ensemble_take_their_snapshots_at_different_entries() {
    let ensemble = servers(3).with("snapCount", "200");
    let scene = Scene::new(ensemble.with("autopurge.purgeInterval", "0"));
    let mut session = scene.session();
    for _ in 0..250 {
        session.ask_all(&vec![set_data("/missing", b"", -1); 4]);
    }
    let indexes = [1, 2, 3].map(|id| {
        let index = |path: &PathBuf| {
            let name = path.file_stem().unwrap().to_str().unwrap();
            name.rsplit('-').next().unwrap().parse::<u64>().unwrap()
        };
        Vec::from_iter(snapshots_of(&scene.ensemble, id).iter().map(index))
    });
    // Batches alone would move a snapshot by a few entries.
    let is_apart = |(a, b): (&u64, &u64)| a.abs_diff(*b) > 12;
    let differs = |other: &Vec<u64>| indexes[0].iter().zip(other).any(is_apart);
    assert!(indexes.iter().any(differs), "{indexes:?}");
}

#[test]
#[ignore = "CI tier: needs to mount a tmpfs"]
fn overwrites_never_fill_a_small_disk_and_all_snapshots_are_retained() {
    let disk = SmallDisk::mount(64);
    let mut ensemble = servers(1).with("quorate.logSegmentBytes", "8388608");
    ensemble
        .set_data_dir(1, &disk.folder().join("data"))
        .unwrap();
    let scene = Scene::new(ensemble);
    let (mut session, mut value) = (scene.session(), vec![0; 100_000]);
    // Snapshots are compressed, so a constant value would take no space in them.
    StdRng::seed_from_u64(1).fill(&mut value[..]);
    session.ask(&create("/a", b"", PERSISTENT));
    for _ in 0..1_500 {
        assert_eq!(session.ask(&set_data("/a", &value, -1)).code(), 0);
    }
    assert!(!scene.ensemble.log(1).contains("disk is full"));
    assert!(snapshots_of(&scene.ensemble, 1).len() >= 3);
}
