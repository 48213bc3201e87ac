//! The peer port's listener, which identifies and admits connections. The `lanes` module then
//! serves their requests.
//!
//! Each connection has one task, and their number is bounded.

mod inbound;
mod lanes;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, TryAcquireError};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::inbound::{Claims, Inbound};
use super::extension::{self, Extended};
use super::frame;
use super::peer_processes::{self, Connected, PeerProcesses};
use super::wire::{
    self, FrameReader, FrameWriter, Hello, Kind, Lane, PeerIdentity, PeerResponse, Refusal,
    RefusalCode, Rejoin, ServerStatus, StatusAsked, VERSIONS, Welcome, WireError,
};
use super::{Links, PeerPolicy, Peers, Service};
use crate::security::tls::PeerTls;
use crate::system::excess::{FIXED, Limit, log_failed_accept};
use crate::system::log_limit::LogLimit;
use crate::system::network::unix::Acceptor;
use crate::system::network::{ReadHalf, Stream, WriteHalf, tls};
use crate::system::tasks::on_this_host;

/// How long a connection may take to identify itself.
const HELLO_PATIENCE: Duration = Duration::from_secs(5);
/// The limit on concurrent connections. Six peers need at most 60 for their lanes. The rest allows
/// for half-open connections and unauthenticated clients.
const CONNECTIONS_MAX: usize = 512;
/// Connections waiting to be accepted.
pub(crate) const BACKLOG: u32 = 128;
/// Pause before accepting again when the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The protocol versions of the releases that send a [`Kind::Probe`] without a checksum, or a
/// [`Rejoin`] without `run`.
const FIRST_VERSIONS: (u16, u16) = (1, 1);

static CONNECTIONS: Limit = Limit::new("too many connections", "on the peer port", FIXED);
static MESSAGE: Limit = Limit::new("a message on the peer port is too large", "bytes", FIXED);

type Reader = FrameReader<ReadHalf>;
type Writer = FrameWriter<WriteHalf>;

/// Shared by all connections of the peer port.
#[derive(Debug)]
pub(crate) struct PeerPort<S> {
    policy: Arc<dyn PeerPolicy>,
    server: u64,
    links: Links,
    /// Set once the Raft library runs.
    service: OnceLock<Arc<S>>,
    claims: Claims,
    /// The last refusal of each server, so that it is logged once.
    refused: Mutex<BTreeMap<u64, String>>,
    refusals: LogLimit,
    runs: Arc<PeerProcesses>,
    /// Used to determine which of two processes that claim a server's id is that server.
    peers: Option<Peers>,
    tls: Option<Arc<PeerTls>>,
}

/// Why a connection has ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("the peer was refused: {0}")]
    Refused(Refusal),
    #[error("the link to server {0} is partitioned")]
    Cut(u64),
}

/// Sends a refusal, which ends the connection.
async fn refuse(writer: &mut Writer, refusal: Refusal) -> Result<(), Ended> {
    writer.queue(Kind::Refused, 0, &refusal)?;
    writer.flush().await?;
    Err(Ended::Refused(refusal))
}

impl<S: Service> PeerPort<S> {
    pub(crate) fn new(policy: Arc<dyn PeerPolicy>, server: u64, links: Links) -> Self {
        Self {
            policy,
            server,
            links,
            service: OnceLock::new(),
            claims: Claims::default(),
            refused: Mutex::default(),
            refusals: LogLimit::default(),
            runs: Arc::default(),
            peers: None,
            tls: None,
        }
    }

    /// Lets the port verify that a connecting process is the one that responds at its server's
    /// address.
    #[must_use]
    pub(crate) fn with_peers(self, peers: Peers) -> Self {
        Self {
            peers: Some(peers),
            ..self
        }
    }

    /// Enables TLS, and checks each certificate against the hosts of the server id that the peer
    /// claims.
    #[must_use]
    pub(crate) fn with_tls(self, tls: Option<Arc<PeerTls>>) -> Self {
        Self { tls, ..self }
    }

    /// Starts serving all requests. Until then, only status requests are served.
    pub(crate) fn open(&self, service: Arc<S>) {
        if self.service.set(service).is_err() {
            tracing::error!("the peer port was opened twice; report this bug");
        }
    }

    /// Accepts and serves connections until `stop`.
    #[cfg(test)]
    pub(crate) async fn serve(
        self: Arc<Self>,
        listener: crate::system::network::Listener,
        stop: CancellationToken,
    ) {
        self.serve_on(Acceptor::Network(listener), stop).await;
    }

    pub(crate) async fn serve_on(self: Arc<Self>, listener: Acceptor, stop: CancellationToken) {
        let tasks = TaskTracker::new();
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = stop.cancelled() => break,
            };
            let (stream, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    log_failed_accept("peer", &error);
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let permit = match Arc::clone(&room).try_acquire_owned() {
                Ok(permit) => permit,
                Err(TryAcquireError::NoPermits | TryAcquireError::Closed) => {
                    CONNECTIONS
                        .exceeded(CONNECTIONS_MAX + 1, CONNECTIONS_MAX)
                        .log(address.ip());
                    continue;
                }
            };
            let (port, stop) = (Arc::clone(&self), stop.clone());
            tasks.spawn(on_this_host(async move {
                let _permit = permit;
                tokio::select! {
                    ended = port.connection(stream, address) => if let Err(error) = ended {
                        port.on_ended(address, &error);
                    },
                    () = stop.cancelled() => {}
                }
            }));
        }
        tasks.close();
        tasks.wait().await;
    }

    /// Logs why a connection ended. Most causes are logged at debug level, because the dialler
    /// reports them and retries. A TLS rejection or an oversized message is a warning, because the
    /// dialler does not learn the reason.
    fn on_ended(&self, address: SocketAddr, error: &Ended) {
        if let Ended::Connection(error) = error
            && let Some(cause) = error.get_ref()
            && let Some(&WireError::TooLong { length, limit }) = cause.downcast_ref::<WireError>()
        {
            return MESSAGE.exceeded(length, limit).log(address.ip());
        }
        let is_refusal = self.tls.is_some()
            && matches!(error, Ended::Connection(error) if tls::is_refusal(error));
        match is_refusal.then(|| self.refusals.next()).flatten() {
            Some(left_out) => {
                tracing::warn!(%address, %error, left_out, "a server was refused at the peer port");
            }
            None => tracing::debug!(%address, %error, "a peer connection was closed"),
        }
    }

    async fn connection(&self, stream: Stream, address: SocketAddr) -> Result<(), Ended> {
        // The peer is not known yet.
        let round_trip = self
            .peers
            .as_ref()
            .map(Peers::longest_round_trip)
            .unwrap_or_default();
        stream.prepare_for_peer(round_trip)?;
        let stream = match &self.tls {
            Some(tls) => tls.accept(stream),
            None => stream,
        };
        let (mut reader, mut writer) = frame::opening(stream.into_split());
        let frame = timeout(
            HELLO_PATIENCE + 2 * round_trip,
            wire::read_first_frame(&mut reader),
        )
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        match frame.kind {
            Kind::Hello => {
                let hello: Hello = frame.decode()?;
                let from = hello.from.server;
                self.policy.on_contact(from, hello.from.cluster);
                if let Err(refusal) = self.check_certificate(&reader, from, address) {
                    return refuse(&mut writer, refusal).await;
                }
                let lane = self.serve_lane(hello, reader, writer, address);
                self.while_linked(from, lane).await
            }
            // A probe with a checksum comes from a later release, whose handshake is refused with its real versions.
            Kind::Probe if frame.call == 0 => {
                let (_cluster, server): (u64, u64) = frame.decode()?;
                self.check_certificate(&reader, server, address)
                    .map_err(Ended::Refused)?;
                let refusal = Refusal::for_versions(server, FIRST_VERSIONS);
                self.on_refused(server, address, &refusal);
                refuse(&mut writer, refusal).await
            }
            Kind::StatusAsked => {
                let request: Extended<StatusAsked> = frame.decode()?;
                let asked = request.plain;
                self.policy.on_contact(asked.server, asked.cluster);
                self.check_certificate(&reader, asked.server, address)
                    .map_err(Ended::Refused)?;
                let answered = self.send_status(request, &mut writer);
                self.while_linked(asked.server, answered).await
            }
            Kind::Rejoin => {
                let rejoin: Rejoin = frame.decode()?;
                self.check_certificate(&reader, rejoin.server, address)
                    .map_err(Ended::Refused)?;
                let answered = async {
                    let taken_in = self.rejoin(rejoin, address);
                    let answer = lanes::while_busy(&mut writer, 0, taken_in).await?;
                    writer.queue(Kind::Response, 0, &answer)?;
                    Ok(writer.flush().await?)
                };
                self.while_linked(rejoin.server, answered).await
            }
            _ => Err(frame.unexpected().into()),
        }
    }

    async fn send_status(
        &self,
        request: Extended<StatusAsked>,
        writer: &mut Writer,
    ) -> Result<(), Ended> {
        let asked = request.plain;
        let own_cluster = self.policy.own_identity().map(|it| it.cluster);
        if let Some(peers) = &self.peers
            && (asked.cluster == 0 || Some(asked.cluster) == own_cluster)
        {
            peers.traffic_with(asked.server).on_status_request();
        }
        let reply = match request.extension.zip(self.policy.status_extension()) {
            Some((body, it)) => it.0.respond(asked, body, self.peers.as_ref()).await,
            None => None,
        };
        let (extension, file) = reply.map(|reply| (reply.body, reply.file)).unzip();
        let plain = ServerStatus {
            time_ms: self.service.get().map(|service| service.time_ms()),
            ..self.policy.status(asked)
        };
        writer.queue(Kind::Status, 0, &Extended { plain, extension })?;
        writer.flush().await?;
        if let Some(file) = file.flatten() {
            extension::send_file(writer, file).await?;
        }
        Ok(())
    }

    /// Refuses a peer that claims to be `server` but presents another host's certificate.
    fn check_certificate(
        &self,
        reader: &Reader,
        server: u64,
        address: SocketAddr,
    ) -> Result<(), Refusal> {
        let shown = reader.io().peer_certificate();
        let (Some(tls), Some(peers), Some(shown)) = (&self.tls, &self.peers, shown) else {
            return Ok(());
        };
        let addresses = peers.book().addresses(server);
        if tls.admits(&shown, &addresses) {
            return Ok(());
        }
        let reason = format!(
            "the certificate of server {server} matches none of its hosts in the server.N lines \
             ({}): issue a certificate for one of them, or correct the lines",
            addresses.join(", ")
        );
        let refusal = Refusal::new(RefusalCode::WrongServer, reason);
        self.on_refused(server, address, &refusal);
        Err(refusal)
    }

    /// Serves `from` until the link to it is cut.
    async fn while_linked(
        &self,
        from: u64,
        serving: impl Future<Output = Result<(), Ended>>,
    ) -> Result<(), Ended> {
        tokio::select! {
            biased;
            () = self.links.cut(self.server, from) => Err(Ended::Cut(from)),
            served = serving => served,
        }
    }

    async fn serve_lane(
        &self,
        hello: Hello,
        mut reader: Reader,
        mut writer: Writer,
        address: SocketAddr,
    ) -> Result<(), Ended> {
        let claimant = self.claims.register(hello.from.server);
        let _connected = match self.shake_hands(&hello, &mut writer, address).await {
            Ok(connected) => connected,
            Err(Ended::Refused(refusal)) => return refuse(&mut writer, refusal).await,
            Err(ended) => return Err(ended),
        };
        reader.handshake_done();
        writer.handshake_done();
        if let Some(peers) = &self.peers {
            let traffic = peers.traffic_with(hello.from.server);
            traffic.on_admitted(hello.from);
            if hello.lane == Lane::Replication {
                reader.show_progress_in(&peers.traffic.receiving_bytes);
            }
            reader.count_in(&traffic);
            writer.count_in(&traffic);
        }
        let inbound = Inbound::new((reader, writer), claimant);
        match self.service.get() {
            Some(service) => lanes::serve(service, &hello, inbound).await,
            None => Ok(()),
        }
    }

    async fn shake_hands(
        &self,
        hello: &Hello,
        writer: &mut Writer,
        address: SocketAddr,
    ) -> Result<Connected, Ended> {
        let (host, connected) = match self.admit(hello, address).await {
            Ok(admitted) => {
                self.refused.lock().remove(&hello.from.server);
                admitted
            }
            Err(refusal) => {
                self.on_refused(hello.from.server, address, &refusal);
                return Err(Ended::Refused(refusal));
            }
        };
        let version = VERSIONS.1.min(hello.versions.1);
        writer.queue(Kind::Welcome, 0, &Welcome { version, host })?;
        writer.flush().await?;
        Ok(connected)
    }

    async fn admit(
        &self,
        hello: &Hello,
        address: SocketAddr,
    ) -> Result<(PeerIdentity, Connected), Refusal> {
        let (oldest, newest) = hello.versions;
        let is_compatible = newest >= VERSIONS.0 && oldest <= VERSIONS.1;
        let me = match self.check_identity(hello) {
            // Other refusals take precedence over a version mismatch, because a server of a
            // replaced ensemble needs that reason to stop serving.
            Err(refusal) if refusal.code != RefusalCode::Starting => return Err(refusal),
            checked if is_compatible => checked?,
            _ => return Err(Refusal::for_versions(hello.from.server, hello.versions)),
        };
        let begun = Instant::now();
        let found = match &self.peers {
            Some(peers) if !self.runs.is_known(hello.from) => {
                let limit = self.runs.lookup_timeout(hello.from);
                peer_processes::find(peers, me.server, hello.from, limit).await
            }
            _ => None,
        };
        let connected = self.runs.connect(hello.from, address, found, begun)?;
        Ok((me, connected))
    }

    /// Checks that the dialler intended to reach this server and is admitted. Returns this server's
    /// identity.
    fn check_identity(&self, hello: &Hello) -> Result<PeerIdentity, Refusal> {
        let starting = || Refusal::new(RefusalCode::Starting, "the server is still starting");
        let Some(me) = self.policy.own_identity() else {
            // `admit` also records the peer, which startup may be waiting for.
            self.policy.admit(hello.from)?;
            return Err(starting());
        };
        if hello.to != me.server {
            return Err(Refusal::for_wrong_server(hello.from, hello.to, me));
        }
        self.policy.admit(hello.from)?;
        if self.service.get().is_none() {
            return Err(starting());
        }
        Ok(me)
    }

    async fn rejoin(&self, rejoin: Rejoin, address: SocketAddr) -> PeerResponse {
        if rejoin.run.is_none() {
            let refusal = Refusal::for_versions(rejoin.server, FIRST_VERSIONS);
            self.on_refused(rejoin.server, address, &refusal);
            let reason = refusal.reason;
            return PeerResponse::Refused { reason };
        }
        let Some(service) = self.service.get() else {
            return PeerResponse::NotLeader;
        };
        let answer = service.rejoin(rejoin, address).await;
        if let PeerResponse::Refused { reason } | PeerResponse::Elsewhere { reason } = &answer {
            let refusal = Refusal::new(RefusalCode::ReusedId, reason);
            self.on_refused(rejoin.server, address, &refusal);
        }
        answer
    }

    /// Logs a refusal, unless it repeats the server's last one.
    fn on_refused(&self, server: u64, address: SocketAddr, refusal: &Refusal) {
        /// The limit on remembered refusals, because an unauthenticated client can claim any id.
        const REMEMBERED_MAX: usize = 256;
        let mut refused = self.refused.lock();
        if refused.get(&server) == Some(&refusal.reason) {
            return;
        }
        if refused.len() >= REMEMBERED_MAX {
            refused.clear();
        }
        refused.insert(server, refusal.reason.clone());
        drop(refused);
        if refusal.code == RefusalCode::Starting {
            tracing::debug!(server, %address, "a peer connected before startup had finished");
        } else if let Some(left_out) = self.refusals.next() {
            tracing::warn!(server, %address, left_out, "a server was refused: {refusal}");
        }
    }
}
