//! Traversal of a whole state, for exporting it to other formats.

use quorate_protocol::{Acl, Stat, Zxid};

use crate::builder::StoredZnode;
use crate::sessions::Session;
use crate::snapshot::StateView;
use crate::tree::acl::AclId;
use crate::tree::nodes::NodeId;
use crate::tree::znode::Znode;

impl StateView {
    /// Visits every znode with its path, starting at the root: parents before children, and
    /// siblings in creation order. Stops at the first error.
    ///
    /// # Errors
    ///
    /// The first error that `visit` returns.
    pub fn for_each_znode<E>(
        &self,
        mut visit: impl FnMut(&str, &StoredZnode<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let nodes = self.nodes();
        let mut path = String::new();
        let mut lengths: Vec<usize> = Vec::new();
        for (depth, id) in nodes.subtree(NodeId::ROOT) {
            lengths.truncate(depth as usize);
            path.truncate(lengths.last().copied().unwrap_or(0));
            if id != NodeId::ROOT {
                path.push('/');
                path.push_str(nodes.name(id));
            }
            lengths.push(path.len());
            let stored = self.stored(id, &nodes.znode(id));
            visit(if path.is_empty() { "/" } else { &path }, &stored)?;
        }
        Ok(())
    }

    /// Visits the znode at `top` and its descendants, each with its stat: parents before children,
    /// and siblings in name order. Visits nothing if `top` does not exist.
    ///
    /// # Errors
    ///
    /// The first error that `visit` returns.
    pub fn for_each_znode_below<E>(
        &self,
        top: &str,
        mut visit: impl FnMut(&str, &StoredZnode<'_>, &Stat) -> Result<(), E>,
    ) -> Result<(), E> {
        let nodes = self.nodes();
        let Some(id) = self.find(top) else {
            return Ok(());
        };
        let parent = top.rsplit_once('/').map_or("", |(parent, _)| parent);
        let mut path = parent.to_owned();
        // A stack of the znodes still to visit, each with the length of its parent's path.
        let mut waiting = vec![(id, path.len())];
        while let Some((id, parent_len)) = waiting.pop() {
            path.truncate(parent_len);
            if id != NodeId::ROOT {
                path.push('/');
                path.push_str(nodes.name(id));
            }
            let znode = nodes.znode(id);
            let shown = if path.is_empty() { "/" } else { &path };
            visit(shown, &self.stored(id, &znode), &nodes.stat_of(id, &znode))?;
            let mut children: Vec<(&str, NodeId)> = nodes
                .children(id)
                .map(|child| (nodes.name(child), child))
                .collect();
            children.sort_unstable_by_key(|(name, _)| *name);
            let next = children.iter().rev();
            waiting.extend(next.map(|(_, child)| (*child, path.len())));
        }
        Ok(())
    }

    fn find(&self, path: &str) -> Option<NodeId> {
        let nodes = self.nodes();
        let names = path.strip_prefix('/')?.split('/');
        names
            .filter(|_| path != "/")
            .try_fold(NodeId::ROOT, |parent, name| {
                let mut children = nodes.children(parent);
                children.find(|child| nodes.name(*child) == name)
            })
    }

    fn stored<'a>(&self, id: NodeId, znode: &Znode<'a>) -> StoredZnode<'a> {
        let children = self.nodes().child_list(id);
        StoredZnode {
            data: znode.data,
            acl: znode.acl,
            kind: znode.kind,
            czxid: Zxid(znode.czxid),
            mzxid: Zxid(znode.mzxid),
            ctime: znode.ctime,
            mtime: znode.mtime,
            version: znode.version,
            aversion: znode.aversion,
            children_created: children.map_or(0, |children| children.created),
            pzxid: Zxid(children.map_or(znode.czxid, |children| children.pzxid)),
        }
    }

    /// Returns the number of znodes.
    pub fn znode_count(&self) -> u64 {
        // The root counts twice.
        self.counted_znodes() - 1
    }

    /// The entries of an ACL.
    pub fn acl(&self, id: AclId) -> &[Acl] {
        self.nodes().acls.get(id)
    }

    /// Returns all ACLs in use, and possibly a few unused ones.
    pub fn acls(&self) -> impl Iterator<Item = (AclId, &[Acl])> {
        self.nodes().acls.iter()
    }

    /// All sessions, in no particular order.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.session_slots().iter().flatten()
    }
}
