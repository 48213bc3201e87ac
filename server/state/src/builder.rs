//! Builds a [`State`] from another program's snapshot and log.
//!
//! The caller first adds the snapshot's sessions and znodes, with their ACLs and counters, and then
//! replays the logged writes. The snapshot may be fuzzy: taken while the tree was changing, so that
//! it already includes some of those writes. Replay therefore forces each write's original effect.
//! For example, a znode that a create finds at its path must be from a later write, and is
//! replaced. At the end of the log, the tree matches the original as of the last write.

use quorate_protocol::{Acl, Password, SessionId, Zxid};

use crate::command::{Connection, Origin};
use crate::history::History;
use crate::sessions::{Session, Sessions};
use crate::state::State;
use crate::tree::acl::AclId;
use crate::tree::rebuild::ChildCounters;
use crate::tree::znode::{Kind, Znode};
use crate::tree::{CONFIG_PATH, DataTree, Found, parent_of};

/// All stored fields of a znode except its path.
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
    /// The number of children ever created, which numbers sequential znodes.
    pub children_created: u64,
    pub pzxid: Zxid,
}

/// A create, as recorded in a log.
#[derive(Clone, Debug)]
pub struct StoredCreate<'a> {
    pub path: &'a str,
    pub data: Option<&'a [u8]>,
    pub acl: Vec<Acl>,
    pub kind: Kind,
    pub zxid: Zxid,
    pub time_ms: i64,
    /// The number of children ever created under the parent, including this one, if the log has it.
    pub siblings_created: Option<u64>,
}

/// Why a stored znode cannot be placed in the tree.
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
    /// The recently added znodes along `path`, including its own, with their path lengths.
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
    /// Starts from the initial state.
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

    /// Interns an ACL and returns its ID, for [`StoredZnode::acl`].
    pub fn number_acl(&mut self, entries: Vec<Acl>) -> AclId {
        let id = self.tree.hold_acl(entries);
        self.held.push(id);
        id
    }

    /// Returns true if any znode has this ACL. Not valid for the well-known ACLs, whose uses are
    /// not counted.
    pub fn is_acl_used(&self, id: AclId) -> bool {
        let holders = self.held.iter().filter(|held| **held == id).count();
        self.tree.uses_of_acl(id) as usize > holders
    }

    /// Returns the highest zxid in any znode added so far. `/zookeeper/config` is excluded, because
    /// its versions do not come from the log.
    pub fn newest(&self) -> Zxid {
        self.newest
    }

    /// Adds a znode from a snapshot. Parents must precede their children, and depth-first order is
    /// fastest. A system znode overwrites the one that every tree starts with.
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

    /// Finds the parent of `path`, which is usually on the path of the last znode added.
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
        // The session has no connection yet. The first command from a new one attaches it.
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

    /// Replays a create. Has no effect if the parent is missing, which means it was deleted later.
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
        // Ephemerals have no children, so this parent is a later znode at the same path.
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

    /// Replays a delete.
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

    /// Replays a `setData` that resulted in `version`. A missing znode was deleted later, and one
    /// created after `zxid` is set by later writes, so both are skipped.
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

    /// Replays a `setACL` that resulted in `aversion`.
    pub fn set_acl(&mut self, path: &str, acl: Vec<Acl>, aversion: i32) {
        if let Some(found) = self.tree.find(path) {
            let acl = self.tree.number_acl(acl);
            self.tree.set_stored_acl(found, acl, aversion);
        }
    }

    /// Returns the state as of `last_zxid`, after deleting ephemerals whose sessions have ended and
    /// computing quota usage.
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

/// Returns the last component of `path`.
fn name_of(path: &str) -> Result<&str, BuildError> {
    match path.rsplit_once('/') {
        Some((parent, name))
            if !name.is_empty()
                && !name.contains('\0')
                && parent != "/"
                && (parent.is_empty() || parent.starts_with('/')) =>
        {
            Ok(name)
        }
        _ => Err(BuildError::BadPath),
    }
}

#[cfg(test)]
mod tests;
