//! The syntax for declaring etcd's protobuf messages, and the API messages that also occur in etcd's files.
//!
//! The lists are macros because `quorate-etcd` depends on this crate, and must define its released types itself.

/// Calls the macro `$define` for each message in a list. Not a stable API.
///
/// A field is written as its number, its name, its JSON name in parentheses if that differs, and its type. Brackets mark a
/// repeated field, and an enum is the list of its value names. `$define` receives `[docs Name]` and
/// `[(number name [json_name] (prost_attributes) [value_names] RustType) ...]`. The caller must import `Bytes`.
#[doc(hidden)]
#[macro_export]
macro_rules! declare_messages {
    ($define:ident: $($(#[doc = $doc:literal])* $name:ident { $($fields:tt)* })*) => {
        $($crate::declare_messages!([$define $(#[doc = $doc])* $name] [] $($fields)*);)*
    };
    ($head:tt $done:tt $tag:tt $field:ident $(($json:literal))?: $kind:tt $(, $($rest:tt)*)?) => {
        $crate::declare_messages!(@kind $kind ($head $done $tag $field [$($json,)? stringify!($field)] $($($rest)*)?));
    };
    (@kind int64 $all:tt) => { $crate::declare_messages!(@add (int64) [] i64, $all); };
    (@kind uint64 $all:tt) => { $crate::declare_messages!(@add (uint64) [] u64, $all); };
    (@kind uint32 $all:tt) => { $crate::declare_messages!(@add (uint32) [] u32, $all); };
    (@kind bool $all:tt) => { $crate::declare_messages!(@add (bool) [] bool, $all); };
    (@kind string $all:tt) => { $crate::declare_messages!(@add (string) [] String, $all); };
    (@kind bytes $all:tt) => { $crate::declare_messages!(@add (bytes = "bytes") [] Bytes, $all); };
    (@kind ($($name:literal)|*) $all:tt) => { $crate::declare_messages!(@add (int32) [$($name),*] i32, $all); };
    (@kind [($($name:literal)|*)] $all:tt) => { $crate::declare_messages!(@add (int32, repeated) [$($name),*] Vec<i32>, $all); };
    (@kind [string] $all:tt) => { $crate::declare_messages!(@add (string, repeated) [] Vec<String>, $all); };
    (@kind [bytes] $all:tt) => { $crate::declare_messages!(@add (bytes = "bytes", repeated) [] Vec<Bytes>, $all); };
    (@kind [$of:ident] $all:tt) => { $crate::declare_messages!(@add (message, repeated) [] Vec<$of>, $all); };
    (@kind $of:ident $all:tt) => { $crate::declare_messages!(@add (message, optional) [] Option<$of>, $all); };
    (@add $prost:tt $names:tt $type:ty, ($head:tt [$($done:tt)*] $tag:tt $field:ident $json:tt $($rest:tt)*)) => {
        $crate::declare_messages!($head [$($done)* ($tag $field $json $prost $names $type)] $($rest)*);
    };
    ([$define:ident $($head:tt)*] $done:tt) => { $define!([$($head)*] $done); };
}

/// Calls `declare_messages!` for the API messages that etcd stores in its WAL or database. Not a stable API.
#[doc(hidden)]
#[macro_export]
macro_rules! declare_stored_messages {
    ($define:ident) => { $crate::declare_messages! {
        $define:
        /// Any request without fields.
        Empty {}
        KeyValue {
            1 key: bytes, 2 create_revision: int64, 3 mod_revision: int64, 4 version: int64, 5 value: bytes, 6 lease: int64
        }
        RangeRequest {
            1 key: bytes, 2 range_end: bytes, 3 limit: int64, 4 revision: int64,
            5 sort_order: ("NONE" | "ASCEND" | "DESCEND"), 6 sort_target: ("KEY" | "VERSION" | "CREATE" | "MOD" | "VALUE"),
            7 serializable: bool, 8 keys_only: bool, 9 count_only: bool,
            10 min_mod_revision: int64, 11 max_mod_revision: int64, 12 min_create_revision: int64, 13 max_create_revision: int64
        }
        PutRequest { 1 key: bytes, 2 value: bytes, 3 lease: int64, 4 prev_kv: bool, 5 ignore_value: bool, 6 ignore_lease: bool }
        DeleteRangeRequest { 1 key: bytes, 2 range_end: bytes, 3 prev_kv: bool }
        RequestOp {
            1 request_range: RangeRequest, 2 request_put: PutRequest, 3 request_delete_range: DeleteRangeRequest,
            4 request_txn: TxnRequest
        }
        Compare {
            1 result: ("EQUAL" | "GREATER" | "LESS" | "NOT_EQUAL"), 2 target: ("VERSION" | "CREATE" | "MOD" | "VALUE" | "LEASE"),
            3 key: bytes, 4 version: int64, 5 create_revision: int64, 6 mod_revision: int64, 7 value: bytes, 8 lease: int64,
            64 range_end: bytes
        }
        TxnRequest { 1 compare: [Compare], 2 success: [RequestOp], 3 failure: [RequestOp] }
        CompactionRequest { 1 revision: int64, 2 physical: bool }
        LeaseGrantRequest { 1 ttl("TTL"): int64, 2 id("ID"): int64 }
        /// A request to revoke or renew a lease, or an element of a list of leases.
        LeaseId { 1 id("ID"): int64 }
        AlarmRequest {
            1 action: ("GET" | "ACTIVATE" | "DEACTIVATE"), 2 member_id("memberID"): uint64,
            3 alarm: ("NONE" | "NOSPACE" | "CORRUPT")
        }
        AlarmMember { 1 member_id("memberID"): uint64, 2 alarm: ("NONE" | "NOSPACE" | "CORRUPT") }
        UserAddOptions { 1 no_password: bool }
        /// A request to get or delete a user, or to add a role.
        Name { 1 name: string }
        /// A request to get or delete a role.
        RoleName { 1 role: string }
        GrantRoleRequest { 1 user: string, 2 role: string }
        RevokeRoleRequest { 1 name: string, 2 role: string }
        Permission { 1 perm_type("permType"): ("READ" | "WRITE" | "READWRITE"), 2 key: bytes, 3 range_end: bytes }
        GrantPermissionRequest { 1 name: string, 2 perm: Permission }
        RevokePermissionRequest { 1 role: string, 2 key: bytes, 3 range_end: bytes }
    } };
}
