//! Decides when a leader transfers leadership to a voter with a higher priority, or with working links.
//!
//! Leadership moves only upwards, so equal priorities never cause a transfer and transfers cannot form a cycle. A voter
//! has to stay fit for a while first, and for longer each time that it fails to take or keep leadership. The only exception
//! is a leader to which no quorum can forward its writes, which is not fit to lead again until its links work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{HandOverError, LeadershipManager};
use crate::health::diagnosis::FAILED_TESTS_MIN;
use crate::health::large_packets::test_link;
use crate::health::vitals::Reports;
use crate::raft::timings::MAINTENANCE_INTERVAL;
use crate::system::ticks::tick;

/// The priority of a server that leads only until it can hand over.
const TIE_BREAKER: u8 = 0;
/// How long a voter has to be fit. Each setback after the first doubles it, up to the maximum.
const PROBATION: Duration = Duration::from_secs(3);
const PROBATION_MAX: Duration = Duration::from_secs(300);
/// Leading for this long clears a server's setbacks. Losing leadership sooner is one.
const STABLE_TENURE: Duration = Duration::from_secs(60);
/// Setbacks are also cleared after this time without another.
const SETBACK_LIFETIME: Duration = Duration::from_secs(900);
/// How long a leader waits before it hands over because of one-way links. After a pause of the leader, its peers' reports
/// show such links until the next exchange.
const ONE_WAY_PROBATION: Duration = Duration::from_millis(1_500);

/// One server's memory of its peers. Followers keep it too, so that it survives a change of leader.
#[derive(Debug, Default)]
pub(crate) struct Preference {
    /// That of the last known leader.
    tenure: Option<Tenure>,
    previous_leader: Option<u64>,
    /// The target of a transfer whose outcome is not known yet.
    target: Option<u64>,
    fit_since: BTreeMap<u64, Instant>,
    /// Has only voters, and no entry older than [`SETBACK_LIFETIME`].
    setbacks: BTreeMap<u64, Setbacks>,
}

#[derive(Clone, Copy, Debug)]
struct Tenure {
    leader: u64,
    since: Instant,
}

/// A voter's recent failures to take or keep leadership.
#[derive(Debug)]
struct Setbacks {
    count: u32,
    last_at: Instant,
}

impl Preference {
    /// Returns the voter to transfer leadership to now, if any. `replicating` are the voters that respond to this
    /// leader's heartbeats and have its log. The caller finishes the transfer before it calls again.
    pub(crate) fn decide(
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
            let priority = reports.leader_priority(*server);
            (
                priority > TIE_BREAKER,
                !reports.has_slower_disk(*server),
                priority,
                std::cmp::Reverse(distance),
            )
        })?;
        self.fit_since.remove(&best);
        self.target = Some(best);
        self.target
    }

    fn probation(&self, server: u64, own_priority: u8) -> Duration {
        let setbacks = self.setbacks.get(&server).map_or(0, |it| it.count);
        // The previous leader left for a reason that its last report may not show yet.
        if own_priority == TIE_BREAKER && setbacks == 0 && self.previous_leader != Some(server) {
            return Duration::ZERO;
        }
        let factor = 2_u32.saturating_pow(setbacks.saturating_sub(1));
        PROBATION.saturating_mul(factor).min(PROBATION_MAX)
    }

    fn observe_leader(&mut self, reports: &Reports, now: Instant) {
        let age = |since: Instant| now.saturating_duration_since(since);
        self.setbacks.retain(|server, setbacks| {
            reports.voters.contains(server) && age(setbacks.last_at) < SETBACK_LIFETIME
        });
        let Some(leader) = reports.leader else {
            return;
        };
        if let Some(missed) = self.target.take().filter(|target| *target != leader) {
            self.add_setback(missed, now);
        }
        match self.tenure {
            Some(tenure) if tenure.leader == leader => {
                if age(tenure.since) >= STABLE_TENURE {
                    self.setbacks.remove(&leader);
                }
            }
            last => {
                if let Some(last) = last
                    && age(last.since) < STABLE_TENURE
                    && reports.leader_priority(last.leader) > reports.leader_priority(leader)
                {
                    self.add_setback(last.leader, now);
                }
                self.previous_leader = last.map(|last| last.leader);
                self.tenure = Some(Tenure { leader, since: now });
            }
        }
    }

    fn add_setback(&mut self, server: u64, now: Instant) {
        let count = self
            .setbacks
            .get(&server)
            .map_or(1, |it| it.count.saturating_add(1));
        self.setbacks.insert(
            server,
            Setbacks {
                count,
                last_at: now,
            },
        );
    }
}

impl LeadershipManager {
    /// Runs until it is dropped.
    pub(crate) async fn prefer_leaders(self: Arc<Self>) {
        let mut preference = Preference::default();
        loop {
            tick(MAINTENANCE_INTERVAL).await;
            let (reports, replicating) = (self.health.reports(), self.replicating_voters());
            if let Some(to) = preference.decide(&reports, &replicating, Instant::now()) {
                self.hand_over_to_preferred(to, reports.has_to_hand_over())
                    .await;
            }
        }
    }

    /// Empty during a membership change, which a transfer would interrupt.
    fn replicating_voters(&self) -> BTreeSet<u64> {
        let now = self.raft.view();
        if !now.leads() || !now.is_in_force() {
            return BTreeSet::new();
        }
        let (mut voters, logs) = (now.voters(), self.raft.logs());
        // A target that cannot get the last entries loses to this server, and the new term restarts the progress rule.
        let is_stalled = !self.health.board.commit_stall().is_zero();
        let has_log = |server| match is_stalled {
            true => logs.acknowledged(server) >= logs.last(),
            false => logs.caught_up(server),
        };
        voters.retain(|server| self.readiness.hears(*server, &now) && has_log(*server));
        voters
    }

    async fn hand_over_to_preferred(&self, to: u64, has_broken_links: bool) {
        // A drain or a fault of the link may have begun since the last report.
        let is_better_linked = async { has_broken_links || test_link(&self.health, to).await };
        let (is_available, is_better_linked) =
            tokio::join!(self.health.is_available(to), is_better_linked);
        if !is_available || !is_better_linked || !self.raft.leads() {
            return;
        }
        if has_broken_links {
            tracing::warn!(
                to,
                "this leader's followers cannot connect to it, or its links drop large packets: transferring leadership; \
                 `quorate health` shows which links fail"
            );
        } else {
            tracing::info!(to, "a healthy server has a higher quorate.leaderPriority");
        }
        match self.transfer_to(Some(to)).await {
            // A distant server may still be taking over.
            Ok(()) | Err(HandOverError::Missed(_)) => {}
            Err(error) => {
                tracing::warn!(to, %error, "cannot transfer leadership to the preferred server; will retry");
            }
        }
    }
}
