//! Decides the ensemble's capacity: the stored bytes at which writes that add data are rejected. Synchronous, without I/O or
//! clocks.
//!
//! Each server derives one number from its memory limit and its disk, and reports it to its peers. The smallest voter's number
//! applies, even while that voter is silent. No command depends on it, so servers need not agree exactly.
//!
//! An ensemble whose data is older than its capacity, as after an upgrade or a migration, may already exceed it. So the capacity
//! is *enforced* only once the ensemble fits into it with room to spare. From then on it stays enforced.

pub(crate) mod file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::system::memory::capacity_within;

/// A disk holds the newest snapshot, the next one, and the log between and during them.
const DISK_BYTES_PER_BYTE: u64 = 4;
/// The log needs this many free segments.
const SPARE_SEGMENTS: u64 = 4;
/// Stands in for the capacity of a server that has not reported one.
const ASSUMED_BYTES: u64 = 16 << 20;
const RESERVE_BYTES_MIN: u64 = 8 << 20;

/// What determines a server's capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Source {
    Memory,
    Disk,
    #[serde(other)]
    Setting,
}

/// One server's capacity. It is sent and stored as a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, Source)", into = "(u64, Source)")]
pub(crate) struct Capacity {
    pub(crate) bytes: u64,
    pub(crate) source: Source,
}

impl From<(u64, Source)> for Capacity {
    fn from((bytes, source): (u64, Source)) -> Self {
        Self { bytes, source }
    }
}

impl From<Capacity> for (u64, Source) {
    fn from(capacity: Capacity) -> Self {
        (capacity.bytes, capacity.source)
    }
}

impl Capacity {
    /// All sizes are in bytes. A memory limit or a disk size that is unknown limits nothing.
    pub(crate) fn of(
        setting: Option<u64>,
        memory_limit: Option<u64>,
        disk_size: Option<u64>,
        segment: u64,
    ) -> Self {
        let of_disk = |size: u64| {
            let spare = segment.saturating_mul(SPARE_SEGMENTS).min(size / 2);
            (size - spare) / DISK_BYTES_PER_BYTE
        };
        let memory = memory_limit.map_or(u64::MAX, capacity_within);
        match (setting, disk_size.map(of_disk)) {
            (Some(bytes), _) => (bytes, Source::Setting).into(),
            (None, Some(disk)) if disk < memory => (disk, Source::Disk).into(),
            (None, _) => (memory, Source::Memory).into(),
        }
    }

    /// What locks, leases and sessions may store beyond the capacity.
    pub(crate) fn reserve_bytes(self) -> u64 {
        (self.bytes / 8).max(RESERVE_BYTES_MIN)
    }
}

/// A capacity, and the server that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limit {
    pub(crate) server: u64,
    pub(crate) capacity: Capacity,
}

impl Limit {
    /// Names the action that raises this limit.
    pub(crate) fn remedy(self) -> String {
        let server = self.server;
        match self.capacity.source {
            Source::Memory => format!("raise the memory limit of server {server}"),
            Source::Disk => format!("enlarge the disk of server {server}"),
            Source::Setting => format!("raise quorate.capacityBytes on server {server}"),
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB", self.capacity.bytes >> 20)
    }
}

/// The part of a [`Table`] that a server sends to its peers. The field names are part of the peer protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The last known capacity of each member, including the sender.
    pub(crate) members: BTreeMap<u64, Capacity>,
    pub(crate) is_enforced: bool,
    /// The sender has more connections and watches than it would accept if the capacity were enforced.
    pub(crate) is_crowded: bool,
}

/// What one server knows about the members' capacities.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    own: u64,
    pub(crate) report: Report,
    /// The size of the data at which each peer last expected its memory to be full.
    measured: BTreeMap<u64, u64>,
    crowded: BTreeSet<u64>,
}

impl Table {
    pub(crate) fn new(own: u64) -> Self {
        Self {
            own,
            report: Report::default(),
            measured: BTreeMap::new(),
            crowded: BTreeSet::new(),
        }
    }

    pub(crate) fn set_own(&mut self, capacity: Capacity) {
        self.report.members.insert(self.own, capacity);
    }

    /// Adds what this table lacks, from a peer or from the data directory. With `overrules`, `report` also replaces what it has.
    pub(crate) fn merge(&mut self, report: &Report, overrules: bool) {
        self.report.is_enforced |= report.is_enforced;
        for (server, capacity) in &report.members {
            if *server != self.own {
                let known = self.report.members.entry(*server).or_insert(*capacity);
                if overrules {
                    *known = *capacity;
                }
            }
        }
    }

    /// Takes a member's status. The leader's also updates the members that this server does not hear.
    pub(crate) fn on_status(
        &mut self,
        server: u64,
        report: &Report,
        is_settled: bool,
        is_leader: bool,
    ) {
        self.crowded.remove(&server);
        self.crowded.extend(report.is_crowded.then_some(server));
        self.merge(report, is_leader && is_settled);
        // A server that has not caught up may turn out to be too small for the data, and must then fail alone.
        if let Some(capacity) = report.members.get(&server).filter(|_| is_settled) {
            self.report.members.insert(server, *capacity);
        }
    }

    /// Notes how far the data may grow on `server`, by its own measurement.
    pub(crate) fn on_measurement(&mut self, server: u64, bytes: u64) {
        self.measured.insert(server, bytes);
    }

    /// Forgets former members.
    pub(crate) fn retain(&mut self, peers: &BTreeSet<u64>) {
        let own = self.own;
        let members = &mut self.report.members;
        members.retain(|server, _| *server == own || peers.contains(server));
        self.measured.retain(|server, _| peers.contains(server));
        self.crowded.retain(|server| peers.contains(server));
    }

    /// Returns the smallest known capacity of the `voters`, or else this server's.
    pub(crate) fn limit(&self, voters: &BTreeSet<u64>) -> Option<Limit> {
        let known = voters.iter().filter_map(|server| self.limit_of(*server));
        let smallest = known.min_by_key(|it| it.capacity.bytes);
        smallest.or_else(|| self.limit_of(self.own))
    }

    /// Returns the size beyond which the data would overfill so many of the running `voters` that no quorum is left. It limits
    /// the data while no capacity is enforced.
    pub(crate) fn quorum_bytes_max(
        &self,
        voters: &BTreeSet<u64>,
        is_running: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        let size_of = |server: &u64| match *server == self.own {
            // Its own measurements limit it anyway.
            true => Some(&u64::MAX),
            false => self.measured.get(server).filter(|_| is_running(*server)),
        };
        let mut sizes = Vec::from_iter(voters.iter().filter_map(size_of).copied());
        sizes.sort_unstable();
        sizes.into_iter().nth_back(voters.len() / 2)
    }

    fn limit_of(&self, server: u64) -> Option<Limit> {
        let capacity = *self.report.members.get(&server)?;
        Some(Limit { server, capacity })
    }

    fn bytes_of(&self, server: u64) -> u64 {
        let known = self.report.members.get(&server);
        known.map_or(ASSUMED_BYTES, |it| it.bytes)
    }

    /// Begins the enforcement if it is due. `knows_clients` is false while the clients of an earlier run may still return.
    pub(crate) fn decide(&mut self, voters: &BTreeSet<u64>, stored: u64, knows_clients: bool) {
        let is_set = |server: &u64| {
            let capacity = self.report.members.get(server);
            capacity.is_some_and(|it| it.source == Source::Setting)
        };
        // The other half is for data that comes and goes, such as Kubernetes' history between two compactions.
        let has_room = |server: &u64| stored < self.bytes_of(*server) / 2;
        let fits = knows_clients
            && voters.iter().all(has_room)
            && !self.report.is_crowded
            && self.crowded.is_empty();
        self.report.is_enforced |= !voters.is_empty() && (fits || voters.iter().all(is_set));
    }

    /// Returns why `server` must not become a voter yet, if the data exceeds even its reserve for locks. The data of a full
    /// ensemble is within that reserve, and a voter that has lost its disk must be able to rejoin it.
    pub(crate) fn objection(
        &self,
        server: u64,
        voters: &BTreeSet<u64>,
        stored: u64,
    ) -> Option<Objection> {
        let ensemble = self.limit(voters).filter(|_| self.report.is_enforced)?;
        let needed = stored.min(ensemble.capacity.bytes);
        if voters.contains(&server) {
            return None;
        }
        let Some(limit) = self.limit_of(server) else {
            return (needed > ASSUMED_BYTES).then_some(Objection::Unknown);
        };
        let capacity = limit.capacity;
        (needed > capacity.bytes.saturating_add(capacity.reserve_bytes()))
            .then_some(Objection::TooSmall(TooSmall { limit, stored }))
    }
}

/// Why a learner gets no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Objection {
    /// It has not reported its capacity yet.
    Unknown,
    TooSmall(TooSmall),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "server {} gets no vote, because its capacity is {limit} and the stored data takes {} MiB: {}, or delete data",
    .limit.server, .stored >> 20, .limit.remedy()
)]
pub(crate) struct TooSmall {
    limit: Limit,
    stored: u64,
}
