//! Snapshots under load: servers that are too far behind to catch up from the log, and are killed
//! while they catch up.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use quorate_tests::client::{Connection, PERSISTENT, create, set_data};
use quorate_tests::disk::{SmallDisk, damage};
use quorate_tests::ensemble::{Ensemble, PATIENCE};
use quorate_tests::scene::{CUTS_LOG, Scene, play};
use quorate_tests::server::Product;
use quorate_tests::this_test::{say, until};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::ensemble::members::open;
use crate::ensemble::scene::{ensemble, product, times};

/// Far more writes than any server's log retains with the settings below.
const BEHIND: usize = 2_500;
/// The number of pipelined writes.
const BATCH: usize = 100;
const FILLER: &str = "/filler";

/// Logged by a server that has installed the leader's snapshot.
const INSTALLED: &str = "a snapshot has come from the leader";

/// Makes `BEHIND` writes through the current leader.
fn leave_behind(scene: &mut Scene) {
    let deadline = Instant::now() + PATIENCE;
    let batch = vec![set_data(FILLER, b"", -1); BATCH];
    let mut written = 0;
    while written < BEHIND {
        assert!(Instant::now() < deadline, "{written} writes");
        let leader = scene.leader();
        let Ok(mut client) = Connection::open(scene.ensemble.address(leader), 10_000) else {
            continue;
        };
        // The znode already exists on later attempts.
        let _ = client.call(&create(FILLER, b"", PERSISTENT));
        while written < BEHIND && client.send_all(&batch).is_ok() {
            let answers = batch.iter().map_while(|_| client.receive().ok()).count();
            written += answers;
            if answers < BATCH {
                break;
            }
        }
    }
}

#[test]
fn lagging_server_catches_up_from_a_snapshot_despite_repeated_kills() {
    let ensemble = ensemble(3)
        .with(CUTS_LOG.0, CUTS_LOG.1)
        .with("snapCount", "200")
        .with("quorate.logSegmentBytes", "1048576");
    play(ensemble, |scene| {
        for _ in 0..times(2) {
            let follower = scene.follower();
            scene.kill(&[follower]);
            leave_behind(scene);
            scene.load();
            for _ in 0..2 {
                start_for_a_moment(scene, follower);
                scene.ensemble.kill(follower);
            }
            if scene.rng.random() {
                // Kill the leader while it may be sending the snapshot.
                let leader = scene.leader();
                start_for_a_moment(scene, follower);
                let all = scene.ensemble.ids();
                scene.disturb(&all);
                scene.kill(&[leader]);
            }
            scene.recover();
        }
        // Without an installed snapshot, the test covered only kills.
        if product() == Product::Quorate {
            let logs: String = [1, 2, 3].map(|id| scene.ensemble.log(id)).concat();
            let installed = logs.matches(INSTALLED).count();
            say(&format!("{installed} snapshots came from a leader"));
            assert!(installed > 0, "everybody caught up from the log");
        }
    });
}

/// Starts a server and sleeps for a random time. Any point of startup or catch-up will do, and none
/// is observable.
fn start_for_a_moment(scene: &mut Scene, server: u64) {
    scene.ensemble.spawn(server).unwrap();
    let moment = scene.rng.random_range(0..600);
    thread::sleep(Duration::from_millis(moment));
}

/// The size of the data in transit, and how much of that the two kernels may buffer.
const DATA_BYTES: u64 = 40_000_000;
const BUFFERED_BYTES: u64 = 16_000_000;

/// The indexes of a server's snapshots, and the length of one that is incomplete.
fn snapshot_files(data_dir: &Path) -> (Vec<u64>, Option<u64>) {
    let (mut complete, mut partial) = (Vec::new(), None);
    for file in fs::read_dir(data_dir).unwrap().flatten() {
        let name = file.file_name().into_string().unwrap();
        let number = |suffix| {
            let number = name.strip_prefix("snapshot-")?.strip_suffix(suffix)?;
            number.parse::<u64>().ok()
        };
        complete.extend(number(".snap"));
        if number(".snap.tmp").is_some() {
            partial = file.metadata().ok().map(|it| it.len());
        }
    }
    (complete, partial)
}

/// Writes until server 1 has replaced all its snapshots, and has purged its log accordingly.
fn replace_snapshots(ensemble: &Ensemble) {
    let indexes = || snapshot_files(&ensemble.data_dir(1)).0.into_iter();
    let mut client = open(ensemble, 1);
    // The second round lets the purge of the first one finish.
    let mut newest = indexes().max();
    for is_first in [true, false] {
        until(|| {
            for _ in 0..10 {
                assert_eq!(client.ask(&set_data(FILLER, b"", -1)).code(), 0);
            }
            let index = if is_first {
                indexes().min()
            } else {
                indexes().max()
            };
            (index > newest).then_some(()).ok_or("too few snapshots")
        });
        newest = indexes().max();
    }
}

/// Three servers that take frequent snapshots, and prefer server 1 as their leader.
fn led_by_the_first() -> Ensemble {
    ensemble(3)
        .with(CUTS_LOG.0, CUTS_LOG.1)
        .with("quorate.leaderPriority", "1:2")
        .with("quorate.heartbeatMs", "200")
        .with("snapCount", "100")
}

/// Stores incompressible data through server 1.
fn store(ensemble: &Ensemble, bytes: u64) {
    let (mut client, mut random) = (open(ensemble, 1), StdRng::seed_from_u64(1));
    assert_eq!(client.ask(&create(FILLER, b"", PERSISTENT)).code(), 0);
    let mut value = vec![0; 1_000_000];
    for number in 0..bytes / 1_000_000 {
        random.fill(&mut value[..]);
        let created = client.ask(&create(&format!("/n{number}"), &value, PERSISTENT));
        assert_eq!(created.code(), 0);
    }
}

/// Server 1 leads, and server 3 is frozen while it receives a snapshot from it.
fn frozen_in_transfer() -> Ensemble {
    let mut ensemble = led_by_the_first();
    ensemble.start().unwrap();
    ensemble.wait_for_leader(&[1]).unwrap();
    ensemble.kill(3);
    store(&ensemble, DATA_BYTES);
    // A busy machine can make this thread miss the transfer.
    for _ in 0..5 {
        replace_snapshots(&ensemble);
        ensemble.spawn(3).unwrap();
        let received = |it: &Ensemble| snapshot_files(&it.data_dir(3)).1;
        let (before, deadline) = (installed(&ensemble), Instant::now() + PATIENCE);
        while received(&ensemble) <= Some(0) && installed(&ensemble) == before {
            assert!(Instant::now() < deadline, "{}", ensemble.log(3));
            thread::sleep(Duration::from_millis(2));
        }
        ensemble.freeze(3).unwrap();
        let is_early = |bytes| bytes < DATA_BYTES - BUFFERED_BYTES;
        if received(&ensemble).is_some_and(is_early) && installed(&ensemble) == 0 {
            return ensemble;
        }
        ensemble.kill(3);
        fs::remove_file(ensemble.folder(3).join("server.log")).unwrap();
    }
    panic!("every transfer was missed");
}

fn installed(ensemble: &Ensemble) -> usize {
    ensemble.log(3).matches(INSTALLED).count()
}

#[test]
fn leader_frozen_while_sending_a_snapshot_does_not_block_its_peers() {
    let mut ensemble = frozen_in_transfer();
    ensemble.freeze(1).unwrap();
    ensemble.thaw(3).unwrap();
    ensemble.wait_until_all_serve().unwrap();
    let written = open(&ensemble, 3).ask(&set_data(FILLER, b"", -1));
    assert_eq!(written.code(), 0);
}

#[test]
#[ignore = "CI tier: needs strace"]
fn a_follower_needs_one_snapshot_although_the_leader_takes_several_during_the_transfer() {
    let mut ensemble = frozen_in_transfer();
    // The transfer then lasts as long as the test wants, because the follower reports that it is busy.
    let hang = ensemble.spoil_syncs(3, "delay_enter=600000000").unwrap();
    ensemble.thaw(3).unwrap();
    replace_snapshots(&ensemble);
    drop(hang);
    ensemble.wait_until_all_serve().unwrap();
    assert_eq!(installed(&ensemble), 1, "{}", ensemble.log(3));
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn a_follower_gives_up_its_history_for_a_snapshot_that_is_larger_than_its_own() {
    let disk = SmallDisk::mount(20);
    let mut ensemble = led_by_the_first()
        .with("quorate.capacityBytes", "1099511627776")
        .with("quorate.logSegmentBytes", "1048576");
    ensemble
        .set_data_dir(3, &disk.folder().join("data"))
        .unwrap();
    ensemble.spawn(1).unwrap();
    ensemble.spawn(2).unwrap();
    ensemble.set("quorate.historyHours", "24");
    ensemble.start().unwrap();
    ensemble.wait_for_leader(&[1]).unwrap();
    let mut client = open(&ensemble, 3);
    until(|| {
        for _ in 0..20 {
            assert_eq!(client.ask(&set_data("/", &[7; 20_000], -1)).code(), 0);
        }
        let is_full = ensemble.log(3).contains("the disk is nearly full");
        is_full.then_some(()).ok_or("the history still fits")
    });
    ensemble.kill(3);
    store(&ensemble, 7_000_000);
    replace_snapshots(&ensemble);
    ensemble.start().unwrap();
    assert!(installed(&ensemble) > 0, "{}", ensemble.log(3));
}

#[test]
fn a_leader_replaces_a_snapshot_that_was_damaged_on_its_disk() {
    let mut ensemble = led_by_the_first();
    ensemble.start().unwrap();
    ensemble.wait_for_leader(&[1]).unwrap();
    ensemble.kill(3);
    store(&ensemble, 1_000_000);
    replace_snapshots(&ensemble);
    let data_dir = ensemble.data_dir(1);
    for index in snapshot_files(&data_dir).0 {
        // The oldest one may have been deleted since.
        damage(&data_dir.join(format!("snapshot-{index:020}.snap"))).ok();
    }
    ensemble.start().unwrap();
    assert!(installed(&ensemble) > 0, "{}", ensemble.log(3));
}
