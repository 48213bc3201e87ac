//! A leader that hears no majority, or whose entries reach none, falls silent for a while, so that the others elect another.
//!
//! They may hear it although it does not hear them, and as long as they do, none of them stands for election. The Raft
//! library can see to that as well, but goes by the clock: a leader that had stood still for longer than its lease
//! was silent as soon as it went on, and so was replaced for no reason. Here only those heartbeats count for which it
//! could have heard an answer.
//!
//! A link that drops large packets passes heartbeats, but breaks the connection that carries entries. A follower that is
//! merely slow keeps that connection, so it is no reason to give way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::election_pause::ElectionPause;
use super::raft::{Raft, View};
use super::timings::{
    LEASE_HEARTBEATS, SHORTER_LOG_HEARTBEATS, SILENCE_HEARTBEATS, UNDELIVERED_HEARTBEATS,
};
use crate::peers::{PeerError, Peers};

/// Whether this server, as the leader, sends nothing to its followers. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Silenced(Arc<AtomicBool>);

impl Silenced {
    /// Asked before anything is sent to `server`.
    ///
    /// # Errors
    ///
    /// It must not be sent.
    pub(super) fn check(&self, server: u64) -> Result<(), PeerError> {
        match self.0.load(Relaxed) {
            false => Ok(()),
            true => Err(PeerError::Failed {
                server,
                reason: "this leader cannot reach a quorum: pausing heartbeats briefly".to_owned(),
            }),
        }
    }
}

/// Watches over the contact to a majority while this server leads.
pub(crate) struct QuorumLoss {
    pub(crate) raft: Raft,
    pub(crate) heartbeat: Duration,
    pub(crate) silenced: Silenced,
    pub(crate) peers: Peers,
    pub(crate) election_pause: Arc<ElectionPause>,
    /// Returns the sync time of the voter with the slowest disk.
    pub(crate) longest_sync_time: Box<dyn Fn() -> Duration + Send + Sync>,
}

impl QuorumLoss {
    pub(crate) async fn run(self) {
        let (mut heard, mut unanswered, mut undelivered) = (None, 0, 0);
        loop {
            sleep(self.heartbeat).await;
            let now = self.raft.view();
            let leads_others = now.leads() && now.members().voter_ids().nth(1).is_some();
            // Answers to entries count as well: where packets are lost, one connection stalls while the other goes on.
            let answered = leads_others.then(|| self.raft.acknowledged_at());
            // A new leader first has to connect.
            let is_due = answered == Some(None) && !self.election_pause.is_paused()
                || answered.flatten().is_some();
            unanswered = match is_due && answered == heard {
                true => unanswered + 1,
                false => 0,
            };
            heard = answered;
            undelivered = match self.loses_entries_to_majority(&now) {
                true => undelivered + 1,
                false => 0,
            };
            // Replacing a broken connection takes up to four round trips.
            let reconnect = 4 * self.peers.longest_round_trip();
            let is_over = |count: u32, limit: u32, extra: Duration| {
                count >= limit && self.heartbeat * (count + 1) > self.heartbeat * limit + extra
            };
            let election_time = self.election_pause.election_time();
            let cannot_commit = is_over(undelivered, UNDELIVERED_HEARTBEATS, election_time);
            if cannot_commit {
                tracing::warn!(
                    "this leader's entries do not reach a quorum: pausing heartbeats to trigger an election; if only \
                     large writes fail, check the MTU of the network"
                );
            }
            if cannot_commit || is_over(unanswered, LEASE_HEARTBEATS, reconnect) {
                (unanswered, undelivered) = (0, 0);
                self.silenced.0.store(true, Relaxed);
                let replaced = self.raft.leadership_after(now.leadership);
                let silence = match cannot_commit {
                    true => self.silence_with_the_longest_log(),
                    false => self.heartbeat * SILENCE_HEARTBEATS + election_time,
                };
                // Either is a reason to speak again.
                let _ = timeout(silence, replaced).await;
                self.silenced.0.store(false, Relaxed);
            }
        }
    }

    /// Returns how long any follower may need to replace a leader whose last entries it lacks. If the heartbeats resumed
    /// during that election, the candidate would only depose this server, whose longer log would then win again.
    fn silence_with_the_longest_log(&self) -> Duration {
        let slowest_sync = (self.longest_sync_time)();
        self.heartbeat * (SILENCE_HEARTBEATS + SHORTER_LOG_HEARTBEATS)
            + self.election_pause.election_time_with(slowest_sync)
    }

    /// Returns true if this server leads, and the voters to which it can deliver entries are not a majority.
    fn loses_entries_to_majority(&self, now: &View) -> bool {
        let loses_entries = |server: &&u64| {
            let flag = &self.peers.traffic_with(**server).loses_entries;
            // The entries may have arrived although the connection broke.
            if flag.load(Relaxed) && (!now.leads() || self.raft.logs().lag(**server) == Some(0)) {
                flag.store(false, Relaxed);
            }
            flag.load(Relaxed)
        };
        let lacks_majority = |voters: &BTreeSet<u64>| {
            2 * voters.iter().filter(loses_entries).count() >= voters.len().max(1)
        };
        now.voter_sets().iter().any(lacks_majority)
    }
}
