//! The protobuf messages in etcd's files, with the fields that affect its state.
//!
//! The field numbers are those of etcd 3.7's `.proto` files. Enums are plain integers, with their values as constants.

use bytes::Bytes;
use prost::{Message, Oneof};

macro_rules! message {
    ([$(#[$doc:meta])* $name:ident] [$(($tag:tt $field:ident $json:tt ($($prost:tt)*) $names:tt $type:ty))*]) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Message)]
        pub(crate) struct $name {
            $(#[prost($($prost)*, tag = $tag)] pub(crate) $field: $type,)*
        }
    };
}

crate::declare_stored_messages!(message);

/// A record of the WAL.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    #[prost(int64, tag = "1")]
    pub(crate) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(crate) crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) data: Bytes,
}

impl Record {
    pub(crate) const METADATA: i64 = 1;
    pub(crate) const ENTRY: i64 = 2;
    pub(crate) const HARD_STATE: i64 = 3;
    pub(crate) const CRC: i64 = 4;
    pub(crate) const SNAPSHOT: i64 = 5;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Metadata {
    #[prost(uint64, tag = "1")]
    pub(crate) member_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) cluster_id: u64,
}

/// An entry of the Raft log.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Entry {
    #[prost(int32, tag = "1")]
    pub(crate) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}

impl Entry {
    pub(crate) const NORMAL: i32 = 0;
    pub(crate) const CONF_CHANGE: i32 = 1;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HardState {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) commit: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WalSnapshot {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
}

/// A `.snap` file. Its data is a [`RaftSnapshot`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapFile {
    #[prost(uint32, tag = "1")]
    pub(crate) crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) data: Bytes,
}

/// Its data is the v2 store as JSON.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RaftSnapshot {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) data: Bytes,
}

/// Its context is a member as JSON.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConfChange {
    #[prost(int32, tag = "2")]
    pub(crate) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(crate) member_id: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) context: Bytes,
}

impl ConfChange {
    pub(crate) const ADD: i32 = 0;
    pub(crate) const REMOVE: i32 = 1;
    pub(crate) const UPDATE: i32 = 2;
    pub(crate) const ADD_LEARNER: i32 = 3;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Lease {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) ttl_s: i64,
}

impl AlarmMember {
    pub(crate) const NO_SPACE: i32 = 1;
    pub(crate) const CORRUPT: i32 = 2;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct User {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) hash: Bytes,
    #[prost(string, repeated, tag = "3")]
    pub(crate) roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub(crate) options: Option<UserAddOptions>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Role {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) permissions: Vec<Permission>,
}

impl Permission {
    pub(crate) const READ: i32 = 0;
    pub(crate) const WRITE: i32 = 1;
    pub(crate) const READ_WRITE: i32 = 2;
}

/// The field that only a v2 request has: its method, or a whole [`V2Request`] inside a [`RaftRequest`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct V2Probe {
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) method: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct V2Request {
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) value: Bytes,
}

/// The data of a normal entry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RaftRequest {
    #[prost(message, optional, tag = "100")]
    pub(crate) header: Option<Header>,
    #[prost(
        oneof = "Request",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 1000, 1011, 1012, 1013, 1100, 1101, 1102, 1103, 1104, 1105, 1106, 1107, 1200, 1201, 1202, 1203, 1204, 1300, 1301, 1302"
    )]
    pub(crate) request: Option<Request>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Header {
    #[prost(string, tag = "2")]
    pub(crate) user: String,
    #[prost(uint64, tag = "3")]
    pub(crate) auth_revision: u64,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Request {
    #[prost(message, tag = "3")]
    Range(Empty),
    #[prost(message, tag = "4")]
    Put(PutRequest),
    #[prost(message, tag = "5")]
    Delete(DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(TxnRequest),
    #[prost(message, tag = "7")]
    Compact(CompactionRequest),
    #[prost(message, tag = "8")]
    Grant(LeaseGrantRequest),
    #[prost(message, tag = "9")]
    Revoke(LeaseId),
    #[prost(message, tag = "10")]
    Alarm(AlarmRequest),
    #[prost(message, tag = "11")]
    Checkpoint(Empty),
    #[prost(message, tag = "1000")]
    EnableAuth(Empty),
    #[prost(message, tag = "1011")]
    DisableAuth(Empty),
    #[prost(message, tag = "1012")]
    Authenticate(Empty),
    #[prost(message, tag = "1013")]
    AuthStatus(Empty),
    #[prost(message, tag = "1100")]
    AddUser(AddUser),
    #[prost(message, tag = "1101")]
    DeleteUser(Name),
    #[prost(message, tag = "1102")]
    GetUser(Empty),
    #[prost(message, tag = "1103")]
    ChangePassword(ChangePassword),
    #[prost(message, tag = "1104")]
    GrantRole(GrantRoleRequest),
    #[prost(message, tag = "1105")]
    RevokeRole(RevokeRoleRequest),
    #[prost(message, tag = "1106")]
    ListUsers(Empty),
    #[prost(message, tag = "1107")]
    ListRoles(Empty),
    #[prost(message, tag = "1200")]
    AddRole(Name),
    #[prost(message, tag = "1201")]
    DeleteRole(RoleName),
    #[prost(message, tag = "1202")]
    GetRole(Empty),
    #[prost(message, tag = "1203")]
    GrantPermission(GrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RevokePermission(RevokePermissionRequest),
    #[prost(message, tag = "1300")]
    SetClusterVersion(Name),
    #[prost(message, tag = "1301")]
    SetAttributes(SetAttributes),
    #[prost(message, tag = "1302")]
    SetDowngrade(Empty),
}

impl Compare {
    pub(crate) const EQUAL: i32 = 0;
    pub(crate) const GREATER: i32 = 1;
    pub(crate) const LESS: i32 = 2;
    pub(crate) const NOT_EQUAL: i32 = 3;
    pub(crate) const VERSION: i32 = 0;
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const MOD: i32 = 2;
    pub(crate) const VALUE: i32 = 3;
    pub(crate) const LEASE: i32 = 4;
}

impl AlarmRequest {
    pub(crate) const ACTIVATE: i32 = 1;
    pub(crate) const DEACTIVATE: i32 = 2;
}

/// etcd 3.4 logs the password, and later versions its hash in base64.
///
/// This and [`ChangePassword`] are not the messages of the API, because a logged password may be invalid UTF-8.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AddUser {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) password: Bytes,
    #[prost(message, optional, tag = "3")]
    pub(crate) options: Option<UserAddOptions>,
    #[prost(string, tag = "4")]
    pub(crate) hash: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ChangePassword {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) password: Bytes,
    #[prost(string, tag = "3")]
    pub(crate) hash: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SetAttributes {
    #[prost(uint64, tag = "1")]
    pub(crate) member_id: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) attributes: Option<Name>,
}

/// What a normal entry asks for.
pub(crate) enum Proposal {
    /// A new leader's first entry.
    Empty,
    V2(V2Request),
    V3(Header, Request),
}

impl Proposal {
    /// Returns `None` for a request that etcd 3.7 does not know either, or that is nested too deeply.
    pub(crate) fn decode(data: &Bytes) -> Option<Self> {
        if data.is_empty() {
            return Some(Self::Empty);
        }
        let method = V2Probe::decode(data.clone()).ok()?.method;
        if method.is_empty() {
            let RaftRequest { header, request } = Message::decode(data.clone()).ok()?;
            return Some(Self::V3(header.unwrap_or_default(), request?));
        }
        let is_bare = method.iter().all(u8::is_ascii_uppercase);
        let request = if is_bare { data.clone() } else { method };
        V2Request::decode(request).ok().map(Self::V2)
    }
}
