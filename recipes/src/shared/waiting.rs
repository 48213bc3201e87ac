//! Helpers that wait for a znode to change or for the client to reconnect.
//!
//! Callers re-read all state after each wake-up and each connection loss; an event is only a hint
//! to read again. Only reads are retried here.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_client::environment::Randomness;
use quorate_client::{Client, Error as ClientError, Zxid};
use tokio::time::Instant;

use crate::Error;
use crate::shared::retry::Retry;

/// An effectively infinite duration. Adding `Duration::MAX` to an instant would overflow.
pub(crate) const FAR: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// Retries a read until a server responds, continuing in a new session if the client starts one.
///
/// Cancel safe.
pub(crate) async fn read<T, F>(
    client: &Client,
    mut read: impl FnMut() -> F,
) -> Result<T, ClientError>
where
    F: IntoFuture<Output = Result<T, ClientError>>,
{
    let mut retry = Retry::new(client);
    loop {
        let session = client.session();
        match read().await {
            Err(error) if error.is_retryable() || error.needs_new_session() => {
                if !retry.wait_after(client, session, &error).await {
                    return Err(error);
                }
            }
            answered => return answered,
        }
    }
}

/// Runs `work`, but drops it and fails as soon as the client is disconnected.
pub(crate) async fn while_connected<T>(
    client: &Client,
    path: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let lost = async {
        let mut states = client.states();
        loop {
            // Send a fail-fast request to get an error that explains the disconnect.
            if !states.current().is_connected()
                && let Err(error) = client.exists(path).fail_fast().await
            {
                return error;
            }
            if states.next().await.is_none() {
                std::future::pending::<()>().await;
            }
        }
    };
    tokio::select! {
        biased;
        done = work => done,
        error = lost => Err(error.into()),
    }
}

/// Returns true if the znode with czxid `created` is gone, after a delete whose response was lost.
/// A znode recreated at the same path does not count.
pub(crate) async fn is_gone(
    client: &Client,
    path: &str,
    created: Zxid,
) -> Result<bool, ClientError> {
    // This server may lag behind the one that received the delete.
    read(client, || client.sync(path)).await?;
    let left = read(client, || client.exists(path)).await?;
    Ok(left.is_none_or(|left| left.czxid != created))
}

/// Jittered backoff after a conflict with other clients, so that the retries do not collide again.
#[derive(Debug)]
pub(crate) struct Backoff {
    randomness: Randomness,
    next: Duration,
}

impl Backoff {
    /// The initial and maximum pauses. Each pause is randomly shortened by up to half.
    const MIN: Duration = Duration::from_millis(1);
    const MAX: Duration = Duration::from_millis(100);

    pub(crate) fn new(client: &Client) -> Self {
        Self {
            randomness: client.randomness().clone(),
            next: Self::MIN,
        }
    }

    pub(crate) async fn wait(&mut self) {
        tokio::time::sleep(self.randomness.shorten(self.next)).await;
        self.next = (self.next * 2).min(Self::MAX);
    }
}

/// An optional time limit for an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    began: Instant,
    limit: Option<Duration>,
}

impl Deadline {
    /// Starts the limit now. `None` means no limit.
    pub(crate) fn new(limit: Option<Duration>) -> Self {
        let began = Instant::now();
        Self { began, limit }
    }

    /// Runs `work`, dropping it with a timeout error at the deadline.
    pub(crate) async fn bound<T>(
        self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let Some(waited) = self.limit else {
            return work.await;
        };
        // A limit that overflows the clock is treated as no limit.
        let Some(end) = self.began.checked_add(waited) else {
            return work.await;
        };
        match tokio::time::timeout_at(end, work).await {
            Ok(result) => result,
            Err(_) => Err(Error::TimedOut { waited }),
        }
    }
}

/// Returns the index and output of the first future to complete. Never resolves if there are none.
pub(crate) async fn first_of<F: Future>(
    futures: impl IntoIterator<Item = F>,
) -> (usize, F::Output) {
    let mut futures: Vec<Pin<Box<F>>> = futures.into_iter().map(Box::pin).collect();
    std::future::poll_fn(|context: &mut Context<'_>| {
        for (at, future) in futures.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready((at, output));
            }
        }
        Poll::Pending
    })
    .await
}
