//! The watches of all connections, and the events that changes trigger.
//!
//! A [`WatchTable`] is local to one server and is not part of snapshots. A watch lives as long as
//! its connection, and the client registers it again after reconnecting ([`rearm`]).
//! [`WatchTable::trigger`] turns the changes of one apply into [`Event`]s, ordered by change and
//! then by connection number. A connection is notified of a change at most once per path.
//!
//! The caller decides whether a connection may receive an event, using the ACL attached to it. The
//! watch counts as fired either way. Paths are not validated here: any string can be watched.
//!
//! ZooKeeper keeps one table of data watches and one of child watches. A standard watch is in one
//! of them, a persistent watch in both, and a recursive watch in the data table. Here, a path has
//! one entry per connection that records which tables it would be in, so an event that concerns
//! both is sent only once. Only the counts reported to operators still distinguish the tables.

mod path_hasher;
mod paths;
mod rearm;
mod watchers;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use hashbrown::hash_table::OccupiedEntry;
use quorate_protocol::{Acl, EventType};

use crate::applied::{Change, ChangeKind};
use crate::connection_map::ConnectionMap;

use path_hasher::{PathHasher, Seed};
use paths::Paths;
pub use rearm::rearm;
use watchers::{Kinds, Watch, Watchers};

/// The events that a watch waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WatchKind {
    /// Fires once when the znode is created, deleted or its data is set. Registered by getData and
    /// exists.
    Data,
    /// Fires once when a child is created or deleted, or the znode is deleted. Registered by
    /// getChildren.
    Child,
    /// Fires repeatedly for both data and child events (addWatch, mode 0).
    Persistent,
    /// Fires repeatedly when the znode or any descendant is created, deleted or its data is set
    /// (addWatch, mode 1). Never fires child events.
    PersistentRecursive,
}

impl WatchKind {
    /// Returns the kind for an addWatch request's mode, or `None` if the mode is invalid.
    pub fn from_add_watch_mode(mode: i32) -> Option<Self> {
        match mode {
            0 => Some(Self::Persistent),
            1 => Some(Self::PersistentRecursive),
            _ => None,
        }
    }
}

/// Selects the watches that checkWatches and removeWatches apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WatcherType {
    Children,
    Data,
    /// Every watch on the path, persistent ones included.
    Any,
    Persistent,
    PersistentRecursive,
}

impl WatcherType {
    /// Returns the type for a request's code, or `None` if the code is invalid.
    pub fn from_code(code: i32) -> Option<Self> {
        match code {
            1 => Some(Self::Children),
            2 => Some(Self::Data),
            3 => Some(Self::Any),
            4 => Some(Self::Persistent),
            5 => Some(Self::PersistentRecursive),
            _ => None,
        }
    }

    fn kinds(self) -> Kinds {
        match self {
            Self::Children => Kinds::CHILD,
            Self::Data => Kinds::DATA,
            Self::Any => Kinds::ALL,
            Self::Persistent => Kinds::PERSISTENT,
            Self::PersistentRecursive => Kinds::RECURSIVE,
        }
    }
}

/// An event, with all the connections that were watching for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The watching connections, in ascending order and without duplicates.
    pub connections: &'a [u64],
    pub kind: EventType,
    /// The affected znode. For a recursive watch, this is the changed znode, not the watched one.
    pub path: &'a str,
    /// Only connections that this ACL grants READ may receive the event. An empty ACL allows all.
    pub acl: &'a Arc<[Acl]>,
}

/// Data watch counts, as reported by the `wchs` command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchSummary {
    pub connections: usize,
    pub paths: usize,
    pub total: usize,
}

/// The watches of one server's connections.
#[derive(Clone, Debug)]
pub struct WatchTable {
    /// Hashed by [`PathHasher`].
    paths: Paths,
    connections: ConnectionMap<Watching>,
    tally: Tally,
    seed: Seed,
}

/// A path with watches.
#[derive(Clone, Debug)]
struct WatchedPath {
    path: Box<str>,
    watchers: Watchers,
    tally: PathTally,
}

/// A connection with watches.
#[derive(Clone, Debug, Default)]
struct Watching {
    /// Locates the connection's watches when it closes. May include stale entries, because removing
    /// them eagerly would be too slow when one change fires a thousand connections' watches.
    listed: VecDeque<Listed>,
    /// The number to assign to the next entry in `listed`.
    next_number: u32,
    /// The number of paths that the connection watches.
    paths: usize,
    /// The number of those paths that have a watch other than a child watch.
    data_paths: usize,
    /// The total length of the watched paths, in bytes.
    path_bytes: usize,
}

/// A path on a connection's list.
#[derive(Clone, Copy, Debug)]
struct Listed {
    /// The path's hash, from [`PathHasher`].
    hash: u64,
    /// Equals the number of the path's [`Watch`], unless this entry is stale. Numbers repeat after
    /// 2^32 entries, long after a stale one has been removed.
    number: u32,
}

/// Counts a path's connections that are in ZooKeeper's data table, and that watch recursively.
#[derive(Clone, Copy, Debug, Default)]
struct PathTally {
    data: usize,
    recursive: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    data: usize,
    child: usize,
    recursive: usize,
    data_paths: usize,
    data_connections: usize,
    path_bytes: usize,
}

impl Default for WatchTable {
    fn default() -> Self {
        Self::new()
    }
}

impl WatchTable {
    /// Creates an empty table with predictable hashes; see [`Self::with_seed`].
    pub fn new() -> Self {
        Self::with_seed(0)
    }

    /// Creates an empty table. Clients choose the paths, so a server should use a secret `seed` to
    /// prevent hash flooding. The seed does not affect observable behaviour.
    pub fn with_seed(seed: u64) -> Self {
        Self {
            paths: Paths::new(),
            connections: ConnectionMap::default(),
            tally: Tally::default(),
            seed: Seed(seed),
        }
    }

    /// Registers a watch. This is idempotent, and different kinds on one path accumulate.
    pub fn add(&mut self, connection: u64, path: &str, kind: WatchKind) {
        let Self {
            paths,
            connections,
            tally,
            seed,
        } = self;
        let hash = PathHasher::hash(*seed, path);
        let watched = paths
            .of_mut(hash)
            .entry(
                hash,
                |watched| &*watched.path == path,
                |watched| PathHasher::hash(*seed, &watched.path),
            )
            .or_insert_with(|| WatchedPath::new(path))
            .into_mut();
        let watching = connections.entry(connection).or_default();
        let old = watched.watchers.get(connection);
        let mut new = Watch {
            kinds: old.kinds.with(Kinds::of(kind)),
            ..old
        };
        if new == old {
            return;
        }
        if old.kinds.is_empty() {
            new.number = watching.list(hash);
        }
        watched.watchers.set(connection, new);
        tally.change(watched, watching, old.kinds, new.kinds);
        watching.tidy(connection, paths);
    }

    /// Fires the watches affected by `changes`, calling `deliver` once per event with all its
    /// recipients. One-shot watches are removed.
    pub fn trigger(&mut self, changes: &[Change], deliver: &mut impl FnMut(Event<'_>)) {
        for change in changes {
            if self.watch_count() == 0 {
                return;
            }
            let Change {
                kind,
                path,
                acl,
                parent_acl,
            } = change;
            match kind {
                ChangeKind::Created => {
                    self.fire(path, EventType::NodeCreated, Kinds::IN_DATA, acl, deliver);
                    self.fire_children(path, parent_acl, deliver);
                }
                ChangeKind::Deleted => {
                    // A connection with both a data watch and a child watch on the path gets one
                    // event, which uses up both.
                    self.fire(path, EventType::NodeDeleted, Kinds::ALL, acl, deliver);
                    self.fire_children(path, parent_acl, deliver);
                }
                ChangeKind::DataChanged => {
                    let event = EventType::NodeDataChanged;
                    self.fire(path, event, Kinds::IN_DATA, acl, deliver);
                }
            }
        }
    }

    fn fire_children(
        &mut self,
        child: &str,
        acl: &Arc<[Acl]>,
        deliver: &mut impl FnMut(Event<'_>),
    ) {
        if let Some(parent) = parent_of(child) {
            let event = EventType::NodeChildrenChanged;
            self.fire(parent, event, Kinds::IN_CHILD, acl, deliver);
        }
    }

    /// Sends one event about `path` to all connections with a `wanted` kind of watch on it, and to
    /// recursive watchers of its ancestors if `wanted` includes recursive watches.
    fn fire(
        &mut self,
        path: &str,
        kind: EventType,
        wanted: Kinds,
        acl: &Arc<[Acl]>,
        deliver: &mut impl FnMut(Event<'_>),
    ) {
        let mut recipients = Vec::new();
        if wanted.intersects(Kinds::RECURSIVE) && self.tally.recursive > 0 {
            self.recursive_above(path, &mut recipients);
        }
        let above = recipients.len();
        self.fire_here(path, wanted, &mut recipients);
        if above > 0 {
            recipients.sort_unstable();
            recipients.dedup();
        }
        if !recipients.is_empty() {
            deliver(Event {
                connections: &recipients,
                kind,
                path,
                acl,
            });
        }
    }

    /// Adds the connections that watch an ancestor of `path` recursively, in any order.
    fn recursive_above(&self, path: &str, recipients: &mut Vec<u64>) {
        PathHasher::for_each_ancestor(self.seed, path, |hash, ancestor| {
            let found = self
                .paths
                .of(hash)
                .find(hash, |watched| &*watched.path == ancestor)
                .filter(|watched| watched.tally.recursive > 0);
            if let Some(watched) = found {
                recipients.extend(watched.watchers.of_kind(Kinds::RECURSIVE));
            }
        });
    }

    /// Adds the connections that watch `path` itself, in ascending order, and removes the one-shot
    /// watches that fire.
    fn fire_here(&mut self, path: &str, wanted: Kinds, recipients: &mut Vec<u64>) {
        let Self {
            paths,
            connections,
            tally,
            seed,
        } = self;
        let hash = PathHasher::hash(*seed, path);
        let Ok(mut entry) = paths
            .of_mut(hash)
            .find_entry(hash, |watched| &*watched.path == path)
        else {
            return;
        };
        let used_up = wanted.that_fire_once();
        let watched = entry.get_mut();
        let mut watchers = mem::take(&mut watched.watchers);
        watchers.take_kinds(|connection, kinds| {
            if !kinds.intersects(wanted) {
                return;
            }
            recipients.push(connection);
            if kinds.intersects(used_up) {
                let old = mem::replace(kinds, kinds.without(used_up));
                let watching = connections.get_mut(&connection);
                let watching = watching.expect("who watches is known");
                tally.change(watched, watching, old, *kinds);
                if watching.paths == 0 {
                    connections.remove(&connection);
                }
            }
        });
        if watchers.is_empty() {
            entry.remove();
            paths.give_back_memory(hash, *seed);
        } else {
            watched.watchers = watchers;
        }
    }

    /// Returns true if the connection has a watch of this type on exactly this path.
    pub fn contains(&self, connection: u64, path: &str, watcher_type: WatcherType) -> bool {
        let hash = PathHasher::hash(self.seed, path);
        self.paths
            .of(hash)
            .find(hash, |watched| &*watched.path == path)
            .is_some_and(|watched| {
                let watch = watched.watchers.get(connection);
                watch.kinds.intersects(watcher_type.kinds())
            })
    }

    /// Removes the connection's watches of this type on exactly this path. Returns true if there
    /// were any.
    pub fn remove(&mut self, connection: u64, path: &str, watcher_type: WatcherType) -> bool {
        let hash = PathHasher::hash(self.seed, path);
        let found = self
            .paths
            .of_mut(hash)
            .find_entry(hash, |watched| &*watched.path == path);
        let (Ok(entry), Some(watching)) = (found, self.connections.get_mut(&connection)) else {
            return false;
        };
        let kinds = watcher_type.kinds();
        let removed = self.tally.remove(entry, connection, watching, kinds);
        if watching.paths == 0 {
            self.connections.remove(&connection);
        }
        self.paths.give_back_memory(hash, self.seed);
        removed
    }

    /// Removes all watches of a closed connection.
    pub fn remove_connection(&mut self, connection: u64) {
        self.remove_some_of(connection, usize::MAX);
    }

    /// Removes a closed connection's watches on at most `max` paths. Returns true if none remain.
    pub fn remove_some_of(&mut self, connection: u64, max: usize) -> bool {
        let Some(watching) = self.connections.get_mut(&connection) else {
            return true;
        };
        for _ in 0..max {
            let Some(listed) = watching.listed.pop_front() else {
                break;
            };
            let found = self
                .paths
                .of_mut(listed.hash)
                .find_entry(listed.hash, |watched| listed.is_of(connection, watched));
            if let Ok(entry) = found {
                self.tally.remove(entry, connection, watching, Kinds::ALL);
                self.paths.give_back_memory(listed.hash, self.seed);
            }
        }
        let is_over = watching.paths == 0;
        if is_over {
            self.connections.remove(&connection);
        }
        is_over
    }

    /// Returns the value of the `watch_count` metric. A connection counts once per path and table,
    /// so a persistent watch counts twice.
    pub fn watch_count(&self) -> usize {
        self.tally.data + self.tally.child
    }

    /// Returns the number of paths that the connection watches, for the per-connection limit.
    pub fn count_of(&self, connection: u64) -> usize {
        self.connections
            .get(&connection)
            .map_or(0, |watching| watching.paths)
    }

    /// Returns the total length in bytes of the paths that the connection watches. Any string can
    /// be watched, so the path count alone does not bound memory.
    pub fn path_bytes_of(&self, connection: u64) -> usize {
        self.connections
            .get(&connection)
            .map_or(0, |watching| watching.path_bytes)
    }

    /// Returns the sum of [`Self::path_bytes_of`] over all connections.
    pub fn path_bytes(&self) -> usize {
        self.tally.path_bytes
    }

    /// Returns the data table's counts (`wchs`), which have never included child watches.
    pub fn data_watch_summary(&self) -> WatchSummary {
        WatchSummary {
            connections: self.tally.data_connections,
            paths: self.tally.data_paths,
            total: self.tally.data,
        }
    }

    /// Lists the data table by connection (`wchc`), with connections and paths sorted.
    pub fn by_connection(&self) -> impl Iterator<Item = (u64, Vec<&str>)> {
        let mut rows: Vec<(u64, &str)> = self.data_watches().collect();
        rows.sort_unstable();
        grouped(rows)
    }

    /// Lists the data table by path (`wchp`), with paths and connections sorted.
    pub fn by_path(&self) -> impl Iterator<Item = (&str, Vec<u64>)> {
        let mut rows: Vec<(&str, u64)> = self.data_watches().map(|(c, path)| (path, c)).collect();
        rows.sort_unstable();
        grouped(rows)
    }

    fn data_watches(&self) -> impl Iterator<Item = (u64, &str)> {
        self.paths.iter().flat_map(|watched| {
            watched
                .watchers
                .of_kind(Kinds::IN_DATA)
                .map(|connection| (connection, &*watched.path))
        })
    }
}

impl WatchedPath {
    fn new(path: &str) -> Self {
        Self {
            path: path.into(),
            watchers: Watchers::default(),
            tally: PathTally::default(),
        }
    }
}

impl Watching {
    /// Appends a path to the list, and returns the entry's number.
    fn list(&mut self, hash: u64) -> u32 {
        let number = self.next_number;
        self.next_number = number.wrapping_add(1);
        self.listed.push_back(Listed { hash, number });
        number
    }

    /// Prunes the oldest stale entries if most of the list is stale. Each call checks a few
    /// entries: more than a new watch adds, but few enough to keep the cost constant.
    fn tidy(&mut self, connection: u64, paths: &Paths) {
        const AT_ONCE: usize = 4;
        const SPARE: usize = 16;
        for _ in 0..AT_ONCE {
            if self.listed.len() <= 2 * self.paths + SPARE {
                return;
            }
            let Some(oldest) = self.listed.pop_front() else {
                return;
            };
            let is_of = |watched: &WatchedPath| oldest.is_of(connection, watched);
            if paths.of(oldest.hash).find(oldest.hash, is_of).is_some() {
                self.listed.push_back(oldest);
            }
        }
        if self.listed.len() < self.listed.capacity() / 8 {
            self.listed.shrink_to(2 * self.listed.len());
        }
    }
}

impl Listed {
    /// Returns true if this entry refers to the connection's current watches on this path.
    fn is_of(self, connection: u64, watched: &WatchedPath) -> bool {
        let watch = watched.watchers.get(connection);
        !watch.kinds.is_empty() && watch.number == self.number
    }
}

impl Tally {
    /// Removes `kinds` of a connection on a path, and the path if it has no other watches. Returns
    /// whether it had any of them.
    fn remove(
        &mut self,
        mut entry: OccupiedEntry<'_, WatchedPath>,
        connection: u64,
        watching: &mut Watching,
        kinds: Kinds,
    ) -> bool {
        let watched = entry.get_mut();
        let old = watched.watchers.get(connection);
        if !old.kinds.intersects(kinds) {
            return false;
        }
        let left = old.kinds.without(kinds);
        let watch = Watch { kinds: left, ..old };
        watched.watchers.set(connection, watch);
        self.change(watched, watching, old.kinds, left);
        if watched.watchers.is_empty() {
            entry.remove();
        }
        true
    }

    /// Updates the counts after one connection's kinds on one path change from `old` to `new`.
    fn change(
        &mut self,
        watched: &mut WatchedPath,
        connection: &mut Watching,
        old: Kinds,
        new: Kinds,
    ) {
        let path_bytes = watched.path.len();
        match (old.is_empty(), new.is_empty()) {
            (true, false) => {
                connection.paths += 1;
                connection.path_bytes += path_bytes;
                self.path_bytes += path_bytes;
            }
            (false, true) => {
                connection.paths -= 1;
                connection.path_bytes -= path_bytes;
                self.path_bytes -= path_bytes;
            }
            _ => {}
        }
        let path = &mut watched.tally;
        let count = |count: &mut usize, kinds: Kinds| match (
            old.intersects(kinds),
            new.intersects(kinds),
        ) {
            (false, true) => *count += 1,
            (true, false) => *count -= 1,
            _ => {}
        };
        count(&mut self.data, Kinds::IN_DATA);
        count(&mut self.child, Kinds::IN_CHILD);
        count(&mut self.recursive, Kinds::RECURSIVE);
        count(&mut path.recursive, Kinds::RECURSIVE);

        let any = |count: usize| usize::from(count > 0);
        let before = (any(path.data), any(connection.data_paths));
        count(&mut path.data, Kinds::IN_DATA);
        count(&mut connection.data_paths, Kinds::IN_DATA);
        self.data_paths = self.data_paths + any(path.data) - before.0;
        self.data_connections = self.data_connections + any(connection.data_paths) - before.1;
    }
}

/// Returns the parent's path, or `None` for the root.
fn parent_of(path: &str) -> Option<&str> {
    match path.rsplit_once('/')? {
        ("", "") => None,
        ("", _) => Some("/"),
        (parent, _) => Some(parent),
    }
}

/// Groups sorted pairs by their first element.
fn grouped<K: PartialEq + Copy, V>(rows: Vec<(K, V)>) -> impl Iterator<Item = (K, Vec<V>)> {
    let mut rows = rows.into_iter().peekable();
    std::iter::from_fn(move || {
        let (key, first) = rows.next()?;
        let mut group = vec![first];
        while let Some((_, value)) = rows.next_if(|(next, _)| *next == key) {
            group.push(value);
        }
        Some((key, group))
    })
}

#[cfg(test)]
mod tests;
