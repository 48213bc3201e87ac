//! The tree's part of a [`Defragmentation`](crate::defragment::Defragmentation).

use std::sync::Arc;

use quorate_protocol::Acl;

use super::DataTree;
use super::heap::{Chunks, RecordId};

impl DataTree {
    pub(crate) fn freed_bytes(&self) -> u64 {
        self.heap.freed_bytes() + self.acl_uses.freed_bytes
    }

    /// Returns true if [`Self::merge_patches`] has work to do.
    pub(crate) fn can_merge(&self) -> bool {
        let nodes = &self.nodes;
        nodes.chunks.can_merge()
            || nodes.slots.can_merge()
            || nodes.child_lists.can_merge()
            || nodes.acls.0.can_merge()
    }

    /// Merges the patches of up to `blocks_max` pages or chunks. Returns true if it did any work.
    pub(crate) fn merge_patches(&mut self, blocks_max: usize) -> bool {
        let nodes = &mut self.nodes;
        nodes.chunks.merge_patches(blocks_max)
            || nodes.slots.merge_patches(blocks_max)
            || nodes.child_lists.merge_patches(blocks_max)
            || nodes.acls.0.merge_patches(blocks_max)
    }

    /// Replaces an ACL with a copy, and returns the original.
    pub(crate) fn reallocate_acl(&mut self, number: u32) -> Arc<[Acl]> {
        self.nodes.acls.reallocate(number)
    }

    pub(crate) fn chunks_mut(&mut self) -> &mut Chunks {
        &mut self.nodes.chunks
    }

    /// Moves the record in slot `id` out of a chunk with gaps. Returns the bytes moved, or `None` beyond the last slot.
    pub(crate) fn pack_record(&mut self, id: u32) -> Option<usize> {
        let record = (id < self.ids.end()).then(|| self.nodes.slots.get(id).record)?;
        if record != RecordId::FREED
            && let Some((moved, bytes)) = self.heap.pack(&mut self.nodes.chunks, record)
        {
            self.nodes.slots.get_mut(id).record = moved;
            return Some(bytes);
        }
        Some(0)
    }

    /// Releases the unused part of one shard of the index. Returns the work in bytes, or `None` beyond the last shard.
    pub(crate) fn shrink_index(&mut self, shard: u32) -> Option<usize> {
        self.index.shrink(&self.nodes, shard as usize)
    }
}
