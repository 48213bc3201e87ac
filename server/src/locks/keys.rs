//! Recognizes locks and elections among etcd's keys: queues of `NAME/LEASE` keys, single leased keys such as Patroni's
//! `leader`, and Kubernetes Lease objects.

use quorate_state::kv::{Keys, Pair, Store};

use super::identity::{self, Field};
use super::layout::{Contender, DATA_BYTES_MAX};
use super::names::{Kind, Style, single_owner};

/// Precedes the name of an etcd lock, to distinguish it from a znode path.
pub const ETCD_PREFIX: &str = "etcd:";

/// The prefix of Kubernetes' Lease objects, which are locks without an etcd lease.
pub const KUBERNETES_LEASES: &str = "/registry/leases/";
/// Lease objects that are heartbeats and not elections.
const HEARTBEATS: [&str; 2] = ["kube-node-lease/", "kube-system/apiserver-"];

/// Splits a key that may be queued for a lock of etcd's `concurrency` package into the lock's name and a lease id.
pub fn name_and_lease(key: &[u8]) -> Option<(&str, i64)> {
    let (name, lease) = str::from_utf8(key).ok()?.rsplit_once('/')?;
    Some((name, i64::from_str_radix(lease, 16).ok()?))
}

fn is_kubernetes_election(key: &str) -> bool {
    let name = key.strip_prefix(KUBERNETES_LEASES);
    name.is_some_and(|name| !HEARTBEATS.iter().any(|it| name.starts_with(it)))
}

/// Returns true if a key of this name can be a contender.
pub(super) fn may_contend(key: &[u8]) -> bool {
    let is_lock = |key: &str| {
        let name = key.rsplit('/').next().unwrap_or_default();
        single_owner(name).is_some() || is_kubernetes_election(key)
    };
    name_and_lease(key).is_some() || str::from_utf8(key).is_ok_and(is_lock)
}

/// Returns true if a key of this lease holds a lock or waits for one.
pub(crate) fn has_lock(store: &Store, lease: i64) -> bool {
    let keys = store.keys_of(lease).filter(|key| may_contend(key));
    let mut pairs = keys.flat_map(|key| store.pairs(&Keys::one(key.clone())));
    pairs.any(|pair| contender_of(&pair, 0).is_some())
}

/// Returns the lock and the contender that a pair represents.
pub(super) fn contender_of(pair: &Pair, time_ms: i64) -> Option<(String, Contender)> {
    let key = str::from_utf8(&pair.key).ok()?;
    let value = &pair.value[..pair.value.len().min(DATA_BYTES_MAX)];
    let contender = |kind, identity| Contender {
        path: format!("{ETCD_PREFIX}{key}"),
        identity,
        session: pair.lease,
        since_ms: time_ms,
        token: Some(pair.create_revision.unsigned_abs()),
        created: pair.create_revision,
        number: None,
        style: Style::plain(kind),
    };
    if is_kubernetes_election(key) {
        let (holder, transitions) = lease_object(&pair.value)?;
        let contender = Contender {
            token: None,
            // The same for all renewals of one term, and higher if the Lease is deleted and created again.
            created: pair.create_revision.wrapping_add_unsigned(transitions),
            ..contender(Kind::Election, holder.to_owned())
        };
        return Some((contender.path.clone(), contender));
    }
    if pair.lease == 0 {
        return None;
    }
    match name_and_lease(&pair.key) {
        Some((name, lease)) if lease == pair.lease => {
            // `concurrency.Mutex` stores no value, and `concurrency.Election` stores the proposal.
            let kind = match value.is_empty() {
                true => Kind::Lock,
                false => Kind::Election,
            };
            let identity = String::from_utf8_lossy(value).into_owned();
            Some((format!("{ETCD_PREFIX}{name}"), contender(kind, identity)))
        }
        _ => {
            let kind = single_owner(key.rsplit('/').next()?)?;
            let contender = contender(kind, identity::of(value));
            Some((contender.path.clone(), contender))
        }
    }
}

/// Decodes `spec.holderIdentity` and `spec.leaseTransitions` of a Lease in Kubernetes' protobuf encoding. Returns `None`
/// if it has no holder or is encrypted.
fn lease_object(value: &[u8]) -> Option<(&str, u64)> {
    let object = bytes_field(value.strip_prefix(b"k8s\0")?, 2)?;
    let spec = bytes_field(object, 2)?;
    let holder = bytes_field(spec, 1).filter(|it| (1..=DATA_BYTES_MAX).contains(&it.len()))?;
    let transitions = identity::fields(spec).find_map(|field| match field {
        (5, Field::Number(transitions)) => Some(transitions),
        _ => None,
    });
    Some((str::from_utf8(holder).ok()?, transitions.unwrap_or(0)))
}

fn bytes_field(message: &[u8], wanted: u64) -> Option<&[u8]> {
    identity::fields(message).find_map(|field| match field {
        (number, Field::Bytes(bytes)) if number == wanted => Some(bytes),
        _ => None,
    })
}
