//! The clients of a run, which execute on their own thread.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorate_checker::History;
use quorate_checker::history::{DigestAt, Fault, Promises};
use quorate_workload::{
    Deed, Disturbed, Habits, Recorder, Running, Servers, Whim, Workload, real_network,
};
use tokio::runtime::{Builder, Runtime};

use super::clock::Clock;
use super::offline;
use crate::ensemble::{Ensemble, PATIENCE};
use crate::process::POLL;
use crate::server::Product;

/// The tick of all test ensembles.
const TICK_NS: u64 = 200_000_000;
/// The number of subtrees. Without the log, the linearizability search runs on each separately.
const SUBTREES: u64 = 3;
/// How many turns in a thousand fill the window of a client.
const BURSTS: u64 = 500;
/// How many reads in a thousand leave a watch.
const WATCHES: u64 = 300;
/// How many turns in a thousand a restless client disrupts its session.
const WHIMS: u64 = 25;

/// The parameters of one client that a test controls.
#[derive(Clone, Copy, Debug)]
pub struct Behaviour {
    /// The server that the client connects to first.
    pub home: u64,
    pub timeout: Duration,
    /// Whether the client sometimes switches servers, closes its session, stalls, or lets its session
    /// expire.
    pub is_restless: bool,
    /// The mean pause between turns. It leaves CPU time for the servers on a two-core machine, and keeps
    /// the history small enough for the linearizability search.
    pub think: Duration,
    /// The most requests that the client has in flight.
    pub window: usize,
}

/// Running clients. Dropping this stops them, and leaves the outcomes of in-flight requests unknown.
#[derive(Debug)]
pub struct Clients {
    pub recorder: Recorder,
    /// The servers that faults may currently affect, as set by the test.
    pub disturbed: Disturbed,
    running: Running,
    runtime: Runtime,
}

impl Clients {
    /// Creates the workload's znodes and starts the clients.
    pub fn start(
        product: Product,
        servers: impl IntoIterator<Item = (u64, SocketAddr)>,
        behaviours: &[Behaviour],
        seed: u64,
        clock: Clock,
    ) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let entered = runtime.enter();
        let servers = servers.into_iter().collect();
        let recorder = Recorder::with_clock(move || clock.now());
        let disturbed = Disturbed::none();
        let workload = workload(product, &servers, behaviours, seed, &disturbed);
        let running = workload.start(real_network, &recorder);
        drop(entered);
        match runtime.block_on(running.begun(PATIENCE)) {
            true => Ok(Self {
                recorder,
                disturbed,
                running,
                runtime,
            }),
            false => Err(io::Error::other("the clients cannot begin")),
        }
    }

    /// Quiesces the run after all faults have ended. Every client completes a write and then goes idle. The
    /// state of the awake servers is read once they have applied the same entries.
    pub fn settle(&mut self, ensemble: &Ensemble, patience: Duration) -> Result<(), String> {
        let awake = ensemble.awake();
        let addresses = awake.iter().map(|id| (*id, ensemble.address(*id)));
        self.running.set_servers(addresses.collect::<Servers>());
        self.running.stop_faulty_phase();
        self.runtime.block_on(self.running.settle(patience))?;
        let deadline = Instant::now() + patience;
        // ZooKeeper has no such command.
        while ensemble.product() == Product::Quorate {
            let digests = digests(ensemble, &awake);
            let is_level = digests.windows(2).all(|two| two[0].zxid == two[1].zxid);
            if digests.len() == awake.len() && is_level || Instant::now() >= deadline {
                self.recorder.update(|history| history.digests = digests);
                break;
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    /// Stops the clients and the awake servers. Returns the history, and the problems found without the
    /// checker in client errors, server logs and data directories.
    pub fn finish(
        self,
        ensemble: &mut Ensemble,
        faults: Vec<Fault>,
        keeps_log: bool,
    ) -> (History, Vec<String>) {
        self.runtime.block_on(self.running.finish());
        let (mut history, mut wrong) = (self.recorder.history(), self.recorder.complaints());
        history.header.tick = TICK_NS;
        history.faults = faults;
        if ensemble.product() == Product::ApacheZookeeper {
            history.header.promises = Promises::ZOOKEEPER;
            return (history, wrong);
        }
        let (log, found) = offline::read(ensemble, keeps_log);
        wrong.extend(found);
        history.log = log;
        (history, wrong)
    }
}

/// Each server's zxid and digest, from the `hash` command.
fn digests(ensemble: &Ensemble, ids: &[u64]) -> Vec<DigestAt> {
    let one = |id: &u64| {
        let text = ensemble.word(*id, "hash").ok()?;
        let (zxid, digest) = text.trim().split_once(": ")?;
        Some(DigestAt {
            server: *id,
            zxid: i64::from_str_radix(zxid, 16).ok()?,
            digest: digest.parse().ok()?,
        })
    };
    ids.iter().filter_map(one).collect()
}

fn workload(
    product: Product,
    servers: &Servers,
    behaviours: &[Behaviour],
    seed: u64,
    disturbed: &Disturbed,
) -> Workload {
    let mut workload = Workload::draw(seed, servers);
    workload.subtrees = SUBTREES;
    // Clients keep running for as long as the faults do.
    workload.operations_per_subtree = u64::MAX;
    workload.deeds = Deed::ALL.map(|deed| weight(deed, product)).into();
    workload.whims = Whim::ALL.map(often).into();
    workload.probers.clear();
    workload.strangers.clear();
    let drawn = std::mem::take(&mut workload.clients);
    let behaviours = behaviours.iter().zip(drawn.iter().cycle());
    let clients = (1..).zip(behaviours).map(|(client, (behaviour, drawn))| {
        // ZooKeeper has trouble with both kinds of watch on one client, so each of its clients uses one
        // kind.
        let follows = product == Product::Quorate || client % 2 == 0;
        let watches_once = product == Product::Quorate || !follows;
        let mut manners = drawn.manners.clone();
        manners.session_timeout = behaviour.timeout;
        manners.disturbed = Some(disturbed.clone());
        Habits {
            client,
            home: behaviour.home,
            manners,
            window: behaviour.window,
            think: behaviour.think,
            bursts: BURSTS,
            whims: if behaviour.is_restless { WHIMS } else { 0 },
            watches: if watches_once { WATCHES } else { 0 },
            follows,
        }
    });
    workload.clients = clients.collect();
    workload
}

fn weight(deed: Deed, product: Product) -> u64 {
    match deed {
        Deed::Set => 20,
        Deed::Number | Deed::Several => 8,
        // Deletes outweigh sequential creates, or the response that lists them would eventually grow too
        // large.
        Deed::Unnumber => 10,
        Deed::CompareAndSet | Deed::Read | Deed::ReadRecent => 8,
        Deed::Create => 5,
        // Some effects on these operations cannot be observed from outside the server.
        Deed::Perish | Deed::Secret | Deed::Permit | Deed::Unfollow
            if product == Product::ApacheZookeeper =>
        {
            0
        }
        _ => 2,
    }
}

/// The weight of a session disruption. The remaining kinds are left to the simulation, where waiting is
/// free.
fn often(whim: Whim) -> u64 {
    match whim {
        Whim::Move => 3,
        Whim::Lie | Whim::Close | Whim::Abandon | Whim::Doze => 1,
        _ => 0,
    }
}
