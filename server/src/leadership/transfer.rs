//! Transfers leadership when this server stops, is removed, or cannot keep up.
//!
//! Once a transfer has begun, the Raft library accepts no writes and sends no heartbeats. If the target does not take over,
//! an ordinary election follows.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::{HandOverError, LeadershipManager};
use crate::raft::candidacy::{Abstention, Candidacy};
use crate::raft::leadership::Leadership;
use crate::raft::timings::TRANSFER_ATTEMPT;

/// Clears [`Abstention::Transferring`] on drop, so also if the transfer is cancelled.
struct StandsAgain<'a>(&'a Candidacy);

impl Drop for StandsAgain<'_> {
    fn drop(&mut self) {
        self.0.abstain(Abstention::Transferring, false);
    }
}

impl LeadershipManager {
    /// Transfers leadership before shutdown, within exactly `timeout`. Returns true if this server
    /// is no longer the leader.
    pub(crate) async fn transfer_leadership_to_stop(&self, timeout: Duration) -> bool {
        let _transferring = self.transferring.lock().await;
        self.candidacy.abstain(Abstention::Transferring, true);
        let _stands_again = StandsAgain(&self.candidacy);
        if self.try_successors(timeout).await && self.raft.leads() {
            tracing::warn!(
                "no successor has contacted this server: its heartbeats have stopped, so an election follows"
            );
        }
        !self.raft.leads()
    }

    /// Transfers leadership, extending `timeout` for slow disks and links. Returns true if this
    /// server is no longer the leader.
    pub(crate) async fn transfer_leadership(&self, timeout: Duration) -> bool {
        let timeout = timeout + self.longest_transfer_delays();
        self.transfer_leadership_to_stop(timeout).await
    }

    /// Transfers leadership on request, to `to` or else to the best available successor.
    pub(crate) async fn transfer_to(&self, to: Option<u64>) -> Result<(), HandOverError> {
        let _transferring = self.transferring.lock().await;
        let to = match to {
            Some(to) => self.fit(to)?,
            None if self.raft.voter_ids().count() < 2 => return Err(HandOverError::Alone),
            None => self
                .lasting_successor()
                .await
                .ok_or(HandOverError::NobodyFit)?,
        };
        let now @ Leadership::Mine { .. } = self.raft.leadership() else {
            return Err(HandOverError::NoLeader);
        };
        // Probe the target first: a transfer blocks writes, and the leader may not have noticed yet
        // that the target is down.
        if !self.health.responds(to).await {
            return Err(HandOverError::Absent(to));
        }
        tracing::info!(to, "transferring leadership on request");
        if self.raft.trigger().transfer_leader(to).await.is_err() {
            return Err(HandOverError::NoLeader);
        }
        let takes_over = async {
            let mut known = now;
            while known == now || known == Leadership::Unknown {
                known = self.raft.leadership_after(known).await?;
            }
            Some(known)
        };
        let delays = self.longest_transfer_delays();
        let next = tokio::time::timeout(2 * TRANSFER_ATTEMPT + delays, takes_over).await;
        match next {
            Ok(Some(Leadership::Other { leader, .. })) if leader == to => Ok(()),
            _ => Err(HandOverError::Missed(to)),
        }
    }

    /// Returns the recent fsync latency of `server`, as far as this server knows it.
    fn sync_time_of(&self, server: u64) -> Duration {
        match server == self.server {
            true => self.log.sync_time(),
            false => self.peers.traffic_with(server).sync_time(),
        }
    }

    pub(crate) fn slowest_election_time(&self) -> Duration {
        self.election_pause.slowest_election_time(&self.raft.view())
    }

    /// Returns the time that slow disks and links add to a transfer to `server`. The target
    /// finishes its current sync, then syncs the last entries and its vote. It connects to its
    /// peers, which sync their votes, possibly after another sync.
    fn transfer_delays(&self, server: u64) -> Duration {
        let to_server = self.peers.traffic_with(server).round_trip();
        let round_trip = to_server.max(self.peers.traffic.quorum_round_trip());
        5 * self.sync_time_of(server) + 6 * round_trip
    }

    /// Returns the delays of a transfer that involves the slowest voter.
    pub(crate) fn longest_transfer_delays(&self) -> Duration {
        let voters = self.raft.view().voters().into_iter();
        let delays = voters.map(|server| self.transfer_delays(server));
        delays.max().unwrap_or_default()
    }

    /// Returns `to` if it is a reachable voter that has caught up.
    fn fit(&self, to: u64) -> Result<u64, HandOverError> {
        let now = self.raft.view();
        let voters = now.voters();
        if !voters.contains(&to) {
            return Err(HandOverError::NoVoter { server: to, voters });
        }
        if !self.readiness.hears(to, &now) {
            return Err(HandOverError::Absent(to));
        }
        match self.raft.logs().caught_up(to) {
            true => Ok(to),
            false => Err(HandOverError::Behind(to)),
        }
    }

    /// Tries the candidates sequentially. Returns true if there was one.
    async fn try_successors(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut tried = BTreeSet::new();
        while let now @ Leadership::Mine { .. } = self.raft.leadership() {
            let left = deadline.saturating_duration_since(Instant::now());
            let successor = self.successor(&tried).filter(|_| !left.is_zero());
            let Some(to) = successor else { break };
            tried.insert(to);
            tracing::info!(to, "transferring leadership");
            if self.raft.trigger().transfer_leader(to).await.is_err() {
                break;
            }
            let changed = self.raft.leadership_after(now);
            let attempt = TRANSFER_ATTEMPT + self.transfer_delays(to);
            let _ = tokio::time::timeout(attempt.min(left), changed).await;
        }
        !tried.is_empty()
    }

    /// Returns the untried voter with the best rank and then the longest log, among those that are
    /// reachable and caught up.
    fn successor(&self, tried: &BTreeSet<u64>) -> Option<u64> {
        let (now, logs) = (self.raft.view(), self.raft.logs());
        let (voters, reports) = (now.members().voter_ids(), self.health.reports());
        voters
            .filter(|id| *id != self.server && !tried.contains(id))
            .filter(|id| self.readiness.hears(*id, &now) && logs.caught_up(*id))
            .max_by_key(|id| (reports.successor_rank(*id), logs.matched(*id)))
    }

    /// Returns the best successor that is neither drained nor out of disk space, because such a
    /// server would pass leadership on again. Falls back to the best successor overall.
    async fn lasting_successor(&self) -> Option<u64> {
        let mut rejected = BTreeSet::new();
        while let Some(id) = self.successor(&rejected) {
            if self.health.is_available(id).await {
                return Some(id);
            }
            rejected.insert(id);
        }
        self.successor(&BTreeSet::new())
    }
}
