//! The number of round trips from the loss of a leader to the next acknowledged write.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_sim::calm;
use quorate_sim::ensemble::{Ensemble, node};
use quorate_sim::gray::{overwrite, session_at};
use quorate_sim::network::ways_between;
use tokio::time::{Instant, sleep};

/// Bisecting this log takes five round trips.
const ENTRIES: usize = 500;
const ROUND_TRIP: Duration = Duration::from_millis(400);
/// The lease and the longest election timeout.
const SILENCE: Duration = Duration::from_millis(700);
/// Syncs, and the turns of candidates.
const SLACK: Duration = Duration::from_millis(150);

/// Returns how long the first and the last survivor take for a write that is sent right after `lose`.
fn pauses(servers: u64, lose: impl AsyncFnOnce(&mut Ensemble, u64)) -> (Duration, Duration) {
    let settings = calm::settings(servers);
    calm::with_ensemble(1, (0, 0), settings, async |mut ensemble, leader| {
        let network = ensemble.network.clone();
        assert!(overwrite(&mut session_at(&network, leader).await, ENTRIES).await);
        let ids = ensemble.ids();
        for id in &ids {
            let ways = ways_between(node(*id), ids.iter().copied().map(node));
            network.slow_down(&ways, Some(ROUND_TRIP / 2));
        }
        // To the servers, a sudden distance looks like a partition at first.
        sleep(20 * ROUND_TRIP).await;
        let leader = ensemble.leaders()[0];
        let survivors = ids.iter().filter(|id| **id != leader);
        let mut sessions = join_all(survivors.map(|id| session_at(&network, *id))).await;
        lose(&mut ensemble, leader).await;
        let begun = Instant::now();
        let writes = sessions.iter_mut().map(async |raw| {
            assert!(overwrite(raw, 1).await, "the client keeps its connection");
            begun.elapsed()
        });
        let mut pauses = join_all(writes).await;
        pauses.sort();
        (pauses[0], pauses[pauses.len() - 1])
    })
}

/// After `noticed`, the pre-vote, the vote, the leader's first entry and the write take one round trip each. A follower's
/// write is forwarded, and it hears of both commits half a round trip later.
fn assert_no_needless_round_trip((first, last): (Duration, Duration), noticed: Duration) {
    assert!(first < noticed + ROUND_TRIP * 4 + SLACK, "{first:?}");
    assert!(last < noticed + ROUND_TRIP * 11 / 2 + SLACK, "{last:?}");
}

#[test]
fn a_killed_leader_is_replaced_in_a_fixed_number_of_round_trips() {
    for servers in [3, 5] {
        let pauses = pauses(servers, async |ensemble, leader| ensemble.kill(leader));
        assert_no_needless_round_trip(pauses, ROUND_TRIP * 3 / 2);
    }
}

#[test]
fn a_silent_leader_is_replaced_in_a_fixed_number_of_round_trips() {
    let pauses = pauses(3, async |ensemble, leader| ensemble.cut_power(leader));
    assert_no_needless_round_trip(pauses, ROUND_TRIP / 2 + SILENCE);
}

#[test]
fn a_follower_that_is_behind_adds_no_round_trip() {
    let pauses = pauses(3, async |ensemble, leader| {
        let mut raw = session_at(&ensemble.network, leader).await;
        let behind = [(node(leader), node(leader % 3 + 1))];
        ensemble.network.block(&behind);
        assert!(overwrite(&mut raw, ENTRIES / 2).await);
        ensemble.cut_power(leader);
    });
    assert_no_needless_round_trip(pauses, ROUND_TRIP / 2 + SILENCE);
}

#[test]
fn a_paused_leader_serves_again_in_a_fixed_number_of_round_trips() {
    calm::with_ensemble(
        1,
        (0, 0),
        calm::settings(3),
        async |mut ensemble, leader| {
            let network = ensemble.network.clone();
            assert!(overwrite(&mut session_at(&network, leader).await, ENTRIES).await);
            let ids = ensemble.ids();
            for id in &ids {
                let ways = ways_between(node(*id), ids.iter().copied().map(node));
                network.slow_down(&ways, Some(ROUND_TRIP / 2));
            }
            sleep(20 * ROUND_TRIP).await;
            let leader = ensemble.leaders()[0];
            let mut other = session_at(&network, leader % 3 + 1).await;
            ensemble.freeze(leader);
            assert!(overwrite(&mut other, ENTRIES / 2).await);
            sleep(10 * ROUND_TRIP).await;
            let written = ensemble.applied().into_values().max();
            ensemble.thaw(leader);
            let begun = Instant::now();
            while ensemble.applied().get(&leader).copied() < written {
                sleep(ROUND_TRIP / 20).await;
            }
            assert!(
                begun.elapsed() < 3 * ROUND_TRIP + SLACK,
                "{:?}",
                begun.elapsed()
            );
        },
    );
}
