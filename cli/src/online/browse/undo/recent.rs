//! Lists the deletes and changes below a path that a history has, so that an operator can pick the moment before one.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use quorate_console::FILLER;
use quorate_protocol::Zxid;
use quorate_server::locks::{ETCD_PREFIX, describe_client};
use quorate_server::repair::history::Timeline;
use quorate_state::kv::Request;
use quorate_state::{Action, Applied, ChangeKind, Command, Reply, State, Write};

use super::super::walk::relative;
use super::keys;
use crate::commands::past;
use crate::online::counters::parent_of;
use crate::online::verb::*;

/// A client's consecutive writes of one kind count as one event, unless it pauses for longer than this.
const PAUSE_MS: i64 = 1_000;
/// So many are listed of the newest deletes, the largest deletes and the newest changes.
const LISTED: usize = 10;
/// Beyond this many events in memory, those that have ended and would not be listed are dropped.
const EVENTS_MAX: usize = 100_000;

const DELETED: &str = "deleted";
const CHANGED: &str = "changed";

#[derive(Debug, Serialize)]
struct Event {
    time: String,
    event: &'static str,
    count: u64,
    /// The subtree or key prefix that has all the paths.
    path: String,
    client: String,
    /// That of the first write.
    zxid: String,
    #[serde(skip)]
    first: Zxid,
    #[serde(rename = "until", serialize_with = "as_time")]
    last_ms: i64,
}

columns!(Event: |it|
    "TIME" => it.time,
    "UNTIL" => past::time_text(it.last_ms),
    "ZXID" => it.zxid,
    "EVENT" => it.event,
    "COUNT" => it.count,
    "PATH" => it.path,
    "CLIENT" => it.client);

fn as_time<S: serde::Serializer>(ms: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&past::time_text(*ms))
}

/// Shortens `top` until it is a subtree, or a prefix of keys, that has `path`.
fn widen(top: &mut String, path: &str) {
    let is_key = path.starts_with(ETCD_PREFIX);
    while !if is_key {
        path.starts_with(&**top)
    } else {
        relative(top, path).is_some()
    } {
        match parent_of(top).filter(|_| !is_key).map(str::len) {
            Some(length) => top.truncate(length),
            None => drop(top.pop()),
        }
    }
}

#[derive(Default)]
struct Events {
    ended: Vec<Event>,
    /// By client.
    open: HashMap<String, Event>,
    /// Their deletion cannot be undone, and locks delete many.
    ephemerals: HashSet<Arc<str>>,
    revision: i64,
}

pub(super) fn list(
    cli: &Cli,
    timeline: &Timeline,
    top: &str,
    command: &str,
) -> Result<(), Failure> {
    let mut events = Events::default();
    let chain =
        timeline.replay(
            |zxid, command, applied, state| match top.strip_prefix(ETCD_PREFIX) {
                Some(prefix) => events.add_keys(prefix, zxid, command, state),
                None => events.add_znodes(top, zxid, command, applied, state),
            },
        );
    let chain = chain.map_err(past::failure)?;
    let Some((oldest, newest)) = chain.oldest.zip(chain.newest) else {
        bail!(NotFound: "there is no history here, only one state: pass --latest to restore from it");
    };
    say(&format!(
        "the history reaches from {} to {}",
        past::time_text(oldest.time_ms),
        past::time_text(newest.time_ms)
    ));
    chain.problems.iter().for_each(|problem| say(problem));
    events.end(i64::MAX);
    cli.output.rows(&events.ended)?;
    match events.ended.is_empty() {
        true => say(&format!(
            "it has no deletes or changes at or below {}",
            escaped(top)
        )),
        false => say(&format!(
            "to restore the state before one of these, run: {command} --before ZXID"
        )),
    }
    Ok(())
}

impl Events {
    fn add_znodes(
        &mut self,
        top: &str,
        zxid: Zxid,
        command: &Command,
        applied: &Applied,
        state: &State,
    ) {
        let client = || match &command.action {
            Action::Write {
                session,
                identities,
                ..
            } => Some(format!(
                "{} (session {session})",
                describe_client(identities)
            )),
            _ => None,
        };
        let mut paths = Vec::new();
        for change in applied.changes.iter().filter(|change| {
            relative(top, &change.path).is_some() && !change.path.ends_with(FILLER)
        }) {
            match change.kind {
                ChangeKind::Created
                    if state
                        .stat(&change.path)
                        .is_some_and(|it| it.ephemeral_owner != 0) =>
                {
                    self.ephemerals.insert(Arc::clone(&change.path));
                }
                ChangeKind::Deleted if !self.ephemerals.remove(&change.path) => {
                    paths.push((DELETED, &*change.path));
                }
                ChangeKind::DataChanged if !self.ephemerals.contains(&change.path) => {
                    paths.push((CHANGED, &*change.path));
                }
                _ => {}
            }
        }
        if let (
            Action::Write {
                write: Write::SetAcl(set),
                ..
            },
            Reply::Write(Ok(_)),
        ) = (&command.action, &applied.reply)
            && relative(top, &set.path).is_some()
        {
            paths.push((CHANGED, &set.path));
        }
        if let Some(client) = (!paths.is_empty()).then(client).flatten() {
            for (kind, path) in paths {
                self.add((&client, kind), path, zxid, command.time_ms);
            }
        }
    }

    fn add_keys(&mut self, prefix: &str, zxid: Zxid, command: &Command, state: &State) {
        let (Action::Kv(kv), Some(store)) = (&command.action, state.kv()) else {
            return;
        };
        let is_new = std::mem::replace(&mut self.revision, store.revision()) != store.revision();
        if !is_new || !matches!(kv.request, Request::Op(_)) {
            return;
        }
        for event in store.events_from(store.revision()).into_iter().flatten() {
            if event.key().starts_with(prefix.as_bytes())
                && event.previous().is_some_and(|it| it.lease == 0)
            {
                let kind = if event.is_put() { CHANGED } else { DELETED };
                self.add(
                    (kv.caller.user().unwrap_or("anonymous"), kind),
                    &keys::name(event.key()),
                    zxid,
                    command.time_ms,
                );
            }
        }
    }

    fn add(&mut self, (client, kind): (&str, &'static str), path: &str, zxid: Zxid, time_ms: i64) {
        if self.open.len() + self.ended.len() > EVENTS_MAX {
            self.end(time_ms);
        }
        let new = || Event {
            time: past::time_text(time_ms),
            event: kind,
            count: 0,
            path: path.to_owned(),
            client: client.to_owned(),
            zxid: format!("{:#x}", zxid.0),
            first: zxid,
            last_ms: time_ms,
        };
        let event = self.open.entry(client.to_owned()).or_insert_with(new);
        if event.event != kind || time_ms.saturating_sub(event.last_ms) > PAUSE_MS {
            self.ended.push(std::mem::replace(event, new()));
        }
        (event.count, event.last_ms) = (event.count + 1, time_ms);
        widen(&mut event.path, path);
    }

    /// Ends the events that have paused by `now_ms`, and keeps those to be listed, the oldest first.
    fn end(&mut self, now_ms: i64) {
        let paused = self
            .open
            .extract_if(|_, event| now_ms.saturating_sub(event.last_ms) > PAUSE_MS);
        self.ended.extend(paused.map(|(_, event)| event));
        self.ended.sort_by_key(|event| Reverse(event.first));
        let newest = |kind| self.ended.iter().filter(move |event| event.event == kind);
        let mut largest: Vec<&Event> = newest(DELETED).collect();
        largest.sort_by_key(|event| Reverse(event.count));
        let listed = newest(DELETED)
            .take(LISTED)
            .chain(newest(CHANGED).take(LISTED))
            .chain(largest.into_iter().take(LISTED));
        let listed: HashSet<_> = listed.map(|event| (event.first, event.event)).collect();
        self.ended
            .retain(|event| listed.contains(&(event.first, event.event)));
        self.ended.reverse();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_or_another_kind_of_write_ends_an_event() {
        let mut events = Events::default();
        let writes = [
            (DELETED, "/w/q/1", 0),
            (CHANGED, "/w/cfg2", 10),
            (CHANGED, "/w/cfg", 20),
            (DELETED, "/w/q/2", 30),
            (DELETED, "/w/q/3", 2_000),
            (DELETED, "/w/q", 2_001),
            (CHANGED, "etcd:/k/é1", 2_002),
            (CHANGED, "etcd:/k/è2", 2_003),
        ];
        for (zxid, (kind, path, time_ms)) in (1..).zip(writes) {
            events.add(("client", kind), path, Zxid(zxid), time_ms);
        }
        events.end(i64::MAX);
        let found: Vec<_> = events
            .ended
            .iter()
            .map(|it| (it.first.0, it.count, &*it.path))
            .collect();
        assert_eq!(
            found,
            [
                (1, 1, "/w/q/1"),
                (2, 2, "/w"),
                (4, 1, "/w/q/2"),
                (5, 2, "/w/q"),
                (7, 2, "etcd:/k/")
            ]
        );
    }
}
