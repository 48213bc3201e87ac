//! The tree of znodes, and the rules of every write.
//!
//! `nodes` holds the tree itself, which is all that a view or a read needs. The other fields are indexes and allocator
//! state. [`edit`] changes the tree one znode at a time. Client operations ([`create`], [`delete`], [`set_data`],
//! [`set_acl`], [`multi`]) run all checks before editing, so that a refusal changes nothing. A multi edits as it
//! proceeds, and the journal rolls those edits back on a refusal.
//!
//! Ids, memory locations and hash tables differ between replicas. Everything observable (replies, the order of children
//! and deletions, the digest, snapshots) depends only on paths and on the order of commands.

pub(crate) mod acl;
mod advance;
mod audit;
mod create;
mod defragment;
mod delete;
mod due;
mod edit;
mod extension;
mod footprint;
mod heap;
mod index;
mod journal;
mod multi;
pub(crate) mod nodes;
mod prefetch;
mod quota;
pub(crate) mod rebuild;
mod refusal;
mod set_acl;
mod set_data;
pub(crate) mod sorted;
mod work;
pub(crate) mod znode;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_protocol::{Acl, Id, Perms, SessionId, Zxid};

use crate::applied::{Change, ChangeKind};
use crate::command::Rules;
use crate::digest;
use crate::error::OpError;
use crate::pages::{Indexes, Pages};

use acl::{AclId, AclUses, permits};
use due::{Due, DueList};
use heap::{Chunks, Heap};
use index::Index;
use journal::Journal;
use nodes::{NodeId, Nodes};
use sorted::{Key, Order};
use znode::Znode;

pub(crate) use create::Plan;
pub(crate) use multi::check_flags;
pub(crate) use quota::Quotas;

/// Znodes that cannot be deleted.
const SYSTEM_PATHS: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", CONFIG_PATH];

/// Written only by the server.
pub(crate) const CONFIG_PATH: &str = "/zookeeper/config";

/// The author of a write, with the time and the rules.
#[derive(Clone, Copy)]
pub(crate) struct Author<'a> {
    pub(crate) zxid: Zxid,
    pub(crate) time_ms: i64,
    pub(crate) session: SessionId,
    pub(crate) identities: &'a [Id],
    pub(crate) rules: Rules,
    pub(crate) advances_enabled: bool,
    pub(crate) decisions: &'a Decisions,
}

/// Caches the author's permission checks against long ACLs for one command, since a multi may repeat a check 60,000
/// times. ACL ids are not reused while a command is applied.
#[derive(Debug, Default)]
pub(crate) struct Decisions(RefCell<BTreeMap<(u32, i32), bool>>);

/// The tree, with its indexes and allocator state.
#[derive(Debug)]
pub(crate) struct DataTree {
    nodes: Nodes,
    heap: Heap,
    acl_uses: AclUses,
    ids: Indexes,
    child_list_ids: Indexes,
    index: Index,
    ephemerals: BTreeMap<SessionId, BTreeSet<NodeId>>,
    due: DueList,
    quotas: Quotas,
    totals: Totals,
    /// Present while a multi runs.
    journal: Option<Journal>,
    /// A reusable buffer, which saves an allocation per write.
    scratch: Vec<u8>,
}

/// Sums over all znodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) znodes: u64,
    pub(crate) ephemerals: u64,
    pub(crate) ephemeral_path_bytes: u64,
    /// The total size of paths and data.
    pub(crate) bytes: u64,
    /// The sum of all facts' hashes, quotas included.
    pub(crate) digest: u64,
}

/// A znode and the hash of its path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found {
    pub(crate) id: NodeId,
    place: u64,
}

impl DataTree {
    /// Creates the initial tree: the root and the three system znodes, none of which counts as created by a client.
    pub(crate) fn new() -> Self {
        let mut tree = Self::empty();
        tree.place_root(&Znode::new(b"", Some(b""), 0, 0));
        let zookeeper = tree.place_system(NodeId::ROOT, "/zookeeper", &[]);
        tree.place_system(zookeeper, "/zookeeper/quota", &[]);
        tree.place_system(zookeeper, CONFIG_PATH, &[AclId::READ_ONLY]);
        tree
    }

    /// Creates a tree without a root. The root must be added first.
    pub(crate) fn empty() -> Self {
        let (acls, acl_uses) = AclUses::new();
        Self {
            nodes: Nodes {
                slots: Pages::new(),
                child_lists: Pages::new(),
                chunks: Chunks::new(),
                acls,
            },
            heap: Heap::new(),
            acl_uses,
            ids: Indexes::default(),
            child_list_ids: Indexes::default(),
            index: Index::new(),
            ephemerals: BTreeMap::new(),
            due: DueList::default(),
            quotas: Quotas::default(),
            totals: Totals::default(),
            journal: None,
            scratch: Vec::new(),
        }
    }

    /// `/zookeeper/config` starts with `aversion` -1, as in ZooKeeper.
    fn place_system(&mut self, parent: NodeId, path: &str, acl: &[AclId]) -> NodeId {
        let name = path.rsplit('/').next().unwrap_or_default();
        let mut znode = Znode::new(name.as_bytes(), Some(b""), 0, 0);
        if let [acl] = acl {
            znode.acl = *acl;
            znode.aversion = -1;
        }
        self.ensure_child_list(parent, digest::path(parent_of(path)), 0, 0);
        self.place_znode(parent, digest::path(path), path.len(), &znode)
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    pub(crate) fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    /// Looks up a path without validating it. A malformed path matches nothing, and the empty path is the root.
    pub(crate) fn find(&self, path: &str) -> Option<Found> {
        let place = digest::path(path);
        let id = self.index.find(&self.nodes, place, path)?;
        Some(Found { id, place })
    }

    /// Returns the children in `order`, starting at the first whose key is at least `from`.
    pub(crate) fn children(
        &self,
        parent: NodeId,
        order: Order,
        from: Key<'_>,
    ) -> impl Iterator<Item = NodeId> + use<'_> {
        self.index.sorted.children(&self.nodes, parent, order, from)
    }

    /// Returns the children whose names sort after `name`, in order. An empty `name` yields all of them.
    pub(crate) fn children_after(
        &self,
        parent: NodeId,
        name: &str,
    ) -> impl Iterator<Item = NodeId> + use<'_> {
        let next = [name.as_bytes(), b"\0"].concat();
        self.children(parent, Order::Name, (0, &next))
    }

    /// Interns an ACL and returns its id, which stays valid as long as a znode has that ACL.
    pub(crate) fn number_acl(&mut self, entries: Vec<Acl>) -> AclId {
        self.acl_uses.number(&mut self.nodes.acls, entries)
    }

    pub(crate) fn acl(&self, id: NodeId) -> &Arc<[Acl]> {
        self.nodes.acls.get(self.nodes.znode(id).acl)
    }

    /// Whether the ACL of `znode` gives one of the permissions `wanted`.
    pub(crate) fn allows(
        &self,
        znode: &Znode<'_>,
        wanted: Perms,
        identities: &[Id],
        skip_acl: bool,
    ) -> bool {
        skip_acl
            || znode.acl == AclId::OPEN
            || permits(self.nodes.acls.get(znode.acl), wanted, identities)
    }

    /// Finds the znode at `path`, if its ACL gives the author the permission `wanted`.
    fn authorize(
        &self,
        author: &Author<'_>,
        path: &str,
        wanted: Perms,
    ) -> Result<(Found, Znode<'_>), OpError> {
        let found = self.find_valid(path)?;
        let znode = self.nodes.znode(found.id);
        match self.lets(author, &znode, wanted) {
            true => Ok((found, znode)),
            false => Err(OpError::NoAuth),
        }
    }

    /// As [`Self::allows`], for the author of a write.
    fn lets(&self, author: &Author<'_>, znode: &Znode<'_>, wanted: Perms) -> bool {
        /// Up to this many entries, repeating the check is cheaper than caching it.
        const SHORT: usize = 16;
        let ask = || self.allows(znode, wanted, author.identities, author.rules.skip_acl);
        if self.nodes.acls.get(znode.acl).len() <= SHORT {
            return ask();
        }
        let mut decisions = author.decisions.0.borrow_mut();
        *decisions.entry((znode.acl.0, wanted.0)).or_insert_with(ask)
    }

    /// Returns the paths of a session's ephemerals, sorted.
    pub(crate) fn ephemerals_of(&self, session: SessionId) -> Vec<String> {
        let mut paths: Vec<String> = self.unsorted_ephemerals_of(session).collect();
        paths.sort_unstable();
        paths
    }

    /// Builds one path at a time. The tree stores a long parent once, so all paths together can be far larger than the state.
    pub(crate) fn unsorted_ephemerals_of(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = String> + use<'_> {
        let ids = self.ephemerals.get(&session).into_iter().flatten();
        ids.map(|id| self.nodes.path(*id))
    }

    pub(crate) fn ephemeral_count_of(&self, session: SessionId) -> usize {
        self.ephemerals.get(&session).map_or(0, BTreeSet::len)
    }

    /// Returns at most `max` containers and TTL znodes that are due for deletion.
    pub(crate) fn reapable(&self, now_ms: i64, never_used_ms: i64, max: usize) -> Vec<String> {
        // The tree stores a long parent once, so the paths can be far larger than the state.
        let mut room = max.saturating_mul(512).clamp(1 << 20, 16 << 20);
        let due = self.due.over(now_ms, never_used_ms).take(max);
        due.map_while(|id| {
            let path = (room > 0).then(|| self.nodes.path(id))?;
            room = room.saturating_sub(path.len());
            Some(path)
        })
        .collect()
    }

    /// Deletes the znode if it is due for deletion, regardless of its ACL.
    pub(crate) fn reap(
        &mut self,
        path: &str,
        zxid: Zxid,
        now_ms: i64,
        never_used_ms: i64,
        changes: &mut Vec<Change>,
    ) {
        let Some(found) = self.find(path) else { return };
        let due = Due::of(&self.nodes.znode(found.id), self.nodes.child_list(found.id));
        if due.is_some_and(|due| due.is_over(now_ms, never_used_ms)) {
            self.delete_found(path.into(), found, zxid, changes);
        }
    }

    /// Deletes a session's ephemerals, in path order.
    pub(crate) fn end_session(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        changes: &mut Vec<Change>,
    ) {
        // There may be 100,000 ephemerals, and all clients wait meanwhile. Remove the list as a whole, and avoid path
        // lookups.
        let ids = self.ephemerals.remove(&session).unwrap_or_default();
        let mut left_behind = self.locate(ids);
        left_behind.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        changes.reserve(left_behind.len());
        for (path, found) in left_behind {
            self.delete_found(path, found, zxid, changes);
        }
    }

    /// Returns the paths of these znodes. The parent's path is computed once for consecutive siblings.
    fn locate(&self, ids: impl IntoIterator<Item = NodeId>) -> Vec<(Arc<str>, Found)> {
        let mut parent = Found {
            id: NodeId::NONE,
            place: digest::ROOT_PATH,
        };
        let mut path = String::new();
        let mut parent_len = 0;
        let locate = |id| {
            let above = self.nodes.slot(id).parent;
            if above != parent.id {
                path = match above {
                    NodeId::ROOT => String::new(),
                    above => self.nodes.path(above),
                };
                parent_len = path.len();
                parent = Found {
                    id: above,
                    place: digest::path(&path),
                };
            }
            let name = self.nodes.name(id);
            path.truncate(parent_len);
            path.push('/');
            path.push_str(name);
            let place = digest::step(parent.place, name.as_bytes());
            (Arc::from(&*path), Found { id, place })
        };
        ids.into_iter().map(locate).collect()
    }

    /// Deletes a znode that has no children.
    fn delete_found(
        &mut self,
        path: Arc<str>,
        found: Found,
        zxid: Zxid,
        changes: &mut Vec<Change>,
    ) {
        let parent = self.nodes.slot(found.id).parent;
        let znode = self.nodes.znode(found.id);
        let bytes = znode.data_len();
        let (acl, parent_acl) = (
            Arc::clone(self.nodes.acls.get(znode.acl)),
            Arc::clone(self.acl(parent)),
        );
        self.remove(found, &path, zxid);
        self.quota_after_delete(&path, bytes);
        changes.push(Change {
            kind: ChangeKind::Deleted,
            path,
            acl,
            parent_acl,
        });
    }

    /// Validates the path and looks up its znode.
    fn find_valid(&self, path: &str) -> Result<Found, OpError> {
        quorate_protocol::ZnodePath::check(path).map_err(|_| OpError::BadArguments)?;
        self.find(path).ok_or(OpError::NoNode)
    }
}

/// Returns the text before the last slash; the empty string is the root. A path without a slash also yields the empty
/// string.
pub(crate) fn parent_of(path: &str) -> &str {
    &path[..path.rfind('/').unwrap_or(0)]
}

/// An expected version of -1 matches any version; any other must match exactly.
fn check_version(expected: i32, actual: i32) -> Result<(), OpError> {
    if expected == -1 || expected == actual {
        Ok(())
    } else {
        Err(OpError::BadVersion { expected, actual })
    }
}

/// Increments with wraparound, skipping -1, which requests use to mean any version.
fn next_version(version: i32) -> i32 {
    match version.wrapping_add(1) {
        -1 => 0,
        next => next,
    }
}

#[cfg(test)]
mod tests;
