//! The children of a znode in an order, from any place in it on.
//!
//! Those of most parents are sorted when they are asked for. Of many the order is kept up, for four bytes each, so
//! that a page takes time by its own length.

use std::collections::BTreeMap;

use super::nodes::{NodeId, Nodes};
use super::znode;

/// From so many children on their orders are kept, until they are half as many. Where assertions are on that is
/// nearly always, so that tests and simulations see it.
const MANY: usize = if cfg!(debug_assertions) { 6 } else { 512 };
/// The most that a run holds: what an insertion has to move.
const RUN_MAX: usize = if cfg!(debug_assertions) { 32 } else { 512 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Name,
    /// And by name among those of one write.
    Czxid,
}

/// What children are sorted by: the czxid or 0, and the name.
pub(crate) type Key<'a> = (i64, &'a [u8]);

/// The orders of all parents with many children.
#[derive(Debug, Default)]
pub(crate) struct Sorted(BTreeMap<NodeId, [Runs; 2]>);

/// One order, in pieces of which none is empty.
#[derive(Debug)]
struct Runs {
    order: Order,
    runs: Vec<Vec<NodeId>>,
}

impl Order {
    pub(crate) fn key(self, nodes: &Nodes, id: NodeId) -> Key<'_> {
        match self {
            Self::Name => (0, znode::name(nodes.record(id))),
            Self::Czxid => znode::czxid_and_name(nodes.record(id)),
        }
    }

    fn sort(self, nodes: &Nodes, parent: NodeId) -> Vec<NodeId> {
        let mut children = Vec::with_capacity(nodes.child_count(parent) as usize);
        children.extend(nodes.children(parent).map(|id| (self.key(nodes, id), id)));
        children.sort_unstable();
        children.iter().map(|(_, id)| *id).collect()
    }
}

impl Sorted {
    /// Keeps the orders of a znode's children from now on, if they are many.
    pub(crate) fn add_parent(&mut self, nodes: &Nodes, parent: NodeId) {
        if nodes.child_count(parent) as usize >= MANY {
            let orders = [Order::Name, Order::Czxid].map(|order| {
                let sorted = order.sort(nodes, parent);
                let runs = sorted.chunks(RUN_MAX).map(<[_]>::to_vec).collect();
                Runs { order, runs }
            });
            self.0.insert(parent, orders);
        }
    }

    /// The znode has become a child of its parent.
    pub(crate) fn insert(&mut self, nodes: &Nodes, id: NodeId) {
        let parent = nodes.slot(id).parent;
        match self.0.get_mut(&parent) {
            Some(orders) => orders.iter_mut().for_each(|runs| runs.insert(nodes, id)),
            None => self.add_parent(nodes, parent),
        }
    }

    /// It is about to be one no longer.
    pub(crate) fn remove(&mut self, nodes: &Nodes, id: NodeId) {
        let parent = nodes.slot(id).parent;
        match self.0.get_mut(&parent) {
            Some(_) if nodes.child_count(parent) as usize <= MANY / 2 => {
                drop(self.0.remove(&parent));
            }
            Some(orders) => orders.iter_mut().for_each(|runs| runs.remove(nodes, id)),
            None => {}
        }
    }

    /// The children from the first on whose key is not below `from`.
    pub(crate) fn children<'a>(
        &'a self,
        nodes: &Nodes,
        parent: NodeId,
        order: Order,
        from: Key<'_>,
    ) -> impl Iterator<Item = NodeId> + use<'a> {
        let (mut few, mut runs, mut skipped) = (Vec::new(), &[][..], 0);
        if let Some(orders) = self.0.get(&parent) {
            let kept = &orders[order as usize];
            let (run, at) = kept.seek(nodes, from);
            (runs, skipped) = (&kept.runs[run..], at);
        } else {
            few = order.sort(nodes, parent);
            few.drain(..few.partition_point(|id| order.key(nodes, *id) < from));
        }
        let many = runs.iter().flatten().skip(skipped).copied();
        few.into_iter().chain(many)
    }
}

impl Runs {
    /// The run, and the place in it, of the first that is not below `key`; or behind the last run's last.
    fn seek(&self, nodes: &Nodes, key: Key<'_>) -> (usize, usize) {
        let is_below = |id: &NodeId| self.order.key(nodes, *id) < key;
        let last = self.runs.len() - 1;
        // Queues grow at their end, and shrink at their beginning.
        if self.runs[last].last().is_some_and(is_below) {
            return (last, self.runs[last].len());
        }
        if !is_below(&self.runs[0][0]) {
            return (0, 0);
        }
        let run = self
            .runs
            .partition_point(|run| run.last().is_some_and(is_below));
        (run, self.runs[run].partition_point(is_below))
    }

    fn insert(&mut self, nodes: &Nodes, id: NodeId) {
        let (mut run, mut at) = self.seek(nodes, self.order.key(nodes, id));
        if self.runs[run].len() == RUN_MAX {
            // What grows at its end leaves full runs behind.
            let kept = if at == RUN_MAX { at } else { RUN_MAX / 2 };
            let rest = self.runs[run].split_off(kept);
            self.runs.insert(run + 1, rest);
            if at >= kept {
                (run, at) = (run + 1, at - kept);
            }
        }
        self.runs[run].insert(at, id);
    }

    fn remove(&mut self, nodes: &Nodes, id: NodeId) {
        let (run, at) = self.seek(nodes, self.order.key(nodes, id));
        let ids = &mut self.runs[run];
        assert_eq!(ids.remove(at), id, "a child is in its parent's orders");
        if ids.is_empty() {
            self.runs.remove(run);
        } else if ids.len() < ids.capacity() / 4 {
            ids.shrink_to_fit();
        }
    }
}
