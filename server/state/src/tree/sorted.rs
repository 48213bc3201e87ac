//! The children of a znode in an order, from any place in it on.
//!
//! Those of most parents are sorted when they are asked for. Of many the order is kept up, for four bytes each, so
//! that a page takes time by its own length.

use std::collections::BTreeMap;

use super::nodes::{NodeId, Nodes};
use super::znode;
use crate::runs::{Place, Runs};

/// From so many children on their orders are kept, until they are half as many. Where assertions are on that is
/// nearly always, so that tests and simulations see it.
pub(crate) const MANY: usize = if cfg!(debug_assertions) { 6 } else { 512 };
const ORDERS: [Order; 2] = [Order::Name, Order::Czxid];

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
pub(crate) struct Sorted(BTreeMap<NodeId, [Runs<NodeId>; 2]>);

impl Order {
    pub(crate) fn key(self, nodes: &Nodes, id: NodeId) -> Key<'_> {
        match self {
            Self::Name => (0, znode::name(nodes.record(id))),
            Self::Czxid => znode::czxid_and_name(nodes.record(id)),
        }
    }

    fn seek(self, nodes: &Nodes, runs: &Runs<NodeId>, key: Key<'_>) -> Place {
        runs.seek(|id| self.key(nodes, *id) < key)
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
            let orders = ORDERS.map(|order| Runs::of(&order.sort(nodes, parent)));
            self.0.insert(parent, orders);
        }
    }

    /// The znode has become a child of its parent.
    pub(crate) fn insert(&mut self, nodes: &Nodes, id: NodeId) {
        let parent = nodes.slot(id).parent;
        match self.0.get_mut(&parent) {
            Some(orders) => {
                for (order, runs) in ORDERS.into_iter().zip(orders) {
                    runs.insert(order.seek(nodes, runs, order.key(nodes, id)), id);
                }
            }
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
            Some(orders) => {
                for (order, runs) in ORDERS.into_iter().zip(orders) {
                    let removed = runs.remove(order.seek(nodes, runs, order.key(nodes, id)));
                    assert_eq!(removed, id, "a child is in its parent's orders");
                }
            }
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
        let (mut few, mut many) = (Vec::new(), None);
        if let Some(orders) = self.0.get(&parent) {
            let runs = &orders[order as usize];
            many = Some(runs.between(order.seek(nodes, runs, from), runs.end()));
        } else {
            few = order.sort(nodes, parent);
            few.drain(..few.partition_point(|id| order.key(nodes, *id) < from));
        }
        few.into_iter().chain(many.into_iter().flatten())
    }
}
