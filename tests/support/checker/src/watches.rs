//! Watches, held against the log: for each connection, which events it had to get, and when.
//!
//! An answer's zxid says exactly when a watch was registered, and each change of the log after that
//! fires it or does not. So the events of a connection are determined, but for the last ones, which
//! it may not have lived to see. An event has to come before any answer whose zxid is not lower than
//! the change's. Where arrivals were not recorded, nothing is judged.

use std::collections::{BTreeSet, VecDeque};

use quorate_protocol::{Acl, ErrorCode, Id, Perms};

use crate::history::{EventKind, Operation, Path, Request, WatchEvent};
use crate::index::Arrival;
use crate::judge::Judge;
use crate::oracle::{Oracle, may_read};
use crate::promise::Promise;
use crate::table::Table;
use crate::tree::{Znode, parent_of};

pub(crate) fn judge(judge: &Judge<'_>, oracle: &Oracle<'_>) {
    if !judge.history.header.promises.replies_name_their_state {
        return;
    }
    for (number, connection) in &judge.index.connections {
        let (client, server) = (connection.client, connection.server);
        let mut watcher = Watcher {
            judge,
            oracle,
            place: format!("client {client}, connection {number} to server {server}"),
            table: Table::default(),
            next: 0,
            due: VecDeque::new(),
            missed: Vec::new(),
            unplaced: Vec::new(),
            identities: Vec::new(),
            known: 0,
            last_event: i64::MIN,
        };
        for arrival in connection.arrivals() {
            match arrival {
                Arrival::Answer(index, operation) => watcher.on_answer(index, operation),
                Arrival::Event(event) => watcher.on_event(event),
            }
        }
    }
}

/// An event that has to come, unless the connection ends first.
#[derive(Clone, Debug)]
struct Due {
    zxid: i64,
    kind: EventKind,
    path: Path,
    /// Whether the client may read what it is about; `None` if that is not known.
    may_read: Option<bool>,
}

/// One connection's watches, as they have to be.
struct Watcher<'a, 'h> {
    judge: &'a Judge<'h>,
    oracle: &'a Oracle<'h>,
    place: String,
    table: Table,
    /// The first change that has not fired yet.
    next: usize,
    due: VecDeque<Due>,
    /// Events that were due and did not come in time: they may come late.
    missed: Vec<Due>,
    /// Events without a zxid: made up for a watch that is set again, whose answer follows.
    unplaced: Vec<(EventKind, &'h Path)>,
    /// Identities that the client has proved. When the server knew of the last ones is not known before the
    /// next answer, since the answer to a proof has no zxid.
    identities: Vec<Id>,
    /// How many of them the server knew at the last answer.
    known: usize,
    last_event: i64,
}

impl<'h> Watcher<'_, 'h> {
    fn violation(&self, promise: Promise, what: impl FnOnce() -> String) {
        let told = || format!("{}: {}", self.place, what());
        self.judge.violation(promise, told);
    }

    /// Fires all changes up to a zxid.
    fn advance(&mut self, zxid: i64) {
        let changes = &self.oracle.changes;
        if self.table.is_empty() {
            // Nothing before the first watch matters, and there may be a lot of it.
            let next = changes.partition_point(|(at, _)| *at <= zxid);
            self.next = next.max(self.next);
        }
        while let Some((at, change)) = changes.get(self.next)
            && *at <= zxid
        {
            self.next += 1;
            self.fire(*at, &change.path, change.kind, change.acl.as_deref());
            if change.kind != EventKind::DataChanged
                && let Some(parent) = parent_of(&change.path)
            {
                let acl = change.parent_acl.as_deref();
                self.fire(*at, parent, EventKind::ChildrenChanged, acl);
            }
        }
    }

    fn fire(&mut self, zxid: i64, path: &str, kind: EventKind, acl: Option<&[Acl]>) {
        if self.table.fire(path, kind) {
            let before = may_read(acl, Perms::READ, &self.identities[..self.known]);
            let after = may_read(acl, Perms::READ, &self.identities);
            self.due.push_back(Due {
                zxid,
                kind,
                path: path.into(),
                may_read: after.filter(|_| before == after),
            });
        }
    }

    fn on_event(&mut self, event: &'h WatchEvent) {
        let Some(zxid) = event.zxid else {
            self.unplaced.push((event.kind, &event.path));
            return;
        };
        self.judge.count(|tally| tally.events_checked += 1);
        self.advance(zxid);
        if zxid < self.last_event {
            self.violation(Promise::EventsInOrder, || {
                format!("after {:#x} came {event:?}", self.last_event)
            });
        }
        self.last_event = self.last_event.max(zxid);
        let is_it =
            |due: &Due| due.zxid == zxid && due.kind == event.kind && due.path == event.path;
        if let Some(at) = self.due.iter().position(is_it) {
            let due = self.due.remove(at);
            if due.is_some_and(|due| due.may_read == Some(false)) {
                self.violation(Promise::EventsRespectAcls, || {
                    format!("{event:?} about what it may not read")
                });
            }
            // What is due before it, of an earlier change, did not come in its place.
            let overtaken = self.due.iter().take_while(|due| due.zxid < zxid).count();
            self.miss(overtaken, Promise::WatchesFire, || format!("{event:?}"));
        } else if let Some(at) = self.missed.iter().position(is_it) {
            // Its lateness has been told.
            self.missed.swap_remove(at);
        } else {
            self.violation(Promise::NoFalseEvents, || {
                format!("nothing watched and changed makes {event:?}")
            });
        }
    }

    /// The first few that are due have not come, and cannot come in time any more.
    fn miss(&mut self, count: usize, promise: Promise, before: impl Fn() -> String) {
        let missed: Vec<Due> = self.due.drain(..count).collect();
        for due in missed.iter().filter(|due| due.may_read == Some(true)) {
            self.violation(promise, || {
                format!("{due:?} did not come before {}", before())
            });
        }
        self.missed.extend(missed);
    }

    fn on_answer(&mut self, index: usize, operation: &'h Operation) {
        let zxid = operation.outcome.zxid().unwrap_or_default();
        let is_done = operation.outcome.is_done();
        if let (Request::Authenticate { identity }, true) = (&operation.request, is_done) {
            self.identities.push(identity.clone());
        }
        if zxid <= 0 {
            return;
        }
        self.advance(zxid);
        self.known = self.identities.len();
        self.miss(self.due.len(), Promise::EventsComeFirst, || {
            operation.to_string()
        });
        let unplaced = std::mem::take(&mut self.unplaced);
        match &operation.request {
            Request::SetWatches { .. } if is_done => {
                let found = self.oracle.rearmed.get(&index);
                self.rearm(operation, found.map_or(&[], Vec::as_slice), unplaced);
            }
            Request::SetWatches { .. } => {}
            _ if !unplaced.is_empty() => self.violation(Promise::NoFalseEvents, || {
                format!("{unplaced:?} without a zxid, before {operation}")
            }),
            _ => {}
        }
        if let Request::RemoveWatches { path, which } = &operation.request {
            let had = self.table.has(path, *which);
            let says_so = is_done || operation.outcome.error() == Some(ErrorCode::NoWatcher);
            if had != is_done && says_so {
                let was = if had { "was" } else { "was no" };
                self.violation(Promise::WatchesFire, || {
                    format!("there {was} such a watch: {operation}")
                });
            }
        }
        self.table.register(operation);
    }

    /// Sets watches again on the znodes that were found, and compares what was made up for what happened
    /// meanwhile.
    fn rearm(
        &mut self,
        operation: &Operation,
        found: &[Option<Znode>],
        came: Vec<(EventKind, &Path)>,
    ) {
        let Request::SetWatches {
            since,
            data,
            exist,
            child,
            ..
        } = &operation.request
        else {
            return;
        };
        let lists = [
            (data, EventKind::DataChanged),
            (exist, EventKind::Created),
            (child, EventKind::ChildrenChanged),
        ];
        let paths = lists.into_iter();
        let paths = paths.flat_map(|(paths, kind)| paths.iter().map(move |path| (path, kind)));
        let mut expected: Vec<(EventKind, &Path, Option<bool>)> = Vec::new();
        for ((path, awaited), znode) in paths.zip(found) {
            let has_come = match (znode, awaited) {
                (None, EventKind::Created) => None,
                (None, _) => Some(EventKind::Deleted),
                (Some(znode), EventKind::DataChanged) if znode.stat.mzxid.0 <= *since => None,
                (Some(znode), EventKind::ChildrenChanged) if znode.stat.pzxid.0 <= *since => None,
                _ => Some(awaited),
            };
            if let Some(kind) = has_come {
                let acl = znode.as_ref().and_then(|znode| znode.acl.as_deref());
                expected.push((kind, path, may_read(acl, Perms::READ, &self.identities)));
            } else if awaited == EventKind::ChildrenChanged {
                self.table.children.insert(Path::clone(path));
            } else {
                self.table.data.insert(Path::clone(path));
            }
        }
        self.judge
            .count(|tally| tally.events_checked += came.len() as u64);
        // The same path in two lists, or twice in one, need not be told twice.
        let mut told: BTreeSet<(EventKind, &Path)> = BTreeSet::new();
        for (kind, path) in came {
            let is_it = |it: &(EventKind, &Path, Option<bool>)| (it.0, it.1) == (kind, path);
            let Some(at) = expected.iter().position(is_it) else {
                self.violation(Promise::WatchesSurviveReconnects, || {
                    format!(
                        "{kind:?} {path} came although nothing had happened, before {operation}"
                    )
                });
                continue;
            };
            let (_, path, may_read) = expected.swap_remove(at);
            told.insert((kind, path));
            if may_read == Some(false) {
                self.violation(Promise::EventsRespectAcls, || {
                    format!("{kind:?} {path}, which it may not read")
                });
            }
        }
        for (kind, path, may_read) in expected {
            if may_read == Some(true) && told.insert((kind, path)) {
                self.violation(Promise::WatchesSurviveReconnects, || {
                    format!("{kind:?} {path} did not come before {operation}")
                });
            }
        }
    }
}
