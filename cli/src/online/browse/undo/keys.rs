//! Restores a key prefix through the etcd API. A restored key has its old value, and a new revision and version.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_etcd::wire::{
    Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, TxnResponse,
};
use quorate_server::locks::{ETCD_PREFIX, KUBERNETES_LEASES};
use quorate_state::State;
use quorate_state::kv::Keys;

use super::{ADDED, Action, CHANGED, RACED, Step, Undo};
use crate::online::counters::TRANSACTION_BYTES;
use crate::online::etcd::Etcd;
use crate::online::verb::*;

/// etcd's default limit.
const OPERATIONS_MAX: usize = 128;
/// `Compare.CompareTarget.MOD`.
const MOD_REVISION: i32 = 2;

/// A put, or a delete without a value.
struct Write {
    key: Bytes,
    value: Option<Bytes>,
    /// What the plan saw; 0 for a missing key.
    mod_revision: i64,
}

pub(super) struct Plan {
    etcd: Etcd,
    writes: Vec<Write>,
}

pub(super) fn name(key: &[u8]) -> String {
    let text = str::from_utf8(key).map_or_else(|_| key.escape_ascii().to_string(), str::to_owned);
    format!("{ETCD_PREFIX}{text}")
}

/// Returns true if a client may rely on being the only writer of the key.
fn is_leased(key: &[u8], lease: i64) -> bool {
    lease != 0 || key.starts_with(KUBERNETES_LEASES.as_bytes())
}

pub(super) async fn plan(
    cli: &Cli,
    given: &Undo,
    state: &State,
    prefix: &str,
) -> Result<(Vec<Step>, Plan), Failure> {
    let keys = Keys::with_prefix(prefix.to_owned().into());
    let olds: Vec<_> = state
        .kv()
        .into_iter()
        .flat_map(|store| store.pairs(&keys))
        .collect();
    if olds.is_empty() {
        bail!(NotFound: "no key began with {} at that moment: omit the moment to list when they were deleted", escaped(prefix));
    }
    let etcd = Etcd::connect(&cli.options, given.endpoint.as_deref()).await?;
    let live = etcd.all(keys, 0).await?.into_iter();
    let mut live: BTreeMap<_, _> = live.map(|pair| (pair.key.clone(), pair)).collect();
    let (mut steps, mut writes) = (Vec::new(), Vec::new());
    let mut add = |(action, detail): (Action, &str), write: Write| {
        steps.push(Step::new(action, &name(&write.key), detail));
        writes.extend(Some(write).filter(|_| action.writes()));
    };
    for old in olds {
        let now = live.remove(&old.key);
        let verdict = match &now {
            _ if is_leased(&old.key, old.lease) => {
                (Action::Skip, "leased: only its client can put it again")
            }
            None => (Action::Create, ""),
            Some(now) if now.lease != 0 => (Action::Conflict, "it has a lease now"),
            Some(now) if now.value == old.value => continue,
            Some(_) if given.overwrite => (Action::Overwrite, ""),
            Some(_) => (Action::Conflict, CHANGED),
        };
        add(
            verdict,
            Write {
                key: old.key,
                value: Some(old.value),
                mod_revision: now.map_or(0, |now| now.mod_revision),
            },
        );
    }
    for (key, now) in live {
        let verdict = match given.delete {
            _ if is_leased(&key, now.lease) => (Action::Keep, "leased"),
            true => (Action::Delete, ""),
            false => (Action::Keep, ADDED),
        };
        add(
            verdict,
            Write {
                key,
                value: None,
                mod_revision: now.mod_revision,
            },
        );
    }
    Ok((steps, Plan { etcd, writes }))
}

impl Plan {
    /// Adds a conflict to `rejected` for each key that was written since the plan was made.
    pub(super) async fn apply(self, rejected: &mut Vec<Step>) -> Result<(), Failure> {
        let mut rest = &self.writes[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |write: &&Write| {
                bytes += 2 * write.key.len() + write.value.as_ref().map_or(0, Bytes::len);
                bytes <= TRANSACTION_BYTES
            };
            let batch;
            (batch, rest) = rest.split_at(
                rest.iter()
                    .take(OPERATIONS_MAX)
                    .take_while(fits)
                    .count()
                    .max(1),
            );
            if self.commit(batch).await? {
                continue;
            }
            for write in batch {
                if !self.commit(std::slice::from_ref(write)).await? {
                    rejected.push(Step::new(Action::Conflict, &name(&write.key), RACED));
                }
            }
        }
        Ok(())
    }

    async fn commit(&self, writes: &[Write]) -> Result<bool, Failure> {
        let compare = |write: &Write| Compare {
            key: write.key.clone(),
            target: MOD_REVISION,
            mod_revision: write.mod_revision,
            ..Compare::default()
        };
        let operation = |write: &Write| {
            let key = write.key.clone();
            match write.value.clone() {
                Some(value) => RequestOp {
                    request_put: Some(PutRequest {
                        key,
                        value,
                        ..PutRequest::default()
                    }),
                    ..RequestOp::default()
                },
                None => RequestOp {
                    request_delete_range: Some(DeleteRangeRequest {
                        key,
                        ..DeleteRangeRequest::default()
                    }),
                    ..RequestOp::default()
                },
            }
        };
        let request = TxnRequest {
            compare: writes.iter().map(compare).collect(),
            success: writes.iter().map(operation).collect(),
            failure: Vec::new(),
        };
        let response: TxnResponse = self.etcd.call("/etcdserverpb.KV/Txn", &request).await?;
        Ok(response.succeeded)
    }
}
