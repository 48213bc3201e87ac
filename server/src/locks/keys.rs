//! Recognizes locks and elections among etcd's keys: queues of `NAME/LEASE` keys, single leased keys such as Patroni's
//! `leader`, and Kubernetes Lease objects.

use quorate_state::kv::Pair;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::identity::{self, Field};
use super::layout::{Contender, DATA_BYTES_MAX};
use super::names::{Kind, Style, single_owner};

/// Precedes the name of an etcd lock, to distinguish it from a znode path.
pub const ETCD_PREFIX: &str = "etcd:";
/// What Node's etcd3 puts before the name of an election, after any namespace.
pub const NODE_ELECTIONS: &str = "election/";
/// What Python's etcd3 puts before the name of a lock, which is one leased key.
pub const PYTHON_LOCKS: &str = "/locks/";

/// The prefix of Kubernetes' Lease objects, which are locks without an etcd lease.
pub const KUBERNETES_LEASES: &str = "/registry/leases/";
/// Lease objects that are heartbeats and not elections.
const HEARTBEATS: [&str; 2] = ["kube-node-lease/", "kube-system/apiserver-"];

/// Splits a key that may be queued for a lock of etcd's `concurrency` package into the lock's name and a lease id.
pub(crate) fn name_and_lease(key: &[u8]) -> Option<(&str, i64)> {
    let (name, lease) = str::from_utf8(key).ok()?.rsplit_once('/')?;
    Some((name, i64::from_str_radix(lease, 16).ok()?))
}

/// Returns the lock or election that a key with this lease is queued for. Most libraries end the key in the lease's id in
/// hexadecimal. Node's etcd3 writes it in decimal, as service registries do too, so that counts only below its prefix.
pub fn queue_of(key: &[u8], lease: i64) -> Option<&str> {
    let (name, id) = str::from_utf8(key).ok()?.rsplit_once('/')?;
    let is_named = |radix| i64::from_str_radix(id, radix) == Ok(lease);
    (lease != 0 && (is_named(16) || name.contains(NODE_ELECTIONS) && is_named(10))).then_some(name)
}

/// What a single key says about the lock that has its name.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyLock {
    /// With the holder's identity, which may be empty.
    Held(String),
    Free,
    NotRecognized,
}

/// Interprets a key that an operator has named as a lock.
pub fn key_lock(key: &str, value: &[u8], lease: i64) -> KeyLock {
    if key.starts_with(KUBERNETES_LEASES) {
        return match lease_object(value) {
            Some((holder, _)) => KeyLock::Held(holder.to_owned()),
            None if lease_spec(value).is_some() => KeyLock::Free,
            None => KeyLock::NotRecognized,
        };
    }
    // The lock of Node's etcd3 has any name and no value. The index omits those, because a registration looks the same.
    let is_lock = value.is_empty()
        || key.starts_with(PYTHON_LOCKS)
        || key.rsplit('/').next().and_then(single_owner).is_some();
    match lease != 0 && is_lock {
        true => KeyLock::Held(identity::of(&value[..value.len().min(DATA_BYTES_MAX)])),
        false => KeyLock::NotRecognized,
    }
}

fn is_kubernetes_election(key: &str) -> bool {
    let name = key.strip_prefix(KUBERNETES_LEASES);
    name.is_some_and(|name| !HEARTBEATS.iter().any(|it| name.starts_with(it)))
}

/// Returns true if a key of this name can be a contender.
pub(super) fn may_contend(key: &[u8]) -> bool {
    let is_lock = |key: &str| {
        let name = key.rsplit('/').next().unwrap_or_default();
        key.contains(NODE_ELECTIONS) && name.parse::<i64>().is_ok()
            || single_owner(name).is_some()
            || is_kubernetes_election(key)
    };
    name_and_lease(key).is_some() || str::from_utf8(key).is_ok_and(is_lock)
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
        is_written: false,
        has_waited: false,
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
    match queue_of(&pair.key, pair.lease) {
        Some(name) => {
            // `concurrency.Mutex` stores no value, and `concurrency.Election` stores the proposal.
            let kind = match value.is_empty() {
                true => Kind::Lock,
                false => Kind::Election,
            };
            let identity = String::from_utf8_lossy(value).into_owned();
            Some((format!("{ETCD_PREFIX}{name}"), contender(kind, identity)))
        }
        None => {
            let kind = single_owner(key.rsplit('/').next()?)?;
            let contender = contender(kind, identity::of(value));
            Some((contender.path.clone(), contender))
        }
    }
}

/// Decodes `spec.holderIdentity` and `spec.leaseTransitions` of a Lease in Kubernetes' protobuf encoding. Returns `None`
/// if it has no holder or is encrypted.
fn lease_object(value: &[u8]) -> Option<(&str, u64)> {
    let spec = lease_spec(value)?;
    let holder = bytes_field(spec, 1).filter(|it| (1..=DATA_BYTES_MAX).contains(&it.len()))?;
    let transitions = identity::fields(spec).find_map(|field| match field {
        (5, Field::Number(transitions)) => Some(transitions),
        _ => None,
    });
    Some((str::from_utf8(holder).ok()?, transitions.unwrap_or(0)))
}

/// Returns true if `value` is a Kubernetes object with a `deletionTimestamp`. The API server stores such an update to begin a
/// graceful deletion, and controllers to remove their finalizers. An encrypted object is not recognized.
pub(crate) fn is_deleted_object(value: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Object {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        deletion_timestamp: Option<IgnoredAny>,
    }
    let Some(envelope) = value.strip_prefix(b"k8s\0") else {
        // Custom resources are stored as JSON.
        let object = serde_json::from_slice::<Object>(value);
        return object.is_ok_and(|it| it.metadata.deletion_timestamp.is_some());
    };
    let metadata = bytes_field(envelope, 2).and_then(|object| bytes_field(object, 1));
    metadata.is_some_and(|it| bytes_field(it, 9).is_some())
}

fn lease_spec(value: &[u8]) -> Option<&[u8]> {
    bytes_field(bytes_field(value.strip_prefix(b"k8s\0")?, 2)?, 2)
}

fn bytes_field(message: &[u8], wanted: u64) -> Option<&[u8]> {
    identity::fields(message).find_map(|field| match field {
        (number, Field::Bytes(bytes)) if number == wanted => Some(bytes),
        _ => None,
    })
}
