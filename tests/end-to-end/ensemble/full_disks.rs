//! A server with a full disk reports it, sends its clients to its peers and does not block the
//! ensemble. A leader hands over immediately. Once space is free, the server rejoins, automatically
//! or after a restart.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use quorate_tests::client::{Connection, EPHEMERAL, PERSISTENT, create, delete, set_data};
use quorate_tests::disk::SmallDisk;
use quorate_tests::ensemble::{Ensemble, PATIENCE, Roles};
use quorate_tests::scene::{CUTS_LOG, RESTLESS, Scene};
use quorate_tests::this_test::{assert_has, say, until};
use rand::RngExt;

use crate::ensemble::scene::{faults, ours, wait_for_line};

/// Each server's disk size: more than a test writes between two snapshots.
const DISK_MIB: u32 = 160;
/// Small segments, so that the current and the next one fill quickly.
const SEGMENT: (&str, &str) = ("quorate.logSegmentBytes", "1048576");
/// Frequent snapshots, so that the other servers' disks do not fill up too.
const SNAPSHOT: (&str, &str) = ("quorate.snapshotLogBytes", "8388608");
/// Logged by a server with a full disk, including a lagging follower that has no space for a
/// snapshot from the leader.
const SAYS_SO: &str = "No space left on device";
/// Logged when the Raft log runs out of space. Snapshots may run out earlier.
const LOG_SAYS_SO: &str = "no disk space for the next log segment";
const FILLER: &str = "/filler";
const FILLER_BYTES: usize = 500 << 10;
/// The number of further writes: more than a server buffers in memory while its disk is full.
const FILLERS: u32 = 80;

type Disks = BTreeMap<u64, SmallDisk>;

/// Gives every server a small disk, so that any of them may lead. Returns `None` for ZooKeeper.
fn on_small_disks() -> Option<(Ensemble, Disks)> {
    let mut ensemble = ours(3)?
        .with(SEGMENT.0, SEGMENT.1)
        .with(SNAPSHOT.0, SNAPSHOT.1)
        .with(CUTS_LOG.0, CUTS_LOG.1);
    let mut disks = BTreeMap::new();
    for id in ensemble.ids() {
        let disk = SmallDisk::mount(DISK_MIB);
        let data = disk.folder().join("data");
        ensemble.set_data_dir(id, &data).unwrap();
        disks.insert(id, disk);
    }
    Some((ensemble, disks))
}

/// Writes through any of `through` until `is_enough`, which is checked before each write.
fn fill_log(scene: &Scene, through: &[u64], mut is_enough: impl FnMut(&Scene) -> bool) {
    let deadline = Instant::now() + PATIENCE;
    let mut through = through.iter().cycle();
    let mut client = None;
    let filler = set_data(FILLER, &[b'x'; FILLER_BYTES], -1);
    while !is_enough(scene) {
        assert!(Instant::now() < deadline, "the disk does not fill up");
        client = client.or_else(|| {
            let address = scene.ensemble.address(*through.next()?);
            let mut client = Connection::open(address, 10_000).ok()?;
            // The znode already exists on later attempts.
            let _ = client.call(&create(FILLER, b"", PERSISTENT));
            Some(client)
        });
        client.take_if(|client| client.call(&filler).is_err());
    }
}

/// Counts the occurrences of `words` in a server's log.
fn said(scene: &Scene, id: u64, words: &str) -> usize {
    scene.ensemble.log(id).matches(words).count()
}

fn fill_up(choose: impl Fn(&mut Scene) -> u64) {
    let Some((ensemble, disks)) = on_small_disks() else {
        return;
    };
    faults(ensemble, 1, |scene, _| {
        let full = choose(scene);
        let led = scene.leader() == full;
        let words = if led { LOG_SAYS_SO } else { SAYS_SO };
        let said_before = said(scene, full, words);
        scene.disturb(&[full]);
        // Refill repeatedly, because a snapshot may free log space.
        let fill = || disks[&full].fill().unwrap();
        let others = scene.ensemble.others(full);
        fill_log(scene, &others, |scene| {
            fill();
            said(scene, full, words) > said_before
        });
        if led {
            another_leads(scene, &others, fill);
            wait_for_line(&scene.ensemble, full, &["full", "leadership"]);
        }
        scene.load();
        let mut written = 0;
        fill_log(scene, &others, |_| {
            fill();
            written += 1;
            written > FILLERS
        });
        scene.load();
        disks[&full].free().unwrap();
        if scene.rng.random() {
            scene.kill(&[full]);
        }
    });
}

fn another_leads(scene: &mut Scene, others: &[u64], fill: impl Fn()) {
    let begun = Instant::now();
    let leads = |roles: &Roles| {
        fill();
        let mut roles = roles.iter();
        let leader = roles.find(|(_, role)| role.as_deref() == Some("leader"))?;
        Some(*leader.0)
    };
    let next = scene.ensemble.wait_for("another leader", others, leads);
    let (next, took) = (next.unwrap(), begun.elapsed());
    say(&format!("after {took:.1?} server {next} leads"));
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn a_full_disk_of_a_follower_holds_nobody_up() {
    fill_up(Scene::follower);
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn a_full_disk_of_the_leader_has_another_lead() {
    fill_up(Scene::leader);
}

/// Two servers are healthy, so no client has to wait for the third.
#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn the_clients_of_a_server_with_a_full_disk_are_served_by_the_others() {
    let Some((mut ensemble, disks)) = on_small_disks() else {
        return;
    };
    ensemble.start().unwrap();
    let full = ensemble.follower().unwrap();
    let other = ensemble.others(full)[0];
    let mut client = Connection::open(ensemble.address(full), 20_000).unwrap();
    assert_eq!(client.ask(&create("/mine", b"", EPHEMERAL)).code(), 0);
    let mut filler = Connection::open(ensemble.address(other), 20_000).unwrap();
    assert_eq!(filler.ask(&create(FILLER, b"", PERSISTENT)).code(), 0);
    until(|| {
        disks[&full].fill().unwrap();
        let written = filler.ask(&set_data(FILLER, &[b'x'; FILLER_BYTES], -1));
        assert_eq!(written.code(), 0);
        // The client is disconnected between two requests, and no request is rejected.
        match client.call(&set_data("/mine", b"x", -1)) {
            Ok(reply) => {
                assert_eq!(reply.code(), 0);
                Err("the client is still there")
            }
            Err(_) => Ok(()),
        }
    });
    let resumed = Connection::resume(ensemble.address(other), &client.session(), 0);
    let mut client = resumed.unwrap().expect("the session lives on");
    assert_eq!(client.ask(&delete("/mine", -1)).code(), 0);
    assert!(Connection::open(ensemble.address(full), 20_000).is_err());
    assert_has(&ensemble.word(full, "srvr").unwrap(), "log disk is full");

    disks[&full].free().unwrap();
    until(|| Connection::open(ensemble.address(full), 20_000).map(drop));
}

/// Writes and new sessions are rejected, no session expires, and service resumes automatically.
#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn full_disks_everywhere_lose_nothing_and_nobody() {
    let Some((ensemble, disks)) = on_small_disks() else {
        return;
    };
    faults(ensemble, 1, |scene, _| {
        let all = scene.ensemble.ids();
        let say_so = |scene: &Scene| all.iter().map(|id| said(scene, *id, SAYS_SO)).collect();
        let before: Vec<usize> = say_so(scene);
        scene.disturb(&all);
        // Without a quorum, the last server may never run out of space.
        fill_log(scene, &all, |scene| {
            // A snapshot may free log space.
            disks.values().for_each(|disk| disk.fill().unwrap());
            let now: Vec<usize> = say_so(scene);
            now.iter()
                .zip(&before)
                .filter(|(now, before)| now > before)
                .count()
                >= 2
        });
        // The fault must outlast the shorter session timeouts.
        thread::sleep(RESTLESS + Duration::from_millis(500));
        disks.values().for_each(|disk| disk.free().unwrap());
    });
}
