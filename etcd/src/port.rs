//! The one port for gRPC, the gateway and the pages, with or without TLS.
//!
//! It is taken before the server reads its data. Whoever connects while no server runs, or while that sends its
//! clients to others, is disconnected at once, and tries the next.

use std::convert::Infallible;
use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use http::{Request, Response, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_server::clients::socket;
use quorate_server::config::Config;
use quorate_server::network::tls::PlainClients;
use quorate_server::network::{Listener, Network, ReadHalf, Stream};
use quorate_server::services::Services;
use quorate_server::system::log_limit::LogLimit;
use quorate_server::tasks::{self, on_this_host};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;

use crate::authority::{AnyAuthority, PREFACE};
use crate::call::{Api, Peer};
use crate::{gateway, grpc, http2, pages};

/// How long a connection with HTTP/1.1 may be without a request.
const IDLE: Duration = Duration::from_secs(300);
/// How long answers may take to leave when a connection is to end.
const STOP_PATIENCE: Duration = Duration::from_secs(1);
/// How often it is looked whether clients are to go elsewhere, and how long accepting pauses after a failure.
const LOOK: Duration = Duration::from_millis(200);

/// Dropping this closes the port.
#[derive(Debug)]
pub struct EtcdPort {
    server: watch::Sender<Option<Arc<Services>>>,
    task: Option<JoinHandle<()>>,
}

impl EtcdPort {
    /// Takes the port, if the configuration has one.
    ///
    /// # Errors
    ///
    /// The address, and why it cannot be had.
    pub fn open(network: &dyn Network, config: &Config) -> Result<Self, (SocketAddr, io::Error)> {
        let (server, servers) = watch::channel(None);
        let listen = |address| {
            let listener = socket::listen(network, config, address);
            let bound = listener.and_then(|listener| Ok((listener.local_addr()?, listener)));
            let (address, listener) = bound.map_err(|error| (address, error))?;
            tracing::info!(%address, "serving the etcd API");
            Ok(tasks::spawn(serve(listener, address.port(), servers)))
        };
        let task = config.etcd.address.map(listen).transpose()?;
        Ok(Self { server, task })
    }

    /// This server answers from now on, or none.
    pub fn serves(&self, server: Option<&Arc<Services>>) {
        self.server.send_replace(server.cloned());
    }

    /// Closes the port, and tells clients to go elsewhere. Calls under way get a moment to end.
    pub async fn close(self) {
        drop(self.server);
        if let Some(task) = self.task
            && task.await.is_err()
        {
            tracing::warn!("the etcd listener did not shut down cleanly");
        }
    }
}

async fn serve(listener: Listener, port: u16, mut servers: watch::Receiver<Option<Arc<Services>>>) {
    let connections = TaskTracker::new();
    loop {
        let server = servers.borrow_and_update().clone();
        let serving = async {
            let Some(server) = server else {
                loop {
                    accept(&listener).await;
                }
            };
            let api = Arc::new(Api::new(server));
            tokio::join!(
                admit(&listener, &api, &connections),
                api.server.open_kv(port),
                api.watches.follow(),
                api.watch_leader(),
            );
        };
        tokio::select! {
            () = serving => {}
            changed = servers.changed() => if changed.is_err() {
                break;
            },
        }
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

async fn accept(listener: &Listener) -> (Stream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::debug!(%error, "cannot accept a connection on the etcd port"),
        }
        sleep(LOOK).await;
    }
}

/// Serves connections until it is dropped, which tells them to end.
async fn admit(listener: &Listener, api: &Arc<Api>, connections: &TaskTracker) {
    let server = &api.server;
    let sends_away = || {
        server.sends_clients_away().is_some()
            || server.consensus.members().out_of_service().is_some()
    };
    let refusals = Arc::new(LogLimit::default());
    let mut leave = CancellationToken::new();
    let mut _guard = leave.clone().drop_guard();
    let mut looks = interval(LOOK);
    loop {
        let (stream, address) = tokio::select! {
            accepted = accept(listener) => accepted,
            _ = looks.tick() => {
                if sends_away() {
                    leave = CancellationToken::new();
                    _guard = leave.clone().drop_guard();
                }
                continue;
            }
        };
        if sends_away() {
            continue;
        }
        let Some(slot) = server.connections.take(address) else {
            continue;
        };
        let (api, leave, refusals) = (Arc::clone(api), leave.child_token(), Arc::clone(&refusals));
        connections.spawn(on_this_host(async move {
            let _slot = slot;
            match converse(stream, address, api, leave).await {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    if let Some(left_out) = refusals.next() {
                        tracing::info!(peer = %address, %error, left_out, "rejected a client on the etcd port");
                    }
                }
                Err(error) => tracing::debug!(peer = %address, %error, "etcd client connection closed"),
                Ok(()) => {}
            }
        }));
    }
}

async fn converse(
    mut stream: Stream,
    address: SocketAddr,
    api: Arc<Api>,
    leave: CancellationToken,
) -> io::Result<()> {
    let server = &api.server;
    stream.prepare_for_client()?;
    if let (true, Some(credentials)) = (server.config.etcd.tls, &server.tls.clients) {
        let mut tls = Arc::unwrap_or_clone(credentials.acceptor());
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        stream = stream.with_tls(Arc::new(tls), PlainClients::Refused);
    }
    let (mut reader, writer) = stream.into_split();
    let patience = Duration::from_millis(server.config.client_handshake_timeout_ms.into());
    let first = tokio::select! {
        first = timeout(patience, first_words(&mut reader)) => first??,
        () = leave.cancelled() => return Ok(()),
    };
    let certificate = reader.peer_certificate();
    let peer = Arc::new(Peer {
        account: api.budget.account(),
        watch_account: api.budget.lasting_account(),
        api,
        address: address.ip(),
        name: certificate.and_then(|shown| quorate_certificates::common_name_of(&shown)),
        leave: leave.clone(),
    });
    let is_http2 = first.starts_with(PREFACE);
    let reader = AnyAuthority::new(Cursor::new(first).chain(reader), is_http2);
    let io = tokio::io::join(reader, writer);
    let serving = async {
        match is_http2 {
            true => {
                http2::serve(
                    io,
                    &peer.account,
                    |request| route(Arc::clone(&peer), request),
                    &leave,
                )
                .await
            }
            false => serve_http1(io, &peer).await,
        }
    };
    let overdue = async {
        leave.cancelled().await;
        sleep(STOP_PATIENCE).await;
    };
    tokio::select! {
        ended = serving => ended,
        () = overdue => Ok(()),
    }
}

/// Enough to tell which HTTP a client speaks. The TLS handshake is over by then.
async fn first_words(reader: &mut ReadHalf) -> io::Result<BytesMut> {
    let mut first = BytesMut::new();
    while first.len() < PREFACE.len() && PREFACE.starts_with(&first) {
        if reader.receive(&mut first, PREFACE.len()).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(first)
}

async fn serve_http1(io: impl AsyncRead + AsyncWrite + Unpin, peer: &Arc<Peer>) -> io::Result<()> {
    let service = service_fn(|request: Request<Incoming>| {
        let response = route(Arc::clone(peer), request.map(Body::new));
        async { Ok::<_, Infallible>(response.await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = peer.leave.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    ended.map_err(io::Error::other)
}

async fn route(peer: Arc<Peer>, request: Request<Body>) -> Response<Body> {
    let kind = request.headers().get(header::CONTENT_TYPE);
    let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    match gateway::call_of(request.uri().path()) {
        _ if is_grpc => grpc::answer(peer, request).await,
        Some(_) => Box::pin(gateway::answer(peer, request)).await,
        None => Box::pin(pages::answer(&peer.api, request.uri())).await,
    }
}
