//! The leader's side of a read index, which also keeps sessions alive.
//!
//! A ping is acknowledged only when it counts: the leader has noted it, a majority has confirmed
//! the leader, and no earlier decision to expire the session is in the log or on its way there. So
//! a client can rely on its session for the whole timeout from the moment at which it sent the
//! ping.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::SessionId;

use super::{confirm_leadership, is_applied};
use crate::raft::handle::Raft;
use crate::raft::leadership::Leadership;
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::zxids::Zxids;
use crate::replica::Replica;
use crate::replica::session_tracker::SessionTracker;
use crate::system::clock::Clock;

/// A confirmed read index.
#[derive(Debug)]
pub(crate) struct ReadIndex {
    /// At least everything that was committed when the request arrived.
    pub(crate) index: u64,
    /// Active sessions that may have been too late: their expiry is proposed or applied. Their
    /// waiters ask again, until it is known whether the session has ended.
    pub(crate) expiring: BTreeSet<SessionId>,
}

/// Serves read indexes while this server leads.
#[derive(Clone)]
pub(crate) struct ReadIndexLeader {
    pub(crate) raft: Raft,
    pub(crate) replica: Arc<Replica>,
    pub(crate) sessions: Arc<SessionTracker>,
    pub(crate) zxids: Arc<Zxids>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) contact: Arc<QuorumContact>,
}

impl ReadIndexLeader {
    /// Has a majority confirm that this server leads, and with it the touches of these sessions,
    /// which have been noted. `None` if the server does not lead or no majority answers.
    pub(crate) async fn confirm(&self, touched: &[SessionId]) -> Option<ReadIndex> {
        let before = self.raft.leadership();
        if !matches!(before, Leadership::Mine { .. }) {
            return None;
        }
        let index = confirm_leadership(&self.raft, &self.contact).await?;
        // If an earlier leader decided on an expiry, its entry comes before this index and is
        // applied now. The tracker knows those of this term.
        let applied = self.replica.reach(self.zxids.zxid(index));
        if !is_applied(&self.raft, before, applied).await {
            return None;
        }
        let expiring = self.sessions.expiring(touched);
        (self.raft.leadership() == before).then(|| ReadIndex {
            index,
            expiring: expiring.into_iter().collect(),
        })
    }
}
