//! Spawns tasks and blocking work, so that a simulation can control them.
//!
//! In production these are tokio's tasks and blocking threads. A simulation gives each server a
//! [`Host`], which owns everything that the server spawns, including the Raft library's tasks. A
//! host can be frozen (nothing runs, as after SIGSTOP) and killed (everything is dropped, as after
//! SIGKILL), and all of it runs on the one thread of the simulation.
//!
//! A task that is spawned through this module belongs to the host of the task that spawns it.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::future::Either;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::task::JoinHandle;

tokio::task_local! {
    static HOST: Host;
}

/// A task's future. Boxed, so that the runtime's task code is instantiated once per output type
/// rather than for each of hundreds of futures.
type Body<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The tasks of one simulated server. Clones share them.
#[derive(Clone)]
pub struct Host {
    shared: Arc<Shared>,
}

struct Shared {
    /// The seed that the host was created with.
    seed: u64,
    inner: Mutex<Inner>,
}

struct Inner {
    /// Seeds for the Raft library's election timeouts.
    seeds: SmallRng,
    state: State,
    /// Tasks that were woken while the host was frozen.
    parked: Vec<Waker>,
    /// All tasks, so that they can be killed. Finished ones are removed periodically.
    tasks: Vec<Arc<dyn Kill>>,
    /// The number of tasks at which to remove finished ones.
    sweep_at: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    Frozen,
    Dead,
}

/// Removing finished tasks scans all of them, so it waits until there are at least this many.
const SWEEP_MIN: usize = 64;

impl fmt::Debug for Host {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Host")
            .field("state", &self.shared.inner.lock().state)
            .finish_non_exhaustive()
    }
}

impl Host {
    /// A running host. `seed` determines the Raft library's random numbers.
    pub fn new(seed: u64) -> Self {
        Self {
            shared: Arc::new(Shared {
                seed,
                inner: Mutex::new(Inner {
                    seeds: SmallRng::seed_from_u64(seed),
                    state: State::Running,
                    parked: Vec::new(),
                    tasks: Vec::new(),
                    sweep_at: SWEEP_MIN,
                }),
            }),
        }
    }

    /// Runs `future` as a task of this host.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        tokio::spawn(self.adopt(Box::pin(future)))
    }

    /// Pauses all tasks until [`Host::thaw`]. Timers keep running, and may expire in the meantime.
    pub fn freeze(&self) {
        let mut inner = self.shared.inner.lock();
        if inner.state == State::Running {
            inner.state = State::Frozen;
        }
    }

    /// Lets a frozen host run again.
    pub fn thaw(&self) {
        let parked = {
            let mut inner = self.shared.inner.lock();
            if inner.state == State::Frozen {
                inner.state = State::Running;
            }
            std::mem::take(&mut inner.parked)
        };
        for waker in parked {
            waker.wake();
        }
    }

    /// Drops all tasks of this host at their current await point. Must not be called from one of
    /// them. Awaiting a killed task never completes.
    pub fn kill(&self) {
        let tasks = {
            let mut inner = self.shared.inner.lock();
            inner.state = State::Dead;
            inner.parked.clear();
            std::mem::take(&mut inner.tasks)
        };
        for task in tasks {
            HOST.sync_scope(self.clone(), || task.kill());
        }
    }

    fn adopt<T: Send + 'static>(&self, body: Body<T>) -> Hosted<T> {
        let slot = Arc::new(Slot(Mutex::new(Some(body))));
        let mut inner = self.shared.inner.lock();
        if inner.state != State::Dead {
            if inner.tasks.len() >= inner.sweep_at {
                inner.tasks.retain(|task| !task.has_ended());
                inner.sweep_at = SWEEP_MIN.max(inner.tasks.len() * 2);
            }
            inner.tasks.push(Arc::<Slot<T>>::clone(&slot));
        }
        Hosted {
            host: self.clone(),
            slot,
        }
    }
}

/// Holds a task's future, so that the host can drop it.
struct Slot<T>(Mutex<Option<Body<T>>>);

trait Kill: Send + Sync {
    fn kill(&self);
    fn has_ended(&self) -> bool;
}

impl<T> Kill for Slot<T> {
    fn kill(&self) {
        // Dropped after the lock is released, because its destructors may access other tasks.
        let future = self.0.lock().take();
        drop(future);
    }

    fn has_ended(&self) -> bool {
        // A task that is being polled holds the lock, and may be the caller.
        self.0.try_lock().is_some_and(|future| future.is_none())
    }
}

/// A task that is polled only while its host runs.
struct Hosted<T> {
    host: Host,
    slot: Arc<Slot<T>>,
}

impl<T> Future for Hosted<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        {
            let mut inner = self.host.shared.inner.lock();
            match inner.state {
                State::Running => {}
                State::Frozen => {
                    inner.parked.push(context.waker().clone());
                    return Poll::Pending;
                }
                State::Dead => return Poll::Pending,
            }
        }
        let mut slot = self.slot.0.lock();
        let Some(future) = slot.as_mut() else {
            return Poll::Pending;
        };
        let polled = HOST.sync_scope(self.host.clone(), || future.as_mut().poll(context));
        if polled.is_ready() {
            *slot = None;
        }
        polled
    }
}

/// Aborting a task drops its future.
impl<T> Drop for Hosted<T> {
    fn drop(&mut self) {
        if let Some(future) = self.slot.0.lock().take() {
            HOST.sync_scope(self.host.clone(), || drop(future));
        }
    }
}

/// Makes `future` a task of the caller's host, if there is one. For tasks that are not spawned by
/// [`spawn`].
pub fn on_this_host<F>(future: F) -> impl Future<Output = F::Output> + Send + 'static
where
    F: Future<Output: Send> + Send + 'static,
{
    of_this_host(Box::pin(future))
}

fn of_this_host<T: Send + 'static>(body: Body<T>) -> Either<Hosted<T>, Body<T>> {
    match HOST.try_with(Host::clone) {
        Ok(host) => Either::Left(host.adopt(body)),
        Err(_) => Either::Right(body),
    }
}

/// Spawns a task on the caller's host, if there is one.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    tokio::spawn(on_this_host(future))
}

/// Runs blocking work on another thread, or inline on a simulated host.
///
/// # Errors
///
/// The work panicked.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if is_simulated() {
        // Lets other tasks run in between, as in production.
        tokio::task::yield_now().await;
        return Ok(work());
    }
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| io::Error::other(error.to_string()))
}

/// Whether the caller is a task of a simulated host.
pub(crate) fn is_simulated() -> bool {
    HOST.try_with(|_| ()).is_ok()
}

/// The seed of the caller's simulated host, by which a simulation tells the servers' messages
/// apart.
pub fn seed_of_this_host() -> Option<u64> {
    HOST.try_with(|host| host.shared.seed).ok()
}

/// A random number generator for the Raft library, seeded from the simulated host if there is one,
/// and otherwise from the thread's generator.
pub(crate) fn generator() -> SmallRng {
    HOST.try_with(|host| SmallRng::from_rng(&mut host.shared.inner.lock().seeds))
        .unwrap_or_else(|_| SmallRng::from_rng(&mut rand::rng()))
}

#[cfg(test)]
mod tests;
