//! What each server reports about its disk, links, progress, capacity, clock and features.
//!
//! The diagnosis and the choice of a preferred leader are pure functions of these reports. They use the same rules, so
//! leadership never moves to a server that the diagnosis does not count.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::features::{Records, Versions};
use crate::config::placement::{DEFAULT_LEADER_PRIORITY, Placement};
use crate::membership::capacity;
use crate::peers::names::LookupFault;

/// One server's report about itself. The field names are part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Vitals {
    pub(crate) zone: Option<String>,
    pub(crate) leader_priority: u8,
    /// The index of the last applied entry.
    pub(crate) applied: u64,
    /// The index of the last entry in its log.
    pub(crate) stored: u64,
    /// The bytes that have arrived of an incomplete request with entries.
    pub(crate) receiving_bytes: Option<u64>,
    /// Whether entries are waiting for its disk.
    pub(crate) is_storing: bool,
    /// For how long this leader has had entries and has committed none.
    pub(crate) commit_stall_ms: u64,
    /// What is wrong with its lookups of the peers' host names.
    pub(crate) lookup_fault: Option<LookupFault>,
    /// The age of the oldest report that a peer has applied an entry that this server has not.
    pub(crate) behind_ms: u64,
    /// Whether that entry is in this server's log.
    pub(crate) has_unapplied: bool,
    /// How long recent syncs of the log took; 0 if unknown.
    pub(crate) sync_us: u64,
    /// How long the current write to the log has taken.
    pub(crate) writing_us: u64,
    /// Whether it has applied everything that was committed before it started.
    pub(crate) is_settled: bool,
    pub(crate) is_diverged: bool,
    pub(crate) is_full: bool,
    pub(crate) is_draining: bool,
    /// Whether it stays out of elections, as after a hand-over because of a slow disk.
    pub(crate) abstains: bool,
    pub(crate) links: BTreeMap<u64, Link>,
    pub(crate) memory: Option<MemoryReport>,
    pub(crate) capacity: capacity::Report,
    /// Its wall clock.
    pub(crate) time_ms: Option<i64>,
    /// The command format versions that it supports, and what it knows of the other members' versions.
    pub(crate) versions: Option<Versions>,
    pub(crate) member_versions: Records,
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
            memory: None,
            capacity: capacity::Report::default(),
            time_ms: None,
            versions: None,
            member_versions: Records::new(),
        }
    }
}

impl Vitals {
    pub(super) fn placement(&self) -> Placement {
        Placement {
            zone: self.zone.clone(),
            leader_priority: self.leader_priority,
        }
    }
}

/// The size of the data, and how far it may grow on this server. It limits the data until the capacity is enforced, as after a
/// migration or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemoryReport {
    pub(crate) data_max: i64,
    /// Release 0.6 cannot decode a report without this field.
    pub(crate) data_size: i64,
}

/// One server's view of its link to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    /// `None` if the last request got no response.
    pub(crate) round_trip_us: Option<u64>,
    /// For how long requests have been succeeding, or failing.
    pub(crate) unchanged_ms: u64,
    /// For how long the peer has been lacking this leader's entries, although its storage is idle.
    pub(crate) loses_entries_ms: u64,
    /// How many tests with large packets have failed in a row, although small requests succeed.
    pub(crate) failed_tests: u32,
    /// Why new connections fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) connect_error: Option<String>,
}

/// What one server knows about its ensemble at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reports {
    pub(crate) own: u64,
    pub(crate) leader: Option<u64>,
    pub(crate) members: BTreeSet<u64>,
    pub(crate) voters: BTreeSet<u64>,
    /// Recent reports. A server that is unreachable has none.
    pub(crate) vitals: BTreeMap<u64, Vitals>,
    /// The last reported zone and leader priority, also of servers that are down now.
    pub(crate) placements: BTreeMap<u64, Placement>,
    /// The members that keep connecting to this server, but that it cannot connect to, and why.
    pub(crate) outbound_only: BTreeMap<u64, String>,
}

impl Reports {
    pub(crate) fn link(&self, from: u64, to: u64) -> Option<&Link> {
        self.vitals.get(&from)?.links.get(&to)
    }

    pub(crate) fn round_trip_us(&self, from: u64, to: u64) -> Option<u64> {
        self.link(from, to)?.round_trip_us
    }

    /// Returns how many consecutive tests of a link with large packets have failed, from either end.
    pub(crate) fn failed_tests(&self, one: u64, other: u64) -> u32 {
        let ends = [self.link(one, other), self.link(other, one)];
        let counts = ends.into_iter().flatten().map(|link| link.failed_tests);
        counts.max().unwrap_or(0)
    }

    pub(crate) fn connect_error(&self, from: u64, to: u64) -> Option<&str> {
        self.link(from, to)?.connect_error.as_deref()
    }

    pub(crate) fn zone(&self, server: u64) -> Option<&str> {
        self.placements.get(&server)?.zone.as_deref()
    }

    pub(crate) fn leader_priority(&self, server: u64) -> u8 {
        let placement = self.placements.get(&server);
        placement.map_or(DEFAULT_LEADER_PRIORITY, |it| it.leader_priority)
    }

    pub(crate) fn other_voters(&self, than: u64) -> impl Iterator<Item = u64> {
        self.voters.iter().copied().filter(move |id| *id != than)
    }
}
