//! Estimates the memory of a state, and the memory that deleting its data would take.
//!
//! No command depends on an estimate, so replicas need not agree on them. `tests/end-to-end/memory/charges.rs` compares them
//! with measurements.

use std::ops::Add;

use crate::state::State;

/// The allocator's largest size class.
pub(crate) const CLASS_BYTES_MAX: usize = 80 << 10;
/// A session's slot and its entry in the index.
const SESSION_BYTES: u64 = 80;

/// The memory of a lease without keys: its entry in the store, and the server's timer and expiry queue entry for it.
///
/// All three are in B-trees, so a lease takes about 165 bytes with random IDs and 195 with ascending IDs. The quota's
/// charge per lease is lower, and cannot change, because replicas must agree on it.
pub const LEASE_MEMORY_BYTES: u64 = 184;

/// An estimate of memory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Footprint {
    /// What the znodes, sessions, keys, leases, users and roles take now.
    pub stored_bytes: u64,
    /// What it takes in addition to delete every key and to end every session. A deleted key leaves a tombstone until it is
    /// compacted, and the end of a session lists the paths of its ephemeral znodes. A list of users or roles copies
    /// their names, and a change copies all of them if a snapshot is being written.
    pub deletion_bytes: u64,
}

impl Footprint {
    /// The size that a capacity limits.
    pub fn total_bytes(self) -> u64 {
        self.stored_bytes + self.deletion_bytes
    }
}

/// Returns what the allocator takes for a value of `len` bytes. It has four size classes per doubling, and gives a value beyond
/// them pages of its own.
pub(crate) fn allocated_bytes(len: usize) -> usize {
    const PAGE_BYTES: usize = 64 << 10;
    match len > CLASS_BYTES_MAX {
        true => len.next_multiple_of(PAGE_BYTES),
        false => len.next_multiple_of((len.next_power_of_two() / 8).max(1)),
    }
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            stored_bytes: self.stored_bytes + other.stored_bytes,
            deletion_bytes: self.deletion_bytes + other.deletion_bytes,
        }
    }
}

impl State {
    /// Estimates the memory of this state in constant time, without the change history.
    pub fn footprint(&self) -> Footprint {
        let sessions = Footprint {
            stored_bytes: self.session_count() * SESSION_BYTES,
            deletion_bytes: 0,
        };
        let keys = self.kv().map(crate::kv::Store::footprint);
        self.tree.footprint() + sessions + keys.unwrap_or_default()
    }
}
