//! The methods of a lease that run work under it.

use std::slice;

use crate::lock::lease::handle::Lease;
use crate::lock::lease::work;
use crate::shared::waiting::first_of;

impl Lease {
    /// Runs the closure of a `run` method while the lock is held. See [`work::run`].
    pub(crate) async fn run<F: Future>(&self, work: impl FnOnce() -> F) -> Option<F::Output> {
        work::run(slice::from_ref(self), work, self.inner.over.cancelled()).await
    }

    /// Runs `work` until it completes or the stop signal arrives. On the stop signal, drops `work`
    /// and returns `None`.
    ///
    /// A thread, task or remote call that `work` was awaiting continues. Start it with [`Lease::spawn_blocking`] or
    /// [`Lease::spawn`], or see [`protect_cancelled_work`](crate::Mutex::protect_cancelled_work).
    pub async fn until_stopping<F: Future>(&self, work: F) -> Option<F::Output> {
        work::step(&self.group(), work, self.inner.stopping.cancelled()).await
    }

    /// Waits for `event`, such as a timer or the next message. On the stop signal, drops `event` and returns `None`.
    ///
    /// This differs from [`Lease::until_stopping`] only under
    /// [`protect_cancelled_work`](crate::Mutex::protect_cancelled_work), which does not apply to `event`.
    pub async fn idle<F: Future>(&self, event: F) -> Option<F::Output> {
        work::wait(
            slice::from_ref(self),
            event,
            self.inner.stopping.cancelled(),
        )
        .await
    }

    /// Spawns a task that is tied to the lock. The lock is released only after the task ends; if
    /// the lock is lost, the task is dropped and yields `None`.
    ///
    /// The task receives the stop signal when the closure of `run` returns, and `run` waits for it. So await a task that must
    /// not stop early, and make an endless one obey the signal. `run` fails if the task is dropped because the lease has
    /// ended, or if it panics after the closure has returned. An earlier panic is reported only by the `JoinHandle`.
    ///
    /// A task started with `tokio::spawn` is not tied to the lock and keeps running after a loss. A
    /// task spawned here runs in the caller's `tracing` span.
    pub fn spawn<F>(&self, work: F) -> tokio::task::JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let group = self.group();
        let all = group.clone();
        let end = async move { first_of(all.iter().map(Self::lost)).await };
        work::spawn(&group, work, end)
    }

    /// Runs blocking code on Tokio's blocking pool, tied to the lock. Use it in place of `tokio::task::spawn_blocking`.
    ///
    /// The lock is released, and [`Client::close`](quorate_client::Client::close) completes, only after `work` has returned,
    /// even if the handle is dropped. The handle yields `None` if the lease had ended before `work` could start.
    ///
    /// A thread cannot be dropped, so `work` must check [`Lease::is_stopping`]. If it is still running when the lease
    /// ends, the process [exits](crate::Overrun).
    ///
    /// ```no_run
    /// # use quorate_recipes::Mutex;
    /// # async fn example(lock: Mutex) -> Result<(), Box<dyn std::error::Error>> {
    /// lock.run(async |lease| {
    ///     let held = lease.clone();
    ///     let compact = move || (0..64).take_while(|_| !held.is_stopping()).for_each(compact_shard);
    ///     lease.spawn_blocking(compact).await
    /// })
    /// .await??;
    /// # Ok(())
    /// # }
    /// # fn compact_shard(_: u32) {}
    /// ```
    pub fn spawn_blocking<F, T>(&self, work: F) -> tokio::task::JoinHandle<Option<T>>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        work::spawn_blocking(&self.group(), work)
    }
}
