//! Lets many requests wait for a condition that has no change notification, at the cost of one timer.

use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The oldest waiter polls the condition, and wakes all others when it holds.
#[derive(Debug, Default)]
pub(super) struct SharedWait {
    poller: Mutex<()>,
    holds: Notify,
}

impl SharedWait {
    /// Waits until `condition` holds. All callers must pass the same condition. Cancel safe: the next waiter takes over.
    pub(super) async fn until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            // Boxed, because most requests never wait.
            Box::pin(self.wait(&condition)).await;
        }
    }

    async fn wait(&self, condition: impl Fn() -> bool) {
        let poll = async {
            let _poller = self.poller.lock().await;
            while !condition() {
                sleep(POLL_INTERVAL).await;
            }
            self.holds.notify_waiters();
        };
        tokio::select! {
            biased;
            () = self.holds.notified() => {}
            () = poll => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_waiter_polls_and_another_takes_over_when_it_is_cancelled() {
        let (wait, holds, checks) = (SharedWait::default(), Cell::new(false), Cell::new(0));
        let condition = || {
            checks.set(checks.get() + 1);
            holds.get()
        };
        let until = |intervals: u32| timeout(POLL_INTERVAL * intervals, wait.until(condition));
        let change = async {
            sleep(POLL_INTERVAL * 100).await;
            holds.set(true);
        };
        let others = join_all([1_000; 20].map(until));
        let (first, others, ()) = tokio::join!(until(10), others, change);
        assert!(first.is_err());
        assert!(others.iter().all(Result::is_ok));
        // A timer for each waiter would take 2,000.
        assert!(checks.get() < 200, "{} checks", checks.get());
    }
}
