//! How all members are, as their leader sees them: any server can say it, and all say the same.
//!
//! Whoever asks one server may not be able to ask the others: the `server.N` lines need not have their ports for clients,
//! and one address may stand for all of them.

use super::Consensus;
use super::membership::Members;
use crate::peers::wire::MemberState;
use crate::peers::{PeerRequest, PeerResponse};
use crate::raft::leadership::Leadership;
use crate::raft::timings::ANSWER_PATIENCE;
use crate::raft::types::Stage;

impl Consensus {
    /// The leader, and how the members are. `None` if there is no leader, or if it is of a release that does not tell.
    pub async fn member_states(&self) -> Option<(u64, Vec<MemberState>)> {
        match self.leadership() {
            Leadership::Mine { .. } => Some((self.author.server, self.members.states())),
            Leadership::Other { leader, .. } => {
                let asked = self
                    .peers
                    .ask(leader, PeerRequest::Members, ANSWER_PATIENCE);
                match asked.await {
                    Ok(PeerResponse::Members { members }) => Some((leader, members)),
                    _ => None,
                }
            }
            Leadership::Unknown => None,
        }
    }

    /// Serves [`PeerRequest::Members`].
    pub(super) fn tell_member_states(&self) -> PeerResponse {
        match self.leadership() {
            Leadership::Mine { .. } => PeerResponse::Members {
                members: self.members.states(),
            },
            _ => PeerResponse::NotLeader,
        }
    }
}

impl Members {
    /// As the leader.
    fn states(&self) -> Vec<MemberState> {
        let (now, logs) = (self.raft.view(), self.raft.logs());
        let membership = now.members();
        let staying = membership
            .nodes()
            .filter(|(_, node)| node.stage != Stage::Leaving);
        let states = staying.map(|(id, node)| MemberState {
            server: *id,
            is_observer: node.observer,
            votes: now.has_vote(*id),
            is_heard: self.hears(*id, &now),
            zxid: logs
                .matched(*id)
                .map_or(0, |index| self.zxids.zxid(index).0),
        });
        states.collect()
    }
}
