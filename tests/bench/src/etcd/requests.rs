//! Constructors for common etcd requests.

use bytes::Bytes;
use quorate_etcd::wire::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest,
};

/// With the lease 0, the key does not expire.
pub(crate) fn put(key: Bytes, value: Bytes, lease: i64) -> PutRequest {
    PutRequest {
        key,
        value,
        lease,
        ..PutRequest::default()
    }
}

/// A transaction of puts, without a condition.
pub(crate) fn txn(puts: impl IntoIterator<Item = PutRequest>) -> TxnRequest {
    let op = |put| RequestOp {
        request_put: Some(put),
        ..RequestOp::default()
    };
    TxnRequest {
        success: puts.into_iter().map(op).collect(),
        ..TxnRequest::default()
    }
}

/// A linearizable read. Here and below, an empty `range_end` selects only `key`.
pub(crate) fn range(key: Bytes, range_end: Bytes) -> RangeRequest {
    RangeRequest {
        key,
        range_end,
        ..RangeRequest::default()
    }
}

pub(crate) fn delete(key: Bytes, range_end: Bytes, prev_kv: bool) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key,
        range_end,
        prev_kv,
    }
}

pub(crate) fn watch(key: Bytes, range_end: Bytes) -> WatchRequest {
    let create = WatchCreateRequest {
        key,
        range_end,
        ..WatchCreateRequest::default()
    };
    WatchRequest {
        create_request: Some(create),
        ..WatchRequest::default()
    }
}
