//! How many requests of each operation were answered.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_protocol::OpCode;

use crate::system::times::bits;

/// Numbers 1 to 22, 100 to 107, 500 to 507, 700, 701, 71, and 0 for the one that is negative.
const SLOTS: usize = 42;

/// Counted on the side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operations {
    counts: [u32; SLOTS],
    /// A bit for each that has come.
    seen: u64,
}

impl Default for Operations {
    fn default() -> Self {
        let (counts, seen) = ([0; SLOTS], 0);
        Self { counts, seen }
    }
}

impl Operations {
    pub(crate) fn record(&mut self, op: OpCode) {
        let slot = slot(op);
        self.counts[slot] += 1;
        self.seen |= 1 << slot;
    }
}

/// Counted by all.
#[derive(Debug)]
pub(crate) struct SharedOperations([AtomicU64; SLOTS]);

impl Default for SharedOperations {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; SLOTS])
    }
}

impl SharedOperations {
    pub(crate) fn add(&self, operations: &Operations) {
        for slot in bits(operations.seen) {
            self.0[slot].fetch_add(operations.counts[slot].into(), Relaxed);
        }
    }

    /// By name, every name each time.
    pub(crate) fn read(&self) -> BTreeMap<&'static str, u64> {
        let mut by_name = BTreeMap::new();
        for op in OpCode::every() {
            *by_name.entry(name(op)).or_default() += self.0[slot(op)].load(Relaxed);
        }
        by_name
    }
}

fn slot(op: OpCode) -> usize {
    let slot = match op.code() {
        code @ 1..=22 => code,
        code @ 100..=107 => code - 77,
        code @ 500..=507 => code - 469,
        code @ 700..=701 => code - 661,
        71 => 41,
        _ => 0,
    };
    usize::try_from(slot).unwrap_or(0)
}

/// As ZooKeeper's own counters of later versions than 3.9 have it.
fn name(op: OpCode) -> &'static str {
    match op {
        OpCode::Create
        | OpCode::Create2
        | OpCode::CreateContainer
        | OpCode::CreateTtl
        | OpCode::CreateIfNotExists => "op_count_create",
        OpCode::Delete | OpCode::RemoveRecursive | OpCode::TryRemove => "op_count_delete",
        OpCode::Exists => "op_count_exists",
        OpCode::GetData => "op_count_get_data",
        OpCode::SetData => "op_count_set_data",
        OpCode::GetAcl => "op_count_get_acl",
        OpCode::SetAcl => "op_count_set_acl",
        OpCode::GetChildren
        | OpCode::GetChildren2
        | OpCode::GetChildrenPaginated
        | OpCode::GetChildrenAfter
        | OpCode::FilteredList
        | OpCode::FilteredListWithStatsAndData
        | OpCode::ListRecursive => "op_count_get_children",
        OpCode::Sync => "op_count_sync",
        OpCode::Ping => "op_count_ping",
        OpCode::Check | OpCode::CheckNotExists | OpCode::CheckStat => "op_count_check",
        OpCode::Multi => "op_count_multi",
        OpCode::MultiRead => "op_count_multi_read",
        OpCode::Reconfig => "op_count_reconfig",
        OpCode::CheckWatches => "op_count_check_watches",
        OpCode::RemoveWatches => "op_count_remove_watches",
        OpCode::SetWatches | OpCode::SetWatches2 => "op_count_set_watches",
        OpCode::AddWatch => "op_count_add_watch",
        OpCode::GetEphemerals => "op_count_get_ephemerals",
        OpCode::GetAllChildrenNumber => "op_count_get_all_children_number",
        OpCode::WhoAmI => "op_count_who_am_i",
        OpCode::CloseSession => "op_count_close_session",
        // Not in ZooKeeper's list.
        OpCode::Auth | OpCode::Sasl => "op_count_auth",
        OpCode::GetChanges => "op_count_get_changes",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_protocol::OpCode;

    use super::{Operations, SharedOperations, slot};

    #[test]
    fn every_operation_has_a_place_of_its_own() {
        let slots: BTreeSet<usize> = OpCode::every().map(slot).collect();
        assert_eq!(slots.len(), OpCode::every().count());
    }

    #[test]
    fn operations_are_counted_by_name() {
        let mut counted = Operations::default();
        for op in [OpCode::Create, OpCode::CreateTtl, OpCode::CloseSession] {
            counted.record(op);
        }
        let shared = SharedOperations::default();
        shared.add(&counted);
        let by_name = shared.read();
        assert_eq!(by_name["op_count_create"], 2);
        assert_eq!(by_name["op_count_close_session"], 1);
        assert_eq!(by_name.values().sum::<u64>(), 3);
    }
}
