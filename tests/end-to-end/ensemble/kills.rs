//! SIGKILL: of the leader, of a follower, of a majority, of all.

use quorate_tests::scene::{Scene, play};

use crate::ensemble::scene::{ensemble, faults, one_or_other, ours};

/// The slowest heartbeat there is, in milliseconds. A silent leader is replaced after nine of them at the earliest.
const HEARTBEAT_MS: u32 = 200;
/// On a busy machine, an election timeout may pass before a follower has probed the leader's port.
const ATTEMPTS: u32 = 5;

/// Clients of the survivors notice a pause, and nothing else.
#[test]
fn a_killed_server_costs_clients_of_the_others_nothing() {
    faults(ensemble(3), 3, |scene, number| {
        let server = one_or_other(scene, number);
        scene.kill(&[server]);
        // Before it is back.
        scene.load();
    });
}

/// Its connections end with it, and its port is closed: the others need not wait to know. The simulator checks
/// the timing, in `a_leader_that_is_killed_is_replaced_without_a_timeout`.
#[test]
fn followers_detect_a_killed_leader_by_its_closed_port() {
    let Some(ensemble) = ours(3) else { return };
    let ensemble = ensemble.with("quorate.heartbeatMs", &HEARTBEAT_MS.to_string());
    play(ensemble, |scene| {
        let detections = |scene: &Scene| -> usize {
            let logs = scene
                .ensemble
                .ids()
                .into_iter()
                .map(|id| scene.ensemble.log(id));
            logs.map(|log| log.matches("leader_gone").count()).sum()
        };
        let is_detected = |_| {
            scene.load();
            let (leader, before) = (scene.leader(), detections(scene));
            scene.kill(&[leader]);
            scene.leader();
            scene.recover();
            detections(scene) > before
        };
        assert!((0..ATTEMPTS).any(is_detected));
    });
}

/// Nobody is served meanwhile, and nothing acknowledged is lost.
#[test]
fn killing_a_majority_or_all_at_once_loses_nothing() {
    faults(ensemble(5), 2, |scene, number| {
        // Without a majority the rest serves nobody, so their clients may notice as well.
        let all = scene.ensemble.ids();
        scene.disturb(&all);
        let killed = scene.some(if number % 2 == 0 { 3 } else { 5 });
        scene.kill(&killed);
    });
}
