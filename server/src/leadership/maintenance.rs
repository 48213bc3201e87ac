//! Periodic checks of this server's role. A server stops serving once it is removed, and transfers
//! leadership when it is not a voter, its state has diverged, or its disk is slow or full.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;

use super::LeadershipManager;
use crate::health::digests;
use crate::raft::candidacy::Abstention;
use crate::raft::leadership::Leadership;
use crate::raft::timings::{
    DISK_PATIENCE, HOLD_OFF, LEADERLESS_MAX, MAINTENANCE_INTERVAL, TRANSFER_PATIENCE,
};
use crate::system::ticks::tick;

/// When each tracked condition began, as of the last check.
#[derive(Default)]
struct Since {
    removed: Option<Instant>,
    /// When leadership was last handed over because of a slow disk.
    handed_over: Option<Instant>,
    /// When leadership was handed over because of a full disk. Cleared once the disk has space.
    handed_over_full: Option<Instant>,
    leaderless: Option<Instant>,
    /// The last log index when the current disk write was first seen to be slow.
    slow_write_index: Option<u64>,
}

impl LeadershipManager {
    pub(crate) async fn maintain(self: Arc<Self>) {
        let mut changes = self.raft.changes();
        let mut since = Since::default();
        loop {
            tokio::select! {
                goes_on = changes.next() => if !goes_on {
                    return;
                },
                () = tick(MAINTENANCE_INTERVAL) => {}
            }
            self.check(&mut since).await;
        }
    }

    async fn check(&self, since: &mut Since) {
        let now = self.raft.view();
        let (at, membership) = (now.set_at(), now.members());
        if now.committed == at {
            self.readiness
                .update_standing(&mut since.removed, membership);
        }
        let is_full = !self.log.has_space();
        self.candidacy.abstain(Abstention::FullDisk, is_full);
        since.handed_over_full.take_if(|_| !is_full);
        self.stand_again(since);
        if !self.raft.leads() {
            self.leads_since_ms.store(0, Relaxed);
            since.slow_write_index = None;
            return;
        }
        if self.leads_since_ms.load(Relaxed) == 0 {
            self.leads_since_ms
                .store(self.clock.monotonic_ms().max(1), Relaxed);
        }
        self.watch_disk(since).await;
        let now = self.raft.view();
        if digests::is_outvoted(&self.health) || (now.is_in_force() && !now.has_vote(self.server)) {
            self.transfer_leadership(TRANSFER_PATIENCE).await;
        }
    }

    /// Transfers leadership if this leader's disk hangs or is full. A slow disk delays its votes
    /// and snapshots, and every write too if another server fails. With a full disk, sessions
    /// cannot expire and writes soon hang.
    async fn watch_disk(&self, since: &mut Since) {
        let is_full = !self.log.has_space();
        let writing_for = self.log.stats().writing_for.unwrap_or_default();
        let last_index = || self.log.state().last.map(|last| last.index);
        since.slow_write_index = match writing_for >= DISK_PATIENCE / 2 {
            true => since.slow_write_index.or_else(last_index),
            false => None,
        };
        let hangs = writing_for >= DISK_PATIENCE
            && self.others_are_faster(writing_for, since.slow_write_index);
        let last = match is_full {
            true => &mut since.handed_over_full,
            false => &mut since.handed_over,
        };
        if !hangs && !is_full || is_within(*last, HOLD_OFF) || !self.others_are_a_majority() {
            return;
        }
        *last = Some(Instant::now());
        if is_full {
            tracing::warn!("this server's disk is full: transferring leadership");
        } else {
            tracing::warn!("this server's disk is too slow: transferring leadership");
            self.candidacy.abstain(Abstention::SlowDisk, true);
        }
        self.transfer_leadership(TRANSFER_PATIENCE).await;
    }

    /// Returns true if a majority of other voters has stored entries that this server's disk has not, in less than half
    /// the time that its current write has taken. If all disks are slow, another leader would do no better. Only
    /// voters that have stored the log up to `required` count, because a disk that was fast may have begun to hang.
    fn others_are_faster(&self, writing_for: Duration, required: Option<u64>) -> bool {
        let (voters, logs) = (self.raft.view().voters(), self.raft.logs());
        let is_faster = |id: &&u64| {
            let stored = logs
                .acknowledged(**id)
                .filter(|index| Some(*index) >= required)
                .and_then(|index| self.log.id_at(index));
            let took = Duration::from_micros(self.peers.traffic_with(**id).append_us.load(Relaxed));
            **id != self.server
                && stored.is_some_and(|entry| !self.log.is_durable(entry))
                && took < writing_for / 2
        };
        voters.iter().filter(is_faster).count() > voters.len() / 2
    }

    /// Returns true if the reachable, caught-up voters form a majority without this server.
    fn others_are_a_majority(&self) -> bool {
        let (now, logs) = (self.raft.view(), self.raft.logs());
        let voters = now.voters();
        let is_there = |id: &&u64| {
            **id != self.server && self.readiness.hears(**id, &now) && logs.caught_up(**id)
        };
        voters.iter().filter(is_there).count() > voters.len() / 2
    }

    /// Resumes standing for election when the reason to abstain is gone or no other server can win.
    fn stand_again(&self, since: &mut Since) {
        if since.handed_over.is_some() && !is_within(since.handed_over, HOLD_OFF) {
            self.candidacy.abstain(Abstention::SlowDisk, false);
        }
        // A silent leader counts as no leader, even if it is alive: after a failed transfer it
        // neither accepts writes nor sends heartbeats.
        let leader = self.readiness.leadership();
        if leader != Leadership::Unknown {
            since.leaderless = None;
            self.candidacy.set_needed(false);
            return;
        }
        let leaderless = *since.leaderless.get_or_insert_with(Instant::now);
        // Wait longer if this server has undelivered entries, with which it would beat a candidate
        // that is still waiting for a slow or distant voter.
        let slow_votes = match self.candidacy.abstains_for(Abstention::Undelivered) {
            true => self.slowest_election_time(),
            false => Duration::ZERO,
        };
        self.candidacy
            .set_needed(leaderless.elapsed() >= LEADERLESS_MAX + slow_votes);
    }
}

fn is_within(at: Option<Instant>, duration: Duration) -> bool {
    at.is_some_and(|at| at.elapsed() < duration)
}
