//! A leader that hears no majority falls silent for a while, so that the others elect another.
//!
//! They may hear it although it does not hear them, and as long as they do, none of them stands for election. The Raft
//! library can see to that as well, but goes by the clock: a leader that had stood still for longer than its lease
//! was silent as soon as it went on, and so was replaced for no reason. Here only those heartbeats count for which it
//! could have heard an answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::raft::Raft;
use super::timings::{LEASE_HEARTBEATS, SILENCE_HEARTBEATS};
use crate::peers::PeerError;

/// Whether this server, as the leader, sends nothing to its followers. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Silenced(Arc<AtomicBool>);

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
pub(super) struct QuorumLoss {
    pub(super) raft: Raft,
    pub(super) heartbeat: Duration,
    pub(super) silenced: Silenced,
}

impl QuorumLoss {
    pub(super) async fn run(self) {
        let (mut heard, mut unanswered) = (None, 0);
        loop {
            sleep(self.heartbeat).await;
            let now = self.raft.view();
            let leads_others = now.leads() && now.members().voter_ids().nth(1).is_some();
            // Answers to entries count as well: where packets are lost, one connection stalls while the other goes on.
            let answered = leads_others.then(|| self.raft.acknowledged_at());
            unanswered = match answered.is_some() && answered == heard {
                true => unanswered + 1,
                false => 0,
            };
            heard = answered;
            if unanswered >= LEASE_HEARTBEATS {
                unanswered = 0;
                self.silenced.0.store(true, Relaxed);
                let replaced = self.raft.leadership_after(now.leadership);
                // Either is a reason to speak again.
                let _ = timeout(self.heartbeat * SILENCE_HEARTBEATS, replaced).await;
                self.silenced.0.store(false, Relaxed);
            }
        }
    }
}
