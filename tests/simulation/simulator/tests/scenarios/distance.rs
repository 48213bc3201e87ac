//! Servers that are far from each other, with the settings that a file without any has.

use std::time::Duration;

use quorate_sim::calm;
use quorate_sim::distance::measure;
use tokio::time::sleep;

const ROUND_TRIP_MS: u64 = 100;

#[test]
fn a_write_waits_for_one_round_trip_and_not_for_those_of_earlier_writes() {
    let round_trip = Duration::from_millis(ROUND_TRIP_MS);
    let [leader, follower] = measure(3, ROUND_TRIP_MS);
    assert!(leader.p90 < round_trip * 11 / 10, "{leader:?}");
    assert!(follower.p90 < round_trip * 21 / 10, "{follower:?}");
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
