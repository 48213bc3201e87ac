//! Waits out the servers' rate limits, for commands that must not stop half done.

use std::sync::Once;
use std::time::{Duration, Instant};

use super::verb::*;

const PAUSE: Duration = Duration::from_millis(250);
/// One request can use up ten seconds of a rate. A request that is rejected for much longer is too large for the limit.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The wait for one request. A request that a limit has rejected was not applied, so it is safe to repeat.
#[derive(Debug, Default)]
pub(super) struct Wait {
    since: Option<Instant>,
}

impl Wait {
    /// Pauses after a rejection. Returns false if it is time to give up.
    pub(super) async fn pause(&mut self) -> bool {
        static SAID: Once = Once::new();
        SAID.call_once(|| {
            say("slowing down, because the servers limit the request rate: see 'quorate limits'");
        });
        tokio::time::sleep(PAUSE).await;
        self.since.get_or_insert_with(Instant::now).elapsed() < WAIT_MAX
    }
}

/// Sends a request until no rate limit rejects it.
pub(super) async fn unthrottled<T, R>(request: impl Fn() -> R) -> Result<T, Error>
where
    R: IntoFuture<Output = Result<T, Error>>,
{
    let mut wait = Wait::default();
    loop {
        match request().await {
            Err(error) if error.is(Reason::Throttled) && wait.pause().await => {}
            result => return result,
        }
    }
}
