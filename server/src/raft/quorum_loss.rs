//! Silences a leader that gets no responses from a quorum, so that its peers elect a new leader.
//!
//! In an asymmetric partition, followers may still receive the leader's heartbeats, and then none
//! of them stands for election. The Raft library has a similar check, but bases it on elapsed time:
//! a leader that had stalled for longer than its lease fell silent as soon as it resumed, and was
//! replaced needlessly. This module counts only heartbeats to which the leader could have received
//! a response.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::timeout;

use super::election_pause::ElectionPause;
use super::handle::Raft;
use super::timings::{LEASE_HEARTBEATS, SILENCE_HEARTBEATS};
use crate::peers::{PeerError, Peers};
use crate::system::ticks::tick;

/// Whether this server, as the leader, sends nothing to its followers. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Silenced(Arc<AtomicUsize>);

impl Silenced {
    /// Sends nothing until there is another leader or term, or for `limit`. Only the server's shutdown may cancel this.
    pub(crate) async fn until_replaced(&self, raft: &Raft, limit: Duration) {
        let replaced = raft.leadership_after(raft.leadership());
        if raft.leads() {
            self.0.fetch_add(1, Relaxed);
            timeout(limit, replaced).await.ok();
            self.0.fetch_sub(1, Relaxed);
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.0.load(Relaxed) > 0
    }

    /// Checks whether a message may be sent to `server`. Call it before every send.
    ///
    /// # Errors
    ///
    /// Fails while this leader is silenced.
    pub(super) fn check(&self, server: u64) -> Result<(), PeerError> {
        match self.is_silent() {
            false => Ok(()),
            true => Err(PeerError::Failed {
                server,
                reason: "this leader cannot reach a quorum: pausing heartbeats briefly".to_owned(),
            }),
        }
    }
}

/// Monitors contact with a quorum while this server leads.
pub(crate) struct QuorumLoss {
    pub(crate) raft: Raft,
    pub(crate) heartbeat: Duration,
    pub(crate) silenced: Silenced,
    pub(crate) peers: Peers,
    pub(crate) election_pause: Arc<ElectionPause>,
}

impl QuorumLoss {
    pub(crate) async fn run(self) {
        let (mut heard, mut unanswered) = (None, 0);
        let mut changes = self.raft.changes();
        loop {
            tick(self.heartbeat).await;
            let now = self.raft.view();
            let leads_others = now.leads() && now.members().voter_ids().nth(1).is_some();
            if !leads_others {
                (heard, unanswered) = (None, 0);
                if !changes.next().await {
                    return std::future::pending().await;
                }
                continue;
            }
            // Responses to entries count too: under packet loss, one connection can stall while the
            // other continues.
            let answered = self.raft.acknowledged_at();
            // A new leader first has to connect.
            let is_due = answered.is_some() || !self.election_pause.is_paused();
            unanswered = match is_due && Some(answered) == heard && !self.silenced.is_silent() {
                true => unanswered + 1,
                false => 0,
            };
            heard = Some(answered);
            // Replacing a broken connection takes up to four round trips.
            let reconnect = 4 * self.peers.traffic.quorum_round_trip();
            if unanswered >= LEASE_HEARTBEATS
                && self.heartbeat * (unanswered + 1) > self.heartbeat * LEASE_HEARTBEATS + reconnect
            {
                unanswered = 0;
                let silence =
                    self.heartbeat * SILENCE_HEARTBEATS + self.election_pause.election_time();
                self.silenced.until_replaced(&self.raft, silence).await;
            }
        }
    }
}
