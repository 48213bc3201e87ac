//! The znodes and keys that a request is about.

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::{MultiOp, ReadOp};
use quorate_state::kv::{Keys, Op, Request, Store};
use quorate_state::{Query, Write};

use super::namespaces::Target;

/// Returns the path of each operation.
pub(crate) fn paths_of_write(write: &Write) -> impl Iterator<Item = &str> {
    let (own, ops): (Option<&str>, &[MultiOp]) = match write {
        Write::Create(it) | Write::Create2(it) | Write::CreateContainer(it) => {
            (Some(&it.path), &[])
        }
        Write::CreateTtl(it) => (Some(&it.path), &[]),
        Write::Delete(it) => (Some(&it.path), &[]),
        Write::SetData(it) => (Some(&it.path), &[]),
        Write::SetAcl(it) => (Some(&it.path), &[]),
        Write::Extended(it) => (Some(it.path()), &[]),
        Write::Multi(ops) => (None, ops),
        Write::Reconfig(_) => (None, &[]),
    };
    own.into_iter().chain(ops.iter().map(|op| match op {
        MultiOp::Create(it) | MultiOp::Create2(it) | MultiOp::CreateContainer(it) => &it.path,
        MultiOp::CreateTtl(it) => &it.path,
        MultiOp::Delete(it) => &it.path,
        MultiOp::SetData(it) => &it.path,
        MultiOp::Check(it) => &it.path,
        MultiOp::Extended(it) => it.path(),
    }))
}

/// Returns the path of each operation.
pub(crate) fn paths_of_query(query: &Query) -> impl Iterator<Item = &str> {
    let (own, ops): (Option<&str>, &[ReadOp]) = match query {
        Query::Exists { path }
        | Query::GetData { path }
        | Query::GetAcl { path }
        | Query::GetChildren { path }
        | Query::GetChildren2 { path }
        | Query::GetAllChildrenNumber { path } => (Some(path), &[]),
        Query::GetEphemerals { prefix } => (prefix.as_deref(), &[]),
        Query::Extended(it) => (Some(it.path()), &[]),
        Query::MultiRead(ops) => (None, ops),
    };
    own.into_iter().chain(ops.iter().map(|op| match op {
        ReadOp::GetData(it)
        | ReadOp::GetChildren(it)
        | ReadOp::Exists(it)
        | ReadOp::GetChildren2(it) => &it.path,
        ReadOp::Extended(it) => it.path(),
    }))
}

/// Returns true if a write releases a lock: all that it changes is to delete znodes for which `is_own_ephemeral` holds.
pub(crate) fn is_release(write: &Write, is_own_ephemeral: impl Fn(&str) -> bool) -> bool {
    match write {
        Write::Delete(it) | Write::Extended(ExtendedWrite::TryRemove(it)) => {
            is_own_ephemeral(&it.path)
        }
        Write::Multi(ops) => {
            let changes = ops.iter().filter(|op| !matches!(op, MultiOp::Check(_)));
            let mut changes = changes.peekable();
            changes.peek().is_some()
                && changes.all(|op| matches!(op, MultiOp::Delete(it) if is_own_ephemeral(&it.path)))
        }
        _ => false,
    }
}

/// Adds the first key of each operation. Of a transaction's two branches, the one with more operations counts.
pub(crate) fn add_keys<'a>(op: &'a Op, targets: &mut Vec<Target<'a>>) {
    match op {
        Op::Range(it) => targets.push(Target::Key(&it.keys.key)),
        Op::Put(it) => targets.push(Target::Key(&it.key)),
        Op::Delete(it) => targets.push(Target::Key(&it.keys.key)),
        Op::Txn(txn) => {
            let mut branches = [&txn.success, &txn.failure].map(|ops| {
                let mut keys = Vec::new();
                ops.iter().for_each(|op| add_keys(op, &mut keys));
                keys
            });
            let longer = usize::from(branches[1].len() > branches[0].len());
            targets.append(&mut branches[longer]);
        }
    }
}

/// Returns true if a request renews a lease, revokes one, or releases a lock by deleting a key that has a lease.
pub(crate) fn is_heartbeat_or_release(request: &Request, store: &Store) -> bool {
    let is_leased = |keys: &Keys| {
        keys.end.is_empty() && store.pairs(keys).next().is_some_and(|pair| pair.lease != 0)
    };
    match request {
        Request::Renew { .. } => true,
        Request::Revoke { id } => store.leases().contains_key(id),
        Request::Op(Op::Delete(delete)) => is_leased(&delete.keys),
        Request::Op(Op::Txn(txn)) => {
            txn.failure.is_empty()
                && matches!(&txn.success[..], [Op::Delete(delete)] if is_leased(&delete.keys))
        }
        _ => false,
    }
}
