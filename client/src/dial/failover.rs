//! Finds a replacement for a server that has fallen silent.
//!
//! Silence alone does not justify a move: all servers may be paused or slow, an election may be in progress, or a large
//! request may fill a thin link. A move would then only fail the requests in flight. So the client sends `srvr` to every
//! listed server on a new connection, and moves only if another one is serving while the current one is not.
//! A single address may be a balancer, so it is probed for another server. [`silence`](super::silence) decides when.

use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep};

use super::silence::{Answers, Decision, Link};
use super::{DialError, Dialer, Progress, send};
use crate::connect_string::Host;

/// A response to `srvr` has about 300 bytes.
const RESPONSE_BYTES_MAX: u64 = 4096;
/// The probes of a round if there is only one address. A balancer may send any of them to the silent server.
/// A round after an odd number of moves has one more, so that a round robin cannot return the client there twice in a row.
const BALANCED_PROBES: usize = 3;

/// The index of a host, and one of its addresses.
type Server = (usize, SocketAddr);

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probed {
    Serving,
    /// The server is serving, and no peer would respond sooner: it has none, or the whole ensemble commits slowly.
    NoBetterPeer,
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
        } else if text.contains("Mode: standalone") || text.contains("Writes: slow") {
            Self::NoBetterPeer
        } else {
            Self::Serving
        }
    }
}

impl Dialer {
    /// Returns the index of a host that should replace the server that was dialled last, and makes the next attempt begin with
    /// the address that has answered. The connection has been in the state `link` `since` then. Resolves only while `is_needed`.
    ///
    /// The caller drops this future as soon as an established connection receives anything.
    pub(crate) async fn replacement(
        &self,
        link: Link,
        since: Instant,
        timeout: Duration,
        is_needed: impl Fn() -> bool,
    ) -> usize {
        let observe = |at, link, answers| self.silence.lock().observe(at, timeout, link, answers);
        observe(since, Link::Active, Answers::None);
        let answers = Mutex::new(Answers::None);
        let mut round: Pin<Box<dyn Future<Output = ()> + Send + '_>> = Box::pin(pending());
        let mut steps = self.steps.load(Relaxed);
        loop {
            tokio::select! {
                biased;
                () = &mut round => round = Box::pin(pending()),
                () = sleep((timeout / 100).max(Duration::from_millis(1))) => {}
            }
            let before = std::mem::replace(&mut steps, self.steps.load(Relaxed));
            let current = self.dialled.lock().clone();
            let Some(current) = current.filter(|_| steps == before && is_needed()) else {
                observe(Instant::now(), Link::Active, Answers::None);
                continue;
            };
            let found = *answers.lock();
            match observe(Instant::now(), link, found) {
                Decision::Wait => {}
                Decision::Probe => {
                    *answers.lock() = Answers::None;
                    round = Box::pin(self.probe_all(current, timeout / 32, &answers));
                }
                Decision::Move((host, address)) => {
                    *self.preferred.lock() = Some(address);
                    return host;
                }
            }
        }
    }

    /// Records that a server has answered every heartbeat, which ends the back-off between moves.
    pub(crate) fn on_confirmed(&self) {
        self.silence.lock().on_confirmed();
    }

    /// Runs one round of probes, and keeps `answers` up to date. A server that is down is probed again after `pause`.
    async fn probe_all(
        &self,
        (host, address): (Host, SocketAddr),
        pause: Duration,
        answers: &Mutex<Answers<Server>>,
    ) {
        let host = &host;
        if self.is_only_address(host, address).await {
            let count = BALANCED_PROBES + usize::from(self.silence.lock().has_odd_moves());
            let probes = (0..count).map(|_| self.until_serving(host, address, pause));
            let found = match first(probes).await {
                Probed::NoBetterPeer => Answers::Current,
                _ => Answers::Other((0, address)),
            };
            *answers.lock() = found;
            return;
        }
        let current_responds = async {
            while self.probe_serving(host, address).await == Probed::Down {
                sleep(pause).await;
            }
        };
        let other_serves = async {
            let hosts = self.hosts.iter().enumerate();
            let probes = hosts.map(|(index, host)| async move {
                (index, self.serving_address(host, address, pause).await)
            });
            let found = first(probes).await;
            *answers.lock() = Answers::Other(found);
            pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = current_responds => *answers.lock() = Answers::Current,
            () = other_serves => {}
        }
    }

    async fn is_only_address(&self, host: &Host, address: SocketAddr) -> bool {
        if self.hosts.len() > 1 {
            return false;
        }
        let resolved = self.names.resolve(host, self.connector.as_ref(), true);
        resolved.await.is_ok_and(|it| it.addresses == [address])
    }

    async fn until_serving(&self, host: &Host, address: SocketAddr, pause: Duration) -> Probed {
        loop {
            match self.probe_serving(host, address).await {
                Probed::Down | Probed::Closed => sleep(pause).await,
                serving => return serving,
            }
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
            self.until_serving(host, address, pause).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_a_slow_ensemble_is_no_reason_to_move() {
        let of = |end: &str| Probed::of(format!("Mode: follower\nNode count: 5\n{end}").as_bytes());
        let ends = ["", "Writes: slow\n", "Leader: unknown\nWrites: slow\n"];
        assert_eq!(
            ends.map(of),
            [Probed::Serving, Probed::NoBetterPeer, Probed::Down]
        );
    }
}
