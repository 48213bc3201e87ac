//! Establishes a connection to a peer: resolves its name, connects, and performs the handshake.
//!
//! The reason for a failure is logged when it changes, not at each attempt.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use super::{HostCheck, Peers};
use crate::peers::frame;
use crate::peers::handshake::UPGRADE_PATH;
use crate::peers::names::{Names, Resolved};
use crate::peers::traffic::PeerTraffic;
use crate::peers::wire::{
    self, Frame, FrameReader, FrameWriter, Hello, Kind, Lane, PeerIdentity, Refusal, RefusalCode,
    VERSIONS, Welcome,
};
use crate::peers::{AddressBook, PeerError, PeerPolicy};
use crate::security::tls::PeerTls;
use crate::system::network::{Network, ReadHalf, Stream, WriteHalf, unix};
use crate::system::tasks;

/// The connect timeout. TCP retransmits a lost SYN only after a second, so a new attempt reaches a
/// returning server sooner.
const CONNECT_PATIENCE: Duration = Duration::from_millis(400);
/// How long a timed-out attempt continues in the background, to measure a round-trip time that is
/// not known yet.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for the peer's handshake response, which allows for a busy peer.
pub(super) const HANDSHAKE_PATIENCE: Duration = Duration::from_secs(1);

pub(super) const NOT_AT_REMEMBERED_ADDRESS: &str =
    "lookups of its host name get no answer, and it is not serving at its last address";

/// A peer to dial, with the state that is kept between attempts.
#[derive(Debug)]
pub(crate) struct Target {
    policy: Arc<dyn PeerPolicy>,
    network: Arc<dyn Network>,
    book: Arc<AddressBook>,
    names: Arc<Names>,
    tls: Option<Arc<PeerTls>>,
    pub(super) server: u64,
    pub(super) traffic: Arc<PeerTraffic>,
    /// The address that worked last, which is tried first.
    reached_at: Mutex<Option<String>>,
    /// The last logged failure, or `None` while the peer is reachable.
    trouble: Mutex<Option<Trouble>>,
}

#[derive(Debug)]
struct Trouble {
    text: String,
    /// The process at the peer's address is another server, or belongs to another ensemble.
    is_other_server: bool,
}

impl Target {
    pub(super) fn new(peers: &Peers, server: u64) -> Arc<Self> {
        Arc::new(Self {
            policy: Arc::clone(&peers.policy),
            network: Arc::clone(&peers.network),
            book: Arc::clone(&peers.book),
            names: Arc::clone(&peers.names),
            tls: peers.tls.clone(),
            server,
            traffic: peers.traffic_with(server),
            reached_at: Mutex::new(None),
            trouble: Mutex::new(None),
        })
    }

    /// Extends a timeout by the round trips of a handshake.
    pub(super) fn with_round_trips(&self, timeout: Duration) -> Duration {
        self.traffic.with_round_trips(timeout)
    }

    /// Returns the peer's addresses in the order to try them.
    fn addresses(&self) -> Vec<String> {
        let mut addresses = self.book.addresses(self.server);
        let last = self.reached_at.lock();
        let known = last.as_ref().and_then(|last| {
            let mut addresses = addresses.iter();
            addresses.position(|address| address == last)
        });
        if let Some(position) = known {
            addresses[..=position].rotate_right(1);
        }
        addresses
    }

    /// Tries the next address first from now on: a retired machine may still answer at this one.
    fn skip_address(&self) {
        let addresses = self.book.addresses(self.server);
        let mut last = self.reached_at.lock();
        let after = addresses.iter().skip_while(|it| Some(*it) != last.as_ref());
        *last = after.skip(1).chain(&addresses).next().cloned();
    }

    /// Formats the peer's addresses for messages.
    pub(super) fn place(&self) -> String {
        self.book.addresses(self.server).join(" or ")
    }

    pub(super) fn unreachable(&self, reason: impl Display) -> PeerError {
        PeerError::Unreachable {
            server: self.server,
            address: self.place(),
            reason: reason.to_string(),
        }
    }

    /// Sends the first message of a connection, and waits for the response. Returns `None` if the peer closes the connection.
    pub(super) async fn greet(
        &self,
        connection: &mut Connection,
        kind: Kind,
        message: &impl Serialize,
        wait: Duration,
    ) -> Result<Option<Frame>, PeerError> {
        let exchange = async {
            wire::send_first_frame(&mut connection.writer, kind, message).await?;
            connection.reader.next().await
        };
        timeout(self.with_round_trips(wait), exchange)
            .await
            .map_err(|_| self.unreachable("no response"))?
            .map_err(|error| self.unreachable(error))
    }

    /// Logs a failure, unless it repeats the previous one.
    fn on_trouble(&self, error: &PeerError) {
        let text = error.to_string();
        let mut trouble = self.trouble.lock();
        if trouble.as_ref().is_some_and(|last| last.text == text) {
            return;
        }
        match error {
            PeerError::Refused { refusal, .. } if refusal.code != RefusalCode::Starting => {
                tracing::warn!(server = self.server, "{text}");
            }
            _ => tracing::info!(server = self.server, "{text}"),
        }
        let is_other_server = matches!(error, PeerError::Refused { refusal, .. }
            if matches!(refusal.code, RefusalCode::Cluster | RefusalCode::WrongServer));
        *trouble = Some(Trouble {
            text,
            is_other_server,
        });
    }

    /// Describes the last failure, if it was that another server responded.
    pub(super) fn mismatch(&self) -> Option<String> {
        let trouble = self.trouble.lock();
        let mismatch = trouble.as_ref().filter(|it| it.is_other_server);
        mismatch.map(|it| it.text.clone())
    }

    pub(super) fn on_reached(&self) {
        if self.trouble.lock().take().is_some() {
            tracing::info!(server = self.server, "the server can be reached again");
        }
    }
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) reader: FrameReader<ReadHalf>,
    pub(super) writer: FrameWriter<WriteHalf>,
    /// Whether the address came from an earlier DNS lookup, and so may now belong to any machine.
    pub(super) is_remembered: bool,
}

/// Why a handshake has failed.
#[derive(Clone, Debug)]
pub(super) struct DialError {
    pub(super) error: PeerError,
    /// The responding process, if this server refused it.
    refused_host: Option<PeerIdentity>,
}

impl From<PeerError> for DialError {
    fn from(error: PeerError) -> Self {
        let refused_host = None;
        Self {
            error,
            refused_host,
        }
    }
}

impl Target {
    /// Connects and does the handshake. Returns the connection, and the process at its other end.
    pub(super) async fn handshake(
        &self,
        lane: Lane,
        term: u64,
    ) -> Result<(Connection, PeerIdentity), DialError> {
        let (mut connection, Welcome { host, .. }) = self.say_hello(lane, term).await?;
        if let Err(refusal) = self.check_host(host, None).await {
            let server = self.server;
            return Err(DialError {
                error: PeerError::Refused { server, refusal },
                refused_host: Some(host),
            });
        }
        self.traffic.set_identity(host);
        let Connection { reader, writer, .. } = &mut connection;
        reader.handshake_done();
        writer.handshake_done();
        reader.count_in(&self.traffic);
        writer.count_in(&self.traffic);
        Ok((connection, host))
    }

    async fn say_hello(&self, lane: Lane, term: u64) -> Result<(Connection, Welcome), PeerError> {
        let server = self.server;
        let unreadable = |error| self.unreachable(error);
        let from = self.policy.own_identity();
        let from =
            from.ok_or_else(|| self.unreachable("this server has not joined an ensemble yet"))?;
        let known = self.traffic.identity();
        let known = known.filter(|known| known.cluster == from.cluster);
        let mut connection = connect(self, known.is_some()).await?;
        let hello = Hello {
            versions: VERSIONS,
            lane,
            from,
            to: server,
            term,
        };
        let frame = self
            .greet(&mut connection, Kind::Hello, &hello, HANDSHAKE_PATIENCE)
            .await?
            .ok_or_else(|| self.unreachable("the peer closed the connection"))?;
        match frame.kind {
            Kind::Welcome => {
                let welcome: Welcome = frame.decode().map_err(unreadable)?;
                let directory = |it: PeerIdentity| (it.cluster, it.server, it.incarnation);
                if connection.is_remembered && known.map(directory) != Some(directory(welcome.host))
                {
                    return Err(self.unreachable(NOT_AT_REMEMBERED_ADDRESS));
                }
                Ok((connection, welcome))
            }
            // A refusal has side effects and does not identify its sender, so it is not trusted
            // from a remembered address.
            Kind::Refused if connection.is_remembered => {
                Err(self.unreachable(NOT_AT_REMEMBERED_ADDRESS))
            }
            Kind::Refused => {
                let mut refusal: Refusal = frame.decode().map_err(unreadable)?;
                // An old release's own reason does not explain how to upgrade.
                if refusal.code == RefusalCode::Version {
                    refusal.reason = format!("{}; {UPGRADE_PATH}", refusal.reason);
                }
                Err(PeerError::Refused { server, refusal })
            }
            _ => Err(self.unreachable(frame.unexpected())),
        }
    }

    /// Checks that the intended server has answered.
    pub(super) async fn check_host(
        &self,
        host: PeerIdentity,
        check: Option<&dyn HostCheck>,
    ) -> Result<(), Refusal> {
        if host.server != self.server {
            let from = self.policy.own_identity().unwrap_or(host);
            return Err(Refusal::for_wrong_server(from, self.server, host));
        }
        if let Some(check) = check {
            check.check(host).await?;
        }
        self.policy.admit(host)
    }

    /// Handles a failed dial that a request was waiting for. `check` is also run on a refused
    /// process, which may have to rejoin.
    pub(super) async fn on_dial_failed(
        &self,
        failure: DialError,
        check: Option<&dyn HostCheck>,
    ) -> PeerError {
        let checked = match failure.refused_host {
            Some(host) => self.check_host(host, check).await,
            None => Ok(()),
        };
        match (checked, failure.error) {
            (Err(refusal), _) | (Ok(()), PeerError::Refused { refusal, .. }) => {
                self.on_refused(refusal)
            }
            (Ok(()), error) => self.on_failed(error),
        }
    }

    /// Handles a refusal by either side of the handshake.
    pub(super) fn on_refused(&self, refusal: Refusal) -> PeerError {
        let server = self.server;
        self.policy.on_refused(server, &refusal);
        if matches!(
            refusal.code,
            RefusalCode::ReusedId | RefusalCode::Cluster | RefusalCode::WrongServer
        ) {
            self.skip_address();
        }
        self.on_failed(PeerError::Refused { server, refusal })
    }

    fn on_failed(&self, error: PeerError) -> PeerError {
        self.traffic.failures.fetch_add(1, Relaxed);
        self.on_trouble(&error);
        error
    }
}

/// Connects to the first of the target's addresses that accepts. With `may_remember`, an address
/// from an earlier DNS lookup may be used, and the caller must then verify the responder's
/// identity.
pub(super) async fn connect(target: &Target, may_remember: bool) -> Result<Connection, PeerError> {
    let server = target.server;
    let mut last = PeerError::Nowhere(server);
    for address in target.addresses() {
        match target.connect(&address, may_remember).await {
            Ok((stream, is_remembered)) => {
                *target.reached_at.lock() = Some(address);
                let (reader, writer) = frame::opening(stream.into_split());
                return Ok(Connection {
                    reader,
                    writer,
                    is_remembered,
                });
            }
            Err(error) => {
                last = PeerError::Unreachable {
                    server,
                    address,
                    reason: error.to_string(),
                };
            }
        }
    }
    Err(last)
}

impl Target {
    async fn resolve(&self, address: &str, may_remember: bool) -> io::Result<Resolved> {
        let resolved = self.names.resolve(&self.network, address, may_remember);
        resolved.await
    }

    /// Connects to one address. Also returns whether a remembered DNS result was used.
    async fn connect(&self, address: &str, may_remember: bool) -> io::Result<(Stream, bool)> {
        let (stream, is_remembered) = match unix::peer_socket(address) {
            Some(file) => (unix::connect(file).await?, false),
            None => {
                let resolved = self.resolve(address, may_remember).await?;
                let stream = connect_any(self, resolved.addresses).await?;
                (stream, resolved.is_remembered)
            }
        };
        let Some(tls) = &self.tls else {
            return Ok((stream, is_remembered));
        };
        let limit = self.with_round_trips(HANDSHAKE_PATIENCE);
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "no response to the TLS handshake");
        let secured = timeout(limit, tls.connect(stream, address)).await;
        Ok((secured.map_err(late)??, is_remembered))
    }
}

/// Tries each address that a name resolves to.
async fn connect_any(target: &Target, resolved: Vec<SocketAddr>) -> io::Result<Stream> {
    let mut last = io::ErrorKind::NotFound.into();
    for address in resolved {
        match connect_one(target, address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Returns true if all of the target's addresses refuse connections.
pub(super) async fn is_port_closed(target: &Target) -> bool {
    let mut is_refused = false;
    for address in target.addresses() {
        let Ok(resolved) = target.resolve(&address, true).await else {
            return false;
        };
        for address in resolved.addresses {
            match connect_one(target, address).await {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => is_refused = true,
                // This machine has no such network, for instance no IPv6.
                Err(error) if error.kind() == io::ErrorKind::NetworkUnreachable => {}
                Err(_) | Ok(_) => return false,
            }
        }
    }
    is_refused
}

/// Returns true as soon as any of the target's addresses accepts or refuses a connection.
pub(super) async fn is_host_reachable(target: &Target) -> bool {
    let responds = |address: SocketAddr| async move {
        match target.network.connect(address).await {
            Ok(_) => true,
            Err(error) => error.kind() == io::ErrorKind::ConnectionRefused,
        }
    };
    let responds_at = |name: String| async move {
        let resolved = target.resolve(&name, true).await;
        let addresses = resolved.into_iter().flat_map(|it| it.addresses);
        let attempts: FuturesUnordered<_> = addresses.map(responds).collect();
        attempts.any(std::future::ready).await
    };
    let attempts: FuturesUnordered<_> = target.addresses().into_iter().map(responds_at).collect();
    attempts.any(std::future::ready).await
}

/// Connects, and measures the round trip.
async fn connect_one(target: &Target, address: SocketAddr) -> io::Result<Stream> {
    let (network, begun) = (Arc::clone(&target.network), Instant::now());
    let mut connecting = Box::pin(async move { network.connect(address).await });
    let limit = target.with_round_trips(CONNECT_PATIENCE);
    let Ok(connected) = timeout(limit, &mut connecting).await else {
        let traffic = Arc::clone(&target.traffic);
        if traffic.measuring.lock().insert(address) {
            tasks::spawn(async move {
                if let Ok(connected) = timeout(MEASURE_TIMEOUT, connecting).await {
                    measure(&traffic, &connected, begun);
                }
                traffic.measuring.lock().remove(&address);
            });
        }
        return Err(io::Error::new(io::ErrorKind::TimedOut, "no answer"));
    };
    measure(&target.traffic, &connected, begun);
    let stream = connected?;
    stream.prepare_for_peer(target.traffic.round_trip())?;
    Ok(stream)
}

/// Records the round-trip time. A refused connection also takes one round trip, so it counts.
fn measure(traffic: &PeerTraffic, connected: &io::Result<Stream>, begun: Instant) {
    let error = connected.as_ref().err();
    if error.is_none_or(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        traffic.on_connected(begun.elapsed());
    }
}

pub(super) fn read_answer<A: DeserializeOwned>(
    server: u64,
    frame: &Frame,
    expected: Kind,
) -> Result<A, PeerError> {
    match frame.kind {
        kind if kind == expected => frame.decode().map_err(|error| lost(server, error)),
        Kind::Failed => Err(PeerError::Failed {
            server,
            reason: frame.decode().map_err(|error| lost(server, error))?,
        }),
        _ => Err(lost(server, frame.unexpected())),
    }
}

pub(super) fn lost(server: u64, reason: impl Display) -> PeerError {
    let reason = reason.to_string();
    PeerError::Lost { server, reason }
}
