//! The peer port: how the servers of an ensemble talk to each other.
//!
//! Each server dials every peer, with one connection ("lane") for each kind of traffic, so that a
//! snapshot never delays a heartbeat. In the handshake both sides identify themselves, and either
//! may refuse ([`PeerPolicy`]), with a reason that both log once. This module knows neither Raft
//! nor the contents of commands: it carries the structs of [`wire`] from one [`Service`] to
//! another. `dialer/link_state.rs` decides when a connection is replaced.

mod address_book;
pub(crate) mod dialer;
pub(crate) mod extension;
mod extra;
mod frame;
mod handshake;
pub(crate) mod links;
pub(crate) mod listener;
pub(crate) mod names;
mod peer_processes;
mod reports;
#[cfg(test)]
mod tests;
pub(crate) mod traffic;
pub mod wire;

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

pub(crate) use self::address_book::AddressBook;
pub(crate) use self::dialer::{ForwardStream, Peers, RpcLane};
pub(crate) use self::extension::StatusExtension;
pub(crate) use self::extra::{ExtraRequest, ExtraResponse};
pub use self::links::Links;
pub(crate) use self::peer_processes::check_returning;
pub(crate) use self::wire::{Lane, PeerIdentity, RefusalCode};
pub use self::wire::{PeerRequest, PeerResponse, Refusal};

use self::wire::{
    Append, Appended, Ballot, LogPosition, Rejoin, ServerStatus, SnapshotTaken, StatusAsked,
    Transfer, Transferred, VoteAsked, Voted,
};
use crate::system::clock::{Clock as _, SystemClock};

/// Decides which servers this one talks to. Called at every handshake on both sides, so it must not
/// block.
pub trait PeerPolicy: Debug + Send + Sync + 'static {
    /// This server's identity; `None` before it has joined an ensemble.
    fn own_identity(&self) -> Option<PeerIdentity>;

    /// Admits or refuses a server that has connected or that was dialled.
    ///
    /// # Errors
    ///
    /// [`Refusal`]: the reason for refusing the server.
    fn admit(&self, other: PeerIdentity) -> Result<(), Refusal>;

    /// Called when a server with data of `cluster` has connected. Only its certificate chain has
    /// been verified so far.
    fn on_contact(&self, _server: u64, _cluster: u64) {}

    /// Called when this server has refused the peer, or the peer has refused this server.
    fn on_refused(&self, _server: u64, _refusal: &Refusal) {}

    /// This server's status.
    fn status(&self, asked: StatusAsked) -> ServerStatus;

    /// Lets this server take part in bootstrapping an ensemble. By default, it does not.
    fn status_extension(&self) -> Option<StatusExtension> {
        None
    }
}

/// Serves requests of servers that were admitted.
pub trait Service: Send + Sync + 'static {
    /// A snapshot that is being received.
    type Incoming: Incoming;
    /// A stream of writes that another server forwards.
    type Forwarded: Forwarded;

    /// This server's wall clock; by default, the operating system's.
    fn time_ms(&self) -> i64 {
        SystemClock::new().wall_ms()
    }

    /// The memory limit, in bytes, on entries that wait to be written to disk.
    fn appended_bytes_max(&self) -> usize {
        usize::MAX
    }

    fn append(
        &self,
        from: u64,
        append: Append,
    ) -> impl Future<Output = Result<Appended, ServiceError>> + Send;

    fn vote(&self, asked: VoteAsked) -> impl Future<Output = Result<Voted, ServiceError>> + Send;

    fn pre_vote(
        &self,
        asked: VoteAsked,
    ) -> impl Future<Output = Result<Voted, ServiceError>> + Send;

    fn transfer(
        &self,
        transfer: Transfer,
    ) -> impl Future<Output = Result<Transferred, ServiceError>> + Send;

    /// Starts receiving a snapshot, or responds immediately if this server follows another leader.
    fn begin_snapshot(
        &self,
        leader: Ballot,
        last: Option<LogPosition>,
    ) -> impl Future<Output = Result<Result<Self::Incoming, SnapshotTaken>, ServiceError>> + Send;

    fn answer(&self, from: u64, request: PeerRequest) -> impl Future<Output = PeerResponse> + Send;

    /// Serves a request from `Peers::ask_extra`. By default, every name is unknown.
    fn answer_extra(
        &self,
        _from: u64,
        request: ExtraRequest,
    ) -> impl Future<Output = Result<ExtraResponse, ServiceError>> + Send {
        std::future::ready(Err(request.unknown()))
    }

    /// Serves a rejoin request from a server at `address` that has lost its data. The sender has
    /// not passed admission.
    fn rejoin(
        &self,
        rejoin: Rejoin,
        address: SocketAddr,
    ) -> impl Future<Output = PeerResponse> + Send;

    /// Begins to receive writes of `from`'s clients, for this server as the leader of `term`.
    fn open_forwarded(self: &Arc<Self>, from: u64, term: u64) -> Self::Forwarded;
}

/// Receives writes that another server forwards.
pub trait Forwarded: Send + 'static {
    /// Accepts the next writes, in order.
    ///
    /// # Errors
    ///
    /// The reason for ending the stream. No later write may be accepted.
    fn take(&mut self, commands: Vec<BytesMut>) -> impl Future<Output = Result<(), String>> + Send;

    /// Resolves when an accepted write has been rejected since this last resolved. The sender is then notified. Cancel safe.
    fn refused(&self) -> impl Future<Output = ()> + Send;
}

/// Receives a snapshot file.
pub trait Incoming: Send + 'static {
    fn write(self, bytes: BytesMut) -> impl Future<Output = Result<Self, ServiceError>> + Send
    where
        Self: Sized;

    /// Resolves when a later leader has contacted this server, which then has no use for the rest of the file. Cancel safe.
    fn replaced(&mut self) -> impl Future<Output = ()> + Send;

    /// Checks and installs the complete file.
    fn finish(self) -> impl Future<Output = Result<SnapshotTaken, ServiceError>> + Send;
}

/// A request failed. Later ones may succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ServiceError(pub String);

/// Why a request to another server failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// Nothing was sent.
    #[error("server {0} is not a member")]
    Unknown(u64),
    /// Nothing was sent.
    #[error(
        "no server.N line has the address of server {0}: add its line to this server's \
         configuration, unless that server is being removed"
    )]
    Nowhere(u64),
    /// Nothing was sent.
    #[error("server {server} cannot be reached at {address} ({reason})")]
    Unreachable {
        server: u64,
        address: String,
        reason: String,
    },
    /// Nothing was sent.
    #[error("the handshake with server {server} was refused: {refusal}")]
    Refused { server: u64, refusal: Refusal },
    /// The request may have been served.
    #[error("server {server} did not respond within {} ms", patience.as_millis())]
    Late { server: u64, patience: Duration },
    /// The request may have been served.
    #[error("the connection to server {server} was lost ({reason})")]
    Lost { server: u64, reason: String },
    /// The request was not served.
    #[error("server {server} could not handle the request ({reason})")]
    Failed { server: u64, reason: String },
}

impl PeerError {
    /// Whether the other server has certainly not seen the request.
    pub(crate) fn is_unsent(&self) -> bool {
        matches!(
            self,
            Self::Unknown(_) | Self::Nowhere(_) | Self::Unreachable { .. } | Self::Refused { .. }
        )
    }
}
