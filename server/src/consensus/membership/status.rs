//! The state of the ensemble for status pages.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Members;
use crate::peers::traffic::PeerTraffic;
use crate::raft::disk_pressure::headroom;
use crate::raft::leadership::Leadership;

/// A leader's knowledge of its followers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Followers {
    /// Reachable servers, without the leader.
    pub connected: usize,
    /// Of those, voters that have caught up.
    pub synced_voters: usize,
    /// Observers that have caught up.
    pub synced_observers: usize,
    /// Joining and leaving servers that have caught up.
    pub synced_others: usize,
    /// How long this server has been the leader.
    pub leader_uptime_ms: u64,
}

/// A server of the ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub server: u64,
    /// `host:port` for the other servers; none on one that is no ensemble.
    pub address: Option<String>,
    pub votes: bool,
}

impl Members {
    /// All of them, as far as this server knows.
    pub fn listed(&self) -> Vec<Listed> {
        let now = self.raft.view();
        let voters = now.voters();
        let listed = now.members().nodes().map(|(server, node)| Listed {
            server: *server,
            address: (!node.host.is_empty()).then(|| node.peer_address()),
            votes: voters.contains(server),
        });
        listed.collect()
    }

    /// Returns true if [`Self::listed`] shows `server` as a voter, but its promotion is not complete.
    pub(crate) fn is_being_promoted(&self, server: u64) -> bool {
        self.raft.view().is_being_promoted(server)
    }

    /// The traffic with each of the other members.
    pub(crate) fn traffic(&self) -> Vec<(u64, Arc<PeerTraffic>)> {
        let others = self.raft.view().others().into_iter();
        others.map(|id| (id, self.peers.traffic_with(id))).collect()
    }

    /// The number of voters.
    pub fn quorum_size(&self) -> usize {
        self.raft.voter_ids().count()
    }

    /// The disk space that history must leave free, for the next log segments and the next snapshot.
    pub(crate) fn headroom(&self) -> u64 {
        headroom(&self.log, &self.replica)
    }

    /// This server's followers; `None` if it does not lead a majority.
    pub fn followers(&self) -> Option<Followers> {
        let now = self.raft.view();
        let Leadership::Mine { .. } = self.leadership() else {
            return None;
        };
        let (membership, logs) = (now.members(), self.raft.logs());
        let since_ms = self.leads_since_ms.load(Relaxed);
        let mut followers = Followers {
            leader_uptime_ms: match since_ms {
                0 => 0,
                since_ms => self.clock.monotonic_ms().saturating_sub(since_ms),
            },
            ..Followers::default()
        };
        for (id, node) in membership.nodes() {
            if *id == self.server || !self.hears(*id, &now) {
                continue;
            }
            followers.connected += 1;
            if !logs.caught_up(*id) {
                continue;
            }
            if membership.voter_ids().any(|voter| voter == *id) && !now.is_being_promoted(*id) {
                followers.synced_voters += 1;
            } else if node.observer {
                followers.synced_observers += 1;
            } else {
                followers.synced_others += 1;
            }
        }
        Some(followers)
    }
}
