//! Which watches have events that they have not taken yet.
//!
//! No event is kept here, or anywhere but in the store's history. One reader follows that, and notes for each watch
//! between which revisions it has to look. So a client that does not read costs two numbers, and history and news are
//! one thing: nothing can fall between them. A watch with nothing noted has had everything up to the reader's revision.
//!
//! Lock order: this table, then the state.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_server::replica::Replica;
use quorate_state::kv::{Event, Keys, Store};
use tokio::sync::Notify;

/// On one server. One takes about so many bytes, and counts once more for as many of its keys.
const WATCHES_MAX: usize = 1_000_000;
const WATCH_BYTES: usize = 300;
/// After so many events the reader, or a watch, stops at the next revision, and others have their turn.
const EVENTS_AT_ONCE: usize = 2_000;

fn weight(keys: &Keys) -> usize {
    1 + (keys.key.len() + keys.end.len()) / WATCH_BYTES
}

pub(crate) struct Watches {
    replica: Arc<Replica>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// All events up to it are noted.
    revision: i64,
    count: usize,
    last_watcher: u64,
    watchers: BTreeMap<u64, Owned>,
    /// By what they watch. Single keys are looked up; of ranges, each that begins no later than a key is tried.
    of_key: HashMap<Bytes, BTreeSet<(u64, i64)>>,
    of_range: BTreeMap<Keys, BTreeSet<(u64, i64)>>,
}

/// The watches of one [`Watcher`], by their ids.
#[derive(Default)]
struct Owned {
    watches: BTreeMap<i64, Watch>,
    /// Those with something noted, in their turn.
    due: VecDeque<i64>,
    wake: Arc<Notify>,
}

struct Watch {
    keys: Keys,
    /// The first revision that it wants.
    start: i64,
    noted: Option<RangeInclusive<i64>>,
}

/// The watches of one call. They end with it.
pub(crate) struct Watcher<'a> {
    all: &'a Watches,
    number: u64,
    wake: Arc<Notify>,
}

/// What has come of a watch's turn.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It has had its events up to this revision.
    UpTo(i64),
    /// Events that it wants are gone, and so is the watch. This revision is the oldest that there is.
    Compacted(i64),
}

impl Watches {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        let table = Mutex::default();
        Self { replica, table }
    }

    /// Notes events as they come. It never ends.
    pub(crate) async fn follow(&self) {
        let mut revisions = self.replica.kv_revisions();
        loop {
            while self.with_store(|table, store| table.note_some(store)) == Some(true) {
                tokio::task::yield_now().await;
            }
            if revisions.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    pub(crate) fn watcher(&self) -> Watcher<'_> {
        let mut table = self.table.lock();
        table.last_watcher += 1;
        let number = table.last_watcher;
        let wake = Arc::clone(&table.watchers.entry(number).or_default().wake);
        Watcher {
            all: self,
            number,
            wake,
        }
    }

    fn with_store<T>(&self, work: impl FnOnce(&mut Table, &Store) -> T) -> Option<T> {
        let mut table = self.table.lock();
        self.replica
            .inspect(|state| Some(work(&mut table, state.kv()?)))
    }
}

impl Watcher<'_> {
    /// Watches from `start` on, or with 0 after the revision that is returned. `None` if there is no room.
    pub(crate) fn add(&self, id: i64, keys: Keys, start: i64) -> Option<i64> {
        let added = self
            .all
            .with_store(|table, store| table.add(store, (self.number, id), keys, start));
        added.flatten()
    }

    pub(crate) fn remove(&self, id: i64) {
        self.all.table.lock().remove((self.number, id));
    }

    /// Whether a watch has something to take.
    pub(crate) fn is_due(&self) -> bool {
        !self.all.table.lock().owned(self.number).due.is_empty()
    }

    /// Resolves when a watch is due. Cancel safe.
    pub(crate) async fn due(&self) {
        while !self.is_due() {
            self.wake.notified().await;
        }
    }

    /// Gives the events of the watch whose turn it is to `take`, which says whether it has room for another revision.
    pub(crate) fn turn(&self, take: impl FnMut(i64, Event<'_>) -> bool) -> Option<(i64, Turn)> {
        self.all
            .with_store(|table, store| table.turn(store, self.number, take))
            .flatten()
    }

    /// The store's revision, and the watches that have not had everything up to it or begin later.
    pub(crate) fn progress(&self) -> Option<(i64, BTreeSet<i64>)> {
        self.all.with_store(|table, store| {
            while table.note_some(store) {}
            let revision = table.revision;
            let watches = table.owned(self.number).watches.iter();
            let behind =
                watches.filter(|(_, watch)| watch.noted.is_some() || watch.start > revision + 1);
            (revision, behind.map(|(id, _)| *id).collect())
        })
    }
}

impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        let mut table = self.all.table.lock();
        let owned = table.owned(self.number);
        owned.due.clear();
        for id in owned.watches.keys().copied().collect::<Vec<_>>() {
            table.remove((self.number, id));
        }
        table.watchers.remove(&self.number);
    }
}

impl Table {
    fn owned(&mut self, watcher: u64) -> &mut Owned {
        self.watchers.entry(watcher).or_default()
    }

    /// Returns whether there is more to note.
    fn note_some(&mut self, store: &Store) -> bool {
        let next = self.revision + 1;
        self.revision = store.revision();
        if self.count == 0 || next > self.revision {
            return false;
        }
        let Some(events) = store.events_from(next) else {
            // This server was behind by more than a compaction: nobody knows whom that concerns.
            for owned in self.watchers.values_mut() {
                for id in owned.watches.keys().copied().collect::<Vec<_>>() {
                    owned.note(id, next..=self.revision);
                }
            }
            return false;
        };
        let mut last = 0;
        for (count, event) in events.enumerate() {
            if count >= EVENTS_AT_ONCE && event.revision() > last {
                self.revision = last;
                return true;
            }
            last = event.revision();
            let key = event.key();
            let ranges = self
                .of_range
                .iter()
                .take_while(|(keys, _)| *keys.key <= *key);
            let ranges = ranges
                .filter(|(keys, _)| keys.contains(key))
                .map(|(_, watches)| watches);
            for (watcher, id) in self.of_key.get(key).into_iter().chain(ranges).flatten() {
                self.watchers
                    .entry(*watcher)
                    .or_default()
                    .note(*id, last..=last);
            }
        }
        false
    }

    fn add(
        &mut self,
        store: &Store,
        (watcher, id): (u64, i64),
        mut keys: Keys,
        start: i64,
    ) -> Option<i64> {
        while self.note_some(store) {}
        if self.count + weight(&keys) > WATCHES_MAX {
            return None;
        }
        self.count += weight(&keys);
        // Not with the whole request that they came in.
        keys = Keys {
            key: Bytes::copy_from_slice(&keys.key),
            end: Bytes::copy_from_slice(&keys.end),
        };
        let same = match keys.end.is_empty() {
            true => self.of_key.entry(keys.key.clone()).or_default(),
            false => self.of_range.entry(keys.clone()).or_default(),
        };
        same.insert((watcher, id));
        let revision = self.revision;
        let start = if start > 0 { start } else { revision + 1 };
        let owned = self.owned(watcher);
        owned.watches.insert(
            id,
            Watch {
                keys,
                start,
                noted: None,
            },
        );
        owned.note(id, start..=revision);
        Some(revision)
    }

    fn remove(&mut self, (watcher, id): (u64, i64)) {
        let owned = self.owned(watcher);
        let Some(Watch { keys, noted, .. }) = owned.watches.remove(&id) else {
            return;
        };
        if noted.is_some() {
            owned.due.retain(|due| *due != id);
        }
        self.count -= weight(&keys);
        let is_last = |same: &mut BTreeSet<_>| same.remove(&(watcher, id)) && same.is_empty();
        if keys.end.is_empty() && self.of_key.get_mut(&keys.key).is_some_and(is_last) {
            self.of_key.remove(&keys.key);
        } else if self.of_range.get_mut(&keys).is_some_and(is_last) {
            self.of_range.remove(&keys);
        }
    }

    fn turn(
        &mut self,
        store: &Store,
        watcher: u64,
        mut take: impl FnMut(i64, Event<'_>) -> bool,
    ) -> Option<(i64, Turn)> {
        let revision = self.revision;
        let owned = self.owned(watcher);
        let id = owned.due.pop_front()?;
        let watch = owned.watches.get_mut(&id)?;
        let noted = watch.noted.take()?;
        let Some(events) = store.events_from(*noted.start()) else {
            self.remove((watcher, id));
            return Some((id, Turn::Compacted(store.compacted())));
        };
        let (mut last, mut has_room) = (0, true);
        for (count, event) in events
            .take_while(|event| event.revision() <= *noted.end())
            .enumerate()
        {
            if event.revision() > last && (count >= EVENTS_AT_ONCE || !has_room) {
                owned.note(id, event.revision()..=*noted.end());
                return Some((id, Turn::UpTo(last)));
            }
            last = event.revision();
            if watch.keys.contains(event.key()) {
                has_room = take(id, event);
            }
        }
        Some((id, Turn::UpTo(revision)))
    }
}

impl Owned {
    /// A watch may have events of these revisions, which are later than all that is noted for it.
    fn note(&mut self, id: i64, revisions: RangeInclusive<i64>) {
        let Some(watch) = self
            .watches
            .get_mut(&id)
            .filter(|watch| watch.start <= *revisions.end())
        else {
            return;
        };
        let first = match &watch.noted {
            Some(noted) => *noted.start(),
            None => {
                self.due.push_back(id);
                self.wake.notify_one();
                watch.start.max(*revisions.start())
            }
        };
        watch.noted = Some(first..=*revisions.end());
    }
}

#[cfg(test)]
mod tests;
