//! One HTTP request, with or without TLS, for callers that block.
//!
//! The request runs on a thread of its own, because some callers are themselves inside an async runtime.

use std::io::{self, BufRead, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response};
use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use quorate_server::system::network::Stream;
use quorate_server::system::network::tls::{ClientConfig, ServerName};
use tokio::net::TcpStream;
use tokio::time::timeout;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Pieces of a body that may wait for the caller.
const PIECES_MAX: usize = 4;
/// The kind of every error of a [`Download`], which tells it from an error of the file that it is copied to.
pub(crate) const INTERRUPTED: io::ErrorKind = io::ErrorKind::ConnectionAborted;

/// A server to connect to.
#[derive(Clone)]
pub(crate) struct Endpoint {
    /// Tried in this order.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
}

/// The body of a response. Reading it fails if the response is truncated or stalls.
pub(crate) struct Download {
    pieces: Receiver<io::Result<Bytes>>,
    current: Bytes,
}

impl Endpoint {
    /// `limit` applies to the head of the response, and to each later pause in it.
    pub(crate) fn send(
        &self,
        request: Request<Body>,
        limit: Duration,
    ) -> io::Result<Response<Download>> {
        let runtime = tokio::runtime::Builder::new_current_thread;
        let (endpoint, (head, response)) = (self.clone(), sync_channel(1));
        std::thread::Builder::new().spawn(move || {
            let exchange = endpoint.exchange(request, limit, &head);
            let result = runtime()
                .enable_all()
                .build()
                .and_then(|it| it.block_on(exchange));
            if let Err(error) = result {
                let _ = head.send(Err(error));
            }
        })?;
        response.recv().map_err(io::Error::other)?
    }

    /// Returns an error only if it has not sent the head.
    async fn exchange(
        &self,
        request: Request<Body>,
        limit: Duration,
        head: &SyncSender<io::Result<Response<Download>>>,
    ) -> io::Result<()> {
        let (reader, writer) = self.connect(limit).await?.into_split();
        let io = TokioIo::new(tokio::io::join(reader, writer));
        let (mut sender, connection) = http1::handshake(io).await.map_err(|it| cause(&it))?;
        // Its error is that of the request or of the body.
        tokio::spawn(connection);
        let response = timeout(limit, sender.send_request(request)).await?;
        let (parts, body) = response.map_err(|it| cause(&it))?.into_parts();
        let (queue, pieces) = sync_channel(PIECES_MAX);
        let current = Bytes::new();
        let _ = head.send(Ok(Response::from_parts(
            parts,
            Download { pieces, current },
        )));
        let mut body = Body::new(body).into_data_stream();
        loop {
            let piece = match timeout(limit, body.next()).await {
                Ok(None) => return Ok(()),
                Ok(Some(piece)) => piece.map_err(|it| cause(&it)),
                Err(late) => Err(late.into()),
            };
            let has_failed = piece.is_err();
            if queue.send(piece).is_err() || has_failed {
                return Ok(());
            }
        }
    }

    async fn connect(&self, limit: Duration) -> io::Result<Stream> {
        let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in &self.addresses {
            let attempt = timeout(CONNECT_LIMIT, TcpStream::connect(address)).await;
            connected = attempt.unwrap_or_else(|late| Err(late.into()));
            if connected.is_ok() {
                break;
            }
        }
        let stream = Stream::Tcp(connected?);
        match self.tls.clone() {
            Some((config, name)) => timeout(limit, stream.connect_tls(config, name)).await?,
            None => Ok(stream),
        }
    }
}

/// Returns the innermost error, because hyper's own messages omit it.
fn cause(error: &(dyn std::error::Error + 'static)) -> io::Error {
    match (error.downcast_ref::<io::Error>(), error.source()) {
        (Some(error), _) => io::Error::new(error.kind(), error.to_string()),
        (None, Some(source)) => cause(source),
        (None, None) => io::Error::other(error.to_string()),
    }
}

impl BufRead for Download {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.current.is_empty() {
            match self.pieces.recv() {
                Ok(piece) => self.current = piece.map_err(|it| io::Error::new(INTERRUPTED, it))?,
                Err(_) => break,
            }
        }
        Ok(&self.current)
    }

    fn consume(&mut self, bytes: usize) {
        self.current.advance(bytes);
    }
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(into)?;
        self.consume(bytes);
        Ok(bytes)
    }
}
