//! The size of a store as etcd's database would have it, and in memory.
//!
//! [`Store::bytes`] decides whether a command exceeds its quota, so it can never change. No command depends on these sizes.

use super::versions::{TOMBSTONE_BYTES, VERSION_BYTES};
use super::{LEASE_BYTES, Store};
use crate::footprint::{Footprint, LEASE_MEMORY_BYTES};

/// The least that etcd stores for a version beside its key and value: an element of a bbolt page (16), the revision and a
/// deletion mark (18), and the key's field header (2).
pub const ETCD_VERSION_BYTES: u64 = 36;
/// The least that etcd stores for a lease: an element (16), the ID (8) and two fields (4).
const ETCD_LEASE_BYTES: u64 = 28;

/// An entry in the list of a lease's keys, apart from the copy of the key.
pub const LEASED_KEY_BYTES: u64 = 72;
/// That list's first node, less one entry.
pub const KEY_LIST_BYTES: u64 = 384;

pub(super) fn leased_bytes(key: &[u8]) -> u64 {
    LEASED_KEY_BYTES + key.len() as u64
}

impl Store {
    /// Like [`Store::bytes`], but never more than the same versions and leases take in etcd's database.
    pub fn bytes_in_etcd(&self) -> u64 {
        self.bytes()
            - self.versions.count() * (VERSION_BYTES - ETCD_VERSION_BYTES)
            - self.leases.len() as u64 * (LEASE_BYTES - ETCD_LEASE_BYTES)
    }

    pub(crate) fn footprint(&self) -> Footprint {
        let leases = self.leases.len() as u64 * LEASE_MEMORY_BYTES;
        let key_lists = self.lease_keys.len() as u64 * KEY_LIST_BYTES + self.leased_bytes;
        let versions = self.versions.bytes() + self.versions.rounding_bytes();
        Footprint {
            stored_bytes: versions + leases + key_lists + self.auth_bytes,
            deletion_bytes: self.key_count() * TOMBSTONE_BYTES + 2 * self.auth_bytes,
        }
    }
}
