//! The state of every replica: the tree, the sessions, and the last command that was applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{Acl, SessionId, Stat, Zxid};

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
    /// The servers that have been admitted, and with which incarnation of their data.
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
    /// The state at birth: no session, and the system znodes alone.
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

    /// The last command applied, refused ones included, or entry skipped.
    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Takes note of an entry of the log that is no command.
    pub fn skip(&mut self, zxid: Zxid) {
        self.advance(zxid, &[]);
    }

    /// An entry has been applied.
    pub(crate) fn advance(&mut self, zxid: Zxid, changes: &[Change]) {
        self.history.note(self.last_zxid, zxid, changes);
        self.last_zxid = zxid;
    }

    /// The ACL of a znode, if it exists. A path that is none leads nowhere.
    pub fn node_acl(&self, path: &str) -> Option<Arc<[Acl]>> {
        let found = self.tree.find(path)?;
        Some(Arc::clone(self.tree.acl(found.id)))
    }

    /// The stat of a znode, if it exists. A path that is none leads nowhere.
    pub fn stat(&self, path: &str) -> Option<Stat> {
        let found = self.tree.find(path)?;
        Some(self.tree.nodes().stat(found.id))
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

    /// Those of them that come after `name`.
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

    /// The incarnation of a server's data, if that server was ever admitted. One that comes with
    /// another has lost what it had acknowledged.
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

    /// For a new history that begins with this state: the store goes on from a revision past those that may have been
    /// given out since, and all before is compacted. So no revision names two things, and whoever watches reads anew.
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

    /// How many ephemerals a session has.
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

    /// As ZooKeeper counts, with the root twice: 5 at birth.
    pub fn node_count(&self) -> u64 {
        self.tree.totals().znodes
    }

    /// Whether no client has written anything: nothing is lost with this state.
    pub fn is_unused(&self) -> bool {
        self.session_count() == 0
            && self.node_count() == Self::new().node_count()
            && self.kv().is_none_or(Store::is_unused)
    }

    /// Whether a znode was created, its data set, or the key-value store written to after that write. Looks at all znodes.
    pub fn was_written_after(&self, zxid: Zxid) -> bool {
        self.stats().any(|stat| stat.mzxid > zxid)
            || self.kv().is_some_and(|kv| kv.written_at() > zxid)
    }

    /// Whether a znode was created by that write or an earlier one. Those that were there at birth do not
    /// count.
    pub fn has_znodes_up_to(&self, zxid: Zxid) -> bool {
        self.creates().any(|created| created <= zxid)
    }

    /// The last write before that one that has created a znode which is still there.
    pub fn last_create_before(&self, zxid: Zxid) -> Option<Zxid> {
        self.creates().filter(|created| *created < zxid).max()
    }

    /// The last write that a znode names, or that a client has made to the key-value store.
    pub fn newest_write(&self) -> Zxid {
        let newest = self
            .stats()
            .map(|stat| stat.czxid.max(stat.mzxid).max(stat.pzxid));
        newest
            .chain(self.kv().map(Store::written_at))
            .max()
            .unwrap_or(Zxid::ZERO)
    }

    /// The writes that have created the znodes.
    fn creates(&self) -> impl Iterator<Item = Zxid> {
        let created = self.stats().map(|stat| stat.czxid);
        created.filter(|created| *created > Zxid::ZERO)
    }

    /// The stats of all znodes that clients write: `/zookeeper/config` is the server's.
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

    /// How often a soft quota was found exceeded since this state was made or loaded. Replicas may
    /// differ in it.
    pub fn soft_quota_exceeded_count(&self) -> u64 {
        self.tree.quotas().soft_exceeded
    }

    /// An immutable view of the state as it is now. It costs a reference count per page, and the
    /// state may change while it is in use.
    pub fn view(&self) -> StateView {
        StateView::new(self)
    }
}

/// A handful at most: computed anew each time.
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
