//! Simulated services that rely on the client crate and its recipes. They lock, elect, count,
//! queue, maintain znodes and follow a tree under faults, and the recipes' guarantees are checked.
//!
//! Occasionally a service is partitioned from all servers, or paused. Other services then take
//! over, and it must not resume its work when it returns.
//!
//! Checked during the run: no service works under a lock or leadership that another one holds.
//!
//! Checked at the end: each increment was applied once or reported with an unknown outcome, each
//! job was done once or is still queued, every maintained znode exists, every follower's tree
//! matches the servers', every service can lock again, and nothing is left behind after all have
//! closed. Grants and guarded writes are recorded in the history, where the checker verifies
//! fencing tokens.

pub mod connector;
mod jobs;
mod ledger;
mod trouble;
mod workers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::environment::{Clock, Process};
use quorate_client::{Client, OnExpiry, Reason};
use quorate_recipes::{Counter, KeptNode, PersistentNode, Queue};
use quorate_workload::Recorder;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::connector::Through;
use self::ledger::Ledger;
use self::trouble::Trouble;
use self::workers::Worker;
use crate::clock::WALL_AT_START_MS;
use crate::ensemble::{Ensemble, node};
use crate::network::{Node, SimNetwork};
use crate::trace::Trace;

const ROOT: &str = "/recipes";
const COUNTER: &str = "/recipes/counter";
const LOCK: &str = "/recipes/lock";
const BRIEF: &str = "/recipes/brief";
const READ_WRITE: &str = "/recipes/read-write";
const SEMAPHORE: &str = "/recipes/semaphore";
const ELECTION: &str = "/recipes/election";
const QUEUE: &str = "/recipes/queue";
const NODES: &str = "/recipes/nodes";
const TREE: &str = "/recipes/tree";
/// Written only by lock holders.
const FENCED: &str = "/recipes/fenced";

/// History mark: a holder had to stop immediately because another client may have held the lock.
pub const LOCK_LOST: &str = "lock lost over the work";
/// Work was dropped because it had missed its progress deadline.
pub const WORK_STALLED: &str = "work dropped for lack of progress";
/// A leader has handed over to a candidate of a higher rank.
pub const OUTRANKED: &str = "leadership handed to a higher rank";
/// A service was granted a lock while the previous holder was paused and unaware of it.
pub const GRANTED_MEANWHILE: &str = "granted while the last holder stood still";

/// Polling interval while waiting for a znode to reach its expected state.
const LOOK: Duration = Duration::from_millis(100);

/// The data of all znodes below a path.
type Tree = BTreeMap<String, Bytes>;

/// A set of running services.
pub struct Recipes {
    services: Vec<Service>,
    /// The client that checks the result. It takes no part in the workload.
    judge: Client,
    ledger: Ledger,
    stop: CancellationToken,
    /// The final tree that followers must converge on.
    tree: watch::Sender<Option<Arc<Tree>>>,
    workers: Vec<(String, JoinHandle<()>)>,
    followers: Vec<(String, JoinHandle<()>)>,
}

/// One service: a client and the znode that it maintains.
struct Service {
    number: usize,
    client: Client,
    node: KeptNode,
}

impl Recipes {
    /// Starts `count` services on consecutive nodes from `first`. The checking client uses the next
    /// node.
    pub fn start(
        seed: u64,
        count: u32,
        first: Node,
        network: &SimNetwork,
        servers: &[u64],
        recorder: Recorder,
        trace: Trace,
    ) -> Self {
        let ledger = Ledger::new(recorder, trace);
        let mut random = SmallRng::seed_from_u64(seed ^ 0xd1b5_4a32_d192_ed03);
        let wall = Duration::from_millis(WALL_AT_START_MS.unsigned_abs());
        let clock = Clock::tokio(UNIX_EPOCH + wall);
        let timeout_ms = [3_000, 6_000, 9_000][random.random_range(0..3)];
        let hosts = servers
            .iter()
            .map(|id| Ensemble::client_address(*id).to_string());
        let hosts: Vec<String> = hosts.collect();
        let mut begin = |node, process: &Process| {
            let builder = Client::builder(&hosts.join(","))
                .connector(Through(network.of(node)))
                .clock(clock)
                .seed(random.random())
                .process(process.clone())
                .session_timeout(Duration::from_millis(timeout_ms))
                .on_expiry(OnExpiry::NewSession);
            match builder.start() {
                Ok(client) => client,
                Err(error) => panic!("the simulation's own options are refused: {error}"),
            }
        };
        let places: Vec<(Node, Process)> = (first..first + count)
            .map(|node| (node, Process::simulated()))
            .collect();
        let clients: Vec<Client> = places
            .iter()
            .map(|(node, process)| begin(*node, process))
            .collect();
        let judge = begin(first + count, &Process::system());
        let (stop, (tree, tree_seen)) = (CancellationToken::new(), watch::channel(None));
        let (mut services, mut workers, mut followers) = (Vec::new(), Vec::new(), Vec::new());
        for (number, client) in clients.into_iter().enumerate() {
            let process = client.process().clone();
            let mut spawn = |what: &str, worker: Worker, run: fn(Worker) -> workers::Running| {
                let name = format!("{what} of service {number}");
                workers.push((name, process.spawn(run(worker))));
            };
            let mut worker = || Worker {
                number,
                client: client.clone(),
                network: network.clone(),
                links: servers
                    .iter()
                    .map(|id| (places[number].0, node(*id)))
                    .collect(),
                ledger: ledger.clone(),
                stop: stop.clone(),
                random: SmallRng::seed_from_u64(random.random()),
            };
            spawn("the lock", worker(), |worker| Box::pin(worker.lock()));
            spawn("the brief lock", worker(), |worker| {
                Box::pin(worker.lock_briefly())
            });
            spawn("the election", worker(), |worker| Box::pin(worker.lead()));
            spawn("the counter", worker(), |worker| Box::pin(worker.count()));
            spawn("the queue", worker(), |worker| Box::pin(worker.queue()));
            if number == 0 {
                spawn("the tree", worker(), |worker| Box::pin(worker.plant()));
            }
            let following = worker().follow(tree_seen.clone());
            let name = format!("the follower of service {number}");
            followers.push((name, process.spawn(following)));
            let node = PersistentNode::new(&client, &format!("{NODES}/{number}"));
            let node = node.data(number.to_string()).keep();
            services.push(Service {
                number,
                client,
                node,
            });
        }
        let trouble = Trouble {
            network: network.clone(),
            servers: servers.iter().map(|id| node(*id)).collect(),
            services: places,
            span_max_ms: timeout_ms * 2,
            random: SmallRng::seed_from_u64(random.random()),
            ledger: ledger.clone(),
            stop: stop.clone(),
        };
        workers.push(("trouble".to_owned(), tokio::spawn(trouble.run())));
        Self {
            services,
            judge,
            ledger,
            stop,
            tree,
            workers,
            followers,
        }
    }

    /// Lets the services finish their work in flight, then checks the result. Call this after all
    /// faults are healed. Each step may take up to `within`.
    pub async fn settle(mut self, within: Duration) {
        self.stop.cancel();
        let workers = std::mem::take(&mut self.workers);
        let followers = std::mem::take(&mut self.followers);
        let ledger = &self.ledger;
        end_all(workers, within, ledger).await;
        judged("the counter", within, ledger, self.judge_counter()).await;
        judged("the queue", within, ledger, self.judge_queue()).await;
        for service in &self.services {
            let what = format!("service {}", service.number);
            judged(&what, within, ledger, judge_service(service, &self.judge)).await;
        }
        judged("the tree", within, ledger, async {
            let tree = workers::read_tree(&self.judge).await?;
            self.tree.send_replace(Some(Arc::new(tree)));
            Ok(())
        })
        .await;
        end_all(followers, within, ledger).await;
        for service in self.services {
            let what = format!("the end of service {}", service.number);
            judged(&what, within, ledger, async {
                drop(service.node);
                service.client.close().await;
                Ok(())
            })
            .await;
        }
        let rest = judge_rest(&self.judge, ledger);
        judged("what is left", within, ledger, rest).await;
        ledger.end();
    }

    async fn judge_counter(&self) -> Result<(), quorate_recipes::Error> {
        self.judge.sync(ROOT).await?;
        let value = Counter::new(&self.judge, COUNTER).get().await?;
        self.ledger.judge_count(value);
        Ok(())
    }

    /// Drains the queue and checks the remaining jobs against the ledger.
    async fn judge_queue(&self) -> Result<(), quorate_recipes::Error> {
        self.judge.sync(ROOT).await?;
        let queue = Queue::new(&self.judge, QUEUE);
        let mut left = Vec::new();
        loop {
            match queue.try_take().await? {
                Some(job) => left.push(String::from_utf8_lossy(&job).into_owned()),
                None if queue.count().await? == 0 && queue.taken().await?.is_empty() => break,
                // A stopped worker releases its claim as soon as it reconnects.
                None => tokio::time::sleep(LOOK).await,
            }
        }
        self.ledger.judge_jobs(&left);
        Ok(())
    }
}

/// Checks that a service still has its znode and can acquire the lock. The service may not know yet
/// that its session expired during a partition; it recreates the znode once it does.
async fn judge_service(service: &Service, judge: &Client) -> Result<(), quorate_recipes::Error> {
    let path = format!("{NODES}/{}", service.number);
    loop {
        service.node.present().await?;
        judge.sync(&path).await?;
        let owner = service.client.session().map(quorate_client::SessionId::get);
        match judge.get(&path).await {
            Ok((data, stat))
                if data == service.number.to_string() && Some(stat.ephemeral_owner) == owner =>
            {
                break;
            }
            Ok(_) => {}
            Err(error) if error.is(Reason::NoNode) => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(LOOK).await;
    }
    let mutex = quorate_recipes::Mutex::new(&service.client, LOCK);
    mutex.acquire().await?.release().await
}

/// Checks that the closed services left no ephemeral znodes behind.
async fn judge_rest(judge: &Client, ledger: &Ledger) -> Result<(), quorate_recipes::Error> {
    judge.sync(ROOT).await?;
    let permits = ["leases", "locks"].map(|below| format!("{SEMAPHORE}/{below}"));
    let paths = [LOCK, BRIEF, READ_WRITE, ELECTION, QUEUE, NODES, COUNTER].map(str::to_owned);
    for path in paths.into_iter().chain(permits) {
        let names = match judge.children(&path).await {
            Ok((names, _)) => names,
            Err(error) if error.is(Reason::NoNode) => continue,
            Err(error) => return Err(error.into()),
        };
        if !names.is_empty() {
            ledger.violation(format!("left below {path} when all had gone: {names:?}"));
        }
    }
    Ok(())
}

/// Runs a step that must succeed in time because all faults are healed. An error or a timeout is a
/// violation.
async fn judged(
    what: &str,
    within: Duration,
    ledger: &Ledger,
    step: impl Future<Output = Result<(), quorate_recipes::Error>>,
) {
    match tokio::time::timeout(within, step).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => ledger.violation(format!("{what}: {error}, though all is well")),
        Err(_) => ledger.violation(format!(
            "{what}: not done in {within:?}, though all is well"
        )),
    }
}

/// Waits for the tasks to finish. A task that fails or exceeds `within` is a violation.
async fn end_all(tasks: Vec<(String, JoinHandle<()>)>, within: Duration, ledger: &Ledger) {
    let end = Instant::now() + within;
    for (name, mut task) in tasks {
        match tokio::time::timeout_at(end, &mut task).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => ledger.violation(format!("{name}: {error}")),
            Err(_) => {
                task.abort();
                ledger.violation(format!(
                    "{name} is stuck, though all is well for {within:?}"
                ));
            }
        }
    }
}
