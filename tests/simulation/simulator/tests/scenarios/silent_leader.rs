//! A leader that the others hear and that does not hear them is replaced; one that stood still for a moment is not.

use std::time::Duration;

use quorate_checker::history::{Data, Outcome, Request};
use quorate_sim::calm::{self, next_leader};
use quorate_sim::ensemble::{Ensemble, node};
use quorate_workload::{Connected, Manners, Raw, Recorder};
use tokio::time::{Instant, sleep};

/// Longer than an election takes, with the silence before it.
const ELECTED: Duration = Duration::from_secs(3);

#[test]
fn a_leader_that_stands_still_for_less_than_an_election_timeout_stays() {
    for (seed, stands_still_ms) in (1..).zip([200, 300, 320, 350]) {
        calm::with_ensemble(
            seed,
            (0, 1),
            calm::settings(3),
            async |mut ensemble, leader| {
                ensemble.freeze(leader);
                sleep(Duration::from_millis(stands_still_ms)).await;
                ensemble.thaw(leader);
                let next = next_leader(&ensemble, Some(leader), ELECTED).await;
                assert_eq!(next, None, "after {stands_still_ms} ms");
                assert_eq!(ensemble.leaders(), [leader]);
            },
        );
    }
}

#[test]
fn a_leader_that_is_heard_and_hears_nobody_is_replaced() {
    for seed in 1..4 {
        calm::with_ensemble(seed, (0, 1), calm::settings(3), async |ensemble, leader| {
            let others = ensemble.ids().into_iter().filter(|id| *id != leader);
            let ways: Vec<_> = others.map(|id| (node(id), node(leader))).collect();
            ensemble.network.block(&ways);
            let next = next_leader(&ensemble, Some(leader), ELECTED).await;
            assert!(next.is_some(), "seed {seed}");
        });
    }
}

/// They answer its heartbeats while their disks sync.
#[test]
fn a_leader_whose_followers_have_slow_disks_stays() {
    calm::with_ensemble(1, (0, 1), calm::settings(3), async |ensemble, leader| {
        let place = (leader, Ensemble::client_address(leader));
        let network = ensemble.network.of(node(leader));
        let mut client = Raw::new(
            0,
            network,
            vec![place].into(),
            Recorder::new(),
            Manners::default(),
        );
        assert_eq!(client.connect(leader).await, Connected::Yes);
        let begun = Instant::now();
        for id in ensemble.ids().into_iter().filter(|id| *id != leader) {
            ensemble.disk(id).hang_until(begun + ELECTED);
        }
        let set = Request::SetData {
            path: "/".into(),
            data: Data::default(),
            version: -1,
        };
        let written = client.call(set, 2 * ELECTED).await;
        assert!(matches!(written, Some(Outcome::Done { .. })), "{written:?}");
        assert!(begun.elapsed() >= ELECTED, "their disks were not slow");
        assert_eq!(next_leader(&ensemble, Some(leader), ELECTED).await, None);
    });
}
