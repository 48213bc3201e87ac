//! Who stands in line for locks and elections: directories whose children are contenders, as the recipes of
//! all common libraries name them. Those of etcd's clients, whose keys are `NAME/LEASE`, are the directory `etcd:NAME`.
//!
//! A directory is known from the moment a second contender comes to it, so that a lock that nobody else wants
//! costs nothing. Its contenders are listed once then; after that each one that comes or goes is noted. The
//! number of directories is bounded, and one that is empty gives its place up after a while: it must not
//! fill a dashboard's database with series.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use quorate_state::kv::{Keys, Pair, Store};
use quorate_state::{Change, ChangeKind, State};

use super::sequential::{SequenceNumbers, place, split};
use crate::locks::names::{self, Access};
use crate::locks::{lock_of, name_and_lease};

/// An empty directory keeps its place for so long.
const IDLE_MS: i64 = 10 * 60 * 1000;

/// No directory with more contenders is followed: listing them would hold up everybody.
const CONTENDERS_MAX: usize = 1_000;

/// Nor one with a longer path, which would be a label.
const PATH_BYTES_MAX: usize = 256;

/// Where the buckets of waiting times end, in milliseconds: from a moment to an hour.
pub(crate) const WAIT_BOUNDS_MS: [u64; 8] = [1, 10, 100, 1_000, 10_000, 60_000, 600_000, 3_600_000];

/// The moment of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// By the leader's clock, so that all servers tell the same times, and those that catch up as well.
    pub time_ms: i64,
    /// Whether it came after the start of this server. What was before decides who stands in line, and
    /// is counted no second time.
    pub is_new: bool,
}

/// What one directory has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contention {
    pub(crate) contenders: usize,
    /// How often the first in line has left, and another was there to follow.
    pub(crate) handovers: u64,
    /// How long contenders have waited to be the first in line.
    pub(crate) waits: [u64; WAIT_BOUNDS_MS.len() + 1],
    pub(crate) waited_ms: u64,
}

#[derive(Debug)]
pub struct LockDirectories {
    max: usize,
    inner: Mutex<Inner>,
    numbers: SequenceNumbers,
}

#[derive(Debug, Default)]
struct Inner {
    directories: BTreeMap<Box<str>, Directory>,
    /// Contenders that came to a directory for which there was no place.
    unfollowed: u64,
}

/// A contender's number, and when it was created.
type Place = (u64, Zxid);

#[derive(Debug, Default)]
struct Directory {
    /// By their numbers, which are in the order in which they came. A candidate to whom leadership is transferred takes
    /// the leader's number, and stands behind it: see `recipes/src/lock/election/transfer.rs`.
    line: BTreeMap<Place, Contender>,
    contention: Contention,
    changed_ms: i64,
}

#[derive(Clone, Debug)]
struct Contender {
    /// Its name without the number.
    prefix: Box<str>,
    /// `None` if it came before the directory was followed.
    since_ms: Option<i64>,
    access: Access,
}

impl LockDirectories {
    /// At most `max` directories are followed; 0 turns all of this off.
    pub fn new(max: usize) -> Self {
        Self {
            max,
            inner: Mutex::default(),
            numbers: SequenceNumbers::default(),
        }
    }

    /// Takes note of what a command has changed. `is_sequential` tells whether it may have made sequential
    /// znodes: other names may end in a number by chance, and count only if a contender moves. `state` is the one after it.
    pub fn on_changes(&self, changes: &[Change], is_sequential: bool, state: &State, now: Moment) {
        for change in changes {
            match change.kind {
                ChangeKind::Created if is_sequential => {}
                ChangeKind::Created | ChangeKind::Deleted if self.max > 0 => {}
                _ => continue,
            }
            let Some((directory, name)) = place(&change.path) else {
                continue;
            };
            let Some((prefix, number)) = split(name) else {
                continue;
            };
            if change.kind == ChangeKind::Deleted {
                self.on_departure(directory, number, prefix, now);
                continue;
            }
            let created = state.stat(&change.path).map_or(Zxid(0), |stat| stat.czxid);
            let place = (number, created);
            if !is_sequential {
                self.on_move(directory, place, prefix, now);
                continue;
            }
            self.numbers.on_created(directory, number);
            if self.max > 0
                && let Some(access) = access_of(prefix)
            {
                let contender = Contender {
                    prefix: prefix.into(),
                    since_ms: Some(now.time_ms),
                    access,
                };
                let children = state.stat(directory).map_or(0, |stat| stat.num_children);
                let children = usize::try_from(children).unwrap_or(0);
                let line = || line_of(directory, state);
                self.on_arrival(directory, (place, contender), || children, line, now);
            }
        }
    }

    /// Takes note of what has happened in the key-value store from `revision` on.
    pub fn on_events(&self, store: &Store, revision: i64, now: Moment) {
        if self.max == 0 || revision > store.revision() || store.is_importing() {
            return;
        }
        for event in store.events_from(revision).into_iter().flatten() {
            let Some((name, _)) = name_and_lease(event.key()) else {
                continue;
            };
            let path = || format!("etcd:{name}");
            let keys = || Keys::with_prefix(format!("{name}/").into());
            let pairs = || store.pairs(&keys()).take(CONTENDERS_MAX + 1);
            match (event.is_put(), event.previous()) {
                (true, None) => {
                    if let Some(arrival) = contender_of(&event.pair(), Some(now.time_ms)) {
                        let line = || pairs().filter_map(|it| contender_of(&it, None)).collect();
                        self.on_arrival(&path(), arrival, || pairs().count(), line, now);
                    }
                }
                (false, Some(gone)) if gone.lease != 0 => {
                    self.on_departure(&path(), gone.create_revision.unsigned_abs(), "", now);
                }
                _ => {}
            }
        }
    }

    /// `children` counts all that is in the directory, and `line` lists its contenders.
    fn on_arrival(
        &self,
        path: &str,
        (place, contender): (Place, Contender),
        children: impl FnOnce() -> usize,
        line: impl FnOnce() -> BTreeMap<Place, Contender>,
        now: Moment,
    ) {
        let mut inner = self.inner.lock();
        if let Some(directory) = inner.directories.get_mut(path) {
            directory.enter(place, contender, now);
            if directory.line.len() > CONTENDERS_MAX {
                inner.directories.remove(path);
            }
            return;
        }
        let children = children();
        if children < 2 {
            return;
        }
        if children > CONTENDERS_MAX
            || path.len() > PATH_BYTES_MAX
            || !inner.has_place(self.max, now.time_ms)
        {
            inner.unfollowed += 1;
            return;
        }
        let mut directory = Directory {
            line: line(),
            changed_ms: now.time_ms,
            ..Directory::default()
        };
        if directory.line.len() < 2 {
            return;
        }
        directory.line.insert(place, contender);
        inner.directories.insert(path.into(), directory);
    }

    /// A contender may have another place from now on. Its old one is given up by the same command.
    fn on_move(&self, path: &str, place: Place, prefix: &str, now: Moment) {
        let mut inner = self.inner.lock();
        if let Some(directory) = inner.directories.get_mut(path) {
            let mut line = directory.line.values();
            let moved = line.find(|contender| &*contender.prefix == prefix);
            if let Some(contender) = moved.cloned() {
                directory.enter(place, contender, now);
            }
        }
    }

    fn on_departure(&self, path: &str, number: u64, prefix: &str, now: Moment) {
        let mut inner = self.inner.lock();
        if let Some(directory) = inner.directories.get_mut(path) {
            directory.leave(number, prefix, now);
        }
    }

    /// The state was replaced: who came and went meanwhile is not known.
    pub fn clear(&self) {
        *self.inner.lock() = Inner::default();
        self.numbers.clear();
    }

    /// All directories by path, and how many contenders came to others.
    pub(crate) fn read(&self, now_ms: i64) -> (BTreeMap<Box<str>, Contention>, u64) {
        let mut inner = self.inner.lock();
        inner.forget_idle(now_ms);
        let directories = inner.directories.iter().map(|(path, directory)| {
            let contention = Contention {
                contenders: directory.line.len(),
                ..directory.contention.clone()
            };
            (path.clone(), contention)
        });
        let directories = directories.collect();
        (directories, inner.unfollowed)
    }

    /// The directories that are followed, each with how often it has changed hands.
    pub fn handovers(&self, now_ms: i64) -> BTreeMap<Box<str>, u64> {
        let directories = self.read(now_ms).0.into_iter();
        directories.map(|(path, it)| (path, it.handovers)).collect()
    }

    pub(crate) fn numbers(&self) -> &SequenceNumbers {
        &self.numbers
    }
}

impl Inner {
    fn has_place(&mut self, max: usize, now_ms: i64) -> bool {
        if self.directories.len() >= max {
            self.forget_idle(now_ms);
        }
        self.directories.len() < max
    }

    fn forget_idle(&mut self, now_ms: i64) {
        self.directories.retain(|_, directory| {
            !directory.line.is_empty() || now_ms.saturating_sub(directory.changed_ms) < IDLE_MS
        });
    }
}

impl Directory {
    fn enter(&mut self, place: Place, contender: Contender, now: Moment) {
        self.changed_ms = now.time_ms;
        let is_first = self.line.is_empty();
        self.line.insert(place, contender);
        if is_first && now.is_new {
            self.note_first(now.time_ms);
        }
    }

    fn leave(&mut self, number: u64, prefix: &str, now: Moment) {
        let mut there = self
            .line
            .range((number, Zxid(i64::MIN))..=(number, Zxid(i64::MAX)));
        let found = there.find(|(_, contender)| &*contender.prefix == prefix);
        let Some(place) = found.map(|(place, _)| *place) else {
            return;
        };
        let was_first = self.line.first_key_value().map(|(first, _)| *first) == Some(place);
        self.line.remove(&place);
        self.changed_ms = now.time_ms;
        if was_first && now.is_new && !self.line.is_empty() {
            self.contention.handovers += 1;
            self.note_first(now.time_ms);
        }
    }

    /// Somebody has become the first in line.
    fn note_first(&mut self, now_ms: i64) {
        let Some((_, first)) = self.line.first_key_value() else {
            return;
        };
        if let (Some(since_ms), Access::Exclusive) = (first.since_ms, first.access) {
            // A leader's clock may be behind that of the one before.
            let waited_ms = u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0);
            let bucket = WAIT_BOUNDS_MS.partition_point(|bound| *bound < waited_ms);
            self.contention.waits[bucket] += 1;
            self.contention.waited_ms += waited_ms;
        }
    }
}

fn line_of(path: &str, state: &State) -> BTreeMap<Place, Contender> {
    let contenders = state.child_names(path).filter_map(|name| {
        let (prefix, number) = split(name)?;
        let stat = state.stat(&format!("{}/{name}", path.trim_end_matches('/')))?;
        let contender = Contender {
            prefix: prefix.into(),
            since_ms: None,
            access: access_of(prefix)?,
        };
        Some(((number, stat.czxid), contender))
    });
    contenders.collect()
}

/// `None` unless the key is named after its own lease.
fn contender_of(pair: &Pair, since_ms: Option<i64>) -> Option<(Place, Contender)> {
    let (_, lease) = name_and_lease(&pair.key)?;
    let contender = Contender {
        prefix: "".into(),
        since_ms,
        access: Access::Exclusive,
    };
    let place = (pair.create_revision.unsigned_abs(), Zxid::ZERO);
    (lease != 0 && lease == pair.lease).then_some((place, contender))
}

/// Returns the lock, election or semaphore for which a sequential znode is queued, by its name alone.
pub fn directory_of(contender: &str) -> Option<&str> {
    split(contender).and(lock_of(contender, |_| false))
}

/// Classifies a contender by its name without the number. Permits of semaphores have no first in line.
fn access_of(prefix: &str) -> Option<Access> {
    let access = names::style_of(prefix)?.access;
    (access != Access::Permit).then_some(access)
}

#[cfg(test)]
mod tests;
