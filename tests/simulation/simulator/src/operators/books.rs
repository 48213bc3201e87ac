//! The entries that servers have applied, as a tree of histories, and what clients were told: who accepted what
//! in which history, which disks hold it, and whether it may be gone.
//!
//! Servers that belong together apply one history. Where two of them apply different entries after the
//! same one, the tree has a fork, and it is judged what clients wrote on either side of it. An ensemble
//! that was founded anew, or begun again from a copy, is such a fork as well: what makes it a mistake is
//! that clients with one connect string were told of success on both sides at the same time.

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

/// A disk: a new one has a new number.
pub type DiskId = usize;

/// Before everything.
const NOTHING: usize = 0;

/// One entry of a log, after the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    before: usize,
    zxid: i64,
    term: u64,
    /// Of the command.
    fingerprint: u64,
    /// Of the first entry of a history, the digest of the state after it: those that begin at the same
    /// moment may have the same entry there, and other members. 0 for all others.
    beginning: u64,
}

impl Entry {
    /// Whether it is the same entry, whatever came before.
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

/// A write of which a client was told that it is done.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    pub client: u32,
    /// Whose connect string the client had.
    pub site: usize,
    pub change: Change,
    pub path: String,
    /// On which server.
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
    /// Disks of a copy that is tried out. No client renews a lease there, so the ledger is not told of them.
    trials: Vec<DiskId>,
    entries: Vec<Entry>,
    known: BTreeMap<Entry, usize>,
    /// By zxid and digest of the state after it.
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
    /// Entries that the operator has destroyed, or left behind, knowingly.
    given_up: BTreeSet<usize>,
    applied: u64,
}

/// Clones are the same books.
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

    /// Looks on as a program applies what is on a disk, and what follows.
    pub fn witness(&self, server: u64, disk: DiskId) -> Arc<dyn Witness> {
        Arc::new(OnDisk {
            server,
            disk,
            at: Mutex::new(None),
            is_sent: AtomicBool::new(false),
            books: self.clone(),
        })
    }

    /// A client was told that its write is done.
    pub fn acknowledge(&self, write: Acknowledged) {
        self.inner.lock().acknowledged.push(write);
    }

    /// A client has sent a delete, whose outcome is unknown until [`Books::settle_delete`].
    pub fn expect_delete(&self, path: &str) {
        self.inner.lock().doomed.insert(path.to_owned());
    }

    /// The delete has its outcome. If it was not applied, the earlier writes to the znode are owed again.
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

    /// A disk now holds what another one does, or held when it was copied.
    pub fn copy(&self, from: Held, to: DiskId) {
        self.inner.lock().held.insert(to, from.0);
    }

    /// The history on a disk was abandoned before any client wrote. What its server applies next does not continue it.
    pub fn abandon(&self, disk: DiskId) {
        self.inner.lock().held.remove(&disk);
    }

    /// A disk is of an ensemble that has no clients.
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

    /// Of the disks of an ensemble some are about to be lost. What a majority no longer holds then may
    /// be gone.
    pub fn destroy(&self, all: &[DiskId], lost: &[DiskId]) {
        let mut inner = self.inner.lock();
        let left = all.iter().filter(|disk| !lost.contains(disk));
        let left: Vec<Vec<bool>> = left.map(|disk| inner.history_of(*disk)).collect();
        let holders = |entry: usize| left.iter().filter(|history| history[entry]).count();
        inner.give_up(|entry| holders(entry) < all.len() / 2 + 1);
    }

    /// The operator goes on with what one disk holds, and with nothing else.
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

    /// Clients that were told of a success since.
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

    /// Judges the sites that clients had connect strings of, and returns all violations.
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

    /// Knowingly loses what clients have written, of these entries.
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

    /// An entry's number, known or not, with the digest of the state after it when it was seen first.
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

    /// The same entry in whatever history, for a server whose past is not known.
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

    /// Whether a client was told of anything that is in the history of `left` and not in that of `now`, and
    /// that the operator has not given up.
    fn leaves_anything(&self, left: usize, now: usize) -> bool {
        let mut told = self.acknowledged.iter();
        told.any(|write| {
            self.entry_of(write).is_some_and(|it| {
                !self.given_up.contains(&it) && self.is_before(it, left) && !self.is_before(it, now)
            })
        })
    }

    /// Of the history that ends with `last`: the entry itself, if it is in there, or the last one
    /// that is older.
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

    /// Whether clients with one connect string were served from two histories at a time, and how.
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
        // What follows each entry, by branches: an entry's branches are complete when it is reached.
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

/// Looks on as one program applies entries.
struct OnDisk {
    server: u64,
    disk: DiskId,
    /// The last one; `None` before the first.
    at: Mutex<Option<usize>>,
    /// Its state was sent by another server, and stands at an entry that nobody has seen applied: the next
    /// one tells whose history it is.
    is_sent: AtomicBool,
    books: Books,
}

impl fmt::Debug for OnDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OnDisk({}, {})", self.server, self.disk)
    }
}

impl OnDisk {
    /// Notes where the program has come to.
    fn reach(&self, inner: &mut Inner, now: usize) {
        *self.at.lock() = Some(now);
        let before = inner.held(self.disk);
        if inner.is_before(now, before) {
            // Again, after a start.
            return;
        }
        // A new ensemble that nobody has used gives way to another.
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
        // A program may read its log up to what it knows to be committed, and then make a new ensemble of all
        // that is there: the next entry follows what the disk holds, not what was read last.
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
