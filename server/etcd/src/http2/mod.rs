//! Serves one HTTP/2 connection, with all of its calls on the connection's task.
//!
//! With a task for each call, threads would contend for the connection's lock, and each response would be written
//! separately. Here the responses that are ready together share one write ([`coalesced`]).
//!
//! This module uses h2 directly, because hyper cannot take a frame from h2 without also reopening the flow control window.
//! A gRPC client sends one small frame per message. h2 keeps about 256 bytes for each unread frame, and by default closes
//! the connection (`too_many_data_frames`) long before the window is full. Here the connection runs in rounds instead: a
//! round reads a limited number of bytes ([`paced`]), and then moves every frame into its call's compact [`inbox`]. A client
//! that respects flow control is therefore slowed down, but never disconnected.

mod coalesced;
mod inbox;
mod paced;
mod rounds;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, SendStream};
use http::{Request, Response, header};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use self::coalesced::Coalesced;
use self::paced::{Pace, Paced};
use self::rounds::Rounds;
use crate::budget::Account;

/// Concurrent calls on one connection. The Go client uses a single connection for everything.
const STREAMS_MAX: u32 = 16_384;
/// Request bytes that a client may send ahead of the server: on one call, and on all calls of a connection.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
const HEADER_LIST_BYTES_MAX: u32 = 16 << 10;
/// A call produces no more of its response while this much of it waits for the socket.
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// A client that is silent for this long is pinged, and has as long again to respond.
const PING: Duration = Duration::from_secs(60);

/// Serves requests with `route` until the connection ends. Once `leave` is cancelled, it accepts no further calls, and ends
/// when those in flight have finished. Unread requests are charged to `account`. A request for which `route` returns `None`
/// is refused as unprocessed.
///
/// # Errors
///
/// [`io::ErrorKind::InvalidData`] if the server closed the connection because the client violated the protocol or a limit.
pub(crate) async fn serve<F: Future<Output = Response<Body>>>(
    io: impl AsyncRead + AsyncWrite + Unpin,
    account: &Arc<Account>,
    route: impl Fn(Request<Body>) -> Option<F>,
    leave: &CancellationToken,
) -> io::Result<()> {
    let pace = Pace::default();
    let socket = Coalesced::new(Paced::new(io, &pace));
    let handshake = builder().handshake::<_, Bytes>(&socket);
    let mut connection = handshake.await.map_err(io_error)?;
    let mut unresponsive = pin!(until_unresponsive(connection.ping_pong(), &pace));
    let (mut leaving, mut has_left) = (pin!(leave.cancelled()), false);
    // Two sets, because a set stops early when its futures yield, and every inbox must be filled in every round.
    let (mut fillers, mut calls) = (FuturesUnordered::new(), FuturesUnordered::new());
    let mut round = |context: &mut Context<'_>| {
        if !has_left && leaving.as_mut().poll(context).is_ready() {
            has_left = true;
            connection.graceful_shutdown();
        }
        while let Poll::Ready(accepted) = connection.poll_accept(context) {
            let Some((request, mut respond)) = accepted.transpose().map_err(io_error)? else {
                return Poll::Ready(Ok(()));
            };
            let request = request.map(|stream| {
                let (body, filler) = inbox::open(stream, account.force(0), context);
                fillers.extend(filler);
                Body::new(body)
            });
            match route(request) {
                // Boxed, because it would be stored and copied several times on its way to being polled.
                Some(response) => calls.push(respond_with(Box::pin(response), respond)),
                None => respond.send_reset(Reason::REFUSED_STREAM),
            }
        }
        // h2 writes only in `poll_accept`. A full socket wakes the connection when it has capacity again.
        if let Poll::Ready(Err(error)) = socket.poll_send(context) {
            return Poll::Ready(Err(error));
        }
        if unresponsive.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        while let Poll::Ready(Some(())) = fillers.poll_next_unpin(context) {}
        // Whatever the calls send wakes the connection.
        while let Poll::Ready(Some(sent)) = calls.poll_next_unpin(context) {
            if let Err(error) = sent {
                tracing::debug!(%error, "an etcd call ended before its response was sent");
            }
        }
        Poll::Pending
    };
    let rounds = Rounds::new();
    poll_fn(|context| {
        // The rounds of one poll share one read limit.
        pace.reset_limit();
        rounds.poll(context, &mut round)
    })
    .await
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        // A client cancels many calls together when their deadline passes.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        // The size of a round limits the frames that h2 holds. Its own count also includes the frames that it discards for
        // calls that have ended, so a long-lived connection could reach any finite value.
        .data_frame_budget(usize::MAX);
    builder
}

fn io_error(error: h2::Error) -> io::Error {
    match error.is_go_away() && error.is_library() {
        true => io::Error::new(io::ErrorKind::InvalidData, error),
        false => io::Error::other(error),
    }
}

async fn until_unresponsive(pings: Option<PingPong>, pace: &Pace) {
    let Some(mut pings) = pings else {
        return std::future::pending().await;
    };
    loop {
        sleep(PING).await;
        if !pace.take_has_read() {
            if timeout(PING, pings.ping(Ping::opaque())).await.is_err() {
                return;
            }
            pace.take_has_read();
        }
    }
}

/// Sends the response at the pace of the client. The call is dropped as soon as the client cancels it.
async fn respond_with(
    response: impl Future<Output = Response<Body>>,
    mut respond: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let response = unless_reset(response, |context| respond.poll_reset(context)).await?;
    let (mut head, mut body) = response.into_parts();
    let is_empty = body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| !is_empty) {
        head.headers.insert(header::CONTENT_LENGTH, length.into());
    }
    let mut stream = respond.send_response(Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        return Ok(());
    }
    while let Some(frame) = unless_reset(body.frame(), |context| stream.poll_reset(context)).await?
    {
        let frame = frame.map_err(|_| Reason::INTERNAL_ERROR)?;
        match frame.into_data() {
            Ok(data) => {
                // Only with data in hand: an idle call must not hold any of the connection's window.
                stream.reserve_capacity(1);
                poll_fn(|context| poll_capacity(&mut stream, context)).await?;
                stream.send_data(data, body.is_end_stream())?;
                if body.is_end_stream() {
                    return Ok(());
                }
            }
            Err(frame) => return stream.send_trailers(frame.into_trailers().unwrap_or_default()),
        }
    }
    stream.send_data(Bytes::new(), true)
}

async fn unless_reset<T>(
    work: impl Future<Output = T>,
    mut poll_reset: impl FnMut(&mut Context<'_>) -> Poll<Result<Reason, h2::Error>>,
) -> Result<T, h2::Error> {
    let mut work = pin!(work);
    poll_fn(|context| match poll_reset(context)? {
        Poll::Ready(reason) => Poll::Ready(Err(reason.into())),
        Poll::Pending => work.as_mut().poll(context).map(Ok),
    })
    .await
}

fn poll_capacity(
    stream: &mut SendStream<Bytes>,
    context: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    while stream.capacity() == 0 {
        ready!(stream.poll_capacity(context)).ok_or(Reason::CANCEL)??;
    }
    Poll::Ready(Ok(()))
}
