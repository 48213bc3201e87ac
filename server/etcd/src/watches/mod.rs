//! Tracks which watches have events that they have not taken yet.
//!
//! No event is kept here, or anywhere but in the store's history. One reader follows that history, finds the watches of each
//! event in an [`index`], and notes for each watch between which revisions it has to look. So a client that does not read
//! costs a few numbers, and past and new events take the same path: none can fall between them. A watch with nothing noted
//! has had everything up to the reader's revision.
//!
//! The [`table`] makes the decisions, in slices. This module takes the locks, and yields between slices. Lock order: the
//! table, then the state, which is only read.

mod index;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_server::replica::Replica;
use quorate_state::kv::{Event, Keys, Store};
use tokio::sync::Notify;
use tokio::task::yield_now;

use self::table::Table;
pub(crate) use self::table::{SLICE_STEPS, Turn};

pub(crate) struct Watches {
    replica: Arc<Replica>,
    table: Mutex<Table>,
    /// A watcher has ended and left watches to remove.
    ended: Notify,
}

/// The watches of one call. They end with it.
pub(crate) struct Watcher<'a> {
    all: &'a Watches,
    number: u64,
    wake: Arc<Notify>,
}

impl Watches {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self {
            replica,
            table: Mutex::default(),
            ended: Notify::new(),
        }
    }

    /// Notes new events, and removes the watches of calls that have ended. Never returns.
    pub(crate) async fn follow(&self) {
        let noting = async {
            let mut revisions = self.replica.kv_revisions();
            loop {
                while self.with_store(Table::note_some) == Some(true) {
                    yield_now().await;
                }
                if revisions.changed().await.is_err() {
                    return;
                }
            }
        };
        let forgetting = async {
            loop {
                self.ended.notified().await;
                while self.table.lock().forget_some() {
                    yield_now().await;
                }
            }
        };
        tokio::join!(noting, forgetting);
    }

    pub(crate) fn watcher(&self) -> Watcher<'_> {
        let (number, wake) = self.table.lock().open();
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
    /// Watches from `start` on, or with 0 after the revision that is returned. `None` if the server is at its watch limit.
    pub(crate) fn add(&self, id: i64, keys: &Keys, start: i64) -> Option<i64> {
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
        self.all.table.lock().is_due(self.number)
    }

    /// Resolves when a watch is due. Cancel safe.
    pub(crate) async fn due(&self) {
        while !self.is_due() {
            self.wake.notified().await;
        }
    }

    /// Passes events of the first due watch to `take`, which returns whether it has capacity for another revision.
    pub(crate) fn turn(&self, take: impl FnMut(i64, Event<'_>) -> bool) -> Option<(i64, Turn)> {
        self.turn_within(usize::MAX, take)
    }

    /// A [turn](Self::turn) that passes at most `events_max` events, which must be positive.
    pub(crate) fn turn_within(
        &self,
        events_max: usize,
        take: impl FnMut(i64, Event<'_>) -> bool,
    ) -> Option<(i64, Turn)> {
        self.all
            .with_store(|table, store| table.turn(store, self.number, events_max, take))
            .flatten()
    }

    /// Returns a revision up to which all events are noted. It is at least the store's revision at the time of the call, and
    /// so never below one that the client has been sent.
    pub(crate) async fn noted_revision(&self) -> Option<i64> {
        let mut goal = None;
        loop {
            let (goal, noted) = self.all.with_store(|table, store| {
                table.note_some(store);
                (*goal.get_or_insert(store.revision()), table.revision)
            })?;
            if noted >= goal {
                return Some(noted);
            }
            yield_now().await;
        }
    }

    /// Whether a watch has had all of its events up to a [noted revision](Self::noted_revision), and has started by the next.
    pub(crate) fn has_reached(&self, id: i64, revision: i64) -> bool {
        self.all
            .table
            .lock()
            .has_reached((self.number, id), revision)
    }

    /// [`Self::has_reached`] for all watches.
    pub(crate) fn have_all_reached(&self, revision: i64) -> bool {
        self.all
            .table
            .lock()
            .have_all_reached(self.number, revision)
    }
}

impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        self.all.table.lock().close(self.number);
        self.all.ended.notify_one();
    }
}
