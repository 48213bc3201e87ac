//! Each gray failure once on a fast and once on a slow ensemble, and the cost of concurrent reads.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_checker::history::Request;
use quorate_sim::calm;
use quorate_sim::gray::{Cell, Delay, Fault, Latent, Plan, Scope, Trigger, run_plan, session_at};
use tokio::time::{Instant, sleep};

fn survives_all_faults(sync_ms: u32, round_trip_ms: u32) {
    let everywhere = |ms| Delay { ms, server: None };
    let verdict = run_plan(Plan {
        seed: 1,
        servers: 3,
        sync: everywhere(sync_ms),
        round_trip: everywhere(round_trip_ms),
        faults: Fault::ALL.to_vec(),
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_fast_ensemble_recovers_from_each_gray_failure_in_time() {
    survives_all_faults(1, 0);
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_slow_ensemble_recovers_from_each_gray_failure_in_time() {
    survives_all_faults(200, 150);
}

#[test]
fn a_leader_that_cannot_commit_is_replaced_although_one_server_has_a_slow_disk() {
    for slow in 1..=3 {
        let verdict = run_plan(Plan {
            seed: 63,
            servers: 3,
            sync: Delay {
                ms: 322,
                server: Some(slow),
            },
            round_trip: Delay {
                ms: 0,
                server: None,
            },
            faults: vec![Fault::None, Fault::LeaderDropsLargePackets],
        });
        assert_eq!(verdict.violations, Vec::<String>::new());
    }
}

#[test]
fn a_follower_with_a_cut_link_moves_its_clients_although_its_other_peer_has_just_lost_power() {
    let everywhere = |ms| Delay { ms, server: None };
    let verdict = run_plan(Plan {
        seed: 695_688_029_973,
        servers: 3,
        sync: everywhere(1),
        round_trip: everywhere(14),
        faults: vec![Fault::LeaderLosesPower, Fault::LinkCut],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_follower_with_a_cut_link_moves_its_clients_although_its_stream_of_writes_breaks_meanwhile() {
    let verdict = run_plan(Plan {
        seed: 338_514_773_364,
        servers: 3,
        sync: Delay {
            ms: 13,
            server: None,
        },
        round_trip: Delay {
            ms: 306,
            server: Some(3),
        },
        faults: vec![Fault::LinkCut],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_leader_that_cannot_commit_does_not_win_again_while_a_vote_is_synced() {
    let on_one = |ms| Delay {
        ms,
        server: Some(1),
    };
    let catch_up = Cell {
        latent: Latent::NameServerDown,
        scope: Scope::All,
        trigger: Trigger::Snapshot,
    };
    let verdict = run_plan(Plan {
        seed: 338_514_773_339,
        servers: 3,
        sync: on_one(1_884),
        round_trip: on_one(172),
        faults: vec![Fault::LeaderDropsLargePackets, Fault::Latent(catch_up)],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_server_that_has_lost_power_is_admitted_by_a_distant_peer_soon_after_its_restart() {
    let on_three = |ms| Delay {
        ms,
        server: Some(3),
    };
    let verdict = run_plan(Plan {
        seed: 290_846_502_818,
        servers: 3,
        sync: on_three(204),
        round_trip: on_three(384),
        faults: vec![
            Fault::FollowerDropsLargePackets,
            Fault::LeaderLosesPower,
            Fault::LeaderKilled,
        ],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_replaced_leader_with_a_slow_disk_leaves_a_thin_link_to_its_successor() {
    let verdict = run_plan(Plan {
        seed: 921_899_316_584,
        servers: 5,
        sync: Delay {
            ms: 1_128,
            server: Some(1),
        },
        round_trip: Delay {
            ms: 11,
            server: None,
        },
        faults: vec![Fault::ThinLink],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_follower_that_was_killed_during_a_sync_receives_its_unacknowledged_entries_once() {
    let verdict = run_plan(Plan {
        seed: 544_035_699_737,
        servers: 3,
        sync: Delay {
            ms: 1_808,
            server: Some(1),
        },
        round_trip: Delay {
            ms: 117,
            server: Some(2),
        },
        faults: vec![Fault::FollowerDiskHangs, Fault::Burst, Fault::ThinLink],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_new_leader_keeps_the_only_stream_of_a_follower_whose_slow_disk_it_waits_for() {
    let failover = Cell {
        latent: Latent::OutboundBlocked,
        scope: Scope::Follower,
        trigger: Trigger::LeaderStopped,
    };
    let verdict = run_plan(Plan {
        seed: 1_049_229_655_322,
        servers: 3,
        sync: Delay {
            ms: 960,
            server: Some(2),
        },
        round_trip: Delay {
            ms: 47,
            server: Some(3),
        },
        faults: vec![
            Fault::LeaderLosesPower,
            Fault::LinkCut,
            Fault::LeaderDropsLargePackets,
            Fault::Latent(failover),
        ],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_follower_whose_disk_hangs_moves_its_clients_although_a_slow_leader_hands_over_meanwhile() {
    let verdict = run_plan(Plan {
        seed: 203_454_761_547,
        servers: 3,
        sync: Delay {
            ms: 1_164,
            server: Some(3),
        },
        round_trip: Delay {
            ms: 188,
            server: None,
        },
        faults: vec![Fault::FollowerDiskHangs],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_new_leader_soon_commits_with_a_follower_that_was_slow_to_sync_its_vote() {
    let verdict = run_plan(Plan {
        seed: 674_785_498_965,
        servers: 3,
        sync: Delay {
            ms: 1_802,
            server: Some(3),
        },
        round_trip: Delay {
            ms: 118,
            server: None,
        },
        faults: vec![Fault::FollowerDiskHangs],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_slow_leader_does_not_hand_over_to_a_quorum_that_needs_a_hung_disk() {
    let verdict = run_plan(Plan {
        seed: 628_829_038_237,
        servers: 3,
        sync: Delay {
            ms: 1_134,
            server: Some(3),
        },
        round_trip: Delay {
            ms: 1,
            server: None,
        },
        faults: vec![Fault::FollowerDiskHangs],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
#[ignore = "release check: too slow for CI"]
fn followers_keep_their_only_streams_while_a_new_leader_is_slow_to_commit() {
    let everywhere = |ms| Delay { ms, server: None };
    let failover = Cell {
        latent: Latent::InboundBlocked,
        scope: Scope::Follower,
        trigger: Trigger::LeaderPaused,
    };
    let verdict = run_plan(Plan {
        seed: 628_829_038_309,
        servers: 5,
        sync: everywhere(1_906),
        round_trip: everywhere(124),
        faults: vec![
            Fault::FollowerDiskHangs,
            Fault::LeaderDropsLargePackets,
            Fault::None,
            Fault::Latent(failover),
        ],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn a_follower_keeps_its_stream_to_a_leader_with_a_slow_disk_when_it_could_open_no_other() {
    let failover = Cell {
        latent: Latent::InboundBlocked,
        scope: Scope::All,
        trigger: Trigger::LeaderKilled,
    };
    let verdict = run_plan(Plan {
        seed: 921_899_316_474,
        servers: 3,
        sync: Delay {
            ms: 1_805,
            server: Some(1),
        },
        round_trip: Delay {
            ms: 304,
            server: None,
        },
        faults: vec![
            Fault::LeaderDropsLargePackets,
            Fault::FollowerDiskHangs,
            Fault::FollowerDropsLargePackets,
            Fault::Latent(failover),
        ],
    });
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn concurrent_syncs_wait_for_one_round_trip_at_the_leader_and_at_a_follower() {
    for round_trip_ms in [20, 200] {
        let latency_ms = (round_trip_ms / 2, round_trip_ms / 2);
        calm::with_ensemble(
            1,
            latency_ms,
            calm::settings(3),
            async |ensemble, leader| {
                for server in [leader, leader % 3 + 1] {
                    let sessions =
                        join_all((0..20).map(|_| session_at(&ensemble.network, server))).await;
                    let syncs = (0..).zip(sessions).map(async |(number, mut raw)| {
                        sleep(Duration::from_millis(number * round_trip_ms / 7)).await;
                        let begun = Instant::now();
                        let sync =
                            raw.call(Request::Sync { path: "/".into() }, Duration::from_secs(10));
                        assert!(sync.await.is_some_and(|outcome| outcome.is_done()));
                        begun.elapsed()
                    });
                    let slowest = join_all(syncs).await.into_iter().max().unwrap();
                    let bound = Duration::from_millis(round_trip_ms);
                    assert!(
                        (bound..=bound * 5 / 4).contains(&slowest),
                        "{slowest:?} for {bound:?}"
                    );
                }
            },
        );
    }
}
