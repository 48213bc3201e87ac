//! The one port for gRPC, the gateway and the pages, with or without TLS.
//!
//! The port is bound before the server reads its data, and after a moment closes every connection until a server runs. While
//! that server does not [admit](Node::admission) clients, the port disconnects them, because a gRPC balancer avoids only
//! the endpoints that it cannot connect to. Probes and scrapes are still answered then, over HTTP/1.1.
//!
//! A voter without a quorum also serves the calls that etcd's disaster recovery needs: see `Scope::Recovery`.

use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::join_all;
use http::{HeaderMap, Request, Response, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use quorate_server::clients::socket;
use quorate_server::config::Config;
use quorate_server::raft::Role;
use quorate_server::replica::outbox::Disconnect;
use quorate_server::serving::kv_client::KvClient;
use quorate_server::serving::node::Node;
use quorate_server::system::excess::log_failed_accept;
use quorate_server::system::log_limit::LogLimit;
use quorate_server::system::network::tls::PlainClients;
use quorate_server::system::network::unix::Acceptor;
use quorate_server::system::network::{Network, ReadHalf, Stream};
use quorate_server::system::tasks;
use quorate_server::system::tasks::on_this_host;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;

use crate::authority::{AnyAuthority, PREFACE};
use crate::call::{Api, Peer};
use crate::heads::{Buffered, ChargedReader};
use crate::turns::Turns;
use crate::{cors, gateway, grpc, http2, limits, pages, websocket};

/// How long a connection with HTTP/1.1 may be without a request.
const IDLE: Duration = Duration::from_secs(300);
/// The size limit for the line and headers of an HTTP/1.1 request, which is hyper's default.
const HEAD_BYTES_MAX: usize = 408 << 10;
/// How long answers may take to leave when a connection is to end.
const STOP_PATIENCE: Duration = Duration::from_secs(1);
/// How often it is looked whether clients are to go elsewhere, and how long accepting pauses after a failure.
const LOOK: Duration = Duration::from_millis(200);
/// How long connections stay queued while the server starts. Some launchers take an open port for readiness, and a gRPC
/// client whose connection is closed backs off for a second.
const STARTUP_HOLD: Duration = Duration::from_millis(500);

/// Dropping this closes the port.
#[derive(Debug)]
pub struct EtcdPort {
    server: watch::Sender<Option<Arc<Node>>>,
    /// Whether the current server has become ready for writes.
    is_ready: watch::Sender<bool>,
    task: Option<JoinHandle<()>>,
}

impl EtcdPort {
    /// Binds the configured addresses of the etcd API, if there are any.
    ///
    /// # Errors
    ///
    /// The address that cannot be bound, and why. For a Unix socket the address has port 0, and the error names the path.
    pub fn open(network: &dyn Network, config: &Config) -> Result<Self, (SocketAddr, io::Error)> {
        let options = &config.etcd;
        let (server, servers) = watch::channel(None);
        let is_ready = watch::Sender::new(false);
        let Some(address) = config.etcd.address else {
            return Ok(Self {
                server,
                is_ready,
                task: None,
            });
        };
        let bind = |address, tls, scope: Scope| {
            let listener = socket::bind(network, config, address);
            let bound = listener.and_then(|listener| Ok((listener.local_addr()?, listener)));
            let (address, listener) = bound.map_err(|error| (address, error))?;
            Ok(Socket {
                listener: Acceptor::Network(listener),
                name: address.to_string(),
                port: address.port(),
                tls,
                scope,
            })
        };
        let mut sockets = Vec::new();
        if !options.is_without_port {
            sockets.push(bind(address, config.etcd.tls, Scope::Calls)?);
        }
        for (listeners, scope) in [
            (&options.listeners, Scope::Calls),
            (&options.metrics_listeners, Scope::Pages),
        ] {
            for listener in listeners {
                sockets.push(bind(listener.address, listener.tls, scope)?);
            }
        }
        for socket in &options.sockets {
            let path = socket.path.display();
            let listener = Acceptor::unix(&socket.path).map_err(|error| {
                let error = io::Error::new(error.kind(), format!("{path}: {error}"));
                (SocketAddr::new(address.ip(), 0), error)
            })?;
            let scope = match socket.is_for_metrics {
                true => Scope::Pages,
                false => Scope::Calls,
            };
            sockets.push(Socket {
                listener,
                name: path.to_string(),
                port: 0,
                tls: socket.tls,
                scope,
            });
        }
        let task = Some(tasks::spawn(serve(sockets, servers, is_ready.clone())));
        Ok(Self {
            server,
            is_ready,
            task,
        })
    }

    /// This server answers from now on, or none.
    pub fn serves(&self, server: Option<&Arc<Node>>) {
        self.is_ready.send_replace(false);
        self.server.send_replace(server.cloned());
    }

    /// Resolves once a client that connects can write, or immediately without a port. Cancel safe.
    #[doc(hidden)]
    pub async fn ready(&self) {
        if self.task.is_some() {
            // The sender is ours.
            let _ = self.is_ready.subscribe().wait_for(|it| *it).await;
        }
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

/// One of the addresses, and what is served there.
struct Socket {
    listener: Acceptor,
    /// The address or path, for the log.
    name: String,
    port: u16,
    tls: bool,
    scope: Scope,
}

/// The first socket is the one that clients are told of.
async fn serve(
    sockets: Vec<Socket>,
    mut servers: watch::Receiver<Option<Arc<Node>>>,
    is_ready: watch::Sender<bool>,
) {
    let connections = TaskTracker::new();
    loop {
        let server = servers.borrow_and_update().clone();
        let serving = async {
            let Some(server) = server else {
                sleep(STARTUP_HOLD).await;
                let close_all = async |socket: &Socket| {
                    loop {
                        accept(&socket.listener).await;
                    }
                };
                let _: Vec<()> = join_all(sockets.iter().map(close_all)).await;
                return;
            };
            let api = Arc::new(Api::new(server));
            let report = |scope| {
                for socket in sockets.iter().filter(|socket| socket.scope == scope) {
                    scope.report(&socket.name);
                }
            };
            report(Scope::Pages);
            let enlist = async {
                api.server.open_kv(sockets[0].port).await;
                tokio::join!(api.server.settle_kv_member(), async {
                    api.server.until_kv_member_is_ready().await;
                    report(Scope::Calls);
                    is_ready.send_replace(true);
                });
            };
            tokio::join!(
                join_all(
                    sockets
                        .iter()
                        .map(|socket| admit(socket, &api, &connections))
                ),
                api.server.replica.pause().outside(enlist),
                api.server.replica.pause().outside(api.watches.follow()),
                api.server.replica.pause().outside(api.watch_leader()),
            );
        };
        tokio::select! {
            () = serving => {}
            changed = servers.changed() => if changed.is_err() {
                break;
            },
        }
    }
    drop(sockets);
    connections.close();
    connections.wait().await;
}

async fn accept(listener: &Acceptor) -> (Stream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => log_failed_accept("etcd", &error),
        }
        sleep(LOOK).await;
    }
}

/// Serves connections until it is dropped, which tells them to end.
async fn admit(socket: &Socket, api: &Arc<Api>, connections: &TaskTracker) {
    let server = &api.server;
    let refusals = Arc::new(LogLimit::default());
    let mut leave = CancellationToken::new();
    let mut _guard = leave.clone().drop_guard();
    // Ends the connections that serve only pages.
    let stop = CancellationToken::new();
    let _stop_guard = stop.clone().drop_guard();
    let mut looks = interval(LOOK);
    loop {
        let (stream, address) = tokio::select! {
            accepted = accept(&socket.listener) => accepted,
            _ = looks.tick() => {
                if server.current_service().is_err() {
                    leave = CancellationToken::new();
                    _guard = leave.clone().drop_guard();
                }
                continue;
            }
        };
        let Some(slot) = server.connections.take(address) else {
            continue;
        };
        let (scope, leave, awaited) = match (socket.scope, server.admission()) {
            (Scope::Calls, Ok(_)) => (Scope::Calls, &leave, Some(server.drain.await_connection())),
            (Scope::Calls, _) if is_voter_without_quorum(server) => (Scope::Recovery, &stop, None),
            _ => (Scope::Pages, &stop, None),
        };
        let tls = socket.tls;
        let (api, leave, refusals) = (Arc::clone(api), leave.child_token(), Arc::clone(&refusals));
        let connection = async move {
            let _held = (slot, awaited);
            match converse(stream, address, api, (scope, tls), leave).await {
                Err(error)
                    if scope == Scope::Calls && error.kind() == io::ErrorKind::InvalidData =>
                {
                    if let Some(left_out) = refusals.next() {
                        tracing::info!(peer = %address, %error, left_out, "rejected a client on the etcd port");
                    }
                }
                Err(error) => {
                    tracing::debug!(peer = %address, %error, "etcd client connection closed");
                }
                Ok(()) => {}
            }
        };
        connections.spawn(on_this_host(server.replica.pause().outside(connection)));
    }
}

/// What a connection is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Calls and pages.
    Calls,
    /// One page over HTTP/1.1. HTTP/2 or a call closes the connection.
    Pages,
    /// Pages, and [`RECOVERY_CALLS`]. Any other call ends the connection, and is refused as unprocessed, so that gRPC retries
    /// it on another endpoint. The HTTP/2 handshake is delayed, so that balancers prefer the other endpoints.
    Recovery,
}

const RECOVERY_CALLS: [&str; 4] = [
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Maintenance/Status",
    "/v3/maintenance/snapshot",
    "/v3/maintenance/status",
];
/// Longer than gRPC waits before it tries a target's next address, and shorter than etcdctl's dial timeout.
const RECOVERY_DELAY: Duration = Duration::from_millis(750);

impl Scope {
    fn report(self, address: &dyn std::fmt::Display) {
        match self {
            Self::Calls => tracing::info!(%address, "serving the etcd API"),
            Self::Pages | Self::Recovery => {
                tracing::info!(%address, "serving etcd's probes and metrics");
            }
        }
    }

    fn permits(self, request: &Request<Body>) -> bool {
        let path = request.uri().path();
        let is_call = is_grpc(request.headers()) || gateway::call_of(path).is_some();
        self == Self::Calls || !is_call || self == Self::Recovery && RECOVERY_CALLS.contains(&path)
    }
}

fn is_voter_without_quorum(server: &Node) -> bool {
    matches!(server.admission(), Err(Disconnect::NoQuorum))
        && server.consensus.role() != Role::Observer
}

async fn converse(
    mut stream: Stream,
    address: SocketAddr,
    api: Arc<Api>,
    (scope, tls): (Scope, bool),
    leave: CancellationToken,
) -> io::Result<()> {
    let server = &api.server;
    stream.prepare_for_client()?;
    if let (true, Some(credentials)) = (tls, &server.tls.clients) {
        let mut tls = Arc::unwrap_or_clone(credentials.acceptor());
        tls.alpn_protocols = match scope {
            Scope::Calls => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
            Scope::Pages => vec![b"http/1.1".to_vec()],
            Scope::Recovery => vec![b"http/1.1".to_vec(), b"h2".to_vec()],
        };
        stream = stream.with_tls(Arc::new(tls), PlainClients::Refused);
    }
    let (mut reader, writer) = stream.into_split();
    let patience = Duration::from_millis(server.config.client_handshake_timeout_ms.into());
    let first = tokio::select! {
        first = timeout(patience, first_words(&mut reader)) => first??,
        () = leave.cancelled() => return Ok(()),
    };
    let name = reader.peer_certificate().and_then(|shown| {
        let common_name = quorate_certificates::common_name_of(&shown);
        server.authentication.etcd_user(&shown, common_name)
    });
    let peer = Arc::new(Peer {
        account: api.budget.account(),
        watch_account: api.budget.lasting_account(),
        large_reads: Turns::new(1),
        keep_alives: Arc::new(tokio::sync::Semaphore::new(
            crate::call::KEEP_ALIVE_CALLS_MAX,
        )),
        client: KvClient::connect(Arc::clone(server), address.ip()),
        api,
        address: address.ip(),
        name,
        leave: leave.clone(),
    });
    tokio::select! {
        biased;
        fits = timeout(patience, peer.client.until_buffers_fit()) => fits?,
        () = leave.cancelled() => return Ok(()),
    }
    let is_http2 = first.starts_with(PREFACE);
    if is_http2 && scope != Scope::Calls {
        let deadline = Instant::now() + RECOVERY_DELAY;
        loop {
            if scope == Scope::Pages || !is_voter_without_quorum(&peer.api.server) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                break;
            }
            sleep_until(deadline.min(Instant::now() + LOOK)).await;
        }
    }
    let reader = AnyAuthority::new(Cursor::new(first).chain(reader), is_http2);
    let serving = async {
        match is_http2 {
            true => {
                http2::serve(
                    tokio::io::join(reader, writer),
                    &peer.account,
                    |request| match scope.permits(&request) {
                        true => Some(route(Arc::clone(&peer), request)),
                        false => {
                            leave.cancel();
                            None
                        }
                    },
                    &leave,
                )
                .await
            }
            false => serve_http1(reader, writer, &peer, scope).await,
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

async fn serve_http1(
    reader: impl AsyncRead + Unpin + Send + 'static,
    writer: impl AsyncWrite + Unpin + Send + 'static,
    peer: &Arc<Peer>,
    scope: Scope,
) -> io::Result<()> {
    let buffered = &Arc::new(Buffered::default());
    let io = tokio::io::join(ChargedReader::new(reader, peer, buffered), writer);
    let upgrade = &Mutex::new(None);
    let service = service_fn(|request: Request<Incoming>| async move {
        buffered.on_passed();
        let of_body = Arc::clone(buffered);
        let mut request =
            request.map(|body| Body::new(body.inspect_frame(move |_| of_body.on_passed())));
        let is_gateway = is_for_gateway(peer, &request);
        // An error closes the connection without a response.
        if !scope.permits(&request) {
            return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
        }
        if !is_gateway || !websocket::is_requested(request.headers()) {
            return Ok(route(Arc::clone(peer), request).await);
        }
        Ok(match websocket::accept(Arc::clone(peer), &mut request) {
            Ok((response, accepted)) => {
                buffered.on_upgrade();
                *upgrade.lock() = Some(accepted);
                response
            }
            Err(status) => gateway::error_response(&status),
        })
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE);
    builder.keep_alive(scope == Scope::Calls);
    builder.max_buf_size(HEAD_BYTES_MAX);
    // Otherwise hyper copies the chunks for a TLS socket into a buffer that is not charged to the budget, and never shrinks.
    builder.writev(true);
    let mut connection = pin!(
        builder
            .serve_connection(TokioIo::new(io), service)
            .with_upgrades()
    );
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = peer.leave.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if ended.as_ref().is_err_and(hyper::Error::is_parse_too_large) {
        limits::HEAD
            .exceeded(None, HEAD_BYTES_MAX)
            .log(peer.address);
    }
    ended.map_err(io::Error::other)?;
    let upgrade = upgrade.lock().take();
    match upgrade {
        Some(upgrade) => Box::pin(upgrade.serve()).await,
        None => Ok(()),
    }
}

fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

fn is_for_gateway(peer: &Peer, request: &Request<Body>) -> bool {
    peer.api.options().gateway_enabled && gateway::call_of(request.uri().path()).is_some()
}

async fn route(peer: Arc<Peer>, request: Request<Body>) -> Response<Body> {
    if is_grpc(request.headers()) {
        return grpc::answer(peer, request).await;
    }
    let origin = cors::allowed_origin(&peer.api.options().cors_origins, request.headers());
    let mut response = match is_for_gateway(&peer, &request) {
        _ if request.method() == http::Method::OPTIONS => Response::new(Body::empty()),
        true => Box::pin(gateway::answer(peer, request)).await,
        false => Box::pin(pages::answer(&peer.api, request.uri())).await,
    };
    if let Some(origin) = origin {
        cors::allow(origin, response.headers_mut());
    }
    response
}
