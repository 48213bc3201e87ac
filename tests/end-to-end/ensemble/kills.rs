//! SIGKILL: of the leader, of a follower, of a majority, of all.

use std::time::{Duration, Instant};

use quorate_tests::scene::play;
use quorate_tests::this_test::say;

use crate::ensemble::scene::{ensemble, faults, one_or_other, ours};

/// The slowest heartbeat there is, in milliseconds. A silent leader is replaced after nine of them at the earliest.
const HEARTBEAT_MS: u32 = 200;
/// One is on its way when the leader is killed.
const BEFORE_ANY_TIMEOUT: Duration = Duration::from_millis(7 * HEARTBEAT_MS as u64);
/// A busy machine may hold up everything for longer than that, now and then.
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

/// Its connections end with it, and its port is closed: the others need not wait to know.
#[test]
fn a_killed_leader_is_replaced_before_any_timeout_can_have_passed() {
    let Some(ensemble) = ours(3) else { return };
    let ensemble = ensemble.with("quorate.heartbeatMs", &HEARTBEAT_MS.to_string());
    play(ensemble, |scene| {
        let is_in_time = |_| {
            scene.load();
            let leader = scene.leader();
            let killed = Instant::now();
            scene.kill(&[leader]);
            scene.leader();
            let took = killed.elapsed();
            say(&format!("there is another after {took:.1?}"));
            scene.recover();
            took < BEFORE_ANY_TIMEOUT
        };
        assert!((0..ATTEMPTS).any(is_in_time));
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
