//! As the leader, registers servers and their data, and takes those in again that have lost theirs.

use std::net::SocketAddr;
use std::sync::Arc;

use openraft::ChangeMembers;
use tokio::time::sleep;

use super::Consensus;
use super::membership::plan::ReconfigError;
use super::timings::{OWN_LOG_PATIENCE, PROMOTION_INTERVAL, RETRY};
use super::types;
use crate::peers::wire::Rejoin;
use crate::peers::{PeerResponse, check_returning};

impl Consensus {
    /// As the leader, writes the incarnations of all servers to the log, and gives servers that
    /// were taken in again their vote once they have caught up.
    pub(super) async fn register_servers(self: Arc<Self>) {
        let mut changes = self.raft.changes();
        loop {
            if !self.raft.leads() {
                if !changes.next().await {
                    return;
                }
                continue;
            }
            // A new leader may be refused the first time.
            let pause = match self.register_seen().await {
                true => PROMOTION_INTERVAL,
                false => RETRY,
            };
            self.resume_rejoins().await;
            self.promote_learners().await;
            tokio::select! {
                () = self.members.incarnations.noted() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Writes the incarnations of servers that have connected to the log. Returns whether that is complete.
    async fn register_seen(&self) -> bool {
        let mut seen = self.members.incarnations.all();
        // No server connects to itself, so the leader adds its own incarnation: the others must be
        // able to tell if it loses its data. A single server has nobody to tell.
        if !self.raft.view().others().is_empty() {
            seen.insert(self.author.server, self.data);
        }
        let mut all = true;
        for (server, incarnation) in seen {
            if self.known_incarnation(server).is_none() {
                all &= self.admit_incarnation(server, incarnation).await;
            }
        }
        all
    }

    /// Gives a vote to servers that were taken in again. Those that a client adds or removes are
    /// left to [`super::membership`].
    async fn promote_learners(&self) {
        if self.caught_up_learners().is_empty() {
            return;
        }
        let _lock = self.members.lock_changes().await;
        // The change that held the lock may have removed one.
        for server in self.caught_up_learners() {
            let change = ChangeMembers::AddVoterIds([server].into());
            match self.raft.change_membership(change, true).await {
                Ok(_) => tracing::info!(server, "a server has caught up, and votes from now on"),
                Err(error) => tracing::debug!(%error, server, "no vote yet"),
            }
        }
    }

    fn caught_up_learners(&self) -> Vec<u64> {
        let logs = self.raft.logs();
        let members = logs.members();
        let voters: Vec<u64> = members.voter_ids().collect();
        let is_returning = |server| {
            let mut nodes = members.nodes();
            nodes.any(|(_, node)| node.returning.contains_key(server))
        };
        members
            .nodes()
            .filter(|(server, _)| !is_returning(*server))
            .filter(|(server, node)| !voters.contains(server) && !node.observer)
            .filter(|(_, node)| node.stage == types::Stage::Member)
            .map(|(server, _)| *server)
            .filter(|server| logs.may_vote(*server))
            .collect()
    }

    /// Takes in a server that has lost its data. It has forgotten its votes and what it has
    /// acknowledged, so it starts without a vote. It may ask again until it gets an answer.
    pub(super) async fn rejoin(&self, rejoin: Rejoin, address: SocketAddr) -> PeerResponse {
        let refuse = |reason: &str| PeerResponse::Refused {
            reason: reason.to_owned(),
        };
        // Nor does this server lead any other ensemble.
        if !self.raft.leads() || rejoin.cluster != self.cluster {
            return PeerResponse::NotLeader;
        }
        let server = rejoin.server;
        if server == self.author.server {
            return refuse("another server has its id, and leads: give each its own id");
        }
        if let Err(refused) =
            check_returning(&self.peers, self.author.server, rejoin, address).await
        {
            return refused;
        }
        // Its old process may have ended only just now.
        if self.members.is_active(server) {
            return PeerResponse::NotLeader;
        }
        let _lock = self.members.lock_changes().await;
        // This server or another may have been removed for that before.
        if let Err(refusal) = self.finish_rejoins().await {
            tracing::debug!(%refusal, server, "a server is not taken in again yet");
            return PeerResponse::NotLeader;
        }
        let is_member = self.members.has(server);
        match self.known_incarnation(server) {
            Some(known) if known == rejoin.incarnation && is_member => return PeerResponse::Done,
            Some(incarnation) if incarnation >= rejoin.incarnation => {
                return PeerResponse::KnownNewer { incarnation };
            }
            // It joins like any new server.
            _ if !is_member => return PeerResponse::NotLeader,
            _ => {}
        }
        let taken_in = match self
            .members
            .remove_for_rejoin(server, rejoin.incarnation)
            .await
        {
            Ok(()) => self.finish_rejoins().await,
            refused => refused,
        };
        match taken_in {
            Ok(()) => PeerResponse::Done,
            Err(refusal) => {
                tracing::warn!(%refusal, server, "a server was not taken in again");
                PeerResponse::NotLeader
            }
        }
    }

    /// Finishes what an earlier leader has begun.
    async fn resume_rejoins(&self) {
        if self.members.returning().is_none() {
            return;
        }
        let _lock = self.members.lock_changes().await;
        if let Err(refusal) = self.finish_rejoins().await {
            tracing::debug!(%refusal, "a server is not taken in again yet");
        }
    }

    /// Adds all servers back that were removed because they had lost their data. The caller leads
    /// and holds the lock.
    async fn finish_rejoins(&self) -> Result<(), ReconfigError> {
        let deadline = tokio::time::Instant::now() + OWN_LOG_PATIENCE;
        self.members.catch_up_as_leader(deadline).await?;
        while let Some((server, incarnation)) = self.members.returning() {
            // An earlier leader may have got only so far.
            self.members.remove_for_rejoin(server, incarnation).await?;
            let is_known = self.known_incarnation(server) >= Some(incarnation);
            if !is_known && !self.admit_incarnation(server, incarnation).await {
                return Err(ReconfigError::NotLeader);
            }
            self.members.add_back(server).await?;
            tracing::info!(server, "a server that has lost its data is taken in again");
        }
        Ok(())
    }
}
