//! The index of all locks and their contenders, which turns changes of holders into tenures.
//!
//! The index has one entry for each ephemeral znode or key that is a contender, and an entry is several times as large as
//! a small znode. Nothing depends on the index but reports, so it is dropped when it exceeds its capacity. A partial index
//! would name the wrong holders. [`Locks::resume`] rebuilds it when the contenders fit again.
//!
//! A server that starts or installs a snapshot has capacity only for a small index, until free memory has been measured.

pub(super) mod contention;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};
use quorate_protocol::SessionId;
use quorate_state::State;

use self::contention::Directories;
use super::history::{Cause, History, NOT_RENEWED, Tenure, merged};
use super::keys::ETCD_PREFIX;
use super::layout::{self, Contender, Lock, REQUESTS, Record, Standing};
use super::names::{self, Access, Family, Kind};
use super::observe::{Actor, Fact, Step, shortened};
use super::query::{HistoryQuery, Readers};
use crate::system::pause::Pause;

/// Holders are looked for among this many contenders at the head of a queue.
const HEAD_MAX: usize = 1_000;

/// All locks and elections of a replica, with the history of their holders.
#[derive(Debug)]
pub struct Locks {
    tracker: Mutex<Tracker>,
    pause: Arc<Pause>,
    /// The most contenders in the index.
    capacity: AtomicUsize,
    /// Whether the index was dropped. It changes under the tracker's lock, and becomes false only under the state's too.
    is_suspended: AtomicBool,
}

impl Default for Locks {
    fn default() -> Self {
        Self {
            tracker: Mutex::default(),
            pause: Arc::default(),
            capacity: usize::MAX.into(),
            is_suspended: AtomicBool::new(false),
        }
    }
}

/// A contender's place in its queue. The path breaks ties.
type Position = ((bool, i32, i64), Arc<str>);

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    locks: BTreeMap<Arc<str>, Queue>,
    by_path: BTreeMap<Arc<str>, (Arc<str>, Position)>,
    history: History,
    /// Saved tenures that had not ended. Only the index can tell whether they still last, so they wait while it is dropped.
    unresolved: Vec<Tenure>,
    directories: Directories,
    /// The locks for which [`Lock::has_conflict`] is true.
    conflicts: BTreeSet<Arc<str>>,
    /// The administrators who are ending sessions through this server.
    administrators: BTreeMap<SessionId, String>,
    /// How many routine changes and how many others there have been.
    changes: [u64; 2],
}

/// Most queues have one contender, and a map allocates for eleven values, so large values are boxed.
#[derive(Debug, Default)]
struct Queue {
    record: Option<Box<Record>>,
    pivot: u32,
    contenders: BTreeMap<Position, Box<Tracked>>,
}

#[derive(Debug)]
struct Tracked {
    contender: Contender,
    address: Option<String>,
    readers: Readers,
    /// When it joined the queue; `None` if that was before the index was built.
    queued_ms: Option<i64>,
    /// The type of the lock, from the moment at which this contender holds it.
    holds: Option<Kind>,
    /// The reason in the last request to step down, and its sender.
    request: Option<(String, Option<String>)>,
}

impl Locks {
    /// Creates an empty index for `capacity` contenders, with contention statistics for at most `directories_max` directories.
    pub(crate) fn new(capacity: usize, directories_max: usize) -> Self {
        let mut locks = Self {
            capacity: capacity.into(),
            ..Self::default()
        };
        locks.tracker.get_mut().directories.max = directories_max;
        locks
    }

    /// Names the pauses in which the index may be locked for long.
    pub(crate) fn with_pause(self, pause: Arc<Pause>) -> Self {
        Self { pause, ..self }
    }

    pub(crate) fn capacity(&self) -> usize {
        self.capacity.load(Relaxed)
    }

    /// An index that is larger is dropped at its next change.
    pub(crate) fn set_capacity(&self, contenders: usize) {
        self.capacity.store(contenders, Relaxed);
    }

    /// Returns true while there are too many contenders to index. No lock is listed then, and no tenure or
    /// contention is recorded.
    pub fn is_suspended(&self) -> bool {
        self.is_suspended.load(Relaxed)
    }

    /// Makes the index that of `state`, which must not change meanwhile.
    pub(crate) fn rebuild(&self, state: &State) {
        self.apply(self.tracker(), [Step::of_state(state, self.capacity())]);
    }

    /// Rebuilds a dropped index if the contenders fill at most half of its capacity: while it is built, they take memory
    /// twice. `state` must not change meanwhile.
    pub(crate) fn resume(&self, state: &State) {
        let step = Step::of_state(state, self.capacity() / 2);
        if !step.is_too_large {
            self.apply(self.tracker(), [step]);
        }
    }

    /// Drops the index to release its memory.
    pub(crate) fn suspend(&self) {
        self.apply(self.tracker(), [Step::too_large()]);
    }

    pub(crate) fn contender_count(&self) -> usize {
        self.tracker().by_path.len()
    }

    pub(crate) fn apply(
        &self,
        mut tracker: MutexGuard<'_, Tracker>,
        steps: impl IntoIterator<Item = Step>,
    ) {
        for step in steps {
            let (was_suspended, is_too_large) = (self.is_suspended(), step.is_too_large);
            if was_suspended && !step.is_complete {
                continue;
            }
            if !is_too_large {
                tracker.apply(step);
            }
            let is_suspended = is_too_large || tracker.by_path.len() > self.capacity();
            self.is_suspended.store(is_suspended, Relaxed);
            if is_suspended && !was_suspended {
                tracker.locks.clear();
                tracker.by_path.clear();
                tracker.conflicts.clear();
                tracker.directories.tracked.clear();
            } else if was_suspended && !is_suspended {
                for tenure in std::mem::take(&mut tracker.unresolved) {
                    tracker.restore(tenure);
                }
            }
        }
    }

    /// Locks the index. The state must not be locked afterwards.
    pub(crate) fn tracker(&self) -> MutexGuard<'_, Tracker> {
        self.pause.lock(
            |limit| self.tracker.try_lock_for(limit),
            || self.tracker.lock(),
        )
    }

    /// Lists the locks that have contenders, with the number of these, ordered by path.
    pub fn paths(&self) -> Vec<(Arc<str>, usize)> {
        let count = |(path, queue): (&Arc<str>, &Queue)| (Arc::clone(path), queue.contenders.len());
        self.tracker().locks.iter().map(count).collect()
    }

    /// Returns true if the lock at `path` has contenders.
    pub fn contains(&self, path: &str) -> bool {
        self.tracker().locks.contains_key(path)
    }

    /// Returns the lock at `path`, if it has contenders. ACLs are not checked.
    pub fn get(&self, path: &str) -> Option<Lock> {
        let tracker = self.tracker();
        let queue = tracker.locks.get(path)?;
        let contenders = queue.contenders.values().map(|it| it.contender.clone());
        let (record, contenders) = (queue.record.as_deref().cloned(), contenders.collect());
        drop(tracker);
        Some(Lock::new(path, record, contenders))
    }

    /// Returns this server's newest tenures that `query` selects, including current ones.
    pub(crate) fn history(&self, query: &HistoryQuery) -> Vec<Tenure> {
        let tenures = self.tenures(|lock| query.covers(lock)).into_iter();
        merged(
            tenures
                .filter(|it| query.overlaps(it))
                .map(Arc::unwrap_or_clone),
        )
    }

    /// Like [`Locks::history`], without the locks below the query's path.
    pub(super) fn history_of_lock(&self, query: &HistoryQuery) -> Vec<Tenure> {
        let (tracker, lock) = (self.tracker(), query.path.as_str());
        let past = tracker
            .history
            .of_lock(lock)
            .iter()
            .filter(|it| query.overlaps(it));
        let queue = tracker.locks.get(lock).into_iter();
        let head = queue.flat_map(|queue| queue.contenders.values().take(HEAD_MAX));
        let current = head.filter(|it| query.has_begun_by(it.contender.since_ms));
        let current = current.filter_map(|it| it.tenure(lock));
        let tenures: Vec<_> = past.map(|it| Tenure::clone(it)).chain(current).collect();
        drop(tracker);
        merged(tenures)
    }

    /// Counts, for each lock, the terms of leaders and the failed tenures that have ended since `since_ms`.
    pub(crate) fn disruptions(&self, since_ms: i64) -> Vec<(String, usize)> {
        let history = &self.tracker().history;
        let counts = |it: &&Arc<Tenure>| {
            it.until_ms.is_some_and(|until| until >= since_ms)
                && (it.kind == Kind::Election || it.has_failed())
        };
        let count = |lock: &str| {
            (
                lock.to_owned(),
                history.of_lock(lock).iter().filter(counts).count(),
            )
        };
        let locks = history.eventful_locks(since_ms).into_iter();
        locks.map(count).filter(|(_, count)| *count > 0).collect()
    }

    /// Returns at most `limit` locks whose holders should exclude each other and do not.
    pub(crate) fn conflicts(&self, limit: usize) -> Vec<Arc<str>> {
        self.tracker()
            .conflicts
            .iter()
            .take(limit)
            .cloned()
            .collect()
    }

    /// All past tenures of the wanted locks, and the current ones of as many locks as the history can have.
    pub(super) fn tenures(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Arc<Tenure>> {
        let tracker = self.tracker();
        let locks = tracker.locks.iter().filter(|(lock, _)| is_wanted(lock));
        let current = locks.flat_map(|(lock, queue)| {
            let head = queue.contenders.values().take(HEAD_MAX);
            head.filter_map(|it| it.tenure(lock))
        });
        let mut all = tracker.history.select(&is_wanted);
        all.extend(current.take(super::history::TENURES_MAX).map(Arc::new));
        all
    }

    /// Adds saved tenures. The log may have been replayed already, or not.
    pub(super) fn restore(&self, tenures: Vec<Tenure>) {
        for tenure in tenures {
            let mut tracker = self.tracker();
            match tenure.cause.is_none() && self.is_suspended() {
                true => tracker.unresolved.push(tenure),
                false => tracker.restore(tenure),
            }
        }
    }

    /// Counts the routine changes and the others since startup.
    pub(super) fn changes(&self) -> [u64; 2] {
        self.tracker().changes
    }

    /// Attributes the end of `session` to an administrator, until the result is dropped.
    #[cfg(any(feature = "http", test))]
    pub(crate) fn attribute_end(&self, session: SessionId, name: String) -> impl Drop + use<'_> {
        struct Attribution<'a>(&'a Locks, SessionId);
        impl Drop for Attribution<'_> {
            fn drop(&mut self) {
                self.0.tracker().administrators.remove(&self.1);
            }
        }
        self.tracker().administrators.insert(session, name);
        Attribution(self, session)
    }
}

impl Tracker {
    fn apply(&mut self, mut step: Step) {
        let facts = std::mem::take(&mut step.facts);
        let mut touched = BTreeSet::new();
        if step.is_complete {
            let present = facts.iter().filter_map(|fact| match fact {
                Fact::Present { contender, .. } => Some(&*contender.path),
                _ => None,
            });
            let present: BTreeSet<&str> = present.collect();
            let gone = self.by_path.keys().filter(|it| !present.contains(&***it));
            for path in gone.cloned().collect::<Vec<_>>() {
                touched.extend(self.depart(&path, &step, None));
            }
        }
        // A release deletes the holder's znode and then writes the reason into the record.
        let (mut gone, mut present) = (BTreeSet::new(), Vec::new());
        for fact in facts {
            match fact {
                Fact::Present {
                    lock,
                    contender,
                    readers,
                } => {
                    gone.remove(&*contender.path);
                    present.push(self.arrive(&lock, contender, readers, &step));
                }
                Fact::Gone(path) => drop(gone.insert(path)),
                Fact::CompanionGone(path) => touched.extend(self.lose_companion(&path)),
                Fact::Restricted(path, readers, life) => {
                    self.changes[1] += u64::from(self.history.restrict(&path, &readers, &life));
                    self.restrict(&path, readers);
                }
                Fact::Record(lock, record) => {
                    if let Some(queue) = self.locks.get_mut(&lock) {
                        queue.set_record(record, &step.actor);
                        touched.insert(lock);
                    }
                }
            }
        }
        touched.extend(present);
        for path in gone {
            touched.extend(self.depart(&path, &step, None));
        }
        for lock in touched {
            self.promote(&lock, step.time_ms);
            if step.is_complete
                && let Some(queue) = self.locks.get(&lock)
            {
                self.directories.track(&lock, queue, &step);
            }
        }
    }

    fn restore(&mut self, mut tenure: Tenure) {
        match self.find(&tenure.znode) {
            Some(it) if tenure.cause.is_none() && it.contender.created == tenure.created => {
                it.contender.since_ms = it.contender.since_ms.max(tenure.since_ms);
                it.address = it.address.take().or(tenure.address);
            }
            _ => {
                tenure.cause.get_or_insert(Cause::Unknown);
                self.history.add(tenure);
            }
        }
    }

    fn find(&mut self, path: &str) -> Option<&mut Tracked> {
        let (lock, position) = self.by_path.get(path)?;
        Some(self.locks.get_mut(lock)?.contenders.get_mut(position)?)
    }

    /// Notes that kazoo no longer sees the contender whose companion was at `path`, and returns its lock.
    fn lose_companion(&mut self, path: &str) -> Option<Arc<str>> {
        let (shared, number) = names::companion(path)?;
        let from = (Bound::Included(shared), Bound::Unbounded);
        let (contender, (lock, position)) = self.by_path.range::<str, _>(from).next()?;
        let tracked = self.locks.get_mut(lock)?.contenders.get_mut(position)?;
        // After a transfer, the contender with this mark has other znodes.
        let distance = number.wrapping_sub(tracked.contender.number?);
        (contender.starts_with(shared) && distance <= 1).then(|| {
            tracked.contender.style.has_companion = false;
            Arc::clone(lock)
        })
    }

    /// Hides the tenures of the contender at `path`, or of all contenders of the lock there, from all but `readers`.
    fn restrict(&mut self, path: &str, readers: Readers) {
        let queue = self.locks.get_mut(path).into_iter();
        for tracked in queue.flat_map(|queue| queue.contenders.values_mut()) {
            tracked.readers.clone_from(&readers);
        }
        if let Some(tracked) = self.find(path) {
            tracked.readers = readers;
        }
    }

    /// Clients that queued for a Curator semaphore before it had any permit looked like the contenders of a mutex.
    fn adopt_gates(&mut self, semaphore: &str) {
        let gates = format!("{}/locks", semaphore.trim_end_matches('/'));
        let Some(queue) = self.locks.remove(&*gates) else {
            return;
        };
        self.conflicts.remove(&*gates);
        for mut tracked in queue.contenders.into_values() {
            let style = &mut tracked.contender.style;
            let is_gate = style.family == Family::Mutex;
            if is_gate {
                (style.access, style.kind, tracked.holds) = (Access::Gate, Kind::Semaphore, None);
            }
            self.insert(if is_gate { semaphore } else { &gates }, tracked);
        }
    }

    /// Adds or updates a contender, and returns its lock.
    fn arrive(
        &mut self,
        lock: &str,
        contender: Contender,
        readers: Readers,
        step: &Step,
    ) -> Arc<str> {
        let known = self
            .by_path
            .get(&*contender.path)
            .map(|it| Arc::clone(&it.0));
        if let Some(known_lock) = known {
            if let Some(tracked) = self.find(&contender.path)
                && tracked.update(&contender, &step.actor)
            {
                tracked.readers = readers.or(tracked.readers.take());
                return known_lock;
            }
            self.depart(&contender.path, step, Some(&contender.identity));
            self.promote(&known_lock, step.time_ms);
        }
        if contender.style.access == Access::Permit && !self.has_permits(lock) {
            self.adopt_gates(lock);
        }
        let tracked = Tracked {
            contender,
            address: step.actor.address(),
            readers,
            queued_ms: (!step.is_complete).then_some(step.time_ms),
            holds: None,
            request: None,
        };
        let (lock, position) = self.insert(lock, Box::new(tracked));
        if let Some(queue) = self.locks.get_mut(&lock) {
            self.directories.on_arrival(&lock, queue, &position, step);
        }
        lock
    }

    fn has_permits(&self, lock: &str) -> bool {
        let first = self
            .locks
            .get(lock)
            .and_then(|it| it.contenders.values().next());
        first.is_some_and(|it| it.contender.style.access == Access::Permit)
    }

    fn insert(&mut self, lock: &str, tracked: Box<Tracked>) -> (Arc<str>, Position) {
        let contender = &tracked.contender;
        let lock = match self.locks.get_key_value(lock) {
            Some((lock, _)) => Arc::clone(lock),
            None => lock.into(),
        };
        let queue = self
            .locks
            .entry(Arc::clone(&lock))
            .or_insert_with(|| Queue {
                pivot: contender.number.unwrap_or(0),
                ..Queue::default()
            });
        let path: Arc<str> = contender.path.as_str().into();
        let position = (contender.position(queue.pivot), Arc::clone(&path));
        queue.contenders.insert(position.clone(), tracked);
        self.by_path
            .insert(path, (Arc::clone(&lock), position.clone()));
        (lock, position)
    }

    /// Removes a contender, and returns its lock. `successor` has replaced it at the same path.
    fn depart(&mut self, path: &str, step: &Step, successor: Option<&str>) -> Option<Arc<str>> {
        let (lock, position) = self.by_path.remove(path)?;
        let queue = self.locks.get_mut(&lock)?;
        let tracked = queue.contenders.remove(&position)?;
        self.directories
            .on_departure(&lock, queue, (&position, &tracked), step);
        let Some(mut tenure) = tracked.tenure(&lock) else {
            return Some(lock);
        };
        tenure.until_ms = (!step.is_complete).then_some(step.time_ms);
        let (cause, by) = match &step.actor {
            Actor::Client { session, .. } if session.get() == tracked.contender.session => {
                tracked.explain_release(queue.record.as_deref(), &mut tenure)
            }
            Actor::Client { reason, .. } => {
                let asked = tracked.request.as_ref().map(|(reason, _)| reason.as_str());
                let reason = reason.as_deref().or(asked);
                tenure.reason = reason.filter(|it| !it.is_empty()).map(str::to_owned);
                (Cause::Deleted, step.actor.name())
            }
            Actor::SessionClose => match tracked.cause_in(queue.record.as_deref()) {
                Some("killed") => (Cause::Killed, None),
                _ => (Cause::SessionClosed, None),
            },
            Actor::SessionExpiry { last_heard_ms, .. } => {
                tenure.last_heard_ms = *last_heard_ms;
                (Cause::SessionExpired, None)
            }
            Actor::Administrator(session) => (
                Cause::SessionEnded,
                self.administrators.get(session).cloned(),
            ),
            Actor::EtcdClient(_) if successor.is_some() => {
                (Cause::TakenOver, successor.map(str::to_owned))
            }
            // A key has no owner, so a holder's delete looks like any other.
            Actor::EtcdClient(_) => (Cause::Released, step.actor.name()),
            Actor::LeaseRevocation(_) => (Cause::LeaseRevoked, step.actor.name()),
            Actor::LeaseExpiry => (Cause::LeaseExpired, None),
            Actor::Server => (Cause::Unknown, None),
        };
        (tenure.cause, tenure.by) = (Some(cause), by);
        let is_routine = self.history.add(tenure);
        self.changes[usize::from(!is_routine)] += 1;
        Some(lock)
    }

    /// Begins the tenures of a lock's new holders, or forgets the lock if it has no contenders.
    fn promote(&mut self, lock: &str, time_ms: i64) {
        self.conflicts.remove(lock);
        let Some(queue) = self.locks.get_mut(lock) else {
            return;
        };
        if queue.contenders.is_empty() {
            self.locks.remove(lock);
            return;
        }
        let record = queue.record.as_deref();
        let head = queue.contenders.values().take(HEAD_MAX);
        let head: Vec<&Contender> = head.map(|it| &it.contender).collect();
        let kind = layout::kind_of(record, head.iter().copied());
        let standings = layout::standings(&head, record);
        let holders = head
            .iter()
            .zip(&standings)
            .filter(|(_, it)| **it == Standing::Holds);
        if layout::are_in_conflict(holders.map(|(holder, _)| *holder)) {
            self.conflicts.insert(lock.into());
        }
        for (tracked, standing) in queue.contenders.values_mut().zip(standings) {
            if standing == Standing::Waits
                && record.is_some_and(|it| it.refutes(&tracked.contender))
            {
                (tracked.holds, tracked.contender.token) = (None, None);
            }
            tracked.contender.has_waited |= standing == Standing::Waits && tracked.holds.is_none();
            if standing == Standing::Holds && tracked.holds.is_none() {
                tracked.holds = Some(kind);
                tracked.contender.complete(record);
                tracked.contender.since_ms = tracked.contender.since_ms.max(time_ms);
                self.changes[usize::from(kind == Kind::Election)] += 1;
            } else if let Some(record) = record.filter(|it| it.names(&tracked.contender)) {
                // It was taken for the holder of a free lock, and has recorded a grant with another token.
                tracked.contender.token = record.token;
            }
        }
    }
}

impl Queue {
    /// Attributes a new request in the record to its sender.
    fn set_record(&mut self, record: Box<Record>, actor: &Actor) {
        let request_in = |record: &Record| record.notes()?.request.clone();
        if let Some(request) = request_in(&record)
            && self.record.as_deref().and_then(request_in).as_ref() != Some(&request)
        {
            let mut head = self.contenders.values_mut().take(HEAD_MAX);
            if let Some(leader) = head.find(|it| record.names(&it.contender)) {
                leader.note_request(&request, actor);
            }
        }
        self.record = Some(record);
    }
}

impl Tracked {
    fn tenure(&self, lock: &str) -> Option<Tenure> {
        let contender = &self.contender;
        let prefix = if lock.starts_with(ETCD_PREFIX) {
            ""
        } else {
            "0x"
        };
        Some(Tenure {
            kind: self.holds?,
            lock: lock.to_owned(),
            znode: contender.path.clone(),
            identity: contender.identity.clone(),
            session: (contender.session != 0).then(|| format!("{prefix}{:x}", contender.session)),
            address: self.address.clone(),
            token: contender.token,
            since_ms: contender.since_ms,
            is_restricted: self.readers.is_some(),
            readers: self.readers.clone(),
            created: contender.created,
            ..Tenure::default()
        })
    }

    /// Takes in a change of the contender's data. Returns false if `now` is another client's.
    fn update(&mut self, now: &Contender, actor: &Actor) -> bool {
        let known = &mut self.contender;
        let has_no_owner = now.session == 0;
        if (known.created, known.session) != (now.created, now.session)
            || has_no_owner && known.identity != now.identity
        {
            return false;
        }
        if now.has_request() {
            self.note_request(&now.identity, actor);
        } else {
            (known.token, known.is_written) = (now.token.or(known.token), now.is_written);
            if !now.identity.is_empty() {
                known.identity.clone_from(&now.identity);
            }
        }
        true
    }

    fn note_request(&mut self, request: &str, actor: &Actor) {
        let (word, argument) = request.split_once(' ').unwrap_or((request, ""));
        let [revoke, transfer, _] = REQUESTS;
        if word == revoke {
            self.request = Some((argument.to_owned(), actor.name()));
        } else if word == transfer {
            self.request = Some((format!("transfer to {argument}"), actor.name()));
        }
    }

    /// Returns the code that the record has for the end of this contender's tenure.
    fn cause_in<'a>(&self, record: Option<&'a Record>) -> Option<&'a str> {
        let record = record.filter(|record| record.node == self.contender.name())?;
        let code = record.notes().and_then(|notes| notes.cause.as_deref());
        code.or_else(|| {
            record
                .released
                .then(|| code_of_old_release(record.reason.as_deref()))
        })
    }

    /// Explains why a holder deleted its own znode. Returns the cause and the requester.
    fn explain_release(
        &self,
        record: Option<&Record>,
        tenure: &mut Tenure,
    ) -> (Cause, Option<String>) {
        let record = record.filter(|record| record.node == self.contender.name());
        if record.is_some_and(|record| !record.released) {
            tenure.reason = Some(NOT_RENEWED.to_owned());
            return (Cause::SteppedDown, None);
        }
        let code = self.cause_in(record).unwrap_or("released");
        if let ("released" | "requested", Some((reason, by))) = (code, &self.request) {
            tenure.reason = Some(reason.clone()).filter(|it| !it.is_empty());
            return (Cause::SteppedDown, by.clone());
        }
        if code != "released" {
            tenure.reason = record.and_then(|record| record.reason.as_deref().map(shortened));
        }
        if code == "unconfirmed" {
            let detail = tenure.reason.take().map(|it| format!(" ({it})"));
            tenure.reason = Some(NOT_RENEWED.to_owned() + &detail.unwrap_or_default());
        }
        let cause = match code {
            "released" | "no_progress" | "outranked" | "failed" | "panicked" | "killed"
            | "check_failed" => Cause::of_code(code),
            _ => Cause::SteppedDown,
        };
        (cause, None)
    }
}

/// The recipes of release 0.2.0 record only a text. These are their fixed strings.
fn code_of_old_release(reason: Option<&str>) -> &'static str {
    match reason {
        None | Some("released by the holder") => "released",
        Some(reason) if reason.starts_with("no progress") => "no_progress",
        Some(reason) if reason.starts_with("revoked") || reason.contains("transferred") => {
            "requested"
        }
        Some(_) => "relinquished",
    }
}
