//! The tree's part of a [`Footprint`].

use super::DataTree;
use crate::footprint::Footprint;

/// A znode's slot, and its entries in the index and in its parent's orders.
const ZNODE_BYTES: u64 = 60;
const CHILD_LIST_BYTES: u64 = 24;
/// An entry in the list of a session's ephemeral znodes.
const EPHEMERAL_BYTES: u64 = 12;
/// An entry in the list of containers and TTL znodes.
const DUE_BYTES: u64 = 48;
/// What the end of a session holds for each ephemeral znode, apart from its path: its location and its `Change`.
const ENDING_BYTES: u64 = 112;

impl DataTree {
    pub(crate) fn footprint(&self) -> Footprint {
        let totals = self.totals;
        // The allocator rounds each path up to a size class, by as much as a quarter.
        let path_bytes = totals.ephemeral_path_bytes + totals.ephemeral_path_bytes / 4;
        Footprint {
            stored_bytes: self.heap.bytes()
                + self.acl_uses.bytes()
                + totals.znodes * ZNODE_BYTES
                + self.child_list_ids.in_use() * CHILD_LIST_BYTES
                + totals.ephemerals * EPHEMERAL_BYTES
                + self.due.len() as u64 * DUE_BYTES,
            deletion_bytes: totals.ephemerals * ENDING_BYTES + path_bytes,
        }
    }
}
