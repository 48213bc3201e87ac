//! Moves stored values together, so that the memory of deleted ones can return to the operating system.
//!
//! An allocator releases a page only when all of its blocks are free, and reuses free blocks only for values of the same size.
//! A pass first packs small znodes into as few chunks as possible. It then copies every allocation, in the order of their
//! addresses: the copies fill the gaps in other pages, while one page after another becomes empty.
//!
//! Before that, it merges the [patches](crate::patches) that views have left.
//!
//! A pass changes only where values are, so replicas need not agree on it. Commands may be applied between its steps.

use std::collections::BinaryHeap;

use crate::footprint::CLASS_BYTES_MAX;
use crate::kv::Store;
use crate::state::State;

/// One step visits this many items, or copies this many bytes: less than a millisecond.
const STEP_ITEMS: u32 = 2_048;
const STEP_BYTES: usize = 1 << 20;
/// The allocator's pages begin at multiples of 64 KiB.
const PAGE_SHIFT: u32 = 16;

/// A table whose items are separate allocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Table {
    Chunks,
    LargeRecords,
    Acls,
    Versions,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    PackRecords,
    ShrinkIndex,
    List(Table),
    Copy,
}

/// The progress of one pass. It stays valid if the state changes or is replaced.
#[derive(Debug, Default)]
pub struct Defragmentation {
    phase: Phase,
    /// The next item of the phase.
    next: u32,
    /// The allocations to copy, by page.
    listed: BinaryHeap<(u32, Table, u32)>,
}

/// The outcome of one step of a [`Defragmentation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defragmented {
    Partly,
    /// A view shares the state's memory, so copies would only add to it. Nothing was done.
    Blocked,
    Completely,
}

impl State {
    /// Counts the bytes of all values that this state has ever freed.
    pub fn freed_bytes(&self) -> u64 {
        self.tree.freed_bytes() + self.kv().map_or(0, |store| store.versions.freed_bytes())
    }

    /// Returns true while a view shares this state's memory.
    pub fn is_shared(&self) -> bool {
        self.tree.nodes().slots.is_shared() || self.kv().is_some_and(|it| it.versions.is_shared())
    }

    /// Returns true while a view of the whole state exists, as for a snapshot, or its patches have not been merged.
    pub fn pays_for_view(&self) -> bool {
        self.tree.nodes().slots.is_shared() || self.tree.can_merge()
    }

    /// Returns true if a view that has been dropped has left patches.
    pub fn can_merge(&self) -> bool {
        self.tree.can_merge()
            || self.sessions.slots().can_merge()
            || self.kv().is_some_and(Store::can_merge)
    }

    /// Merges some of those patches, which frees their memory.
    pub fn merge_patches(&mut self) -> Defragmented {
        // The patches of a block take at most 16 KiB.
        let blocks_max = STEP_BYTES >> 14;
        let has_worked = self.tree.merge_patches(blocks_max)
            || self.sessions.merge_patches(blocks_max)
            || (self.kv.as_mut()).is_some_and(|store| store.merge_patches(blocks_max));
        match has_worked {
            true => Defragmented::Partly,
            false => Defragmented::Completely,
        }
    }

    /// Does one short step of `pass`.
    pub fn defragment(&mut self, pass: &mut Defragmentation) -> Defragmented {
        if self.merge_patches() == Defragmented::Partly {
            return Defragmented::Partly;
        }
        if self.is_shared() {
            return Defragmented::Blocked;
        }
        // The originals are freed together, or each copy would take the place of the previous original.
        let mut originals: Vec<Box<dyn Send>> = Vec::new();
        let mut bytes = 0;
        for _ in 0..STEP_ITEMS {
            let item = pass.next;
            pass.next += 1;
            let (work, following) = match pass.phase {
                Phase::PackRecords => (self.tree.pack_record(item), Phase::ShrinkIndex),
                Phase::ShrinkIndex => (self.tree.shrink_index(item), Phase::List(Table::Chunks)),
                Phase::List(table) => {
                    let following = match table {
                        Table::Chunks => Phase::List(Table::LargeRecords),
                        Table::LargeRecords => Phase::List(Table::Acls),
                        Table::Acls => Phase::List(Table::Versions),
                        Table::Versions => Phase::Copy,
                    };
                    let allocation = self.allocation(table, item);
                    let movable = allocation.filter(|it| (1..=CLASS_BYTES_MAX).contains(&it.len()));
                    pass.listed
                        .extend(movable.map(|it| (page_of(it), table, item)));
                    (allocation.map(|_| 0), following)
                }
                Phase::Copy => {
                    let Some((_, table, item)) = pass.listed.pop() else {
                        return Defragmented::Completely;
                    };
                    let length = self.allocation(table, item).map_or(0, <[u8]>::len);
                    if (1..=CLASS_BYTES_MAX).contains(&length) {
                        originals.extend(self.reallocate(table, item));
                    }
                    (Some(length), Phase::Copy)
                }
            };
            match work {
                Some(work) => bytes += work,
                None => (pass.phase, pass.next) = (following, 0),
            }
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Defragmented::Partly
    }

    /// Returns an item's bytes, which are empty if it is unused; `None` beyond the end of the table.
    fn allocation(&self, table: Table, item: u32) -> Option<&[u8]> {
        let chunks = &self.tree.nodes().chunks;
        match table {
            Table::Chunks => chunks.chunk(item),
            Table::LargeRecords => chunks.large_record(item),
            Table::Acls => self.tree.nodes().acls.first_id(item),
            Table::Versions => self.kv()?.versions.data(item),
        }
    }

    /// Replaces a used item with a copy, and returns the original.
    fn reallocate(&mut self, table: Table, item: u32) -> Option<Box<dyn Send>> {
        Some(match table {
            Table::Chunks => Box::new(self.tree.chunks_mut().reallocate_chunk(item)),
            Table::LargeRecords => Box::new(self.tree.chunks_mut().reallocate_large(item)?),
            Table::Acls => Box::new(self.tree.reallocate_acl(item)),
            Table::Versions => Box::new(self.kv.as_mut()?.reallocate(item)),
        })
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "addresses have 48 bits, and a collision affects only the order"
)]
fn page_of(allocation: &[u8]) -> u32 {
    (allocation.as_ptr().addr() >> PAGE_SHIFT) as u32
}
