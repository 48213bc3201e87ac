//! Disks and links that become slow and stay slow, with the default settings.

use std::time::Duration;

use quorate_checker::history::{Data, Outcome, Request};
use quorate_sim::calm::{self, next_leader};
use quorate_sim::ensemble::{Ensemble, node};
use quorate_sim::gray::{overwrite, session_at};
use quorate_sim::network::ways_between;
use quorate_workload::{Connected, Manners, Raw, Recorder};
use tokio::time::{Instant, sleep, timeout};

/// Sync times and round trips, in milliseconds. The test's client gives a new session 4 s, which must cover two syncs.
const DELAYS: [(u64, u64); 6] = [
    (200, 0),
    (1_200, 0),
    (1_800, 0),
    (1, 156),
    (1, 500),
    (400, 400),
];

fn slow_down(ensemble: &Ensemble, (sync_ms, round_trip_ms): (u64, u64)) {
    let nodes = || ensemble.ids().into_iter().map(node);
    for id in ensemble.ids() {
        ensemble.disk(id).set_sync_ms(sync_ms);
        let ways = ways_between(node(id), nodes().filter(|other| *other != node(id)));
        let one_way = Duration::from_millis(round_trip_ms / 2);
        ensemble.network.slow_down(&ways, Some(one_way));
    }
}

/// The limit for replacing a leader, opening a session and writing: two elections and three commits.
fn limit((sync_ms, round_trip_ms): (u64, u64)) -> Duration {
    Duration::from_millis(2_000 + 14 * sync_ms + 30 * round_trip_ms)
}

/// Opens a session at a server and writes, until that succeeds.
async fn write_at(ensemble: &Ensemble, server: u64) {
    loop {
        let place = (server, Ensemble::client_address(server));
        let network = ensemble.network.of(node(server));
        let mut raw = Raw::new(
            0,
            network,
            vec![place].into(),
            Recorder::new(),
            Manners {
                session_timeout: Duration::from_secs(30),
                ..Manners::default()
            },
        );
        let set = Request::SetData {
            path: "/".into(),
            data: Data::default(),
            version: -1,
        };
        if raw.connect(server).await == Connected::Yes
            && let Some(Outcome::Done { .. }) = raw.call(set, Duration::from_secs(20)).await
        {
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_slow_ensemble_keeps_its_leader_and_replaces_one_that_is_lost() {
    for (seed, delays) in (0..).zip(DELAYS.into_iter().flat_map(|delays| [delays; 2])) {
        let (servers, loses_power) = (3 + seed % 2 * 2, (seed + seed / 2) % 2 == 1);
        let case = format!("{servers} servers, delays {delays:?}, seed {seed}");
        calm::with_ensemble(
            seed,
            (0, 1),
            calm::settings(servers),
            async |mut ensemble, _| {
                slow_down(&ensemble, delays);
                // To the servers, a sudden distance looks like a partition at first.
                sleep(limit((0, delays.1))).await;
                let leader = next_leader(&ensemble, None, limit(delays))
                    .await
                    .expect(&case);
                let follower = leader % servers + 1;
                let writing = async {
                    for _ in 0..3 {
                        timeout(limit(delays), write_at(&ensemble, follower))
                            .await
                            .expect(&case);
                    }
                };
                tokio::select! {
                    () = writing => {}
                    next = next_leader(&ensemble, Some(leader), Duration::MAX) => panic!("{case}: {next:?} took over"),
                }
                match loses_power {
                    true => ensemble.cut_power(leader),
                    false => ensemble.kill(leader),
                }
                let begun = Instant::now();
                next_leader(&ensemble, Some(leader), limit(delays))
                    .await
                    .expect(&case);
                let elected = begun.elapsed();
                timeout(limit(delays) - elected, write_at(&ensemble, follower))
                    .await
                    .expect(&case);
                println!(
                    "{case}: a leader after {elected:?}, a write after {:?}",
                    begun.elapsed()
                );
            },
        );
    }
}

#[test]
fn a_slow_ensemble_bootstraps() {
    for (seed, (sync_ms, round_trip_ms)) in (0..).zip(DELAYS) {
        let mut settings = calm::settings(3);
        settings.sync_ms = (sync_ms, sync_ms);
        let latency_ms = (round_trip_ms / 2, round_trip_ms / 2);
        calm::with_ensemble(seed, latency_ms, settings, async |ensemble, leader| {
            let written = timeout(
                limit((sync_ms, round_trip_ms)),
                write_at(&ensemble, leader % 3 + 1),
            );
            written.await.expect("a write through a follower");
        });
    }
}

#[test]
fn an_ensemble_with_round_trips_of_seconds_bootstraps_and_replaces_its_leader() {
    for (seed, delays) in [(1, (1, 1_200)), (2, (500, 2_000))] {
        let mut settings = calm::settings(3);
        settings.sync_ms = (delays.0, delays.0);
        let latency_ms = (delays.1 / 2, delays.1 / 2);
        calm::with_ensemble(seed, latency_ms, settings, async |mut ensemble, leader| {
            let network = ensemble.network.clone();
            let write = async || {
                while !overwrite(&mut session_at(&network, leader % 3 + 1).await, 1).await {}
            };
            timeout(limit(delays), write()).await.expect("a write");
            assert_eq!(ensemble.leaders(), [leader]);
            ensemble.cut_power(leader);
            timeout(limit(delays), write()).await.expect("a new leader");
        });
    }
}

#[test]
fn a_leader_with_the_only_slow_disk_gives_way() {
    calm::with_ensemble(1, (0, 1), calm::settings(3), async |ensemble, leader| {
        ensemble.disk(leader).set_sync_ms(2_000);
        write_at(&ensemble, leader % 3 + 1).await;
        let next = next_leader(&ensemble, Some(leader), Duration::from_secs(10)).await;
        assert!(next.is_some());
    });
}
