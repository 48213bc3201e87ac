//! The messages of the API. Those that etcd also stores in its files are listed in `quorate-etcd-files`, which explains the syntax.

use bytes::Bytes;
use quorate_etcd_files::{declare_messages, declare_stored_messages};
use serde_json::{Map, Value};

use super::Format;
use super::json::{Fields, Json};
use super::pieces::{Key, Step};
use super::shape::{Field, Shape, defer_field, write_json_field};

/// Defines a message with its JSON form and its [`Shape`].
macro_rules! message {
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

declare_stored_messages!(message);

declare_messages! {
    message:
    ResponseHeader { 1 cluster_id: uint64, 2 member_id: uint64, 3 revision: int64, 4 raft_term: uint64 }
    /// Any response with nothing but its header.
    Acknowledgement { 1 header: ResponseHeader }

    RangeResponse { 1 header: ResponseHeader, 2 kvs: [KeyValue], 3 more: bool, 4 count: int64 }
    RangeStreamResponse { 1 range_response: RangeResponse }
    PutResponse { 1 header: ResponseHeader, 2 prev_kv: KeyValue }
    DeleteRangeResponse { 1 header: ResponseHeader, 2 deleted: int64, 3 prev_kvs: [KeyValue] }
    ResponseOp {
        1 response_range: RangeResponse, 2 response_put: PutResponse, 3 response_delete_range: DeleteRangeResponse,
        4 response_txn: TxnResponse
    }
    TxnResponse { 1 header: ResponseHeader, 2 succeeded: bool, 3 responses: [ResponseOp] }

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

    /// Not etcd's: what a restore may still write. `free_bytes` is -1 if memory is not measured.
    CapacityResponse { 1 free_bytes: int64, 2 quota_bytes_per_version: int64, 3 limits: [PrefixLimit] }
    PrefixLimit { 1 prefix: bytes, 2 counts_keys: bool, 3 left: uint64 }

    AuthStatusResponse { 1 header: ResponseHeader, 2 enabled: bool, 3 auth_revision("authRevision"): uint64 }
    AuthenticateRequest { 1 name: string, 2 password: string }
    AuthenticateResponse { 1 header: ResponseHeader, 2 token: string }
    UserAddRequest { 1 name: string, 2 password: string, 3 options: UserAddOptions, 4 hashed_password("hashedPassword"): string }
    ChangePasswordRequest { 1 name: string, 2 password: string, 3 hashed_password("hashedPassword"): string }
    /// Those of a user, or all.
    RolesResponse { 1 header: ResponseHeader, 2 roles: [string] }
    UsersResponse { 1 header: ResponseHeader, 2 users: [string] }
    RoleGetResponse { 1 header: ResponseHeader, 2 perm: [Permission] }
}
