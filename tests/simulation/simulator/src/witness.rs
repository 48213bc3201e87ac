//! Compares the replicas as they apply entries. Committed entries never change, no server skips an
//! entry, and all servers have the same state after the same entry, across restarts and snapshots.
//!
//! The entries also serve as the oracle for checking the client history.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_checker::history::{self, LogEntry};
use quorate_protocol::Zxid;
use quorate_server::replica::Witness;
use quorate_state::{Command, Configuration, State};

use crate::etcd::Ledger;
use crate::trace::Trace;

/// The entries that all servers have applied. Clones share them.
#[derive(Clone)]
pub struct Witnesses {
    pub ledger: Ledger,
    seen: Arc<Mutex<Seen>>,
    trace: Trace,
}

#[derive(Default)]
struct Seen {
    entries: BTreeMap<i64, Seal>,
    log: BTreeMap<i64, LogEntry>,
    /// The last entry applied by each server's current process.
    applied: BTreeMap<u64, Zxid>,
    comparisons: Comparisons,
}

/// A summary of an entry, from the first server that applied it.
#[derive(Clone, Copy)]
struct Seal {
    term: u64,
    /// Hash of the command or configuration.
    fingerprint: u64,
    /// Digest of the state after the entry.
    digest: u64,
    server: u64,
}

/// Counts of comparisons.
#[derive(Clone, Copy, Debug, Default)]
pub struct Comparisons {
    pub digests: u64,
    pub snapshots_installed: u64,
}

impl Witnesses {
    pub fn new(trace: Trace) -> Self {
        Self {
            ledger: Ledger::new(trace.clone()),
            seen: Arc::default(),
            trace,
        }
    }

    /// Returns the witness for one server.
    pub fn of(&self, server: u64) -> Arc<dyn Witness> {
        let all = self.clone();
        Arc::new(ServersWitness { server, all })
    }

    /// Forgets a server's position after its process exits, because the next process replays
    /// entries.
    pub fn on_end(&self, server: u64) {
        self.seen.lock().applied.remove(&server);
    }

    /// The applied entries, for the checks of the history.
    pub fn log(&self) -> history::Log {
        let entries = self.seen.lock().log.values().cloned().collect();
        history::Log { entries }
    }

    pub fn comparisons(&self) -> Comparisons {
        self.seen.lock().comparisons
    }
}

struct ServersWitness {
    server: u64,
    all: Witnesses,
}

impl fmt::Debug for ServersWitness {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ServersWitness({})", self.server)
    }
}

impl Witness for ServersWitness {
    fn on_apply(
        &self,
        zxid: Zxid,
        term: u64,
        command: Option<Command>,
        configuration: Option<&Configuration>,
        after: &State,
    ) {
        let (server, trace) = (self.server, &self.all.trace);
        let seal = Seal {
            term,
            fingerprint: fingerprint(command.as_ref(), configuration),
            digest: after.digest(),
            server,
        };
        let mut seen = self.all.seen.lock();
        let before = seen.applied.insert(server, zxid);
        if let Some(before) = before.filter(|before| zxid.0 != before.0 + 1) {
            let what = format!("server {server} applied {} after {}", zxid.0, before.0);
            trace.violation(what);
        }
        let Some(known) = seen.entries.get(&zxid.0).copied() else {
            seen.entries.insert(zxid.0, seal);
            self.all.ledger.on_apply(Some(zxid.0 - 1), zxid.0, after);
            let entry = match (command, configuration) {
                (Some(command), _) => LogEntry::of_command(zxid, term, command),
                (None, Some(configuration)) => {
                    LogEntry::of_configuration(zxid, term, configuration)
                }
                (None, None) => LogEntry::blank(zxid, term),
            };
            seen.log.insert(zxid.0, entry);
            return;
        };
        seen.comparisons.digests += 1;
        if (known.term, known.fingerprint) != (seal.term, seal.fingerprint) {
            trace.violation(format!(
                "entry {} is one thing on server {} (term {}) and another on server {server} (term {term})",
                zxid.0, known.server, known.term
            ));
        } else if known.digest != seal.digest {
            let (other, zxid) = (known.server, zxid.0);
            trace.violation(format!(
                "servers {other} and {server} differ after entry {zxid}"
            ));
        }
    }

    fn on_replace(&self, state: &State) {
        let (server, trace) = (self.server, &self.all.trace);
        let zxid = state.last_zxid();
        let mut seen = self.all.seen.lock();
        seen.comparisons.snapshots_installed += 1;
        let before = seen.applied.insert(server, zxid);
        if before.is_some_and(|before| before > zxid) {
            let what = format!("server {server} went back to {} by a snapshot", zxid.0);
            trace.violation(what);
        }
        if let Some(known) = seen.entries.get(&zxid.0).copied() {
            seen.comparisons.digests += 1;
            if known.digest != state.digest() {
                trace.violation(format!(
                    "server {server} got a snapshot at {} that differs from server {}'s state",
                    zxid.0, known.server
                ));
            }
        }
    }
}

pub(crate) fn fingerprint(command: Option<&Command>, configuration: Option<&Configuration>) -> u64 {
    let text = match (command, configuration) {
        (Some(command), _) => match command.encode(0) {
            Ok(bytes) => bytes.to_vec(),
            Err(error) => error.to_string().into_bytes(),
        },
        (None, Some(configuration)) => format!("{configuration:?}").into_bytes(),
        (None, None) => Vec::new(),
    };
    text.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
