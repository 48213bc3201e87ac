//! Gateway calls over a WebSocket, which lets a client send requests on a stream while it reads the responses.
//!
//! Each message carries one JSON request or response. The server closes the WebSocket when the call ends.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::{Sink, SinkExt as _, StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::CapacityError;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tonic::Status;
use tonic::body::Body;

use crate::budget::Charge;
use crate::call::{Call, Messages, Method, Peer};
use crate::limits;
use crate::outgoing::{self, Framing, Outgoing};
use crate::wire::Format;
use crate::{cors, gateway};

/// RFC 6455, 1.3.
const ACCEPT_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const READ_BUFFER_BYTES: usize = 4 << 10;
/// How long the client has to confirm that the WebSocket is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A call whose connection is about to become a WebSocket.
pub(crate) struct Upgrade {
    connection: OnUpgrade,
    call: Call,
    method: &'static Method,
    /// The library buffers a whole message where the budget cannot see it, so the largest one is charged in advance.
    charge: Charge,
}

pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    let protocol = headers.get(header::UPGRADE);
    protocol.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Checks a handshake. Returns its response, and the call to serve once that is sent.
pub(crate) fn accept(
    peer: Arc<Peer>,
    request: &mut Request<Body>,
) -> Result<(Response<Body>, Upgrade), Status> {
    let method = gateway::method_of(request.uri().path())?;
    let headers = request.headers_mut();
    if !cors::may_open_websocket(&peer.api.options().cors_origins, headers) {
        return Err(Status::permission_denied(
            "quorate: pages of this origin may not open WebSockets: add it to etcd.corsOrigins",
        ));
    }
    let is_supported = headers
        .get(header::SEC_WEBSOCKET_VERSION)
        .is_some_and(|it| it == "13");
    let key = headers
        .get(header::SEC_WEBSOCKET_KEY)
        .filter(|_| is_supported);
    let key = key
        .ok_or_else(|| Status::invalid_argument("expected a WebSocket handshake of version 13"))?;
    let accept = digest(
        &SHA1_FOR_LEGACY_USE_ONLY,
        &[key.as_bytes(), ACCEPT_SUFFIX].concat(),
    );
    let mut response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, BASE64_STANDARD.encode(accept));
    if let Some(token) = token_in_subprotocols(headers) {
        headers.insert(header::AUTHORIZATION, token);
        response = response.header(header::SEC_WEBSOCKET_PROTOCOL, "Bearer");
    }
    let response = response.body(Body::empty());
    let response = response.map_err(|error| Status::internal(error.to_string()))?;
    let call = Call::new(peer, method, Format::Json, headers)?;
    let upgrade = Upgrade {
        charge: call.charge(message_bytes_max(&call, method))?,
        connection: hyper::upgrade::on(request),
        call,
        method,
    };
    Ok((response, upgrade))
}

/// Browsers cannot set headers on a WebSocket, so they send the subprotocols `Bearer, TOKEN`.
fn token_in_subprotocols(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    protocols.strip_prefix("Bearer,")?.trim().parse().ok()
}

/// The requests of streams name keys and leases, but carry no values.
fn message_bytes_max(call: &Call, method: &Method) -> usize {
    call.authorized_bytes(match method.streams() {
        true => 16 << 10,
        false => gateway::json_bytes_max(call),
    })
}

impl Upgrade {
    /// Serves the call until it ends or the client disconnects.
    pub(crate) async fn serve(self) -> io::Result<()> {
        let (call, method) = (self.call, self.method);
        let io = TokioIo::new(self.connection.await.map_err(io::Error::other)?);
        let bytes_max = Some(self.charge.bytes());
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .write_buffer_size(0)
            .max_write_buffer_size(outgoing::BUFFERED_BYTES_MAX)
            .max_message_size(bytes_max)
            .max_frame_size(bytes_max);
        let socket = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await;
        let (mut sink, mut messages) = socket.split();
        let (sender, mut received) = mpsc::channel(1);
        // It reads on when the call takes no more requests, to answer pings and to notice the end of the connection.
        let mut receiving = std::pin::pin!(async move {
            while let Some(message) = messages.next().await.transpose()? {
                if message.is_text() || message.is_binary() {
                    sender.send(Ok(message.into_data())).await.ok();
                }
            }
            Ok(())
        });
        let requests = stream::poll_fn(move |context| received.poll_recv(context));
        let requests = requests.take(if method.streams() { usize::MAX } else { 1 });
        let (leave, address) = (call.peer.leave.clone(), call.peer.address);
        let failed = |error: Error| {
            if let Error::Capacity(CapacityError::MessageTooLong { size, max_size }) = error {
                limits::WEBSOCKET_MESSAGE
                    .exceeded(size, max_size)
                    .log(address);
            }
            io::Error::other(error)
        };
        let ended = tokio::select! {
            received = &mut receiving => return received.map_err(failed),
            sent = respond(call, method, requests.boxed(), &mut sink) => sent,
            () = leave.cancelled(), if !method.streams() => Ok(()),
        };
        ended.map_err(io::Error::other)?;
        sink.close().await.map_err(io::Error::other)?;
        tokio::time::timeout(CLOSE_TIMEOUT, receiving).await.ok();
        Ok(())
    }
}

async fn respond(
    call: Call,
    method: &'static Method,
    requests: Messages,
    sink: &mut (impl Sink<Message, Error = Error> + Unpin),
) -> Result<(), Error> {
    let responses = method.answer(call.clone(), requests).await;
    let mut responses = responses.unwrap_or_else(|status| stream::iter([Err(status)]).boxed());
    while let Some(response) = responses.next().await {
        let error = match response {
            Ok(response) => {
                send(&call, method, response, sink).await?;
                continue;
            }
            Err(status) if method.streams() => gateway::error_line(&status),
            Err(status) => gateway::error_object(&status).into(),
        };
        return sink.send(frame(&error, Data::Text, true)).await;
    }
    Ok(())
}

/// Sends a response as one message, with a frame for each piece.
async fn send(
    call: &Call,
    method: &Method,
    response: Outgoing,
    sink: &mut (impl Sink<Message, Error = Error> + Unpin),
) -> Result<(), Error> {
    let framing = if method.streams() {
        Framing::JsonLines
    } else {
        Framing::None
    };
    let account = Arc::clone(&call.peer.account);
    let mut pieces = outgoing::pieces(stream::iter([Ok(response)]).boxed(), framing, account);
    let (mut next, mut kind) = (pieces.next().await, Data::Text);
    while let Some(Ok(piece)) = next {
        next = pieces.next().await;
        sink.send(frame(&piece, kind, next.is_none())).await?;
        kind = Data::Continue;
    }
    Ok(())
}

/// The last frame of a message loses its line break.
fn frame(piece: &Bytes, kind: Data, is_last: bool) -> Message {
    let text = piece.strip_suffix(b"\n").filter(|_| is_last);
    let payload = piece.slice(..text.map_or(piece.len(), <[u8]>::len));
    Message::Frame(Frame::message(payload, OpCode::Data(kind), is_last))
}
