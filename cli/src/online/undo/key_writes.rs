//! Checks and applies the writes that restore keys, in bounded transactions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_etcd::wire::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    TxnResponse,
};

use super::capacity::Store;
use super::keys::name;
use super::report::{Progress, RACED};
use super::values::{Loader, Value};
use crate::online::counters::TRANSACTION_BYTES;
use crate::online::etcd::{Etcd, is_rate_limit};
use crate::online::verb::*;

pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
/// etcd's default limit.
const OPERATIONS_MAX: usize = 128;
/// `Compare.CompareTarget.MOD`.
const MOD_REVISION: i32 = 2;
const TOO_LARGE: &str =
    "it does not fit the servers' limit for a request: raise etcd.requestBytesMax";

/// A put, or a delete without a value.
pub(super) struct Write {
    pub(super) key: Bytes,
    pub(super) value: Option<Value>,
    pub(super) lease: i64,
    /// What the plan saw; 0 for a missing key.
    pub(super) mod_revision: i64,
    /// The size of the live key and value.
    pub(super) live_bytes: usize,
}

impl Write {
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Value::len)
    }

    /// The bytes that it adds to the live keys. They are negative if the value shrinks or is deleted.
    pub(super) fn growth(&self) -> i64 {
        let bytes = self.value.as_ref().map_or(0, |_| self.bytes());
        (bytes as u64).cast_signed() - (self.live_bytes as u64).cast_signed()
    }

    fn put(&self) -> Option<PutRequest> {
        Some(PutRequest {
            key: self.key.clone(),
            value: self.value.as_ref()?.bytes().clone(),
            lease: self.lease,
            ..PutRequest::default()
        })
    }
}

fn is_too_large(failure: &Failure) -> bool {
    failure.message.contains("request is too large")
        || failure.message.contains("the request message has")
}

/// Returns the keys that the servers would refuse to write, and why. Changes nothing.
pub(super) async fn check(
    etcd: &Etcd,
    store: &Store,
    writes: &[&Write],
    checks_permissions: bool,
) -> Result<BTreeMap<Bytes, String>, Failure> {
    let mut impossible = BTreeMap::new();
    let mut by_size = writes.to_vec();
    by_size.sort_by_key(|write| Reverse(write.bytes()));
    for write in by_size {
        // The API does not report its limit. This read of an empty range is encoded as long as the put.
        let probe = RangeRequest {
            key: write.key.clone(),
            range_end: vec![0; (write.bytes() - write.key.len()).max(2)].into(),
            limit: write.lease,
            ..RangeRequest::default()
        };
        match etcd.call::<RangeResponse>(RANGE, &probe).await {
            Err(failure) if is_too_large(&failure) => {
                impossible.insert(write.key.clone(), TOO_LARGE.to_owned());
            }
            _ => break,
        }
    }
    // The servers check the permissions of a transaction's branch even if it is not taken, and no key has the revision -1.
    let never = |write: &&Write| Write {
        key: write.key.clone(),
        value: Some(Value::Loaded(Bytes::new())),
        lease: write.lease,
        mod_revision: -1,
        live_bytes: 0,
    };
    let probes = Vec::from_iter(writes.iter().filter(|_| checks_permissions).map(never));
    let mut parts = Vec::from_iter(probes.chunks(OPERATIONS_MAX));
    // They also check that branch against the quota, and would raise the alarm.
    parts.retain(|part| store.quota_shortage(part.iter()).is_none());
    while let Some(part) = parts.pop() {
        match (commit(etcd, part).await, part) {
            (Err(failure), _) if failure.exit == Exit::Unavailable => return Err(failure),
            (Err(failure), [write]) if failure.exit == Exit::Denied => {
                let why = "this user may not write it, or another key of its lease: authenticate with --auth etcd:root:PASSWORD";
                impossible.insert(write.key.clone(), why.to_owned());
            }
            (Ok(_), _) | (Err(_), [_]) => {}
            (Err(_), _) => parts.extend(part.chunks(part.len().div_ceil(2))),
        }
    }
    Ok(impossible)
}

/// Continues after a key that the servers refuse to write. Fails if they cannot be reached.
pub(super) async fn apply(
    etcd: &Etcd,
    mut store: Store,
    (mut rest, loader): (&mut [Write], &Loader<'_>),
    progress: &mut Progress,
) -> Result<(), Failure> {
    while !rest.is_empty() {
        let count = loader.load_piece(rest, |it| it.value.as_mut())?;
        let piece;
        (piece, rest) = rest.split_at_mut(count);
        write(etcd, &mut store, piece, progress).await?;
        piece
            .iter_mut()
            .flat_map(|it| &mut it.value)
            .for_each(Value::release);
    }
    Ok(())
}

async fn write(
    etcd: &Etcd,
    store: &mut Store,
    mut rest: &[Write],
    progress: &mut Progress,
) -> Result<(), Failure> {
    while !rest.is_empty() {
        let mut bytes = 0;
        // A prefix's limit does not credit what the same transaction frees.
        let mut frees = false;
        let fits = |write: &&Write| {
            bytes += write.key.len() + write.bytes();
            frees |= write.growth() < 0;
            bytes <= TRANSACTION_BYTES && !(frees && write.growth() > 0)
        };
        let fitting = rest.iter().take(OPERATIONS_MAX).take_while(fits).count();
        let batch;
        (batch, rest) = rest.split_at(fitting.max(1));
        // Other clients use the quota too.
        let puts = batch.iter().filter(|it| it.value.is_some());
        store.update_quota(etcd).await?;
        if let Some(why) = store.quota_shortage(puts) {
            bail!(Conflict: "{why}");
        }
        // A request that is refused, or is too large for a rate limit, is split until the keys in the way are found.
        let mut parts = vec![batch];
        while let Some(part) = parts.pop() {
            let first = name(&part[0].key);
            match commit(etcd, part).await {
                Ok(true) => part
                    .iter()
                    .for_each(|it| progress.note_written(name(&it.key))),
                Err(failure) if failure.exit == Exit::Unavailable => return Err(failure),
                _ if part.len() > 1 => parts.extend(part.chunks(part.len().div_ceil(2)).rev()),
                Ok(false) => drop(progress.refused.insert(first, RACED.to_owned())),
                Err(failure) if is_too_large(&failure) => {
                    progress.refused.insert(first, TOO_LARGE.to_owned());
                }
                Err(failure) if !is_rate_limit(&failure) => {
                    if failure.message.contains("memory limit") && progress.wait_for_memory().await
                    {
                        parts.push(part);
                        continue;
                    }
                    progress.refused.insert(first, failure.message);
                }
                Err(_) if progress.note_starved(first) => {}
                Err(failure) => return Err(failure),
            }
        }
    }
    Ok(())
}

/// Returns false, and writes nothing, if one of the keys was written since the plan was made.
///
/// Waits for a rate limit only if there is one write. Several may be too many for the limit.
async fn commit(etcd: &Etcd, writes: &[Write]) -> Result<bool, Failure> {
    let compare = |write: &Write| Compare {
        key: write.key.clone(),
        target: MOD_REVISION,
        mod_revision: write.mod_revision,
        ..Compare::default()
    };
    let operation = |write: &Write| RequestOp {
        request_put: write.put(),
        request_delete_range: write.value.is_none().then(|| DeleteRangeRequest {
            key: write.key.clone(),
            ..DeleteRangeRequest::default()
        }),
        ..RequestOp::default()
    };
    let request = TxnRequest {
        compare: writes.iter().map(compare).collect(),
        success: writes.iter().map(operation).collect(),
        failure: Vec::new(),
    };
    let response: TxnResponse = match writes {
        [_] => etcd.call(TXN, &request).await?,
        _ => etcd.call_once(TXN, &request).await?,
    };
    Ok(response.succeeded)
}
