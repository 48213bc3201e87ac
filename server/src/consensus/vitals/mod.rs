//! What each server reports about its disk, its links and its progress, and what follows from those reports.
//!
//! Every server exchanges its vitals with each voter once a second, which also measures the link between them. The
//! [`Diagnosis`] and the choice of a preferred leader are pure functions of the reports. They use the same rules, so
//! leadership never moves to a server that the diagnosis does not count. No report affects safety: Raft alone decides who
//! may lead.

mod board;
mod connections;
mod delivery;
mod diagnosis;
mod exchange;
mod large_packets;
mod preference;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub(super) use self::board::Board;
pub use self::diagnosis::{Culprit, Diagnosis, Finding, MemberHealth};
pub(super) use self::large_packets::Echo;
use crate::config::placement::DEFAULT_LEADER_PRIORITY;
use crate::peers::names::LookupFault;

/// One server's report about itself. The field names are part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Vitals {
    zone: Option<String>,
    leader_priority: u8,
    /// The index of the last applied entry.
    applied: u64,
    /// The index of the last entry in its log.
    stored: u64,
    /// The bytes that have arrived of an incomplete request with entries. `None` from a release that reports no progress.
    receiving_bytes: Option<u64>,
    /// Whether entries are waiting for its disk.
    is_storing: bool,
    /// For how long this leader has had entries and has committed none.
    commit_stall_ms: u64,
    /// What is wrong with its lookups of the peers' host names.
    lookup_fault: Option<LookupFault>,
    /// The age of the oldest report that a peer has applied an entry that this server has not.
    behind_ms: u64,
    /// Whether that entry is in this server's log.
    has_unapplied: bool,
    /// How long recent syncs of the log took; 0 if unknown.
    sync_us: u64,
    /// How long the current write to the log has taken.
    writing_us: u64,
    /// Whether it has applied everything that was committed before it started.
    is_settled: bool,
    is_diverged: bool,
    is_full: bool,
    is_draining: bool,
    /// Whether it stays out of elections, as after a hand-over because of a slow disk.
    abstains: bool,
    links: BTreeMap<u64, Link>,
}

impl Default for Vitals {
    fn default() -> Self {
        Self {
            zone: None,
            leader_priority: DEFAULT_LEADER_PRIORITY,
            applied: 0,
            stored: 0,
            receiving_bytes: None,
            is_storing: false,
            commit_stall_ms: 0,
            lookup_fault: None,
            behind_ms: 0,
            has_unapplied: false,
            sync_us: 0,
            writing_us: 0,
            is_settled: true,
            is_diverged: false,
            is_full: false,
            is_draining: false,
            abstains: false,
            links: BTreeMap::new(),
        }
    }
}

/// One server's view of its link to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Link {
    /// `None` if the last request got no response.
    round_trip_us: Option<u64>,
    /// For how long requests have been succeeding, or failing.
    unchanged_ms: u64,
    /// For how long the peer has been lacking this leader's entries, although its storage is idle.
    loses_entries_ms: u64,
    /// How many tests with large packets have failed in a row, although small requests succeed.
    failed_tests: u32,
    /// Why new connections fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    connect_error: Option<String>,
}

/// What one server knows about its ensemble at one moment.
#[derive(Clone, Debug, Default)]
struct Reports {
    own: u64,
    leader: Option<u64>,
    members: BTreeSet<u64>,
    voters: BTreeSet<u64>,
    /// Recent reports. A server that is unreachable or runs an earlier release has none.
    vitals: BTreeMap<u64, Vitals>,
    /// The last reported zone and leader priority, also of servers that are down now.
    placements: BTreeMap<u64, (Option<String>, u8)>,
}

impl Reports {
    fn link(&self, from: u64, to: u64) -> Option<&Link> {
        self.vitals.get(&from)?.links.get(&to)
    }

    fn round_trip_us(&self, from: u64, to: u64) -> Option<u64> {
        self.link(from, to)?.round_trip_us
    }

    /// Returns how many consecutive tests of a link with large packets have failed, from either end.
    fn failed_tests(&self, one: u64, other: u64) -> u32 {
        let ends = [self.link(one, other), self.link(other, one)];
        let counts = ends.into_iter().flatten().map(|link| link.failed_tests);
        counts.max().unwrap_or(0)
    }

    fn connect_error(&self, from: u64, to: u64) -> Option<&str> {
        self.link(from, to)?.connect_error.as_deref()
    }

    fn zone(&self, server: u64) -> Option<&str> {
        self.placements.get(&server)?.0.as_deref()
    }

    fn leader_priority(&self, server: u64) -> u8 {
        let placement = self.placements.get(&server);
        placement.map_or(DEFAULT_LEADER_PRIORITY, |(_, priority)| *priority)
    }

    fn other_voters(&self, than: u64) -> impl Iterator<Item = u64> {
        self.voters.iter().copied().filter(move |id| *id != than)
    }
}
