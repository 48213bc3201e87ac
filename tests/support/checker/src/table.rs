//! The watches of a connection, as its answers say that they are.

use std::collections::BTreeSet;

use quorate_protocol::ErrorCode;

use crate::history::{EventKind, Operation, Path, Request, WatchList};
use crate::tree::parent_of;

/// The paths on which each kind waits.
#[derive(Default)]
pub(crate) struct Table {
    /// For data, or for a znode to come.
    pub(crate) data: BTreeSet<Path>,
    pub(crate) children: BTreeSet<Path>,
    pub(crate) persistent: BTreeSet<Path>,
    pub(crate) recursive: BTreeSet<Path>,
}

impl Table {
    pub(crate) fn is_empty(&self) -> bool {
        let lists = [
            &self.data,
            &self.children,
            &self.persistent,
            &self.recursive,
        ];
        lists.iter().all(|paths| paths.is_empty())
    }

    fn lists(&mut self, which: WatchList) -> impl Iterator<Item = &mut BTreeSet<Path>> {
        let lists = [
            (WatchList::Data, &mut self.data),
            (WatchList::Children, &mut self.children),
            (WatchList::Persistent, &mut self.persistent),
            (WatchList::Recursive, &mut self.recursive),
        ];
        let is_meant = move |list| which == list || which == WatchList::Any;
        let meant = lists.into_iter().filter(move |(list, _)| is_meant(*list));
        meant.map(|(_, paths)| paths)
    }

    pub(crate) fn has(&mut self, path: &str, which: WatchList) -> bool {
        self.lists(which).any(|paths| paths.contains(path))
    }

    /// Takes in the watches that an answer leaves, or removes. Those that are set again for data and
    /// children are not among them: some of them have fired.
    pub(crate) fn register(&mut self, operation: &Operation) {
        let is_done = operation.outcome.is_done();
        self.children
            .extend(operation.request.extended_watch(&operation.outcome));
        match &operation.request {
            Request::Exists { path, watch: true }
                // Waits for the znode, too, if there is none.
                if is_done || operation.outcome.error() == Some(ErrorCode::NoNode) =>
            {
                self.data.insert(Path::clone(path));
            }
            Request::GetData { path, watch: true } if is_done => {
                self.data.insert(Path::clone(path));
            }
            Request::GetChildren { path, watch: true } if is_done => {
                self.children.insert(Path::clone(path));
            }
            Request::AddWatch { path, recursive } if is_done => {
                let list = match recursive {
                    true => &mut self.recursive,
                    false => &mut self.persistent,
                };
                list.insert(Path::clone(path));
            }
            Request::RemoveWatches { path, which } if is_done => {
                self.lists(*which).for_each(|paths| {
                    paths.remove(path);
                });
            }
            Request::SetWatches {
                persistent,
                recursive,
                ..
            } if is_done => {
                self.persistent.extend(persistent.iter().cloned());
                self.recursive.extend(recursive.iter().cloned());
            }
            _ => {}
        }
    }

    /// Whether somebody hears of this. One event for all reasons; what waits only once has then fired.
    pub(crate) fn fire(&mut self, path: &str, kind: EventKind) -> bool {
        let persists = self.persistent.contains(path);
        match kind {
            EventKind::ChildrenChanged => self.children.remove(path) || persists,
            kind => {
                let by_data = self.data.remove(path);
                let by_children = kind == EventKind::Deleted && self.children.remove(path);
                by_data || by_children || persists || self.is_below_recursive(path)
            }
        }
    }

    fn is_below_recursive(&self, path: &str) -> bool {
        let parent = parent_of(path).filter(|parent| *parent != path);
        !self.recursive.is_empty()
            && (self.recursive.contains(path)
                || parent.is_some_and(|parent| self.is_below_recursive(parent)))
    }
}
