//! How much a write may add to the stored data, and what for. A write that adds nothing is never rejected, and coordination
//! may use a reserve.

use std::collections::BTreeSet;

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Create, Delete, SetData};
use quorate_protocol::{CreateMode, Id, SessionId};
use quorate_state::kv::{AuthChange, Import, Keys, Op, Put, Request, Step, Store};
use quorate_state::{LEASE_MEMORY_BYTES, State, Write};

use crate::locks::KUBERNETES_LEASES;
use crate::locks::keys::is_deleted_object;
use crate::traffic::{limits, targets};

/// Roughly what an operation stores beside the bytes of its request.
pub(crate) const OPERATION_BYTES: u64 = 128;
/// What an entry of an ACL takes beside its id.
const ACL_ENTRY_BYTES: usize = 80;
/// A larger request is data, whatever it looks like.
pub(super) const COORDINATION_BYTES_MAX: usize = 16 << 10;
/// The beginning of the data that Quorate's recipes keep in a lock's directory.
const RECORD_START: &[u8] = br#"{"recipe":"#;
/// A semaphore's directory has its number of permits.
const NUMBER_BYTES_MAX: usize = 20;
/// Kubernetes writes a revision to this key before each compaction, and skips the compaction if that fails.
const KUBERNETES_COMPACTION_KEY: &[u8] = b"compact_rev_key";

/// What a write that adds something is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// It must pass: it releases a lock, sets the limits, or lets Kubernetes compact.
    Exempt,
    /// The write replaces or deletes at least as much data as it writes, so it takes memory only during a snapshot.
    Overwrite,
    /// It is coordination, and its znode or key exists. A holder renews, and a standby polls, for as long as it likes.
    /// So do the updates with which Kubernetes deletes an object, and the first overwrite of any znode.
    Renewal,
    /// It may be part of a lock, an election or a registration: a lease, a leased key, a Kubernetes Lease or an
    /// ephemeral znode.
    Coordination,
    /// It creates a persistent znode that may be a lock's directory. No session or lease ever deletes it.
    Directory,
    Data,
}

impl Purpose {
    fn of(is_coordination: bool, exists: bool) -> Self {
        match (is_coordination, exists) {
            (false, _) => Self::Data,
            (true, false) => Self::Coordination,
            (true, true) => Self::Renewal,
        }
    }
}

pub(crate) fn of_kv_request(request: &Request) -> u64 {
    use AuthChange::{AddRole, AddUser, GrantPermission, GrantRole};
    // With the two copies that `Footprint::deletion_bytes` keeps free.
    let of_auth = |bytes: usize| 3 * (OPERATION_BYTES + bytes as u64);
    match request {
        Request::Grant { .. } => LEASE_MEMORY_BYTES,
        Request::Import(Import {
            step: Step::Leases(leases),
            ..
        }) => leases.len() as u64 * LEASE_MEMORY_BYTES,
        Request::Auth(
            AddUser { user: name, .. } | AddRole { role: name } | GrantRole { role: name, .. },
        ) => of_auth(name.len()),
        Request::Auth(GrantPermission { permission, .. }) => {
            of_auth(permission.keys.key.len() + permission.keys.end.len())
        }
        request => request.bytes_put(),
    }
}

/// `request_bytes` is the size of the request, and `identities` are its author's.
pub(crate) fn of_write(write: &Write, request_bytes: usize, identities: &[Id]) -> u64 {
    let extended_adds = |it: &ExtendedWrite| matches!(it, ExtendedWrite::CreateIfNotExists(_));
    let adds = |op: &&MultiOp| match op {
        MultiOp::Delete(_) | MultiOp::Check(_) => false,
        MultiOp::Extended(it) => extended_adds(it),
        _ => true,
    };
    let additions = match write {
        Write::Delete(_) | Write::Reconfig(_) => 0,
        Write::Extended(it) => extended_adds(it).into(),
        Write::Multi(ops) => ops.iter().filter(adds).count(),
        _ => 1,
    };
    if additions == 0 {
        return 0;
    }
    // The scheme `auth` expands to all of the author's identities.
    let expanded: usize = match write.names_scheme("auth") {
        true => identities
            .iter()
            .map(|it| ACL_ENTRY_BYTES + it.id.len())
            .sum(),
        false => 0,
    };
    request_bytes as u64 + additions as u64 * (OPERATION_BYTES + expanded as u64)
}

/// `bytes` is the result of [`of_kv_request`].
pub(crate) fn purpose_of_kv_request(request: &Request, bytes: u64, store: &Store) -> Purpose {
    fn of_op(op: &Op, is_small: bool, store: &Store) -> Purpose {
        match op {
            Op::Range(_) | Op::Delete(_) => Purpose::Exempt,
            Op::Put(put) => purpose_of_put(put, is_small, store),
            Op::Txn(txn) => {
                let ops = txn.success.iter().chain(&txn.failure);
                ops.map(|op| of_op(op, is_small, store))
                    .max()
                    .unwrap_or(Purpose::Exempt)
            }
        }
    }
    match request {
        Request::Grant { .. } => Purpose::Coordination,
        Request::Op(op) => of_op(op, bytes <= COORDINATION_BYTES_MAX as u64, store),
        _ => Purpose::Data,
    }
}

fn purpose_of_put(put: &Put, is_small: bool, store: &Store) -> Purpose {
    let (key, value) = (&put.key, put.value.as_deref().unwrap_or_default());
    // Each compaction frees its versions. So these take bounded memory, even from a client that never compacts.
    let versions_max = COORDINATION_BYTES_MAX / NUMBER_BYTES_MAX;
    if key == KUBERNETES_COMPACTION_KEY
        && value.len() <= NUMBER_BYTES_MAX
        && !store.has_versions(key, versions_max)
    {
        return Purpose::Exempt;
    }
    let exists = store.pairs(&Keys::one(key.clone())).next().is_some();
    let is_leased = put.lease.unwrap_or(0) != 0 || key.starts_with(KUBERNETES_LEASES.as_bytes());
    Purpose::of(
        is_small && is_leased || exists && is_deleted_object(value),
        exists,
    )
}

/// Estimates what the znodes took that `write` deletes.
pub(crate) fn released_by(write: &Write, state: &State) -> u64 {
    let of_delete = |delete: &Delete| {
        let stat = state.stat(&delete.path);
        let stat =
            stat.filter(|it| it.num_children == 0 && [-1, it.version].contains(&delete.version));
        // The second part stands for the header and the ACL in the request that created it.
        let fixed = OPERATION_BYTES + OPERATION_BYTES / 2 + delete.path.len() as u64;
        stat.map_or(0, |it| fixed + u64::from(it.data_length.unsigned_abs()))
    };
    // A transaction may create a znode again and delete it twice, but the present data is released only once.
    let mut deleted = BTreeSet::new();
    let of_op = |op: &MultiOp| match op {
        MultiOp::Delete(it) if deleted.insert(it.path.clone()) => of_delete(it),
        _ => 0,
    };
    match write {
        Write::Delete(it) => of_delete(it),
        Write::Multi(ops) => ops.iter().map(of_op).sum(),
        _ => 0,
    }
}

/// `bytes` is the result of [`of_write`].
pub(crate) fn purpose_of_write(
    write: &Write,
    (request_bytes, bytes): (usize, u64),
    session: SessionId,
    state: &State,
) -> Purpose {
    if is_exempt(write, request_bytes, session, state) {
        return Purpose::Exempt;
    }
    if released_by(write, state) >= bytes {
        return Purpose::Overwrite;
    }
    let is_small = request_bytes <= COORDINATION_BYTES_MAX;
    let of_create = |create: &Create| {
        let data = create.data.as_deref().unwrap_or_default();
        let mode = CreateMode::from_flags(create.flags, None).unwrap_or(CreateMode::Persistent);
        let is_lock_like = mode.is_ephemeral() || data.is_empty() || data.starts_with(RECORD_START);
        let exists = !mode.is_sequential() && state.stat(&create.path).is_some();
        match Purpose::of(is_small && is_lock_like, exists) {
            Purpose::Coordination if !mode.is_ephemeral() => Purpose::Directory,
            purpose => purpose,
        }
    };
    let of_set = |set: &SetData| {
        let (data, stat) = (
            set.data.as_deref().unwrap_or_default(),
            state.stat(&set.path),
        );
        let is_record = data.starts_with(RECORD_START);
        match stat.filter(|it| data.len() <= it.data_length.unsigned_abs() as usize) {
            Some(_) if is_small && (is_record || data.is_empty()) => Purpose::Exempt,
            // Its record gets a longer header, which can move it into the next size class.
            Some(stat) if stat.version == 0 => Purpose::Renewal,
            Some(_) => Purpose::Overwrite,
            None => {
                let stat = stat.unwrap_or_default();
                let is_number = stat.data_length == 0 && data.len() <= NUMBER_BYTES_MAX;
                let is_coordination = stat.ephemeral_owner != 0 || is_number || is_record;
                Purpose::of(is_small && is_coordination, true)
            }
        }
    };
    let of_op = |op: &MultiOp| match op {
        MultiOp::Create(it)
        | MultiOp::Create2(it)
        | MultiOp::CreateContainer(it)
        | MultiOp::Extended(ExtendedWrite::CreateIfNotExists(it)) => of_create(it),
        MultiOp::SetData(it) => of_set(it),
        MultiOp::CreateTtl(_) => Purpose::Data,
        MultiOp::Delete(_) | MultiOp::Check(_) | MultiOp::Extended(_) => Purpose::Exempt,
    };
    match write {
        Write::Create(it)
        | Write::Create2(it)
        | Write::CreateContainer(it)
        | Write::Extended(ExtendedWrite::CreateIfNotExists(it)) => of_create(it),
        Write::SetData(it) => of_set(it),
        // A client may have to grant itself the permission to delete.
        Write::SetAcl(_) => Purpose::of(is_small, false),
        Write::Multi(ops) => ops.iter().map(of_op).max().unwrap_or(Purpose::Exempt),
        _ => Purpose::Data,
    }
}

fn is_exempt(write: &Write, request_bytes: usize, session: SessionId, state: &State) -> bool {
    let is_own = |path: &str| {
        state
            .stat(path)
            .is_some_and(|it| it.ephemeral_owner == session.get())
    };
    match write {
        Write::Create(it) | Write::Create2(it) => it.path == limits::PATH,
        Write::SetData(it) => it.path == limits::PATH,
        _ => request_bytes <= COORDINATION_BYTES_MAX && targets::is_release(write, is_own),
    }
}
