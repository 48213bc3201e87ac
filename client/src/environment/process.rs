//! The process that a client's tasks belong to.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

use super::monitor;

/// The owner of the tasks of a client and its recipes, which a test can freeze. See
/// [`ClientBuilder::process`](crate::ClientBuilder::process).
///
/// A real process can pause at any time (a debugger, an overloaded host, a VM migration) and resume
/// without noticing. A [`Process::simulated`] process pauses on demand: time keeps passing, and
/// incoming data waits until it resumes.
#[derive(Clone, Default)]
pub struct Process(Option<Arc<Mutex<Standstill>>>);

#[derive(Default)]
struct Standstill {
    is_frozen: bool,
    /// The tasks that were polled while the process was frozen, in the order in which they were woken.
    parked: Vec<Waker>,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_frozen = self.is_frozen();
        f.debug_struct("Process")
            .field("is_frozen", &is_frozen)
            .finish()
    }
}

impl Process {
    /// Returns the real process, which cannot be frozen.
    pub fn system() -> Self {
        Self::default()
    }

    /// Returns a process that can be frozen. Clones refer to the same process.
    pub fn simulated() -> Self {
        Self(Some(Arc::default()))
    }

    /// Stops polling a simulated process's tasks until [`Process::thaw`]. A poll already in
    /// progress completes.
    pub fn freeze(&self) {
        if let Some(standstill) = &self.0 {
            standstill.lock().is_frozen = true;
        }
    }

    /// Resumes a frozen process.
    pub fn thaw(&self) {
        let Some(standstill) = &self.0 else {
            return;
        };
        let parked = {
            let mut standstill = standstill.lock();
            standstill.is_frozen = false;
            std::mem::take(&mut standstill.parked)
        };
        for waker in parked {
            waker.wake();
        }
    }

    /// Returns true if the process is frozen.
    pub fn is_frozen(&self) -> bool {
        let standstill = self.0.as_ref();
        standstill.is_some_and(|standstill| standstill.lock().is_frozen)
    }

    /// Spawns a task on the current Tokio runtime, like `tokio::spawn`. In a simulated process, the
    /// task is paused by [`Process::freeze`].
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        match &self.0 {
            // Spawn the task unwrapped: a wrapper would cost memory in each of many clients.
            None => tokio::spawn(task),
            Some(_) => tokio::spawn(self.adopt(task)),
        }
    }

    /// Spawns a time-critical task, such as a heartbeat, that keeps running while any worker of the current Tokio runtime
    /// is free.
    ///
    /// One worker that blocks can stall an ordinary task indefinitely; it delays this one by about 100 ms at most. The
    /// task must not block, and [`tokio::task::id`] may change between its polls.
    pub fn spawn_critical(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_monitored(task, monitor::TICK);
    }

    /// Spawns the task of a session. While no lock is held, it only has to ping in time, so it is checked less often.
    pub(crate) fn spawn_session(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
        timeout: Duration,
    ) {
        // The servers may grant a shorter timeout.
        const TICK_MAX: Duration = Duration::from_millis(500);
        self.spawn_monitored(task, (timeout / 24).clamp(monitor::TICK, TICK_MAX));
    }

    fn spawn_monitored(&self, task: impl Future<Output = ()> + Send + 'static, tick: Duration) {
        let runtime = Handle::current();
        match (runtime.runtime_flavor(), &self.0) {
            (RuntimeFlavor::CurrentThread, _) => drop(self.spawn(task)),
            (_, None) => monitor::spawn(&runtime, Box::pin(task), tick),
            (_, Some(_)) => monitor::spawn(&runtime, Box::pin(self.adopt(task)), tick),
        }
    }

    fn adopt<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        let process = self.clone();
        async move {
            let mut task = pin!(task);
            std::future::poll_fn(|context| match process.parks(context) {
                true => Poll::Pending,
                false => task.as_mut().poll(context),
            })
            .await
        }
    }

    /// Returns true if the process is frozen, in which case the calling task is woken when it thaws.
    fn parks(&self, context: &Context<'_>) -> bool {
        let Some(standstill) = &self.0 else {
            return false;
        };
        let mut standstill = standstill.lock();
        if standstill.is_frozen {
            standstill.parked.push(context.waker().clone());
        }
        standstill.is_frozen
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_frozen_process_pauses_its_tasks_while_time_advances() {
        let process = Process::simulated();
        let began = Instant::now();
        let task = process.spawn(async move {
            sleep(SECOND).await;
            let first = began.elapsed();
            sleep(SECOND).await;
            (first, began.elapsed())
        });
        // Let the task start its sleep before the freeze.
        tokio::task::yield_now().await;
        process.freeze();
        sleep(10 * SECOND).await;
        assert!(!task.is_finished());
        process.thaw();
        let steps = task.await.expect("the task");
        assert_eq!(steps, (10 * SECOND, 11 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn the_system_process_cannot_be_frozen() {
        let process = Process::system();
        process.freeze();
        assert!(!process.is_frozen());
        process.spawn(sleep(SECOND)).await.expect("the task");
    }
}
