//! The messages of etcd's API that are used, with the field numbers of its `rpc.proto`, `kv.proto` and
//! `v3lock.proto` (version 3.4). Fields that are not used are left out.

use bytes::Bytes;

/// Structs for prost, whose fields are `name: type = [how it is encoded]`.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty = [$($how:tt)*],)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, prost::Message)]
        pub(crate) struct $name {
            $(#[prost($($how)*)] pub(crate) $field: $type,)*
        }
    )*};
}

messages! {
    /// A read of one key; serializable: from this server as it is, without asking the leader whether
    /// that is the latest.
    Range {
        key: Bytes = [bytes = "bytes", tag = "1"],
        serializable: bool = [bool, tag = "7"],
        keys_only: bool = [bool, tag = "8"],
    }
    /// With the lease 0, the key stays.
    Put {
        key: Bytes = [bytes = "bytes", tag = "1"],
        value: Bytes = [bytes = "bytes", tag = "2"],
        lease: i64 = [int64, tag = "3"],
    }
    /// Answered once, and then for each change.
    Watch { create: Option<WatchCreate> = [message, optional, tag = "1"], }
    WatchCreate { key: Bytes = [bytes = "bytes", tag = "1"], }
    /// Of all keys before `end`.
    DeleteRange {
        key: Bytes = [bytes = "bytes", tag = "1"],
        end: Bytes = [bytes = "bytes", tag = "2"],
    }
    LeaseGrant { seconds: i64 = [int64, tag = "1"], }
    LeaseRevoke { lease: i64 = [int64, tag = "1"], }
    /// Answered once the lock is taken; the lease's end gives it back.
    Lock {
        name: Bytes = [bytes = "bytes", tag = "1"],
        lease: i64 = [int64, tag = "2"],
    }
    Unlock { key: Bytes = [bytes = "bytes", tag = "1"], }
    Header {
        member: u64 = [uint64, tag = "2"],
        revision: i64 = [int64, tag = "3"],
    }
    /// Any reply of which only the header matters. One without is not a reply of etcd.
    Reply { header: Option<Header> = [message, optional, tag = "1"], }
    KeyValue { value: Bytes = [bytes = "bytes", tag = "5"], }
    RangeReply { found: Vec<KeyValue> = [message, repeated, tag = "2"], }
    LeaseReply { lease: i64 = [int64, tag = "2"], }
    /// The key stands for the lock while it is held.
    LockReply { key: Bytes = [bytes = "bytes", tag = "2"], }
    StatusReply {
        header: Option<Header> = [message, optional, tag = "1"],
        leader: u64 = [uint64, tag = "4"],
        term: u64 = [uint64, tag = "6"],
        is_learner: bool = [bool, tag = "10"],
    }
    /// A linearizable read of all keys from `key` up to `end`.
    Span {
        key: Bytes = [bytes = "bytes", tag = "1"],
        end: Bytes = [bytes = "bytes", tag = "2"],
    }
    Txn { success: Vec<Operation> = [message, repeated, tag = "2"], }
    Operation { put: Option<Put> = [message, optional, tag = "2"], }
    KeepAlive { lease: i64 = [int64, tag = "1"], }
    /// With 0 seconds if the lease has expired.
    KeepAliveReply { seconds: i64 = [int64, tag = "3"], }
    RangeWatch { create: Option<Span> = [message, optional, tag = "1"], }
    WatchReply {
        canceled: bool = [bool, tag = "4"],
        events: Vec<Bytes> = [bytes = "bytes", repeated, tag = "11"],
    }
    /// A linearizable read of up to `limit` keys. Revision 0 is the current one.
    Page {
        key: Bytes = [bytes = "bytes", tag = "1"],
        end: Bytes = [bytes = "bytes", tag = "2"],
        limit: u64 = [uint64, tag = "3"],
        revision: i64 = [int64, tag = "4"],
    }
    /// `count` includes the keys beyond the limit.
    PageReply {
        header: Option<Header> = [message, optional, tag = "1"],
        found: Vec<Version> = [message, repeated, tag = "2"],
        more: bool = [bool, tag = "3"],
        count: u64 = [uint64, tag = "4"],
    }
    /// A key as it was written at `revision`.
    Version {
        key: Bytes = [bytes = "bytes", tag = "1"],
        revision: i64 = [int64, tag = "3"],
        value: Bytes = [bytes = "bytes", tag = "5"],
    }
    /// A transaction with one comparison, which writes on success and reads on failure.
    CompareAndPut {
        compare: Option<Compare> = [message, optional, tag = "1"],
        success: Option<Operation> = [message, optional, tag = "2"],
        failure: Option<ReadOperation> = [message, optional, tag = "3"],
    }
    /// With the target 2 (`MOD`), true if the key was last written at `revision`.
    Compare {
        target: i32 = [int32, tag = "2"],
        key: Bytes = [bytes = "bytes", tag = "3"],
        revision: i64 = [int64, tag = "6"],
    }
    ReadOperation { range: Option<Range> = [message, optional, tag = "1"], }
    TxnReply {
        header: Option<Header> = [message, optional, tag = "1"],
        succeeded: bool = [bool, tag = "2"],
    }
    /// Answered once the memory is freed.
    PhysicalCompact {
        revision: i64 = [int64, tag = "1"],
        physical: bool = [bool, tag = "2"],
    }
    /// With `previous`, the reply has the deleted keys.
    ListingDelete {
        key: Bytes = [bytes = "bytes", tag = "1"],
        end: Bytes = [bytes = "bytes", tag = "2"],
        previous: bool = [bool, tag = "3"],
    }
    /// The action 2 disarms an alarm, and the alarm 1 is NOSPACE.
    Alarm {
        action: i32 = [int32, tag = "1"],
        alarm: i32 = [int32, tag = "3"],
    }
    Compact { revision: i64 = [int64, tag = "1"], }
    HistoryWatch { create: Option<HistoryWatchCreate> = [message, optional, tag = "1"], }
    /// A watch of a range from `revision` on, with the previous version in each event if `previous` is set.
    HistoryWatchCreate {
        key: Bytes = [bytes = "bytes", tag = "1"],
        end: Bytes = [bytes = "bytes", tag = "2"],
        revision: i64 = [int64, tag = "3"],
        previous: bool = [bool, tag = "6"],
    }
    HistoryWatchReply {
        canceled: bool = [bool, tag = "4"],
        cancel_reason: String = [string, tag = "6"],
        events: Vec<Event> = [message, repeated, tag = "11"],
    }
    Event {
        current: Option<Version> = [message, optional, tag = "2"],
        previous: Option<Version> = [message, optional, tag = "3"],
    }
}
