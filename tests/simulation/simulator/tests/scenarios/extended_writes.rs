//! Extended writes follow the members' support for them. The simulator cannot run an earlier release, so a member restarts with
//! `quorate.extendedWrites=false`, which the same table records.

use std::time::Duration;

use quorate_checker::history::{Outcome, Reply, Request};
use quorate_protocol::ErrorCode;
use quorate_protocol::extension::{ExtendedWrite, Subtree};
use quorate_sim::calm;
use quorate_sim::ensemble::{Ensemble, node};
use quorate_sim::gray::session_at;
use quorate_sim::network::{SimNetwork, Weather, ways_between};
use quorate_sim::verdict::play;
use tokio::time::sleep;

/// More than one status exchange.
const NOTICE_MAX: Duration = Duration::from_millis(1_500);

/// Returns true if the server offers the write that raises versions and counters.
async fn offers_advances(ensemble: &Ensemble, id: u64) -> bool {
    let mut client = session_at(&ensemble.network, id).await;
    let read = Request::GetData {
        path: "/zookeeper/ensemble".into(),
        watch: false,
    };
    let outcome = client.call(read, Duration::from_secs(1)).await;
    let Some(Outcome::Done {
        reply: Reply::Data { data, .. },
        ..
    }) = outcome
    else {
        panic!("server {id} responded with {outcome:?}");
    };
    String::from_utf8_lossy(&data.0.unwrap_or_default()).contains(r#""advances":true"#)
}

#[test]
fn peers_promptly_notice_a_member_that_withdraws_or_restores_its_support() {
    calm::with_ensemble(
        1,
        (0, 1),
        calm::settings(3),
        async |mut ensemble, leader| {
            let member = leader % 3 + 1;
            // Consecutive changes, so that a slow poll cannot pass by a lucky phase.
            for is_enabled in [false, true, false, true] {
                ensemble.keys = vec![("quorate.extendedWrites", is_enabled.to_string())];
                ensemble.kill(member);
                ensemble.start(member);
                drop(session_at(&ensemble.network, member).await);
                sleep(NOTICE_MAX).await;
                for id in ensemble.ids().into_iter().filter(|id| *id != member) {
                    let is_offered = offers_advances(&ensemble, id).await;
                    assert_eq!(is_offered, is_enabled, "server {id}");
                }
            }
        },
    );
}

#[test]
fn the_leader_rejects_a_write_whose_proposer_has_not_heard_of_a_withdrawal() {
    calm::with_ensemble(
        1,
        (0, 1),
        calm::settings(3),
        async |mut ensemble, leader| {
            let (member, proposer) = (leader % 3 + 1, (leader + 1) % 3 + 1);
            ensemble
                .network
                .block(&ways_between(node(proposer), [node(member)]));
            let mut client = session_at(&ensemble.network, proposer).await;
            let mut rejected_by_leader = 0;
            for is_enabled in [false, true, false, true, false] {
                ensemble.keys = vec![("quorate.extendedWrites", is_enabled.to_string())];
                ensemble.kill(member);
                ensemble.start(member);
                drop(session_at(&ensemble.network, member).await);
                if is_enabled {
                    sleep(2 * NOTICE_MAX).await;
                }
                rejected_by_leader +=
                    u32::from(!is_enabled && offers_advances(&ensemble, proposer).await);
                let top = Subtree {
                    path: "/missing".to_owned(),
                    limit: 1,
                };
                let write = Request::ExtendedWrite(ExtendedWrite::RemoveRecursive(top));
                match client.call(write, Duration::from_secs(3)).await {
                    Some(Outcome::Done { .. }) => assert!(is_enabled),
                    Some(Outcome::Refused { code, .. })
                        if code == ErrorCode::Unimplemented.code() =>
                    {
                        assert!(!is_enabled);
                    }
                    outcome => panic!("{outcome:?}"),
                }
            }
            assert!(rejected_by_leader > 0, "the proposer always knew");
        },
    );
}

#[test]
fn a_new_ensemble_has_its_features_although_a_member_has_never_started() {
    play(1, false, async |trace| {
        let weather = Weather {
            latency_ms: (0, 1),
            loss: 0.0,
        };
        let network = SimNetwork::new(1, weather, trace.clone());
        let delivering = tokio::spawn(network.clone().run());
        let mut ensemble = Ensemble::new(1, calm::settings(3), network, trace);
        ensemble.keys = vec![("etcd.newCluster", "true".to_owned())];
        ensemble.start(1);
        ensemble.start(2);
        drop(session_at(&ensemble.network, 1).await);
        sleep(NOTICE_MAX).await;
        assert!(offers_advances(&ensemble, 1).await && offers_advances(&ensemble, 2).await);
        let blamed = |ensemble: &Ensemble| {
            let diagnosis = ensemble.server(1).unwrap().node().health.diagnosis();
            Vec::from_iter(
                diagnosis
                    .findings
                    .into_iter()
                    .map(|it| (it.servers, it.is_fault)),
            )
        };
        assert_eq!(blamed(&ensemble), []);

        ensemble.keys = vec![("quorate.extendedWrites", "false".to_owned())];
        ensemble.start(3);
        drop(session_at(&ensemble.network, 3).await);
        sleep(NOTICE_MAX).await;
        assert!(!offers_advances(&ensemble, 1).await);
        assert_eq!(blamed(&ensemble), [(vec![3], false)]);
        delivering.abort();
    });
}

#[test]
fn a_confirmation_and_a_withdrawal_outlast_a_restart_of_all_servers_but_that_member() {
    for is_enabled in [true, false] {
        calm::with_ensemble(1, (0, 1), calm::settings(3), async |mut ensemble, _| {
            ensemble.keys = vec![("quorate.extendedWrites", is_enabled.to_string())];
            ensemble.kill(3);
            ensemble.start(3);
            drop(session_at(&ensemble.network, 3).await);
            sleep(NOTICE_MAX).await;
            ensemble.keys.clear();
            for id in [3, 1, 2] {
                ensemble.kill(id);
            }
            for id in [1, 2] {
                ensemble.start(id);
            }
            for id in [1, 2] {
                assert_eq!(
                    offers_advances(&ensemble, id).await,
                    is_enabled,
                    "server {id}"
                );
            }
        });
    }
}
