//! The dialling side: connects to other servers and sends requests.
//!
//! Each peer has one `Link`, which owns the connections to it. Raft and the other users borrow its lanes.

mod connection;
mod control_lane;
mod forward_stream;
mod link;
pub(super) mod link_state;
mod rpc_lane;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::forward_stream::ForwardStream;
pub(crate) use self::rpc_lane::RpcLane;

use self::connection::{
    Connection, HANDSHAKE_PATIENCE, NOT_AT_REMEMBERED_ADDRESS, Target, connect, is_host_reachable,
    is_port_closed, lost, read_answer,
};
use self::control_lane::{PendingRequest, REQUESTS_MAX, control_lane};
use self::link::Link;
use self::link_state::PROGRESS_TIMEOUT;
use super::names::{LookupFault, Names};
use super::reports::LaneId;
use super::traffic::{PeerTraffic, Traffic};
use super::wire::{
    self, FrameReader, FrameWriter, Kind, Lane, PeerIdentity, PeerRequest, PeerResponse, Refusal,
    Rejoin, STATUS_BYTES_MAX, ServerStatus, StatusAsked,
};
use super::{AddressBook, PeerError, PeerPolicy};
use crate::security::tls::PeerTls;
use crate::system::network::{Network, ReadHalf, WriteHalf};

/// A further condition that the process at the other end of a lane must meet before anything is sent to it.
pub(crate) trait HostCheck: std::fmt::Debug + Send + Sync {
    fn check(&self, host: PeerIdentity) -> BoxFuture<'_, Result<(), Refusal>>;
}

/// A handle for sending requests to peers. Clones share the connections.
#[derive(Clone, Debug)]
pub struct Peers {
    policy: Arc<dyn PeerPolicy>,
    network: Arc<dyn Network>,
    book: Arc<AddressBook>,
    names: Arc<Names>,
    tls: Option<Arc<PeerTls>>,
    known: Arc<Mutex<BTreeMap<u64, KnownPeer>>>,
    /// The lane for this handle's requests.
    request_lane: LaneId,
    pub(crate) traffic: Arc<Traffic>,
}

#[derive(Clone, Debug)]
struct KnownPeer {
    link: Arc<Link>,
    control: mpsc::Sender<PendingRequest>,
    echo: mpsc::Sender<PendingRequest>,
}

impl Peers {
    pub fn new(
        policy: Arc<dyn PeerPolicy>,
        network: Arc<dyn Network>,
        book: Arc<AddressBook>,
    ) -> Self {
        Self {
            policy,
            network,
            book,
            names: Arc::default(),
            tls: None,
            known: Arc::default(),
            request_lane: LaneId::Control,
            traffic: Arc::default(),
        }
    }

    pub(crate) fn traffic_with(&self, server: u64) -> Arc<PeerTraffic> {
        self.traffic.with(server)
    }

    /// The round trip to the most distant peer that was measured recently.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.traffic.longest_round_trip()
    }

    /// Runs an exchange that opens a connection to `server`. Returns `None` after `patience` plus the round trips of a
    /// handshake, which that connection may be the first to measure.
    pub(crate) async fn within<T>(
        &self,
        server: u64,
        patience: Duration,
        exchange: impl Future<Output = T>,
    ) -> Option<T> {
        let expired = async {
            sleep(patience).await;
            sleep(self.traffic_with(server).with_round_trips(Duration::ZERO)).await;
        };
        tokio::select! {
            biased;
            done = exchange => Some(done),
            () = expired => None,
        }
    }

    /// Keeps open the lanes to members that this server would need after any election, until the
    /// next call. With `None`, all lanes are dialled on demand.
    pub(crate) fn keep_lanes_open(&self, own_and_voters: Option<(u64, &BTreeSet<u64>)>) {
        for (server, known) in &*self.known.lock() {
            let mut lanes = Vec::new();
            if let Some((own, voters)) = own_and_voters {
                lanes.push(LaneId::Control);
                if voters.contains(&own) {
                    lanes.extend([LaneId::Heartbeat, LaneId::Replication]);
                }
                lanes.extend(voters.contains(server).then_some(LaneId::Forward));
            }
            known.link.set_standing(&lanes);
        }
    }

    /// If no connection to `server` works and none can be opened, returns since when, and why.
    pub(crate) fn unreachable_since(&self, server: u64) -> Option<(Instant, PeerError)> {
        self.find(server).ok()?.link.unreachable_since()
    }

    /// Tests that a new connection to `server` can be opened.
    ///
    /// # Errors
    ///
    /// [`PeerError`].
    pub(crate) async fn test_connection(&self, server: u64) -> Result<(), PeerError> {
        let link = self.find(server)?.link;
        let dialled = link.target().handshake(Lane::Heartbeat, 0).await;
        dialled.map(drop).map_err(|failure| failure.error)
    }

    /// Returns the most severe fault, if any, in resolving the host names of `server`.
    pub(crate) fn lookup_fault(&self, server: u64) -> Option<LookupFault> {
        let names = self.book.addresses(server).into_iter();
        names.filter_map(|name| self.names.fault(&name)).max()
    }

    /// Sets the TLS configuration for connections to peers.
    #[must_use]
    pub fn with_tls(self, tls: Option<Arc<PeerTls>>) -> Self {
        Self { tls, ..self }
    }

    /// Returns a handle that also tries `address` for `server`, for status requests to a server
    /// that is not a member yet.
    pub(crate) fn at(&self, server: u64, address: String) -> Self {
        let book = AddressBook::new([(server, self.book.addresses(server))].into());
        book.set_agreed([(server, address)].into());
        Self {
            book: Arc::new(book),
            known: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns a handle whose requests use a separate lane, for health checks with large packets.
    pub(crate) fn on_echo_lane(&self) -> Self {
        Self {
            request_lane: LaneId::Echo,
            ..self.clone()
        }
    }

    pub(crate) fn network(&self) -> &dyn Network {
        &*self.network
    }

    pub fn book(&self) -> &AddressBook {
        &self.book
    }

    /// Sets the members. From now on, requests to non-members fail, except on open lanes.
    pub(crate) fn set_members(&self, servers: &BTreeSet<u64>) {
        self.known.lock().retain(|server, known| {
            if !servers.contains(server) {
                known.link.set_standing(&[]);
            }
            servers.contains(server)
        });
        for server in servers {
            self.learn(*server);
        }
    }

    fn learn(&self, server: u64) -> Arc<Link> {
        let mut known = self.known.lock();
        let known = known.entry(server).or_insert_with(|| {
            let link = Link::new(self.target(server), true);
            let [control, echo] = [LaneId::Control, LaneId::Echo].map(|id| {
                let (sender, requests) = mpsc::channel(REQUESTS_MAX);
                crate::system::tasks::spawn(control_lane(Arc::clone(&link), id, requests));
                sender
            });
            KnownPeer {
                link,
                control,
                echo,
            }
        });
        Arc::clone(&known.link)
    }

    fn target(&self, server: u64) -> Arc<Target> {
        Target::new(self, server)
    }

    fn find(&self, server: u64) -> Result<KnownPeer, PeerError> {
        let known = self.known.lock().get(&server).cloned();
        known.ok_or(PeerError::Unknown(server))
    }

    /// Returns a lane to `server` with its own connection, for requests that are answered in order.
    #[cfg(test)]
    pub(crate) fn lane(&self, server: u64, lane: Lane) -> RpcLane {
        let target = Arc::clone(self.learn(server).target());
        RpcLane::new(Link::new(target, false), lane.into(), None)
    }

    /// Borrows a lane to `server` that stays open between terms, for requests that are answered in order. The peer must pass
    /// `check` each time.
    pub(crate) fn shared_lane(
        &self,
        server: u64,
        lane: Lane,
        check: Arc<dyn HostCheck>,
    ) -> RpcLane {
        RpcLane::new(self.learn(server), lane.into(), Some(check))
    }

    /// Describes the last failure to reach `server`, if another server or another ensemble's responded at its address.
    pub(crate) fn mismatch(&self, server: u64) -> Option<String> {
        let link = Arc::clone(&self.known.lock().get(&server)?.link);
        link.target().mismatch()
    }

    /// Opens a connection for one snapshot.
    ///
    /// # Errors
    ///
    /// [`PeerError`]. Nothing was sent.
    pub(crate) async fn open_for_snapshot(
        &self,
        server: u64,
        check: &dyn HostCheck,
    ) -> Result<(FrameReader<ReadHalf>, FrameWriter<WriteHalf>), PeerError> {
        let target = Arc::clone(self.learn(server).target());
        let (connection, host) = match target.handshake(Lane::Snapshot, 0).await {
            Ok(dialled) => dialled,
            Err(failure) => return Err(target.on_dial_failed(failure, Some(check)).await),
        };
        let checked = target.check_host(host, Some(check)).await;
        checked.map_err(|refusal| target.on_refused(refusal))?;
        Ok((connection.reader, connection.writer))
    }

    /// Sends a request to `server` on its control lane, where requests do not wait for each other.
    ///
    /// # Errors
    ///
    /// [`PeerError`]; at the latest after `patience` plus the measured round trips.
    pub async fn ask(
        &self,
        server: u64,
        request: PeerRequest,
        patience: Duration,
    ) -> Result<PeerResponse, PeerError> {
        self.request(server, Kind::Request, &request, Kind::Response, patience)
            .await
    }

    /// Sends any message on the control lane.
    ///
    /// # Errors
    ///
    /// [`PeerError`]; at the latest after `patience` plus the measured round trips.
    pub(crate) async fn request<Q: Serialize, A: DeserializeOwned>(
        &self,
        server: u64,
        kind: Kind,
        message: &Q,
        expected: Kind,
        patience: Duration,
    ) -> Result<A, PeerError> {
        self.request_of((server, None), kind, message, expected, patience)
            .await
    }

    /// As [`Peers::request`]. If an incarnation is given, the message is sent only to that data directory.
    ///
    /// # Errors
    ///
    /// [`PeerError`]; at the latest after `patience` plus the measured round trips.
    pub(crate) async fn request_of<Q: Serialize, A: DeserializeOwned>(
        &self,
        (server, incarnation): (u64, Option<u64>),
        kind: Kind,
        message: &Q,
        expected: Kind,
        patience: Duration,
    ) -> Result<A, PeerError> {
        let known = self.find(server)?;
        let traffic = &known.link.target().traffic;
        let patience = patience + traffic.round_trip();
        let lane = match self.request_lane {
            LaneId::Echo => &known.echo,
            _ => &known.control,
        };
        let body = rmp_serde::to_vec(message).map_err(|error| lost(server, error))?;
        let (answer, answered) = oneshot::channel();
        let ask = PendingRequest {
            kind,
            body: body.into(),
            incarnation,
            answer,
        };
        let asked = async {
            lane.send(ask)
                .await
                .map_err(|_| PeerError::Unknown(server))?;
            answered
                .await
                .map_err(|_| lost(server, "this server is stopping"))?
        };
        traffic.on_request();
        let frame = timeout(patience, asked)
            .await
            .map_err(|_| PeerError::Late { server, patience })??;
        traffic.on_response();
        read_answer(server, &frame, expected)
    }

    /// Opens a stream for this server's writes to `server`, as the leader of `term`. It has a connection of its own.
    ///
    /// # Errors
    ///
    /// [`PeerError`]; at the latest after `patience` plus the measured round trips.
    #[cfg(test)]
    pub(crate) async fn open_forward(
        &self,
        server: u64,
        term: u64,
        patience: Duration,
    ) -> Result<ForwardStream, PeerError> {
        let target = Arc::clone(self.find(server)?.link.target());
        ForwardStream::open(Link::new(target, false), term, patience).await
    }

    /// Opens a stream of writes to the leader of `term`, on the connection that stays open between terms.
    ///
    /// # Errors
    ///
    /// [`PeerError`]; at the latest after `patience` plus the measured round trips.
    pub(crate) async fn shared_forward(
        &self,
        server: u64,
        term: u64,
        patience: Duration,
    ) -> Result<ForwardStream, PeerError> {
        ForwardStream::open(self.find(server)?.link, term, patience).await
    }

    /// Returns true if the hosts of `server` actively refuse connections, so no process listens
    /// there. Returns false if they do not respond.
    pub(crate) async fn is_port_closed(&self, server: u64) -> bool {
        match self.find(server) {
            Ok(known) => is_port_closed(known.link.target()).await,
            Err(_) => false,
        }
    }

    /// Returns true if a host of `server` accepts or refuses a connection. The caller limits the time.
    pub(crate) async fn is_host_reachable(&self, server: u64) -> bool {
        is_host_reachable(&self.target(server)).await
    }

    /// Requests a server's status. Neither side needs to belong to an ensemble.
    ///
    /// # Errors
    ///
    /// [`PeerError`].
    pub async fn status(&self, server: u64, asked: StatusAsked) -> Result<ServerStatus, PeerError> {
        let (target, kinds) = (self.target(server), (Kind::StatusAsked, Kind::Status));
        let known = target.traffic.identity();
        let connection = connect(&target, known.is_some()).await?;
        let is_remembered = connection.is_remembered;
        let opened = open(&target, connection, kinds, &asked, HANDSHAKE_PATIENCE).await;
        let status: Result<ServerStatus, _> = opened.map(|(status, ..)| status);
        // A status has no incarnation, so it must come from the same process as the last handshake.
        let found = status.as_ref().map(|it| (it.cluster, it.server, it.run));
        match is_remembered && found.ok() != known.map(|it| (it.cluster, it.server, it.run)) {
            false => status,
            true => Err(target.unreachable(NOT_AT_REMEMBERED_ADDRESS)),
        }
    }

    /// Opens a connection with a request instead of a handshake. Returns the response and the connection.
    /// It never uses a remembered address.
    pub(super) async fn open_with<Q: Serialize, A: DeserializeOwned>(
        &self,
        server: u64,
        kinds: (Kind, Kind),
        request: &Q,
        wait: Duration,
    ) -> Result<(A, FrameReader<ReadHalf>, FrameWriter<WriteHalf>), PeerError> {
        let target = self.target(server);
        let connection = connect(&target, false).await?;
        open(&target, connection, kinds, request, wait).await
    }

    /// Sends a rejoin request to `server`, which serves it only if it is the leader.
    ///
    /// # Errors
    ///
    /// [`PeerError`].
    pub async fn rejoin(&self, server: u64, rejoin: Rejoin) -> Result<PeerResponse, PeerError> {
        let target = self.target(server);
        let mut connection = connect(&target, false).await?;
        let broken = |error: io::Error| lost(server, error);
        wire::send_first_frame(&mut connection.writer, Kind::Rejoin, &rejoin)
            .await
            .map_err(broken)?;
        loop {
            let frame = timeout(
                target.with_round_trips(PROGRESS_TIMEOUT),
                connection.reader.next(),
            )
            .await
            .map_err(|_| lost(server, "no response"))?
            .map_err(broken)?
            .ok_or_else(|| lost(server, "the peer closed the connection"))?;
            if frame.kind != Kind::Busy {
                return read_answer(server, &frame, Kind::Response);
            }
        }
    }
}

/// Sends the first request of a connection without a handshake. Returns the response and the connection.
async fn open<Q: Serialize, A: DeserializeOwned>(
    target: &Target,
    mut connection: Connection,
    (kind, expected): (Kind, Kind),
    request: &Q,
    wait: Duration,
) -> Result<(A, FrameReader<ReadHalf>, FrameWriter<WriteHalf>), PeerError> {
    let server = target.server;
    connection.reader.take_up_to(STATUS_BYTES_MAX);
    let frame = target.greet(&mut connection, kind, request, wait).await?;
    let frame = frame.ok_or_else(|| lost(server, "the peer closed the connection"))?;
    let read = |error: wire::WireError| target.unreachable(error);
    match frame.kind {
        kind if kind == expected => Ok((
            frame.decode().map_err(read)?,
            connection.reader,
            connection.writer,
        )),
        Kind::Refused => Err(PeerError::Refused {
            server,
            refusal: frame.decode().map_err(read)?,
        }),
        _ => Err(target.unreachable(frame.unexpected())),
    }
}
