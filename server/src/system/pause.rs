//! Keeps the runtime's workers free while long work holds a server's state.
//!
//! A server may have one worker, and any number of workers can end up waiting for one lock. Heartbeats would stop then. So
//! long work runs on a blocking thread, as a *pause*, and no worker waits for it:
//!
//! - Tasks that serve clients or act by the clock are not polled during a pause ([`Pause::outside`]).
//! - Replication and elections do not use the state, and continue.
//! - Any other task that needs a lock passes its worker to another thread before it waits ([`Pause::lock`]). That costs a
//!   thread per task, so tasks whose number depends on clients must use the first way.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::Notify;

use super::{tasks, threads};

/// How long a worker waits for a lock before it checks whether a pause has begun.
const RECHECK: Duration = Duration::from_millis(1);

/// The long work of one server.
#[derive(Debug, Default)]
pub struct Pause {
    running: AtomicUsize,
    ended: Notify,
    /// The total length of the pauses for which sessions and leases were postponed.
    pub(crate) compensated_ms: AtomicU64,
}

struct Running(Arc<Pause>);

impl Drop for Running {
    fn drop(&mut self) {
        if self.0.running.fetch_sub(1, SeqCst) == 1 {
            self.0.ended.notify_waiters();
        }
    }
}

impl Pause {
    pub(crate) fn is_on(&self) -> bool {
        self.running.load(SeqCst) > 0
    }

    /// Runs `work` on a blocking thread. The pause lasts until `work` returns, even if this future is dropped.
    ///
    /// # Errors
    ///
    /// The work panicked.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.running.fetch_add(1, SeqCst);
        let running = Running(Arc::clone(self));
        let work = move || {
            let _running = running;
            work()
        };
        tasks::blocking(work).await
    }

    /// Resolves when there is no pause. Cancel safe.
    pub(crate) async fn over(&self) {
        while self.is_on() {
            let mut ended = pin!(self.ended.notified());
            ended.as_mut().enable();
            if self.is_on() {
                ended.await;
            }
        }
    }

    /// Polls `task` only while there is no pause. Its timers keep running.
    pub fn outside<F: Future>(
        self: &Arc<Self>,
        task: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        // Boxed, because the future would otherwise have space for the task twice.
        let (pause, mut task) = (Arc::clone(self), Box::pin(task));
        async move {
            loop {
                pause.over().await;
                let until_paused = poll_fn(|context| match pause.is_on() {
                    true => Poll::Ready(None),
                    false => task.as_mut().poll(context).map(Some),
                });
                if let Some(output) = until_paused.await {
                    return output;
                }
            }
        }
    }

    /// Takes a lock that long work may hold, with the lock's own two ways to wait: for a limited time, and without a limit.
    pub(crate) fn lock<G>(
        &self,
        within: impl Fn(Duration) -> Option<G>,
        without_limit: impl FnOnce() -> G,
    ) -> G {
        loop {
            if let Some(guard) = within(RECHECK) {
                return guard;
            }
            if self.is_on() {
                return threads::block_without_worker(without_limit);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use parking_lot::Mutex;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn the_only_worker_stays_free_while_tasks_wait_for_long_work() {
        let scene = async {
            let (pause, state) = (Arc::new(Pause::default()), Arc::new(Mutex::new(0)));
            let ((locked, is_locked), (finish, may_finish)) = (oneshot::channel(), mpsc::channel());
            let (of_work, held) = (Arc::clone(&pause), Arc::clone(&state));
            let work = move || {
                let mut state = held.lock();
                locked.send(()).unwrap();
                may_finish.recv().unwrap();
                *state = 1;
            };
            let work = tokio::spawn(async move { of_work.run(work).await });
            is_locked.await.unwrap();

            let of_client = Arc::clone(&state);
            let client = tokio::spawn(pause.outside(async move { *of_client.lock() }));
            let (begun, has_begun) = oneshot::channel();
            let other = tokio::spawn(async move {
                begun.send(()).unwrap();
                *pause.lock(|limit| state.try_lock_for(limit), || state.lock())
            });
            has_begun.await.unwrap();
            // Only a worker can fire this timer.
            tokio::time::sleep(RECHECK).await;
            finish.send(()).unwrap();
            work.await.unwrap().unwrap();
            [client.await.unwrap(), other.await.unwrap()]
        };
        let (done, seen) = mpsc::channel();
        std::thread::spawn(move || {
            let runtime = threads::builder(1).build().unwrap();
            done.send(runtime.block_on(runtime.spawn(scene)).unwrap())
        });
        assert_eq!(seen.recv_timeout(Duration::from_secs(60)), Ok([1, 1]));
    }
}
