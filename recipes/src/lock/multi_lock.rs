//! Several locks at once, all of them or none.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::{LeaseInstant, Transaction};
use tokio::task::block_in_place;
use tracing::Instrument;

use crate::Error;
use crate::lock::acquire::Acquire;
use crate::lock::guard::handle::Guard;
use crate::lock::guard::run::conclude;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::token::FencingToken;
use crate::lock::lease::api::HeldBy;
use crate::lock::lease::handle::Lease;
use crate::lock::lease::{nesting, work};
use crate::lock::methods::{lease_methods, wait_limits};
use crate::lock::mutex::Mutex;
use crate::lock::rules::policy::OnSessionLoss;
use crate::lock::wait_queue::wait_limit::WaitLimit;
use crate::shared::waiting::first_of;

/// A set of locks that are held all together or not at all. Cheap to clone.
///
/// The locks are acquired sequentially in path order, so clients with overlapping sets cannot
/// deadlock.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, MultiLock, Mutex};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let accounts = ["/accounts/17", "/accounts/4"].map(|path| Mutex::new(&client, path));
/// MultiLock::new(accounts).run(|leases| transfer(leases)).await?;
/// # Ok(())
/// # }
/// # async fn transfer(_: quorate_recipes::MultiLease) {}
/// ```
///
/// The work has the guarantees of [`Mutex`] for each lock. It is signalled to stop when any lock
/// signals, and dropped when any lock is lost; the remaining locks are then released.
///
/// Acquisition is not fair between clients with different sets: while waiting for one lock, a
/// client holds the earlier ones. If one of those is lost or revoked meanwhile, all are released,
/// and with [`OnSessionLoss::Requeue`] the acquisition restarts.
#[doc(alias("InterProcessMultiLock"))]
#[derive(Clone, Debug)]
pub struct MultiLock {
    locks: Vec<Mutex>,
}

impl MultiLock {
    /// Combines `locks`, each with its own options. All must use the same chroot. No request is
    /// sent.
    pub fn new(locks: impl IntoIterator<Item = Mutex>) -> Self {
        Self {
            locks: locks.into_iter().collect(),
        }
    }

    /// Requests all the locks. Awaiting the request returns a [`MultiGuard`].
    pub fn acquire(&self) -> AcquireAll {
        AcquireAll {
            locks: self.locks.clone(),
            wait_limit: WaitLimit::Forever,
        }
    }

    /// Acquires all the locks, runs `work` and releases them. See [`MultiGuard::run`].
    ///
    /// # Errors
    ///
    /// Same as [`AcquireAll`]; the errors of [`MultiGuard::run`].
    pub async fn run<F, W, T>(&self, work: F) -> Result<T, Error>
    where
        F: FnOnce(MultiLease) -> W,
        W: Future<Output = T>,
    {
        self.acquire().run(work).await
    }

    /// Acquires all the locks, runs `work` on this thread and releases them. See [`Mutex::run_blocking`].
    ///
    /// # Errors
    ///
    /// Same as [`MultiLock::run`].
    ///
    /// # Panics
    ///
    /// Panics if called from asynchronous code.
    pub fn run_blocking<T>(&self, work: impl FnOnce(MultiLease) -> T) -> Result<T, Error> {
        let first = self.locks.first().ok_or_else(no_locks)?;
        let run = async {
            let guard = nesting::acquire(self.acquire()).await?;
            guard.run(async |all| block_in_place(|| work(all))).await
        };
        first.client().runtime().block_on(run)
    }
}

/// A pending request for several locks. Awaiting it returns a [`MultiGuard`].
///
/// A wait limit applies to all the locks together.
///
/// Cancel safe: dropping the future at any point releases the locks acquired so far.
///
/// # Errors
///
/// The errors of [`Acquire`]; [`Error::Lost`] if one lock is lost while waiting for another and the
/// policy is [`OnSessionLoss::Fail`]; [`Error::InvalidArgument`] if the set is empty or has a
/// duplicate.
#[derive(Clone, Debug)]
#[must_use = "the locks are not requested before `.await`"]
pub struct AcquireAll {
    locks: Vec<Mutex>,
    wait_limit: WaitLimit,
}

impl AcquireAll {
    wait_limits!();

    /// Acquires all the locks, runs `work` and releases them. See [`MultiGuard::run`].
    ///
    /// # Errors
    ///
    /// Any acquisition error, or the errors of [`MultiGuard::run`].
    pub async fn run<F, W, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(MultiLease) -> W,
        W: Future<Output = T>,
    {
        self.await?.run(work).await
    }

    async fn acquire(self) -> Result<MultiGuard, Error> {
        let asked = in_order(self.locks)?;
        let until = match self.wait_limit {
            WaitLimit::ForHolder(Duration::ZERO) => None,
            WaitLimit::AtMost(limit) | WaitLimit::ForHolder(limit) => {
                // Of several clients, on the clock of the first.
                let client = &asked[0].options.line.client;
                Some((client.clock().lease_now().after(limit), limit))
            }
            _ => None,
        };
        loop {
            match all_of(&asked, self.wait_limit, until).await? {
                Ok(guard) => return Ok(guard),
                Err((lost, reason)) => {
                    tracing::info!(path = lost.path(), %reason, "lost one lock while waiting for another; restarting acquisition");
                }
            }
        }
    }
}

impl IntoFuture for AcquireAll {
    type Output = Result<MultiGuard, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.acquire())
    }
}

fn no_locks() -> Error {
    Error::InvalidArgument("a MultiLock needs at least one lock".to_owned())
}

/// Sorts by path: the order that all clients keep to.
fn in_order(mut locks: Vec<Mutex>) -> Result<Vec<Acquire>, Error> {
    locks.sort_by(|one, other| one.path().cmp(other.path()));
    let invalid = |what: &str| Err(Error::InvalidArgument(what.to_owned()));
    let first = locks.first().ok_or_else(no_locks)?;
    for pair in locks.windows(2) {
        if pair[0].path() == pair[1].path() {
            let twice = pair[0].path();
            return invalid(&format!("{twice} is listed twice, which would deadlock"));
        }
        if pair[1].client().chroot() != first.client().chroot() {
            return invalid("all locks of a MultiLock must use the same chroot");
        }
    }
    Ok(locks.iter().map(Mutex::acquire).collect())
}

/// One that was lost before all were held, and why.
type LostBefore = (Lease, StopReason);

async fn all_of(
    asked: &[Acquire],
    wait_limit: WaitLimit,
    until: Option<(LeaseInstant, Duration)>,
) -> Result<Result<MultiGuard, LostBefore>, Error> {
    let mut held: Vec<Guard> = Vec::with_capacity(asked.len());
    for acquire in asked {
        let mut acquire = acquire.clone();
        acquire.wait_limit = match (wait_limit, until) {
            // Zero would turn the request into a try.
            (WaitLimit::ForHolder(_), Some((until, _))) => {
                WaitLimit::ForHolder(until.remaining().max(Duration::from_nanos(1)))
            }
            (_, Some((until, _))) => WaitLimit::AtMost(until.remaining()),
            (_, None) => wait_limit,
        };
        let leases: Vec<&Lease> = held.iter().map(Guard::lease).collect();
        let policy = acquire.options.on_session_loss;
        let acquired = tokio::select! {
            biased;
            (at, reason) = first_of(leases.iter().map(|lease| lease.stopping())) => Err((at, reason)),
            acquired = acquire => Ok(acquired),
        };
        match acquired {
            Ok(Ok(guard)) => {
                guard.lease().suspend_progress(true);
                guard.lease().pass_guard_to_recipe();
                held.push(guard);
            }
            Ok(Err(mut error)) => {
                if let (
                    Error::HeldByAnother { waited, .. } | Error::TimedOut { waited },
                    Some(until),
                ) = (&mut error, until)
                {
                    // For all of them together.
                    *waited = until.1;
                    give_back(held).await.ok();
                }
                return Err(error);
            }
            Err((at, reason)) => {
                let lost = leases[at].clone();
                give_back(held).await.ok();
                if policy == OnSessionLoss::Fail {
                    let path = lost.path().to_owned();
                    return Err(Error::Lost { path, reason });
                }
                return Ok(Err((lost, reason)));
            }
        }
    }
    let leases = held.iter().map(|guard| guard.lease().clone()).collect();
    let lease = MultiLease { leases };
    for lease in lease.leases.iter() {
        lease.suspend_progress(false);
        lease.pass_guard_to_program();
    }
    Lease::tie_together(&lease.leases);
    lease.give_up_together();
    Ok(Ok(MultiGuard {
        lease,
        guards: held,
    }))
}

/// In the order in which they would be waited for, the last first. The first error counts.
async fn give_back(guards: Vec<Guard>) -> Result<(), Error> {
    // All are ordered first, because work under one lease keeps all the locks.
    let releases = Vec::from_iter(guards.into_iter().rev().map(Guard::begin_release));
    let mut result = Ok(());
    for release in releases {
        result = result.and(release.wait().await);
    }
    result
}

/// A guard for several locks held together. Dropping it releases them in the background;
/// [`MultiGuard::release`] also waits for the release.
#[derive(Debug)]
#[must_use = "dropping the guard releases the locks immediately"]
pub struct MultiGuard {
    lease: MultiLease,
    guards: Vec<Guard>,
}

impl MultiGuard {
    /// Returns the leases, to pass to the work done under the locks.
    pub fn lease(&self) -> &MultiLease {
        &self.lease
    }

    lease_methods!();

    /// Returns the path and fencing token of each lock.
    pub fn tokens(&self) -> impl Iterator<Item = (&str, FencingToken)> {
        self.lease.tokens()
    }

    /// Releases all the locks and waits until other clients can acquire them. Cancel safe: the
    /// release continues in the background.
    ///
    /// # Errors
    ///
    /// The first error from [`Guard::release`]. The other locks are still released.
    pub async fn release(self) -> Result<(), Error> {
        give_back(self.guards).await
    }

    /// Runs `work` while all the locks are held, then releases them. The lease signals the work to
    /// stop; work that does not stop in time is dropped.
    ///
    /// # Errors
    ///
    /// The errors of [`Guard::run`], for any of the locks.
    pub async fn run<F, W, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(MultiLease) -> W,
        W: Future<Output = T>,
    {
        let lease = self.lease.clone();
        let done = work::run(&lease.leases, || work(lease.clone()), lease.first_lost());
        let done = done.await;
        conclude(self.guards, done).await
    }
}

/// The combined lease of the locks in a [`MultiGuard`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MultiLease {
    /// In the order of their paths; at least one.
    leases: Arc<[Lease]>,
}

impl MultiLease {
    /// Returns the individual leases, in path order. Work that runs or is spawned through one of them keeps all the locks.
    pub fn leases(&self) -> &[Lease] {
        &self.leases
    }

    /// Returns the path and fencing token of each lock.
    pub fn tokens(&self) -> impl Iterator<Item = (&str, FencingToken)> {
        self.leases
            .iter()
            .map(|lease| (lease.path(), lease.token()))
    }

    /// The token of the lock at a path.
    pub fn token(&self, path: &str) -> Option<FencingToken> {
        let mut tokens = self.tokens();
        tokens.find_map(|(of, token)| (of == path).then_some(token))
    }

    /// Returns true if all the locks are still held. See [`Lease::is_held`].
    pub fn is_held(&self) -> bool {
        self.leases.iter().all(Lease::is_held)
    }

    /// Returns true if any of the locks has signalled the work to stop. See [`Lease::is_stopping`].
    pub fn is_stopping(&self) -> bool {
        self.leases.iter().any(Lease::is_stopping)
    }

    /// Reports progress to all the locks. See [`Lease::report_progress`].
    pub fn report_progress(&self) {
        self.leases.iter().for_each(Lease::report_progress);
    }

    /// Returns the time at which the work is dropped: the earliest [`Lease::deadline`] of the
    /// locks.
    pub fn deadline(&self) -> LeaseInstant {
        let deadlines = self.leases[1..].iter().map(Lease::deadline);
        deadlines.fold(self.leases[0].deadline(), LeaseInstant::min)
    }

    /// Waits for a stop signal from any of the locks and returns its reason. Cancel safe.
    pub async fn stopping(&self) -> StopReason {
        let (_, reason) = first_of(self.leases.iter().map(Lease::stopping)).await;
        self.loss().map_or(reason, |(_, loss)| loss)
    }

    /// Waits until any of the locks is no longer held and returns the reason. See [`Lease::lost`].
    /// Cancel safe.
    pub async fn lost(&self) -> StopReason {
        self.first_lost().await.1
    }

    async fn first_lost(&self) -> (usize, StopReason) {
        let first = first_of(self.leases.iter().map(Lease::lost)).await;
        self.loss().unwrap_or(first)
    }

    /// The one that was lost, for which the others were given up.
    fn loss(&self) -> Option<(usize, StopReason)> {
        let over = self.leases.iter().map(Lease::over).enumerate();
        let mut over = over.filter_map(|(at, reason)| Some((at, reason?)));
        over.find(|(_, reason)| reason.is_loss())
    }

    /// When one is lost, the others are of no use, and the owner of the guard may be slow to drop it.
    fn give_up_together(&self) {
        let all = self.clone();
        let wait = async move {
            if all.first_lost().await.1.is_loss() {
                all.leases.iter().for_each(Lease::give_up);
            }
        };
        let process = self.leases[0].client().process();
        process.spawn_critical(wait.in_current_span());
    }

    /// Spawns a task that is tied to all the locks; see [`Lease::spawn`]. The task is dropped if
    /// any lock is lost, and no lock is released before it ends.
    pub fn spawn<F>(&self, work: F) -> tokio::task::JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let lease = self.clone();
        let lost = async move { lease.first_lost().await };
        work::spawn(&self.leases, work, lost)
    }

    /// Runs blocking code that is tied to all the locks. See [`Lease::spawn_blocking`].
    pub fn spawn_blocking<F, T>(&self, work: F) -> tokio::task::JoinHandle<Option<T>>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        work::spawn_blocking(&self.leases, work)
    }

    /// Starts a transaction that is applied only while all the locks are held. See
    /// [`Lease::transaction`].
    pub fn transaction(&self) -> Transaction {
        let transaction = self.leases[0].client().transaction();
        let mut leases = self.leases.iter();
        leases.by_ref().fold(transaction, HeldBy::held_by)
    }
}
