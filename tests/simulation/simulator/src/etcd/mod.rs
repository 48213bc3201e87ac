//! etcd's API in a simulation: clients that speak gRPC to the servers' own port, and their judge.
//!
//! The [`Ledger`] is shown what a store holds after each entry of the log, and by the clients what they ask and are
//! told. It trusts no command in the log: each change of a store has to be what the naive `model` makes of some
//! client's request, and each answer what it answers at some moment of the call.

mod clients;
mod ledger;
mod model;
mod watchers;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_etcd::client::Client;
use quorate_server::system::network::Network;
use quorate_workload::{Dice, Servers};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub use self::ledger::{Counts, Ledger};

/// How many clients there are. The first two watch.
pub const CLIENTS: u32 = 5;
const WATCHERS: usize = 2;

/// A server has this API so far above its port for ZooKeeper's clients.
const PORT_DISTANCE: u16 = 198;

/// Longer than a server lets a request wait.
const PATIENCE: Duration = Duration::from_secs(10);

/// The settings of a server that has the API.
pub fn settings(client_port: u16) -> [(&'static str, String); 3] {
    [
        ("etcdPort", (client_port + PORT_DISTANCE).to_string()),
        ("etcd.progressIntervalMs", "3000".to_owned()),
        ("etcd.revisionsKept", "60".to_owned()),
    ]
}

/// Connects to the etcd port of the server whose ZooKeeper port is at `server`.
pub(crate) async fn connect(network: &dyn Network, server: SocketAddr) -> io::Result<Client> {
    let address = SocketAddr::new(server.ip(), server.port() + PORT_DISTANCE);
    let origin = format!("http://{address}").parse().expect("a URI");
    Client::over(network.connect(address).await?, origin).await
}

/// The clients of one run. Dropping this ends them.
pub struct Clients {
    writers: JoinSet<()>,
    _watchers: JoinSet<()>,
    /// For each watcher the first revision that it has not heard of.
    awaited: Vec<watch::Receiver<i64>>,
    ledger: Ledger,
}

impl Clients {
    /// One on each of the networks. `servers` are those of ZooKeeper's clients.
    pub fn start(
        networks: impl Iterator<Item = Arc<dyn Network>>,
        servers: &watch::Receiver<Servers>,
        ledger: &Ledger,
        seed: u64,
    ) -> Self {
        let (mut writers, mut watchers, mut awaited) = (JoinSet::new(), JoinSet::new(), Vec::new());
        let mut dice = Dice::new(seed);
        for (number, network) in networks.enumerate() {
            let user = User {
                network,
                servers: servers.clone(),
                ledger: ledger.clone(),
                dice: dice.fork(),
            };
            if number < WATCHERS {
                let (next, seen) = watch::channel(0);
                awaited.push(seen);
                watchers.spawn(watchers::run(user, next));
            } else {
                writers.spawn(clients::run(user));
            }
        }
        Self {
            writers,
            _watchers: watchers,
            awaited,
            ledger: ledger.clone(),
        }
    }

    /// Nobody writes any more. Waits until all leases have ended, and the watchers have heard of everything.
    pub async fn settle(&mut self) {
        self.writers.abort_all();
        // What was asked for last may still be under way.
        sleep(PATIENCE).await;
        let has_heard = |next: &watch::Receiver<i64>, revision| *next.borrow() > revision;
        while let Some((revision, leases)) = self.ledger.newest()
            && (leases > 0 || !self.awaited.iter().all(|next| has_heard(next, revision)))
        {
            sleep(Duration::from_secs(1)).await;
        }
    }
}

/// What each client has.
struct User {
    network: Arc<dyn Network>,
    servers: watch::Receiver<Servers>,
    ledger: Ledger,
    dice: Dice,
}

impl User {
    /// To any server, however long it takes.
    async fn connect(&mut self) -> Client {
        loop {
            sleep(self.dice.millis(50, 1_000)).await;
            let servers = Servers::clone(&self.servers.borrow());
            let Some((_, server)) = self.dice.pick(&servers) else {
                continue;
            };
            let connect = connect(&*self.network, *server);
            if let Ok(Ok(client)) = timeout(Duration::from_secs(2), connect).await {
                return client;
            }
        }
    }
}
