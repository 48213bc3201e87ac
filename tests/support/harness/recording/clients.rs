//! The clients of a run, on a thread of their own.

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

/// As all ensembles of tests have it.
const TICK_NS: u64 = 200_000_000;
/// Without the log the order of what was done is searched for, in each of these alone.
const SUBTREES: u64 = 3;
/// How many turns in a thousand fill the window of a client.
const BURSTS: u64 = 500;
/// How many reads in a thousand leave a watch.
const WATCHES: u64 = 300;
/// How many turns in a thousand a restless client does something else with its session.
const WHIMS: u64 = 25;

/// One client, as far as a test decides about it.
#[derive(Clone, Copy, Debug)]
pub struct Behaviour {
    /// The server it goes to first.
    pub home: u64,
    pub timeout: Duration,
    /// Whether it sometimes goes to another server, closes its session, stands still, or leaves its
    /// session to expire.
    pub is_restless: bool,
    /// Between two turns, on average: a machine with two processors has to get to do all the rest, and
    /// where the order of what was done is searched for, there must not be too much of it.
    pub think: Duration,
    /// Requests that it may have under way at once.
    pub window: usize,
}

/// Clients at work. They end when this is dropped, and what they had asked for stays unknown.
#[derive(Debug)]
pub struct Clients {
    pub recorder: Recorder,
    /// Whoever makes the faults says here which servers something may be wrong with.
    pub disturbed: Disturbed,
    running: Running,
    runtime: Runtime,
}

impl Clients {
    /// Makes what they work on, and has them begin.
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

    /// Once nothing is in anybody's way any more: every client gets a write done and is calm from then on,
    /// and what the servers that are awake have is read when all have applied the same.
    pub fn settle(&mut self, ensemble: &Ensemble, patience: Duration) -> Result<(), String> {
        let awake = ensemble.awake();
        let addresses = awake.iter().map(|id| (*id, ensemble.address(*id)));
        self.running.set_servers(addresses.collect::<Servers>());
        self.running.stop_faulty_phase();
        self.runtime.block_on(self.running.settle(patience))?;
        let deadline = Instant::now() + patience;
        // Another product has no such word.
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

    /// Ends them, and has the servers that are awake stop. Returns all that can be judged, and what is wrong
    /// without any judgement: what clients complain of, what servers say, and what is on their disks.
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

/// The answers to `hash`: at which zxid, and the digest.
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
    // They go on for as long as there are faults.
    workload.operations_per_subtree = u64::MAX;
    workload.deeds = Deed::ALL.map(|deed| weight(deed, product)).into();
    workload.whims = Whim::ALL.map(often).into();
    workload.probers.clear();
    workload.strangers.clear();
    let drawn = std::mem::take(&mut workload.clients);
    let behaviours = behaviours.iter().zip(drawn.iter().cycle());
    let clients = (1..).zip(behaviours).map(|(client, (behaviour, drawn))| {
        // One kind of watch for each client, where a server has trouble with two.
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
        // More than are numbered, or a server's answer that lists them gets too long some day.
        Deed::Unnumber => 10,
        Deed::CompareAndSet | Deed::Read | Deed::ReadRecent => 8,
        Deed::Create => 5,
        // Not everything that is done to them on the way can be told from outside.
        Deed::Perish | Deed::Secret | Deed::Permit | Deed::Unfollow
            if product == Product::ApacheZookeeper =>
        {
            0
        }
        _ => 2,
    }
}

/// What else is done to a session is the simulation's business, where waiting takes no time.
fn often(whim: Whim) -> u64 {
    match whim {
        Whim::Move => 3,
        Whim::Lie | Whim::Close | Whim::Abandon | Whim::Doze => 1,
        _ => 0,
    }
}
