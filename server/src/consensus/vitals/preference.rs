//! Decides when a leader transfers leadership to a voter with a higher priority, or with working links.
//!
//! Leadership moves only upwards, so equal priorities never cause a transfer and transfers cannot form a cycle. A voter
//! has to stay fit for a while first, and for longer each time that it fails to take or keep leadership. The only exception
//! is a leader to which no quorum can forward its writes, which is not fit to lead again until its links work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::Reports;
use super::diagnosis::{FAILED_TESTS_MIN, LINK_SETTLED_MS, is_much_slower};
use crate::config::placement::DEFAULT_LEADER_PRIORITY;

/// The priority of a server that leads only until it can hand over.
const TIE_BREAKER: u8 = 0;
/// How long a voter has to be fit. Each setback after the first doubles it, up to the maximum.
const PROBATION: Duration = Duration::from_secs(3);
const PROBATION_MAX: Duration = Duration::from_secs(300);
/// Leading for this long clears a server's setbacks. Losing leadership sooner is one.
const STABLE_TENURE: Duration = Duration::from_secs(60);
/// Setbacks are also cleared after this time without another.
const SETBACK_LIFETIME: Duration = Duration::from_secs(900);
/// A voter that is further behind would delay writes during the transfer.
const BEHIND_MAX_MS: u64 = 1_000;
/// Priority does not move leadership to a voter whose commits would take twice as long, and at least this much longer. Between
/// the regions of one continent, the operator's choice stands.
const SLOWER_COMMIT_MAX_US: u64 = 150_000;
/// How long a leader waits before it hands over because of one-way links. After a pause of the leader, its peers' reports
/// show such links until the next exchange.
const ONE_WAY_PROBATION: Duration = Duration::from_millis(1_500);

impl Reports {
    /// Returns true if both small and large packets arrive.
    fn reaches(&self, from: u64, to: u64) -> bool {
        from == to || self.round_trip_us(from, to).is_some() && self.failed_tests(from, to) == 0
    }

    fn is_majority(&self, counts: impl Fn(u64) -> bool) -> bool {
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

    pub(super) fn has_to_hand_over(&self) -> bool {
        self.misses_writes(self.own)
    }

    fn could_lead_a_quorum(&self, server: u64) -> bool {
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
    pub(super) fn slower_commit_us(&self, server: u64, leader: u64) -> Option<(u64, u64)> {
        let (us, leader_us) = (self.commit_us(server)?, self.commit_us(leader)?);
        let is_slower = is_much_slower(us, leader_us) && us - leader_us >= SLOWER_COMMIT_MAX_US;
        is_slower.then_some((us, leader_us))
    }

    /// Returns false if the reports show that `server` would commit much more slowly than this leader, or that new connections
    /// fail between it and a quorum.
    pub(super) fn is_well_placed(&self, server: u64) -> bool {
        let connects = |peer| {
            self.connect_error(server, peer).is_none() && self.connect_error(peer, server).is_none()
        };
        self.is_majority(connects) && self.slower_commit_us(server, self.own).is_none()
    }

    /// Returns true if `server` would lead as well as this server, judging by the reports.
    pub(super) fn is_fit_to_lead(&self, server: u64) -> bool {
        let link = self.link(self.own, server);
        if !link.is_some_and(|it| it.round_trip_us.is_some() && it.loses_entries_ms < BEHIND_MAX_MS)
        {
            return false;
        }
        let (Some(vitals), Some(own)) = (self.vitals.get(&server), self.vitals.get(&self.own))
        else {
            // It responds without a report, so it runs an earlier release.
            return true;
        };
        let mut reached = self
            .other_voters(server)
            .filter(|peer| self.reaches(self.own, *peer));
        !vitals.is_impaired()
            && !vitals.is_draining
            && !vitals.abstains
            && vitals.behind_ms < BEHIND_MAX_MS
            && !is_much_slower(vitals.disk_us(), own.sync_us)
            && !self.has_degraded_links(server)
            && self.is_well_placed(server)
            && !self.misses_writes(server)
            && reached.all(|peer| self.reaches(server, peer))
    }

    /// Ranks the successors of a leader that has to leave. A high priority counts only while its server is fit.
    pub(super) fn successor_rank(&self, server: u64) -> u8 {
        match self.is_fit_to_lead(server) {
            true => self.leader_priority(server),
            false => self.leader_priority(server).min(DEFAULT_LEADER_PRIORITY),
        }
    }
}

/// One server's memory of its peers. Followers keep it too, so that it survives a change of leader.
#[derive(Debug, Default)]
pub(super) struct Preference {
    /// The last known leader, and since when it has led.
    leader: Option<(u64, Instant)>,
    previous_leader: Option<u64>,
    /// The target of a transfer whose outcome is not known yet.
    target: Option<u64>,
    fit_since: BTreeMap<u64, Instant>,
    /// The number of setbacks, and the time of the last one.
    setbacks: BTreeMap<u64, (u32, Instant)>,
}

impl Preference {
    /// Returns the voter to transfer leadership to now, if any. `replicating` are the voters that respond to this
    /// leader's heartbeats and have its log. The caller finishes the transfer before it calls again.
    pub(super) fn decide(
        &mut self,
        reports: &Reports,
        replicating: &BTreeSet<u64>,
        now: Instant,
    ) -> Option<u64> {
        self.observe_leader(reports, now);
        let has_to_hand_over = reports.has_to_hand_over();
        let own_priority = match has_to_hand_over {
            true => TIE_BREAKER,
            false => reports.leader_priority(reports.own),
        };
        let is_better = |server| match has_to_hand_over {
            true => reports.could_lead_a_quorum(server),
            false => {
                reports.leader_priority(server) > own_priority && reports.is_fit_to_lead(server)
            }
        };
        let is_candidate = |server: &u64| {
            reports.leader == Some(reports.own)
                && replicating.contains(server)
                && is_better(*server)
        };
        let candidates = reports.other_voters(reports.own).filter(is_candidate);
        let since = |server| (server, *self.fit_since.get(&server).unwrap_or(&now));
        self.fit_since = candidates.map(since).collect();
        let passes_tests = |peer| reports.failed_tests(reports.own, peer) < FAILED_TESTS_MIN;
        let probation_min = match has_to_hand_over && reports.is_majority(passes_tests) {
            true => ONE_WAY_PROBATION,
            false => Duration::ZERO,
        };
        let is_ready = |(server, since): &(&u64, &Instant)| {
            let probation = self.probation(**server, own_priority).max(probation_min);
            now.saturating_duration_since(**since) >= probation
        };
        let ready = self.fit_since.iter().filter(is_ready);
        let best = ready.map(|(server, _)| *server).max_by_key(|server| {
            let distance = reports.quorum_round_trip_us(*server).unwrap_or(u64::MAX);
            (
                reports.leader_priority(*server),
                std::cmp::Reverse(distance),
            )
        })?;
        self.fit_since.remove(&best);
        self.target = Some(best);
        self.target
    }

    fn probation(&self, server: u64, own_priority: u8) -> Duration {
        let setbacks = self.setbacks.get(&server).map_or(0, |(count, _)| *count);
        // The previous leader left for a reason that its last report may not show yet.
        if own_priority == TIE_BREAKER && setbacks == 0 && self.previous_leader != Some(server) {
            return Duration::ZERO;
        }
        let factor = 2_u32.saturating_pow(setbacks.saturating_sub(1));
        PROBATION.saturating_mul(factor).min(PROBATION_MAX)
    }

    fn observe_leader(&mut self, reports: &Reports, now: Instant) {
        let age = |since: Instant| now.saturating_duration_since(since);
        self.setbacks.retain(|server, (_, at)| {
            reports.voters.contains(server) && age(*at) < SETBACK_LIFETIME
        });
        let Some(leader) = reports.leader else {
            return;
        };
        if let Some(missed) = self.target.take().filter(|target| *target != leader) {
            self.add_setback(missed, now);
        }
        match self.leader {
            Some((last, since)) if last == leader => {
                if age(since) >= STABLE_TENURE {
                    self.setbacks.remove(&leader);
                }
            }
            last => {
                if let Some((last, since)) = last
                    && age(since) < STABLE_TENURE
                    && reports.leader_priority(last) > reports.leader_priority(leader)
                {
                    self.add_setback(last, now);
                }
                self.previous_leader = last.map(|(last, _)| last);
                self.leader = Some((leader, now));
            }
        }
    }

    fn add_setback(&mut self, server: u64, now: Instant) {
        let count = self.setbacks.get(&server).map_or(0, |(count, _)| *count);
        self.setbacks.insert(server, (count.saturating_add(1), now));
    }
}
