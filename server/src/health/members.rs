//! The members' states as their leader sees them. Every server can report them, and all report the same.
//!
//! A client may be able to reach only one server: the `server.N` lines need not have client ports, and one address may stand for
//! all servers.

use super::Health;
use crate::peers::wire::MemberState;
use crate::peers::{PeerRequest, PeerResponse};
use crate::raft::leadership::Leadership;
use crate::raft::timings::ANSWER_PATIENCE;
use crate::raft::types::Stage;

/// The leader, and how the members are. `None` if there is no leader, or if it is of a release that does not tell.
pub(crate) async fn collect(health: &Health) -> Option<(u64, Vec<MemberState>)> {
    match health.readiness.leadership() {
        Leadership::Mine { .. } => Some((health.server, states(health))),
        Leadership::Other { leader, .. } => {
            let asked = health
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
pub(crate) fn respond(health: &Health) -> PeerResponse {
    match health.readiness.leadership() {
        Leadership::Mine { .. } => PeerResponse::Members {
            members: states(health),
        },
        _ => PeerResponse::NotLeader,
    }
}

/// As the leader.
fn states(health: &Health) -> Vec<MemberState> {
    let (now, logs) = (health.raft.view(), health.raft.logs());
    let membership = now.members();
    let staying = membership
        .nodes()
        .filter(|(_, node)| node.stage != Stage::Leaving);
    let states = staying.map(|(id, node)| MemberState {
        server: *id,
        is_observer: node.observer,
        votes: now.has_vote(*id),
        is_heard: health.readiness.hears(*id, &now),
        zxid: logs
            .matched(*id)
            .map_or(0, |index| health.readiness.reads.leader.zxids.zxid(index).0),
    });
    states.collect()
}
