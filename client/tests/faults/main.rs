//! The client's answers, and its traces on the server, when futures are dropped, servers misbehave
//! or die, and connections break at the worst moment.

mod cancel;
mod hostile;
mod kills;
mod login;
mod outcomes;
#[expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]
mod peer;
mod repeats;

use std::time::Duration;

/// More than anything here takes.
const LIMIT: Duration = Duration::from_secs(20);

async fn within<T>(future: impl IntoFuture<Output = T>) -> T {
    // Thousands of calls take long on a machine with much else to do; what hangs hangs for ever.
    let done = tokio::time::timeout(LIMIT * 3, future.into_future()).await;
    done.expect("the client hangs")
}
