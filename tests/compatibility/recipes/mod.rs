//! The recipes against Apache ZooKeeper 3.8 and against Quorate: every test runs against both.
//!
//! `QUORATE_INTEROP_SERVERS=3` uses three servers of each. `QUORATE_INTEROP_KILLS=5` kills one of
//! the other Quorate servers five seconds after all serve. `QUORATE_CLIENT_SUBJECT=quorate` or `apache`
//! selects one product.

/// Asserts that a result is the given error variant and meets the optional condition.
macro_rules! assert_refused {
    ($result:expr, $reason:ident) => {
        assert_refused!($result, $reason { .. } if true)
    };
    ($result:expr, $reason:ident $fields:tt if $condition:expr) => {
        match &$result {
            Err(quorate_recipes::Error::$reason $fields) if $condition => {}
            Err(error) => panic!("refused for another reason: {error}"),
            Ok(_) => panic!("it was not refused"),
        }
    };
}

mod barriers;
mod beside;
mod elections;
mod fencing;
mod group;
mod languages;
mod locks;
mod multi_locks;
mod numbers;
mod partitioner;
mod periodic_jobs;
mod persistent_node;
mod processes;
mod queues;
mod rate_limits;
mod read_write_locks;
mod registry;
mod ring;
mod semaphores;
mod shortened_sessions;
mod spans;
mod theirs;
mod two_phase_commit;

use std::time::{Duration, Instant};

use quorate_client::Client;
use quorate_recipes::{Acquire, Error};

async fn soon<T>(what: &str, something: impl IntoFuture<Output = T>) -> T {
    let done = tokio::time::timeout(Duration::from_secs(30), something.into_future()).await;
    done.unwrap_or_else(|_| panic!("{what} takes too long"))
}

/// Waits until `line` returns `count` queued contenders.
async fn in_line<T>(count: usize, line: impl AsyncFn() -> Result<Vec<T>, Error>) {
    let begun = Instant::now();
    while line().await.unwrap().len() != count {
        back_off(begun).await;
    }
}

/// Pauses between two polls of a wait that began at `begun`. A short wait only yields, so that the test's next step races
/// with the recipe. A long one sleeps, so that it does not occupy a CPU until a timer fires.
async fn back_off(begun: Instant) {
    match begun.elapsed() < Duration::from_millis(50) {
        true => tokio::task::yield_now().await,
        false => tokio::time::sleep(Duration::from_millis(5)).await,
    }
}

/// Asserts that `acquire` succeeds, and releases the guard.
async fn is_free(acquire: Acquire) {
    let guard = soon("what is free", acquire).await.unwrap();
    guard.release().await.unwrap();
}

/// Makes a directory in which another recipe keeps its state.
async fn directory_of(recipe: &str, client: &Client, path: &str) {
    let record = format!(r#"{{"recipe":"{recipe}"}}"#);
    client.create(path, record).await.unwrap();
}

/// Waits until a znode has `count` children.
async fn has_children(count: usize, client: &Client, path: &str) {
    loop {
        let ((names, _), changed) = client.children(path).watch().await.unwrap();
        if names.len() == count {
            return;
        }
        changed.changed().await.unwrap();
    }
}
