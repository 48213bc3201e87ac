//! The released view of the contention statistics that the lock index keeps.
//!
//! In a server, the view shows the replica's index. Outside a server, it has an index of its own, which the caller feeds.

use std::collections::BTreeMap;
use std::panic::UnwindSafe;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_state::kv::Store;
use quorate_state::{Change, State};

use super::sequential::{SequenceNumbers, split};
use crate::locks::observe::{Actor, Moment, Step};
use crate::locks::{Locks, lock_of};

/// Contention statistics for the directories of locks and elections. etcd's lock `NAME` is the directory `etcd:NAME`.
#[derive(Debug)]
pub struct LockDirectories {
    max: usize,
    index: Mutex<(Arc<Locks>, Source)>,
    numbers: SequenceNumbers,
}

// Released code may rely on this trait. The index is only used for reports.
impl UnwindSafe for LockDirectories {}

/// What the index was built from. Each source includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Nothing,
    Store,
    State,
    /// A replica owns the index and keeps it up to date.
    Replica,
}

impl LockDirectories {
    /// Tracks at most `max` directories; 0 disables the statistics.
    pub fn new(max: usize) -> Self {
        Self {
            max,
            index: Mutex::new((Arc::new(Locks::new(usize::MAX, max)), Source::Nothing)),
            numbers: SequenceNumbers::default(),
        }
    }

    pub(crate) fn max(&self) -> usize {
        self.max
    }

    /// Makes this a view of a replica's index.
    pub(crate) fn attach(&self, locks: Arc<Locks>) {
        *self.index.lock() = (locks, Source::Replica);
    }

    /// Records the changes of a command, unless a replica does that. `is_sequential` is true if the command may have created
    /// sequential znodes, and `state` is the state after the command.
    pub fn on_changes(&self, changes: &[Change], is_sequential: bool, state: &State, now: Moment) {
        if is_sequential {
            self.numbers.on_changes(changes);
        }
        self.feed(
            Source::State,
            || Step::of_state(state, usize::MAX),
            || Step::of_command((Actor::Server, now), changes, None, state, usize::MAX),
        );
    }

    /// Records the events of the key-value store from `revision` on, unless a replica does that.
    pub fn on_events(&self, store: &Store, revision: i64, now: Moment) {
        if !store.is_importing() {
            self.feed(
                Source::Store,
                || Step::of_store(store),
                || Step::of_events(store, revision.saturating_sub(1), now),
            );
        }
    }

    /// Builds the index on first use of a source, and updates it afterwards.
    fn feed(
        &self,
        from: Source,
        build: impl FnOnce() -> Step,
        update: impl FnOnce() -> Option<Step>,
    ) {
        let (locks, source) = &mut *self.index.lock();
        if self.max > 0 && *source != Source::Replica {
            let step = if *source < from {
                Some(build())
            } else {
                update()
            };
            locks.apply(locks.tracker(), step);
            *source = from.max(*source);
        }
    }

    /// Resets the statistics. Call it when the state is replaced.
    pub fn clear(&self) {
        self.locks().reset_contention();
        self.numbers.clear();
        let (_, source) = &mut *self.index.lock();
        if *source != Source::Replica {
            *source = Source::Nothing;
        }
    }

    /// Returns the number of handovers in each tracked directory.
    pub fn handovers(&self, now_ms: i64) -> BTreeMap<Box<str>, u64> {
        let directories = self.locks().contention(now_ms).0.into_iter();
        directories.map(|(path, it)| (path, it.handovers)).collect()
    }

    fn locks(&self) -> Arc<Locks> {
        Arc::clone(&self.index.lock().0)
    }

    pub(crate) fn numbers(&self) -> &SequenceNumbers {
        &self.numbers
    }
}

/// Returns the lock, election or semaphore for which a sequential znode is queued, by its name alone.
pub fn directory_of(contender: &str) -> Option<&str> {
    split(contender).and(lock_of(contender, |_| false))
}

#[cfg(test)]
mod tests;
