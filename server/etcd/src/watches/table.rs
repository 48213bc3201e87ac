//! Decides which watches are due, and which events each of them gets next. Synchronous, and without locks.
//!
//! Every method does a limited amount of work, about [`SLICE_STEPS`], and can be called again to continue. So a revision with
//! any number of events, or of watchers, never holds a lock for long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use quorate_state::kv::{Event, Keys, Store};
use tokio::sync::Notify;

use super::index::Index;
use crate::limits;

/// On one server. A watch counts once more for each [`WATCH_BYTES`] of its keys.
const WATCHES_MAX: usize = 1_000_000;
const WATCH_BYTES: usize = 300;
/// The events, index nodes or watches that one call visits: about a millisecond of work.
pub(crate) const SLICE_STEPS: usize = 8_192;
/// The steps of removing one watch.
const REMOVAL_STEPS: usize = 16;
/// Up to this many events are scanned without first trying the store's index.
const SCANNED_EVENTS: usize = 16;

/// A watcher's number, and the ID of one of its watches.
type WatchId = (u64, i64);
/// A revision, and a position among its events.
type Place = (i64, u32);

fn weight(keys: &Keys) -> usize {
    1 + (keys.key.len() + keys.end.len()) / WATCH_BYTES
}

#[derive(Default)]
pub(super) struct Table {
    /// All events up to this revision are noted at their watches.
    pub(super) revision: i64,
    /// The next event to look up in the index.
    next: Place,
    /// Watches that matched an event of the given revision, and are still to be noted. They stem from one slice of events,
    /// which is one event if that has many watches.
    matched: VecDeque<(WatchId, i64)>,
    pub(super) count: usize,
    last_watcher: u64,
    watchers: BTreeMap<u64, Owned>,
    /// Watchers that have ended, with their watches that are still in the index.
    ended: VecDeque<(u64, BTreeMap<i64, Watch>)>,
    pub(super) index: Index<Group>,
}

/// The watches of the same keys.
#[derive(Default)]
pub(super) struct Group {
    watches: BTreeSet<WatchId>,
    /// The last revision that matched. Further events of that revision add nothing.
    matched_at: i64,
}

/// The watches of one watcher, by ID.
#[derive(Default)]
struct Owned {
    watches: BTreeMap<i64, Watch>,
    /// The watches that have something noted, by ticket.
    due: BTreeMap<u64, i64>,
    last_ticket: u64,
    /// The start and ID of each watch that was created for a future revision, until its first turn ends.
    future: BTreeSet<(i64, i64)>,
    wake: Arc<Notify>,
}

struct Watch {
    keys: Keys,
    /// The first revision that it wants. A revision that is noted twice is still delivered once, because this moves past it.
    start: i64,
    noted: Option<Noted>,
}

/// Where in the history a watch may have events.
#[derive(Clone, Copy)]
struct Noted {
    from: Place,
    last: i64,
    ticket: u64,
}

/// The outcome of a watch's turn.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// The watch has had its events up to this revision.
    UpTo(i64),
    /// The turn stopped within a revision. The watcher's next turn continues it, and ends with that revision at the latest.
    Unfinished,
    /// Events that the watch wants are gone, and so is the watch. This revision is the oldest that there is.
    Compacted(i64),
}

impl Table {
    /// Returns the number of a new watcher, and what is notified when one of its watches becomes due.
    pub(super) fn open(&mut self) -> (u64, Arc<Notify>) {
        self.last_watcher += 1;
        let owned = self.watchers.entry(self.last_watcher).or_default();
        (self.last_watcher, Arc::clone(&owned.wake))
    }

    /// Ends a watcher. [`Self::forget_some`] removes its watches.
    pub(super) fn close(&mut self, watcher: u64) {
        let owned = self.watchers.remove(&watcher);
        self.ended
            .extend(owned.map(|owned| (watcher, owned.watches)));
    }

    /// Removes some watches of watchers that have ended. Returns whether more are left.
    pub(super) fn forget_some(&mut self) -> bool {
        for _ in 0..SLICE_STEPS / REMOVAL_STEPS {
            let Some((watcher, watches)) = self.ended.front_mut() else {
                break;
            };
            match (*watcher, watches.pop_first()) {
                (watcher, Some((id, watch))) => self.unlink((watcher, id), &watch.keys),
                (_, None) => drop(self.ended.pop_front()),
            }
        }
        !self.ended.is_empty()
    }

    pub(super) fn is_due(&self, watcher: u64) -> bool {
        self.watchers
            .get(&watcher)
            .is_some_and(|owned| !owned.due.is_empty())
    }

    /// Whether a watch has had all of its events up to `revision`, which is noted, and has started by the next.
    pub(super) fn has_reached(&self, (watcher, id): WatchId, revision: i64) -> bool {
        let watch = self
            .watchers
            .get(&watcher)
            .and_then(|owned| owned.watches.get(&id));
        watch.is_some_and(|watch| watch.noted.is_none() && watch.start <= revision + 1)
    }

    /// [`Self::has_reached`] for all watches of a watcher.
    pub(super) fn have_all_reached(&self, watcher: u64, revision: i64) -> bool {
        self.watchers.get(&watcher).is_some_and(|owned| {
            let latest_start = owned.future.last().map_or(0, |(start, _)| *start);
            owned.due.is_empty() && latest_start <= revision + 1
        })
    }

    /// Notes some new events at their watches. Returns whether there is more to note.
    pub(super) fn note_some(&mut self, store: &Store) -> bool {
        if self.count == 0 {
            self.skip_to(store.revision());
            return false;
        }
        if self.matched.is_empty() {
            self.match_some(store);
        }
        let count = self.matched.len().min(SLICE_STEPS);
        for ((watcher, id), revision) in self.matched.drain(..count) {
            if let Some(owned) = self.watchers.get_mut(&watcher) {
                owned.note(id, revision..=revision);
            }
        }
        if self.matched.is_empty() {
            self.matched.shrink_to(SLICE_STEPS);
            self.revision = self.next.0 - 1;
        }
        self.revision < store.revision()
    }

    fn skip_to(&mut self, revision: i64) {
        (self.revision, self.next) = (revision, (revision + 1, 0));
        self.matched.clear();
    }

    fn match_some(&mut self, store: &Store) {
        let Some(events) = store.events_at(self.next) else {
            // This server was behind by more than a compaction, so any watch may have lost events.
            for owned in self.watchers.values_mut() {
                for id in owned.watches.keys().copied().collect::<Vec<_>>() {
                    owned.note(id, self.next.0..=store.revision());
                }
            }
            return self.skip_to(store.revision());
        };
        let mut steps = 0;
        for event in events {
            let revision = event.revision();
            if steps + self.matched.len() >= SLICE_STEPS {
                self.next = (revision, event.position());
                return;
            }
            steps += 1 + self.index.visit(event.key(), &mut |group| {
                if std::mem::replace(&mut group.matched_at, revision) != revision {
                    self.matched
                        .extend(group.watches.iter().map(|id| (*id, revision)));
                }
            });
        }
        self.next = (store.revision() + 1, 0);
    }

    /// Adds a watch from `start` on, or with 0 after the store's revision, which is returned. `None` if the table is full.
    pub(super) fn add(
        &mut self,
        store: &Store,
        (watcher, id): WatchId,
        keys: &Keys,
        start: i64,
    ) -> Option<i64> {
        let revision = store.revision();
        if self.count == 0 {
            self.skip_to(revision);
        }
        if self.count + weight(keys) > WATCHES_MAX {
            limits::WATCHES
                .exceeded(self.count + weight(keys), WATCHES_MAX)
                .log(None);
            return None;
        }
        self.count += weight(keys);
        // Copied, or they would keep their whole request in memory.
        let keys = Keys {
            key: Bytes::copy_from_slice(&keys.key),
            end: Bytes::copy_from_slice(&keys.end),
        };
        self.index.update(&keys, |group| {
            group.watches.insert((watcher, id));
            true
        });
        let start = if start > 0 { start } else { revision + 1 };
        let owned = self.watchers.entry(watcher).or_default();
        if start > revision + 1 {
            owned.future.insert((start, id));
        }
        let noted = None;
        owned.watches.insert(id, Watch { keys, start, noted });
        // The reader may have passed any event that the store has.
        owned.note(id, start..=revision);
        Some(revision)
    }

    pub(super) fn remove(&mut self, (watcher, id): WatchId) {
        let Some(owned) = self.watchers.get_mut(&watcher) else {
            return;
        };
        let Some(watch) = owned.watches.remove(&id) else {
            return;
        };
        if let Some(noted) = watch.noted {
            owned.due.remove(&noted.ticket);
        }
        owned.future.remove(&(watch.start, id));
        self.unlink((watcher, id), &watch.keys);
    }

    fn unlink(&mut self, id: WatchId, keys: &Keys) {
        self.count -= weight(keys);
        self.index.update(keys, |group| {
            group.watches.remove(&id);
            !group.watches.is_empty()
        });
    }

    /// Passes events of the watcher's first due watch to `take`, which returns whether it has capacity for another revision.
    /// Visits at most `events_max` events, which must be positive.
    pub(super) fn turn(
        &mut self,
        store: &Store,
        watcher: u64,
        events_max: usize,
        mut take: impl FnMut(i64, Event<'_>) -> bool,
    ) -> Option<(i64, Turn)> {
        let owned = self.watchers.get_mut(&watcher)?;
        let (_, &id) = owned.due.first_key_value()?;
        let watch = owned.watches.get_mut(&id)?;
        let noted = watch.noted.as_mut()?;
        let Some(events) = candidates(store, &watch.keys, noted) else {
            self.remove((watcher, id));
            return Some((id, Turn::Compacted(store.compacted())));
        };
        let (mut last, mut has_room, mut rest) = (noted.from.0, noted.from.1 == 0, None);
        for (steps, event) in events.enumerate() {
            let is_spent = steps >= events_max.min(SLICE_STEPS);
            if event.revision() > last && (is_spent || !has_room) {
                rest = Some(event.revision()..=noted.last);
                break;
            }
            if is_spent {
                noted.from = (last, event.position());
                return Some((id, Turn::Unfinished));
            }
            last = event.revision();
            if watch.keys.contains(event.key()) {
                has_room &= take(id, event);
            }
        }
        if rest.is_none() {
            last = noted.last.max(self.revision);
        }
        owned.due.pop_first();
        owned.future.remove(&(watch.start, id));
        (watch.start, watch.noted) = (last + 1, None);
        if let Some(rest) = rest {
            owned.note(id, rest);
        }
        Some((id, Turn::UpTo(last)))
    }
}

/// The noted events that may concern `keys`, in order, or `None` if some are gone.
///
/// They come from the store's index unless that takes more steps than scanning the history would, or more than one slice.
fn candidates<'a>(
    store: &'a Store,
    keys: &Keys,
    &Noted { from, last, .. }: &Noted,
) -> Option<impl Iterator<Item = Event<'a>> + use<'a>> {
    let history = store.events_at(from)?;
    let later = store
        .events_at((last + 1, 0))
        .map_or(0, |events| events.len());
    let count = history.len().saturating_sub(later);
    let indexed =
        (count > SCANNED_EVENTS).then(|| store.events_of(keys, from, count.min(SLICE_STEPS)));
    let (indexed, scanned) = indexed
        .flatten()
        .map_or((Vec::new(), count), |events| (events, 0));
    let events = indexed.into_iter().chain(history.take(scanned));
    Some(events.take_while(move |event| event.revision() <= last))
}

impl Owned {
    /// Notes that a watch may have events in these revisions. Its events before them are already noted or delivered.
    fn note(&mut self, id: i64, revisions: RangeInclusive<i64>) {
        let (first, last) = revisions.into_inner();
        let Some(watch) = self
            .watches
            .get_mut(&id)
            .filter(|watch| watch.start <= last)
        else {
            return;
        };
        if let Some(noted) = &mut watch.noted {
            noted.last = noted.last.max(last);
            return;
        }
        self.last_ticket += 1;
        let (from, ticket) = ((watch.start.max(first), 0), self.last_ticket);
        watch.noted = Some(Noted { from, last, ticket });
        self.due.insert(ticket, id);
        self.wake.notify_one();
    }
}
