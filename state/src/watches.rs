//! The watches of all connections, and the events that a change gives them.
//!
//! A [`WatchTable`] belongs to one server and is in no snapshot: a watch lives as long as its
//! connection, and the client registers it again on its next one ([`rearm`]). [`WatchTable::trigger`]
//! turns the changes of one apply into [`Event`]s, in the order of the changes; those of one change
//! in the order of connection numbers. A connection hears of a change at most once per path.
//!
//! Whether a connection may hear of an event is for the caller to decide, by the ACL that comes with
//! it. The watch has fired either way. Nothing here checks paths: a watch may wait on any string.
//!
//! ZooKeeper keeps a table of data watches and one of child watches; standard watches are in one,
//! persistent ones in both, recursive ones in the first. Here a path has one entry per connection,
//! which says in which tables it would be, so an event that concerns both is sent once by
//! construction. Only the counts that operators read still tell the tables apart.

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
    /// The znode is created, deleted or its data set. Left by getData and exists; fires once.
    Data,
    /// A child comes or goes, or the znode is deleted. Left by getChildren; fires once.
    Child,
    /// Both of the above, again and again (addWatch, mode 0).
    Persistent,
    /// The znode or any descendant is created, deleted or its data set, again and again (addWatch,
    /// mode 1). Never an event about children.
    PersistentRecursive,
}

impl WatchKind {
    /// The kind that the mode of an addWatch request asks for; `None` for modes that do not exist.
    pub fn from_add_watch_mode(mode: i32) -> Option<Self> {
        match mode {
            0 => Some(Self::Persistent),
            1 => Some(Self::PersistentRecursive),
            _ => None,
        }
    }
}

/// Which watches checkWatches and removeWatches are about.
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
    /// The type with this number in a request; `None` for numbers that mean nothing.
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

/// An event, for all connections that waited for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The connections that waited, each once, in the order of their numbers.
    pub connections: &'a [u64],
    pub kind: EventType,
    /// The znode concerned. For a recursive watch that is the one that changed, not the one watched.
    pub path: &'a str,
    /// The event is for connections that may READ by this ACL. Empty allows everyone.
    pub acl: &'a Arc<[Acl]>,
}

/// Data watches in numbers, as the command `wchs` shows them.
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
    /// Where to find its watches when it ends: each of them, and some that are gone. Firing a
    /// thousand watches of a thousand connections leaves no time to take each off a list.
    listed: VecDeque<Listed>,
    /// The number of the next path of a connection.
    next_number: u32,
    /// The number of paths that it watches.
    paths: usize,
    /// The number of these that it watches for more than children.
    data_paths: usize,
    /// Their length in all.
    path_bytes: usize,
}

/// A path on a connection's list.
#[derive(Clone, Copy, Debug)]
struct Listed {
    /// The path's, by [`PathHasher`].
    hash: u64,
    /// The [`Watch`] there has the same, or it is another and this one is gone. The number comes again
    /// after 2^32 others, when this entry is long forgotten.
    number: u32,
}

/// How many connections of one path are in ZooKeeper's data table, and how many watch recursively.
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
}

impl Default for WatchTable {
    fn default() -> Self {
        Self::new()
    }
}

impl WatchTable {
    /// An empty table whose hashes anyone can compute; see [`Self::with_seed`].
    pub fn new() -> Self {
        Self::with_seed(0)
    }

    /// An empty table. Clients choose the paths, so a server picks a `seed` they cannot know: no
    /// list of paths then makes the table slow. Nothing that can be seen depends on it.
    pub fn with_seed(seed: u64) -> Self {
        Self {
            paths: Paths::new(),
            connections: ConnectionMap::default(),
            tally: Tally::default(),
            seed: Seed(seed),
        }
    }

    /// Registers a watch. Registering it again changes nothing; kinds on one path add up.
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

    /// Fires the watches that `changes` concern, and hands `deliver` an event for all connections that
    /// waited for the same. Watches that fire once are gone afterwards.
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

    /// Sends one event about `path` to all connections with a `wanted` kind of watch there, and to
    /// recursive watchers of an ancestor if these are wanted.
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

    /// Adds the connections that wait on `path` itself, by number, and uses up what fires once.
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

    /// Whether the connection has such a watch on exactly this path.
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

    /// Removes such watches of the connection on exactly this path. Returns whether there were any.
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

    /// Forgets all watches of a connection that has ended.
    pub fn remove_connection(&mut self, connection: u64) {
        self.remove_some_of(connection, usize::MAX);
    }

    /// Forgets watches of a connection that has ended, on at most so many paths. Returns whether none
    /// are left.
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

    /// All watches, as the metric `watch_count` counts them: a connection counts once per path and
    /// table, so a persistent watch counts twice.
    pub fn watch_count(&self) -> usize {
        self.tally.data + self.tally.child
    }

    /// The number of paths that the connection watches, for a bound per connection.
    pub fn count_of(&self, connection: u64) -> usize {
        self.connections
            .get(&connection)
            .map_or(0, |watching| watching.paths)
    }

    /// The bytes of all paths that the connection watches: any string can be watched, so their
    /// number alone bounds nothing.
    pub fn path_bytes_of(&self, connection: u64) -> usize {
        self.connections
            .get(&connection)
            .map_or(0, |watching| watching.path_bytes)
    }

    /// The data table in numbers (`wchs`). Child watches have never been part of it.
    pub fn data_watch_summary(&self) -> WatchSummary {
        WatchSummary {
            connections: self.tally.data_connections,
            paths: self.tally.data_paths,
            total: self.tally.data,
        }
    }

    /// The data table by connection (`wchc`); connections and their paths in order.
    pub fn by_connection(&self) -> impl Iterator<Item = (u64, Vec<&str>)> {
        let mut rows: Vec<(u64, &str)> = self.data_watches().collect();
        rows.sort_unstable();
        grouped(rows)
    }

    /// The data table by path (`wchp`); paths and their connections in order.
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
    /// Puts a path on the list, and returns the number it has there.
    fn list(&mut self, hash: u64) -> u32 {
        let number = self.next_number;
        self.next_number = number.wrapping_add(1);
        self.listed.push_back(Listed { hash, number });
        number
    }

    /// Looks at the oldest on the list, if most of it must be gone: at more than come with each watch,
    /// and never at many.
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
    /// Whether this entry is about the connection's present watches on this path.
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

    /// Accounts for one connection on one path, which had the kinds `old` and now has `new`.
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
            }
            (false, true) => {
                connection.paths -= 1;
                connection.path_bytes -= path_bytes;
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

/// `None` for the root.
fn parent_of(path: &str) -> Option<&str> {
    match path.rsplit_once('/')? {
        ("", "") => None,
        ("", _) => Some("/"),
        (parent, _) => Some(parent),
    }
}

/// Turns sorted pairs into groups by their first half.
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
