//! The paths that are watched, by their hashes.
//!
//! In many small tables: a table that grows or shrinks moves all it has at once, and with a million paths everybody
//! would wait for a third of a second.

use hashbrown::HashTable;

use super::WatchedPath;
use super::path_hasher::{PathHasher, Seed};

/// With a million paths one of them grows in a third of a millisecond.
const SHARDS: usize = 512;

#[derive(Clone, Debug)]
pub(super) struct Paths {
    shards: Vec<HashTable<WatchedPath>>,
}

impl Paths {
    pub(super) fn new() -> Self {
        Self {
            shards: vec![HashTable::new(); SHARDS],
        }
    }

    /// The table for paths with this hash.
    pub(super) fn of(&self, hash: u64) -> &HashTable<WatchedPath> {
        &self.shards[shard(hash)]
    }

    pub(super) fn of_mut(&mut self, hash: u64) -> &mut HashTable<WatchedPath> {
        &mut self.shards[shard(hash)]
    }

    /// In no order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &WatchedPath> {
        self.shards.iter().flatten()
    }

    /// After a peak: the table for this hash becomes smaller if it is nearly empty. The factor keeps the cost per
    /// removal constant.
    pub(super) fn give_back_memory(&mut self, hash: u64, seed: Seed) {
        let table = self.of_mut(hash);
        if table.len() <= table.capacity() / 8 {
            table.shrink_to(table.len() * 2, |watched| {
                PathHasher::hash(seed, &watched.path)
            });
        }
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.shards.iter().map(HashTable::capacity).sum()
    }
}

/// By bits that the tables do not use: they take the lowest and the highest.
fn shard(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}
