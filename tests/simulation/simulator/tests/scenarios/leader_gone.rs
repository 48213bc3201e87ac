//! A leader whose process ends is replaced by what its followers see, not by a timeout. All timeouts are so long
//! here that none can pass.

use std::time::Duration;

use quorate_sim::calm::{self, next_leader};
use quorate_sim::ensemble::{Ensemble, node};
use quorate_sim::plan::Settings;
use tokio::time::sleep;

/// So long that no timeout passes in what a test waits for: a silent leader is replaced after nine of them.
const HEARTBEAT: Duration = Duration::from_secs(30);
/// What an election takes that nobody has to wait for: a few syncs and messages.
const AT_ONCE: Duration = Duration::from_millis(150);

/// Runs a test on an ensemble whose leader stays for now.
fn with_ensemble(servers: u64, seed: u64, test: impl AsyncFnOnce(Ensemble, u64)) {
    let settings = Settings {
        heartbeat_ms: u32::try_from(HEARTBEAT.as_millis()).expect("it is small"),
        sync_ms: (0, 3),
        ..calm::settings(servers)
    };
    calm::with_ensemble(seed, (0, 1), settings, async |ensemble, leader| {
        sleep(HEARTBEAT * 20).await;
        assert_eq!(ensemble.leaders(), [leader], "it should stay for now");
        test(ensemble, leader).await;
    });
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_leader_that_is_killed_is_replaced_without_a_timeout() {
    for (servers, seed) in [(3, 1), (3, 2), (3, 3), (5, 4), (7, 5)] {
        with_ensemble(servers, seed, async |mut ensemble, mut leader| {
            // One after the other, for as long as there is a majority.
            for _ in 0..servers / 2 {
                ensemble.kill(leader);
                let next = next_leader(&ensemble, Some(leader), AT_ONCE).await;
                leader = next.unwrap_or_else(|| panic!("{servers} servers, seed {seed}"));
                // The others have a way to it.
                sleep(AT_ONCE).await;
            }
        });
    }
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_leader_that_a_minority_finds_closed_stays() {
    with_ensemble(5, 1, async |ensemble, leader| {
        let others = ensemble.ids().into_iter().filter(|id| *id != leader);
        for id in others.take(2) {
            ensemble.network.refuse(node(id), node(leader));
        }
        let next = next_leader(&ensemble, Some(leader), HEARTBEAT).await;
        assert_eq!((next, ensemble.leaders()), (None, vec![leader]));
    });
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_leader_that_loses_its_connections_and_still_listens_stays() {
    with_ensemble(3, 1, async |ensemble, leader| {
        for id in ensemble.ids() {
            ensemble.network.reset(node(id), node(leader));
        }
        let next = next_leader(&ensemble, Some(leader), HEARTBEAT).await;
        assert_eq!((next, ensemble.leaders()), (None, vec![leader]));
    });
}
