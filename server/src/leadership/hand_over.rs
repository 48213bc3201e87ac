//! Transfers leadership at an operator's request, which may arrive at any server.

use std::collections::BTreeSet;

use super::LeadershipManager;
use crate::peers::{PeerError, PeerRequest, PeerResponse};
use crate::raft::leadership::Leadership;
use crate::raft::timings::{HAND_OVER_PATIENCE, NEWS_PATIENCE};

/// Why leadership stays, or is elsewhere than asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandOverError {
    #[error("there is currently no leader: retry after the election")]
    NoLeader,
    #[error("cannot transfer leadership: this server is the only voter")]
    Alone,
    #[error("server {server} does not vote in this ensemble: choose one of {voters:?}")]
    NoVoter { server: u64, voters: BTreeSet<u64> },
    #[error("server {0} is not responding to the leader: start it, or choose another server")]
    Absent(u64),
    #[error("server {0} has not caught up yet: retry when it has")]
    Behind(u64),
    #[error("no other server is reachable and up to date: the leader is unchanged")]
    NobodyFit,
    #[error("server {0} did not take over in time; the current leader was chosen by election")]
    Missed(u64),
    #[error("the leader, server {leader}, reports: {reason}")]
    ByLeader { leader: u64, reason: String },
    #[error("the leader did not respond: {0}")]
    Unanswered(PeerError),
}

impl LeadershipManager {
    /// Makes `to` the leader, or any server but the present one. Returns who leads then.
    ///
    /// # Errors
    ///
    /// [`HandOverError`].
    pub async fn hand_over(&self, to: Option<u64>) -> Result<u64, HandOverError> {
        let own = self.server;
        let before = self.raft.leadership();
        let delays = self.longest_transfer_delays();
        match before {
            Leadership::Unknown => return Err(HandOverError::NoLeader),
            Leadership::Mine { .. } if to == Some(own) => return Ok(own),
            Leadership::Mine { .. } => self.transfer_to(to).await?,
            Leadership::Other { leader, .. } if to == Some(leader) => return Ok(leader),
            Leadership::Other { leader, .. } => {
                let request = PeerRequest::HandOver { to };
                match self
                    .peers
                    .ask(leader, request, HAND_OVER_PATIENCE + delays)
                    .await
                {
                    Ok(PeerResponse::Done) => {}
                    Ok(PeerResponse::Refused { reason }) => {
                        return Err(HandOverError::ByLeader { leader, reason });
                    }
                    Ok(_) => return Err(HandOverError::NoLeader),
                    Err(error) => return Err(HandOverError::Unanswered(error)),
                }
            }
        }
        let news = async {
            let mut known = before;
            loop {
                match known {
                    Leadership::Mine { .. } if known != before => return Some(own),
                    Leadership::Other { leader, .. } if known != before => return Some(leader),
                    _ => {}
                }
                known = self.raft.leadership_after(known).await?;
            }
        };
        let leader = tokio::time::timeout(NEWS_PATIENCE + delays, news).await;
        let leader = leader.ok().flatten().ok_or(HandOverError::NoLeader)?;
        match to {
            // It took over, and lost an election before this server heard of it.
            Some(to) if to != leader => Err(HandOverError::Missed(to)),
            _ => Ok(leader),
        }
    }

    /// Serves [`PeerRequest::HandOver`].
    pub(crate) async fn serve_hand_over(&self, to: Option<u64>) -> PeerResponse {
        if !self.raft.leads() {
            return PeerResponse::NotLeader;
        }
        match self.transfer_to(to).await {
            Ok(()) => PeerResponse::Done,
            Err(error) => PeerResponse::Refused {
                reason: error.to_string(),
            },
        }
    }
}
