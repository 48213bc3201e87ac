//! Lists the deletes and changes below a path, so that an operator can pick the moment before one.
//!
//! A request that deletes or changes several entries is always its own row. Requests for single entries share a row only
//! if they are consecutive writes of one connection.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use quorate_protocol::Zxid;
use quorate_state::kv::Request;
use quorate_state::{Action, Applied, ChangeKind, Command, Reply, State, Write};
use serde::{Deserialize, Serialize};

use super::Stamp;
use crate::locks::keys::queue_of;
use crate::locks::{ETCD_PREFIX, describe_client};

/// A longer pause ends a row, and a connection's run of changes.
const PAUSE_MS: u64 = 1_000;
/// A longer pause ends a run of deletes. A recursive delete can stall for an election, a rate limit or a garbage collection.
const DELETE_PAUSE_MS: u64 = 60_000;
/// How many are listed of the newest and of the largest deletes, and of the changes.
const LISTED: usize = 10;
/// Beyond this many rows in memory, those that would not be listed are dropped.
const ROWS_MAX: usize = 100_000;
/// The child that restores and copies create and delete to advance a counter on servers that cannot set it.
const FILLER: &str = "/quorate-filler";

/// One destructive request, or a connection's consecutive requests for single entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Incident {
    /// The first request.
    pub first: Stamp,
    /// The timestamp of the last request.
    pub last_ms: i64,
    /// True for deletes, false for changes.
    pub is_delete: bool,
    /// The number of znodes or keys.
    pub count: u64,
    /// The subtree or key prefix that contains them all.
    pub path: String,
    /// The user, address and connection, as far as the log has them.
    pub client: String,
    /// The zxid at which the connection's run of such writes began. A recursive delete can take several requests, but
    /// so can unrelated ones: this is a guess.
    pub run: i64,
    /// Its position among all rows, listed or not, from 1. The newest row is always listed.
    #[serde(default)]
    pub number: u64,
}

pub(super) struct Client {
    pub(super) name: String,
    /// False for etcd commands of earlier releases, which did not log the connection.
    is_one_connection: bool,
}

/// `stored` is the encoded `command`. Returns `None` for a command of a server.
pub(super) fn client_of(stored: &[u8], command: &Command) -> Option<Client> {
    let server = command.origin.connection.server;
    let (name, is_one_connection) = match &command.action {
        Action::Write {
            session,
            identities,
            ..
        } => {
            let client = describe_client(identities);
            (format!("{client} (session {session})"), true)
        }
        Action::Kv(kv) if matches!(kv.request, Request::Op(_) | Request::Revoke { .. }) => {
            let user = kv.caller.user().unwrap_or("anonymous");
            match Command::sender_of(stored) {
                Some((address, number)) => (
                    format!("{user} at {address} (connection {number} of server {server})"),
                    true,
                ),
                None => (format!("{user} (on server {server})"), false),
            }
        }
        Action::OpenSession { .. }
        | Action::AttachSession { .. }
        | Action::CloseSession { .. }
        | Action::ExpireSession { .. }
        | Action::Reap { .. }
        | Action::Marker { .. }
        | Action::Admit { .. }
        | Action::Kv(_)
        | Action::CompactImport(_) => return None,
    };
    Some(Client {
        name,
        is_one_connection,
    })
}

pub(super) fn parent_of(path: &str) -> Option<&str> {
    let (parent, name) = path.rsplit_once('/')?;
    (!name.is_empty()).then_some(if parent.is_empty() { "/" } else { parent })
}

/// Returns true if the subtree or key prefix `top` contains `path`.
fn contains(top: &str, path: &str) -> bool {
    path.strip_prefix(top).is_some_and(|rest| {
        path.starts_with(ETCD_PREFIX) || top == "/" || rest.is_empty() || rest.starts_with('/')
    })
}

/// Shortens `top` until it contains `path`.
fn widen(top: &mut String, path: &str) {
    while !contains(top, path) && !top.is_empty() {
        match parent_of(top).filter(|_| !path.starts_with(ETCD_PREFIX)) {
            Some(parent) => top.truncate(parent.len()),
            None => drop(top.pop()),
        }
    }
}

/// The entries that one request has deleted, or changed: their number and their common path.
#[derive(Default)]
struct Affected(Option<(u64, String)>);

impl Affected {
    fn add(&mut self, path: &str) {
        let (count, top) = self.0.get_or_insert_with(|| (0, path.to_owned()));
        *count += 1;
        widen(top, path);
    }
}

/// Follows the commands of a history.
#[derive(Debug, Default)]
pub(crate) struct Incidents {
    top: String,
    ended: Vec<Incident>,
    /// Each connection's newest row, and whether it may take more requests.
    open: HashMap<String, (Incident, bool)>,
    /// Their deletion cannot be undone, and locks delete many.
    ephemerals: HashSet<Arc<str>>,
    revision: i64,
    /// How many rows there have been.
    rows: u64,
}

impl Incidents {
    /// `top` is an absolute path, or `etcd:` and a key prefix.
    pub(crate) fn new(top: &str) -> Self {
        Self {
            top: top.to_owned(),
            ..Self::default()
        }
    }

    /// Takes each command, with its encoded form, its result and the state after it.
    pub(crate) fn note(
        &mut self,
        zxid: Zxid,
        stored: &[u8],
        command: &Command,
        applied: &Applied,
        state: &State,
    ) {
        let [deleted, changed] = match self.top.starts_with(ETCD_PREFIX) {
            true => self.keys(command, state),
            false => self.znodes(command, applied, state),
        };
        let (zxid, time_ms) = (zxid.0, command.time_ms);
        for (is_delete, affected) in [(false, changed), (true, deleted)] {
            if let Some(affected) = affected.0
                && let Some(client) = client_of(stored, command)
            {
                self.add(client, is_delete, affected, Stamp { zxid, time_ms });
            }
        }
    }

    fn znodes(&mut self, command: &Command, applied: &Applied, state: &State) -> [Affected; 2] {
        let [mut deleted, mut changed] = [Affected::default(), Affected::default()];
        let is_ephemeral = |path| state.stat(path).is_some_and(|it| it.ephemeral_owner != 0);
        for change in &applied.changes {
            let path = &change.path;
            match change.kind {
                _ if !contains(&self.top, path) || path.ends_with(FILLER) => {}
                ChangeKind::Created if is_ephemeral(path) => {
                    self.ephemerals.insert(Arc::clone(path));
                }
                ChangeKind::Deleted if !self.ephemerals.remove(path) => deleted.add(path),
                ChangeKind::DataChanged if !self.ephemerals.contains(path) => changed.add(path),
                _ => {}
            }
        }
        if let Action::Write {
            write: Write::SetAcl(set),
            ..
        } = &command.action
            && matches!(applied.reply, Reply::Write(Ok(_)))
            && contains(&self.top, &set.path)
        {
            changed.add(&set.path);
        }
        [deleted, changed]
    }

    fn keys(&mut self, command: &Command, state: &State) -> [Affected; 2] {
        let [mut deleted, mut changed] = [Affected::default(), Affected::default()];
        if command.action.is_kv()
            && let Some(store) = state.kv()
            && std::mem::replace(&mut self.revision, store.revision()) != store.revision()
        {
            let prefix = &self.top.as_bytes()[ETCD_PREFIX.len()..];
            let events = store.events_from(store.revision()).into_iter().flatten();
            for event in events.filter(|event| event.key().starts_with(prefix)) {
                let key = event.key();
                let is_lock = |lease| queue_of(key, lease).is_some();
                if event.previous().is_some_and(|it| !is_lock(it.lease)) {
                    let path = format!("{ETCD_PREFIX}{}", String::from_utf8_lossy(key));
                    match event.is_put() {
                        true => changed.add(&path),
                        false => deleted.add(&path),
                    }
                }
            }
        }
        [deleted, changed]
    }

    fn add(&mut self, client: Client, is_delete: bool, (count, path): (u64, String), at: Stamp) {
        if self.open.len() + self.ended.len() > ROWS_MAX {
            self.prune();
        }
        let is_mergeable = count == 1;
        let mut run = at.zxid;
        if let Some((row, takes_more)) = self.open.get_mut(&client.name)
            && client.is_one_connection
            && row.is_delete == is_delete
            && let pause_ms = row.last_ms.abs_diff(at.time_ms)
            && pause_ms <= if is_delete { DELETE_PAUSE_MS } else { PAUSE_MS }
        {
            if *takes_more && is_mergeable && pause_ms <= PAUSE_MS {
                (row.count, row.last_ms) = (row.count + 1, at.time_ms);
                return widen(&mut row.path, &path);
            }
            run = row.run;
        }
        self.rows += 1;
        let row = Incident {
            first: at,
            last_ms: at.time_ms,
            is_delete,
            count,
            path,
            client: client.name.clone(),
            run,
            number: self.rows,
        };
        let previous = self.open.insert(client.name, (row, is_mergeable));
        self.ended.extend(previous.map(|(row, _)| row));
    }

    /// Keeps the rows that would be listed now, and those of the connections that wrote last.
    fn prune(&mut self) {
        let mut times: Vec<i64> = self.open.values().map(|(row, _)| row.last_ms).collect();
        times.sort_unstable_by_key(|time_ms| Reverse(*time_ms));
        if let Some(oldest_ms) = times.get(ROWS_MAX / 2) {
            let idle = self.open.extract_if(|_, it| it.0.last_ms <= *oldest_ms);
            self.ended.extend(idle.map(|(_, (row, _))| row));
        }
        let name = |row: &Incident| (row.first.zxid, row.is_delete);
        self.ended.sort_by_key(|row| Reverse(name(row)));
        let mut listed = HashSet::new();
        for is_delete in [true, false] {
            let rows = self.ended.iter().filter(|row| row.is_delete == is_delete);
            let mut rows: Vec<&Incident> = rows.collect();
            listed.extend(rows.iter().copied().take(LISTED).map(name));
            rows.sort_by_key(|row| Reverse(row.count));
            let largest = rows.into_iter().take(LISTED);
            listed.extend(largest.filter(|row| row.count > 1).map(name));
        }
        self.ended.retain(|row| listed.contains(&name(row)));
    }

    /// Returns the newest row of the client that sent `command`, if that row is a delete.
    pub(crate) fn deletes_before(&self, stored: &[u8], command: &Command) -> Option<Incident> {
        let client = client_of(stored, command).filter(|it| it.is_one_connection)?;
        let (row, _) = self.open.get(&client.name)?;
        row.is_delete.then(|| row.clone())
    }

    /// Returns the newest and the largest rows, the oldest first.
    pub(crate) fn finish(mut self) -> Vec<Incident> {
        self.ended.extend(self.open.drain().map(|(_, it)| it.0));
        self.prune();
        self.ended.reverse();
        self.ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the client, whether it deletes, the count, the path and the time of each request. A nameless client is unknown.
    fn rows(
        requests: impl IntoIterator<Item = (&'static str, bool, u64, &'static str, i64)>,
    ) -> Vec<(i64, i64, u64, String)> {
        let mut incidents = Incidents::new("/");
        for (zxid, (name, is_delete, count, path, time_ms)) in (1..).zip(requests) {
            let client = Client {
                name: name.to_owned(),
                is_one_connection: !name.is_empty(),
            };
            let at = Stamp { zxid, time_ms };
            incidents.add(client, is_delete, (count, path.to_owned()), at);
        }
        let row = |it: Incident| (it.first.zxid, it.run, it.count, it.path);
        incidents.finish().into_iter().map(row).collect()
    }

    #[test]
    fn only_consecutive_single_writes_of_one_connection_share_a_row() {
        let found = rows([
            ("a", true, 1, "/w/q/1", 0),
            ("a", false, 1, "/w/cfg2", 10),
            ("a", false, 1, "/w/cfg", 20),
            ("a", true, 1, "/w/q/2", 30),
            ("a", true, 1, "/w/q/3", 2_000),
            ("b", true, 1, "/w/q/4", 2_000),
            ("a", true, 1, "/w/q", 2_001),
            ("a", true, 9, "/w", 2_002),
            ("a", true, 1, "/x", 2_003),
            ("c", false, 1, "etcd:/k/é1", 2_004),
            ("c", false, 1, "etcd:/k/è2", 2_005),
            ("", true, 1, "etcd:/a", 2_006),
            ("", true, 1, "etcd:/b", 2_007),
        ]);
        let expected = [
            (1, 1, 1, "/w/q/1"),
            (2, 2, 2, "/w"),
            (4, 4, 1, "/w/q/2"),
            (5, 4, 2, "/w/q"),
            (6, 6, 1, "/w/q/4"),
            (8, 4, 9, "/w"),
            (9, 4, 1, "/x"),
            (10, 10, 2, "etcd:/k/"),
            (12, 12, 1, "etcd:/a"),
            (13, 13, 1, "etcd:/b"),
        ];
        assert_eq!(found, expected.map(|it| (it.0, it.1, it.2, it.3.into())));
    }

    #[test]
    fn a_run_of_deletes_continues_after_a_stall_but_not_after_a_long_pause() {
        let times = [0, 1_500, 40_000, 200_000];
        let found = rows(times.map(|time_ms| ("a", true, 1, "/w/q", time_ms)));
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.1)), [1, 1, 1, 4]);
    }

    #[test]
    fn a_large_delete_stays_listed_after_any_number_of_small_ones() {
        let small = (0..2 * ROWS_MAX).map(|_| ("", true, 1, "/q/1", 0));
        let found = rows([("a", true, 50, "/app", 0)].into_iter().chain(small));
        assert_eq!((found.len(), found[0].2), (LISTED + 1, 50));
    }
}
