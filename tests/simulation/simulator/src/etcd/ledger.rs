//! What the stores held and when, and whether what clients are told agrees with that.
//!
//! Where operators are at work there may be several histories. An answer is right if it is so in one of them: that
//! clients are never served from two at a time is for [`Books`](crate::operators::books::Books) to say.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_etcd::wire::{Event, WatchCreateRequest, WatchResponse};
use quorate_state::{State, kv};

use super::model::{Ask, Contents, Store, Told, within};
use crate::trace::Trace;

/// By so much at least a recovery raises the revision.
const RECOVERY_SKIP: i64 = 1_000_000_000;

/// Clones are the same ledger.
#[derive(Clone)]
pub struct Ledger {
    inner: Arc<Mutex<Inner>>,
    trace: Trace,
}

/// What was judged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub answers: u64,
    pub events: u64,
    pub locks: u64,
    pub expiries: u64,
    /// Changes whose clients have got no answer.
    pub unanswered: u64,
}

impl Counts {
    /// Whether there was something of each kind.
    pub fn has_all(self) -> bool {
        ![
            self.answers,
            self.events,
            self.locks,
            self.expiries,
            self.unanswered,
        ]
        .contains(&0)
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.answers += other.answers;
        self.events += other.events;
        self.locks += other.locks;
        self.expiries += other.expiries;
        self.unanswered += other.unanswered;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "etcd's API: {} answers, {} events, {} locks, {} expiries and {} changes without an answer judged",
            self.answers, self.events, self.locks, self.expiries, self.unanswered
        )
    }
}

#[derive(Default)]
struct Inner {
    /// The store after each entry.
    spans: BTreeMap<i64, Span>,
    /// Those that no answer has told of so far.
    changes: Vec<Change>,
    /// Requests without an answer so far, with when they were sent.
    calls: BTreeMap<u64, (u64, Ask)>,
    next_call: u64,
    /// For each lease, when a grant or keep-alive was sent, and until when the response promised that the lease lives.
    promised_us: BTreeMap<i64, Vec<(u64, u64)>>,
    /// When each history began.
    beginnings_us: Vec<u64>,
    counts: Counts,
}

/// From when any server had applied an entry to when any had applied the next.
struct Span {
    since_us: u64,
    until_us: u64,
    store: Arc<Store>,
}

struct Change {
    at_us: u64,
    before: Arc<Store>,
    after: Arc<Store>,
}

impl Change {
    /// The answer to a request that makes this change.
    fn by(&self, ask: &Ask) -> Option<Told> {
        let (told, after) = self.before.answer(ask)?;
        (after == self.after.now).then_some(told)
    }
}

impl Inner {
    /// All that was the newest at some moment since then.
    fn since(&self, us: u64) -> impl Iterator<Item = &Store> {
        let spans = self.spans.values().rev();
        let mut last = None;
        spans
            .filter(move |span| span.until_us >= us)
            .filter(move |span| {
                last.replace(Arc::as_ptr(&span.store)) != Some(Arc::as_ptr(&span.store))
            })
            .map(|span| &*span.store)
    }

    /// Finds the change a request of its own, if need be by finding another for a change that has one.
    fn explain(
        &self,
        change: usize,
        taken: &mut BTreeMap<u64, usize>,
        tried: &mut Vec<u64>,
    ) -> bool {
        let it = &self.changes[change];
        for (call, (sent_us, ask)) in self.calls.iter().rev() {
            if *sent_us > it.at_us || tried.contains(call) || it.by(ask).is_none() {
                continue;
            }
            tried.push(*call);
            let other = taken.get(call).copied();
            if other.is_none_or(|other| self.explain(other, taken, tried)) {
                taken.insert(*call, change);
                return true;
            }
        }
        false
    }

    fn is_expiry(&self, change: &Change) -> bool {
        // A later restore or recovery may lack the expiry, and the lease can be renewed in that history.
        let next_history = self.beginnings_us.iter().find(|us| **us > change.at_us);
        let is_over = |id: &&i64| {
            let mut promises = self.promised_us.get(id).into_iter().flatten();
            promises.all(|(sent_us, until_us)| {
                *until_us <= change.at_us || next_history.is_some_and(|us| us <= sent_us)
            })
        };
        let mut over = change.before.now.leases.keys().filter(is_over);
        over.any(|id| change.by(&Ask::Revoke(*id)).is_some())
    }
}

impl Ledger {
    pub fn new(trace: Trace) -> Self {
        let inner = Arc::default();
        Self { inner, trace }
    }

    /// A server has applied an entry, which follows the one `before`.
    pub fn on_apply(&self, before: Option<i64>, entry: i64, state: &State) {
        let (inner, now_us) = (&mut *self.inner.lock(), self.trace.now_us());
        let Some(store) = state.kv().filter(|_| !inner.spans.contains_key(&entry)) else {
            return;
        };
        let now = contents(store);
        let before = before.and_then(|before| inner.spans.get_mut(&before));
        let before = before.map(|span| {
            span.until_us = span.until_us.min(now_us);
            Arc::clone(&span.store)
        });
        let store = match before.filter(|it| now.revision < it.now.revision + RECOVERY_SKIP) {
            None => {
                inner.beginnings_us.push(now_us);
                Arc::new(Store { now, earlier: None })
            }
            Some(before) if before.now == now => before,
            Some(before) => {
                let earlier = match before.now.revision == now.revision {
                    true => before.earlier.clone(),
                    false => Some(Arc::clone(&before)),
                };
                let after = Arc::new(Store { now, earlier });
                inner.changes.push(Change {
                    at_us: now_us,
                    before,
                    after: Arc::clone(&after),
                });
                after
            }
        };
        let span = Span {
            since_us: now_us,
            until_us: u64::MAX,
            store,
        };
        inner.spans.insert(entry, span);
    }

    /// The revision, and how many leases there are; `None` while the store is not open.
    pub(super) fn newest(&self) -> Option<(i64, usize)> {
        let inner = self.inner.lock();
        let now = &inner.spans.values().max_by_key(|it| it.since_us)?.store.now;
        Some((now.revision, now.leases.len()))
    }

    pub(super) fn now_us(&self) -> u64 {
        self.trace.now_us()
    }

    /// A request is about to be sent. Returns its number.
    pub(super) fn on_call(&self, ask: Ask) -> u64 {
        let inner = &mut *self.inner.lock();
        inner.next_call += 1;
        inner.calls.insert(inner.next_call, (self.now_us(), ask));
        inner.next_call
    }

    /// `may_be_old`: it was asked for as serializable.
    pub(super) fn on_answer(&self, call: u64, told: &Told, may_be_old: bool) {
        let inner = &mut *self.inner.lock();
        let (sent_us, ask) = inner.calls.remove(&call).expect("it is answered once");
        inner.counts.answers += 1;
        let is_its = |it: &Change| it.at_us >= sent_us && it.by(&ask).as_ref() == Some(told);
        if let Some(change) = inner.changes.iter().rposition(is_its) {
            inner.changes.remove(change);
            return;
        }
        let is_at_revision = |store: &&Store| match told {
            Told::Done { revision, .. } => [0, store.now.revision].contains(revision),
            Told::Refused(..) => true,
        };
        let answers_so = |store: &Store| {
            let answer = store.answer(&ask);
            answer.is_none_or(|(answer, after)| answer == *told && after == store.now)
        };
        let stores = inner.since(if may_be_old { 0 } else { sent_us });
        if !stores.filter(is_at_revision).any(answers_so) {
            let due = inner.since(sent_us).last().and_then(|it| it.answer(&ask));
            let due = due.map(|(told, _)| told);
            self.violation(format!(
                "an answer is not that of any moment of its call: {told:?}, where at first it was {due:?}, to {ask:?}"
            ));
        }
    }

    /// A grant or a keep-alive that was sent then is answered.
    pub(super) fn on_promise(&self, lease: i64, sent_us: u64, ttl: i64) {
        let until_us = sent_us + ttl.unsigned_abs() * 1_000_000;
        let promised = &mut self.inner.lock().promised_us;
        promised.entry(lease).or_default().push((sent_us, until_us));
    }

    /// A call that was sent then is told that `key` holds the lock of the keys from `first` to `end`.
    pub(super) fn on_lock(&self, sent_us: u64, key: &[u8], (first, end): (&[u8], &[u8])) {
        let inner = &mut *self.inner.lock();
        inner.counts.locks += 1;
        let holds = |store: &Store| {
            let oldest = within(&store.now.keys, first, end).min_by_key(|it| it.create_revision);
            oldest.is_some_and(|oldest| oldest.key == key)
        };
        if !inner.since(sent_us).any(holds) {
            let key = key.escape_ascii();
            self.violation(format!(
                "{key} was granted a lock, and was not first in line"
            ));
        }
    }

    /// A watch that has had everything before the revision `next` is told this.
    pub(super) fn on_events(&self, watch: &WatchCreateRequest, next: i64, told: &WatchResponse) {
        let inner = &mut *self.inner.lock();
        inner.counts.events += told.events.len() as u64;
        if told.canceled {
            let compacted = told.compact_revision;
            if compacted <= next || !inner.since(0).any(|it| it.now.compacted == compacted) {
                self.violation(format!(
                    "a watch from {next} is ended for no reason: {told:?}"
                ));
            }
            return;
        }
        let last = told.header.as_ref().map_or(0, |header| header.revision);
        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let compacted = inner.since(0).next().map_or(0, |it| it.now.compacted);
        // Those of one revision are in the order of its operations, and what was before a compaction may be gone.
        let words = |events: &[Event]| {
            let words = events.iter().map(|event| {
                let before = event
                    .prev_kv
                    .as_ref()
                    .filter(|_| revision_of(event) > compacted);
                format!("{:?}", (event.kind, &event.kv, before))
            });
            let mut words: Vec<String> = words.collect();
            words.sort();
            words
        };
        let is_complete = |store: &Store| {
            let due = (next..=last).map(|revision| store.events(watch, revision));
            match due.collect::<Option<Vec<_>>>() {
                Some(due) => words(&due.concat()) == words(&told.events),
                // Nobody has seen all of them, which is right only if they are not compacted.
                None => next >= store.now.compacted,
            }
        };
        let mut stores = inner.since(0).filter(|store| store.now.revision == last);
        let is_in_order = told.events.is_sorted_by_key(revision_of) && last >= next - 1;
        if !is_in_order || !stores.any(is_complete) {
            self.violation(format!(
                "a watch is not told all events from {next} to {last}, in order: {told:?} to {watch:?}"
            ));
        }
    }

    /// At the end: each change that no client was told of has to be an expiry in time, a compaction, or that of a
    /// request without an answer, and no request is applied twice.
    pub fn judge(&self) -> Counts {
        let inner = self.inner.lock();
        let (mut counts, mut taken) = (inner.counts, BTreeMap::new());
        for (number, change) in inner.changes.iter().enumerate() {
            let (before, after) = (&change.before.now, &change.after.now);
            if change.by(&Ask::Compact(after.compacted)).is_some() {
                continue;
            }
            if inner.is_expiry(change) {
                counts.expiries += 1;
            } else if inner.explain(number, &mut taken, &mut Vec::new()) {
                counts.unanswered += 1;
            } else {
                self.violation(format!(
                    "neither a request nor the end of a lease explains a change at {} us: {before:?} to {after:?}",
                    change.at_us
                ));
            }
        }
        counts
    }

    fn violation(&self, what: impl fmt::Display) {
        self.trace.violation(format!("etcd's API: {what}"));
    }
}

fn contents(store: &kv::Store) -> Contents {
    let pairs = store.pairs(&kv::Keys::with_prefix("".into()));
    let leases = store.leases().iter();
    Contents {
        revision: store.revision(),
        compacted: store.compacted(),
        keys: pairs.map(|it| (it.key.clone(), it)).collect(),
        leases: leases
            .map(|(id, lease)| (*id, if lease.is_retired() { 0 } else { lease.ttl_s }))
            .collect(),
    }
}
