//! Work that takes a core for long: so many at a time, on threads of their own.

use std::io;
use std::sync::Arc;

use quorate_server::tasks;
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
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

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
