//! A holder keeps its lock when one server fails, and its client moves only if that can help.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use quorate_client::environment::{Clock, Connection, Connector, Pending, Process};
use quorate_client::metrics::Metrics;
use quorate_client::{Client, ClientBuilder, Host, SessionState};
use quorate_recipes::Mutex;
use quorate_sim::calm;
use quorate_sim::ensemble::{Ensemble, node};
use quorate_sim::link::LinkFaults;
use quorate_sim::network::{Node, ways_between};
use quorate_sim::recipes::connector::Through;
use tokio::time::{Instant, sleep};

const TIMEOUT: Duration = Duration::from_secs(10);
const CLIENTS: Node = 100;

#[derive(Debug, Default)]
struct Disconnects(AtomicUsize);

impl Metrics for Disconnects {
    fn on_state(&self, state: SessionState) {
        self.0
            .fetch_add(usize::from(state == SessionState::Suspended), Relaxed);
    }
}

fn builder(ensemble: &Ensemble, seed: u64) -> ClientBuilder {
    let hosts = ensemble
        .ids()
        .into_iter()
        .map(|id| Ensemble::client_address(id).to_string());
    simulated(&Vec::from_iter(hosts).join(","), seed)
        .connector(Through(ensemble.network.of(CLIENTS)))
}

fn simulated(hosts: &str, seed: u64) -> ClientBuilder {
    Client::builder(hosts)
        .clock(Clock::tokio(UNIX_EPOCH))
        .seed(seed)
        .process(Process::simulated())
        .session_timeout(TIMEOUT)
}

/// Connects to the server `id`, by redirecting the other addresses to a closed port meanwhile.
async fn connect_to(ensemble: &Ensemble, id: u64, builder: ClientBuilder) -> Client {
    let others = ensemble.ids().into_iter().filter(|other| *other != id);
    let others = Vec::from_iter(others.map(Ensemble::client_address));
    for other in &others {
        ensemble
            .network
            .redirect(*other, Some(SocketAddr::new(other.ip(), 1)));
    }
    let client = builder.connect().await.expect("a session");
    for other in others {
        ensemble.network.redirect(other, None);
    }
    client
}

#[derive(Clone, Copy, Debug)]
enum Failure {
    Killed,
    Frozen,
    DropsPackets,
    PartitionedFromPeers,
    RejectedByPeers,
    DiskHangs,
}

fn fail(ensemble: &mut Ensemble, id: u64, failure: Failure) {
    let peers = ensemble.ids().into_iter().filter(|it| *it != id).map(node);
    match failure {
        Failure::Killed => ensemble.kill(id),
        Failure::Frozen => ensemble.freeze(id),
        Failure::DropsPackets => ensemble
            .network
            .block(&ways_between(node(id), peers.chain([CLIENTS]))),
        Failure::PartitionedFromPeers => ensemble.network.block(&ways_between(node(id), peers)),
        Failure::RejectedByPeers => {
            for peer in peers {
                ensemble.network.refuse(node(id), peer);
                ensemble.network.refuse(peer, node(id));
            }
        }
        Failure::DiskHangs => ensemble.disk(id).hang_until(Instant::now() + 3 * TIMEOUT),
    }
}

#[test]
fn holders_keep_working_and_free_locks_are_granted_whichever_server_fails() {
    use Failure::*;
    for (seed, failure) in (1..).zip([
        Killed,
        Frozen,
        DropsPackets,
        PartitionedFromPeers,
        RejectedByPeers,
        DiskHangs,
    ]) {
        for is_leader in [true, false] {
            calm::with_ensemble(
                seed,
                (0, 1),
                calm::settings(3),
                async |mut ensemble, leader| {
                    // Each server has holders in four phases of the heartbeat.
                    let mut holders = Vec::new();
                    for number in 0..12 {
                        let client =
                            connect_to(&ensemble, number % 3 + 1, builder(&ensemble, number)).await;
                        let lock = Mutex::new(&client, &format!("/held-{number}"));
                        holders.push(lock.acquire().await.expect("a free lock"));
                        sleep(TIMEOUT / 6 / 12).await;
                    }
                    let victim = if is_leader { leader } else { leader % 3 + 1 };
                    let idle = connect_to(&ensemble, victim, builder(&ensemble, 99)).await;
                    fail(&mut ensemble, victim, failure);
                    let tried = Mutex::new(&idle, "/free")
                        .acquire()
                        .wait_for_holder(Duration::ZERO);
                    let (tried, ()) = tokio::join!(tried.run(async |_| ()), sleep(TIMEOUT));
                    let stopped = Vec::from_iter(holders.iter().map(|it| it.lease().is_stopping()));
                    assert_eq!(stopped, [false; 12], "{failure:?}, leader: {is_leader}");
                    assert!(tried.is_ok(), "{failure:?}, leader: {is_leader}: {tried:?}");
                },
            );
        }
    }
}

#[test]
fn holders_that_write_keep_their_locks_on_a_follower_that_lags() {
    calm::with_ensemble(1, (0, 1), calm::settings(3), async |ensemble, leader| {
        let follower = leader % 3 + 1;
        let mut holders = Vec::new();
        for number in 0..8 {
            let builder = builder(&ensemble, number).leave_silent_server(false);
            let client = connect_to(&ensemble, follower, builder).await;
            let lock = Mutex::new(&client, &format!("/held-{number}"));
            holders.push((client, lock.acquire().await.expect("a free lock")));
            sleep(TIMEOUT / 3 / 8).await;
        }
        let thin = LinkFaults {
            bytes_per_second: Some(100_000),
            is_fair: true,
            ..LinkFaults::default()
        };
        ensemble
            .network
            .set_faults(&[(node(leader), node(follower))], thin);
        let writer = connect_to(&ensemble, leader, builder(&ensemble, 99)).await;
        for number in 0..16 {
            let path = format!("/large-{number}");
            writer
                .create(&path, vec![0; 50_000])
                .await
                .expect("a write");
        }
        // A write delays the pings behind it. Its outcome is unknown if the client is moved.
        let writes = (0..).zip(&holders).map(async |(number, (client, _))| {
            sleep(TIMEOUT / 16 * number).await;
            client.create(&format!("/own-{number}"), "").await.ok();
        });
        tokio::join!(join_all(writes), sleep(2 * TIMEOUT));
        let stopped = Vec::from_iter(holders.iter().map(|(_, it)| it.lease().is_stopping()));
        assert_eq!(stopped, [false; 8]);
    });
}

#[test]
fn a_client_stays_on_a_silent_server_without_a_lock_or_with_the_rule_switched_off() {
    calm::with_ensemble(
        1,
        (0, 1),
        calm::settings(3),
        async |mut ensemble, leader| {
            let (follower, disconnects) = (leader % 3 + 1, Arc::<Disconnects>::default());
            let counted = |seed| builder(&ensemble, seed).metrics(disconnects.clone());
            let idle = Mutex::new(&connect_to(&ensemble, follower, counted(1)).await, "/idle");
            idle.run(async |_| ()).await.expect("a free lock");
            let staying =
                connect_to(&ensemble, follower, counted(2).leave_silent_server(false)).await;
            let guard = Mutex::new(&staying, "/held")
                .acquire()
                .await
                .expect("a free lock");
            ensemble.freeze(follower);
            sleep(TIMEOUT * 3 / 5).await;
            assert_eq!(disconnects.0.load(Relaxed), 0);
            sleep(TIMEOUT / 10).await;
            assert!(guard.lease().is_stopping());
        },
    );
}

#[test]
fn a_holder_does_not_move_if_no_server_is_better() {
    calm::with_ensemble(1, (0, 1), calm::settings(3), async |ensemble, leader| {
        let disconnects = Arc::<Disconnects>::default();
        let builder = builder(&ensemble, 1).metrics(disconnects.clone());
        let client = connect_to(&ensemble, leader, builder).await;
        let guard = Mutex::new(&client, "/held")
            .acquire()
            .await
            .expect("a free lock");
        let check = async |fault| {
            sleep(TIMEOUT / 2).await;
            let seen = (disconnects.0.load(Relaxed), guard.lease().is_stopping());
            assert_eq!(seen, (0, false), "{fault}");
        };
        let (network, ways) = (
            &ensemble.network,
            ways_between(CLIENTS, ensemble.ids().into_iter().map(node)),
        );

        network.block(&ways);
        sleep(TIMEOUT * 9 / 20).await;
        network.unblock(|_| true);
        check("all servers are silent").await;

        network.slow_down(&ways, Some(TIMEOUT * 3 / 20));
        check("all servers are equally slow").await;
        network.slow_down(&ways, None);
        check("all servers are fast again").await;

        let thin = LinkFaults {
            bytes_per_second: Some(100_000),
            is_fair: true,
            ..LinkFaults::default()
        };
        network.set_faults(&ways, thin);
        client
            .create("/large", vec![0; 450_000])
            .await
            .expect("the upload");
        check("a large request fills a thin link").await;
    });
}

#[test]
fn a_first_connection_for_a_lock_passes_over_a_silent_server() {
    calm::with_ensemble(
        1,
        (0, 1),
        calm::settings(3),
        async |mut ensemble, leader| {
            ensemble.freeze(leader % 3 + 1);
            for seed in 0..9 {
                let builder = builder(&ensemble, seed)
                    .keep_lease(true)
                    .connect_timeout(TIMEOUT / 4);
                builder.connect().await.expect("two servers respond");
            }
        },
    );
}

/// One address that sends successive connections to `routes`, and all later ones to the last of those.
#[derive(Debug)]
struct Balancer {
    network: Through,
    routes: Vec<SocketAddr>,
    turn: AtomicUsize,
}

impl Connector for Balancer {
    fn resolve<'a>(&'a self, host: &'a Host) -> Pending<'a, Vec<SocketAddr>> {
        self.network.resolve(host)
    }

    fn connect<'a>(&'a self, host: &'a Host, _: SocketAddr) -> Pending<'a, Box<dyn Connection>> {
        let turn = self.turn.fetch_add(1, Relaxed).min(self.routes.len() - 1);
        self.network.connect(host, self.routes[turn])
    }
}

fn balanced(ensemble: &Ensemble, routes: &[u64]) -> ClientBuilder {
    simulated(&Ensemble::client_address(1).to_string(), 1).connector(Balancer {
        network: Through(ensemble.network.of(CLIENTS)),
        routes: Vec::from_iter(routes.iter().copied().map(Ensemble::client_address)),
        turn: AtomicUsize::new(0),
    })
}

#[test]
fn behind_one_address_a_holder_survives_two_more_connections_to_the_silent_server() {
    calm::with_ensemble(
        1,
        (0, 1),
        calm::settings(3),
        async |mut ensemble, leader| {
            let silent = leader % 3 + 1;
            // A session's connection, and then a round of probes.
            let attempt = [silent, silent, silent, leader];
            let mut holders = Vec::new();
            for count in 1..=3 {
                let client = balanced(&ensemble, &attempt.repeat(count)).connect().await;
                let lock = Mutex::new(&client.expect("a session"), &format!("/held-{count}"));
                holders.push(lock.acquire().await.expect("a free lock"));
            }
            ensemble.freeze(silent);
            sleep(TIMEOUT).await;
            let stopped = Vec::from_iter(holders.iter().map(|it| it.lease().is_stopping()));
            assert_eq!(stopped, [false; 3]);
        },
    );
}

#[test]
fn behind_one_address_a_holder_stays_if_all_servers_are_silent_or_equally_slow() {
    calm::with_ensemble(1, (0, 1), calm::settings(3), async |ensemble, leader| {
        let disconnects = Arc::<Disconnects>::default();
        let builder = balanced(&ensemble, &[leader, leader % 3 + 1]).metrics(disconnects.clone());
        let lock = Mutex::new(&builder.connect().await.expect("a session"), "/held");
        let guard = lock.acquire().await.expect("a free lock");
        let ways = ways_between(CLIENTS, ensemble.ids().into_iter().map(node));
        ensemble.network.block(&ways);
        sleep(TIMEOUT * 9 / 20).await;
        ensemble.network.unblock(|_| true);
        sleep(TIMEOUT / 2).await;
        ensemble.network.slow_down(&ways, Some(TIMEOUT * 3 / 20));
        sleep(TIMEOUT).await;
        let seen = (disconnects.0.load(Relaxed), guard.lease().is_stopping());
        assert_eq!(seen, (0, false));
    });
}
