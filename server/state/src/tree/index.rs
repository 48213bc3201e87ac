//! From paths to znodes, and from parents to their children in order.
//!
//! The table holds ids only: a slot keeps 32 bits of the hash of its path, and the path itself is
//! compared by walking up. It is cut into many small tables, because a growing hash table moves all
//! it has at once, and an apply must not wait for a million moves. Nothing depends on its order.

use hashbrown::HashTable;

use super::nodes::{NodeId, Nodes};
use super::sorted::Sorted;
use crate::digest;

/// How many small tables. At ten million znodes one of them grows in about a millisecond.
const SHARDS: usize = 1024;

/// An odd number without a pattern (the fractional part of the golden ratio).
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Debug)]
pub(crate) struct Index {
    shards: Vec<HashTable<NodeId>>,
    pub(super) sorted: Sorted,
}

impl Index {
    pub(crate) fn new() -> Self {
        Self {
            shards: vec![HashTable::new(); SHARDS],
            sorted: Sorted::default(),
        }
    }

    /// The index of all znodes but the root, numbered without a gap up to `end`.
    ///
    /// It fills one table after the other: each fits into the processor's cache, all of them do not.
    pub(crate) fn of(nodes: &Nodes, end: u32) -> Self {
        // A shard may get a few more than its share.
        let share = end as usize / SHARDS * 9 / 8;
        let mut by_shard: Vec<Vec<(u32, NodeId)>> = Vec::new();
        by_shard.resize_with(SHARDS, || Vec::with_capacity(share));
        let mut sorted = Sorted::default();
        sorted.add_parent(nodes, NodeId::ROOT);
        for id in (NodeId::ROOT.0 + 1..end).map(NodeId) {
            sorted.add_parent(nodes, id);
            let key = nodes.slot(id).key;
            by_shard[shard(key)].push((key, id));
        }
        let table = |znodes: Vec<(u32, NodeId)>| {
            let mut table = HashTable::with_capacity(znodes.len());
            for (key, id) in znodes {
                table.insert_unique(spread(key), id, |id| spread(nodes.slot(*id).key));
            }
            table
        };
        Self {
            shards: by_shard.into_iter().map(table).collect(),
            sorted,
        }
    }

    /// The znode at `path`, whose hash is `place`. An ill-formed path has none; the empty one is the
    /// root, as in ZooKeeper.
    pub(crate) fn find(&self, nodes: &Nodes, place: u64, path: &str) -> Option<NodeId> {
        if matches!(path, "" | "/") {
            return Some(NodeId::ROOT);
        }
        let key = key(place);
        self.shards[shard(key)]
            .find(spread(key), |id| {
                nodes.slot(*id).key == key && nodes.is_at(*id, path)
            })
            .copied()
    }

    /// Returns the first znode that [`Self::find`] would compare, without reading its slot. It may have another path.
    pub(super) fn candidate(&self, place: u64) -> Option<NodeId> {
        let key = key(place);
        self.shards[shard(key)].find(spread(key), |_| true).copied()
    }

    /// The znode's slot has its key already, and it is among its parent's children.
    pub(crate) fn insert(&mut self, nodes: &Nodes, id: NodeId) {
        let key = nodes.slot(id).key;
        self.sorted.insert(nodes, id);
        self.shards[shard(key)].insert_unique(spread(key), id, |id| spread(nodes.slot(*id).key));
    }

    pub(crate) fn remove(&mut self, nodes: &Nodes, id: NodeId) {
        let key = nodes.slot(id).key;
        self.sorted.remove(nodes, id);
        self.shards[shard(key)]
            .find_entry(spread(key), |other| *other == id)
            .expect("a znode of the tree is in the index")
            .remove();
    }

    /// Shrinks a shard that is mostly empty. Returns the work in bytes, or `None` if there is no such shard.
    pub(super) fn shrink(&mut self, nodes: &Nodes, shard: usize) -> Option<usize> {
        /// Each entry that moves causes a cache miss.
        const WORK_PER_ENTRY: usize = 512;
        let table = self.shards.get_mut(shard)?;
        if table.len() >= table.capacity() / 4 {
            return Some(0);
        }
        table.shrink_to_fit(|id| spread(nodes.slot(*id).key));
        Some(table.len() * WORK_PER_ENTRY)
    }
}

/// The part of a path's hash that a slot keeps.
pub(crate) fn key(place: u64) -> u32 {
    let [a, b, c, d, ..] = place.to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

fn shard(key: u32) -> usize {
    key as usize % SHARDS
}

fn spread(key: u32) -> u64 {
    digest::fold(key.into(), SPREAD)
}
