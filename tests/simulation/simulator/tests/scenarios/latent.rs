//! Faults that show only at a failover, and the rules that must not fire on a slow ensemble.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_checker::history::{Data, Request};
use quorate_server::health::diagnosis::Culprit;
use quorate_sim::calm::{self, next_leader};
use quorate_sim::ensemble::{Ensemble, node};
use quorate_sim::gray::{
    Cell, Delay, Fault, Latent, Plan, Scope, Trigger, overwrite, run_plan, session_at,
};
use quorate_sim::link::LinkFaults;
use quorate_sim::network::{NameService, Way, ways_between};
use tokio::time::{Instant, sleep, timeout};

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn with_three(act: impl AsyncFnOnce(Ensemble, u64)) {
    calm::with_ensemble(1, (0, 1), calm::settings(3), act);
}

fn ways_of(ensemble: &Ensemble, id: u64) -> Vec<Way> {
    ways_between(node(id), ensemble.ids().into_iter().map(node))
}

fn play(cells: impl IntoIterator<Item = Cell>) {
    let everywhere = |ms| Delay { ms, server: None };
    let plan = |cell| Plan {
        seed: 1,
        servers: 3,
        sync: everywhere(1),
        round_trip: everywhere(0),
        faults: vec![Fault::Latent(cell)],
    };
    let violations = cells
        .into_iter()
        .flat_map(|cell| run_plan(plan(cell)).violations);
    assert_eq!(Vec::from_iter(violations), Vec::<String>::new());
}

#[test]
fn consecutive_seeds_cover_the_matrix() {
    let cells: BTreeSet<Cell> = (1_000..1_000 + Cell::COUNT).map(Cell::numbered).collect();
    assert_eq!(cells.len(), 8 * 3 * 8);
}

#[test]
#[ignore = "release check: too slow for CI"]
fn each_latent_fault_is_named_and_survived() {
    play((0..8).map(Cell::numbered));
}

#[test]
#[ignore = "release check: takes several minutes"]
fn every_cell_of_the_matrix_recovers() {
    play((0..Cell::COUNT).map(Cell::numbered));
}

#[test]
fn every_server_forwards_writes_without_new_connections_after_an_election_of_several_terms() {
    calm::with_ensemble(
        1,
        (1, 2),
        calm::settings(5),
        async |mut ensemble, leader| {
            let network = ensemble.network.clone();
            let term =
                |ensemble: &Ensemble, id| ensemble.server(id).unwrap().node().consensus.term();
            let before = term(&ensemble, leader);
            for id in ensemble.ids() {
                network.block_new(&ways_of(&ensemble, id));
            }
            ensemble.freeze(leader);
            let candidate = loop {
                let mut ids = ensemble.ids().into_iter();
                match ids.find(|id| term(&ensemble, *id) > before) {
                    Some(id) => break id,
                    None => sleep(Duration::from_millis(1)).await,
                }
            };
            // Its vote requests are in flight by then, so the others' next election has a later term.
            sleep(Duration::from_millis(2)).await;
            ensemble.freeze(candidate);
            for id in ensemble.ids() {
                if id != leader && id != candidate {
                    let write = async { overwrite(&mut session_at(&network, id).await, 1).await };
                    assert_eq!(timeout(seconds(10), write).await, Ok(true), "server {id}");
                    assert!(term(&ensemble, id) > before + 1);
                }
            }
        },
    );
}

#[test]
fn a_follower_that_cannot_reconnect_survives_pauses() {
    with_three(async |mut ensemble, leader| {
        let (id, network) = (leader % 3 + 1, ensemble.network.clone());
        network.block_new(&ways_of(&ensemble, id));
        for _ in 0..3 {
            sleep(seconds(5)).await;
            ensemble.freeze(id);
            sleep(seconds(3)).await;
            ensemble.thaw(id);
        }
        sleep(seconds(15)).await;
        ensemble.kill(leader);
        let write = async { overwrite(&mut session_at(&network, id).await, 1).await };
        assert_eq!(timeout(seconds(3), write).await, Ok(true));
    });
}

#[test]
fn a_follower_that_cannot_reconnect_survives_long_pauses_with_entries_in_flight() {
    with_three(async |mut ensemble, leader| {
        let (id, network) = (leader % 3 + 1, ensemble.network.clone());
        network.block_new(&ways_of(&ensemble, id));
        for _ in 0..2 {
            sleep(seconds(5)).await;
            let mut client = session_at(&network, leader).await;
            ensemble.freeze(id);
            assert!(overwrite(&mut client, 1).await);
            sleep(seconds(8)).await;
            ensemble.thaw(id);
        }
        let write = async { overwrite(&mut session_at(&network, id).await, 1).await };
        assert_eq!(timeout(seconds(5), write).await, Ok(true));
    });
}

#[test]
fn a_link_between_followers_that_drops_large_packets_is_found_while_large_entries_arrive() {
    with_three(async |ensemble, leader| {
        let (one, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let network = &ensemble.network;
        let mut client = session_at(network, leader).await;
        let slow = LinkFaults {
            bytes_per_second: Some(500_000),
            is_fair: true,
            ..LinkFaults::default()
        };
        network.set_faults(&ways_of(&ensemble, leader), slow);
        let small_packets = LinkFaults {
            segment_bytes_max: Some(1_500),
            ..LinkFaults::default()
        };
        network.set_faults(&ways_between(node(one), [node(other)]), small_packets);
        let ends = Instant::now() + seconds(25);
        while Instant::now() < ends {
            let write = client.send(Request::SetData {
                path: "/".into(),
                data: vec![0; 400_000].into(),
                version: -1,
            });
            client.answer_to(write.unwrap(), seconds(10)).await.unwrap();
        }
        let server = ensemble.server(leader).unwrap();
        let findings = server.node().health.diagnosis().findings;
        let names_both = |servers: &[u64]| servers.contains(&one) && servers.contains(&other);
        assert!(
            findings.iter().any(|it| names_both(&it.servers)),
            "{findings:?}"
        );
    });
}

#[test]
fn links_that_drop_large_packets_towards_the_leader_are_found_under_load() {
    with_three(async |ensemble, leader| {
        let mut client = session_at(&ensemble.network, leader).await;
        let mut inbound = ways_of(&ensemble, leader);
        inbound.retain(|(_, to)| *to == node(leader));
        let small_packets = LinkFaults {
            segment_bytes_max: Some(1_500),
            ..LinkFaults::default()
        };
        ensemble.network.set_faults(&inbound, small_packets);
        let load = async {
            loop {
                overwrite(&mut client, 10).await;
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            next = next_leader(&ensemble, Some(leader), seconds(15)) => assert!(next.is_some()),
            () = load => {}
        }
    });
}

#[test]
fn a_server_joins_although_its_own_name_resolves_to_a_loopback_address() {
    with_three(async |mut ensemble, leader| {
        let (id, network) = (leader % 3 + 1, ensemble.network.clone());
        ensemble.use_names();
        network.set_name_service(node(id), Some(NameService::OwnNameIsLoopback));
        ensemble.kill(id);
        ensemble.start(id);
        let write = async { overwrite(&mut session_at(&network, id).await, 1).await };
        assert_eq!(timeout(seconds(10), write).await, Ok(true));
    });
}

#[test]
fn a_failover_needs_neither_a_name_server_nor_a_new_connection() {
    play(
        [Latent::NameServerDown, Latent::OutboundBlocked].map(|latent| Cell {
            latent,
            scope: Scope::All,
            trigger: Trigger::LeaderKilled,
        }),
    );
}

#[test]
fn blips_and_any_number_of_elections_need_no_new_connection() {
    play([Trigger::Blip, Trigger::Elections].map(|trigger| Cell {
        latent: Latent::OutboundBlocked,
        scope: Scope::All,
        trigger,
    }));
}

#[test]
fn the_first_write_after_a_quiet_time_is_prompt_behind_a_firewall_that_forgets_idle_connections() {
    with_three(async |ensemble, leader| {
        for id in ensemble.ids() {
            let ways = ways_of(&ensemble, id);
            ensemble.network.forget_idle(&ways, Some(seconds(2)));
        }
        let mut client = session_at(&ensemble.network, leader % 3 + 1).await;
        client.listen(Instant::now() + seconds(15)).await;
        let written = timeout(Duration::from_millis(100), overwrite(&mut client, 1)).await;
        assert_eq!((written, ensemble.leaders()), (Ok(true), vec![leader]));
    });
}

#[test]
fn a_member_that_can_only_dial_out_is_diagnosed() {
    [false, true].into_iter().for_each(diagnose_outbound_only);
}

fn diagnose_outbound_only(has_lost_its_data: bool) {
    with_three(async |mut ensemble, leader| {
        let (member, network) = (leader % 3 + 1, ensemble.network.clone());
        let mut inbound = ways_of(&ensemble, member);
        inbound.retain(|(_, to)| *to == node(member));
        let blamed = |ensemble: &Ensemble| {
            let findings = ensemble.server(leader)?.node().health.diagnosis().findings;
            Some(Vec::from_iter(findings.into_iter().map(|it| it.culprit)))
        };
        ensemble.kill(member);
        if has_lost_its_data {
            ensemble.replace_disk(member);
        }
        network.block_new(&inbound);
        assert!(overwrite(&mut session_at(&network, leader).await, 1).await);
        ensemble.start(member);
        sleep(seconds(15)).await;
        assert_eq!(blamed(&ensemble), Some(vec![Culprit::Link]));
        network.unblock(|_| true);
        sleep(seconds(5)).await;
        assert_eq!(blamed(&ensemble), Some(vec![]));
    });
}

#[test]
fn a_leader_that_cannot_reconnect_resumes_when_its_followers_disks_and_its_links_recover() {
    with_three(async |ensemble, leader| {
        let mut client = session_at(&ensemble.network, leader).await;
        let mut outbound = ways_of(&ensemble, leader);
        outbound.retain(|(from, _)| *from == node(leader));
        ensemble.network.block_new(&outbound);
        let ends = Instant::now() + seconds(45);
        for id in ensemble.ids().into_iter().filter(|id| *id != leader) {
            ensemble.disk(id).hang_until(ends);
        }
        let stalls = async {
            assert_eq!(
                next_leader(&ensemble, Some(leader), seconds(44)).await,
                None
            );
            for id in ensemble.ids() {
                let server = ensemble.server(id).unwrap();
                assert!(server.node().health.commit_stall().is_some(), "server {id}");
            }
        };
        // This entry blocks the leader's connections for entries.
        let blocks_connections = async {
            let small_packets = LinkFaults {
                segment_bytes_max: Some(1_500),
                ..LinkFaults::default()
            };
            ensemble.network.set_faults(&outbound, small_packets);
            let write = Request::SetData {
                path: "/".into(),
                data: Data::from(vec![0; 10_000]),
                version: -1,
            };
            tokio::join!(client.call(write, seconds(20)), sleep(seconds(30)));
            ensemble
                .network
                .set_faults(&outbound, LinkFaults::default());
        };
        tokio::join!(blocks_connections, stalls);
        tokio::time::sleep_until(ends).await;
        let mut client = session_at(&ensemble.network, leader % 3 + 1).await;
        let is_written = overwrite(&mut client, 1).await;
        assert!(
            is_written && ends.elapsed() < seconds(3),
            "{:?}",
            ends.elapsed()
        );
        sleep(seconds(1)).await;
        let server = ensemble.server(leader).unwrap();
        assert_eq!(ensemble.leaders(), [leader]);
        assert_eq!(server.node().health.commit_stall(), None);
    });
}

/// Blocks all new connections, and waits until the servers have noticed.
async fn block_new_connections(ensemble: &Ensemble) {
    sleep(seconds(5)).await;
    for id in ensemble.ids() {
        ensemble.network.block_new(&ways_of(ensemble, id));
    }
    sleep(seconds(10)).await;
}

async fn assert_all_accept_writes(ensemble: &Ensemble) {
    for id in ensemble.ids() {
        let write = async { overwrite(&mut session_at(&ensemble.network, id).await, 1).await };
        assert_eq!(timeout(seconds(10), write).await, Ok(true), "server {id}");
    }
}

#[test]
fn a_leader_whose_disk_has_hung_follows_its_successor_without_new_connections() {
    with_three(async |ensemble, leader| {
        let mut client = session_at(&ensemble.network, leader).await;
        block_new_connections(&ensemble).await;
        ensemble
            .disk(leader)
            .hang_until(Instant::now() + seconds(40));
        let handed_over = next_leader(&ensemble, Some(leader), seconds(10));
        let (_, next, ()) =
            tokio::join!(overwrite(&mut client, 1), handed_over, sleep(seconds(40)));
        assert!(next.is_some());
        assert_all_accept_writes(&ensemble).await;
    });
}

#[test]
fn followers_forward_writes_to_a_leader_that_returns_without_new_connections() {
    with_three(async |ensemble, first| {
        let second = first % 3 + 1;
        sleep(seconds(5)).await;
        let inbound = ensemble.ids().into_iter().filter(|id| *id != first);
        let inbound = Vec::from_iter(inbound.map(|id| (node(id), node(first))));
        ensemble.network.block_new(&inbound);
        sleep(seconds(10)).await;
        for (from, to) in [(first, second), (second, first)] {
            let server = ensemble.server(from).unwrap();
            let transfer = server.node().leadership.hand_over(Some(to));
            transfer.await.expect("the target takes over");
            assert_all_accept_writes(&ensemble).await;
        }
    });
}

#[test]
fn a_write_that_the_leader_rejects_is_resent_without_a_new_connection() {
    with_three(async |mut ensemble, leader| {
        let follower = leader % 3 + 1;
        let mut client = session_at(&ensemble.network, follower).await;
        block_new_connections(&ensemble).await;
        // The write arrives while both followers are paused, after the leader's lease has ended.
        let (network, way) = (ensemble.network.clone(), [(node(follower), node(leader))]);
        network.slow_down(&way, Some(Duration::from_millis(700)));
        let pauses = async {
            sleep(Duration::from_millis(10)).await;
            network.slow_down(&way, None);
            let followers = [follower, follower % 3 + 1];
            for id in followers {
                ensemble.freeze(id);
            }
            sleep(Duration::from_millis(750)).await;
            for id in followers {
                ensemble.thaw(id);
            }
        };
        let (is_written, ()) = tokio::join!(overwrite(&mut client, 1), pauses);
        assert!(is_written);
        assert_all_accept_writes(&ensemble).await;
    });
}

#[test]
fn a_leader_stays_and_is_ready_while_a_large_write_crosses_equally_thin_links() {
    with_three(async |ensemble, leader| {
        let mut client = session_at(&ensemble.network, leader).await;
        let thin = LinkFaults {
            bytes_per_second: Some(120_000),
            is_fair: true,
            ..LinkFaults::default()
        };
        for id in ensemble.ids() {
            ensemble.network.set_faults(&ways_of(&ensemble, id), thin);
        }
        let term = || ensemble.server(leader).unwrap().node().consensus.term();
        let (before, begun) = (term(), Instant::now());
        let write = Request::SetData {
            path: "/".into(),
            data: Data::from(vec![0; 900_000]),
            version: -1,
        };
        let stalls = async {
            let server = ensemble.server(leader).unwrap();
            while server.node().health.commit_stall().is_none() {
                sleep(Duration::from_millis(100)).await;
            }
        };
        let outcome = tokio::select! {
            outcome = client.call(write, seconds(30)) => outcome,
            () = stalls => panic!("the leader is not ready"),
        };
        assert!(outcome.is_some_and(|it| it.is_done()) && begun.elapsed() > seconds(7));
        assert_eq!(term(), before);
    });
}

#[test]
fn a_failed_transfer_to_a_distant_server_costs_about_one_of_its_round_trips() {
    // The target fails before the request arrives, and while its vote request is in flight.
    for (fails_after_ms, limit) in [(700, Duration::from_millis(1_500)), (1_000, seconds(4))] {
        with_three(async |mut ensemble, leader| {
            let (target, network) = (leader % 3 + 1, ensemble.network.clone());
            network.slow_down(
                &ways_of(&ensemble, target),
                Some(Duration::from_millis(300)),
            );
            sleep(seconds(10)).await;
            let mut client = session_at(&network, leader).await;
            let server = ensemble.server(leader).unwrap();
            // The leader first checks that the target responds, which takes a round trip.
            let transfer = server.node().leadership.hand_over(Some(target));
            let write = async {
                sleep(Duration::from_millis(fails_after_ms)).await;
                ensemble.freeze(target);
                let begun = Instant::now();
                assert!(overwrite(&mut client, 1).await);
                begun.elapsed()
            };
            let (_, took) = tokio::join!(transfer, write);
            assert!(
                (Duration::from_millis(500)..limit).contains(&took),
                "{took:?}"
            );
        });
    }
}

/// Makes the syncs of `server` take `sync_ms`, and waits until its peers know that.
async fn slow_down_disk(ensemble: &Ensemble, leader: u64, server: u64, sync_ms: u64) {
    ensemble.disk(server).set_sync_ms(sync_ms);
    let mut client = session_at(&ensemble.network, leader).await;
    for _ in 0..3 {
        assert!(overwrite(&mut client, 1).await);
        sleep(Duration::from_millis(sync_ms)).await;
    }
    sleep(seconds(3)).await;
}

#[test]
fn a_requested_transfer_reaches_the_only_server_with_a_slow_disk() {
    with_three(async |ensemble, leader| {
        let target = leader % 3 + 1;
        slow_down_disk(&ensemble, leader, target, 1_600).await;
        let server = ensemble.server(leader).unwrap();
        let transfer = server.node().leadership.hand_over(Some(target));
        transfer.await.expect("the target takes over");
    });
}

#[test]
fn a_failed_transfer_to_a_server_with_a_slow_disk_stops_writes_for_a_limited_time() {
    for (sync_ms, limit) in [(500, seconds(4)), (4_000, seconds(10))] {
        with_three(async |mut ensemble, leader| {
            let target = leader % 3 + 1;
            slow_down_disk(&ensemble, leader, target, sync_ms).await;
            let server = ensemble.server(leader).unwrap();
            let transfer = server.node().leadership.hand_over(Some(target));
            let write = async {
                sleep(Duration::from_millis(100)).await;
                ensemble.freeze(target);
                // A long election exceeds the time for which a server keeps its clients without a quorum.
                while !overwrite(&mut session_at(&ensemble.network, leader).await, 1).await {}
            };
            let (transferred, written) = tokio::join!(transfer, timeout(limit, write));
            assert!(transferred.is_err() && written.is_ok(), "{sync_ms} ms");
        });
    }
}

#[test]
fn a_leader_that_stops_passes_over_a_successor_with_a_slow_disk() {
    // Of five servers, a quorum remains without the leader and the slow one.
    for offset in 0..4 {
        calm::with_ensemble(
            1,
            (0, 1),
            calm::settings(5),
            async |mut ensemble, leader| {
                let slow = (leader + offset) % 5 + 1;
                slow_down_disk(&ensemble, leader, slow, 900).await;
                ensemble.stop(leader);
                let next = next_leader(&ensemble, Some(leader), Duration::from_millis(500)).await;
                assert!(next.is_some_and(|next| next != slow), "{slow}: {next:?}");
            },
        );
    }
}

#[test]
fn a_preferred_server_leads_only_once_its_link_is_no_longer_congested() {
    with_three(async |mut ensemble, leader| {
        let (preferred, network) = (leader % 3 + 1, ensemble.network.clone());
        let ways = ways_of(&ensemble, preferred);
        ensemble
            .keys
            .push(("quorate.leaderPriority", format!("{preferred}:2")));
        ensemble.kill(preferred);
        network.slow_down(&ways, Some(Duration::from_millis(400)));
        ensemble.start(preferred);
        assert_eq!(
            next_leader(&ensemble, Some(leader), seconds(44)).await,
            None
        );
        network.slow_down(&ways, None);
        assert_eq!(
            next_leader(&ensemble, Some(leader), seconds(10)).await,
            Some(preferred)
        );
    });
}
