//! Builds a [`State`] from what another program has stored.
//!
//! First come the znodes of a snapshot, each with its ACL and counters, and the sessions; then the
//! writes after it, as a log has them. The snapshot may be fuzzy: written while the tree changed, so
//! that it holds some of the later writes. The log then says them again, and each write has here the
//! effect that it had there, whatever stands in its way: what a create finds in its place is from
//! later, and goes. When the log ends, the tree is as it was at that write.

use quorate_protocol::{Acl, Password, SessionId, Zxid};

use crate::command::{Connection, Origin};
use crate::history::History;
use crate::sessions::{Session, Sessions};
use crate::state::State;
use crate::tree::acl::AclId;
use crate::tree::rebuild::ChildCounters;
use crate::tree::znode::{Kind, Znode};
use crate::tree::{CONFIG_PATH, DataTree, Found, parent_of};

/// All that is stored of a znode, but for its place.
#[derive(Clone, Copy, Debug)]
pub struct StoredZnode<'a> {
    pub data: Option<&'a [u8]>,
    pub acl: AclId,
    pub kind: Kind,
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub aversion: i32,
    /// How many children it ever had: sequential znodes get their numbers from it.
    pub children_created: u64,
    pub pzxid: Zxid,
}

/// A create as a log has it.
#[derive(Clone, Debug)]
pub struct StoredCreate<'a> {
    pub path: &'a str,
    pub data: Option<&'a [u8]>,
    pub acl: Vec<Acl>,
    pub kind: Kind,
    pub zxid: Zxid,
    pub time_ms: i64,
    /// How many children its parent ever had then, this one included; `None` if the log does not say.
    pub siblings_created: Option<u64>,
}

/// Why a znode cannot be where it is said to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    #[error("its path is not valid")]
    BadPath,
    #[error("its parent is missing or appears after it")]
    NoParent,
    #[error("its parent is ephemeral")]
    EphemeralParent,
    #[error("it appears twice")]
    Twice,
    #[error("a system znode cannot be created, deleted or made non-persistent")]
    System,
}

/// A state that is being built.
#[derive(Debug)]
pub struct StateBuilder {
    tree: DataTree,
    sessions: Sessions,
    /// The path that was added last.
    path: String,
    /// Those of its ancestors that have been added, itself included, with the lengths of their paths.
    ancestors: Vec<(usize, Found)>,
    held: Vec<AclId>,
    newest: Zxid,
}

impl Default for StateBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl StateBuilder {
    /// Begins with the state at birth.
    pub fn new() -> Self {
        Self {
            tree: DataTree::new(),
            sessions: Sessions::new(),
            path: String::new(),
            ancestors: Vec::new(),
            held: Vec::new(),
            newest: Zxid::ZERO,
        }
    }

    /// The number of an ACL, for [`StoredZnode::acl`].
    pub fn number_acl(&mut self, entries: Vec<Acl>) -> AclId {
        let id = self.tree.hold_acl(entries);
        self.held.push(id);
        id
    }

    /// Whether a znode has this ACL, which must not be one that everybody knows.
    pub fn is_acl_used(&self, id: AclId) -> bool {
        let holders = self.held.iter().filter(|held| **held == id).count();
        self.tree.uses_of_acl(id) as usize > holders
    }

    /// The latest write that a znode added so far names. `/zookeeper/config` does not count: its
    /// versions are not from the log.
    pub fn newest(&self) -> Zxid {
        self.newest
    }

    /// Adds a znode of a snapshot. Parents come before their children; it costs least if all below
    /// a znode follows it at once. Those that every tree is born with take the place of what is there.
    ///
    /// # Errors
    ///
    /// [`BuildError`]: it does not fit what came before.
    pub fn add(&mut self, path: &str, stored: &StoredZnode<'_>) -> Result<(), BuildError> {
        if path != CONFIG_PATH {
            let newest = stored.czxid.max(stored.mzxid).max(stored.pzxid);
            self.newest = self.newest.max(newest);
        }
        let counters = ChildCounters {
            created: stored.children_created,
            pzxid: stored.pzxid.0,
        };
        if DataTree::is_system(path) {
            if stored.kind != Kind::Persistent {
                return Err(BuildError::System);
            }
            let found = self.tree.find(path).ok_or(BuildError::NoParent)?;
            self.tree.overwrite(found, &stored.znode(""), counters);
            return Ok(());
        }
        let name = name_of(path)?;
        let parent = self.parent(path).ok_or(BuildError::NoParent)?;
        if self.tree.is_ephemeral(parent) {
            return Err(BuildError::EphemeralParent);
        }
        if self.tree.find_child(parent, path, name).is_some() {
            return Err(BuildError::Twice);
        }
        let found = self
            .tree
            .add_stored(parent, path, &stored.znode(name), counters);
        self.ancestors.push((path.len(), found));
        self.path.clear();
        self.path.push_str(path);
        Ok(())
    }

    /// Most parents are near the znode that was added last.
    fn parent(&mut self, path: &str) -> Option<Found> {
        let parent = parent_of(path);
        while self
            .ancestors
            .pop_if(|(len, _)| *len > parent.len())
            .is_some()
        {}
        match self.ancestors.last() {
            Some((len, found)) if *len == parent.len() && self.path.get(..*len) == Some(parent) => {
                Some(*found)
            }
            _ => {
                self.ancestors.clear();
                self.tree.find(parent)
            }
        }
    }

    /// Opens a session.
    pub fn open_session(&mut self, id: SessionId, password: Password, timeout_ms: i32) {
        // It has no connection yet, and the first command of the next one attaches it.
        let origin = Origin {
            connection: Connection::default(),
            sequence: u64::MAX,
        };
        let session = Session::new(id, password, timeout_ms, origin, Zxid::ZERO);
        self.sessions.put(session);
    }

    /// Ends a session, and deletes its ephemerals.
    pub fn end_session(&mut self, id: SessionId, zxid: Zxid) {
        self.tree.remove_ephemerals(id, zxid.0);
        self.sessions.remove(id);
    }

    /// A create of the log. Without its parent it has no effect: the parent was deleted later.
    ///
    /// # Errors
    ///
    /// [`BuildError::BadPath`], [`BuildError::System`].
    pub fn create(&mut self, create: StoredCreate<'_>) -> Result<(), BuildError> {
        let StoredCreate { path, zxid, .. } = create;
        let name = name_of(path)?;
        if DataTree::is_system(path) {
            return Err(BuildError::System);
        }
        let Some(parent) = self.tree.find(parent_of(path)) else {
            return Ok(());
        };
        // An ephemeral has no children, so this is one that came to the place later.
        if self.tree.is_ephemeral(parent) {
            return Ok(());
        }
        if let Some(found) = self.tree.find_child(parent, path, name) {
            self.tree.remove_stored(found, path, zxid.0);
        }
        let mut znode = Znode::new(name.as_bytes(), create.data, zxid.0, create.time_ms);
        znode.acl = self.tree.number_acl(create.acl);
        znode.kind = create.kind;
        self.tree
            .count_create(parent, create.siblings_created, zxid.0);
        let counters = ChildCounters {
            created: 0,
            pzxid: zxid.0,
        };
        self.tree.add_stored(parent, path, &znode, counters);
        Ok(())
    }

    /// A delete of the log.
    ///
    /// # Errors
    ///
    /// [`BuildError::BadPath`], [`BuildError::System`].
    pub fn delete(&mut self, path: &str, zxid: Zxid) -> Result<(), BuildError> {
        let name = name_of(path)?;
        if DataTree::is_system(path) {
            return Err(BuildError::System);
        }
        let Some(parent) = self.tree.find(parent_of(path)) else {
            return Ok(());
        };
        match self.tree.find_child(parent, path, name) {
            Some(found) => self.tree.remove_stored(found, path, zxid.0),
            None => self.tree.count_delete(parent, zxid.0),
        }
        Ok(())
    }

    /// A setData of the log, with the version that it led to. A znode that is not there was deleted
    /// later, and one that was created later will be set by what follows.
    pub fn set_data(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
        zxid: Zxid,
        time_ms: i64,
    ) {
        if let Some(found) = self.tree.find(path)
            && self.tree.nodes().znode(found.id).czxid <= zxid.0
        {
            self.tree.set_stored_data(found, data, |znode| {
                znode.mzxid = zxid.0;
                znode.mtime = time_ms;
                znode.version = version;
            });
        }
    }

    /// A setACL of the log, with the `aversion` that it led to.
    pub fn set_acl(&mut self, path: &str, acl: Vec<Acl>, aversion: i32) {
        if let Some(found) = self.tree.find(path) {
            let acl = self.tree.number_acl(acl);
            self.tree.set_stored_acl(found, acl, aversion);
        }
    }

    /// The state after its last write. Ephemerals whose session is gone go as well, and quotas are
    /// counted.
    pub fn finish(mut self, last_zxid: Zxid) -> State {
        for acl in std::mem::take(&mut self.held) {
            self.tree.let_go_acl(acl);
        }
        let orphaned: Vec<SessionId> = self
            .tree
            .owners()
            .filter(|owner| self.sessions.get(*owner).is_none())
            .collect();
        for owner in orphaned {
            self.tree.remove_ephemerals(owner, last_zxid.0);
        }
        self.tree.count_quotas();
        State {
            last_zxid,
            history: History::default(),
            tree: self.tree,
            sessions: self.sessions,
            incarnations: std::collections::BTreeMap::new(),
            kv: None,
        }
    }
}

impl<'a> StoredZnode<'a> {
    fn znode(&self, name: &'a str) -> Znode<'a> {
        Znode {
            name: name.as_bytes(),
            data: self.data,
            czxid: self.czxid.0,
            mzxid: self.mzxid.0,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            aversion: self.aversion,
            acl: self.acl,
            kind: self.kind,
        }
    }
}

/// What stands behind the last slash.
fn name_of(path: &str) -> Result<&str, BuildError> {
    match path.rsplit_once('/') {
        Some((parent, name))
            if !name.is_empty()
                && !name.contains('\0')
                && (parent.is_empty() || parent.starts_with('/')) =>
        {
            Ok(name)
        }
        _ => Err(BuildError::BadPath),
    }
}

#[cfg(test)]
mod tests;
