//! The members as status pages show them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Cluster;
use crate::peers::traffic::PeerTraffic;

/// A server of the ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub server: u64,
    /// `host:port` for the other servers; none on one that is no ensemble.
    pub address: Option<String>,
    pub votes: bool,
}

impl Cluster {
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

    /// The voters, if that is certain: the newest membership in the log is committed, and no change
    /// is under way.
    pub(crate) fn voters(&self) -> Option<BTreeSet<u64>> {
        let now = self.raft.view();
        now.is_in_force().then(|| now.voters())
    }

    /// Whether this server is to vote, and does not yet, as it has to catch up.
    pub fn awaits_vote(&self) -> bool {
        let now = self.raft.view();
        let own = now.members().get_node(&now.server);
        own.is_some_and(|node| !node.observer) && !now.has_vote(now.server)
    }

    /// The number of voters.
    pub(crate) fn quorum_size(&self) -> usize {
        self.raft.voter_ids().count()
    }
}
