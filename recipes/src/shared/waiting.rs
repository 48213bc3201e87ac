//! Waiting for a znode to change, and for a connection to come back.
//!
//! Everything is read again after each wake-up and each lost connection: an event is only a reason
//! to look. Only reads are repeated here.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_client::environment::Randomness;
use quorate_client::{Client, Error as ClientError, Zxid};
use tokio::time::Instant;

use crate::Error;
use crate::shared::retry::Retry;

/// As good as for ever: no clock has room for `Duration::MAX`.
pub(crate) const FAR: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// Repeats a read until a server answers, for as long as the session lives, and in the next session
/// if the client begins one.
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

/// Does what is not to wait for a server: drops it, and fails, as soon as there is no connection.
pub(crate) async fn while_connected<T>(
    client: &Client,
    path: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let lost = async {
        let mut states = client.states();
        loop {
            // The error of a request says why.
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

/// Whether a znode is gone, after a delete without an answer. One that was created there since is another's.
pub(crate) async fn is_gone(
    client: &Client,
    path: &str,
    created: Zxid,
) -> Result<bool, ClientError> {
    // The server may be behind the one that was lost.
    read(client, || client.sync(path)).await?;
    let left = read(client, || client.exists(path)).await?;
    Ok(left.is_none_or(|left| left.czxid != created))
}

/// Pauses between attempts that lost to other clients, so that they do not collide again.
#[derive(Debug)]
pub(crate) struct Backoff {
    randomness: Randomness,
    next: Duration,
}

impl Backoff {
    /// The first pause, and the longest. Each is shortened by up to a half at random.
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

/// A limit on the time of an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    began: Instant,
    limit: Option<Duration>,
}

impl Deadline {
    /// From now on; `None` for ever.
    pub(crate) fn new(limit: Option<Duration>) -> Self {
        let began = Instant::now();
        Self { began, limit }
    }

    /// Drops what has not ended by then.
    pub(crate) async fn bound<T>(
        self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let Some(waited) = self.limit else {
            return work.await;
        };
        // A limit that no clock can hold is none.
        let Some(end) = self.began.checked_add(waited) else {
            return work.await;
        };
        match tokio::time::timeout_at(end, work).await {
            Ok(result) => result,
            Err(_) => Err(Error::TimedOut { waited }),
        }
    }
}

/// Waits for the first of several futures; for ever if there is none.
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
