//! This server's role and its leader, as a quorum has confirmed them.
//!
//! Status reports and session expiry use [`Consensus::leadership`] and [`Consensus::role`]; the layers above have no other
//! source. Requests that go through the Raft library use its own view, because it rejects what it must.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::time::Instant;

use super::Consensus;
use super::membership::Members;
use crate::raft::Role;
use crate::raft::leadership::Leadership;
use crate::raft::timings::LEADER_LOOK;
use crate::system::ticks::tick;

impl Consensus {
    /// Who leads, if that was confirmed a moment ago.
    pub fn leadership(&self) -> Leadership {
        self.members.leadership()
    }

    /// What this server is to the others, by the same judgement.
    pub fn role(&self) -> Role {
        // A server that has lost its data replays old memberships, in which its previous data directory voted.
        let is_replaying = self.cluster.roster.is_joining() && !self.is_settled();
        let now = self.raft.view();
        match now.role(self.contact.leadership(&now, Instant::now())) {
            Role::Follower | Role::Candidate if is_replaying => Role::Observer,
            role => role,
        }
    }
}

impl Members {
    /// Who leads, if that was confirmed a moment ago.
    pub(super) fn leadership(&self) -> Leadership {
        self.contact.leadership(&self.raft.view(), Instant::now())
    }

    /// Notes every change of leader, in the log and in the metrics.
    pub(super) async fn note_leaders(self: Arc<Self>) {
        let mut changes = self.raft.changes();
        let mut known = Leadership::Unknown;
        let mut leaderless_since_ms = Some(self.clock.monotonic_ms());
        loop {
            let now = self.leadership();
            let is_alone = self.raft.view().others().is_empty();
            let leads_others = matches!(now, Leadership::Mine { .. }) && !is_alone;
            let follows = matches!(now, Leadership::Other { .. });
            self.metrics.set_role(leads_others, follows);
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
                self.count_election(now, is_alone, &mut leaderless_since_ms);
            }
            let confirmed = self.contact.confirmations.response();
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
    fn count_election(&self, now: Leadership, is_alone: bool, since_ms: &mut Option<u64>) {
        let now_ms = self.clock.monotonic_ms();
        if now == Leadership::Unknown {
            since_ms.get_or_insert(now_ms);
            self.metrics.searches.fetch_add(1, Relaxed);
            return;
        }
        self.metrics.leaders_seen.fetch_add(1, Relaxed);
        // A quick election shows as a change from one leader to the next.
        let took_ms = since_ms.take().map_or(0, |since_ms| now_ms - since_ms);
        if is_alone {
            return;
        }
        self.metrics.elections.record(took_ms * 1000);
        if matches!(now, Leadership::Mine { .. }) {
            self.metrics.elections_won.record(took_ms * 1000);
        }
    }
}
