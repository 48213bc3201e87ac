//! Network partitions: symmetric, one-way, and partial ones in which some servers still reach all
//! others.
//!
//! Each test has its own network. Clients can always reach every server.

use std::thread;
use std::time::Duration;

use quorate_tests::ensemble::Ensemble;
use quorate_tests::faults::enter;
use quorate_tests::scene::{PURGE, Scene};
use rand::RngExt;

use crate::ensemble::scene::{faults, product};

/// The minimum length of a partition: a few elections.
const CUT: Duration = Duration::from_millis(2_000);

/// Runs a test with `servers` servers in its own network. `cut` receives the number of earlier
/// cuts.
fn in_own_network(servers: u64, few: u32, cut: impl Fn(&mut Scene, u32)) {
    let Some(network) = enter(servers).unwrap() else {
        // The test has run, and passed, in a child process inside the network.
        return;
    };
    let ensemble = Ensemble::new(product(), servers, Some(network)).unwrap();
    faults(ensemble.with(PURGE, "0"), few, |scene, number| {
        cut(scene, number);
        // Servers connected to a quorum must serve, both immediately and after all timers expire.
        scene.load();
        thread::sleep(CUT);
        scene.load();
    });
}

/// Drops all packets from `from` to `to`, and marks `disturbed` as affected.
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

/// Drops all packets between the two groups.
fn split(scene: &mut Scene, ones: &[u64], others: &[u64], disturbed: &[u64]) {
    cut(scene, ones, others, disturbed);
    cut(scene, others, ones, disturbed);
}

/// The leader is partitioned in both directions or in one. If its peers still hear it, none of them
/// starts an election; if it hears no peer, it commits nothing.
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

/// The follower keeps starting elections, and must not depose a leader that the others hear.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn a_follower_that_hears_nobody_disturbs_nobody() {
    in_own_network(3, 1, |scene, _| {
        let follower = scene.follower();
        let others = scene.ensemble.others(follower);
        cut(scene, &others, &[follower], &[follower]);
    });
}

/// Each side has three of the five servers, and one server is on both sides.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn two_halves_that_share_one_server_still_serve() {
    in_own_network(5, 1, |scene, _| {
        let order = scene.some(5);
        // At most one half can have a leader.
        split(scene, &order[0..2], &order[3..5], &order);
    });
}

/// Only the link between the leader and one follower is cut.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn a_leader_that_sees_one_of_two_followers_still_serves() {
    in_own_network(3, 1, |scene, _| {
        let (leader, follower) = (scene.leader(), scene.follower());
        split(scene, &[leader], &[follower], &[leader, follower]);
    });
}

/// Peer connections are reset mid-message. Forwarded requests are applied once, and clients notice
/// nothing.
#[test]
#[ignore = "CI tier: needs root, iproute2 and nftables"]
fn connections_between_servers_that_are_reset_cost_clients_nothing() {
    in_own_network(3, 1, |scene, _| {
        for _ in 0..10 {
            let pair = scene.some(2);
            let lasts = Duration::from_millis(scene.rng.random_range(20..100));
            let network = scene.ensemble.network.as_ref().unwrap();
            // One server loses its connections immediately, and the other is not notified.
            network.reset_for(pair[0], pair[1], lasts).unwrap();
            thread::sleep(lasts);
            scene.writes(20);
        }
    });
}
