//! The types the Raft library is instantiated with, and short names for them.
//!
//! There is one leader per term (`leader_id_std`), so a log ID is `(term, index)` and the index
//! alone orders committed entries. A [`Proposal`] is opaque: the Raft library and the log carry its
//! bytes, and only the applier decodes them. These types are never sent between servers;
//! `translate` defines the wire types.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use openraft::alias;
use serde::{Deserialize, Serialize};

use crate::config::{self, Member};

/// The Raft library's type parameters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = ();
    type NodeId = u64;
    type Node = PeerNode;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, PeerNode>;
    type Payload = openraft::EntryPayload<Proposal, Membership>;
    type Entry =
        openraft::Entry<<Self::LeaderId as openraft::vote::RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = super::runtime::LibraryRuntime;
    type Responder<T: openraft::OptionalSend + 'static> = super::forwarding::RejectionResponder<T>;
    type Batch<T: openraft::OptionalSend + 'static> = openraft::impls::InlineBatch<T>;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// `(term, index)` of an entry.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// The candidate that this server voted for, and whether it won.
pub type Vote = alias::VoteOf<TypeConfig>;
/// `(term, server)`: a candidate or leader.
pub type LeaderId = alias::LeaderIdOf<TypeConfig>;
/// The ID of a leader that a quorum has elected, which is just its term.
pub(crate) type CommittedLeaderId = alias::CommittedLeaderIdOf<TypeConfig>;
/// One entry of the log.
pub type Entry = alias::EntryOf<TypeConfig>;
/// The contents of an entry: nothing, a [`Proposal`], or a membership.
pub type EntryPayload = alias::EntryPayloadOf<TypeConfig>;
/// The servers of the ensemble.
pub type Membership = openraft::Membership<u64, PeerNode>;
/// A membership, with the entry that set it.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
/// Which entries a snapshot covers.
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A finished snapshot file on this disk.
pub type SnapshotData = crate::storage::snapshots::SnapshotFile;
/// A snapshot and its metadata.
pub type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;
/// The log store's notification that an append is durable.
pub(crate) type IOFlushed = openraft::storage::IOFlushed<TypeConfig>;

/// One encoded command, opaque to the log.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Proposal(pub Bytes);

/// Prints only the length, because the contents may be secret.
impl fmt::Debug for Proposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Proposal({} bytes)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "proposal of {} bytes", self.0.len())
    }
}

/// A server and its addresses. These are part of every membership, so an ensemble can move without
/// a configuration change. Serialized with field names, so that fields can be added.
///
/// A node holds a complete `server.N` line, so the line can be reproduced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerNode {
    /// The host that peers connect to; empty on a server that was configured without an ensemble.
    pub host: String,
    pub quorum_port: u16,
    /// Kept only to reproduce the `server.N` line. Nothing listens on this port.
    pub election_port: u16,
    /// `host:port` for clients, where `0.0.0.0` means all addresses; empty if the line has none.
    pub client_address: String,
    /// An observer, which never votes.
    pub observer: bool,
    /// The text after `server.N=` in ZooKeeper's format, including the role. Empty for a standalone
    /// server.
    #[serde(default)]
    pub line: String,
    #[serde(default, rename = "standing")]
    pub stage: Stage,
    /// When a client last changed the membership. One member stores the time, and the rest store 0.
    /// See [`quorate_state::Configuration::changed_ms`].
    #[serde(default)]
    pub changed_ms: i64,
    /// Servers that are temporarily removed from the membership, recorded on the node that was the
    /// leader at the time. Only the leader uses this, to add them back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub returning: BTreeMap<u64, Returning>,
}

/// A server that is rejoining after losing its data. It is removed from the membership, so that the
/// leader forgets its old log position, and then added back. If the leader fails in between, the
/// next leader completes the process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Returning {
    /// The incarnation of the server's new data directory.
    pub incarnation: u64,
    pub node: PeerNode,
}

/// Whether a server is a full member, joining or leaving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    #[default]
    Member,
    /// Catches up before it gets a vote.
    Joining,
    /// Has lost its vote or is about to. The server is notified before it is removed.
    Leaving,
}

impl PeerNode {
    /// The node that a `server.N` line describes.
    pub fn of(member: &Member) -> Self {
        let address = member.addresses.first();
        let text = member.to_string();
        Self {
            host: address.map_or_else(String::new, |address| address.host.clone()),
            quorum_port: address.map_or(0, |address| address.quorum_port),
            election_port: address.map_or(0, |address| address.election_port),
            client_address: member
                .client
                .as_ref()
                .map_or_else(String::new, ToString::to_string),
            observer: member.role == config::Role::Observer,
            line: text
                .split_once('=')
                .map_or_else(String::new, |(_, line)| line.to_owned()),
            stage: Stage::Member,
            changed_ms: 0,
            returning: BTreeMap::new(),
        }
    }

    /// Returns the `host:port` that peers connect to.
    pub fn peer_address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.quorum_port)
        } else {
            format!("{}:{}", self.host, self.quorum_port)
        }
    }
}

impl fmt::Display for PeerNode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.peer_address())
    }
}
