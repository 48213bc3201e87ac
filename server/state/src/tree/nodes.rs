//! The readable part of the tree: slots, child lists and records. A view is a clone of it.
//!
//! A znode's slot holds its links, its record holds its data and metadata, and its child list (if
//! it ever had a child) holds its children. Children are linked in creation order, which is the
//! same on every replica and is preserved by snapshots.
//!
//! In the list, `next` of the last child is [`NodeId::NONE`] and `prev` of the first child is the
//! last one, so that both ends are reachable in constant time.

use quorate_protocol::{Stat, Zxid};

use super::acl::Acls;
use super::heap::{Chunks, RecordId};
use super::znode::{self, Kind, Znode};
use crate::digest::{Fact, Fingerprint};
use crate::pages::Pages;

/// The id of a znode on this server. Ids differ between replicas, so they must not determine any
/// observable order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId(pub(crate) u32);

impl NodeId {
    pub(crate) const ROOT: Self = Self(0);
    pub(crate) const NONE: Self = Self(u32::MAX);

    pub(crate) fn exists(self) -> bool {
        self != Self::NONE
    }
}

/// A znode's position in the tree, and the address of its record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    pub(crate) parent: NodeId,
    pub(crate) next: NodeId,
    pub(crate) prev: NodeId,
    /// Index of its [`ChildList`]; [`Slot::CHILDLESS`] if it never had a child.
    pub(crate) child_list: u32,
    pub(crate) record: RecordId,
    /// Part of the hash of its path: see [`super::index`].
    pub(crate) key: u32,
}

impl Slot {
    pub(crate) const CHILDLESS: u32 = u32::MAX;
}

impl Default for Slot {
    fn default() -> Self {
        Self {
            parent: NodeId::NONE,
            next: NodeId::NONE,
            prev: NodeId::NONE,
            child_list: Self::CHILDLESS,
            record: RecordId::default(),
            key: 0,
        }
    }
}

/// The head and the counters of one znode's list of children.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChildList {
    pub(crate) first: NodeId,
    /// The current number of children.
    pub(crate) children: u32,
    /// The number of children ever created, from which sequential znodes are numbered. ZooKeeper's
    /// 32-bit counter misbehaves on overflow; this one never runs out.
    pub(crate) created: u64,
    /// The zxid of the last write that added or removed a child.
    pub(crate) pzxid: i64,
}

impl Default for ChildList {
    fn default() -> Self {
        Self {
            first: NodeId::NONE,
            children: 0,
            created: 0,
            pzxid: 0,
        }
    }
}

impl ChildList {
    /// This child list's part of the digest. The children themselves have parts of their own.
    pub(crate) fn fingerprint(&self, place: u64) -> u64 {
        Fingerprint::of(Fact::ChildList, place)
            .word(self.created)
            .number(self.pzxid)
            .finish()
    }
}

/// All the data that a read needs.
#[derive(Clone, Debug)]
pub(crate) struct Nodes {
    pub(crate) slots: Pages<Slot>,
    pub(crate) child_lists: Pages<ChildList>,
    pub(crate) chunks: Chunks,
    pub(crate) acls: Acls,
}

impl Nodes {
    pub(crate) fn slot(&self, id: NodeId) -> &Slot {
        self.slots.get(id.0)
    }

    pub(crate) fn record(&self, id: NodeId) -> &[u8] {
        self.chunks.get(self.slot(id).record)
    }

    pub(crate) fn znode(&self, id: NodeId) -> Znode<'_> {
        Znode::decode(self.record(id))
    }

    pub(crate) fn name(&self, id: NodeId) -> &str {
        std::str::from_utf8(znode::name(self.record(id))).expect("names come from strings")
    }

    pub(crate) fn child_list(&self, id: NodeId) -> Option<&ChildList> {
        match self.slot(id).child_list {
            Slot::CHILDLESS => None,
            index => Some(self.child_lists.get(index)),
        }
    }

    pub(crate) fn child_count(&self, id: NodeId) -> u32 {
        self.child_list(id)
            .map_or(0, |child_list| child_list.children)
    }

    pub(crate) fn stat(&self, id: NodeId) -> Stat {
        self.stat_of(id, &self.znode(id))
    }

    /// Like [`Self::stat`], for a znode that is already decoded.
    pub(crate) fn stat_of(&self, id: NodeId, znode: &Znode<'_>) -> Stat {
        let child_list = self.child_list(id);
        let children = child_list.map_or(0, |child_list| child_list.children);
        let created = child_list.map_or(0, |child_list| child_list.created);
        Stat {
            czxid: Zxid(znode.czxid),
            mzxid: Zxid(znode.mzxid),
            ctime: znode.ctime,
            mtime: znode.mtime,
            version: znode.version,
            // As in ZooKeeper, this counts creates plus deletes. It starts out negative for a
            // system znode that has children in the initial state.
            cversion: wrap(created.wrapping_mul(2).wrapping_sub(children.into())),
            aversion: znode.aversion,
            ephemeral_owner: match znode.kind {
                Kind::Ephemeral(owner) => owner.get(),
                Kind::Persistent | Kind::Container | Kind::Ttl(_) => 0,
            },
            data_length: i32::try_from(znode.data_len()).unwrap_or(i32::MAX),
            num_children: i32::try_from(children).unwrap_or(i32::MAX),
            pzxid: Zxid(child_list.map_or(znode.czxid, |child_list| child_list.pzxid)),
        }
    }

    /// Returns the children in creation order.
    pub(crate) fn children(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        let child_list = self.child_list(id);
        let mut next = child_list.map_or(NodeId::NONE, |child_list| child_list.first);
        std::iter::from_fn(move || {
            let child = next.exists().then_some(next)?;
            next = self.slot(child).next;
            Some(child)
        })
    }

    /// Returns `top` and its descendants, each with its depth below `top`. Parents come before
    /// children, and siblings are in creation order.
    pub(crate) fn subtree(&self, top: NodeId) -> impl Iterator<Item = (u32, NodeId)> {
        let mut current = Some((0, top));
        std::iter::from_fn(move || {
            let (depth, id) = current?;
            current = self.after(top, depth, id);
            Some((depth, id))
        })
    }

    fn after(&self, top: NodeId, mut depth: u32, mut id: NodeId) -> Option<(u32, NodeId)> {
        let first = self
            .child_list(id)
            .map_or(NodeId::NONE, |child_list| child_list.first);
        if first.exists() {
            return Some((depth + 1, first));
        }
        while id != top {
            let slot = self.slot(id);
            if slot.next.exists() {
                return Some((depth, slot.next));
            }
            depth -= 1;
            id = slot.parent;
        }
        None
    }

    pub(crate) fn path(&self, id: NodeId) -> String {
        if id == NodeId::ROOT {
            return "/".to_owned();
        }
        let mut names = Vec::new();
        let mut at = id;
        while at != NodeId::ROOT {
            names.push(self.name(at));
            at = self.slot(at).parent;
        }
        let mut path = String::with_capacity(names.iter().map(|name| name.len() + 1).sum());
        for name in names.iter().rev() {
            path.push('/');
            path.push_str(name);
        }
        path
    }

    /// Returns true if `path` is the path of `id`, comparing from the last component.
    pub(crate) fn is_at(&self, id: NodeId, path: &str) -> bool {
        let mut at = id;
        let mut rest = path.as_bytes();
        while at != NodeId::ROOT {
            let slot = self.slot(at);
            let name = znode::name(self.chunks.get(slot.record));
            match rest
                .strip_suffix(name)
                .and_then(|rest| rest.strip_suffix(b"/"))
            {
                Some(parent) => rest = parent,
                None => return false,
            }
            at = slot.parent;
        }
        rest.is_empty()
    }
}

/// Returns the low 32 bits, like Java's cast to `int`.
fn wrap(number: u64) -> i32 {
    let [a, b, c, d, ..] = number.to_le_bytes();
    i32::from_le_bytes([a, b, c, d])
}
