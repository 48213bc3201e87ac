//! The three primitive edits of the tree: insert, remove and rewrite.
//!
//! Each one updates the index, the lists of ephemerals and reaping candidates, the totals and the
//! digest. Enforcing the protocol's rules is left to the callers.

use std::mem;

use quorate_protocol::{Stat, Zxid};

use super::due::Due;
use super::heap::RecordId;
use super::index::{self, Index};
use super::journal::Undo;
use super::nodes::{ChildList, NodeId, Slot};
use super::znode::{self, Kind, Znode};
use super::{DataTree, Found, parent_of};
use crate::digest;

/// The data of a znode after a rewrite.
pub(super) enum NewData<'a> {
    Keep,
    Set(Option<&'a [u8]>),
}

impl DataTree {
    /// Adds a znode as its parent's last child. The znode's czxid becomes the parent's pzxid.
    pub(super) fn insert(&mut self, parent: Found, path: &str, znode: &Znode<'_>) -> NodeId {
        self.drop_due(parent.id);
        let before = self.change_child_list(parent.id, parent.place, |child_list| {
            child_list.created += 1;
            child_list.pzxid = znode.czxid;
        });
        let place = digest::step(parent.place, znode.name);
        let id = self.place_znode(parent.id, place, path.len(), znode);
        self.note(|| Undo::Inserted {
            id,
            parent_before: before,
        });
        id
    }

    /// Removes a znode without children.
    pub(super) fn remove(&mut self, found: Found, path: &str, zxid: Zxid) {
        let Found { id, place } = found;
        let slot = *self.nodes.slot(id);
        let znode = self.nodes.znode(id);
        let bytes = path.len() + znode.data_len();
        let fact = znode.fingerprint(place, self.nodes.acls.fingerprint(znode.acl));
        let is_ephemeral = matches!(znode.kind, Kind::Ephemeral(_));
        let child_list = self
            .nodes
            .child_list(id)
            .map(|child_list| child_list.fingerprint(place));
        self.totals.digest = self
            .totals
            .digest
            .wrapping_sub(fact)
            .wrapping_sub(child_list.unwrap_or(0));
        self.totals.znodes -= 1;
        if is_ephemeral {
            self.totals.ephemerals -= 1;
            self.totals.ephemeral_path_bytes -= path.len() as u64;
        }
        self.totals.bytes -= bytes as u64;

        let before = self.nodes.child_list(slot.parent).copied();
        // Skip the update if this command has already removed another child of the parent.
        if before.is_none_or(|child_list| child_list.pzxid != zxid.0) {
            let parent_place = digest::path(parent_of(path));
            self.change_child_list(slot.parent, parent_place, |child_list| {
                child_list.pzxid = zxid.0;
            });
        }
        self.delist(id);
        self.index.remove(&self.nodes, id);
        let was_first = self.unlink(id);
        if self.journal.is_some() {
            self.note(|| Undo::Removed {
                id,
                was_first,
                parent_before: before.expect("a parent has a child list"),
            });
        } else {
            self.release(id);
        }
    }

    /// Changes a znode's data or metadata, except its name and kind, and returns its new stat.
    pub(super) fn rewrite(
        &mut self,
        found: Found,
        data: &NewData<'_>,
        change: impl FnOnce(&mut Znode<'_>),
    ) -> Stat {
        let Found { id, place } = found;
        let mut head = mem::take(&mut self.scratch);
        let old = self.nodes.znode(id);
        let mut new = old;
        let kept;
        let data = match data {
            NewData::Set(data) => {
                new.data = *data;
                *data
            }
            NewData::Keep => {
                kept = old.data.map(<[u8]>::to_vec);
                kept.as_deref()
            }
        };
        change(&mut new);
        new.encode_head(&mut head);
        let acls = &self.nodes.acls;
        let (before, after) = Znode::fingerprints(
            place,
            (&old, acls.fingerprint(old.acl)),
            (&new, acls.fingerprint(new.acl)),
        );
        self.totals.digest = self.totals.digest.wrapping_sub(before).wrapping_add(after);
        self.totals.bytes = self.totals.bytes - old.data_len() as u64 + new.data_len() as u64;
        let (old_acl, new_acl) = (old.acl, new.acl);
        let stat = self.nodes.stat_of(id, &new);

        self.drop_due(id);
        self.acl_uses.keep(new_acl);
        let record = self.nodes.slot(id).record;
        let data = data.unwrap_or_default();
        let now = if self.journal.is_some() {
            self.note(|| Undo::Rewritten { id, record });
            self.heap.store(&mut self.nodes.chunks, &head, data)
        } else {
            self.acl_uses.release(&mut self.nodes.acls, old_acl);
            self.heap
                .replace(&mut self.nodes.chunks, record, &head, data)
        };
        if now != record {
            self.nodes.slots.get_mut(id.0).record = now;
        }
        self.add_due(id);
        self.scratch = head;
        stat
    }

    /// Adds a znode without updating its parent's creation count or pzxid. The parent must have a
    /// child list.
    pub(crate) fn place_znode(
        &mut self,
        parent: NodeId,
        place: u64,
        path_len: usize,
        znode: &Znode<'_>,
    ) -> NodeId {
        let id = self.place_unindexed(parent, place, path_len, znode);
        self.index.insert(&self.nodes, id);
        id
    }

    /// Like [`Self::place_znode`], but the znode cannot be looked up until [`Self::index_all`] is
    /// called.
    pub(crate) fn place_unindexed(
        &mut self,
        parent: NodeId,
        place: u64,
        path_len: usize,
        znode: &Znode<'_>,
    ) -> NodeId {
        let id = self.new_slot(parent, place, znode);
        self.drop_due(parent);
        self.link_last(id);
        self.count_new(place, path_len, znode);
        self.enlist(id, znode);
        id
    }

    /// Builds the path index. Valid only for a tree from which no znode has been removed.
    pub(crate) fn index_all(&mut self) {
        self.index = Index::of(&self.nodes, self.ids.end());
    }

    /// The root has neither a name nor a parent, and is not in the index. As in ZooKeeper it counts
    /// twice, as `/` and as the empty path.
    pub(crate) fn place_root(&mut self, znode: &Znode<'_>) {
        let id = self.new_slot(NodeId::NONE, digest::ROOT_PATH, znode);
        debug_assert_eq!(id, NodeId::ROOT);
        self.count_new(digest::ROOT_PATH, "/".len(), znode);
        self.totals.znodes += 1;
    }

    /// Creates a child list, unless one exists, for a znode that is about to have children or once
    /// had some.
    pub(crate) fn ensure_child_list(&mut self, id: NodeId, place: u64, created: u64, pzxid: i64) {
        if self.nodes.child_list(id).is_none() {
            self.drop_due(id);
            self.change_child_list(id, place, |child_list| {
                child_list.created = created;
                child_list.pzxid = pzxid;
            });
            self.add_due(id);
        }
    }

    fn new_slot(&mut self, parent: NodeId, place: u64, znode: &Znode<'_>) -> NodeId {
        let record = self.store(znode);
        let id = NodeId(self.ids.take());
        assert!(id.exists(), "znodes are fewer than 2^32 - 1");
        self.nodes.slots.set(
            id.0,
            Slot {
                parent,
                record,
                key: index::key(place),
                ..Slot::default()
            },
        );
        id
    }

    fn store(&mut self, znode: &Znode<'_>) -> RecordId {
        let mut head = mem::take(&mut self.scratch);
        znode.encode_head(&mut head);
        self.acl_uses.keep(znode.acl);
        let data = znode.data.unwrap_or_default();
        let record = self.heap.store(&mut self.nodes.chunks, &head, data);
        self.scratch = head;
        record
    }

    fn count_new(&mut self, place: u64, path_len: usize, znode: &Znode<'_>) {
        let fact = znode.fingerprint(place, self.nodes.acls.fingerprint(znode.acl));
        self.totals.digest = self.totals.digest.wrapping_add(fact);
        self.totals.znodes += 1;
        self.totals.bytes += (path_len + znode.data_len()) as u64;
        if matches!(znode.kind, Kind::Ephemeral(_)) {
            self.totals.ephemerals += 1;
            self.totals.ephemeral_path_bytes += path_len as u64;
        }
    }

    /// Changes a child list's counters and returns their previous values, or `None` if there was no
    /// child list. A new list starts with zeroed counters.
    pub(super) fn change_child_list(
        &mut self,
        id: NodeId,
        place: u64,
        change: impl FnOnce(&mut ChildList),
    ) -> Option<ChildList> {
        let before = self.nodes.child_list(id).copied();
        let mut child_list = before.unwrap_or_default();
        change(&mut child_list);
        let old = before.map_or(0, |before| before.fingerprint(place));
        self.totals.digest = self
            .totals
            .digest
            .wrapping_sub(old)
            .wrapping_add(child_list.fingerprint(place));
        self.set_child_list(id, child_list);
        before
    }

    fn set_child_list(&mut self, id: NodeId, child_list: ChildList) {
        let mut index = self.nodes.slot(id).child_list;
        if index == Slot::CHILDLESS {
            index = self.child_list_ids.take();
            self.nodes.slots.get_mut(id.0).child_list = index;
        }
        self.nodes.child_lists.set(index, child_list);
    }

    fn drop_child_list(&mut self, id: NodeId) {
        let index = mem::replace(
            &mut self.nodes.slots.get_mut(id.0).child_list,
            Slot::CHILDLESS,
        );
        if index != Slot::CHILDLESS {
            self.child_list_ids.give_back(index);
        }
    }

    /// Frees the storage of an unlinked znode.
    pub(super) fn release(&mut self, id: NodeId) {
        self.drop_child_list(id);
        let slot = self.nodes.slots.get_mut(id.0);
        let record = mem::replace(&mut slot.record, RecordId::FREED);
        self.free_record(record);
        self.ids.give_back(id.0);
    }

    pub(super) fn free_record(&mut self, record: RecordId) {
        let acl = Znode::decode(self.nodes.chunks.get(record)).acl;
        self.acl_uses.release(&mut self.nodes.acls, acl);
        self.heap.free(&mut self.nodes.chunks, record);
    }

    /// Lists the znode with its session's ephemerals, or as a candidate for reaping.
    fn enlist(&mut self, id: NodeId, znode: &Znode<'_>) {
        match znode.kind {
            Kind::Persistent => {}
            Kind::Ephemeral(owner) => {
                self.ephemerals.entry(owner).or_default().insert(id);
            }
            Kind::Container | Kind::Ttl(_) => self.add_due(id),
        }
    }

    fn delist(&mut self, id: NodeId) {
        let record = self.nodes.record(id);
        if znode::is_ephemeral(record) {
            let Kind::Ephemeral(owner) = Znode::decode(record).kind else {
                unreachable!("the flags of a record say what it holds");
            };
            // When a session ends, its whole list has already been removed.
            if let Some(ids) = self.ephemerals.get_mut(&owner) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.ephemerals.remove(&owner);
                }
            }
        }
        self.drop_due(id);
    }

    pub(super) fn add_due(&mut self, id: NodeId) {
        if let Some(due) = self.due_of(id) {
            self.due.add(due, id);
        }
    }

    pub(super) fn drop_due(&mut self, id: NodeId) {
        if let Some(due) = self.due_of(id) {
            self.due.remove(due, id);
        }
    }

    fn due_of(&self, id: NodeId) -> Option<Due> {
        let record = self.nodes.record(id);
        znode::may_be_reaped(record)
            .then(|| Due::of(&Znode::decode(record), self.nodes.child_list(id)))
            .flatten()
    }

    /// Makes the znode the last child of its parent.
    fn link_last(&mut self, id: NodeId) {
        let parent = self.nodes.slot(id).parent;
        let child_list = self.nodes.slot(parent).child_list;
        let first = self.nodes.child_lists.get(child_list).first;
        let last = if first.exists() {
            mem::replace(&mut self.nodes.slots.get_mut(first.0).prev, id)
        } else {
            self.nodes.child_lists.get_mut(child_list).first = id;
            id
        };
        if last != id {
            self.nodes.slots.get_mut(last.0).next = id;
        }
        let slot = self.nodes.slots.get_mut(id.0);
        slot.prev = last;
        slot.next = NodeId::NONE;
        self.nodes.child_lists.get_mut(child_list).children += 1;
    }

    /// Removes the znode from its parent's child list, and returns true if it was the first child.
    /// The znode's own links are kept for [`Self::relink`].
    fn unlink(&mut self, id: NodeId) -> bool {
        let Slot {
            parent, next, prev, ..
        } = *self.nodes.slot(id);
        let child_list = self.nodes.slot(parent).child_list;
        let child_list = self.nodes.child_lists.get_mut(child_list);
        child_list.children -= 1;
        let is_empty = child_list.children == 0;
        let was_first = child_list.first == id;
        if was_first {
            child_list.first = next;
        }
        let first = child_list.first;
        if !was_first {
            self.nodes.slots.get_mut(prev.0).next = next;
        }
        // The first child's `prev` points to the last child.
        let successor = if next.exists() { next } else { first };
        if successor.exists() {
            self.nodes.slots.get_mut(successor.0).prev = prev;
        }
        if is_empty {
            self.add_due(parent);
        }
        was_first
    }

    /// Restores the znode to its former position. All later edits must have been undone.
    fn relink(&mut self, id: NodeId, was_first: bool) {
        let Slot {
            parent, next, prev, ..
        } = *self.nodes.slot(id);
        self.drop_due(parent);
        let child_list = self.nodes.slot(parent).child_list;
        let child_list = self.nodes.child_lists.get_mut(child_list);
        child_list.children += 1;
        let first = child_list.first;
        if was_first {
            child_list.first = id;
        } else {
            self.nodes.slots.get_mut(prev.0).next = id;
        }
        let successor = if next.exists() { next } else { first };
        if successor.exists() {
            self.nodes.slots.get_mut(successor.0).prev = id;
        }
    }

    /// Undoes an insertion.
    pub(super) fn undo_insert(&mut self, id: NodeId, parent_before: Option<ChildList>) {
        let parent = self.nodes.slot(id).parent;
        self.delist(id);
        self.index.remove(&self.nodes, id);
        self.unlink(id);
        self.release(id);
        self.undo_count(parent, parent_before);
    }

    /// Undoes a change of a child list's counters.
    pub(super) fn undo_count(&mut self, parent: NodeId, parent_before: Option<ChildList>) {
        self.drop_due(parent);
        match parent_before {
            Some(before) => self.restore_counters(parent, before),
            None => self.drop_child_list(parent),
        }
        self.add_due(parent);
    }

    /// Undoes a removal.
    pub(super) fn undo_remove(&mut self, id: NodeId, was_first: bool, parent_before: ChildList) {
        let parent = self.nodes.slot(id).parent;
        self.relink(id, was_first);
        self.index.insert(&self.nodes, id);
        self.restore_counters(parent, parent_before);
        if let Kind::Ephemeral(owner) = self.nodes.znode(id).kind {
            self.ephemerals.entry(owner).or_default().insert(id);
        }
        self.add_due(id);
    }

    /// Undoes a rewrite.
    pub(super) fn undo_rewrite(&mut self, id: NodeId, record: RecordId) {
        self.drop_due(id);
        let new = mem::replace(&mut self.nodes.slots.get_mut(id.0).record, record);
        self.free_record(new);
        self.add_due(id);
    }

    fn restore_counters(&mut self, id: NodeId, before: ChildList) {
        let child_list = self.nodes.slot(id).child_list;
        let child_list = self.nodes.child_lists.get_mut(child_list);
        child_list.created = before.created;
        child_list.pzxid = before.pzxid;
    }
}
