//! The session's watchers: the client-side counterpart of the server's watch tables. Does no I/O.
//!
//! Paths are absolute, as on the wire. The server keeps at most one watch per kind, path and connection; the registry
//! tracks all watchers that share it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use quorate_protocol::request::SetWatches2;
use quorate_protocol::{EventType, Zxid};
use tokio::sync::oneshot;

use super::queue::Queue;
use super::{End, Event};

/// The maximum bytes of paths in one request that restores watches. Well below the smallest frame limit in use.
const SET_WATCHES_BYTES: usize = 128 << 10;

/// The kind of a watch, which determines the events that it reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    /// A one-shot watch on the data of an existing znode.
    Data,
    /// A one-shot watch on a znode that does not exist yet.
    Exist,
    /// A one-shot watch on a znode's children.
    Children,
    /// A watch on a znode that lasts until it is removed.
    Persistent,
    /// A watch on a znode and its descendants that lasts until it is removed.
    Recursive,
}

/// Identifies one watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatcherId {
    pub(crate) kind: Kind,
    pub(crate) path: Arc<str>,
    pub(crate) number: u64,
}

/// The destination of a watcher's events.
#[derive(Debug)]
pub(crate) enum Sink {
    Once(oneshot::Sender<Result<Event, End>>),
    Stream(Arc<Queue>),
}

/// The watch to register if a call succeeds.
#[derive(Debug)]
pub(crate) struct Interest {
    pub(crate) watcher: WatcherId,
    pub(crate) sink: Sink,
    /// The caller dropped the watcher before the response, so the server's watch must be removed.
    pub(crate) is_cancelled: bool,
}

impl Interest {
    /// Returns true if the watch remains after an event.
    pub(crate) fn is_lasting(&self) -> bool {
        matches!(self.watcher.kind, Kind::Persistent | Kind::Recursive)
    }
}

#[derive(Debug)]
struct Watcher {
    number: u64,
    sink: Sink,
}

/// Ordered by path, because the iteration order determines what is sent and which watcher is woken first.
type ByPath = BTreeMap<Arc<str>, Vec<Watcher>>;

/// The session's watchers, by kind and path.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    data: ByPath,
    exist: ByPath,
    children: ByPath,
    persistent: ByPath,
    recursive: ByPath,
}

impl Registry {
    fn table(&mut self, kind: Kind) -> &mut ByPath {
        match kind {
            Kind::Data => &mut self.data,
            Kind::Exist => &mut self.exist,
            Kind::Children => &mut self.children,
            Kind::Persistent => &mut self.persistent,
            Kind::Recursive => &mut self.recursive,
        }
    }

    pub(crate) fn add(&mut self, interest: Interest) {
        let Interest { watcher, sink, .. } = interest;
        let entry = self.table(watcher.kind).entry(watcher.path).or_default();
        entry.push(Watcher {
            number: watcher.number,
            sink,
        });
    }

    /// Removes one watcher. Returns true if it was the last of its kind on its path, so that the server's watch is no
    /// longer needed. An `exists` watcher may be registered as either `Data` or `Exist`.
    pub(crate) fn remove(&mut self, watcher: &WatcherId) -> bool {
        let kinds: &[Kind] = match watcher.kind {
            Kind::Data | Kind::Exist => &[Kind::Data, Kind::Exist],
            Kind::Children => &[Kind::Children],
            Kind::Persistent => &[Kind::Persistent],
            Kind::Recursive => &[Kind::Recursive],
        };
        let mut last = false;
        for &kind in kinds {
            let Entry::Occupied(mut entry) = self.table(kind).entry(Arc::clone(&watcher.path))
            else {
                continue;
            };
            let before = entry.get().len();
            entry.get_mut().retain(|w| w.number != watcher.number);
            last |= entry.get().len() < before && entry.get().is_empty();
            if entry.get().is_empty() {
                entry.remove();
            }
        }
        last
    }

    /// Whether there is any watcher of exactly this path.
    pub(crate) fn watches(&self, path: &str) -> bool {
        [
            &self.data,
            &self.exist,
            &self.children,
            &self.persistent,
            &self.recursive,
        ]
        .iter()
        .any(|table| table.contains_key(path))
    }

    /// Whether there is a watcher of this kind on exactly this path.
    pub(crate) fn watches_as(&self, kind: Kind, path: &str) -> bool {
        match kind {
            Kind::Data | Kind::Exist => {
                self.data.contains_key(path) || self.exist.contains_key(path)
            }
            Kind::Children => self.children.contains_key(path),
            Kind::Persistent => self.persistent.contains_key(path),
            Kind::Recursive => self.recursive.contains_key(path),
        }
    }

    /// Whether there is a one-shot watcher of exactly this path.
    pub(crate) fn watches_once(&self, path: &str) -> bool {
        self.watches_as(Kind::Data, path) || self.watches_as(Kind::Children, path)
    }

    /// Delivers the event to all matching watchers.
    pub(crate) fn fire(&mut self, event: &Event, last_zxid: Zxid) {
        let once: &[Kind] = match event.kind {
            EventType::NodeCreated | EventType::NodeDataChanged => &[Kind::Data, Kind::Exist],
            EventType::NodeDeleted => &[Kind::Data, Kind::Exist, Kind::Children],
            EventType::NodeChildrenChanged => &[Kind::Children],
        };
        for &kind in once {
            let watchers = self.table(kind).remove(event.path.as_str());
            for watcher in watchers.into_iter().flatten() {
                watcher.sink.tell_once(event);
            }
        }
        for watcher in self.persistent.get(&*event.path).into_iter().flatten() {
            watcher.sink.tell(event, last_zxid);
        }
        if matches!(event.kind, EventType::NodeCreated | EventType::NodeDeleted) {
            self.fire_for_parent(event, last_zxid);
        }
        // A recursive watch reports the children's own events instead.
        if event.kind == EventType::NodeChildrenChanged || self.recursive.is_empty() {
            return;
        }
        for path in with_ancestors(&event.path) {
            for watcher in self.recursive.get(path).into_iter().flatten() {
                watcher.sink.tell(event, last_zxid);
            }
        }
    }

    /// Notifies the parent's watchers that a child was created or deleted. If the parent is watched recursively, the
    /// server may send only the child's event.
    fn fire_for_parent(&mut self, event: &Event, last_zxid: Zxid) {
        let path = parent(&event.path);
        if path == event.path {
            return;
        }
        let changed = || Event {
            kind: EventType::NodeChildrenChanged,
            path: path.to_owned(),
            zxid: event.zxid,
        };
        for watcher in self.children.remove(path).into_iter().flatten() {
            watcher.sink.tell_once(&changed());
        }
        // A server that reports zxids keeps both watches, and sends this event itself.
        if event.zxid.is_none() && self.recursive.contains_key(path) {
            for watcher in self.persistent.get(path).into_iter().flatten() {
                watcher.sink.tell(&changed(), last_zxid);
            }
        }
    }

    /// Reports a gap to the recursive watchers of this path, which may have missed events.
    pub(crate) fn note_gap_at(&self, path: &str, since: Zxid) {
        for watcher in self.recursive.get(path).into_iter().flatten() {
            if let Sink::Stream(queue) = &watcher.sink {
                queue.push_gap(since);
            }
        }
    }

    /// Reports a gap to all persistent watchers, which may miss events after a lost connection.
    pub(crate) fn note_gap(&self, since: Zxid) {
        let streams = self.persistent.values().chain(self.recursive.values());
        for watcher in streams.flatten() {
            if let Sink::Stream(queue) = &watcher.sink {
                queue.push_gap(since);
            }
        }
    }

    /// Ends all watchers because the session has ended. With `streams_stay`, streams remain for the next session.
    pub(crate) fn end(&mut self, end: End, streams_stay: bool) {
        let once = [&mut self.data, &mut self.exist, &mut self.children];
        for table in once {
            for (_, watchers) in std::mem::take(table) {
                watchers.into_iter().for_each(|w| w.sink.end(end));
            }
        }
        if streams_stay {
            let streams = self.persistent.values().chain(self.recursive.values());
            for watcher in streams.flatten() {
                if let Sink::Stream(queue) = &watcher.sink {
                    queue.note_lost_session();
                }
            }
            return;
        }
        for table in [&mut self.persistent, &mut self.recursive] {
            for (_, watchers) in std::mem::take(table) {
                watchers.into_iter().for_each(|w| w.sink.end(end));
            }
        }
    }

    /// Returns the requests that restore all watches on a new connection, each of about `bytes_max` at most.
    pub(crate) fn requests(&self, relative_zxid: Zxid, bytes_max: usize) -> Vec<SetWatches2> {
        let bytes_max = bytes_max.min(SET_WATCHES_BYTES);
        let empty = || SetWatches2 {
            relative_zxid,
            data: Vec::new(),
            exist: Vec::new(),
            child: Vec::new(),
            persistent: Vec::new(),
            persistent_recursive: Vec::new(),
        };
        let mut requests = Vec::new();
        let mut current = empty();
        let mut bytes = 0;
        let tables = [
            (Kind::Data, &self.data),
            (Kind::Exist, &self.exist),
            (Kind::Children, &self.children),
            (Kind::Persistent, &self.persistent),
            (Kind::Recursive, &self.recursive),
        ];
        for (kind, table) in tables {
            for path in table.keys() {
                if bytes > 0 && bytes + path.len() > bytes_max {
                    requests.push(std::mem::replace(&mut current, empty()));
                    bytes = 0;
                }
                bytes += path.len() + 4;
                let list = match kind {
                    Kind::Data => &mut current.data,
                    Kind::Exist => &mut current.exist,
                    Kind::Children => &mut current.child,
                    Kind::Persistent => &mut current.persistent,
                    Kind::Recursive => &mut current.persistent_recursive,
                };
                list.push(path.to_string());
            }
        }
        if bytes > 0 {
            requests.push(current);
        }
        requests
    }
}

impl Sink {
    fn tell(&self, event: &Event, last_zxid: Zxid) {
        if let Self::Stream(queue) = self {
            queue.push(event.clone(), last_zxid);
        }
    }

    fn tell_once(self, event: &Event) {
        if let Self::Once(sender) = self {
            // The watcher may have been dropped.
            sender.send(Ok(event.clone())).ok();
        }
    }

    pub(crate) fn end(self, end: End) {
        match self {
            // The watcher may have been dropped.
            Self::Once(sender) => drop(sender.send(Err(end))),
            Self::Stream(queue) => queue.end(end),
        }
    }
}

/// Returns the parent path. The root is its own parent.
pub(crate) fn parent(path: &str) -> &str {
    with_ancestors(path).nth(1).unwrap_or(path)
}

/// The path, its parent, and so on to the root.
fn with_ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| match path.rfind('/') {
        _ if *path == "/" => None,
        Some(0) => Some("/"),
        Some(at) => Some(&path[..at]),
        None => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: EventType, path: &str) -> Event {
        Event {
            kind,
            path: path.to_owned(),
            zxid: None,
        }
    }

    fn id(kind: Kind, path: &str, number: u64) -> WatcherId {
        WatcherId {
            kind,
            path: path.into(),
            number,
        }
    }

    fn once(
        registry: &mut Registry,
        kind: Kind,
        path: &str,
        number: u64,
    ) -> oneshot::Receiver<Result<Event, End>> {
        let (sender, receiver) = oneshot::channel();
        registry.add(Interest {
            watcher: id(kind, path, number),
            sink: Sink::Once(sender),
            is_cancelled: false,
        });
        receiver
    }

    /// Returns the kinds of one-shot watches that an event fires.
    fn fired(kind: EventType) -> Vec<Kind> {
        let mut registry = Registry::default();
        let kinds = [Kind::Data, Kind::Exist, Kind::Children];
        let mut receivers: Vec<_> = kinds
            .iter()
            .map(|&kind| (kind, once(&mut registry, kind, "/a", 0)))
            .collect();
        registry.fire(&event(kind, "/a"), Zxid(1));
        receivers.retain_mut(|(_, receiver)| receiver.try_recv().is_ok());
        receivers.into_iter().map(|(kind, _)| kind).collect()
    }

    #[test]
    fn an_event_fires_only_the_matching_watch_kinds() {
        assert_eq!(fired(EventType::NodeCreated), [Kind::Data, Kind::Exist]);
        assert_eq!(fired(EventType::NodeDataChanged), [Kind::Data, Kind::Exist]);
        assert_eq!(
            fired(EventType::NodeDeleted),
            [Kind::Data, Kind::Exist, Kind::Children]
        );
        assert_eq!(fired(EventType::NodeChildrenChanged), [Kind::Children]);
    }

    #[test]
    fn ancestors_end_at_the_root() {
        assert_eq!(
            with_ancestors("/a/b").collect::<Vec<_>>(),
            ["/a/b", "/a", "/"]
        );
        assert_eq!(with_ancestors("/").collect::<Vec<_>>(), ["/"]);
    }

    #[test]
    fn remove_reports_the_last_watcher_of_a_path() {
        let mut registry = Registry::default();
        let _first = once(&mut registry, Kind::Data, "/a", 1);
        let _second = once(&mut registry, Kind::Data, "/a", 2);
        assert!(!registry.remove(&id(Kind::Data, "/a", 1)));
        assert!(!registry.remove(&id(Kind::Data, "/a", 1)), "it was gone");
        assert!(registry.watches("/a"));
        assert!(registry.remove(&id(Kind::Exist, "/a", 2)));
        assert!(!registry.watches("/a"));
    }

    #[test]
    fn watches_are_restored_in_requests_of_bounded_size() {
        let mut registry = Registry::default();
        let long = "x".repeat(1000);
        let receivers: Vec<_> = (0..500)
            .map(|number| {
                once(
                    &mut registry,
                    Kind::Data,
                    &format!("/{number}{long}"),
                    number,
                )
            })
            .collect();
        let requests = registry.requests(Zxid(9), usize::MAX);
        let paths: usize = requests.iter().map(|request| request.data.len()).sum();
        assert_eq!(paths, receivers.len());
        assert_eq!(requests.len(), 4);
        for request in requests {
            let bytes: usize = request.data.iter().map(String::len).sum();
            assert!(bytes <= SET_WATCHES_BYTES);
            assert_eq!(request.relative_zxid, Zxid(9));
        }
    }
}
