//! The fields of each message: number, name, its name in JSON where that is another, and kind.

use bytes::Bytes;
use serde_json::{Map, Value};

use super::Format;
use super::json::{Fields, Json};
use super::pieces::{Key, Step};
use super::shape::{Field, Shape, defer_field, write_json_field};

macro_rules! messages {
    ($($(#[doc = $doc:literal])* $name:ident { $($fields:tt)* })*) => {
        $(message!([$(#[doc = $doc])* $name] [] $($fields)*);)*
    };
}

/// Takes one field after the other from the right, and notes in the middle what it is to prost and to Rust.
macro_rules! message {
    ($head:tt $done:tt $tag:tt $field:ident $(($json:literal))?: $kind:tt $(, $($rest:tt)*)?) => {
        message!(@kind $kind ($head $done $tag $field [$($json,)? stringify!($field)] $($($rest)*)?));
    };
    (@kind int64 $all:tt) => { message!(@add (int64) [] i64, $all); };
    (@kind uint64 $all:tt) => { message!(@add (uint64) [] u64, $all); };
    (@kind uint32 $all:tt) => { message!(@add (uint32) [] u32, $all); };
    (@kind bool $all:tt) => { message!(@add (bool) [] bool, $all); };
    (@kind string $all:tt) => { message!(@add (string) [] String, $all); };
    (@kind bytes $all:tt) => { message!(@add (bytes = "bytes") [] Bytes, $all); };
    (@kind ($($name:literal)|*) $all:tt) => { message!(@add (int32) [$($name),*] i32, $all); };
    (@kind [($($name:literal)|*)] $all:tt) => { message!(@add (int32, repeated) [$($name),*] Vec<i32>, $all); };
    (@kind [string] $all:tt) => { message!(@add (string, repeated) [] Vec<String>, $all); };
    (@kind [bytes] $all:tt) => { message!(@add (bytes = "bytes", repeated) [] Vec<Bytes>, $all); };
    (@kind [$of:ident] $all:tt) => { message!(@add (message, repeated) [] Vec<$of>, $all); };
    (@kind $of:ident $all:tt) => { message!(@add (message, optional) [] Option<$of>, $all); };
    (@add $prost:tt $names:tt $type:ty, ($head:tt [$($done:tt)*] $tag:tt $field:ident $json:tt $($rest:tt)*)) => {
        message!($head [$($done)* ($tag $field $json $prost $names $type)] $($rest)*);
    };
    (
        [$(#[doc = $doc:literal])* $name:ident]
        [$(($tag:tt $field:ident [$json:expr $(, $_rust:expr)?] ($($prost:tt)*) $names:tt $type:ty))*]
    ) => {
        $(#[doc = $doc])*
        #[derive(Clone, prost::Message)]
        pub struct $name {
            $(#[prost($($prost)*, tag = $tag)] pub $field: $type,)*
        }

        impl Shape for $name {
            fn defer_fields(&mut self, _format: Format) -> Vec<Step> {
                let steps: Vec<Option<Step>> =
                    vec![$(defer_field(Key { tag: $tag, name: $json }, &mut self.$field, &$names, _format)),*];
                steps.into_iter().flatten().collect()
            }

            fn write_json(&self, out: &mut Vec<u8>) {
                out.push(b'{');
                $(write_json_field($json, &self.$field, &$names, out);)*
                out.push(b'}');
            }

            fn list_bytes(&self) -> usize {
                0 $(+ Field::list_bytes(&self.$field))*
            }

            fn decoded_field_bytes(tag: usize, _payload: &[u8], _depth: usize) -> Option<usize> {
                match tag {
                    $($tag => <$type>::decoded_bytes(_payload, _depth),)*
                    _ => Some(0),
                }
            }
        }

        impl Json for $name {
            fn to_json(&self, _: &[&str]) -> Option<Value> {
                Some(object(&mut [$(($json, self.$field.to_json(&$names))),*]))
            }

            fn from_json(value: Value, _: &[&str]) -> Result<Self, String> {
                let _fields = &mut Fields::of(value)?;
                Ok(Self { $($field: _fields.take($json, &$names)?),* })
            }
        }
    };
}

fn object(fields: &mut [(&str, Option<Value>)]) -> Value {
    let given = fields
        .iter_mut()
        .filter_map(|(name, value)| Some(((*name).to_owned(), value.take()?)));
    given.collect::<Map<_, _>>().into()
}

messages! {
    /// Any request without fields.
    Empty {}
    ResponseHeader { 1 cluster_id: uint64, 2 member_id: uint64, 3 revision: int64, 4 raft_term: uint64 }
    /// Any response with nothing but its header.
    Acknowledgement { 1 header: ResponseHeader }
    KeyValue {
        1 key: bytes, 2 create_revision: int64, 3 mod_revision: int64, 4 version: int64, 5 value: bytes, 6 lease: int64
    }

    RangeRequest {
        1 key: bytes, 2 range_end: bytes, 3 limit: int64, 4 revision: int64,
        5 sort_order: ("NONE" | "ASCEND" | "DESCEND"), 6 sort_target: ("KEY" | "VERSION" | "CREATE" | "MOD" | "VALUE"),
        7 serializable: bool, 8 keys_only: bool, 9 count_only: bool,
        10 min_mod_revision: int64, 11 max_mod_revision: int64, 12 min_create_revision: int64, 13 max_create_revision: int64
    }
    RangeResponse { 1 header: ResponseHeader, 2 kvs: [KeyValue], 3 more: bool, 4 count: int64 }
    RangeStreamResponse { 1 range_response: RangeResponse }
    PutRequest { 1 key: bytes, 2 value: bytes, 3 lease: int64, 4 prev_kv: bool, 5 ignore_value: bool, 6 ignore_lease: bool }
    PutResponse { 1 header: ResponseHeader, 2 prev_kv: KeyValue }
    DeleteRangeRequest { 1 key: bytes, 2 range_end: bytes, 3 prev_kv: bool }
    DeleteRangeResponse { 1 header: ResponseHeader, 2 deleted: int64, 3 prev_kvs: [KeyValue] }
    RequestOp {
        1 request_range: RangeRequest, 2 request_put: PutRequest, 3 request_delete_range: DeleteRangeRequest,
        4 request_txn: TxnRequest
    }
    ResponseOp {
        1 response_range: RangeResponse, 2 response_put: PutResponse, 3 response_delete_range: DeleteRangeResponse,
        4 response_txn: TxnResponse
    }
    Compare {
        1 result: ("EQUAL" | "GREATER" | "LESS" | "NOT_EQUAL"), 2 target: ("VERSION" | "CREATE" | "MOD" | "VALUE" | "LEASE"),
        3 key: bytes, 4 version: int64, 5 create_revision: int64, 6 mod_revision: int64, 7 value: bytes, 8 lease: int64,
        64 range_end: bytes
    }
    TxnRequest { 1 compare: [Compare], 2 success: [RequestOp], 3 failure: [RequestOp] }
    TxnResponse { 1 header: ResponseHeader, 2 succeeded: bool, 3 responses: [ResponseOp] }
    CompactionRequest { 1 revision: int64, 2 physical: bool }

    WatchRequest { 1 create_request: WatchCreateRequest, 2 cancel_request: WatchCancelRequest, 3 progress_request: Empty }
    WatchCreateRequest {
        1 key: bytes, 2 range_end: bytes, 3 start_revision: int64, 4 progress_notify: bool,
        5 filters: [("NOPUT" | "NODELETE")], 6 prev_kv: bool, 7 watch_id: int64, 8 fragment: bool
    }
    WatchCancelRequest { 1 watch_id: int64 }
    Event { 1 kind("type"): ("PUT" | "DELETE"), 2 kv: KeyValue, 3 prev_kv: KeyValue }
    WatchResponse {
        1 header: ResponseHeader, 2 watch_id: int64, 3 created: bool, 4 canceled: bool, 5 compact_revision: int64,
        6 cancel_reason: string, 7 fragment: bool, 11 events: [Event]
    }

    LeaseGrantRequest { 1 ttl("TTL"): int64, 2 id("ID"): int64 }
    /// To revoke a lease or keep it alive, and a lease in a list.
    LeaseId { 1 id("ID"): int64 }
    /// To a grant, and to a keep-alive.
    LeaseResponse { 1 header: ResponseHeader, 2 id("ID"): int64, 3 ttl("TTL"): int64 }
    LeaseTimeToLiveRequest { 1 id("ID"): int64, 2 keys: bool }
    LeaseTimeToLiveResponse {
        1 header: ResponseHeader, 2 id("ID"): int64, 3 ttl("TTL"): int64, 4 granted_ttl("grantedTTL"): int64, 5 keys: [bytes]
    }
    LeaseLeasesResponse { 1 header: ResponseHeader, 2 leases: [LeaseId] }

    LockRequest { 1 name: bytes, 2 lease: int64 }
    LockResponse { 1 header: ResponseHeader, 2 key: bytes }
    UnlockRequest { 1 key: bytes }
    CampaignRequest { 1 name: bytes, 2 lease: int64, 3 value: bytes }
    LeaderKey { 1 name: bytes, 2 key: bytes, 3 rev: int64, 4 lease: int64 }
    CampaignResponse { 1 header: ResponseHeader, 2 leader: LeaderKey }
    LeaderRequest { 1 name: bytes }
    LeaderResponse { 1 header: ResponseHeader, 2 kv: KeyValue }
    /// Without the value also to resign.
    ProclaimRequest { 1 leader: LeaderKey, 2 value: bytes }

    MemberListRequest { 1 linearizable: bool }
    Member {
        1 id("ID"): uint64, 2 name: string, 3 peer_urls("peerURLs"): [string], 4 client_urls("clientURLs"): [string],
        5 is_learner("isLearner"): bool
    }
    MemberListResponse { 1 header: ResponseHeader, 2 members: [Member] }
    MemberAddRequest { 1 peer_urls("peerURLs"): [string], 2 is_learner("isLearner"): bool }
    MemberAddResponse { 1 header: ResponseHeader, 2 member: Member, 3 members: [Member] }
    /// To remove or promote a member. The response is a [`MemberListResponse`].
    MemberId { 1 id("ID"): uint64 }
    MemberUpdateRequest { 1 id("ID"): uint64, 2 peer_urls("peerURLs"): [string] }
    SnapshotResponse { 1 header: ResponseHeader, 2 remaining_bytes: uint64, 3 blob: bytes, 4 version: string }
    HashResponse { 1 header: ResponseHeader, 2 hash: uint32 }
    StatusResponse {
        1 header: ResponseHeader, 2 version: string, 3 db_size("dbSize"): int64, 4 leader: uint64,
        5 raft_index("raftIndex"): uint64, 6 raft_term("raftTerm"): uint64, 7 raft_applied_index("raftAppliedIndex"): uint64,
        8 errors: [string], 9 db_size_in_use("dbSizeInUse"): int64, 10 is_learner("isLearner"): bool,
        11 storage_version("storageVersion"): string, 12 db_size_quota("dbSizeQuota"): int64
    }
    AlarmRequest {
        1 action: ("GET" | "ACTIVATE" | "DEACTIVATE"), 2 member_id("memberID"): uint64, 3 alarm: ("NONE" | "NOSPACE" | "CORRUPT")
    }
    AlarmMember { 1 member_id("memberID"): uint64, 2 alarm: ("NONE" | "NOSPACE" | "CORRUPT") }
    AlarmResponse { 1 header: ResponseHeader, 2 alarms: [AlarmMember] }
    HashKvRequest { 1 revision: int64 }
    HashKvResponse { 1 header: ResponseHeader, 2 hash: uint32, 3 compact_revision: int64, 4 hash_revision: int64 }
    MoveLeaderRequest { 1 target_id("targetID"): uint64 }
    HealthCheckRequest { 1 service: string }
    HealthCheckResponse { 1 status: ("UNKNOWN" | "SERVING" | "NOT_SERVING" | "SERVICE_UNKNOWN") }

    /// Not etcd's. Beside the id it has one of its fields: see [`quorate_state::kv::Step`].
    ImportRequest {
        1 id: uint64, 2 begin: int64, 3 keys: [KeyValue], 4 events: [KeyValue], 5 leases: [LeaseGrantRequest], 6 finish: int64
    }

    AuthStatusResponse { 1 header: ResponseHeader, 2 enabled: bool, 3 auth_revision("authRevision"): uint64 }
    AuthenticateRequest { 1 name: string, 2 password: string }
    AuthenticateResponse { 1 header: ResponseHeader, 2 token: string }
    UserAddOptions { 1 no_password: bool }
    UserAddRequest { 1 name: string, 2 password: string, 3 options: UserAddOptions, 4 hashed_password("hashedPassword"): string }
    ChangePasswordRequest { 1 name: string, 2 password: string, 3 hashed_password("hashedPassword"): string }
    /// To get or delete a user, and to add a role.
    Name { 1 name: string }
    /// To get or delete a role.
    RoleName { 1 role: string }
    GrantRoleRequest { 1 user: string, 2 role: string }
    RevokeRoleRequest { 1 name: string, 2 role: string }
    Permission { 1 perm_type("permType"): ("READ" | "WRITE" | "READWRITE"), 2 key: bytes, 3 range_end: bytes }
    GrantPermissionRequest { 1 name: string, 2 perm: Permission }
    RevokePermissionRequest { 1 role: string, 2 key: bytes, 3 range_end: bytes }
    /// Those of a user, or all.
    RolesResponse { 1 header: ResponseHeader, 2 roles: [string] }
    UsersResponse { 1 header: ResponseHeader, 2 users: [string] }
    RoleGetResponse { 1 header: ResponseHeader, 2 perm: [Permission] }
}
