//! Servers that are far from each other, with the settings that a file without any has.

use std::time::Duration;

use quorate_checker::history::Request;
use quorate_sim::calm;
use quorate_sim::distance::measure;
use quorate_sim::gray::{overwrite, session_at};
use tokio::time::{Instant, sleep};

const ROUND_TRIP_MS: u64 = 100;

#[test]
#[ignore = "release check: too slow for CI"]
fn a_write_waits_for_one_round_trip_and_not_for_those_of_earlier_writes() {
    let round_trip = Duration::from_millis(ROUND_TRIP_MS);
    let [leader, follower] = measure(3, ROUND_TRIP_MS);
    assert!(leader.p90 < round_trip * 11 / 10, "{leader:?}");
    assert!(follower.p90 < round_trip * 21 / 10, "{follower:?}");
}

#[test]
fn a_read_index_does_not_wait_for_the_sync_of_an_uncommitted_write() {
    let round_trip = Duration::from_millis(4);
    let mut settings = calm::settings(3);
    settings.sync_ms = (18, 18);
    calm::with_ensemble(3, (2, 2), settings, async |ensemble, leader| {
        let mut writer = session_at(&ensemble.network, leader).await;
        let mut reader = session_at(&ensemble.network, leader).await;
        for _ in 0..10 {
            let read = async {
                // By then, the followers are syncing the write.
                sleep(round_trip).await;
                let begun = Instant::now();
                let sync = Request::Sync { path: "/".into() };
                let outcome = reader.call(sync, Duration::from_secs(1)).await;
                assert!(outcome.is_some_and(|outcome| outcome.is_done()));
                begun.elapsed()
            };
            let (is_written, waited) = tokio::join!(overwrite(&mut writer, 1), read);
            assert!(is_written);
            assert!((round_trip..3 * round_trip).contains(&waited), "{waited:?}");
        }
    });
}

#[test]
fn a_sync_at_a_follower_takes_one_round_trip_if_it_and_the_leader_are_a_quorum() {
    let round_trip = Duration::from_millis(ROUND_TRIP_MS);
    let latency_ms = (ROUND_TRIP_MS / 2, ROUND_TRIP_MS / 2);
    for (servers, round_trips) in [(3, 1), (5, 2)] {
        let settings = calm::settings(servers);
        calm::with_ensemble(3, latency_ms, settings, async |ensemble, leader| {
            let mut reader = session_at(&ensemble.network, leader % servers + 1).await;
            // The leader records the members' incarnations after its election.
            sleep(20 * round_trip).await;
            for _ in 0..10 {
                let begun = Instant::now();
                let sync = Request::Sync { path: "/".into() };
                let outcome = reader.call(sync, Duration::from_secs(1)).await;
                assert!(outcome.is_some_and(|outcome| outcome.is_done()));
                let waited = begun.elapsed();
                let expected = round_trip * round_trips;
                assert!(
                    (expected..expected + round_trip / 4).contains(&waited),
                    "{waited:?}"
                );
            }
        });
    }
}

#[test]
fn a_leader_far_from_the_others_stays_while_nothing_is_written() {
    let latency_ms = (ROUND_TRIP_MS / 2, ROUND_TRIP_MS / 2);
    calm::with_ensemble(
        3,
        latency_ms,
        calm::settings(3),
        async |ensemble, leader| {
            for _ in 0..3_000 {
                sleep(Duration::from_millis(10)).await;
                assert_eq!(ensemble.leaders(), [leader]);
            }
        },
    );
}
