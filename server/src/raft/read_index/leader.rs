//! The leader's side of a read index, which also keeps sessions alive.
//!
//! A ping is acknowledged only once it is effective: the leader has recorded it, a quorum has
//! confirmed the leader, and no earlier decision to expire the session is in the log or being
//! proposed. A client can therefore rely on its session for the whole timeout from the moment it
//! sent the ping.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::SessionId;

use super::{confirm_leadership, endorsement, is_applied, lead_index};
use crate::peers::wire::Endorsement;
use crate::raft::handle::Raft;
use crate::raft::leadership::Leadership;
use crate::raft::network::Electorate;
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::zxids::Zxids;
use crate::replica::Replica;
use crate::replica::session_tracker::SessionTracker;
use crate::system::clock::Clock;

/// A confirmed read index.
#[derive(Debug)]
pub(crate) struct ReadIndex {
    /// Covers at least everything that was committed when the request arrived.
    pub(crate) index: u64,
    /// Sessions whose touch may have come too late, because their expiry is already proposed or
    /// applied. Their waiters retry until it is known whether the session has expired.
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
    pub(crate) electorate: Arc<dyn Electorate>,
}

impl ReadIndexLeader {
    /// Confirms this server's leadership with a quorum, and with it the already recorded touches of
    /// the `touched` sessions. Returns `None` if this server does not lead or no quorum responds.
    pub(crate) async fn confirm(&self, touched: &[SessionId]) -> Option<ReadIndex> {
        let before = self.raft.leadership();
        if !matches!(before, Leadership::Mine { .. }) {
            return None;
        }
        let index = confirm_leadership(&self.raft, &self.contact).await?;
        self.complete(index, before, touched).await
    }

    /// As [`Self::confirm`], without waiting for a quorum if this server and `follower` are one.
    pub(crate) async fn confirm_endorsed(
        &self,
        touched: &[SessionId],
        follower: u64,
        given: Endorsement,
    ) -> Option<ReadIndex> {
        let counts = || {
            let named = self.electorate.applied_incarnation(follower);
            endorsement::counts(&self.raft.view(), follower, given, named)
        };
        if counts() {
            let term = given.term;
            // The heartbeat of this round brings the commit index to the follower.
            let index = lead_index(&self.raft, &self.contact, term, |_| async { true }).await?;
            let read = self
                .complete(index, Leadership::Mine { term }, touched)
                .await?;
            // Only now is every committed change of the members applied.
            if counts() {
                return Some(read);
            }
        }
        self.confirm(touched).await
    }

    /// Waits until `index` is applied, and checks that the leadership is still the one from `before`.
    async fn complete(
        &self,
        index: u64,
        before: Leadership,
        touched: &[SessionId],
    ) -> Option<ReadIndex> {
        // An expiry that an earlier leader decided precedes this index, so it is applied after this
        // wait. The session tracker knows the expiries of the current term.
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
