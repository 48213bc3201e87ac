//! Who watches what, and whose sessions there are: `wchs`, `wchc`, `wchp` and `dump`.
//!
//! As in ZooKeeper, the watch listings show the watches of data only, `exists` included.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use quorate_protocol::SessionId;

use super::visitor::Visitor;
use crate::raft::Role;
use crate::replica::outbox::Outbox;
use crate::serving::memory::{LowMemory, MemoryClaim};
use crate::serving::node::Node;
use crate::system::text::printable;

/// A path is copied from the state, and again into a text that grows by doubling.
const PATH_COPIES: u64 = 5;
/// What a listing takes for each path apart from its bytes, for each session, and for each connection.
const ROW_BYTES: u64 = 160;
const SESSION_BYTES: u64 = 1_500;
const CONNECTION_BYTES: u64 = 3_000;

/// What a command lists. Clients decide how much of it there is.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "http"), expect(dead_code))]
pub(super) enum Listed {
    Connections,
    Ephemerals,
    Sessions,
    Watches,
}

impl Listed {
    /// Checks that the free memory can hold this listing while it is built.
    pub(super) fn claim_memory(self, server: &Node) -> Result<(), LowMemory> {
        let replica = &server.replica;
        let bytes = match self {
            Self::Connections => replica.connection_count() as u64 * CONNECTION_BYTES,
            Self::Sessions => server.sessions.session_count() as u64 * SESSION_BYTES,
            Self::Ephemerals => replica.inspect(|state| {
                let paths = state
                    .sessions()
                    .flat_map(|(id, _)| state.unsorted_ephemerals(id));
                let path_bytes: u64 = paths.map(|path| path.len() as u64).sum();
                let rows = state.session_count() + state.ephemeral_count();
                rows * ROW_BYTES + path_bytes * PATH_COPIES
            }),
            Self::Watches => {
                let connections = replica.connections();
                replica.inspect_watches(|watches| {
                    let numbers = connections.keys();
                    let path_bytes: usize = numbers.map(|it| watches.path_bytes_of(*it)).sum();
                    let rows = watches.data_watch_summary().total as u64;
                    rows * ROW_BYTES + path_bytes as u64 * PATH_COPIES
                })
            }
        };
        server.backstop.claim(MemoryClaim::Operation(bytes))
    }
}

/// Returns the paths of the ephemeral znodes of each session that has any.
pub(super) fn ephemerals(server: &Node, visitor: &Visitor) -> Vec<(SessionId, Vec<String>)> {
    visitor.filter(server, |filter| {
        let state = filter.state;
        let owners = state.sessions().map(|(id, _)| {
            let mut paths: Vec<String> = state.ephemerals(id).collect();
            filter.hide_paths(&mut paths);
            (id, paths)
        });
        owners.filter(|(_, paths)| !paths.is_empty()).collect()
    })
}

/// Returns the watched paths of each connection, with its session.
pub(super) fn watches_by_session(server: &Node, visitor: &Visitor) -> Vec<(i64, Vec<String>)> {
    let connections = server.replica.connections();
    let mut rows: Vec<(i64, Vec<String>)> = server.replica.inspect_watches(|watches| {
        let rows = watches.by_connection().map(|(number, paths)| {
            let paths = paths.into_iter().map(str::to_owned).collect();
            (session_of(&connections, number), paths)
        });
        rows.collect()
    });
    visitor.filter(server, |filter| {
        for (_, paths) in &mut rows {
            filter.hide_paths(paths);
        }
    });
    rows
}

/// Returns each watched path, with the sessions that watch it.
pub(super) fn watches_by_path(server: &Node, visitor: &Visitor) -> Vec<(String, Vec<i64>)> {
    let connections = server.replica.connections();
    let mut rows: Vec<(String, Vec<i64>)> = server.replica.inspect_watches(|watches| {
        let rows = watches.by_path().map(|(path, numbers)| {
            let sessions = numbers.into_iter().map(|it| session_of(&connections, it));
            (path.to_owned(), sessions.collect())
        });
        rows.collect()
    });
    visitor.filter(server, |filter| {
        for (path, _) in &mut rows {
            filter.hide_path(path);
        }
    });
    // A position in the list would reveal something about a hidden path.
    rows.sort_unstable();
    rows
}

pub(super) fn dump(server: &Node, visitor: &Visitor) -> String {
    let mut text = if server.consensus.role() == Role::Leader {
        expiries(server)
    } else {
        timeouts(server)
    };
    text.push_str("ephemeral nodes dump:\n");
    let owners = ephemerals(server, visitor);
    let _ = writeln!(text, "Sessions with Ephemerals ({}):", owners.len());
    for (session, paths) in owners {
        let _ = writeln!(text, "{session}:");
        for path in paths {
            let _ = writeln!(text, "\t{path}");
        }
    }
    let connections = server.replica.connections();
    let _ = writeln!(
        text,
        "Connections dump:\nConnections Sets (1)/({}):",
        connections.len()
    );
    for outbox in connections.values() {
        let session = outbox
            .lock()
            .session()
            .map_or(0, |session| session.id.get());
        let _ = writeln!(text, "\tip: /{} sessionId: {session:#x}", outbox.peer());
    }
    text
}

/// The leader's view: when which sessions end unless they are heard of.
fn expiries(server: &Node) -> String {
    let expiries = expiries_by_time(server);
    let mut text = format!(
        "SessionTracker dump:\nSession Sets ({})/({}):\n",
        expiries.len(),
        expiries.values().map(Vec::len).sum::<usize>()
    );
    for (at, sessions) in expiries {
        let _ = writeln!(text, "{} expire at {at} ms since 1970:", sessions.len());
        for session in sessions {
            let _ = writeln!(text, "\t{session}");
        }
    }
    text
}

/// The leader's sessions by when they end unless they are heard of, in milliseconds since 1970.
pub(super) fn expiries_by_time(server: &Node) -> BTreeMap<i64, Vec<SessionId>> {
    let now_ms = server.clock.monotonic_ms();
    let wall_ms = server.clock.wall_ms();
    let mut expiries: BTreeMap<i64, Vec<SessionId>> = BTreeMap::new();
    for (deadline_ms, session) in server.sessions.deadlines() {
        let at_ms = wall_ms
            .saturating_add_unsigned(deadline_ms)
            .saturating_sub_unsigned(now_ms);
        expiries.entry(at_ms).or_default().push(session);
    }
    expiries
}

/// A follower's view: it knows how long each session lasts, and the leader when it ends.
fn timeouts(server: &Node) -> String {
    server.replica.inspect(|state| {
        let mut text = format!(
            "SessionTracker dump:\nGlobal Sessions({}):\n",
            state.sessions().count()
        );
        for (id, session) in state.sessions() {
            let _ = writeln!(text, "{id}\t{}ms", session.timeout_ms);
        }
        text
    })
}

pub(super) fn wchs(server: &Node) -> String {
    let summary = server
        .replica
        .inspect_watches(quorate_state::WatchTable::data_watch_summary);
    format!(
        "{} connections watching {} paths\nTotal watches:{}\n",
        summary.connections, summary.paths, summary.total
    )
}

/// 0 for a connection that has none, or is gone.
fn session_of(connections: &BTreeMap<u64, Arc<Outbox>>, number: u64) -> i64 {
    let outbox = connections.get(&number);
    let session = outbox.and_then(|outbox| outbox.lock().session());
    session.map_or(0, |session| session.id.get())
}

pub(super) fn wchc(server: &Node, visitor: &Visitor) -> String {
    let mut text = String::new();
    for (session, paths) in watches_by_session(server, visitor) {
        let _ = writeln!(text, "{session:#x}");
        for path in paths {
            let _ = writeln!(text, "\t{}", printable(&path));
        }
    }
    text.push('\n');
    text
}

pub(super) fn wchp(server: &Node, visitor: &Visitor) -> String {
    let mut text = String::new();
    for (path, sessions) in watches_by_path(server, visitor) {
        let _ = writeln!(text, "{}", printable(&path));
        for session in sessions {
            let _ = writeln!(text, "\t{session:#x}");
        }
    }
    text.push('\n');
    text
}
