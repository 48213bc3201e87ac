//! When a server sends its clients away, and when leadership moves to another server.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_checker::history::{CreateKind, Data, Request};
use quorate_server::health::diagnosis::Culprit;
use quorate_sim::calm::{self, next_leader};
use quorate_sim::ensemble::{Ensemble, node};
use quorate_sim::gray::session_at;
use quorate_sim::link::LinkFaults;
use quorate_sim::network::{Way, ways_between};
use quorate_workload::{Connected, Raw};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// An etcd client may renew a lease of 5 s as late as this before its end.
const LEASE_LEFT: Duration = Duration::from_secs(3);
/// Less than `tickTime` × `syncLimit`.
const OUTAGE: Duration = Duration::from_secs(8);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn with_servers(count: u64, act: impl AsyncFnOnce(Ensemble, u64)) {
    calm::with_ensemble(1, (0, 1), calm::settings(count), act);
}

fn ways_of(ensemble: &Ensemble, id: u64) -> Vec<Way> {
    let peers = ensemble.ids().into_iter().filter(|peer| *peer != id);
    ways_between(node(id), peers.map(node))
}

/// Returns true if the write was acknowledged.
async fn write(client: &mut Raw, bytes: usize) -> bool {
    let create = Request::Create {
        path: "/n".into(),
        data: Data::from(vec![0; bytes]),
        kind: CreateKind::PersistentSequential,
        acl: None,
        with_stat: false,
    };
    let outcome = client.call(create, seconds(20)).await;
    outcome.is_some_and(|outcome| outcome.is_done())
}

/// Writes until it is dropped.
async fn keep_writing(client: &mut Raw, bytes: usize) {
    loop {
        assert!(write(client, bytes).await, "a write has failed");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Runs `act` while `client` writes. No write may fail.
async fn while_writing(client: &mut Raw, bytes: usize, act: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = act => {}
        () = keep_writing(client, bytes) => {}
    }
}

async fn stays_connected(client: &mut Raw, span: Duration) -> bool {
    client.listen(Instant::now() + span).await;
    client.is_connected()
}

async fn resume(client: &mut Raw, server: u64) {
    let deadline = Instant::now() + seconds(5);
    loop {
        match client.connect(server).await {
            Connected::Yes => return assert!(write(client, 1).await),
            Connected::Expired => panic!("the session has expired"),
            Connected::No => assert!(Instant::now() < deadline, "server {server} rejects clients"),
        }
        sleep(Duration::from_millis(50)).await;
    }
}

fn admits_clients(ensemble: &Ensemble, id: u64) -> bool {
    let server = ensemble.server(id);
    server.is_some_and(|server| server.node().admission().is_ok())
}

#[test]
fn a_partitioned_minority_sends_its_clients_away_before_their_leases_end() {
    // The number of servers, and the minority by its distance from the leader's ID.
    for (servers, offsets) in [(3, &[1][..]), (3, &[0]), (5, &[1, 2]), (5, &[0, 1])] {
        with_servers(servers, async |ensemble, leader| {
            let minority = offsets.iter().map(|it| (leader - 1 + it) % servers + 1);
            let (minority, network) = (Vec::from_iter(minority), &ensemble.network);
            let mut clients = join_all(minority.iter().map(|id| session_at(network, *id))).await;
            let mut majority = ensemble.ids();
            majority.retain(|id| !minority.contains(id));
            for id in &minority {
                network.block(&ways_between(node(*id), majority.iter().copied().map(node)));
            }
            let stay = clients.iter_mut();
            let stay = join_all(stay.map(|it| stays_connected(it, LEASE_LEFT * 2 / 3))).await;
            assert!(!stay.contains(&true), "{minority:?} of {servers}: {stay:?}");
            sleep(seconds(3)).await;
            assert!(!minority.iter().any(|id| admits_clients(&ensemble, *id)));
            assert!(majority.iter().all(|id| admits_clients(&ensemble, *id)));
            network.unblock(|_| true);
            resume(&mut clients[0], minority[0]).await;
        });
    }
}

#[test]
fn a_follower_that_can_only_receive_reports_sends_its_clients_away_before_their_leases_end() {
    // The cut falls into each phase of the reports and of the status exchange.
    for phase in 0..8 {
        with_servers(3, async |ensemble, leader| {
            let (follower, network) = (leader % 3 + 1, &ensemble.network);
            let mut client = session_at(network, follower).await;
            sleep(seconds(3) + seconds(phase) / 8).await;
            let others = ensemble.ids().into_iter().filter(|id| *id != follower);
            let mut ways = Vec::from_iter(others.map(|id| (node(follower), node(id))));
            // Heartbeats would renew its contact with the leader.
            ways.push((node(leader), node(follower)));
            network.block(&ways);
            let stays = stays_connected(&mut client, LEASE_LEFT * 2 / 3).await;
            assert!(!stays, "phase {phase}");
        });
    }
}

#[test]
fn a_follower_whose_only_write_stream_is_swallowed_sends_its_clients_away() {
    with_servers(3, async |ensemble, leader| {
        let (follower, network) = (leader % 3 + 1, &ensemble.network);
        let way = (node(follower), node(leader));
        let mut client = session_at(network, follower).await;
        network.block_new(&[way]);
        sleep(seconds(10)).await;
        network.swallow_from(way, b"/swallowed");
        let set = Request::SetData {
            path: "/swallowed".into(),
            data: Data::default(),
            version: -1,
        };
        assert!(client.call(set, seconds(5)).await.is_none());
        assert!(!client.is_connected() && !admits_clients(&ensemble, follower));
        assert!(write(&mut session_at(network, leader).await, 1).await);
        network.unblock(|_| true);
        let resumes = async { write(&mut session_at(network, follower).await, 1).await };
        assert_eq!(timeout(seconds(10), resumes).await, Ok(true));
    });
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_follower_keeps_its_only_write_stream_while_disks_hang() {
    // The servers whose disks hang, by their distance from the leader's ID. The follower is at 1.
    for offsets in [&[1][..], &[1, 2], &[0, 1, 2]] {
        with_servers(3, async |ensemble, leader| {
            let (follower, network) = (leader % 3 + 1, &ensemble.network);
            let mut at_leader = session_at(network, leader).await;
            let mut client = session_at(network, follower).await;
            network.block_new(&[(node(follower), node(leader))]);
            sleep(seconds(10)).await;
            let ends = Instant::now() + seconds(60);
            for offset in offsets {
                ensemble
                    .disk((leader - 1 + offset) % 3 + 1)
                    .hang_until(ends);
            }
            let forwarded = async {
                sleep(Duration::from_millis(200)).await;
                write(&mut client, 1).await
            };
            tokio::join!(write(&mut at_leader, 1), forwarded, sleep_until(ends));
            let resumes = async { write(&mut session_at(network, follower).await, 1).await };
            assert_eq!(timeout(seconds(10), resumes).await, Ok(true), "{offsets:?}");
        });
    }
}

#[test]
fn clients_stay_connected_while_a_quorum_has_exited_or_is_paused() {
    for is_killed in [false, true] {
        with_servers(3, async |mut ensemble, leader| {
            let survivor = leader % 3 + 1;
            let mut client = session_at(&ensemble.network, survivor).await;
            for id in ensemble.ids().into_iter().filter(|id| *id != survivor) {
                if is_killed {
                    ensemble.kill(id);
                } else {
                    ensemble.freeze(id);
                }
            }
            assert!(stays_connected(&mut client, OUTAGE).await);
        });
    }
}

#[test]
fn a_session_survives_a_partition_of_all_servers_for_longer_than_its_timeout() {
    with_servers(3, async |ensemble, leader| {
        let mut client = session_at(&ensemble.network, leader).await;
        for id in ensemble.ids() {
            ensemble.network.block(&ways_of(&ensemble, id));
        }
        assert!(!stays_connected(&mut client, LEASE_LEFT).await);
        sleep(client.session_timeout()).await;
        ensemble.network.unblock(|_| true);
        resume(&mut client, leader).await;
    });
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_follower_that_falls_behind_keeps_the_clients_that_it_can_answer_until_the_sync_limit() {
    with_servers(3, async |ensemble, leader| {
        let (follower, network) = (leader % 3 + 1, &ensemble.network);
        let mut idle = session_at(network, follower).await;
        let mut syncing = session_at(network, follower).await;
        let mut writer = session_at(network, leader).await;
        // The writer adds about 160 kB per second, so the lag reaches 10 s after about 15 s. The link queues large segments in
        // one line: on a thinner one, a test of large packets holds up the entries for so long that they count as stalled.
        let way = [(node(leader), node(follower))];
        let thin = LinkFaults {
            bytes_per_second: Some(60_000),
            is_fair: true,
            ..LinkFaults::default()
        };
        network.set_faults(&way, thin);
        while_writing(&mut writer, 8_000, async {
            let begun = Instant::now();
            let sync = async {
                sleep(seconds(6)).await;
                assert!(!admits_clients(&ensemble, follower));
                let sync = Request::Sync { path: "/".into() };
                let outcome = syncing.call(sync, syncing.session_timeout() / 5).await;
                assert!(outcome.is_none() && !syncing.is_connected());
            };
            let (_, stays) = tokio::join!(sync, stays_connected(&mut idle, seconds(12)));
            assert!(stays);
            assert!(!stays_connected(&mut idle, seconds(18) - begun.elapsed()).await);
            let applied = ensemble.applied()[&follower];
            for _ in 0..100 {
                assert!(!admits_clients(&ensemble, follower));
                sleep(Duration::from_millis(100)).await;
            }
            assert!(ensemble.applied()[&follower] > applied);
        })
        .await;
        network.set_faults(&way, LinkFaults::default());
        // What is already on the link still arrives slowly.
        sleep(seconds(30)).await;
        assert!(admits_clients(&ensemble, follower));
    });
}

#[test]
fn a_follower_that_gets_entries_but_cannot_reach_the_leader_sends_its_readers_away() {
    with_servers(3, async |ensemble, leader| {
        let (follower, network) = (leader % 3 + 1, &ensemble.network);
        let mut reader = session_at(network, follower).await;
        let mut writer = session_at(network, leader).await;
        network.filter(node(follower), node(leader));
        while_writing(&mut writer, 1, async {
            assert!(!stays_connected(&mut reader, LEASE_LEFT * 2 / 3).await);
        })
        .await;
    });
}

#[test]
fn a_forwarded_write_that_a_partition_has_delayed_is_not_applied_unless_it_is_sent_again() {
    with_servers(3, async |mut ensemble, leader| {
        let (follower, network) = (leader % 3 + 1, ensemble.network.clone());
        let mut client = session_at(&network, follower).await;
        let mut reader = session_at(&network, leader).await;
        network.block(&ways_of(&ensemble, follower));
        let set = Request::SetData {
            path: "/".into(),
            data: Data::from(vec![1]),
            version: -1,
        };
        assert!(client.call(set, seconds(3)).await.is_none());
        let applied = ensemble.applied()[&leader];
        // Its kernel still delivers the write.
        ensemble.freeze(follower);
        reader.listen(Instant::now() + seconds(2)).await;
        network.unblock(|_| true);
        reader.listen(Instant::now() + seconds(2)).await;
        assert_eq!(ensemble.applied()[&leader], applied);
    });
}

#[test]
fn a_large_write_crosses_the_thin_link_of_a_follower_once_in_each_direction() {
    const BYTES: usize = 900_000;
    with_servers(3, async |ensemble, leader| {
        let (follower, network) = (leader % 3 + 1, &ensemble.network);
        let mut client = session_at(network, follower).await;
        let ways = ways_between(node(leader), [node(follower)]);
        let thin = LinkFaults {
            bytes_per_second: Some(300_000),
            is_fair: true,
            ..LinkFaults::default()
        };
        network.set_faults(&ways, thin);
        assert!(write(&mut client, BYTES).await);
        let sent = network.sent_bytes(&ways);
        assert!(sent < 2 * BYTES * 11 / 10, "{sent} bytes");
    });
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_distant_follower_keeps_its_clients_during_a_failover() {
    for (servers, is_only_one_distant) in [(3, false), (5, false), (5, true)] {
        with_servers(servers, async |mut ensemble, leader| {
            let (follower, network) = (leader % servers + 1, ensemble.network.clone());
            let mut client = session_at(&network, follower).await;
            // A new leader has to search a log of some length.
            for _ in 0..500 {
                assert!(write(&mut client, 1).await);
            }
            for id in ensemble.ids() {
                if id == follower || !is_only_one_distant {
                    network.slow_down(&ways_of(&ensemble, id), Some(Duration::from_millis(200)));
                }
            }
            sleep(seconds(10)).await;
            let leader = next_leader(&ensemble, None, seconds(30)).await.unwrap();
            let mut survivors = ensemble.ids();
            survivors.retain(|id| *id != leader);
            let mut clients = join_all(survivors.iter().map(|id| session_at(&network, *id))).await;
            network.block(&ways_of(&ensemble, leader));
            ensemble.cut_power(leader);
            let writers = clients.iter_mut();
            join_all(writers.map(|it| while_writing(it, 1, sleep(seconds(15))))).await;
        });
    }
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_preferred_server_does_not_lead_while_its_links_drop_large_packets() {
    for is_inbound in [false, true] {
        with_servers(3, async |mut ensemble, leader| {
            let (preferred, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
            let network = ensemble.network.clone();
            let priority = ("quorate.leaderPriority", format!("{preferred}:2"));
            ensemble.keys.push(priority);
            ensemble.kill(preferred);
            ensemble.start(preferred);
            let mut ways = ways_of(&ensemble, preferred);
            ways.retain(|(_, to)| (*to == node(preferred)) == is_inbound);
            let small_packets = LinkFaults {
                segment_bytes_max: Some(1_500),
                ..LinkFaults::default()
            };
            // The fault begins after the links have passed a test, and before the probation ends.
            sleep(Duration::from_millis(2_900)).await;
            network.set_faults(&ways, small_packets);
            let mut client = session_at(&network, other).await;
            while_writing(&mut client, 1, async {
                assert_eq!(
                    next_leader(&ensemble, Some(leader), seconds(30)).await,
                    None
                );
                let server = ensemble.server(leader).unwrap();
                let findings = server.node().health.diagnosis().findings;
                let blamed = findings
                    .into_iter()
                    .map(|it| (it.culprit, it.servers, it.is_fault));
                assert_eq!(
                    Vec::from_iter(blamed),
                    [(Culprit::Link, vec![preferred], true)]
                );
                network.set_faults(&ways, LinkFaults::default());
                let next = next_leader(&ensemble, Some(leader), seconds(10)).await;
                assert_eq!(next, Some(preferred));
                sleep(seconds(2)).await;
            })
            .await;
        });
    }
}

#[test]
fn a_leader_whose_links_drop_large_packets_hands_over_although_its_entries_are_small() {
    with_servers(3, async |ensemble, leader| {
        let network = &ensemble.network;
        let mut client = session_at(network, leader % 3 + 1).await;
        let small_packets = LinkFaults {
            segment_bytes_max: Some(1_500),
            ..LinkFaults::default()
        };
        network.set_faults(&ways_of(&ensemble, leader), small_packets);
        while_writing(&mut client, 1, async {
            let next = next_leader(&ensemble, Some(leader), seconds(12)).await;
            assert!(next.is_some());
            sleep(seconds(1)).await;
            assert_eq!(next_leader(&ensemble, next, seconds(10)).await, None);
        })
        .await;
    });
}

#[test]
fn a_large_write_at_a_follower_completes_when_the_leaders_links_drop_large_packets() {
    // The fault begins at different points between two periodic tests of the links.
    for delay in 0..5 {
        with_servers(3, async |ensemble, leader| {
            let network = &ensemble.network;
            let mut client = session_at(network, leader % 3 + 1).await;
            sleep(seconds(5 + delay)).await;
            let small_packets = LinkFaults {
                segment_bytes_max: Some(1_500),
                ..LinkFaults::default()
            };
            network.set_faults(&ways_of(&ensemble, leader), small_packets);
            let begun = Instant::now();
            // The write fails if the follower sends its clients away before the leader hands over.
            assert!(write(&mut client, 2_000).await, "after {delay} s");
            let took = begun.elapsed();
            assert!(took < seconds(4), "{took:?} after {delay} s");
        });
    }
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_leader_that_its_followers_cannot_connect_to_hands_over() {
    for servers in [3, 5] {
        with_servers(servers, async |ensemble, leader| {
            let network = &ensemble.network;
            let mut client = session_at(network, leader % servers + 1).await;
            sleep(seconds(5)).await;
            for id in ensemble.ids().into_iter().filter(|id| *id != leader) {
                network.filter(node(id), node(leader));
            }
            let begun = Instant::now();
            // Heartbeats still arrive, so no follower begins an election.
            assert_eq!(next_leader(&ensemble, Some(leader), seconds(1)).await, None);
            assert!(write(&mut client, 1).await && begun.elapsed() < seconds(5));
            while_writing(&mut client, 1, sleep(seconds(15))).await;
            for id in ensemble.ids() {
                assert_eq!(admits_clients(&ensemble, id), id != leader, "server {id}");
            }
        });
    }
}

#[test]
fn a_replaced_leader_that_no_peer_can_connect_to_sends_its_clients_away() {
    for servers in [3, 5] {
        with_servers(servers, async |ensemble, leader| {
            let network = &ensemble.network;
            let mut client = session_at(network, leader).await;
            sleep(seconds(5)).await;
            let mut peers = ensemble.ids();
            peers.retain(|id| *id != leader);
            for id in &peers {
                network.filter(node(*id), node(leader));
            }
            let next = next_leader(&ensemble, Some(leader), seconds(10)).await;
            assert!(next.is_some());
            assert!(!stays_connected(&mut client, LEASE_LEFT).await);
            assert!(!admits_clients(&ensemble, leader));
        });
    }
}

#[test]
fn a_stalled_server_stays_out_of_service_when_its_peers_fail_too() {
    for servers in [3, 5] {
        with_servers(servers, async |ensemble, leader| {
            let network = &ensemble.network;
            let mut client = session_at(network, leader).await;
            sleep(seconds(5)).await;
            let ids = ensemble.ids();
            let block_port = |blocked: u64| {
                for id in ids.iter().filter(|id| **id != blocked) {
                    network.filter(node(*id), node(blocked));
                }
            };
            block_port(leader);
            let next = next_leader(&ensemble, Some(leader), seconds(10)).await;
            assert!(!stays_connected(&mut client, LEASE_LEFT).await);
            // Now no peer can prove to the replaced leader that it serves.
            block_port(next.unwrap());
            for _ in 0..100 {
                assert!(!admits_clients(&ensemble, leader), "{servers} servers");
                sleep(Duration::from_millis(100)).await;
            }
            network.unblock(|_| true);
            resume(&mut client, leader).await;
        });
    }
}

#[test]
fn a_transfer_on_slow_disks_takes_one_election_while_all_servers_write() {
    with_servers(3, async |ensemble, mut leader| {
        let ids = ensemble.ids();
        let mut clients = join_all(ids.iter().map(|id| session_at(&ensemble.network, *id))).await;
        for id in ids {
            ensemble.disk(id).set_sync_ms(1_200);
        }
        let transfers = async {
            for round in 0..6 {
                sleep(seconds(8) + Duration::from_millis(200) * round).await;
                let (server, to) = (ensemble.server(leader).unwrap(), leader % 3 + 1);
                let (consensus, leadership) = (&server.node().consensus, &server.node().leadership);
                let term = consensus.term();
                assert_eq!(leadership.hand_over(Some(to)).await, Ok(to));
                assert_eq!(consensus.term(), term + 1, "round {round}");
                leader = to;
            }
        };
        tokio::select! {
            biased;
            () = transfers => {}
            _ = join_all(clients.iter_mut().map(|it| keep_writing(it, 1))) => {}
        }
    });
}

#[test]
fn a_transfer_succeeds_on_slow_disks_whichever_server_requests_it() {
    for sync_ms in [200, 1_200] {
        with_servers(3, async |ensemble, mut leader| {
            for id in ensemble.ids() {
                ensemble.disk(id).set_sync_ms(sync_ms);
            }
            let mut client = session_at(&ensemble.network, leader).await;
            while_writing(&mut client, 1, async {
                for offset in 0..3 {
                    sleep(seconds(8)).await;
                    let (asked, to) = ((leader - 1 + offset) % 3 + 1, leader % 3 + 1);
                    let server = ensemble.server(asked).unwrap();
                    let outcome = server.node().leadership.hand_over(Some(to)).await;
                    assert_eq!(outcome, Ok(to), "{sync_ms} ms, at server {asked}");
                    leader = to;
                }
            })
            .await;
        });
    }
}

/// Tests a layout of `docs/guides/regions.md`. The first zone is preferred, and the client is in the second.
fn survives_the_loss_of_each_zone(
    zones: &[&str],
    priorities: &str,
    round_trips_ms: [(&str, &str, u64); 3],
) {
    with_servers(zones.len() as u64, async |mut ensemble, _| {
        let network = ensemble.network.clone();
        let servers_in = |zone: &str| -> Vec<u64> {
            let servers = (1..).zip(zones).filter(|(_, it)| **it == zone);
            servers.map(|(id, _)| id).collect()
        };
        let ways = |one: &str, other: &str| -> Vec<Way> {
            let of = |id| ways_between(node(id), servers_in(other).into_iter().map(node));
            servers_in(one).into_iter().flat_map(of).collect()
        };
        for (one, other, ms) in round_trips_ms {
            network.slow_down(&ways(one, other), Some(Duration::from_millis(ms / 2)));
        }
        let listed = (1..).zip(zones).map(|(id, zone)| format!("{id}:{zone}"));
        ensemble.keys = vec![
            ("quorate.zone", Vec::from_iter(listed).join(",")),
            ("quorate.leaderPriority", priorities.to_owned()),
        ];
        for id in ensemble.ids() {
            ensemble.kill(id);
            ensemble.start(id);
        }
        sleep(seconds(15)).await;
        let preferred = servers_in(zones[0]);
        let is_led_by_preferred = || matches!(*ensemble.leaders(), [id] if preferred.contains(&id));
        let [(first, second, _), (_, third, _), _] = round_trips_ms;
        for (lost, stays) in [(first, second), (second, third), (third, second)] {
            assert!(is_led_by_preferred(), "before the loss of {lost}");
            let mut client = session_at(&network, servers_in(stays)[0]).await;
            for other in [first, second, third].into_iter().filter(|it| *it != lost) {
                network.block(&ways(lost, other));
            }
            let begun = Instant::now();
            assert!(write(&mut client, 1).await && begun.elapsed() < seconds(3));
            while_writing(&mut client, 1, async {
                sleep(seconds(5)).await;
                network.unblock(|_| true);
                sleep(seconds(10)).await;
                assert!(is_led_by_preferred(), "after the loss of {lost}");
            })
            .await;
        }
    });
}

#[test]
#[ignore = "release check: too slow for CI"]
fn three_regions_survive_the_loss_of_each() {
    let round_trips = [
        ("east", "central", 20),
        ("east", "west", 140),
        ("central", "west", 120),
    ];
    survives_the_loss_of_each_zone(&["east", "central", "west"], "1:2,2:1,3:0", round_trips);
}

#[test]
#[ignore = "release check: too slow for CI"]
fn two_regions_and_a_tie_breaker_survive_the_loss_of_each() {
    let zones = ["east", "east", "west", "west", "tie"];
    let round_trips = [
        ("east", "west", 70),
        ("east", "tie", 30),
        ("west", "tie", 90),
    ];
    survives_the_loss_of_each_zone(&zones, "1:2,2:2,3:1,4:1,5:0", round_trips);
}
