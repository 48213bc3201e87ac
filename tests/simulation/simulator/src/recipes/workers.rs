//! The work loops of a service.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_canaries::planted;
use quorate_client::{Client, Committed, Error as ClientError, Outcome, Reason};
use quorate_recipes::{
    Counter, Election, Error, FencingToken, Lease, Mutex, Queue, ReadWriteLock, Semaphore,
    StopReason,
};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::jobs::Jobs;
use super::ledger::{Ledger, Share};
use super::trouble::pause;
use super::{
    BRIEF, COUNTER, ELECTION, FENCED, LOCK, LOCK_LOST, OUTRANKED, QUEUE, READ_WRITE, SEMAPHORE,
    TREE, Tree, WORK_STALLED,
};
use crate::network::{SimNetwork, Way};

/// How long to wait for a lock that is held by another service.
const LOCK_PATIENCE: Duration = Duration::from_secs(20);
/// All services request the brief lock together, at this interval.
const BURST_MS: u64 = 10_000;
/// Maximum pause between two steps under a lock. Locks are held for long with few requests, because
/// the point is what happens to the lock meanwhile, and each request costs a dozen simulated
/// messages.
const HELD_MS_MAX: u64 = 4_000;
const REST_MS_MAX: u64 = 15_000;
/// A little longer than a pause, so that slow writes miss it too.
const PROGRESS_DEADLINE: Duration = Duration::from_millis(HELD_MS_MAX + 500);
/// Work that hangs takes steps at this interval without reporting progress, for well beyond the deadline.
const HUNG_PAUSE: Duration = Duration::from_millis(250);
const HUNG_STEPS: u32 = 40;
const RANK_DELAY: Duration = Duration::from_secs(1);
/// Capacity of the semaphore.
const PERMITS: u32 = 2;
/// Fan-out of the changing tree, at each of its two levels.
const TREE_WIDTH: u32 = 8;

pub(super) type Running = Pin<Box<dyn Future<Output = ()> + Send>>;

/// One of the concurrent activities of a service.
pub(super) struct Worker {
    pub(super) number: usize,
    pub(super) client: Client,
    pub(super) network: SimNetwork,
    /// The links from the service's node to each server.
    pub(super) links: Vec<Way>,
    pub(super) ledger: Ledger,
    pub(super) stop: CancellationToken,
    pub(super) random: SmallRng,
}

/// The work of a lock's holder.
struct Work {
    lock: &'static str,
    share: Share,
    steps: u32,
    pause: Duration,
    number: usize,
    ledger: Ledger,
}

impl Work {
    async fn run(self, lease: Lease) {
        let client = lease.client();
        let session = client.session().map_or(0, quorate_client::SessionId::get);
        let token = number_of(lease.token());
        let at_work = self
            .ledger
            .enter(self.lock, self.share, self.number, session, token);
        for _ in 0..self.steps {
            let guarded = match planted!(HolderGoesOn) {
                true => client.transaction().check("/"),
                false => lease.transaction(),
            };
            let written = guarded.set(FENCED, token.to_string()).await;
            at_work.step();
            self.note(token, written);
            tokio::time::sleep(self.pause).await;
            at_work.step();
            lease.report_progress();
        }
        if self.pause.as_millis().is_multiple_of(8) {
            for _ in 0..HUNG_STEPS {
                tokio::time::sleep(HUNG_PAUSE).await;
                at_work.step();
            }
        }
    }

    /// Records the outcome of a guarded write, which the server rejects once the lock is lost.
    fn note(&self, token: i64, written: Result<Committed, ClientError>) {
        match written {
            // Only exclusive holders are recorded: shared holders may write in any order.
            Ok(committed) if self.share == Share::Alone => {
                if let Some(stat) = committed.set(1) {
                    self.ledger.guarded(self.lock, token, stat.mzxid.0);
                }
            }
            Ok(_) => {}
            // The first operation, which checks the holder's znode, failed.
            Err(error) if error.is(Reason::NoNode) && error.target().index() == Some(0) => {
                self.ledger.mark("write refused under the lock");
            }
            Err(_) => {}
        }
    }
}

impl Worker {
    fn goes_on(&self) -> bool {
        !self.stop.is_cancelled()
    }

    /// Backs off before a retry.
    async fn retry(&mut self) {
        pause(&mut self.random, &self.stop, 100..=1000).await;
    }

    /// Pauses between two iterations.
    async fn rest(&mut self) {
        pause(&mut self.random, &self.stop, 1..=REST_MS_MAX).await;
    }

    fn work(&mut self, lock: &'static str, share: Share) -> Work {
        Work {
            lock,
            share,
            steps: self.random.random_range(0..4),
            pause: Duration::from_millis(self.random.random_range(1..HELD_MS_MAX)),
            number: self.number,
            ledger: self.ledger.clone(),
        }
    }

    /// Repeatedly acquires a random kind of lock and works under it.
    pub(super) async fn lock(mut self) {
        let identity = format!("service-{}", self.number);
        let mutex = Mutex::new(&self.client, LOCK)
            .identity(&identity)
            .progress_deadline(PROGRESS_DEADLINE);
        let read_write = ReadWriteLock::new(&self.client, READ_WRITE)
            .identity(&identity)
            .progress_deadline(PROGRESS_DEADLINE);
        let semaphore = Semaphore::new(&self.client, SEMAPHORE, PERMITS)
            .identity(&identity)
            .progress_deadline(PROGRESS_DEADLINE);
        while self.goes_on() && self.client.ensure_path(FENCED).await.is_err() {
            self.retry().await;
        }
        while self.goes_on() {
            let (lock, share, acquire) = match self.random.random_range(0..6) {
                0 => (READ_WRITE, Share::Alone, read_write.write()),
                1 => (READ_WRITE, Share::Readers, read_write.read()),
                2 => (
                    SEMAPHORE,
                    Share::Permits(PERMITS as usize),
                    semaphore.acquire(),
                ),
                _ => (LOCK, Share::Alone, mutex.acquire()),
            };
            let work = self.work(lock, share);
            match acquire.wait_at_most(LOCK_PATIENCE).await {
                Ok(guard) if planted!(HolderGoesOn) => {
                    work.run(guard.lease().clone()).await;
                }
                Ok(guard) => {
                    if let Err(Error::Lost { reason, .. }) =
                        guard.run(|lease| work.run(lease)).await
                    {
                        self.ledger.mark(match reason {
                            StopReason::Stalled { .. } => WORK_STALLED,
                            _ => LOCK_LOST,
                        });
                    }
                }
                Err(Error::HeldByAnother { .. }) => self.ledger.mark("lock waited for in vain"),
                Err(_) => self.retry().await,
            }
            self.rest().await;
        }
    }

    /// Takes a lock that is free or about to be, and releases it immediately. Some requests lose their connection, so that
    /// other holders come and go between their create and their reads.
    pub(super) async fn lock_briefly(mut self) {
        let begun = tokio::time::Instant::now();
        while self.goes_on() {
            let since_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(0) % BURST_MS;
            let due_ms = BURST_MS - since_ms;
            pause(&mut self.random, &self.stop, due_ms..=due_ms + 2).await;
            let lock = ReadWriteLock::new(&self.client, BRIEF);
            let (share, acquire) = match self.random.random_bool(0.3) {
                true => (Share::Readers, lock.read()),
                false => (Share::Alone, lock.write()),
            };
            let work = Work {
                steps: 0,
                pause: Duration::from_millis(1),
                ..self.work(BRIEF, share)
            };
            let is_cut = self.goes_on() && self.random.random_bool(0.25);
            let cut_after = Duration::from_millis(self.random.random_range(1..10));
            let cut = async {
                tokio::time::sleep(cut_after).await;
                for (own, server) in self.links.iter().filter(|_| is_cut) {
                    self.network.reset(*own, *server);
                }
            };
            let run = acquire
                .wait_at_most(LOCK_PATIENCE)
                .run(|lease| work.run(lease));
            drop(tokio::join!(run, cut));
        }
    }

    /// Repeatedly runs for election and leads for a while.
    pub(super) async fn lead(mut self) {
        let election = Election::new(&self.client, ELECTION)
            .identity(format!("service-{}", self.number))
            .progress_deadline(PROGRESS_DEADLINE)
            .prefer_after(RANK_DELAY)
            .shutdown(self.stop.clone());
        // One service has no rank, like a candidate of an earlier release.
        let election = match i64::try_from(self.number) {
            Ok(rank @ 1..) => election.rank(rank),
            _ => election,
        };
        while self.goes_on() {
            let work = self.work(ELECTION, Share::Alone);
            let ledger = self.ledger.clone();
            let led = election.run_once(|term| async move {
                let lease = term.lease().clone();
                term.until_stopping(work.run(lease)).await;
                if let Some(StopReason::Transferred { .. }) = term.lease().stop_reason() {
                    ledger.mark(OUTRANKED);
                }
                Ok::<(), Error>(())
            });
            if led.await.is_err() {
                self.ledger.mark("leadership not won, or lost");
                self.retry().await;
            }
            self.rest().await;
        }
    }

    pub(super) async fn count(mut self) {
        let counter = Counter::new(&self.client, COUNTER);
        while self.goes_on() {
            self.ledger.asked_to_count();
            let outcome = match counter.add(1).await {
                Ok(_) => Outcome::Applied,
                Err(error) => {
                    self.retry().await;
                    error.outcome()
                }
            };
            if outcome == Outcome::Unknown {
                self.ledger.mark("count of which nobody knows");
            }
            self.ledger.counted(outcome);
            self.rest().await;
        }
    }

    /// Enqueues and processes jobs.
    pub(super) async fn queue(mut self) {
        let queue = Queue::new(&self.client, QUEUE).identity(&format!("service-{}", self.number));
        let mut jobs = 0_u32;
        while self.goes_on() {
            let taken = match self.random.random_range(0..4) {
                0 | 1 => {
                    jobs += 1;
                    let job = format!("{}-{jobs}", self.number);
                    self.ledger.jobs(|jobs| jobs.put(&job, Outcome::Unknown));
                    let put = queue.put(job.clone()).await;
                    let outcome = put
                        .as_ref()
                        .map_or_else(Error::outcome, |()| Outcome::Applied);
                    self.ledger.jobs(|jobs| jobs.put(&job, outcome));
                    if put.is_err() {
                        self.retry().await;
                    }
                    Ok(None)
                }
                2 => queue.try_take().await,
                _ => match queue.try_take_locked().await {
                    Ok(Some(item)) => {
                        // Another service may take the job if this pause outlasts the session.
                        pause(&mut self.random, &self.stop, 1..=HELD_MS_MAX).await;
                        let job = item.data().clone();
                        item.done().await.map(|()| Some(job))
                    }
                    Ok(None) => Ok(None),
                    Err(_) => {
                        self.retry().await;
                        Ok(None)
                    }
                },
            };
            match taken {
                Ok(job) => self.ledger.jobs(|jobs| {
                    job.iter()
                        .for_each(|job| jobs.done(&String::from_utf8_lossy(job)));
                }),
                Err(error) => {
                    if error.outcome() == Outcome::Unknown {
                        self.ledger.mark("job of which nobody knows");
                        self.ledger.jobs(Jobs::maybe_done);
                    }
                    self.retry().await;
                }
            }
            self.rest().await;
        }
    }

    /// Creates, updates and deletes znodes at random.
    pub(super) async fn plant(mut self) {
        let mut changes = 0_u64;
        while self.goes_on() {
            changes += 1;
            let (at, below) = (
                self.random.random_range(0..TREE_WIDTH),
                self.random.random_range(0..TREE_WIDTH),
            );
            let path = match self.random.random_bool(0.4) {
                true => format!("{TREE}/{at}"),
                false => format!("{TREE}/{at}/{below}"),
            };
            let client = &self.client;
            let changed = match self.random.random_range(0..6) {
                0 => client.delete_recursive(&path).await,
                1 => client.delete(&path).await,
                2 | 3 => client.set(&path, changes.to_string()).await.map(drop),
                _ => client.ensure_path(&path).await,
            };
            match changed {
                Ok(()) => {}
                Err(error) if error.is(Reason::NoNode) || error.is(Reason::NotEmpty) => {}
                Err(_) => self.retry().await,
            }
            // Changes often come in bursts.
            if self.random.random_bool(0.4) {
                self.rest().await;
            }
        }
    }

    /// Follows the tree in memory until it matches the expected final tree.
    pub(super) async fn follow(mut self, mut expected: watch::Receiver<Option<Arc<Tree>>>) {
        let mut tree = loop {
            match self.client.tree(TREE).await {
                Ok(tree) => break tree,
                Err(_) => self.nap().await,
            }
        };
        loop {
            let is_done = expected
                .borrow_and_update()
                .as_ref()
                .is_some_and(|expected| {
                    let nodes = tree.nodes().iter();
                    nodes
                        .map(|(path, node)| (path, &node.data))
                        .eq(expected.iter())
                });
            if is_done {
                return;
            }
            let change = tokio::select! {
                change = tree.next() => change,
                changed = expected.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
            };
            match change {
                Some(Ok(_)) => {}
                Some(Err(_)) => self.nap().await,
                None => {
                    let number = self.number;
                    let what = "ended, though sessions go on";
                    return self
                        .ledger
                        .violation(format!("the tree of service {number} {what}"));
                }
            }
        }
    }

    /// Backs off before a retry. Unlike `retry`, this still sleeps after the stop signal.
    async fn nap(&mut self) {
        let ms = self.random.random_range(50..500);
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }
}

fn number_of(token: FencingToken) -> i64 {
    i64::try_from(token.get()).unwrap_or(i64::MAX)
}

/// Reads the current tree from the servers.
pub(super) async fn read_tree(client: &Client) -> Result<Tree, ClientError> {
    client.sync(TREE).await?;
    let mut tree = Tree::new();
    let paths = match client.list_recursive(TREE).await {
        Err(error) if error.is(Reason::NoNode) => return Ok(tree),
        paths => paths?,
    };
    for path in paths {
        let (data, _) = client.get(&path).await?;
        tree.insert(path, data);
    }
    Ok(tree)
}
