//! Bookkeeping for the operator simulation: the applied entries as a tree of histories, the acknowledged
//! writes, the disks that hold them, and which of them may be lost.
//!
//! The servers of an ensemble apply one history. When two servers apply different entries after the same
//! one, the tree forks, and the client writes on each branch are checked. Bootstrapping again or restarting
//! from a copy also creates a fork. A fork is a violation only if clients with the same connect string had
//! writes acknowledged on both branches during overlapping periods.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_checker::history::Outcome;
use quorate_protocol::Zxid;
use quorate_server::replica::Witness;
use quorate_state::{Action, Command, Configuration, State, Write};
use tokio::sync::Notify;

use crate::etcd::Ledger;
use crate::trace::Trace;

/// Identifies a disk. A replacement disk gets a new ID.
pub type DiskId = usize;

/// The root of the tree, which precedes every entry.
const NOTHING: usize = 0;

/// A log entry, linked to its predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    before: usize,
    zxid: i64,
    term: u64,
    /// The fingerprint of the command.
    fingerprint: u64,
    /// For the first entry of a history, the digest of the resulting state; otherwise 0. Histories that
    /// begin at the same moment may have the same first entry but different members.
    beginning: u64,
}

impl Entry {
    /// Whether the entries are equal, ignoring their predecessors.
    fn is_the_same(self, other: Self) -> bool {
        let parts = |it: Self| (it.zxid, it.term, it.fingerprint);
        parts(self) == parts(other)
    }
}

quorate_checker::listed! {
    /// A kind of write. Each is sent at most once for a path, in this order.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Change {
        Create,
        SetAcl,
        Delete,
    }
}

/// A write that was acknowledged to a client.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    pub client: u32,
    /// The site whose connect string the client used.
    pub site: usize,
    pub change: Change,
    pub path: String,
    /// The server that acknowledged the write.
    pub server: u64,
    pub at_ms: u64,
}

impl Acknowledged {
    /// Whether `state` shows the effect of the write.
    pub fn is_in(&self, state: &State) -> bool {
        let stat = state.stat(&self.path);
        match self.change {
            Change::Create => stat.is_some(),
            Change::SetAcl => stat.is_some_and(|stat| stat.aversion > 0),
            Change::Delete => stat.is_none(),
        }
    }
}

#[derive(Default)]
struct Inner {
    /// Disks of trial copies. No client renews leases there, so their entries are not passed to the ledger.
    trials: Vec<DiskId>,
    entries: Vec<Entry>,
    known: BTreeMap<Entry, usize>,
    /// Entries by zxid and digest of the resulting state.
    by_digest: BTreeMap<(i64, u64), usize>,
    /// The digest of the state after each entry.
    digests: Vec<u64>,
    /// The entry of each write, by path.
    written: BTreeMap<String, BTreeMap<Change, usize>>,
    /// Paths with a delete that has succeeded, or whose outcome is unknown: `recover` may apply it from the log.
    doomed: BTreeSet<String>,
    /// The entry that a restore or a recovery continues from, until its ensemble has applied an entry.
    continued: Option<usize>,
    /// Disks whose servers have applied a joint configuration.
    joint: BTreeSet<DiskId>,
    /// When the newest membership entry was first applied.
    reconfigured_ms: u64,
    /// The contents of each disk: the last entry that its server has applied.
    held: BTreeMap<DiskId, usize>,
    acknowledged: Vec<Acknowledged>,
    /// Entries that the operator has knowingly destroyed or abandoned.
    given_up: BTreeSet<usize>,
    applied: u64,
}

/// The record of applied entries and acknowledged writes. Clones share their state.
#[derive(Clone)]
pub struct Books {
    pub ledger: Ledger,
    inner: Arc<Mutex<Inner>>,
    /// Notified when a joint configuration is applied.
    on_joint: Arc<Notify>,
    trace: Trace,
}

impl Books {
    pub fn new(trace: Trace) -> Self {
        let inner = Inner {
            entries: vec![Entry {
                before: NOTHING,
                zxid: 0,
                term: 0,
                fingerprint: 0,
                beginning: 0,
            }],
            digests: vec![0],
            ..Inner::default()
        };
        Self {
            ledger: Ledger::new(trace.clone()),
            inner: Arc::new(Mutex::new(inner)),
            on_joint: Arc::default(),
            trace,
        }
    }

    /// Returns a witness that records the entries that a server applies, from its disk and afterwards.
    pub fn witness(&self, server: u64, disk: DiskId) -> Arc<dyn Witness> {
        Arc::new(OnDisk {
            server,
            disk,
            at: Mutex::new(None),
            is_sent: AtomicBool::new(false),
            books: self.clone(),
        })
    }

    /// Records an acknowledged write.
    pub fn acknowledge(&self, write: Acknowledged) {
        self.inner.lock().acknowledged.push(write);
    }

    /// A client has sent a delete, whose outcome is unknown until [`Books::settle_delete`].
    pub fn expect_delete(&self, path: &str) {
        self.inner.lock().doomed.insert(path.to_owned());
    }

    /// Records a delete's outcome. If it was not applied, the earlier writes to the znode must be visible
    /// again.
    pub fn settle_delete(&self, path: &str, outcome: &Outcome) {
        if matches!(outcome, Outcome::Refused { .. } | Outcome::NotSent) {
            self.inner.lock().doomed.remove(path);
        }
    }

    /// The next ensemble continues from this disk, even if a server that was empty applies its first entry.
    pub fn expect_successor(&self, disk: DiskId) {
        let mut inner = self.inner.lock();
        inner.continued = Some(inner.held(disk));
    }

    /// Records that disk `to` now holds the copied contents `from`.
    pub fn copy(&self, from: Held, to: DiskId) {
        self.inner.lock().held.insert(to, from.0);
    }

    /// The history on a disk was abandoned before any client wrote. What its server applies next does not continue it.
    pub fn abandon(&self, disk: DiskId) {
        self.inner.lock().held.remove(&disk);
    }

    /// Marks a disk as part of a trial ensemble, which the main clients do not use.
    pub fn try_out(&self, disk: DiskId) {
        self.inner.lock().trials.push(disk);
    }

    /// Returns true if a replica had this state at its zxid.
    pub fn has_seen(&self, state: &State) -> bool {
        self.inner
            .lock()
            .by_digest
            .contains_key(&(state.last_zxid().0, state.digest()))
    }

    pub fn is_trial(&self, disk: DiskId) -> bool {
        self.inner.lock().trials.contains(&disk)
    }

    /// The disks whose servers have applied a joint configuration since the last call.
    pub fn take_joint(&self) -> BTreeSet<DiskId> {
        std::mem::take(&mut self.inner.lock().joint)
    }

    /// Resolves when a server next applies a joint configuration.
    pub async fn joint_applied(&self) {
        self.on_joint.notified().await;
    }

    pub fn now_ms(&self) -> u64 {
        self.trace.now_us() / 1000
    }

    /// When the membership was last written to the log.
    pub fn reconfigured_ms(&self) -> u64 {
        self.inner.lock().reconfigured_ms
    }

    /// The contents of a disk.
    pub fn held(&self, disk: DiskId) -> Held {
        Held(self.inner.lock().held(disk))
    }

    /// Records that the disks `lost`, out of an ensemble's disks `all`, are about to be destroyed. Writes
    /// that a majority then no longer holds may be lost.
    pub fn destroy(&self, all: &[DiskId], lost: &[DiskId]) {
        let mut inner = self.inner.lock();
        let left = all.iter().filter(|disk| !lost.contains(disk));
        let left: Vec<Vec<bool>> = left.map(|disk| inner.history_of(*disk)).collect();
        let holders = |entry: usize| left.iter().filter(|history| history[entry]).count();
        inner.give_up(|entry| holders(entry) < all.len() / 2 + 1);
    }

    /// Records that the operator continues from one disk. Writes that it does not hold may be lost.
    pub fn go_on_from(&self, disk: DiskId) {
        let mut inner = self.inner.lock();
        let kept = inner.history_of(disk);
        inner.give_up(|entry| !kept[entry]);
    }

    /// Acknowledged writes of clients of these sites whose effect has to be visible. That excludes earlier
    /// writes to a znode that may have been deleted.
    pub fn owed(&self, sites: &[usize]) -> Vec<Acknowledged> {
        let inner = self.inner.lock();
        let is_owed = |write: &&Acknowledged| {
            sites.contains(&write.site)
                && !inner.is_superseded(write)
                && inner
                    .entry_of(write)
                    .is_none_or(|it| !inner.given_up.contains(&it))
        };
        inner.acknowledged.iter().filter(is_owed).cloned().collect()
    }

    /// Returns true if a client may since have deleted the znode, so that the write need not be visible.
    pub fn is_superseded(&self, write: &Acknowledged) -> bool {
        self.inner.lock().is_superseded(write)
    }

    /// The clients that have had a write acknowledged since `since_ms`.
    pub fn writers_since(&self, since_ms: u64) -> BTreeSet<u32> {
        let inner = self.inner.lock();
        let latest = inner.acknowledged.iter().rev();
        latest
            .take_while(|write| write.at_ms >= since_ms)
            .map(|write| write.client)
            .collect()
    }

    /// How many writes were acknowledged, and how many entries were applied.
    pub fn counts(&self) -> (u64, u64) {
        let inner = self.inner.lock();
        (inner.acknowledged.len() as u64, inner.applied)
    }

    /// Checks the first `sites` sites for concurrent histories, and returns all violations of the run.
    pub fn judge(&self, sites: usize) -> Vec<String> {
        let inner = self.inner.lock();
        for what in (0..sites).filter_map(|site| inner.two_histories(site)) {
            self.trace.violation(what);
        }
        self.trace.violations()
    }
}

/// The contents of a disk: an entry, and all before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held(usize);

impl Held {
    pub fn is_anything(self) -> bool {
        self.0 != NOTHING
    }
}

/// The writes in a part of the tree: the first and the last to be acknowledged.
type Span = Option<(usize, usize)>;

impl Inner {
    fn held(&self, disk: DiskId) -> usize {
        self.held.get(&disk).copied().unwrap_or(NOTHING)
    }

    fn is_superseded(&self, write: &Acknowledged) -> bool {
        write.change != Change::Delete && self.doomed.contains(&write.path)
    }

    fn entry_of(&self, write: &Acknowledged) -> Option<usize> {
        self.written.get(&write.path)?.get(&write.change).copied()
    }

    /// Marks the client writes whose entries match `is_gone` as knowingly lost.
    fn give_up(&mut self, is_gone: impl Fn(usize) -> bool) {
        let written = self.written.values().flat_map(BTreeMap::values).copied();
        self.given_up
            .extend(written.filter(|entry| is_gone(*entry)));
    }

    /// For each entry, whether the disk holds it.
    fn history_of(&self, disk: DiskId) -> Vec<bool> {
        let mut history = vec![false; self.entries.len()];
        let mut at = self.held(disk);
        while at != NOTHING {
            history[at] = true;
            at = self.entries[at].before;
        }
        history
    }

    /// Returns an entry's number. A new entry is added with `digest`, the digest of the resulting state.
    fn follow(&mut self, mut entry: Entry, digest: u64) -> usize {
        if entry.before == NOTHING {
            entry.beginning = digest;
        }
        if let Some(known) = self.known.get(&entry) {
            return *known;
        }
        let number = self.entries.len();
        self.entries.push(entry);
        self.digests.push(digest);
        self.known.insert(entry, number);
        self.by_digest.entry((entry.zxid, digest)).or_insert(number);
        number
    }

    /// Finds the entry in any history, for a server whose past is unknown.
    fn find_anywhere(&self, wanted: Entry, digest: u64) -> Option<usize> {
        let mut entries = self.entries.iter();
        entries.position(|entry| {
            let is_it = wanted.is_the_same(*entry);
            is_it && (entry.before != NOTHING || entry.beginning == digest)
        })
    }

    /// The same entry in a history that continues from `before`. A founder that comes late starts from a peer's snapshot.
    fn find_after(&self, before: usize, wanted: Entry) -> Option<usize> {
        let mut later = before + 1..self.entries.len();
        later.find(|it| wanted.is_the_same(self.entries[*it]) && self.is_before(before, *it))
    }

    /// The entry that a new one with this zxid follows, in a history that continues from `before`. The snapshot that a
    /// server starts from is not observed, and that server can be the first to apply the next entry.
    fn predecessor(&self, before: usize, zxid: i64) -> usize {
        let mut later = before..self.entries.len();
        let found =
            later.rfind(|it| self.entries[*it].zxid + 1 == zxid && self.is_before(before, *it));
        found.unwrap_or(before)
    }

    /// Whether the history of `left` has an acknowledged write that the history of `now` lacks and the
    /// operator has not given up.
    fn leaves_anything(&self, left: usize, now: usize) -> bool {
        let mut told = self.acknowledged.iter();
        told.any(|write| {
            self.entry_of(write).is_some_and(|it| {
                !self.given_up.contains(&it) && self.is_before(it, left) && !self.is_before(it, now)
            })
        })
    }

    /// Searches the history that ends at `last` for `wanted`. If it is absent, the error holds the newest
    /// older entry.
    fn find(&self, last: usize, wanted: Entry) -> Result<usize, usize> {
        let mut at = last;
        while at != NOTHING {
            let entry = self.entries[at];
            if wanted.is_the_same(entry) {
                return Ok(at);
            }
            if entry.zxid < wanted.zxid {
                break;
            }
            at = entry.before;
        }
        Err(at)
    }

    /// Whether `older` is `newer`, or before it in the same history.
    fn is_before(&self, older: usize, newer: usize) -> bool {
        let mut at = newer;
        // Entries have higher numbers than those before them.
        while at > older {
            at = self.entries[at].before;
        }
        at == older
    }

    /// Describes the overlap if clients of `site` were served from two histories concurrently.
    fn two_histories(&self, site: usize) -> Option<String> {
        let join = |one: Span, other: Span| match (one, other) {
            (Some(one), Some(other)) => Some((one.0.min(other.0), one.1.max(other.1))),
            (one, other) => one.or(other),
        };
        let mut spans: Vec<Span> = vec![None; self.entries.len()];
        // In the order of their acknowledgement.
        for (number, write) in self.acknowledged.iter().enumerate() {
            if write.site == site
                && let Some(entry) = self.entry_of(write)
            {
                spans[entry] = join(spans[entry], Some((number, number)));
            }
        }
        // The spans of the branches after each entry. The reverse order completes an entry's branches
        // before the entry is visited.
        let mut branches: Vec<Vec<(usize, usize)>> = vec![Vec::new(); self.entries.len()];
        for at in (1..self.entries.len()).rev() {
            let all = branches[at]
                .iter()
                .fold(spans[at], |all, it| join(all, Some(*it)));
            if let Some(all) = all {
                branches[self.entries[at].before].push(all);
            }
        }
        for (at, branches) in branches.iter().enumerate() {
            for (number, one) in branches.iter().enumerate() {
                let mut others = branches[..number].iter();
                let Some(other) = others.find(|it| it.0 < one.1 && one.0 < it.1) else {
                    continue;
                };
                let told = |write: usize| {
                    let Acknowledged {
                        path,
                        server,
                        at_ms,
                        ..
                    } = &self.acknowledged[write];
                    format!("{path} by server {server} at {at_ms} ms")
                };
                return Some(format!(
                    "two histories for one connect string, apart since zxid {}: {} to {}, and {} to {}",
                    self.entries[at].zxid,
                    told(one.0),
                    told(one.1),
                    told(other.0),
                    told(other.1)
                ));
            }
        }
        None
    }
}

/// Observes the entries that one server process applies.
struct OnDisk {
    server: u64,
    disk: DiskId,
    /// The last applied entry, if any.
    at: Mutex<Option<usize>>,
    /// The state came from a peer's snapshot at an entry that was never observed, so the next entry
    /// identifies the history.
    is_sent: AtomicBool,
    books: Books,
}

impl fmt::Debug for OnDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OnDisk({}, {})", self.server, self.disk)
    }
}

impl OnDisk {
    /// Records that the server has reached entry `now`.
    fn reach(&self, inner: &mut Inner, now: usize) {
        *self.at.lock() = Some(now);
        let before = inner.held(self.disk);
        if inner.is_before(now, before) {
            // The server is replaying its log after a restart.
            return;
        }
        // A server may switch histories if no acknowledged write is lost, as in a new, unused ensemble.
        if !inner.is_before(before, now) && inner.leaves_anything(before, now) {
            let (had, has) = (inner.entries[before].zxid, inner.entries[now].zxid);
            self.books.trace.violation(format!(
                "server {} had applied {had} of one history, and goes on with {has} of another",
                self.server
            ));
        }
        inner.held.insert(self.disk, now);
    }
}

impl Witness for OnDisk {
    fn on_apply(
        &self,
        zxid: Zxid,
        term: u64,
        command: Option<Command>,
        configuration: Option<&Configuration>,
        after: &State,
    ) {
        let mut inner = self.books.inner.lock();
        inner.applied += 1;
        let wanted = Entry {
            before: NOTHING,
            zxid: zxid.0,
            term,
            fingerprint: crate::witness::fingerprint(command.as_ref(), configuration),
            beginning: 0,
        };
        let digest = after.digest();
        let held = inner.held(self.disk);
        let is_sent = self.is_sent.swap(false, Relaxed);
        // A server may replay its log up to the known commit index and then create a new ensemble from the
        // whole log. The next entry then follows the disk's contents, not the last replayed entry.
        let last = self.at.lock().filter(|it| {
            let before = inner.entries[*it].zxid;
            before + 1 == zxid.0
        });
        let known = match last {
            Some(before) => Err(before),
            None if held == NOTHING || is_sent => {
                let before = inner.continued.unwrap_or(NOTHING);
                inner.find_anywhere(wanted, digest).ok_or(before)
            }
            None => inner
                .find(held, wanted)
                .or_else(|before| inner.find_after(before, wanted).ok_or(before)),
        };
        let known = known.map_err(|before| inner.predecessor(before, zxid.0));
        let count = inner.entries.len();
        let now = known.unwrap_or_else(|before| inner.follow(Entry { before, ..wanted }, digest));
        if inner.digests[now] != digest {
            self.books.trace.violation(format!(
                "server {} has another state after entry {} than the first to apply it",
                self.server, zxid.0
            ));
        }
        let before = inner.entries[now].before;
        if now == count && inner.entries[before].zxid + 1 != zxid.0 {
            inner.continued = None;
        }
        let before = (inner.entries[before].zxid + 1 == zxid.0).then_some(before);
        let number = |entry: usize| i64::try_from(entry).unwrap_or(i64::MAX);
        let ledger = &self.books.ledger;
        if !inner.trials.contains(&self.disk) {
            ledger.on_apply(before.map(number), number(now), after);
        }
        if let Some((change, path)) = written(command.as_ref()) {
            let changes = inner.written.entry(path).or_default();
            changes.entry(change).or_insert(now);
        }
        let is_new = now == count;
        // A joint configuration carries neither. Nor does a leader's blank entry, which begins a term.
        let is_joint = command.is_none()
            && configuration.is_none()
            && before.is_some_and(|before| inner.entries[before].term == term);
        if is_new && (is_joint || configuration.is_some()) {
            inner.reconfigured_ms = self.books.now_ms();
        }
        if is_joint {
            inner.joint.insert(self.disk);
            self.books.on_joint.notify_waiters();
        }
        self.reach(&mut inner, now);
    }

    fn on_replace(&self, state: &State) {
        let mut inner = self.books.inner.lock();
        let digest = (state.last_zxid().0, state.digest());
        if let Some(now) = inner.by_digest.get(&digest).copied() {
            self.reach(&mut inner, now);
        } else {
            *self.at.lock() = None;
            self.is_sent.store(true, Relaxed);
        }
    }
}

/// The write in a command, and its path.
fn written(command: Option<&Command>) -> Option<(Change, String)> {
    let Action::Write { write, .. } = &command?.action else {
        return None;
    };
    match write {
        Write::Create(it) | Write::Create2(it) => Some((Change::Create, it.path.clone())),
        Write::SetAcl(it) => Some((Change::SetAcl, it.path.clone())),
        Write::Delete(it) => Some((Change::Delete, it.path.clone())),
        _ => None,
    }
}
