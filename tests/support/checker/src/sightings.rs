//! Watches without a log: what a client can tell by itself.
//!
//! A one-shot watch was set by an answer that showed a znode at one zxid; an answer that shows it at
//! another one has to come behind the event, on this connection or, once the watch is set again, on
//! the next. A persistent watch has as many events as there were versions.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::ErrorCode;

use crate::history::{EventKind, History, Operation, Path, Request, WatchEvent, WatchList};
use crate::index::Arrival;
use crate::judge::Judge;
use crate::promise::Promise;
use crate::table::Table;

pub(crate) fn judge(judge: &Judge<'_>) {
    let guarded = guarded_of(judge.history);
    for numbers in judge.index.sessions.values() {
        let mut armed = BTreeMap::new();
        for number in numbers {
            let mut eye = Eye {
                judge,
                guarded: &guarded,
                before: armed,
                table: Table::default(),
                armed: BTreeMap::new(),
                counted: BTreeMap::new(),
                early: Vec::new(),
            };
            for arrival in judge.index.connections[number].arrivals() {
                match arrival {
                    Arrival::Event(event) => eye.on_event(event),
                    Arrival::Answer(_, operation) => eye.on_answer(operation),
                }
            }
            armed = eye.armed;
        }
    }
}

/// Paths that may have an ACL: events about them may be withheld, and the watch is used up.
fn guarded_of(history: &History) -> BTreeSet<&Path> {
    let parts = history.operations.iter().flat_map(|it| it.request.parts());
    let guarded = parts.filter_map(|part| match part {
        Request::Create {
            path, acl: Some(_), ..
        }
        | Request::SetAcl { path, .. } => Some(path),
        _ => None,
    });
    guarded.collect()
}

/// One connection's view.
struct Eye<'a, 'h> {
    judge: &'a Judge<'h>,
    guarded: &'a BTreeSet<&'h Path>,
    /// The one-shot watches of the session's connection before, which may be set again.
    before: BTreeMap<&'h Path, i64>,
    table: Table,
    /// The zxid at which one-shot watches on data were set, where it is known; 0: there was no znode.
    armed: BTreeMap<&'h Path, i64>,
    /// Of paths watched persistently: what was last shown (creation, version), and how many events
    /// about data came since.
    counted: BTreeMap<&'h Path, (i64, i32, i32)>,
    /// Events before the watches of the connection before are set again.
    early: Vec<(EventKind, &'h Path)>,
}

impl<'h> Eye<'_, 'h> {
    fn on_event(&mut self, event: &'h WatchEvent) {
        let (kind, path) = (event.kind, &event.path);
        match self.table.fire(path, kind) {
            true => self.judge.count(|tally| tally.events_checked += 1),
            false => self.early.push((kind, path)),
        }
        match kind {
            EventKind::ChildrenChanged => return,
            EventKind::DataChanged => {
                if let Some((.., events)) = self.counted.get_mut(path) {
                    *events += 1;
                }
            }
            EventKind::Created | EventKind::Deleted => {
                self.counted.remove(path);
            }
        }
        self.armed.remove(path);
    }

    fn on_answer(&mut self, operation: &'h Operation) {
        if let (
            Request::SetWatches {
                data, exist, child, ..
            },
            true,
        ) = (&operation.request, operation.outcome.is_done())
        {
            self.rearm(data, exist, child);
        }
        for (kind, path) in self.early.drain(..) {
            self.judge.violation(Promise::NoFalseEvents, || {
                format!("{kind:?} {path} was not waited for, before {operation}")
            });
        }
        self.see(operation);
        self.table.register(operation);
        if let Request::RemoveWatches { path, .. } = &operation.request {
            if !self.table.has(path, WatchList::Data) {
                self.armed.remove(path);
            }
            if !self.table.has(path, WatchList::Persistent) {
                self.counted.remove(path);
            }
        }
    }

    /// Sets watches again, but for those that an early event was for.
    fn rearm(&mut self, data: &'h [Path], exist: &'h [Path], child: &'h [Path]) {
        let mut came = std::mem::take(&mut self.early);
        let count = came.len();
        let waits = data.iter().map(|path| (path, false));
        for (path, for_creation) in waits.chain(exist.iter().map(|path| (path, true))) {
            let is_for_it = |(kind, at): &(EventKind, &Path)| {
                let is_creation = *kind == EventKind::Created;
                *at == path && *kind != EventKind::ChildrenChanged && is_creation == for_creation
            };
            if let Some(told) = came.iter().position(is_for_it) {
                came.swap_remove(told);
                continue;
            }
            self.table.data.insert(Path::clone(path));
            match self.before.get(path) {
                Some(zxid) => self.armed.insert(path, *zxid),
                None => self.armed.remove(path),
            };
        }
        self.table.children.extend(child.iter().cloned());
        let is_listed = |path| [data, exist, child].iter().any(|list| list.contains(path));
        came.retain(|(_, path)| !is_listed(path));
        let told = (count - came.len()) as u64;
        self.judge.count(|tally| tally.events_checked += told);
        self.early = came;
    }

    fn see(&mut self, operation: &'h Operation) {
        let request = &operation.request;
        let is_about_data = request.is_read() || matches!(request, Request::SetData { .. });
        let Some(path) = request.path().filter(|_| is_about_data) else {
            return;
        };
        let mut answers = operation.answers().filter_map(|(_, answer)| answer);
        let stat = match answers.next() {
            Some(Ok(reply)) => match reply.stat() {
                Some(stat) => Some(stat),
                None => return,
            },
            Some(Err(code)) if code == ErrorCode::NoNode.code() => None,
            _ => return,
        };
        let shown = stat.map_or(0, |stat| stat.mzxid.0);
        let is_open = !self.guarded.contains(path);
        if let Some(armed) = self
            .armed
            .get(path)
            .copied()
            .filter(|armed| *armed != shown)
            && is_open
        {
            self.armed.remove(path);
            self.judge.violation(Promise::EventsComeFirst, || {
                format!(
                    "a watch set at {armed:#x} has not fired, and this shows {shown:#x}: {operation}"
                )
            });
        }
        if let Some(stat) = stat
            && self.table.has(path, WatchList::Persistent)
        {
            let now = (stat.czxid.0, stat.version, 0);
            let before = self.counted.insert(path, now);
            if let Some((czxid, version, events)) = before.filter(|_| is_open)
                && czxid == stat.czxid.0
                && stat.version.wrapping_sub(version) != events
            {
                let promise = match stat.version.wrapping_sub(version) > events {
                    true => Promise::WatchesFire,
                    false => Promise::NoFalseEvents,
                };
                self.judge.violation(promise, || {
                    format!("{events} events since version {version}, before {operation}")
                });
            }
        }
        if let Request::GetData { watch: true, .. } | Request::Exists { watch: true, .. } = request
            && (stat.is_some() || matches!(request, Request::Exists { .. }))
        {
            self.armed.insert(path, shown);
        }
    }
}
