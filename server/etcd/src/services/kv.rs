//! The service KV: requests in the store's words, and its answers in etcd's.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_state::kv::{
    Answer, Compare, Delete, Done, Error, Found, Keys, Op, Pair, Put, Range, Relation, Request,
    Sort, SortBy, Target, Txn,
};
use tonic::{Code, Status};

use crate::call::Call;
use crate::errors::{etcd, refused};
use crate::limits;
use crate::wire::{self, *};

pub(super) async fn range(call: Call, request: RangeRequest) -> Result<RangeResponse, Status> {
    let is_serializable = request.serializable;
    let (header, response) = run(&call, Op::Range(range_of(request)?), is_serializable).await?;
    Ok(RangeResponse {
        header,
        ..response.response_range.unwrap_or_default()
    })
}

pub(super) async fn put(call: Call, request: PutRequest) -> Result<PutResponse, Status> {
    let (header, response) = run(&call, Op::Put(put_of(request)?), false).await?;
    Ok(PutResponse {
        header,
        ..response.response_put.unwrap_or_default()
    })
}

pub(super) async fn delete_range(
    call: Call,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Status> {
    let (header, response) = run(&call, Op::Delete(delete_of(request)), false).await?;
    Ok(DeleteRangeResponse {
        header,
        ..response.response_delete_range.unwrap_or_default()
    })
}

pub(super) async fn txn(call: Call, request: TxnRequest) -> Result<TxnResponse, Status> {
    let is_serializable = is_serializable(&request);
    let (header, response) = run(&call, Op::Txn(txn_of(request)?), is_serializable).await?;
    Ok(TxnResponse {
        header,
        ..response.response_txn.unwrap_or_default()
    })
}

/// A put that is conditional on its key's revision counts as the put alone, so that every value can be written without a race.
pub(super) fn txn_size(request: &TxnRequest) -> usize {
    /// Room for the comparison, which repeats the key.
    const CONDITION_BYTES_MAX: usize = 64 << 10;
    let bytes = request.encoded_len();
    match (
        &request.compare[..],
        &request.success[..],
        &request.failure[..],
    ) {
        (
            [compare],
            [
                RequestOp {
                    request_put: Some(put),
                    ..
                },
            ],
            [],
        ) if compare.key == put.key && compare.value.is_empty() && compare.range_end.is_empty() => {
            put.encoded_len()
                .max(bytes.saturating_sub(CONDITION_BYTES_MAX))
        }
        _ => bytes,
    }
}

/// One of comparisons alone is not.
fn is_serializable(request: &TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some()
        && ops.all(|op| {
            op.request_range
                .as_ref()
                .is_some_and(|range| range.serializable)
        })
}

/// What is compacted cannot be read from now on. With `physical`, the call waits until its memory is freed.
pub(super) async fn compact(
    call: Call,
    request: CompactionRequest,
) -> Result<Acknowledgement, Status> {
    const POLL_INTERVAL: Duration = Duration::from_millis(10);
    let revision = request.revision;
    let done = call.acknowledge(Request::Compact { revision }).await?;
    let freed = async {
        while request.physical && call.look(|store| Ok(store.needs_sweep()))? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(done)
    };
    call.while_served(freed).await
}

/// What `etcd.txnOpsMax` limits: a transaction's longest list, plus the count of its largest nested transaction.
fn counted_ops(op: &Op) -> usize {
    let Op::Txn(txn) = op else {
        return 0;
    };
    let longest = txn
        .compare
        .len()
        .max(txn.success.len())
        .max(txn.failure.len());
    let nested = txn.success.iter().chain(&txn.failure).map(counted_ops);
    longest + nested.max().unwrap_or(0)
}

async fn run(
    call: &Call,
    op: Op,
    is_serializable: bool,
) -> Result<(Option<ResponseHeader>, ResponseOp), Status> {
    let ops_max = call.api().options().txn_ops_max;
    if let Err(error) = op.validate_with(ops_max) {
        if error == Error::TooManyOps {
            limits::TXN_OPS
                .exceeded(counted_ops(&op), ops_max)
                .log(call.peer.address);
        }
        return Err(refused(error));
    }
    let (answer, _charge) = if op.is_read() {
        call.admit_read(Some(&op)).await?;
        if !is_serializable {
            call.catch_up().await?;
        }
        let read = call.read(&op).await?;
        call.peer.client.count_read(Some(&op), bytes_of(&read.0));
        read
    } else {
        call.write_op(op).await?
    };
    Ok((call.header(answer.revision), response_of(answer)))
}

/// The size of the keys and values that a read has found.
fn bytes_of(answer: &Answer) -> usize {
    match &answer.done {
        Done::Range(found) => found
            .pairs
            .iter()
            .map(|pair| pair.key.len() + pair.value.len())
            .sum(),
        Done::Txn { answers, .. } => answers.iter().map(bytes_of).sum(),
        _ => 0,
    }
}

fn invalid(text: &str) -> Status {
    etcd(Code::InvalidArgument, text)
}

pub(super) fn keys(key: Bytes, end: Bytes) -> Keys {
    Keys { key, end }
}

/// The value of an enum.
pub(super) fn one_of<T: Copy>(values: &[T], number: i32) -> Option<T> {
    values.get(usize::try_from(number).ok()?).copied()
}

pub(super) fn range_of(request: RangeRequest) -> Result<Range, Status> {
    use SortBy::*;
    let by = one_of(&[Key, Version, Create, Mod, Value], request.sort_target);
    let sort = by.zip(one_of(&[false, false, true], request.sort_order));
    let (by, descends) = sort.ok_or_else(|| invalid("invalid sort option"))?;
    Ok(Range {
        keys: keys(request.key, request.range_end),
        revision: request.revision,
        limit: request.limit,
        sort: Sort { by, descends },
        keys_only: request.keys_only,
        count_only: request.count_only,
        mod_revisions: (request.min_mod_revision, request.max_mod_revision),
        create_revisions: (request.min_create_revision, request.max_create_revision),
    })
}

fn put_of(request: PutRequest) -> Result<Put, Status> {
    match () {
        () if request.key.is_empty() => Err(refused(Error::EmptyKey)),
        () if request.ignore_value && !request.value.is_empty() => {
            Err(invalid("value is provided"))
        }
        () if request.ignore_lease && request.lease != 0 => Err(invalid("lease is provided")),
        () => Ok(Put {
            key: request.key,
            value: (!request.ignore_value).then_some(request.value),
            lease: (!request.ignore_lease).then_some(request.lease),
            wants_previous: request.prev_kv,
        }),
    }
}

fn delete_of(request: DeleteRangeRequest) -> Delete {
    Delete {
        keys: keys(request.key, request.range_end),
        wants_previous: request.prev_kv,
    }
}

pub(crate) fn txn_of(request: TxnRequest) -> Result<Txn, Status> {
    let ops = |ops: Vec<RequestOp>| ops.into_iter().map(op_of).collect::<Result<_, _>>();
    Ok(Txn {
        compare: request
            .compare
            .into_iter()
            .map(compare_of)
            .collect::<Result<_, _>>()?,
        success: ops(request.success)?,
        failure: ops(request.failure)?,
    })
}

fn op_of(op: RequestOp) -> Result<Op, Status> {
    match (
        op.request_range,
        op.request_put,
        op.request_delete_range,
        op.request_txn,
    ) {
        (Some(range), None, None, None) => range_of(range).map(Op::Range),
        (None, Some(put), None, None) => put_of(put).map(Op::Put),
        (None, None, Some(delete), None) => Ok(Op::Delete(delete_of(delete))),
        (None, None, None, Some(txn)) => txn_of(txn).map(Op::Txn),
        (None, None, None, None) => Err(refused(Error::KeyNotFound)),
        _ => Err(invalid("a txn operation contains more than one request")),
    }
}

fn compare_of(compare: wire::Compare) -> Result<Compare, Status> {
    use Relation::*;
    let relation = one_of(&[Equal, Greater, Less, NotEqual], compare.result);
    Ok(Compare {
        relation: relation.ok_or_else(|| invalid("invalid compare result"))?,
        target: match compare.target {
            0 => Target::Version(compare.version),
            1 => Target::Create(compare.create_revision),
            2 => Target::Mod(compare.mod_revision),
            3 => Target::Value(compare.value),
            4 => Target::Lease(compare.lease),
            _ => return Err(invalid("invalid compare target")),
        },
        keys: keys(compare.key, compare.range_end),
    })
}

pub(super) fn key_value(pair: Pair) -> KeyValue {
    let Pair {
        key,
        value,
        create_revision,
        mod_revision,
        version,
        lease,
    } = pair;
    KeyValue {
        key,
        create_revision,
        mod_revision,
        version,
        value,
        lease,
    }
}

/// As within a transaction, where a header has only the revision.
fn response_of(Answer { revision, done }: Answer) -> ResponseOp {
    let header = Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    });
    let all = |pairs: Vec<Pair>| pairs.into_iter().map(key_value).collect();
    let mut op = ResponseOp::default();
    match done {
        Done::Range(Found { pairs, more, count }) => {
            op.response_range = Some(RangeResponse {
                header,
                kvs: all(pairs),
                more,
                count,
            });
        }
        Done::Put { previous } => {
            op.response_put = Some(PutResponse {
                header,
                prev_kv: previous.map(key_value),
            });
        }
        Done::Delete { deleted, previous } => {
            op.response_delete_range = Some(DeleteRangeResponse {
                header,
                deleted,
                prev_kvs: all(previous),
            });
        }
        Done::Txn { succeeded, answers } => {
            let responses = answers.into_iter().map(response_of).collect();
            op.response_txn = Some(TxnResponse {
                header,
                succeeded,
                responses,
            });
        }
        Done::Renewed { .. } | Done::Revoked { .. } | Done::Imported | Done::Nothing => {}
    }
    op
}
