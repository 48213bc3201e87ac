//! Judges from the servers' reports which of them would lead well.

use super::diagnosis::{FAILED_TESTS_MIN, LINK_SETTLED_MS, is_much_slower};
use super::vitals::Reports;
use crate::config::placement::DEFAULT_LEADER_PRIORITY;

/// A voter that is further behind would delay writes during the transfer.
const BEHIND_MAX_MS: u64 = 1_000;
/// Priority does not move leadership to a voter whose commits would take twice as long, and at least this much longer. Between
/// the regions of one continent, the operator's choice stands.
const SLOWER_COMMIT_MAX_US: u64 = 150_000;

impl Reports {
    /// Returns true if both small and large packets arrive.
    fn reaches(&self, from: u64, to: u64) -> bool {
        from == to || self.round_trip_us(from, to).is_some() && self.failed_tests(from, to) == 0
    }

    pub(crate) fn is_majority(&self, counts: impl Fn(u64) -> bool) -> bool {
        2 * self.voters.iter().filter(|id| counts(**id)).count() > self.voters.len()
    }

    /// Returns true if `peer` responds to `server` but cannot connect to it, as when a firewall blocks the port of `server`.
    fn is_one_way(&self, server: u64, peer: u64) -> bool {
        let (outbound, inbound) = (self.link(server, peer), self.link(peer, server));
        outbound.is_some_and(|it| it.round_trip_us.is_some() && it.unchanged_ms >= LINK_SETTLED_MS)
            && inbound.is_some_and(|it| it.round_trip_us.is_none())
    }

    /// Returns true if the links of `server` keep a quorum from forwarding writes to it. As a leader it would not notice,
    /// because its heartbeats and its own small entries still arrive.
    fn misses_writes(&self, server: u64) -> bool {
        !self.is_majority(|peer| {
            self.failed_tests(server, peer) < FAILED_TESTS_MIN && !self.is_one_way(server, peer)
        })
    }

    pub(crate) fn has_to_hand_over(&self) -> bool {
        self.misses_writes(self.own)
    }

    pub(crate) fn could_lead_a_quorum(&self, server: u64) -> bool {
        let vitals = self.vitals.get(&server);
        vitals.is_some_and(|it| !it.is_impaired() && !it.is_draining && !it.abstains)
            && self.is_majority(|peer| self.reaches(server, peer))
            && !self.misses_writes(server)
    }

    /// Returns how long a commit would take with `server` as the leader, which waits for the fastest quorum to sync.
    fn commit_us(&self, server: u64) -> Option<u64> {
        let stored_us = |voter: &u64| {
            let sync_us = self.vitals.get(voter).map_or(0, |it| it.sync_us);
            match *voter == server {
                true => Some(sync_us),
                false => Some(self.round_trip_us(server, *voter)?.saturating_add(sync_us)),
            }
        };
        let mut times: Vec<u64> = self.voters.iter().filter_map(stored_us).collect();
        times.sort_unstable();
        times.get(self.voters.len() / 2).copied()
    }

    /// If `server` would commit much more slowly than `leader`, returns both times.
    pub(crate) fn slower_commit_us(&self, server: u64, leader: u64) -> Option<(u64, u64)> {
        let (us, leader_us) = (self.commit_us(server)?, self.commit_us(leader)?);
        let is_slower = is_much_slower(us, leader_us) && us - leader_us >= SLOWER_COMMIT_MAX_US;
        is_slower.then_some((us, leader_us))
    }

    /// Returns false if the reports show that `server` would commit much more slowly than this leader, or that new connections
    /// fail between it and a quorum.
    pub(crate) fn is_well_placed(&self, server: u64) -> bool {
        let connects = |peer| {
            self.connect_error(server, peer).is_none() && self.connect_error(peer, server).is_none()
        };
        self.is_majority(connects) && self.slower_commit_us(server, self.own).is_none()
    }

    /// Returns true if the reports show that the disk of `server` is much slower than this server's.
    pub(crate) fn has_slower_disk(&self, server: u64) -> bool {
        let both = self.vitals.get(&server).zip(self.vitals.get(&self.own));
        both.is_some_and(|(vitals, own)| is_much_slower(vitals.disk_us(), own.sync_us))
    }

    /// Returns true if `server` would lead as well as this server, judging by the reports.
    pub(crate) fn is_fit_to_lead(&self, server: u64) -> bool {
        let link = self.link(self.own, server);
        if !link.is_some_and(|it| it.round_trip_us.is_some() && it.loses_entries_ms < BEHIND_MAX_MS)
        {
            return false;
        }
        let (Some(vitals), true) = (
            self.vitals.get(&server),
            self.vitals.contains_key(&self.own),
        ) else {
            return false;
        };
        let mut reached = self
            .other_voters(server)
            .filter(|peer| self.reaches(self.own, *peer));
        !vitals.is_impaired()
            && !vitals.is_draining
            && !vitals.abstains
            && vitals.behind_ms < BEHIND_MAX_MS
            && !self.has_slower_disk(server)
            && !self.has_degraded_links(server)
            && self.is_well_placed(server)
            && !self.misses_writes(server)
            && reached.all(|peer| self.reaches(server, peer))
    }

    /// Ranks the successors of a leader that has to leave.
    pub(crate) fn successor_rank(&self, server: u64) -> Rank {
        let priority = match self.is_fit_to_lead(server) {
            true => self.leader_priority(server),
            false => self.leader_priority(server).min(DEFAULT_LEADER_PRIORITY),
        };
        Rank {
            is_willing: priority > 0,
            is_well_placed: self.is_well_placed(server) && !self.misses_writes(server),
            has_fast_disk: !self.has_slower_disk(server),
            priority,
        }
    }
}

/// The fields are compared in order, so a voter that would serve badly comes after all others but those with priority 0.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    is_willing: bool,
    is_well_placed: bool,
    /// No writes commit while the successor syncs its last entries and its vote.
    has_fast_disk: bool,
    /// A high priority counts only while its server is fit.
    pub(super) priority: u8,
}
