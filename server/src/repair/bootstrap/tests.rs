//! The first data of an ensemble: with a power cut at any point, and served to clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use quorate_protocol::Zxid;
use quorate_state::State;

use super::{begin, first_state, first_zxid};
use crate::config::Config;
use crate::raft::snapshot_io;
use crate::raft::types::{Membership, PeerNode};
use crate::repair::offline::Folders;
use crate::repair::offline::check::{Start, check};
use crate::server::Server;
use crate::storage::log::LogOptions;
use crate::storage::memory::MemoryDisk;
use crate::storage::{DataDir, Identity, StorageError};

const WALL_MS: i64 = 1_800_000_000_000;

fn data() -> &'static Path {
    Path::new("/data")
}

fn log() -> &'static Path {
    Path::new("/log")
}

fn identity(cluster: u64) -> Identity {
    Identity {
        cluster,
        server: 1,
        incarnation: 5,
    }
}

fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 8 << 10,
        ..LogOptions::default()
    }
}

fn members(voters: &[u64]) -> Membership {
    let voters: BTreeSet<u64> = voters.iter().copied().collect();
    let node = |id: &u64| PeerNode {
        line: format!("127.0.0.1:{id}:{id}:participant"),
        ..PeerNode::default()
    };
    let nodes: BTreeMap<u64, PeerNode> = voters.iter().map(|id| (*id, node(id))).collect();
    Membership::new(vec![voters], nodes).unwrap()
}

fn open(disk: &MemoryDisk) -> DataDir {
    DataDir::open_on(Arc::new(disk.clone()), data(), log()).unwrap()
}

/// What a start would do.
fn start_of(disk: &MemoryDisk) -> Start {
    let folders = Folders::on(Arc::new(disk.clone()), data(), log()).unwrap();
    check(&folders).unwrap().start
}

/// The first data of ensemble `cluster`.
fn begin_on(disk: &MemoryDisk, cluster: u64) -> Result<(), StorageError> {
    let mut folders = DataDir::open_on(Arc::new(disk.clone()), data(), log())?;
    let membership = members(&[1, 2, 3]);
    let state = first_state(first_zxid(WALL_MS), &membership);
    begin(
        &mut folders,
        identity(cluster),
        &options(),
        state,
        membership,
    )
}

/// Loads the first data of ensemble `cluster`.
fn load(disk: &MemoryDisk, cluster: u64) -> snapshot_io::Loaded {
    let folders = open(disk);
    assert_eq!(folders.identity(), Some(identity(cluster)));
    let snapshots = folders.open_snapshots().unwrap();
    let load = |purged| snapshot_io::load_newest(&snapshots, purged);
    let opened = folders.open_log_after(options(), Arc::new(|_| {}), load);
    opened.unwrap().1
}

fn is_first(loaded: &snapshot_io::Loaded) -> bool {
    let membership = members(&[1, 2, 3]);
    let expected = first_state(first_zxid(WALL_MS), &membership);
    let state = &loaded.state;
    (state.digest(), state.last_zxid()) == (expected.digest(), expected.last_zxid())
        && *loaded.membership.membership() == membership
        && loaded.membership.log_id() == &loaded.last_applied
        && loaded.last_applied.is_some_and(|id| id.index == 0)
}

#[test]
fn a_later_history_begins_above_all_that_an_earlier_one_can_have_reached() {
    // 8192 entries a millisecond.
    let first = first_zxid(WALL_MS);
    assert_eq!(first_zxid(WALL_MS + 1), Zxid(first.0 + 8192));
    assert!(first_zxid(WALL_MS).0 > 1 << 48);
    let year_ms = 365 * 24 * 3600 * 1000;
    assert!(first_zxid(super::EPOCH_MS + 34 * year_ms).0 < 1 << 53);
}

#[test]
fn a_clock_that_is_wrong_gives_a_zxid_all_the_same() {
    for wall_ms in [i64::MIN, -1, 0, super::EPOCH_MS] {
        assert_eq!(first_zxid(wall_ms), Zxid(0));
    }
    let last = first_zxid(i64::MAX).0;
    assert!(last > first_zxid(WALL_MS).0 && last < 1 << 55);
}

#[test]
fn founders_with_the_same_members_have_equal_states_that_name_them() {
    let membership = members(&[1, 2, 3]);
    let zxid = first_zxid(WALL_MS);
    let one = first_state(zxid, &membership);
    let other = first_state(zxid, &membership);
    assert_eq!(one.digest(), other.digest());
    assert_eq!(one.last_zxid(), zxid);
    assert_eq!(one.configuration_version(), Some(zxid.0));
    let (text, _) = one.configuration().unwrap();
    let text = String::from_utf8_lossy(text);
    let line = "server.3=127.0.0.1:3:3:participant\n";
    assert!(text.contains(line), "{text}");
    assert_ne!(one.digest(), first_state(zxid, &members(&[1])).digest());
    assert_ne!(one.digest(), State::new().digest());
}

#[test]
fn a_beginning_is_loaded_as_it_was_given() {
    let disk = MemoryDisk::new();
    begin_on(&disk, 7).unwrap();
    let disk = disk.crash(|| false);
    assert!(is_first(&load(&disk, 7)));
    let folders = Folders::on(Arc::new(disk), data(), log()).unwrap();
    let report = check(&folders).unwrap();
    assert!(report.is_sound(), "{report:#?}");
    assert_eq!(report.start, Start::Starts);
    assert_eq!(report.notes, [""; 0]);
}

#[test]
fn a_beginning_that_the_power_cut_ended_is_whole_or_nobodys_and_stops_no_other() {
    let changes = {
        let disk = MemoryDisk::new();
        begin_on(&disk, 7).unwrap();
        disk.changes()
    };
    let (mut whole, mut nobodys) = (0, 0);
    for at in 1..=changes {
        for seed in 0..8 {
            let disk = MemoryDisk::new();
            disk.cut_power_at(at, seed);
            begin_on(&disk, 7).unwrap_err();
            let disk = disk.power_on();
            if open(&disk).identity().is_some() {
                assert!(is_first(&load(&disk, 7)), "cut at {at}, seed {seed}");
                whole += 1;
                continue;
            }
            nobodys += 1;
            assert_eq!(start_of(&disk), Start::New);
            // The data of another ensemble: newly founded, or empty for joining it.
            if seed % 2 == 0 {
                begin_on(&disk, 8).unwrap();
                assert!(is_first(&load(&disk, 8)), "cut at {at}, seed {seed}");
            } else {
                open(&disk).initialize(identity(8), &options()).unwrap();
                assert_eq!(load(&disk, 8).last_applied, None);
            }
        }
    }
    assert!(
        whole > 0 && nobodys > 100,
        "{whole} whole, {nobodys} nobody's"
    );
}

#[test]
fn a_beginning_without_its_snapshot_is_damage_and_not_an_empty_tree() {
    let disk = MemoryDisk::new();
    begin_on(&disk, 7).unwrap();
    let name = data().join("snapshot-00000000000000000000.snap");
    let mut image = disk.image();
    assert!(image.remove(&name).is_some());
    let start = start_of(&MemoryDisk::from_image(&image));
    assert!(matches!(start, Start::Refuses { .. }), "{start:?}");
    let mut image = disk.image();
    image.get_mut(&name).unwrap()[90] ^= 1;
    let start = start_of(&MemoryDisk::from_image(&image));
    assert!(matches!(start, Start::Refuses { .. }), "{start:?}");
}

#[test]
fn data_whose_identity_is_lost_is_not_written_over() {
    let disk = MemoryDisk::new();
    disk.plant(&data().join("snapshot-00000000000000000009.snap"), b"x");
    let before = disk.image();
    let error = begin_on(&disk, 7).unwrap_err();
    assert!(matches!(&error, StorageError::Damaged { .. }), "{error}");
    let initialized = open(&disk).initialize(identity(7), &options());
    initialized.unwrap_err();
    assert!(disk.image() == before);
    let start = start_of(&disk);
    assert!(matches!(start, Start::Refuses { .. }), "{start:?}");
}

/// A configuration with free ports.
fn config(folder: &Path) -> Config {
    let file = folder.join("zoo.cfg");
    let text = format!("dataDir={}\nclientPort=1\n", folder.join("data").display());
    std::fs::write(&file, text).unwrap();
    let mut config = Config::load(Some(&file), &[]).unwrap().0;
    config.client_address = (Ipv4Addr::LOCALHOST, 0).into();
    config
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_server_serves_a_beginning_with_zxids_of_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(folder.path());
    let first = first_zxid(WALL_MS);
    let membership = Membership::new(
        vec![BTreeSet::from([u64::from(config.server_id)])],
        BTreeMap::from([(u64::from(config.server_id), PeerNode::default())]),
    )
    .unwrap();
    {
        let mut folders = DataDir::open(&config.data_dir, &config.log_dir).unwrap();
        let identity = Identity {
            server: u64::from(config.server_id),
            ..identity(7)
        };
        let state = first_state(first, &membership);
        begin(
            &mut folders,
            identity,
            &LogOptions::default(),
            state,
            membership,
        )
        .unwrap();
    }
    let mut last = first;
    for _ in 0..3 {
        let server = Server::start(config.clone()).await.unwrap();
        server.ready().await;
        let now = server.inspect(State::last_zxid);
        assert!(now > last, "{now:?} follows {last:?}");
        last = now;
        server.shutdown().await.unwrap();
        let folders = Folders::lock(&config.data_dir, &config.log_dir).unwrap();
        let report = check(&folders).unwrap();
        assert!(report.is_sound(), "{report:#?}");
        assert_eq!(report.notes, [""; 0]);
    }
    assert!(last.0 < first.0 + 100);
}
