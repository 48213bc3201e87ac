//! The state of every replica: the tree, the sessions, and the last command that was applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{Acl, SessionId, Stat, Zxid};

use crate::ZnodeKind;
use crate::applied::Change;
use crate::digest::{Fact, Fingerprint};
use crate::history::History;
use crate::kv::Store;
use crate::sessions::{Session, Sessions};
use crate::snapshot::StateView;
use crate::tree::{CONFIG_PATH, DataTree};

/// The replicated state. [`State::apply`] is the only way to change it.
#[derive(Debug)]
pub struct State {
    pub(crate) last_zxid: Zxid,
    pub(crate) tree: DataTree,
    pub(crate) sessions: Sessions,
    /// The admitted servers, each with the incarnation of its data.
    pub(crate) incarnations: BTreeMap<u64, u64>,
    pub(crate) kv: Option<Box<Store>>,
    pub(crate) history: History,
}

impl Default for State {
    fn default() -> Self {
        Self::new()
    }
}

impl State {
    /// Creates the initial state, with no sessions and only the system znodes.
    pub fn new() -> Self {
        Self {
            last_zxid: Zxid::ZERO,
            tree: DataTree::new(),
            sessions: Sessions::new(),
            incarnations: BTreeMap::new(),
            kv: None,
            history: History::default(),
        }
    }

    /// Returns the zxid of the last entry that was applied, refused or skipped.
    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Advances past a log entry that is not a command.
    pub fn skip(&mut self, zxid: Zxid) {
        self.advance(zxid, &[]);
    }

    /// Records that an entry has been applied.
    pub(crate) fn advance(&mut self, zxid: Zxid, changes: &[Change]) {
        self.history.note(self.last_zxid, zxid, changes);
        self.last_zxid = zxid;
    }

    /// Returns the ACL of a znode, or `None` if it does not exist or the path is malformed.
    pub fn node_acl(&self, path: &str) -> Option<Arc<[Acl]>> {
        let found = self.tree.find(path)?;
        Some(Arc::clone(self.tree.acl(found.id)))
    }

    /// Returns the stat of a znode, or `None` if it does not exist or the path is malformed.
    pub fn stat(&self, path: &str) -> Option<Stat> {
        let found = self.tree.find(path)?;
        Some(self.tree.nodes().stat(found.id))
    }

    /// The type of a znode, which its stat does not show.
    pub fn kind(&self, path: &str) -> Option<ZnodeKind> {
        let found = self.tree.find(path)?;
        Some(self.tree.nodes().znode(found.id).kind)
    }

    /// The number that the next sequential child of a znode gets, if the znode exists.
    pub fn sequence_counter(&self, path: &str) -> Option<u64> {
        let children = self.tree.nodes().child_list(self.tree.find(path)?.id);
        Some(children.map_or(0, |children| children.created))
    }

    /// The data of a znode, if it exists and has any. ACLs are not checked.
    pub fn data_of(&self, path: &str) -> Option<&[u8]> {
        self.tree.nodes().znode(self.tree.find(path)?.id).data
    }

    /// The names of a znode's children, sorted; none if it does not exist.
    pub fn child_names(&self, path: &str) -> impl Iterator<Item = &str> {
        self.names_after(path, "")
    }

    /// Returns the names of a znode's children that sort after `name`.
    pub fn names_after(&self, path: &str, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        let children = self
            .tree
            .find(path)
            .map(|it| self.tree.children_after(it.id, name));
        children
            .into_iter()
            .flatten()
            .map(|child| self.tree.nodes().name(child))
    }

    /// Returns the incarnation of a server's data, if that server was ever admitted. A server that returns with a
    /// different incarnation has lost entries that it had acknowledged.
    pub fn incarnation_of(&self, server: u64) -> Option<u64> {
        self.incarnations.get(&server).copied()
    }

    /// The incarnations of all admitted servers.
    pub fn incarnations(&self) -> &BTreeMap<u64, u64> {
        &self.incarnations
    }

    /// The key-value store, once it is open.
    pub fn kv(&self) -> Option<&Store> {
        self.kv.as_deref()
    }

    /// Starts a new key-value history from this state. The store continues from a revision beyond any that may have
    /// been issued since, and all earlier revisions are compacted. No revision is reused, and watchers must read again.
    pub fn renew_kv(&mut self, revision: i64, secret: crate::kv::Secret) {
        if let Some(kv) = &mut self.kv {
            kv.renew_history(revision, secret);
        }
    }

    /// Marks all etcd leases as [retired](crate::kv::Lease::is_retired), for a new history that may lack writes.
    pub fn retire_leases(&mut self) {
        if let Some(kv) = &mut self.kv {
            kv.retire_leases();
        }
    }

    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(id)
    }

    /// All sessions, in no particular order.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter().map(|session| (session.id(), session))
    }

    /// The paths of a session's ephemerals, sorted. All of them are in memory at the same time.
    pub fn ephemerals(&self, session: SessionId) -> impl Iterator<Item = String> + use<> {
        self.tree.ephemerals_of(session).into_iter()
    }

    /// Like [`State::ephemerals`], but builds one path at a time, in an order that differs between replicas.
    pub fn unsorted_ephemerals(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = String> + use<'_> {
        self.tree.unsorted_ephemerals_of(session)
    }

    /// Returns the number of a session's ephemerals.
    pub fn ephemeral_count_of(&self, session: SessionId) -> usize {
        self.tree.ephemeral_count_of(session)
    }

    /// Containers and TTL znodes that may be deleted at `now_ms`, `max` at most: for a
    /// [`crate::Action::Reap`]. With `never_used_ms` 0, containers that never had a child are spared.
    ///
    /// The list ends early once its paths take 512 bytes for each of `max`, but at least 1 MiB and at most 16 MiB.
    pub fn reapable(&self, now_ms: i64, never_used_ms: i64, max: usize) -> Vec<String> {
        self.tree.reapable(now_ms, never_used_ms, max)
    }

    /// The sum of the hashes of all facts that replicas share: znodes, counters, sessions, quotas,
    /// incarnations, the key-value store.
    /// The last zxid is not one of them. Kept up to date by every apply.
    pub fn digest(&self) -> u64 {
        self.tree
            .totals()
            .digest
            .wrapping_add(self.sessions.digest())
            .wrapping_add(digest_of_incarnations(&self.incarnations))
            .wrapping_add(self.kv().map_or(0, Store::digest))
    }

    /// Returns the number of znodes as ZooKeeper counts them, with the root twice. The initial state has 5.
    pub fn node_count(&self) -> u64 {
        self.tree.totals().znodes
    }

    /// Returns true if the state has no sessions or client data, so that discarding it loses nothing.
    pub fn is_unused(&self) -> bool {
        self.session_count() == 0
            && self.node_count() == Self::new().node_count()
            && self.kv().is_none_or(Store::is_unused)
    }

    /// Returns true if a znode was created or set, or the key-value store was written, after `zxid`. Scans all znodes.
    pub fn was_written_after(&self, zxid: Zxid) -> bool {
        self.stats().any(|stat| stat.mzxid > zxid)
            || self.kv().is_some_and(|kv| kv.written_at() > zxid)
    }

    /// Returns true if a znode was created at or before `zxid`. The initial system znodes do not count.
    pub fn has_znodes_up_to(&self, zxid: Zxid) -> bool {
        self.creates().any(|created| created <= zxid)
    }

    /// Returns the latest zxid before `zxid` that created a znode that still exists.
    pub fn last_create_before(&self, zxid: Zxid) -> Option<Zxid> {
        self.creates().filter(|created| *created < zxid).max()
    }

    /// Returns the latest zxid in any znode's stat or of a client's write to the key-value store.
    pub fn newest_write(&self) -> Zxid {
        let newest = self
            .stats()
            .map(|stat| stat.czxid.max(stat.mzxid).max(stat.pzxid));
        newest
            .chain(self.kv().map(Store::written_at))
            .max()
            .unwrap_or(Zxid::ZERO)
    }

    /// Returns the creation zxids of all znodes except the initial ones.
    fn creates(&self) -> impl Iterator<Item = Zxid> {
        let created = self.stats().map(|stat| stat.czxid);
        created.filter(|created| *created > Zxid::ZERO)
    }

    /// Returns the stats of all znodes except `/zookeeper/config`, which only the server writes.
    fn stats(&self) -> impl Iterator<Item = Stat> {
        let nodes = self.tree.nodes();
        let [root, configuration] =
            ["/", CONFIG_PATH].map(|path| self.tree.find(path).map(|found| found.id));
        let all = root.into_iter().flat_map(|root| nodes.subtree(root));
        let clients = all.filter(move |(_, id)| Some(*id) != configuration);
        clients.map(|(_, id)| nodes.stat(id))
    }

    pub fn ephemeral_count(&self) -> u64 {
        self.tree.totals().ephemerals
    }

    pub fn session_count(&self) -> u64 {
        self.sessions.len() as u64
    }

    /// The bytes of all paths and all data.
    pub fn approximate_data_size(&self) -> u64 {
        self.tree.totals().bytes
    }

    /// Returns how often a soft quota was exceeded since this state was created or loaded. The count may differ between
    /// replicas.
    pub fn soft_quota_exceeded_count(&self) -> u64 {
        self.tree.quotas().soft_exceeded
    }

    /// Returns an immutable view of the current state. It costs one reference count per page, and the state may change
    /// while the view is in use.
    pub fn view(&self) -> StateView {
        StateView::new(self)
    }
}

/// Recomputed on every call, because there are only a few servers.
pub(crate) fn digest_of_incarnations(incarnations: &BTreeMap<u64, u64>) -> u64 {
    incarnations
        .iter()
        .map(|(server, incarnation)| {
            Fingerprint::of(Fact::Incarnation, *server)
                .word(*incarnation)
                .finish()
        })
        .fold(0, u64::wrapping_add)
}
