//! The connections that watch one path.
//!
//! Most paths have one watcher, but some are watched by every client. A short list becomes a tree
//! when it grows, so that both cases are cheap. Both are ordered by connection number.

use std::collections::BTreeMap;
use std::mem;

use super::WatchKind;

/// The kinds of watch that one connection has on one path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Kinds(u8);

impl Kinds {
    pub(super) const DATA: Self = Self(1);
    pub(super) const CHILD: Self = Self(2);
    pub(super) const PERSISTENT: Self = Self(4);
    pub(super) const RECURSIVE: Self = Self(8);
    pub(super) const ALL: Self = Self(15);
    /// The watches that ZooKeeper keeps in its table of data watches.
    pub(super) const IN_DATA: Self = Self(1 | 4 | 8);
    /// The watches that ZooKeeper keeps in its table of child watches.
    pub(super) const IN_CHILD: Self = Self(2 | 4);

    pub(super) fn of(kind: WatchKind) -> Self {
        match kind {
            WatchKind::Data => Self::DATA,
            WatchKind::Child => Self::CHILD,
            WatchKind::Persistent => Self::PERSISTENT,
            WatchKind::PersistentRecursive => Self::RECURSIVE,
        }
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn that_fire_once(self) -> Self {
        self.without(Self::PERSISTENT.with(Self::RECURSIVE))
    }
}

/// The watches of one connection on a path, and the path's number in that connection's list: see
/// [`super::Watching`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Watch {
    pub(super) kinds: Kinds,
    pub(super) number: u32,
}

/// Connections with at least one kind of watch each.
#[derive(Clone, Debug)]
pub(super) enum Watchers {
    Few(Vec<(u64, Watch)>),
    Many(BTreeMap<u64, Watch>),
}

/// Up to this length, shifting entries on insertion is cheaper than a tree.
const FEW: usize = 64;

impl Default for Watchers {
    fn default() -> Self {
        Self::Few(Vec::new())
    }
}

impl Watchers {
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Few(list) => list.is_empty(),
            Self::Many(tree) => tree.is_empty(),
        }
    }

    /// Returns the connection's watches, which are empty if it does not watch this path.
    pub(super) fn get(&self, connection: u64) -> Watch {
        match self {
            Self::Few(list) => list
                .binary_search_by_key(&connection, |entry| entry.0)
                .map_or(Watch::default(), |index| list[index].1),
            Self::Many(tree) => tree.get(&connection).copied().unwrap_or_default(),
        }
    }

    /// Sets the connection's watches. An empty set removes the connection.
    pub(super) fn set(&mut self, connection: u64, watch: Watch) {
        let is_empty = watch.kinds.is_empty();
        match self {
            Self::Few(list) => {
                let found = list.binary_search_by_key(&connection, |entry| entry.0);
                match found {
                    Ok(index) if is_empty => {
                        list.remove(index);
                    }
                    Ok(index) => list[index].1 = watch,
                    Err(_) if is_empty => {}
                    Err(index) if list.len() < FEW => {
                        // The usual path has one watcher, and there are many such paths.
                        if list.capacity() == 0 {
                            list.reserve_exact(1);
                        }
                        list.insert(index, (connection, watch));
                    }
                    Err(_) => {
                        let mut tree: BTreeMap<_, _> = mem::take(list).into_iter().collect();
                        tree.insert(connection, watch);
                        *self = Self::Many(tree);
                    }
                }
            }
            Self::Many(tree) => {
                if is_empty {
                    tree.remove(&connection);
                } else {
                    tree.insert(connection, watch);
                }
            }
        }
    }

    /// Calls `take` for every connection in order, letting it remove watch kinds, then removes the
    /// connections that have none left.
    pub(super) fn take_kinds(&mut self, mut take: impl FnMut(u64, &mut Kinds)) {
        let mut left = 0;
        let mut take = |connection: u64, watch: &mut Watch| {
            take(connection, &mut watch.kinds);
            left += usize::from(!watch.kinds.is_empty());
        };
        match self {
            Self::Few(list) => {
                for (connection, watch) in list.iter_mut() {
                    take(*connection, watch);
                }
                list.retain(|(_, watch)| !watch.kinds.is_empty());
            }
            Self::Many(tree) => {
                for (connection, watch) in tree.iter_mut() {
                    take(*connection, watch);
                }
                // Usually all connections are removed or none. Removing thousands one by one costs
                // ten times as much as clearing.
                if left == 0 {
                    tree.clear();
                } else if left < tree.len() {
                    tree.retain(|_, watch| !watch.kinds.is_empty());
                }
            }
        }
    }

    /// The connections with any of these kinds, in order.
    pub(super) fn of_kind(&self, wanted: Kinds) -> impl Iterator<Item = u64> {
        let (list, tree) = match self {
            Self::Few(list) => (Some(list), None),
            Self::Many(tree) => (None, Some(tree)),
        };
        let list = list.into_iter().flatten().copied();
        let tree = tree.into_iter().flatten().map(|(c, watch)| (*c, *watch));
        list.chain(tree)
            .filter(move |(_, watch)| watch.kinds.intersects(wanted))
            .map(|(connection, _)| connection)
    }
}
