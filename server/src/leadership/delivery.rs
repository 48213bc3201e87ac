//! The progress rule: a leader steps down when followers that form a quorum without it keep lacking its entries, although
//! their storage is idle and working.
//!
//! The rule does not ask why. It relies on the followers' reports and not on a timeout: a follower that is syncing, or is
//! receiving entries however slowly, is making progress, and a follower that does not report is no evidence. So a leader stays
//! when all disks or all links are slow.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::LeadershipManager;
use crate::health::board::Received;
use crate::health::vitals::Vitals;
use crate::raft::candidacy::Abstention;
use crate::raft::quorum_loss::Silenced;
use crate::raft::timings::{
    HOLD_OFF, MAINTENANCE_INTERVAL, SHORTER_LOG_HEARTBEATS, SILENCE_HEARTBEATS, confirmed_within,
};
use crate::system::ticks::tick;

/// The most that one report adds to a follower's time without progress. Either server may have been paused before it.
const CREDIT_MAX: Duration = Duration::from_millis(500);
/// The round trips in which a leader can replace a broken connection and send its entries again.
const RESEND_ROUND_TRIPS: u32 = 8;
/// Each step-down doubles the time until the next one, up to this many times.
const DOUBLINGS_MAX: u32 = 5;
/// Step-downs are forgotten after this time without another.
const BACKOFF_LIFETIME: Duration = Duration::from_secs(300);

/// What a leader knows about a follower that has not acknowledged all entries.
#[derive(Clone, Debug)]
pub(crate) struct Lagging {
    pub(crate) acknowledged: Option<u64>,
    pub(crate) report: Vitals,
    pub(crate) reported_at: Instant,
}

/// A follower that lacks entries although its storage is idle.
#[derive(Debug)]
struct Stuck {
    /// As it was at its last progress, with the time of its newest report.
    follower: Lagging,
    /// For how long it has made no progress.
    time: Duration,
    /// The request that it lacks has been sent a second time.
    is_resent: bool,
}

impl Stuck {
    fn new(follower: Lagging, is_resent: bool) -> Self {
        Self {
            follower,
            time: Duration::ZERO,
            is_resent,
        }
    }

    fn after(mut self, now: Lagging) -> Self {
        let then = &mut self.follower;
        if (then.acknowledged, then.report.stored) != (now.acknowledged, now.report.stored) {
            return Self::new(now, false);
        }
        match now.report.receiving_bytes.cmp(&then.report.receiving_bytes) {
            Ordering::Greater => Self::new(now, self.is_resent),
            // One connection may break by chance. Later attempts count only once they get further than the second.
            Ordering::Less if !self.is_resent => Self::new(now, true),
            Ordering::Less | Ordering::Equal => {
                let credit = now.reported_at.saturating_duration_since(then.reported_at);
                then.reported_at = now.reported_at;
                self.time += credit.min(CREDIT_MAX);
                self
            }
        }
    }
}

/// The decisions, without a clock.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    stuck: BTreeMap<u64, Stuck>,
    /// Step-downs that followed each other within [`BACKOFF_LIFETIME`].
    step_downs: u32,
    last_step_down: Option<Instant>,
}

impl Delivery {
    /// Followers that are not in `lagging` are forgotten.
    pub(crate) fn observe(&mut self, lagging: BTreeMap<u64, Lagging>) {
        let mut before = std::mem::take(&mut self.stuck);
        for (server, now) in lagging {
            if now.report.is_storing || now.report.writing_us > 0 || now.report.is_full {
                continue;
            }
            let stuck = match before.remove(&server) {
                Some(stuck) => stuck.after(now),
                None => Stuck::new(now, false),
            };
            self.stuck.insert(server, stuck);
        }
    }

    /// For how long each follower has made no progress.
    fn stuck_for(&self) -> BTreeMap<u64, Duration> {
        let stuck = self.stuck.iter();
        stuck.map(|(server, it)| (*server, it.time)).collect()
    }

    /// Returns the followers that have made no progress for their `limit`, which grows with recent step-downs.
    pub(crate) fn overdue(&self, limit: impl Fn(u64) -> Duration, now: Instant) -> BTreeSet<u64> {
        let factor = 1_u32 << self.recent_step_downs(now).min(DOUBLINGS_MAX);
        let stuck = self.stuck_for().into_iter();
        let overdue = stuck.filter(|(server, time)| *time >= limit(*server) * factor);
        overdue.map(|(server, _)| server).collect()
    }

    pub(crate) fn on_step_down(&mut self, now: Instant) {
        self.stuck.clear();
        self.step_downs = self.recent_step_downs(now).saturating_add(1);
        self.last_step_down = Some(now);
    }

    /// Returns true while this server leaves elections to its peers, which its longer log would otherwise win.
    fn abstains(&self, now: Instant) -> bool {
        self.last_step_down.is_some_and(|at| now < at + HOLD_OFF)
    }

    fn recent_step_downs(&self, now: Instant) -> u32 {
        let recent = self
            .last_step_down
            .filter(|at| now < *at + BACKOFF_LIFETIME);
        recent.map_or(0, |_| self.step_downs)
    }
}

impl LeadershipManager {
    /// Applies the rule while this server leads. Runs until it is dropped.
    pub(crate) async fn watch_delivery(self: Arc<Self>, heartbeat: Duration, silenced: Silenced) {
        let (health, mut delivery) = (&self.health, Delivery::default());
        let (mut awaited, mut stalled_for) = (None, Duration::ZERO);
        let (mut is_waiting, mut received) = (false, BTreeMap::new());
        loop {
            // While nothing commits, the reports are needed sooner than usual.
            let probes = async {
                if is_waiting {
                    timeout(MAINTENANCE_INTERVAL, health.probe_voters())
                        .await
                        .ok();
                }
            };
            tokio::join!(probes, tick(MAINTENANCE_INTERVAL));
            let logs = self.raft.logs();
            let is_pending = logs.leads() && logs.committed() < logs.last();
            let pending = is_pending.then(|| (self.raft.leadership(), logs.committed()));
            is_waiting = pending.is_some() && pending == awaited;
            if !is_waiting {
                received.clear();
            }
            // In steps, so that a pause of this process does not count.
            stalled_for = match is_waiting && !self.is_delivering(&mut received) {
                true => stalled_for + MAINTENANCE_INTERVAL,
                false => Duration::ZERO,
            };
            awaited = pending;
            delivery.observe(match silenced.is_silent() || !logs.leads() {
                true => BTreeMap::new(),
                false => self.lagging_voters(),
            });
            health.board.set_delivery(delivery.stuck_for(), stalled_for);
            let limit = |server| {
                let round_trip = self.peers.traffic_with(server).round_trip();
                confirmed_within(heartbeat) + RESEND_ROUND_TRIPS * round_trip
            };
            let overdue = delivery.overdue(limit, Instant::now());
            let steps_down = self.raft.view().is_quorum(&overdue);
            if steps_down {
                delivery.on_step_down(Instant::now());
            }
            self.candidacy
                .abstain(Abstention::Undelivered, delivery.abstains(Instant::now()));
            if steps_down {
                self.step_down_for(&overdue, heartbeat, &silenced).await;
            }
        }
    }

    /// Returns true if a voter may be receiving a large request. `received` holds the most that each has reported of one.
    fn is_delivering(&self, received: &mut BTreeMap<u64, u64>) -> bool {
        let mut is_delivering = false;
        for server in self.raft.view().other_voters() {
            if let Some(Received { vitals: report, .. }) =
                self.health.board.report(server, Instant::now())
            {
                let most = received.entry(server).or_default();
                let bytes = report.receiving_bytes.unwrap_or(0);
                is_delivering |= bytes > *most;
                *most = bytes.max(*most);
            }
        }
        is_delivering
    }

    fn lagging_voters(&self) -> BTreeMap<u64, Lagging> {
        let (logs, now) = (self.raft.logs(), Instant::now());
        let lagging = |server: u64| {
            let acknowledged = logs.acknowledged(server);
            let traffic = self.peers.traffic_with(server);
            // A snapshot transfer has its own timeout.
            if acknowledged >= logs.last() || !traffic.snapshot_transfers.is_closed() {
                return None;
            }
            let Received { vitals, at } = self.health.board.report(server, now)?;
            Some((
                server,
                Lagging {
                    acknowledged,
                    report: vitals,
                    reported_at: at,
                },
            ))
        };
        self.raft
            .view()
            .other_voters()
            .into_iter()
            .filter_map(lagging)
            .collect()
    }

    async fn step_down_for(
        &self,
        lacking: &BTreeSet<u64>,
        heartbeat: Duration,
        silenced: &Silenced,
    ) {
        tracing::warn!(
            ?lacking,
            "this leader's entries do not reach a quorum, whose disks are idle: stepping down; `quorate health` shows which links fail"
        );
        // If the heartbeats resumed during the election, its candidate would only depose this server, whose log is longer.
        let silence = heartbeat * (SILENCE_HEARTBEATS + SHORTER_LOG_HEARTBEATS)
            + self.slowest_election_time();
        silenced.until_replaced(&self.raft, silence).await;
    }
}
