//! The handshake between two servers, and requests that need none.

use serde::{Deserialize, Serialize};

/// The oldest and the newest supported protocol version. Release 0.6 was the first with version 5.
pub(crate) const VERSIONS: (u16, u16) = (5, 5);

/// Ends every refusal for lack of a common protocol version, in the logs of both servers.
pub(super) const UPGRADE_PATH: &str = "releases before 0.6 cannot run beside this one: upgrade all servers to \
     0.6 first, or stop all servers and start the new release";

/// The purpose of a connection. Each lane has its own TCP connection, so that none blocks another.
/// The numbers are part of the wire format and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum Lane {
    /// Log entries.
    Replication,
    /// The leader's heartbeats.
    Heartbeat,
    /// Snapshot files.
    Snapshot,
    /// Votes and other requests.
    Control,
    /// Writes for the leader.
    Forward,
}

impl From<Lane> for u8 {
    fn from(lane: Lane) -> Self {
        match lane {
            Lane::Replication => 1,
            Lane::Heartbeat => 2,
            Lane::Snapshot => 3,
            Lane::Control => 4,
            Lane::Forward => 5,
        }
    }
}

impl TryFrom<u8> for Lane {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        match number {
            1 => Ok(Self::Replication),
            2 => Ok(Self::Heartbeat),
            3 => Ok(Self::Snapshot),
            4 => Ok(Self::Control),
            5 => Ok(Self::Forward),
            _ => Err("an unknown lane"),
        }
    }
}

/// How a server identifies itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerIdentity {
    /// The ensemble's id.
    pub cluster: u64,
    pub server: u64,
    /// Identifies the server's data. Chosen when its data directory was initialised.
    pub incarnation: u64,
    /// Identifies the process. Chosen at random at startup.
    pub run: u32,
}

/// The first frame of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The oldest and the newest protocol version of the dialling server.
    pub versions: (u16, u16),
    pub lane: Lane,
    pub from: PeerIdentity,
    /// The server that the dialler intends to reach.
    pub to: u64,
    /// The term of the leader that forwarded writes are meant for, unless their frames name a later one; 0 on other lanes.
    pub term: u64,
}

/// Accepts a [`Hello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub version: u16,
    pub host: PeerIdentity,
}

/// Why a connection was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum RefusalCode {
    /// No common protocol version.
    Version,
    /// Another ensemble.
    Cluster,
    /// This is not the server that was dialled.
    WrongServer,
    /// The ensemble has recorded a different data directory for this server id.
    ReusedId,
    /// Not a member of the ensemble.
    Stranger,
    /// Still starting.
    Starting,
    /// The writes are for another leader.
    NotLeader,
    /// A reason from a later version.
    Other,
}

impl From<RefusalCode> for u8 {
    fn from(code: RefusalCode) -> Self {
        match code {
            RefusalCode::Version => 1,
            RefusalCode::Cluster => 2,
            RefusalCode::WrongServer => 3,
            RefusalCode::ReusedId => 4,
            RefusalCode::Stranger => 5,
            RefusalCode::Starting => 6,
            RefusalCode::NotLeader => 7,
            RefusalCode::Other => 0,
        }
    }
}

impl From<u8> for RefusalCode {
    fn from(number: u8) -> Self {
        match number {
            1 => Self::Version,
            2 => Self::Cluster,
            3 => Self::WrongServer,
            4 => Self::ReusedId,
            5 => Self::Stranger,
            6 => Self::Starting,
            7 => Self::NotLeader,
            _ => Self::Other,
        }
    }
}

/// A refusal: the kind of reason, and a text for the logs of both servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    pub code: RefusalCode,
    pub reason: String,
}

impl Refusal {
    pub fn new(code: RefusalCode, reason: impl Into<String>) -> Self {
        Self {
            code,
            reason: reason.into(),
        }
    }

    /// Refuses a connection that `from` has meant for server `expected`, but that has reached `found`.
    pub(super) fn for_wrong_server(from: PeerIdentity, expected: u64, found: PeerIdentity) -> Self {
        let (caller, cluster) = (from.server, from.cluster);
        let (server, theirs) = (found.server, found.cluster);
        let reason = match theirs == cluster {
            true => format!(
                "server {server} responded at the address of server {expected}: check the addresses on server {caller}"
            ),
            false => format!(
                "the server at the address of server {expected} has data of another ensemble: it is server {server} of \
                 ensemble {theirs:016x}, and was contacted by ensemble {cluster:016x}; if it should join ensemble \
                 {cluster:016x} without its data, stop it, empty it with `quorate set-aside`, and start it with myid \
                 {expected} and that ensemble's server.N lines; otherwise correct or remove that ensemble's line for \
                 server {expected}"
            ),
        };
        Self::new(RefusalCode::WrongServer, reason)
    }

    /// Refuses a server that supports only the protocol versions from `oldest` to `newest`.
    pub(super) fn for_versions(server: u64, (oldest, newest): (u16, u16)) -> Self {
        let reason = format!(
            "server {server} supports versions {oldest} to {newest} of the peer protocol, and its \
             peer {} to {}; {UPGRADE_PATH}",
            VERSIONS.0, VERSIONS.1
        );
        Self::new(RefusalCode::Version, reason)
    }
}

/// A request to the leader, from a server that has lost its data, to rejoin with a new incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejoin {
    pub cluster: u64,
    pub server: u64,
    /// The new incarnation, which must be higher than the recorded one.
    pub incarnation: u64,
    /// Identifies the sender's process: the leader accepts only the process that it finds at the
    /// server's address. `None` from releases before 0.2.0, which are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<u32>,
}

/// A request for a server's status, sent before joining an ensemble, and by the leader before a
/// membership change. Unlike a [`Hello`], it is never refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusAsked {
    pub server: u64,
    /// The ensemble of the sender's data; 0 without data.
    pub cluster: u64,
    /// Identifies the sender's process.
    pub run: u32,
    /// The last zxid of the ZooKeeper data that the sender found, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zookeeper_zxid: Option<i64>,
}

/// The response to a [`StatusAsked`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStatus {
    /// The ensemble of the server's data; 0 without data.
    pub cluster: u64,
    pub server: u64,
    /// Chosen at random at startup. A server that finds another run at its own address shares its
    /// id with another process.
    pub run: u32,
    pub standing: Standing,
    /// The requester's incarnation, if known. Only a settled server reports it.
    #[serde(default)]
    pub known: Option<u64>,
    /// Whether the requester is a member.
    #[serde(default)]
    pub member: bool,
    /// The last entry that the requester has acknowledged. Only the leader reports it.
    #[serde(default)]
    pub acknowledged: Option<u64>,
    /// The `server.N` lines in the server's configuration.
    #[serde(default)]
    pub lines: Option<Vec<String>>,
    /// The voters according to the server's data.
    #[serde(default)]
    pub voters: Vec<u64>,
    /// A summary of the server's data; `None` without data.
    #[serde(default)]
    pub history: Option<History>,
    /// Always `None`. The field keeps its place in the encoding.
    #[serde(default)]
    pub founding: Option<Founding>,
    /// Older ensembles that this ensemble's data came from.
    #[serde(default)]
    pub continued: Vec<u64>,
    /// A summary of the ZooKeeper or etcd data that the server found for migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<ZookeeperHistory>,
    /// Whether the server has znodes created at or before the requester's `zookeeper_zxid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_older_znodes: Option<bool>,
    /// Whether the server is moving its clients to peers before it is stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// The server's wall clock, in milliseconds since 1970. `None` during startup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<i64>,
    /// Whether the server's disk is full, so that it accepts no client writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub full: bool,
}

#[cfg(test)]
impl ServerStatus {
    /// Returns a status with defaults in all other fields.
    pub(crate) fn of(server: u64, standing: Standing) -> Self {
        Self {
            cluster: 0,
            server,
            run: 0,
            standing,
            known: None,
            member: false,
            acknowledged: None,
            lines: None,
            voters: Vec::new(),
            history: None,
            founding: None,
            continued: Vec::new(),
            zookeeper: None,
            has_older_znodes: None,
            draining: false,
            time_ms: None,
            full: false,
        }
    }
}

/// A summary of a server's data, for operators who must choose between several servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    pub last_zxid: i64,
    pub znodes: u64,
    /// Clients have never written, so nothing would be lost.
    pub unused: bool,
    /// The number of keys in the etcd key-value store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
}

impl History {
    /// Formats the summary, such as `5 znodes, 20 keys, last zxid 0x1f`.
    pub(crate) fn describe(&self) -> String {
        let keys = self
            .keys
            .map(|keys| format!(", {keys} keys"))
            .unwrap_or_default();
        format!(
            "{} znodes{keys}, last zxid {:#x}",
            self.znodes, self.last_zxid
        )
    }
}

/// The position of the ZooKeeper data that a server found. The greatest wins, as in ZooKeeper's
/// election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ZookeeperHistory {
    /// The epoch of the last leader that the server has followed.
    pub epoch: i64,
    pub last_zxid: i64,
    /// The highest epoch that the server knows of.
    pub accepted_epoch: i64,
    pub znodes: u64,
}

/// A proposed ensemble. All servers that bootstrap it start from exactly these values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The server that proposes it.
    pub by: u64,
    /// The ensemble's new id.
    pub cluster: u64,
    /// The ensemble's initial zxid; all later ones are higher.
    pub first_zxid: i64,
    /// The `server.N` lines of its members.
    pub lines: Vec<String>,
}

/// A server's progress towards serving clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum Standing {
    /// The server has no data and has never voted.
    New,
    /// The server has bootstrapped an ensemble that has had no leader yet.
    Founding,
    /// The server has data, but may lag behind its ensemble.
    Unsettled,
    /// The server is up to date with its ensemble.
    Settled,
}

impl From<Standing> for u8 {
    fn from(standing: Standing) -> Self {
        match standing {
            Standing::New => 1,
            Standing::Founding => 2,
            Standing::Unsettled => 3,
            Standing::Settled => 4,
        }
    }
}

impl TryFrom<u8> for Standing {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        match number {
            1 => Ok(Self::New),
            2 => Ok(Self::Founding),
            3 => Ok(Self::Unsettled),
            4 => Ok(Self::Settled),
            _ => Err("an unknown standing"),
        }
    }
}
