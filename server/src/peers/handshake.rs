//! The handshake between two servers, and requests that need none.

use serde::{Deserialize, Serialize};

/// The oldest and the newest protocol version of this program. In the second, entries and snapshots may hold the
/// key-value store. In the third, frames have checksums. In the fourth, receivers report their progress.
pub const VERSIONS: (u16, u16) = (1, 4);

/// The purpose of a connection. Each lane has its own TCP connection, so that none waits for
/// another. The numbers are sent, so they must not change.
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
    /// Identifies the server's data: drawn when its data directory was initialised.
    pub incarnation: u64,
    /// Identifies the process: drawn at its start.
    pub run: u32,
}

/// The first frame of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The oldest and the newest protocol version of the dialling server.
    pub versions: (u16, u16),
    pub lane: Lane,
    pub from: PeerIdentity,
    /// The server that is meant.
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
    /// The server is known with other data.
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
}

/// The first release's request for a server's status, sent before joining an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// Derived from the servers in the sender's configuration.
    pub cluster: u64,
    pub server: u64,
}

/// A server that has lost its data asks the leader to take it in with a new incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejoin {
    pub cluster: u64,
    pub server: u64,
    /// Higher than the one that it was known by.
    pub incarnation: u64,
    /// Drawn at its start: the leader takes in only the process that it finds at the server's address. `None`
    /// from releases before 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<u32>,
}

/// The answer to a [`Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probed {
    /// The ensemble that the server belongs to or would found.
    pub cluster: u64,
    pub server: u64,
    /// Drawn at the server's start. A server that finds another run at its own address shares its
    /// id with another process.
    pub run: u32,
    pub standing: Standing,
    /// The sender's incarnation, if known. Only a settled server can tell.
    pub known: Option<u64>,
    /// Whether the sender is a member.
    pub member: bool,
}

/// Asks for a server's status: before joining an ensemble, and as the leader before changing the
/// members. Unlike a [`Hello`] it is never refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusAsked {
    pub server: u64,
    /// The ensemble of the sender's data; 0 without data.
    pub cluster: u64,
    /// Drawn at the sender's start.
    pub run: u32,
    /// The last zxid of the znodes that ZooKeeper has left the sender, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zookeeper_zxid: Option<i64>,
}

/// The answer to a [`StatusAsked`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStatus {
    /// The ensemble of the server's data; 0 without data.
    pub cluster: u64,
    pub server: u64,
    /// Drawn at the server's start. A server that finds another run at its own address shares its
    /// id with another process.
    pub run: u32,
    pub standing: Standing,
    /// The sender's incarnation, if known. Only a settled server can tell.
    #[serde(default)]
    pub known: Option<u64>,
    /// Whether the sender is a member.
    #[serde(default)]
    pub member: bool,
    /// The last entry that the sender has acknowledged. Only its leader knows.
    #[serde(default)]
    pub acknowledged: Option<u64>,
    /// The `server.N` lines in its configuration. `None` from the first release.
    #[serde(default)]
    pub lines: Option<Vec<String>>,
    /// The voters according to its data.
    #[serde(default)]
    pub voters: Vec<u64>,
    /// A summary of its data; `None` without data.
    #[serde(default)]
    pub history: Option<History>,
    /// The ensemble that it supports, or that it has founded and that had no leader yet.
    #[serde(default)]
    pub founding: Option<Founding>,
    /// Older ensembles that this one's data come from.
    #[serde(default)]
    pub continued: Vec<u64>,
    /// What ZooKeeper has left this server, which has no data of its own yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<ZookeeperHistory>,
    /// Whether this server has znodes that are as old as the sender's `zookeeper_zxid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_older_znodes: Option<bool>,
    /// Whether this server sends its clients to others, before it is stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// Its wall clock, in milliseconds since 1970. `None` before it has started, and from releases before 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<i64>,
    /// Whether its disk is full, so that it takes no writes of clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub full: bool,
}

/// The status of a server of the first release.
impl From<Probed> for ServerStatus {
    fn from(probed: Probed) -> Self {
        Self {
            cluster: probed.cluster,
            server: probed.server,
            run: probed.run,
            standing: probed.standing,
            known: probed.known,
            member: probed.member,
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

/// A summary of a server's data, for people who have to choose between several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    pub last_zxid: i64,
    pub znodes: u64,
    /// Clients have never written, so nothing would be lost.
    pub unused: bool,
    /// Of etcd's clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
}

impl History {
    /// `5 znodes, 20 keys, last zxid 0x1f`.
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

/// How far the data go that ZooKeeper has left a server. The greatest wins, as in ZooKeeper's election.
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

/// A proposed ensemble. All its founders begin with exactly this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The server that proposes it.
    pub by: u64,
    /// The ensemble's new id.
    pub cluster: u64,
    /// All others are higher.
    pub first_zxid: i64,
    /// The `server.N` lines of its members.
    pub lines: Vec<String>,
}

/// A server's progress towards serving clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum Standing {
    /// It has no data and has never voted.
    New,
    /// It has founded an ensemble that has had no leader yet.
    Founding,
    /// It has data, but may lag behind its ensemble.
    Unsettled,
    /// It is up to date with its ensemble.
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
