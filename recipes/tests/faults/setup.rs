//! What scenes begin with, and how they wait.

use std::time::{Duration, Instant};

use quorate_client::{Client, OnExpiry};
use quorate_testing::{Server, TestServer};

/// More than a test waits for anything, on a machine with much else to do.
pub(crate) const SOON: Duration = Duration::from_secs(60);

/// A server, and a client of it.
pub(crate) async fn start() -> (TestServer, Client) {
    let server = TestServer::start().await.unwrap();
    let client = connect(&server).await;
    (server, client)
}

pub(crate) async fn connect(server: &Server) -> Client {
    Client::connect(&server.connect_string()).await.unwrap()
}

/// A client that goes on in another session when one has ended.
pub(crate) async fn connect_for_good(server: &Server) -> Client {
    let builder = Client::builder(&server.connect_string());
    let client = builder.on_expiry(OnExpiry::NewSession).connect().await;
    client.unwrap()
}

/// A client whose sessions are so long.
pub(crate) async fn connect_for(server: &Server, timeout: Duration) -> Client {
    let builder = Client::builder(&server.connect_string());
    builder.session_timeout(timeout).connect().await.unwrap()
}

pub(crate) async fn soon<T>(what: &str, something: impl IntoFuture<Output = T>) -> T {
    tokio::time::timeout(SOON, something.into_future())
        .await
        .unwrap_or_else(|_| panic!("{what} takes too long"))
}

/// A test that hangs fails.
pub(crate) async fn within(test: impl Future<Output = ()>) {
    let done = tokio::time::timeout(SOON * 2, test).await;
    done.expect("it goes on for too long");
}

/// Waits until it is so.
pub(crate) async fn until(what: &str, is_so: impl AsyncFn() -> bool) {
    let wait = async {
        let begun = Instant::now();
        while !is_so().await {
            back_off(begun).await;
        }
    };
    soon(what, wait).await;
}

/// Pauses between two polls of a wait that began at `begun`. A short wait only yields, so that the test's next step races
/// with the recipe. A long one sleeps, so that it does not occupy a CPU until a timer fires.
async fn back_off(begun: Instant) {
    match begun.elapsed() < Duration::from_millis(50) {
        true => tokio::task::yield_now().await,
        false => tokio::time::sleep(Duration::from_millis(5)).await,
    }
}

/// The names of a znode's children, as the ensemble has them, with one name for each contender.
pub(crate) async fn names(client: &Client, path: &str) -> Vec<String> {
    client.sync(path).await.unwrap();
    without_companions(&client.children(path).await.unwrap().0)
}

/// Leaves out the companions of contenders. A companion whose contender has gone stays, so that a test sees the leak.
pub(crate) fn without_companions(names: &[String]) -> Vec<String> {
    let is_paired = |name: &String| {
        let mark = name.split_once("kazoo-__").map(|(mark, _)| mark);
        mark.is_some_and(|mark| names.iter().any(|it| it != name && it.starts_with(mark)))
    };
    names.iter().filter(|it| !is_paired(it)).cloned().collect()
}
