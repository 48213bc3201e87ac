//! Client requests: one record per operation.
//!
//! Strings are kept as the client sent them. Paths are validated when the request is applied,
//! because the order of checks is part of the protocol: an invalid ACL is reported before a missing
//! parent.

use std::fmt;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::extension::{ExtendedRead, ExtendedWrite};
use crate::jute;
use crate::multi::{self, MultiOp, ReadOp};
use crate::op::OpCode;
use crate::types::{AclEntry, Zxid};

/// The body of [`Request::PingWithQuestion`]. ZooKeeper servers ignore the body of a ping.
const PING_QUESTION: [u8; 4] = *b"lead";

/// The request record of `create`, `create2` and `createContainer`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Create {
    /// The path to create, or its prefix for a sequential mode.
    pub path: String,
    /// The znode's data. `None` is null, which is distinct from empty.
    pub data: Option<Bytes>,
    /// The ACL as sent, not yet validated; see [`crate::Acl::resolve`].
    pub acl: Vec<AclEntry>,
    /// The create mode as a number; see [`crate::CreateMode::from_flags`].
    pub flags: i32,
}

/// The request record of `createTTL`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTtl {
    /// The path to create, or its prefix for a sequential mode.
    pub path: String,
    /// The znode's data. `None` is null, which is distinct from empty.
    pub data: Option<Bytes>,
    /// The ACL as sent, not yet validated; see [`crate::Acl::resolve`].
    pub acl: Vec<AclEntry>,
    /// The create mode as a number; see [`crate::CreateMode::from_flags`].
    pub flags: i32,
    /// The TTL in milliseconds.
    pub ttl_ms: i64,
}

/// The request record of `delete`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// The znode to delete.
    pub path: String,
    /// The expected version; -1 for any.
    pub version: i32,
}

/// The request record of `setData`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetData {
    /// The znode to set.
    pub path: String,
    /// The znode's data. `None` is null, which is distinct from empty.
    pub data: Option<Bytes>,
    /// The expected version; -1 for any.
    pub version: i32,
}

/// The request record of `setACL`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAcl {
    /// The znode whose ACL to set.
    pub path: String,
    /// The ACL as sent, not yet validated; see [`crate::Acl::resolve`].
    pub acl: Vec<AclEntry>,
    /// The expected ACL version (`aversion`); -1 for any.
    pub version: i32,
}

/// A condition in a multi: the znode exists and has this version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The znode that must exist.
    pub path: String,
    /// The expected version; -1 for any.
    pub version: i32,
}

/// The request record of `exists`, `getData`, `getChildren` and `getChildren2`: a read that may set
/// a watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watched {
    /// The znode to read.
    pub path: String,
    /// Whether to set a watch.
    pub watch: bool,
}

/// The request record of `getACL`, `getAllChildrenNumber` and `sync`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathOnly {
    /// The znode to read. `sync` ignores it.
    pub path: String,
}

/// The request record of `getEphemerals`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetEphemerals {
    /// A string the paths must start with; null, blank and "/" mean all.
    pub prefix: Option<String>,
}

/// The request record of `auth`. `Debug` does not show the credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Auth {
    /// Ignored; clients send 0.
    pub auth_type: i32,
    /// The scheme of the credentials below.
    pub scheme: Option<String>,
    /// For the scheme `digest`, `user:password`.
    pub auth: Option<Bytes>,
}

/// The request record of `sasl`. `Debug` does not show the token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sasl {
    /// The mechanism's token.
    pub token: Option<Bytes>,
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth")
            .field("scheme", &self.scheme)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sasl(..)")
    }
}

/// The watches that a client had when its last connection ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWatches {
    /// The highest zxid the client saw.
    pub relative_zxid: Zxid,
    /// Watches set by `getData`, or by `exists` on an existing znode.
    pub data: Vec<String>,
    /// Watches set by `exists` on a missing znode.
    pub exist: Vec<String>,
    /// Watches set by `getChildren`.
    pub child: Vec<String>,
}

/// Like [`SetWatches`], plus the persistent watches set by `addWatch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWatches2 {
    /// The highest zxid the client saw.
    pub relative_zxid: Zxid,
    /// Watches set by `getData`, or by `exists` on an existing znode.
    pub data: Vec<String>,
    /// Watches set by `exists` on a missing znode.
    pub exist: Vec<String>,
    /// Watches set by `getChildren`.
    pub child: Vec<String>,
    /// Watches set by `addWatch` with mode 0.
    pub persistent: Vec<String>,
    /// Watches set by `addWatch` with mode 1.
    pub persistent_recursive: Vec<String>,
}

impl From<SetWatches> for SetWatches2 {
    fn from(old: SetWatches) -> Self {
        Self {
            relative_zxid: old.relative_zxid,
            data: old.data,
            exist: old.exist,
            child: old.child,
            persistent: Vec::new(),
            persistent_recursive: Vec::new(),
        }
    }
}

/// The request record of `addWatch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddWatch {
    /// The path to watch. It need not exist, nor be valid.
    pub path: String,
    /// 0 persistent, 1 persistent recursive.
    pub mode: i32,
}

/// The request record of `checkWatches` and `removeWatches`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchesOfType {
    /// The exact path of the watches.
    pub path: String,
    /// 1 children, 2 data, 3 any, 4 persistent, 5 persistent recursive.
    pub watcher_type: i32,
}

/// The request record of `reconfig`. Set either `joining` and `leaving`, or `new_members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconfig {
    /// Servers to add or change, separated by commas.
    pub joining: Option<String>,
    /// Ids of the servers to remove, separated by commas.
    pub leaving: Option<String>,
    /// The complete new membership, separated by commas.
    pub new_members: Option<String>,
    /// The expected configuration version; -1 for any.
    pub config_version: i64,
}

/// One request, decoded by the operation code of its header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Creates a znode and returns its path.
    Create(Create),
    /// Creates a znode and returns path and stat.
    Create2(Create),
    /// Creates a container.
    CreateContainer(Create),
    /// Creates a znode with a time to live.
    CreateTtl(CreateTtl),
    /// Removes a znode.
    Delete(Delete),
    /// Replaces a znode's data.
    SetData(SetData),
    /// Replaces a znode's ACL.
    SetAcl(SetAcl),
    /// Valid inside a multi only.
    Check(Check),
    /// Applies several writes atomically.
    Multi(Vec<MultiOp>),
    /// Several reads, each with its own result.
    MultiRead(Vec<ReadOp>),
    /// Reads a znode's stat. Can also watch a znode that does not exist yet.
    Exists(Watched),
    /// A znode's data and stat.
    GetData(Watched),
    /// The names of a znode's children.
    GetChildren(Watched),
    /// The names of a znode's children, and its stat.
    GetChildren2(Watched),
    /// A znode's ACL and stat.
    GetAcl(PathOnly),
    /// How many descendants a znode has.
    GetAllChildrenNumber(PathOnly),
    /// The session's ephemeral znodes.
    GetEphemerals(GetEphemerals),
    /// Waits until the server has caught up with the leader.
    Sync(PathOnly),
    /// Keeps the session alive.
    Ping,
    /// A Quorate ping that asks the server to confirm that the leader knows the session is alive.
    /// The question is in the body, which other servers ignore.
    PingWithQuestion,
    /// Changes the members of the ensemble.
    Reconfig(Reconfig),
    /// Checks whether the connection has a watch on a path.
    CheckWatches(WatchesOfType),
    /// Removes watches from the connection.
    RemoveWatches(WatchesOfType),
    /// Restores a client's watches after a reconnect.
    SetWatches(SetWatches),
    /// Like `SetWatches`, but also restores persistent watches.
    SetWatches2(SetWatches2),
    /// Adds a persistent watch.
    AddWatch(AddWatch),
    /// The connection's identities.
    WhoAmI,
    /// Adds an identity to the connection.
    Auth(Auth),
    /// One round of a SASL exchange.
    Sasl(Sasl),
    /// Ends the session.
    CloseSession,
    /// An extension write, which Apache ZooKeeper lacks.
    ExtendedWrite(ExtendedWrite),
    /// An extension read, which Apache ZooKeeper lacks.
    ExtendedRead(ExtendedRead),
}

impl Request {
    /// Decodes what follows the header of a request for `op`.
    ///
    /// # Errors
    ///
    /// Any [`jute::Error`]. A server responds with `MarshallingError` and keeps the connection
    /// open, except for `auth` and `sasl` requests, where it closes the connection.
    pub fn decode(op: OpCode, body: &[u8]) -> Result<Self, jute::Error> {
        Ok(match op {
            OpCode::Create => Self::Create(jute::decode(body)?),
            OpCode::Create2 => Self::Create2(jute::decode(body)?),
            OpCode::CreateContainer => Self::CreateContainer(jute::decode(body)?),
            OpCode::CreateTtl => Self::CreateTtl(jute::decode(body)?),
            OpCode::Delete => Self::Delete(jute::decode(body)?),
            OpCode::SetData => Self::SetData(jute::decode(body)?),
            OpCode::SetAcl => Self::SetAcl(jute::decode(body)?),
            OpCode::Check => Self::Check(jute::decode(body)?),
            OpCode::Multi => Self::Multi(multi::decode_writes(body)?),
            OpCode::MultiRead => Self::MultiRead(multi::decode_reads(body)?),
            OpCode::Exists => Self::Exists(jute::decode(body)?),
            OpCode::GetData => Self::GetData(jute::decode(body)?),
            OpCode::GetChildren => Self::GetChildren(jute::decode(body)?),
            OpCode::GetChildren2 => Self::GetChildren2(jute::decode(body)?),
            OpCode::GetAcl => Self::GetAcl(jute::decode(body)?),
            OpCode::GetAllChildrenNumber => Self::GetAllChildrenNumber(jute::decode(body)?),
            OpCode::GetEphemerals => Self::GetEphemerals(jute::decode(body)?),
            OpCode::Sync => Self::Sync(jute::decode(body)?),
            OpCode::Ping if body.starts_with(&PING_QUESTION) => Self::PingWithQuestion,
            OpCode::Ping => Self::Ping,
            OpCode::Reconfig => Self::Reconfig(jute::decode(body)?),
            OpCode::CheckWatches => Self::CheckWatches(jute::decode(body)?),
            OpCode::RemoveWatches => Self::RemoveWatches(jute::decode(body)?),
            OpCode::SetWatches => Self::SetWatches(jute::decode(body)?),
            OpCode::SetWatches2 => Self::SetWatches2(jute::decode(body)?),
            OpCode::AddWatch => Self::AddWatch(jute::decode(body)?),
            OpCode::WhoAmI => Self::WhoAmI,
            OpCode::Auth => Self::Auth(jute::decode(body)?),
            OpCode::Sasl => Self::Sasl(jute::decode(body)?),
            OpCode::CloseSession => Self::CloseSession,
            _ => match ExtendedWrite::decode_next(op, &mut { body })? {
                Some(write) => Self::ExtendedWrite(write),
                None => ExtendedRead::decode_next(op, &mut { body })?
                    .map(Self::ExtendedRead)
                    .ok_or_else(|| jute::Error::Invalid(format!("{op:?} has no record")))?,
            },
        })
    }

    /// Appends the request body to `out`. The caller writes the header.
    ///
    /// # Errors
    ///
    /// [`jute::Error::TooLong`] if a string or list is too long for a frame.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), jute::Error> {
        match self {
            Self::Create(r) | Self::Create2(r) | Self::CreateContainer(r) => jute::encode(r, out),
            Self::CreateTtl(r) => jute::encode(r, out),
            Self::Delete(r) => jute::encode(r, out),
            Self::SetData(r) => jute::encode(r, out),
            Self::SetAcl(r) => jute::encode(r, out),
            Self::Check(r) => jute::encode(r, out),
            Self::Multi(ops) => multi::encode_writes(ops, out),
            Self::MultiRead(ops) => multi::encode_reads(ops, out),
            Self::Exists(r) | Self::GetData(r) | Self::GetChildren(r) | Self::GetChildren2(r) => {
                jute::encode(r, out)
            }
            Self::GetAcl(r) | Self::GetAllChildrenNumber(r) | Self::Sync(r) => jute::encode(r, out),
            Self::GetEphemerals(r) => jute::encode(r, out),
            Self::Reconfig(r) => jute::encode(r, out),
            Self::CheckWatches(r) | Self::RemoveWatches(r) => jute::encode(r, out),
            Self::SetWatches(r) => jute::encode(r, out),
            Self::SetWatches2(r) => jute::encode(r, out),
            Self::AddWatch(r) => jute::encode(r, out),
            Self::Auth(r) => jute::encode(r, out),
            Self::Sasl(r) => jute::encode(r, out),
            Self::ExtendedWrite(write) => write.encode(out),
            Self::ExtendedRead(read) => read.encode(out),
            Self::PingWithQuestion => {
                out.extend_from_slice(&PING_QUESTION);
                Ok(())
            }
            Self::Ping | Self::WhoAmI | Self::CloseSession => Ok(()),
        }
    }

    /// The code in the header of this request.
    pub fn op(&self) -> OpCode {
        match self {
            Self::Create(_) => OpCode::Create,
            Self::Create2(_) => OpCode::Create2,
            Self::CreateContainer(_) => OpCode::CreateContainer,
            Self::CreateTtl(_) => OpCode::CreateTtl,
            Self::Delete(_) => OpCode::Delete,
            Self::SetData(_) => OpCode::SetData,
            Self::SetAcl(_) => OpCode::SetAcl,
            Self::Check(_) => OpCode::Check,
            Self::Multi(_) => OpCode::Multi,
            Self::MultiRead(_) => OpCode::MultiRead,
            Self::Exists(_) => OpCode::Exists,
            Self::GetData(_) => OpCode::GetData,
            Self::GetChildren(_) => OpCode::GetChildren,
            Self::GetChildren2(_) => OpCode::GetChildren2,
            Self::GetAcl(_) => OpCode::GetAcl,
            Self::GetAllChildrenNumber(_) => OpCode::GetAllChildrenNumber,
            Self::GetEphemerals(_) => OpCode::GetEphemerals,
            Self::Sync(_) => OpCode::Sync,
            Self::Ping | Self::PingWithQuestion => OpCode::Ping,
            Self::Reconfig(_) => OpCode::Reconfig,
            Self::CheckWatches(_) => OpCode::CheckWatches,
            Self::RemoveWatches(_) => OpCode::RemoveWatches,
            Self::SetWatches(_) => OpCode::SetWatches,
            Self::SetWatches2(_) => OpCode::SetWatches2,
            Self::AddWatch(_) => OpCode::AddWatch,
            Self::WhoAmI => OpCode::WhoAmI,
            Self::Auth(_) => OpCode::Auth,
            Self::Sasl(_) => OpCode::Sasl,
            Self::CloseSession => OpCode::CloseSession,
            Self::ExtendedWrite(write) => write.op(),
            Self::ExtendedRead(read) => read.op(),
        }
    }

    /// Returns true if the request, or any operation in it, is an extension that Apache ZooKeeper
    /// lacks.
    pub fn is_extension(&self) -> bool {
        match self {
            Self::Multi(ops) => ops.iter().any(|op| matches!(op, MultiOp::Extended(_))),
            Self::MultiRead(ops) => !ops
                .iter()
                .all(|op| matches!(op, ReadOp::GetData(_) | ReadOp::GetChildren(_))),
            _ => self.op().is_extension(),
        }
    }
}
