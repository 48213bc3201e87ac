//! Rebuilds a tree from another program's stored znodes and subsequent writes.
//!
//! The writes were already accepted once, so no protocol rules are checked here. Quotas are not
//! charged either: [`DataTree::count_quotas`] computes their usage at the end.

use quorate_protocol::{Acl, SessionId, Zxid};

use super::acl::AclId;
use super::edit::NewData;
use super::nodes::{ChildList, NodeId};
use super::znode::{Kind, Znode};
use super::{DataTree, Found, SYSTEM_PATHS, parent_of, quota};
use crate::digest;

/// A znode's counters for its children.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChildCounters {
    /// The number of children ever created.
    pub(crate) created: u64,
    pub(crate) pzxid: i64,
}

impl DataTree {
    pub(crate) fn is_ephemeral(&self, found: Found) -> bool {
        matches!(self.nodes.znode(found.id).kind, Kind::Ephemeral(_))
    }

    pub(crate) fn is_system(path: &str) -> bool {
        path.is_empty() || SYSTEM_PATHS.contains(&path)
    }

    /// Finds the child `name` of `parent`, whose full path is `path`.
    pub(crate) fn find_child(&self, parent: Found, path: &str, name: &str) -> Option<Found> {
        let place = digest::step(parent.place, name.as_bytes());
        let id = self.index.find(&self.nodes, place, path)?;
        Some(Found { id, place })
    }

    /// Adds a znode that does not exist yet.
    pub(crate) fn add_stored(
        &mut self,
        parent: Found,
        path: &str,
        znode: &Znode<'_>,
        counters: ChildCounters,
    ) -> Found {
        self.expect_child(parent, znode.czxid);
        let place = digest::step(parent.place, znode.name);
        let id = self.place_znode(parent.id, place, path.len(), znode);
        let ChildCounters { created, pzxid } = counters;
        // A znode without a child list implicitly has a count of 0 and a pzxid equal to its czxid.
        if created != 0 || pzxid != znode.czxid {
            self.ensure_child_list(id, place, created, pzxid);
        }
        Found { id, place }
    }

    /// Replaces an existing znode's contents, keeping its kind and its children.
    pub(crate) fn overwrite(&mut self, found: Found, stored: &Znode<'_>, counters: ChildCounters) {
        self.rewrite(found, &NewData::Set(stored.data), |znode| {
            znode.czxid = stored.czxid;
            znode.mzxid = stored.mzxid;
            znode.ctime = stored.ctime;
            znode.mtime = stored.mtime;
            znode.version = stored.version;
            znode.aversion = stored.aversion;
            znode.acl = stored.acl;
        });
        let ChildCounters { created, pzxid } = counters;
        if self.nodes.child_list(found.id).is_some() || (created, pzxid) != (0, stored.czxid) {
            self.ensure_child_list(found.id, found.place, created, pzxid);
            self.change_counters(found, |list| {
                list.created = created;
                list.pzxid = pzxid;
            });
        }
    }

    /// Updates the parent's counters for a logged create. `created` is the count from the record,
    /// if it has one. The counters never decrease, because the parent may be newer than the record.
    pub(crate) fn count_create(&mut self, parent: Found, created: Option<u64>, zxid: i64) {
        self.ensure_own_list(parent);
        self.change_counters(parent, |list| {
            let created = created.unwrap_or(list.created + 1);
            if created > list.created {
                list.created = created;
                list.pzxid = list.pzxid.max(zxid);
            }
        });
    }

    /// Advances the parent's pzxid for a logged delete, even if the child does not exist.
    pub(crate) fn count_delete(&mut self, parent: Found, zxid: i64) {
        if zxid > self.nodes.stat(parent.id).pzxid.0 {
            self.ensure_own_list(parent);
            self.change_counters(parent, |list| list.pzxid = zxid);
        }
    }

    /// Deletes a znode and its subtree. The parent's pzxid never decreases.
    pub(crate) fn remove_stored(&mut self, found: Found, path: &str, zxid: i64) {
        let parent = self.nodes.slot(found.id).parent;
        let zxid = Zxid(zxid.max(self.nodes.stat(parent).pzxid.0));
        if self.nodes.child_count(found.id) > 0 {
            let below: Vec<NodeId> = self.nodes.subtree(found.id).map(|(_, id)| id).collect();
            // Children before parents.
            for id in below.into_iter().skip(1).rev() {
                let path = self.nodes.path(id);
                let place = digest::path(&path);
                self.remove(Found { id, place }, &path, zxid);
            }
        }
        self.remove(found, path, zxid);
    }

    /// Deletes the ephemerals of a session.
    pub(crate) fn remove_ephemerals(&mut self, session: SessionId, zxid: i64) {
        for path in self.ephemerals_of(session) {
            if let Some(found) = self.find(&path) {
                self.remove_stored(found, &path, zxid);
            }
        }
    }

    /// The sessions that have ephemerals.
    pub(crate) fn owners(&self) -> impl Iterator<Item = SessionId> {
        self.ephemerals.keys().copied()
    }

    pub(crate) fn set_stored_data(
        &mut self,
        found: Found,
        data: Option<&[u8]>,
        change: impl FnOnce(&mut Znode<'_>),
    ) {
        self.rewrite(found, &NewData::Set(data), change);
    }

    pub(crate) fn set_stored_acl(&mut self, found: Found, acl: AclId, aversion: i32) {
        self.rewrite(found, &NewData::Keep, |znode| {
            znode.acl = acl;
            znode.aversion = aversion;
        });
    }

    /// Interns an ACL and returns its ID, which stays valid until `let_go_acl` is called and no
    /// znode uses it.
    pub(crate) fn hold_acl(&mut self, entries: Vec<Acl>) -> AclId {
        let id = self.number_acl(entries);
        self.acl_uses.keep(id);
        id
    }

    pub(crate) fn let_go_acl(&mut self, id: AclId) {
        self.acl_uses.release(&mut self.nodes.acls, id);
    }

    /// Returns an ACL's reference count from znodes and holders, or 0 if it is never dropped.
    pub(crate) fn uses_of_acl(&self, id: AclId) -> u32 {
        self.acl_uses.count(id)
    }

    /// Computes the usage of every quota defined in the tree.
    pub(crate) fn count_quotas(&mut self) {
        let Some(top) = self.find(quota::QUOTA_ROOT) else {
            return;
        };
        let below = self.nodes.subtree(top.id);
        let mut limits: Vec<String> = below
            .filter(|(_, id)| quota::LIMITS.strip_prefix('/') == Some(self.nodes.name(*id)))
            .map(|(_, id)| self.nodes.path(id))
            .collect();
        limits.sort_unstable();
        for path in &limits {
            if let Some(quota_path) = quota::limited_by(path) {
                self.begin_quota(quota_path);
            }
        }
    }

    /// Adjusts the parent's counters for one more child. Old ZooKeeper versions could undercount,
    /// which would make sequence numbers repeat.
    fn expect_child(&mut self, parent: Found, czxid: i64) {
        self.ensure_own_list(parent);
        let Some(list) = self.nodes.child_list(parent.id).copied() else {
            return;
        };
        let mut created = list.created;
        if czxid > 0 && created <= u64::from(list.children) {
            // System znodes exist from the start and were never counted as created.
            let born = match parent.place {
                digest::ROOT_PATH => 1,
                place if place == digest::path(parent_of(quota::QUOTA_ROOT)) => 2,
                _ => 0,
            };
            created = created.max((u64::from(list.children) + 1).saturating_sub(born));
        }
        let pzxid = list.pzxid.max(czxid);
        if (created, pzxid) != (list.created, list.pzxid) {
            self.change_counters(parent, |list| {
                list.created = created;
                list.pzxid = pzxid;
            });
        }
    }

    /// Changes the child counters and reschedules expiry, because a container's lifetime depends on
    /// whether it ever had a child.
    fn change_counters(&mut self, found: Found, change: impl FnOnce(&mut ChildList)) {
        self.drop_due(found.id);
        self.change_child_list(found.id, found.place, change);
        self.add_due(found.id);
    }

    /// Creates the child list if it is missing, with the values that its absence implied.
    fn ensure_own_list(&mut self, found: Found) {
        if self.nodes.child_list(found.id).is_none() {
            let czxid = self.nodes.znode(found.id).czxid;
            self.ensure_child_list(found.id, found.place, 0, czxid);
        }
    }
}
