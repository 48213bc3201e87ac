//! Finds a replacement for a server that has fallen silent.
//!
//! Silence alone does not justify a move: all servers may be paused or slow, an election may be in progress, or a large
//! request may fill a thin link. A move would then only fail the requests in flight. So the client sends `srvr` to every
//! listed server on a new connection, and moves only if another one is serving while the current one is not.

use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{DialError, Dialer, Progress, send};
use crate::connect_string::Host;

/// A response to `srvr` has about 300 bytes.
const RESPONSE_BYTES_MAX: u64 = 4096;

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probed {
    Serving,
    /// The server refuses connections, or has no quorum.
    Down,
    /// The server has closed the connection, as it does at its connection limit. That proves nothing either way.
    Closed,
}

impl Probed {
    fn of(response: &[u8]) -> Self {
        let text = String::from_utf8_lossy(response);
        let signs = [
            "not currently serving",
            "Mode: read-only",
            "Leader: unknown",
        ];
        if signs.iter().any(|sign| text.contains(sign)) {
            Self::Down
        } else if text.is_empty() {
            Self::Closed
        } else {
            Self::Serving
        }
    }
}

impl Dialer {
    /// Returns the index of a host that should replace the server that was dialled last, and makes the next attempt begin with
    /// the address that has answered. Resolves no earlier than `wait` after `since`, and only while `is_needed`.
    ///
    /// The caller drops this future as soon as the current server sends anything.
    pub(crate) async fn replacement(
        &self,
        since: Instant,
        wait: Duration,
        is_needed: impl Fn() -> bool,
    ) -> usize {
        sleep_until(since + wait / 2).await;
        loop {
            let next_round = Instant::now() + wait / 2;
            let current = self.dialled.lock().clone();
            if let Some(current) = current.filter(|_| is_needed())
                && let Some((host, address)) = Box::pin(self.compare(&current, since, wait)).await
                && self.dialled.lock().as_ref() == Some(&current)
                && is_needed()
            {
                *self.preferred.lock() = Some(address);
                return host;
            }
            sleep_until(next_round).await;
        }
    }

    /// Runs one round of probes.
    async fn compare(
        &self,
        (host, address): &(Host, SocketAddr),
        since: Instant,
        wait: Duration,
    ) -> Option<(usize, SocketAddr)> {
        if self.hosts.len() == 1 {
            let resolved = self
                .names
                .resolve(host, self.connector.as_ref(), true)
                .await;
            resolved.ok()?.addresses.iter().find(|it| *it != address)?;
        }
        let current_responds = async {
            while self.probe_serving(host, *address).await == Probed::Down {
                sleep(wait / 8).await;
            }
        };
        let other_serves = async {
            let hosts = self.hosts.iter().enumerate();
            let probes = hosts.map(|(index, host)| async move {
                (index, self.serving_address(host, *address, wait / 8).await)
            });
            let found = timeout(wait, first(probes)).await.ok()?;
            // Servers that were paused together do not resume at the same instant.
            sleep_until((since + wait).max(Instant::now() + wait / 4)).await;
            Some(found)
        };
        tokio::select! {
            biased;
            () = current_responds => None,
            found = other_serves => found,
        }
    }

    /// Waits until an address of `host` other than `current` is serving.
    async fn serving_address(
        &self,
        host: &Host,
        current: SocketAddr,
        pause: Duration,
    ) -> SocketAddr {
        let Ok(resolved) = self
            .names
            .resolve(host, self.connector.as_ref(), true)
            .await
        else {
            return pending().await;
        };
        let others = resolved.addresses.into_iter().filter(|it| *it != current);
        let probes = others.map(|address| async move {
            while self.probe_serving(host, address).await != Probed::Serving {
                sleep(pause).await;
            }
            address
        });
        first(probes).await
    }

    async fn probe_serving(&self, host: &Host, address: SocketAddr) -> Probed {
        let mut stream = match self.open(host, address, &Progress::default()).await {
            Ok(stream) => stream,
            Err(DialError::Connect { .. }) => return Probed::Down,
            Err(_) => return Probed::Closed,
        };
        let mut response = Vec::new();
        send(&mut stream, b"srvr").await.ok();
        stream
            .take(RESPONSE_BYTES_MAX)
            .read_to_end(&mut response)
            .await
            .ok();
        Probed::of(&response)
    }
}

/// Polls `futures` concurrently, and returns the first output. Never resolves if there is no future.
fn first<F: Future, I: Iterator<Item = F>>(futures: I) -> impl Future<Output = F::Output> {
    let mut futures = Vec::from_iter(futures.map(Box::pin));
    poll_fn(move |context| {
        let mut polls = futures.iter_mut().map(|it| it.as_mut().poll(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
}
