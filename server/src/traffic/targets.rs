//! The znodes and keys that a request is about.

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::{MultiOp, ReadOp};
use quorate_state::kv::{self, Keys, Op, Request, Store};
use quorate_state::{Query, Write};

use super::namespaces::Target;

const RELEASE_OPERATIONS_MAX: usize = 8;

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

/// Returns the path and the data of each operation that stores data.
pub(crate) fn data_of_write(write: &Write) -> impl Iterator<Item = (&str, &[u8])> {
    let own = match write {
        Write::Create(it)
        | Write::Create2(it)
        | Write::CreateContainer(it)
        | Write::Extended(ExtendedWrite::CreateIfNotExists(it)) => Some((&it.path, &it.data)),
        Write::CreateTtl(it) => Some((&it.path, &it.data)),
        Write::SetData(it) => Some((&it.path, &it.data)),
        _ => None,
    };
    let ops = match write {
        Write::Multi(ops) => &ops[..],
        _ => &[],
    };
    let parts = ops.iter().filter_map(|op| match op {
        MultiOp::Create(it)
        | MultiOp::Create2(it)
        | MultiOp::CreateContainer(it)
        | MultiOp::Extended(ExtendedWrite::CreateIfNotExists(it)) => Some((&it.path, &it.data)),
        MultiOp::CreateTtl(it) => Some((&it.path, &it.data)),
        MultiOp::SetData(it) => Some((&it.path, &it.data)),
        _ => None,
    });
    let all = own.into_iter().chain(parts);
    all.map(|(path, data)| (path.as_str(), data.as_deref().unwrap_or_default()))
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

/// Returns true if a write releases a lock: it deletes a znode for which `is_own_ephemeral` holds. A small transaction may
/// also check znodes, and write to the lock's directory, as Quorate's recipes do to record the release.
pub(crate) fn is_release(write: &Write, is_own_ephemeral: impl Fn(&str) -> bool) -> bool {
    match write {
        Write::Delete(it) | Write::Extended(ExtendedWrite::TryRemove(it)) => {
            is_own_ephemeral(&it.path)
        }
        Write::Multi(ops) if ops.len() <= RELEASE_OPERATIONS_MAX => {
            let directory = ops.iter().find_map(|op| match op {
                MultiOp::Delete(it) => Some(it.path.rsplit_once('/')?.0),
                _ => None,
            });
            let is_part = |op: &MultiOp| match op {
                MultiOp::Check(_) => true,
                MultiOp::Delete(it) => is_own_ephemeral(&it.path),
                MultiOp::SetData(it) => directory == Some(&it.path),
                _ => false,
            };
            directory.is_some() && ops.iter().all(is_part)
        }
        _ => false,
    }
}

/// Adds the first key of each operation, in both branches of a transaction.
pub(crate) fn add_keys<'a>(op: &'a Op, targets: &mut Vec<Target<'a>>) {
    match op {
        Op::Range(it) => targets.push(Target::Key(&it.keys.key)),
        Op::Put(it) => targets.push(Target::Key(&it.key)),
        Op::Delete(it) => targets.push(Target::Key(&it.keys.key)),
        Op::Txn(txn) => {
            let ops = txn.success.iter().chain(&txn.failure);
            ops.for_each(|op| add_keys(op, targets));
        }
    }
}

/// Returns true if a request revokes a lease, or releases a lock by deleting a key that has a lease.
pub(crate) fn is_kv_release(request: &Request, store: &Store) -> bool {
    let is_leased = |keys: &Keys| {
        keys.end.is_empty() && store.pairs(keys).next().is_some_and(|pair| pair.lease != 0)
    };
    match request {
        Request::Revoke { id } => store.leases().contains_key(id),
        Request::Op(Op::Delete(delete)) => is_leased(&delete.keys),
        Request::Op(Op::Txn(txn)) => {
            txn.failure.is_empty()
                && matches!(&txn.compare[..], [compare] if compare.keys.end.is_empty() && !matches!(compare.target, kv::Target::Value(_)))
                && matches!(&txn.success[..], [Op::Delete(delete)] if is_leased(&delete.keys))
        }
        _ => false,
    }
}
