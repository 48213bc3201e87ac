//! Loads the znodes of a batch of writes into the processor's cache.
//!
//! A lookup is a chain of dependent cache misses: the index, the slot, the record, the data. Here each step is a short loop over
//! the whole batch, so the processor overlaps the misses of different znodes. Safe Rust has no prefetch instruction, so these
//! are ordinary loads whose values are discarded.

use std::hint::black_box;

use quorate_protocol::request::SetData;

use super::DataTree;
use super::nodes::{NodeId, Slot};
use super::znode::Znode;
use crate::digest;

const CACHE_LINE_BYTES: usize = 64;
/// Only the start of a long value is loaded, so that a batch fits into the cache. The processor prefetches the rest while it hashes.
const VALUE_BYTES_MAX: usize = 2 << 10;

impl DataTree {
    /// Loads the memory that these writes will read.
    pub(crate) fn prefetch(&self, writes: &[&SetData]) {
        let nodes = &self.nodes;
        let places: Vec<u64> = writes.iter().map(|it| digest::path(&it.path)).collect();
        let candidate = |place| self.index.candidate(place);
        let ids: Vec<NodeId> = places.into_iter().filter_map(candidate).collect();
        let slots: Vec<Slot> = ids.into_iter().map(|id| *nodes.slot(id)).collect();
        for slot in &slots {
            self.heap.prefetch(&nodes.chunks, slot.record);
            // A lookup compares the parent's name too. The root, which has no parent, is not in the index.
            black_box(nodes.record(slot.parent).first().copied());
        }
        for slot in &slots {
            load(Znode::decode(nodes.chunks.get(slot.record)).data);
        }
        for write in writes {
            load(write.data.as_deref());
        }
    }
}

fn load(value: Option<&[u8]>) {
    let value = value.unwrap_or_default();
    let lines = value[..value.len().min(VALUE_BYTES_MAX)].chunks(CACHE_LINE_BYTES);
    black_box(lines.fold(0, |sum, line| sum ^ line[0]));
}
