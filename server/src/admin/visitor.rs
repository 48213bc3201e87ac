//! Replaces the paths that the reader of a listing or of the metrics may not read.
//!
//! A path is hidden if the ACL of its znode or of any ancestor denies the reader READ, because a znode's name is a part of its
//! parent's contents. A hidden path gets an alias, so that rows can still be counted and every series still exists.

use std::net::IpAddr;
use std::sync::LazyLock;

use quorate_protocol::{Id, Perms};
use quorate_state::{State, permits};
use sha2::{Digest as _, Sha256};

use crate::locks::{ETCD_PREFIX, KAZOO_GATE_SUFFIX};
use crate::serving::node::Node;
use crate::system::random::{Randomness as _, SystemRandomness};

/// Without a secret, a reader could find a path by hashing guesses. The ensemble shares none, so aliases differ between
/// servers and change at a restart.
static ALIAS_KEY: LazyLock<[u8; 32]> = LazyLock::new(|| {
    let mut key = [0; 32];
    SystemRandomness.fill(&mut key);
    key
});

/// The reader of a listing or of the metrics. The default one has no identity.
#[derive(Clone, Debug, Default)]
pub struct Visitor {
    pub(super) identities: Vec<Id>,
    /// Whether it has logged in as an administrator who may read etcd's keys.
    pub(super) may_read_keys: bool,
}

impl Visitor {
    /// A visitor who has not logged in, and has only the permissions of the `ip` scheme.
    pub(crate) fn at(address: IpAddr) -> Self {
        Self {
            identities: vec![Id::ip(address)],
            may_read_keys: false,
        }
    }

    /// Runs `work` while the state is locked. Do not call this while the watches are locked.
    pub(super) fn filter<T>(
        &self,
        server: &Node,
        work: impl FnOnce(&mut PathFilter<'_>) -> T,
    ) -> T {
        server.replica.inspect(|state| {
            work(&mut PathFilter {
                server,
                state,
                visitor: self,
                readable: String::new(),
            })
        })
    }
}

/// Hides paths from one visitor.
pub(super) struct PathFilter<'a> {
    server: &'a Node,
    pub(super) state: &'a State,
    visitor: &'a Visitor,
    /// A znode that the visitor may read, along with its ancestors. Sorted paths share most of theirs.
    readable: String,
}

impl PathFilter<'_> {
    pub(super) fn hide_path(&mut self, path: &mut String) {
        if !self.may_read(path) {
            hide(path);
        }
    }

    /// Also sorts the paths again, because a position in the list would reveal something about a hidden one.
    pub(super) fn hide_paths(&mut self, paths: &mut [String]) {
        paths.iter_mut().for_each(|path| self.hide_path(path));
        paths.sort_unstable();
    }

    /// For the name of a limit's scope, whose kind is `user`, `address`, `path` or `prefix`.
    pub(super) fn hide_scope(&mut self, kind: &str, name: &mut String) {
        match kind {
            "path" => self.hide_path(name),
            "prefix" => self.hide_key(name),
            _ => {}
        }
    }

    /// For an etcd key or prefix.
    fn hide_key(&self, key: &mut String) {
        let is_protected = self.state.kv().is_some_and(|it| it.auth().is_enabled());
        if is_protected && !self.visitor.may_read_keys {
            hide(key);
        }
    }

    /// For the name of a top-level znode, or `etcd:` and a prefix.
    pub(super) fn hide_namespace(&mut self, name: &mut String) {
        if name.starts_with(ETCD_PREFIX) {
            self.hide_key(name);
        } else if !self.may_read(&format!("/{name}")) {
            hide(name);
        }
    }

    /// For the directory of a lock, whose metrics outlive it, or `etcd:` and a name. An empty label stays empty.
    pub(super) fn hide_lock(&mut self, directory: &mut String) {
        if directory.starts_with(ETCD_PREFIX) {
            self.hide_key(directory);
        } else if !directory.is_empty()
            && (!self.may_read(directory) || self.was_protected(directory))
        {
            hide(directory);
        }
    }

    /// Returns true if `directory` has been deleted, and belonged to a lock that the visitor could not read.
    fn was_protected(&self, directory: &str) -> bool {
        // A semaphore's clients queue beside it or below it.
        let semaphore = [KAZOO_GATE_SUFFIX, "/locks"].map(|it| directory.strip_suffix(it));
        let mut locks = semaphore.into_iter().flatten().chain([directory]);
        let (index, identities) = (self.server.locks(), &self.visitor.identities);
        !self.server.config.skip_acl
            && self.state.stat(directory).is_none()
            && locks.any(|lock| !index.is_history_readable(lock, self.state, identities))
    }

    /// A path that does not exist, such as that of a watch, is judged by its existing ancestors.
    fn may_read(&mut self, path: &str) -> bool {
        if self.server.config.skip_acl {
            return true;
        }
        let common = path.bytes().zip(self.readable.bytes());
        let common = common.take_while(|(a, b)| a == b).count();
        let ends = path.match_indices('/').map(|(at, _)| at);
        let mut checked = None;
        for end in ends.chain([path.len()]).filter(|end| *end >= common) {
            let znode = if end == 0 { "/" } else { &path[..end] };
            match self.state.node_acl(znode) {
                None => break,
                Some(acl) if permits(&acl, Perms::READ, &self.visitor.identities) => {
                    checked = Some(&path[..end]);
                }
                Some(_) => return false,
            }
        }
        if let Some(checked) = checked {
            checked.clone_into(&mut self.readable);
        }
        true
    }
}

/// The alias of a path begins with a slash, because tools that parse `dump` expect one.
fn hide(name: &mut String) {
    let hash = Sha256::new().chain_update(*ALIAS_KEY).chain_update(&*name);
    let hash = hash.finalize().into_iter().take(8);
    let number = hash.fold(0_u64, |number, byte| (number << 8) | u64::from(byte));
    let slash = if name.starts_with('/') { "/" } else { "" };
    *name = format!("{slash}hidden-{number:016x}");
}
