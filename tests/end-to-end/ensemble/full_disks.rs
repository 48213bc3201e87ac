//! One server's disk is full: it says so, sends its clients to the others and holds nobody
//! else up. A leader hands over at once. With space it takes part again, by itself or when it
//! is started again.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use quorate_tests::client::{Connection, EPHEMERAL, PERSISTENT, create, delete, set_data};
use quorate_tests::disk::SmallDisk;
use quorate_tests::ensemble::{Ensemble, PATIENCE, Roles};
use quorate_tests::scene::{CUTS_LOG, RESTLESS, Scene};
use quorate_tests::this_test::{assert_has, say, until};
use rand::Rng;

use crate::ensemble::scene::{faults, ours, wait_for_line};

/// Of each server: more than a test writes between two snapshots.
const DISK_MIB: u32 = 160;
/// Small segments: the one in use and the next one are filled soon.
const SEGMENT: (&str, &str) = ("quorate.logSegmentBytes", "1048576");
/// Many snapshots, or the others' disks would be full as well some day.
const SNAPSHOT: (&str, &str) = ("quorate.snapshotLogBytes", "8388608");
/// What a server says whose disk is full. A follower that has fallen behind may be sent a snapshot, and
/// finds that there is no room for that.
const SAYS_SO: &str = "No space left on device";
/// What its log says. Its snapshots may need the space earlier than that.
const LOG_SAYS_SO: &str = "no disk space for the next log segment";
const FILLER: &str = "/filler";
const FILLER_BYTES: usize = 500 << 10;
/// What the others go on to write: more than a server takes into memory that it cannot put on disk.
const FILLERS: u32 = 80;

type Disks = BTreeMap<u64, SmallDisk>;

/// Every server has a small disk, so that it does not matter who leads; `None` against ZooKeeper.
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

/// Writes through any of `through` until `is_enough`, which is asked before each write.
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
            // There already, the second time.
            let _ = client.call(&create(FILLER, b"", PERSISTENT));
            Some(client)
        });
        client.take_if(|client| client.call(&filler).is_err());
    }
}

/// How often a server has said this.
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
        // Again and again: a snapshot may free some of the log.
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

/// Two servers are well, so nobody has to wait for the third.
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
        // It is moved between two requests, and none is refused.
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

/// Writes and new sessions are refused, nobody expires, and all goes on by itself.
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
        // Without a majority the last one may never get so far.
        fill_log(scene, &all, |scene| {
            // A snapshot may free some of the log.
            disks.values().for_each(|disk| disk.fill().unwrap());
            let now: Vec<usize> = say_so(scene);
            now.iter()
                .zip(&before)
                .filter(|(now, before)| now > before)
                .count()
                >= 2
        });
        // It is the fault itself that has to last: longer than the sessions of some.
        thread::sleep(RESTLESS + Duration::from_millis(500));
        disks.values().for_each(|disk| disk.free().unwrap());
    });
}
