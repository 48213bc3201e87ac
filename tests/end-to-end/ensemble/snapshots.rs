//! Snapshots under load: servers that were away for too long to catch up from the log, and
//! are killed while they catch up.

use std::thread;
use std::time::{Duration, Instant};

use quorate_tests::client::{Connection, PERSISTENT, create, set_data};
use quorate_tests::ensemble::PATIENCE;
use quorate_tests::scene::{CUTS_LOG, Scene, play};
use quorate_tests::server::Product;
use quorate_tests::this_test::say;
use rand::Rng;

use crate::ensemble::scene::{ensemble, product, times};

/// Far more than any server keeps of its log, with the settings below.
const BEHIND: usize = 2_500;
/// Sent together.
const BATCH: usize = 100;
const FILLER: &str = "/filler";

/// What a server says when it has taken in another one's snapshot.
const INSTALLED: &str = "a snapshot has come from the leader";

/// Writes through the leader, whoever that is.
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
        // There already, the second time.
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
fn a_server_too_far_behind_for_the_log_gets_a_snapshot_however_often_it_is_killed() {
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
                // The one that would send the snapshot goes in the middle of it.
                let leader = scene.leader();
                start_for_a_moment(scene, follower);
                let all = scene.ensemble.ids();
                scene.disturb(&all);
                scene.kill(&[leader]);
            }
            scene.recover();
        }
        // Or else this tested nothing but kills.
        if product() == Product::Quorate {
            let logs: String = [1, 2, 3].map(|id| scene.ensemble.log(id)).concat();
            let installed = logs.matches(INSTALLED).count();
            say(&format!("{installed} snapshots came from a leader"));
            assert!(installed > 0, "everybody caught up from the log");
        }
    });
}

/// Any moment of starting and catching up will do, and nothing tells of them.
fn start_for_a_moment(scene: &mut Scene, server: u64) {
    scene.ensemble.spawn(server).unwrap();
    let moment = scene.rng.random_range(0..600);
    thread::sleep(Duration::from_millis(moment));
}
