//! An HTTP server with resource limits.
//!
//! The router produces the responses. This module keeps one client from starving the others: it
//! limits the number of connections, and times out clients that are slow to send request headers or
//! to read a response. At the connection limit the oldest connection is evicted, so that a probe
//! always gets through.

use std::collections::VecDeque;
use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::system::excess::{FIXED, Limit, log_failed_accept};
use crate::system::log_limit::LogLimit;
use crate::system::network::tls::{TlsSocket, is_refusal};
use crate::system::network::{Listener, Stream, SystemNetwork, listen_at};
use crate::system::tasks::on_this_host;

/// Well above what probes, scrapers and operators need.
const CONNECTIONS_MAX: usize = 128;
/// Size limit for a request's line and headers: far more than our clients send, yet little memory
/// at `CONNECTIONS_MAX` connections.
const HEAD_BYTES_MAX: usize = 32 * 1024;
/// How long in-flight responses may take to finish at shutdown.
const STOP_PATIENCE: Duration = Duration::from_secs(1);
/// How long accepting pauses when the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

static CONNECTIONS: Limit = Limit::new(
    "too many connections",
    "on the admin or metrics port",
    FIXED,
);
static HEAD: Limit = Limit::new(
    "the request to the admin or metrics port has too many or too large headers",
    "bytes",
    FIXED,
);
/// The listen backlog.
const BACKLOG: u32 = 128;
/// How often to retry a port that another program is using.
pub(super) const BIND_INTERVAL: Duration = Duration::from_secs(1);

/// The sender of a request. Handlers find it in the request's extensions.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The connection's remote address. Forwarding headers are ignored.
    pub address: SocketAddr,
    transfers: Arc<AtomicUsize>,
    /// Set if the port accepts TLS.
    tls: Option<Arc<TlsSocket>>,
}

// The released type has these traits, which the socket's mutex lacks. A `Peer` only reads the result of the handshake.
impl std::panic::UnwindSafe for Peer {}
impl std::panic::RefUnwindSafe for Peer {}

/// A guard that protects a connection from eviction during a long transfer.
#[derive(Debug)]
pub struct Transfer(Arc<AtomicUsize>);

impl Peer {
    /// Returns true if the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_encrypted())
    }

    /// Returns true if the client has presented a trusted certificate.
    pub(crate) fn has_certificate(&self) -> bool {
        let tls = self.tls.as_ref();
        tls.is_some_and(|tls| tls.peer_certificate().is_some())
    }

    /// Protects the connection from eviction until the returned guard is dropped.
    pub fn begin_transfer(&self) -> Transfer {
        self.transfers.fetch_add(1, Relaxed);
        Transfer(Arc::clone(&self.transfers))
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// The accept loop's handle to an open connection.
struct Open {
    cut: CancellationToken,
    transfers: Weak<AtomicUsize>,
}

impl Open {
    fn makes_room(&self) -> bool {
        self.transfers
            .upgrade()
            .is_none_or(|transfers| transfers.load(Relaxed) == 0)
    }
}

/// Binds the port called `name`, and retries until it is free. The first failure is logged with `advice`.
pub(super) async fn listen(address: SocketAddr, name: &str, advice: &str) -> Listener {
    let mut is_logged = false;
    loop {
        match listen_at(&SystemNetwork, address, BACKLOG) {
            Ok(listener) => return listener,
            Err(error) if !is_logged => {
                tracing::warn!(%address, "cannot bind the {name} port ({error}), retrying; clients are unaffected; {advice}");
                is_logged = true;
            }
            Err(_) => {}
        }
        sleep(BIND_INTERVAL).await;
    }
}

/// Serves requests until `stop` is cancelled. `idle` is the timeout for a client that sends no
/// request or does not read its response.
pub async fn serve(listener: Listener, router: Router, idle: Duration, stop: CancellationToken) {
    serve_with(listener, router, idle, |stream| stream, stop).await;
}

/// Like [`serve`], and passes each new connection through `secure`, which may add TLS.
pub(crate) async fn serve_with(
    listener: Listener,
    router: Router,
    idle: Duration,
    secure: impl Fn(Stream) -> Stream,
    stop: CancellationToken,
) {
    let connections = TaskTracker::new();
    let refusals = Arc::new(LogLimit::default());
    let mut open: VecDeque<Open> = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => break,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                log_failed_accept("admin or metrics", &error);
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        open.retain(|connection| connection.transfers.strong_count() > 0);
        if open.len() >= CONNECTIONS_MAX {
            CONNECTIONS
                .exceeded(open.len() + 1, CONNECTIONS_MAX)
                .log(address.ip());
            match open.iter().position(Open::makes_room) {
                Some(oldest) => {
                    if let Some(oldest) = open.remove(oldest) {
                        oldest.cut.cancel();
                    }
                }
                None => continue,
            }
        }
        let stream = secure(stream);
        let peer = Peer {
            address,
            transfers: Arc::default(),
            tls: match &stream {
                Stream::Tls(socket) => Some(Arc::clone(socket)),
                _ => None,
            },
        };
        let cut = CancellationToken::new();
        open.push_back(Open {
            cut: cut.clone(),
            transfers: Arc::downgrade(&peer.transfers),
        });
        let (router, stop, refusals) = (router.clone(), stop.clone(), Arc::clone(&refusals));
        connections.spawn(on_this_host(async move {
            tokio::select! {
                () = converse(stream, peer, router, idle, &refusals, stop) => {}
                () = cut.cancelled() => {}
            }
        }));
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

async fn converse(
    stream: Stream,
    peer: Peer,
    router: Router,
    idle: Duration,
    refusals: &LogLimit,
    stop: CancellationToken,
) {
    let (reader, writer) = stream.into_split();
    let io = TokioIo::new(Impatient {
        io: tokio::io::join(reader, writer),
        limit: idle,
        waits: None,
    });
    let address = peer.address;
    let service = TowerToHyperService::new(router.layer(Extension(peer)));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        // Also applies between two requests on a connection.
        .header_read_timeout(idle)
        .max_buf_size(HEAD_BYTES_MAX)
        // `printf 'GET ...' | nc` closes its sending side before it reads the response.
        .half_close(true)
        .serve_connection(io, service);
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            timeout(STOP_PATIENCE, connection).await.unwrap_or(Ok(()))
        }
    };
    let Err(error) = ended else {
        return;
    };
    if error.is_parse_too_large() {
        return HEAD.exceeded(None, HEAD_BYTES_MAX).log(address.ip());
    }
    let cause = error.source().and_then(|it| it.downcast_ref::<io::Error>());
    match cause.filter(|cause| is_refusal(cause)) {
        Some(cause) => {
            if let Some(left_out) = refusals.next() {
                tracing::warn!(peer = %address, left_out, "TLS handshake failed on an HTTP port: {cause}");
            }
        }
        None => tracing::debug!(peer = %address, %error, "HTTP connection closed with an error"),
    }
}

/// A stream whose writes time out if the peer stops reading.
struct Impatient<S> {
    io: S,
    limit: Duration,
    /// The write timeout, set while a write is blocked.
    waits: Option<Pin<Box<Sleep>>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Impatient<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Impatient<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if let Poll::Ready(sent) = Pin::new(&mut this.io).poll_write(context, bytes) {
            this.waits = None;
            return Poll::Ready(sent);
        }
        let limit = this.limit;
        let waits = this.waits.get_or_insert_with(|| Box::pin(sleep(limit)));
        match waits.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
