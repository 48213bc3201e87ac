//! Links that are cut: in both directions, in one, and so that some servers still
//! see all others.
//!
//! Each of these tests has a network of its own. Clients reach every server all the time.

use std::thread;
use std::time::Duration;

use quorate_tests::ensemble::Ensemble;
use quorate_tests::faults::enter;
use quorate_tests::scene::{PURGE, Scene};
use rand::Rng;

use crate::ensemble::scene::{faults, product};

/// How long a cut lasts at the least: a few elections.
const CUT: Duration = Duration::from_millis(2_000);

/// Runs a test with so many servers in a network of its own. `cut` is told how
/// many cuts there have been.
fn in_own_network(servers: u64, few: u32, cut: impl Fn(&mut Scene, u32)) {
    let Some(network) = enter(servers).unwrap() else {
        // The test has run, and passed, in a child process inside the network.
        return;
    };
    let ensemble = Ensemble::new(product(), servers, Some(network)).unwrap();
    faults(ensemble.with(PURGE, "0"), few, |scene, number| {
        cut(scene, number);
        // Whoever is connected to a majority serves, at once and when all timers are out.
        scene.load();
        thread::sleep(CUT);
        scene.load();
    });
}

/// No packet gets from any of `from` to any of `to`; these notice.
fn cut(scene: &mut Scene, from: &[u64], to: &[u64], disturbed: &[u64]) {
    scene.disturb(disturbed);
    scene
        .ensemble
        .network
        .as_mut()
        .unwrap()
        .cut(from, to)
        .unwrap();
}

/// No packet passes between them.
fn split(scene: &mut Scene, ones: &[u64], others: &[u64], disturbed: &[u64]) {
    cut(scene, ones, others, disturbed);
    cut(scene, others, ones, disturbed);
}

/// Cut off from all, or in one direction only. If it is heard, nobody else would stand for election; if it
/// hears nobody, it commits nothing.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn a_leader_that_hears_nobody_or_that_nobody_hears_is_replaced() {
    in_own_network(3, 3, |scene, number| {
        let leader = scene.leader();
        let (alone, others) = ([leader], scene.ensemble.others(leader));
        match number % 3 {
            0 => split(scene, &alone, &others, &alone),
            1 => cut(scene, &others, &alone, &alone),
            _ => cut(scene, &alone, &others, &alone),
        }
    });
}

/// It stands for election again and again, and must not bring down a leader that all others hear.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn a_follower_that_hears_nobody_disturbs_nobody() {
    in_own_network(3, 1, |scene, _| {
        let follower = scene.follower();
        let others = scene.ensemble.others(follower);
        cut(scene, &others, &[follower], &[follower]);
    });
}

/// Three of five on either side, one of them on both.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn two_halves_that_share_one_server_still_serve() {
    in_own_network(5, 1, |scene, _| {
        let order = scene.some(5);
        // Half of them can have a leader at most.
        split(scene, &order[0..2], &order[3..5], &order);
    });
}

/// The last link of a follower is to the leader; that of all others is to everybody but it.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn a_leader_that_sees_one_of_two_followers_still_serves() {
    in_own_network(3, 1, |scene, _| {
        let (leader, follower) = (scene.leader(), scene.follower());
        split(scene, &[leader], &[follower], &[leader, follower]);
    });
}

/// Connections between servers end in the middle of what they carry. What was forwarded is
/// done once, and clients notice nothing.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn connections_between_servers_that_are_reset_cost_clients_nothing() {
    in_own_network(3, 1, |scene, _| {
        for _ in 0..10 {
            let pair = scene.some(2);
            let lasts = Duration::from_millis(scene.rng.random_range(20..100));
            let network = scene.ensemble.network.as_ref().unwrap();
            // The one loses its connections at once, and the other does not know.
            network.reset_for(pair[0], pair[1], lasts).unwrap();
            thread::sleep(lasts);
            scene.writes(20);
        }
    });
}
