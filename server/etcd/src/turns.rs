//! Work that takes a core for long: so many at a time, on threads of their own.

use std::io;
use std::sync::Arc;

use quorate_server::system::tasks;
use tokio::sync::Semaphore;

#[derive(Debug)]
pub(crate) struct Turns(Arc<Semaphore>);

impl Turns {
    pub(crate) fn new(at_a_time: usize) -> Self {
        Self(Arc::new(Semaphore::new(at_a_time)))
    }

    /// Work that has begun cannot be stopped, so it keeps its turn when this is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let turn = Arc::clone(&self.0).acquire_owned().await;
        let working = tasks::blocking(move || {
            let _turn = turn;
            work()
        });
        working.await
    }

    /// Like [`Self::run`], but first waits for one of the caller's `own` turns, so that one caller cannot fill the queue.
    pub(crate) async fn run_after<T: Send + 'static>(
        &self,
        own: &Self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let turn = Arc::clone(&own.0).acquire_owned().await;
        let working = self.run(move || {
            let _turn = turn;
            work()
        });
        working.await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_caller_with_a_queue_of_work_takes_only_one_shared_turn() {
        let (shared, busy, other) = (Turns::new(2), Turns::new(1), Turns::new(1));
        let (_end, ended) = std::sync::mpsc::channel::<()>();
        assert!(
            shared
                .run_after(&busy, move || ended.recv())
                .now_or_never()
                .is_none()
        );
        let mut queued = Box::pin(shared.run_after(&busy, || ()));
        assert!(queued.as_mut().now_or_never().is_none());
        assert_eq!(shared.0.available_permits(), 1);
        assert_eq!(shared.run_after(&other, || 7).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn work_that_nobody_waits_for_keeps_its_turn_until_it_ends() {
        let turns = Turns::new(1);
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(turns.run(move || ended.recv()).now_or_never().is_none());
        assert_eq!(turns.0.available_permits(), 0);
        drop(end);
        assert_eq!(turns.run(|| 7).await.unwrap(), 7);
    }
}
