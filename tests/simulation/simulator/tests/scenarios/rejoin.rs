//! A server with a new disk gets its vote back after one replacement, although the leader serves its requests late.
//! A second replacement could supersede the directory that the server has already initialised.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_sim::calm;
use quorate_sim::ensemble::Ensemble;
use tokio::time::{Instant, sleep};

/// Restarts a follower with an empty disk, and returns its id.
fn wipe_a_follower(ensemble: &mut Ensemble, leader: u64) -> u64 {
    let follower = leader % 3 + 1;
    ensemble.kill(follower);
    ensemble.replace_disk(follower);
    ensemble.start(follower);
    follower
}

/// Waits until all servers vote. Returns how often the log of `observer` has named another directory for `follower`.
async fn count_replacements(ensemble: &Ensemble, observer: u64, follower: u64) -> usize {
    let observer = ensemble.server(observer).expect("it keeps running");
    let deadline = Instant::now() + Duration::from_secs(120);
    let mut named = BTreeSet::new();
    while !ensemble.is_whole() {
        assert!(Instant::now() < deadline, "no vote after {named:?}");
        named.extend(observer.inspect(|state| state.incarnation_of(follower)));
        sleep(Duration::from_millis(1)).await;
    }
    named.len() - 1
}

#[test]
fn a_server_is_replaced_once_although_its_clock_is_set_back_while_the_leader_is_frozen() {
    for seed in 1..=4 {
        let settings = calm::settings(3);
        calm::with_ensemble(seed, (0, 1), settings, async |mut ensemble, leader| {
            ensemble.freeze(leader);
            let follower = wipe_a_follower(&mut ensemble, leader);
            for minutes in (1..=10).rev() {
                ensemble.clock(follower).set_wrong_by(minutes * 60_000);
                sleep(Duration::from_millis(500)).await;
            }
            ensemble.thaw(leader);
            assert_eq!(count_replacements(&ensemble, leader, follower).await, 1);
        });
    }
}

#[test]
fn a_server_is_replaced_once_although_that_takes_longer_than_one_request() {
    let settings = calm::settings(3);
    calm::with_ensemble(1, (0, 1), settings, async |mut ensemble, leader| {
        for id in ensemble.ids() {
            ensemble.disk(id).set_sync_ms(3_000);
        }
        let follower = wipe_a_follower(&mut ensemble, leader);
        assert_eq!(count_replacements(&ensemble, leader, follower).await, 1);
    });
}
