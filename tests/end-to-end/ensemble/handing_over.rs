//! A leader hands over, and all to whom it could stand still: it ends all the same, or falls silent
//! until one of them leads.

use std::thread;
use std::time::{Duration, Instant};

use quorate_tests::ensemble::PATIENCE;
use quorate_tests::scene::{Scene, play};

use crate::ensemble::scene::{faults, ours, times};

/// What a leader says when nobody has taken over.
const SILENT: &str = "no successor has contacted this server";
/// Longer than it is silent without anybody having been elected.
const SILENCE: Duration = Duration::from_millis(2_500);
/// A leader hands over when a sync takes a second, to those it has heard of within a second. They
/// stand still from when the first is half over.
const HANG: Duration = Duration::from_millis(600);

/// Everybody's clients may notice what comes now. Returns who leads.
fn disturb_all(scene: &mut Scene) -> u64 {
    let all = scene.ensemble.ids();
    scene.disturb(&all);
    scene.leader()
}

fn freeze_all_but(scene: &mut Scene, leader: u64) {
    for id in scene.ensemble.others(leader) {
        scene.ensemble.freeze(id).unwrap();
    }
}

#[test]
fn a_leader_that_is_told_to_stop_ends_though_nobody_can_take_over() {
    let Some(ensemble) = ours(3) else { return };
    faults(ensemble, 2, |scene, _| {
        let leader = disturb_all(scene);
        freeze_all_but(scene, leader);
        // The peers stay frozen, so a leader that waits for them hangs.
        let status = scene.ensemble.stop(leader).unwrap();
        assert_eq!(status.code(), Some(0));
    });
}

/// Slows the disk of the leader, and stops all others in time for it to find that out.
fn is_silent(scene: &mut Scene, leader: u64) -> bool {
    let silences = |scene: &Scene| scene.ensemble.log(leader).matches(SILENT).count();
    let before = silences(scene);
    let _slow = scene
        .ensemble
        .spoil_syncs(leader, "delay_enter=60000000")
        .unwrap();
    thread::sleep(HANG);
    freeze_all_but(scene, leader);
    let deadline = Instant::now() + SILENCE;
    while silences(scene) == before && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(10));
    }
    let is_silent = silences(scene) > before;
    if is_silent {
        thread::sleep(SILENCE);
    }
    is_silent
}

#[test]
#[ignore = "CI tier: needs strace"]
fn a_leader_that_nobody_relieves_loses_nothing_and_is_relieved_in_the_end() {
    let Some(ensemble) = ours(3) else {
        return;
    };
    play(ensemble, |scene| {
        let mut left = times(1);
        let deadline = Instant::now() + PATIENCE * (left + 1);
        while left > 0 {
            assert!(Instant::now() < deadline, "the moment was never met");
            scene.load();
            let leader = disturb_all(scene);
            // Not on a busy machine: the others were heard of too long ago, or took over.
            left -= u32::from(is_silent(scene, leader));
            // It is up, and well, and led when all others stood still.
            scene.recover();
        }
    });
}
