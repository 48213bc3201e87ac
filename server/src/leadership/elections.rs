//! Reports every change of leader, in the log and in the metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::LeadershipManager;
use crate::metrics::Metrics;
use crate::raft::leadership::Leadership;
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::timings::LEADER_LOOK;
use crate::system::ticks::tick;

impl LeadershipManager {
    /// Runs until it is dropped.
    pub(crate) async fn note_leaders(
        self: Arc<Self>,
        contact: Arc<QuorumContact>,
        metrics: Arc<Metrics>,
    ) {
        let mut changes = self.raft.changes();
        let mut known = Leadership::Unknown;
        let mut leaderless_since_ms = Some(self.clock.monotonic_ms());
        loop {
            let now = self.readiness.leadership();
            let is_alone = self.raft.view().others().is_empty();
            let leads_others = matches!(now, Leadership::Mine { .. }) && !is_alone;
            let follows = matches!(now, Leadership::Other { .. });
            metrics.set_role(leads_others, follows);
            if now != known {
                match now {
                    Leadership::Mine { term } => {
                        let leader = self.server;
                        tracing::info!(leader, term, "there is a leader");
                    }
                    Leadership::Other { leader, term } => {
                        tracing::info!(leader, term, "there is a leader");
                    }
                    Leadership::Unknown => tracing::info!("there is no leader"),
                }
                known = now;
                self.count_election(&metrics, now, is_alone, &mut leaderless_since_ms);
            }
            let confirmed = contact.confirmations.response();
            tokio::select! {
                goes_on = changes.next() => if !goes_on {
                    return;
                },
                // The first answers make a new leader one.
                () = confirmed, if now == Leadership::Unknown => {}
                () = tick(LEADER_LOOK) => {}
            }
        }
    }

    /// There is another leader, or none. `since_ms` is when the last one was lost.
    fn count_election(
        &self,
        metrics: &Metrics,
        now: Leadership,
        is_alone: bool,
        since_ms: &mut Option<u64>,
    ) {
        let now_ms = self.clock.monotonic_ms();
        if now == Leadership::Unknown {
            since_ms.get_or_insert(now_ms);
            metrics.searches.fetch_add(1, Relaxed);
            return;
        }
        metrics.leaders_seen.fetch_add(1, Relaxed);
        // A quick election shows as a change from one leader to the next.
        let took_ms = since_ms.take().map_or(0, |since_ms| now_ms - since_ms);
        if is_alone {
            return;
        }
        metrics.elections.record(took_ms * 1000);
        if matches!(now, Leadership::Mine { .. }) {
            metrics.elections_won.record(took_ms * 1000);
        }
    }
}
