//! What was acknowledged survives SIGKILL, at any moment.

use std::ffi::OsString;
use std::thread;
use std::time::Duration;

use quorate_checker::Promise;
use quorate_tests::ensemble::copy_folder;
use quorate_tests::scene::{CUTS_LOG, Scene};
use quorate_tests::this_test::{assert_has, number};
use rand::RngExt;

use crate::single_server::harness::{ID, Node};

/// For every run of the tests; `QUORATE_KILLS=200` for a long one.
const KILLS: u32 = 10;

#[test]
fn every_acknowledged_write_survives_sigkill() {
    kill_again_and_again(Node::new(), 2_000);
}

/// The same, while snapshots are being written and the log is being cut.
#[test]
fn every_acknowledged_write_survives_sigkill_during_snapshots() {
    let node = Node::new().with_busy_storage().with(CUTS_LOG.0, CUTS_LOG.1);
    kill_again_and_again(node, 3_000);
}

/// `writes` are acknowledged between two kills, at most.
fn kill_again_and_again(node: Node, writes: u64) {
    let tally = node.play(|scene| {
        for _ in 0..number("QUORATE_KILLS").unwrap_or(KILLS) {
            // Some kills come before anything was acknowledged, and some after many snapshots.
            let more = match scene.rng.random_range(0..4) {
                0 => scene.rng.random_range(1..50),
                _ => scene.rng.random_range(50..writes),
            };
            scene.writes(more);
            // Acknowledgements come right after a sync: move the moment within what comes next.
            thread::sleep(Duration::from_micros(scene.rng.random_range(0..10_000)));
            scene.kill(&[ID]);
            if scene.rng.random_ratio(1, 4) {
                // Any moment of a start will do, and nothing tells of them.
                scene.ensemble.spawn(ID).unwrap();
                thread::sleep(Duration::from_millis(scene.rng.random_range(0..80)));
                scene.ensemble.kill(ID);
            }
            scene.recover();
        }
        if scene.ensemble.setting("snapCount").is_some() {
            assert!(snapshots_taken(scene) > 0, "no snapshot was taken");
        }
    });
    let is_enough = tally.sessions_resumed > 0 && tally.unknown > 0;
    assert!(is_enough, "too little happened to say anything: {tally:?}");
}

/// The tests above are worth as much as their checker: it must notice when an older state is put in
/// place of the newest one.
#[test]
fn the_checker_notices_that_acknowledged_writes_are_gone() {
    // Some histories with a fault take the search for an order too long: another one is as good.
    let said = (0..10).find_map(|_| {
        let scene = without_its_last_writes();
        let (sender, verdict) = std::sync::mpsc::channel();
        thread::spawn(move || {
            let judge = std::panic::AssertUnwindSafe(|| scene.judge());
            sender.send(std::panic::catch_unwind(judge).map(|_| ()))
        });
        verdict.recv_timeout(Duration::from_secs(10)).ok()
    });
    let said = said.expect("a verdict").unwrap_err();
    let said = said.downcast::<String>().unwrap();
    let promise = Promise::AcknowledgedWritesSurvive.name();
    assert_has(&said, promise);
}

fn without_its_last_writes() -> Scene {
    let mut scene = Node::new().begin();
    let data = scene.ensemble.data_dir(ID);
    let older = scene.ensemble.folder(ID).join("older");
    scene.kill(&[ID]);
    copy_folder(&data, &older).unwrap();
    scene.recover();
    scene.writes(20);
    scene.kill(&[ID]);
    copy_folder(&older, &data).unwrap();
    scene.ensemble.start().unwrap();
    scene
}

/// Snapshots in the folder, old ones being removed.
fn snapshots_taken(scene: &Scene) -> usize {
    let files = std::fs::read_dir(scene.ensemble.data_dir(ID)).unwrap();
    let names = files.map(|file| file.unwrap().file_name());
    let is_snapshot = |name: &OsString| name.to_string_lossy().ends_with(".snap");
    names.filter(is_snapshot).count()
}
