//! The leader's response to a server that has lost its data and requests to rejoin.
//!
//! The request only reports a new data directory to the reconciler, which replaces the old one. It is idempotent.

use std::net::SocketAddr;

use tokio::time::{Instant, sleep};

use super::{Cluster, seats};
use crate::peers::wire::Rejoin;
use crate::peers::{PeerResponse, check_returning};
use crate::raft::timings::{OWN_LOG_PATIENCE, RETRY};

impl Cluster {
    /// Responds once the log names the new directory and the server is a learner. `NotLeader` makes it ask again.
    pub(crate) async fn rejoin(&self, rejoin: Rejoin, address: SocketAddr) -> PeerResponse {
        if !self.raft.leads() || rejoin.cluster != self.id {
            return PeerResponse::NotLeader;
        }
        let server = rejoin.server;
        if server == self.server {
            let reason =
                format!("the leader has the same server id, {server}: give each server its own id");
            return PeerResponse::Refused { reason };
        }
        let check = || check_returning(&self.peers, self.server, rejoin, address);
        if let Err(refused) = check().await {
            return refused;
        }
        let deadline = Instant::now() + OWN_LOG_PATIENCE;
        // Its old process may have ended only just now.
        if self.is_active(server) || self.catch_up_as_leader(deadline).await.is_err() {
            return PeerResponse::NotLeader;
        }
        while self.raft.leads() && Instant::now() < deadline {
            let now = self.raft.view();
            let actual = seats::read(now.members());
            if now.is_in_force() && !actual.returning.contains_key(&server) {
                let is_member = actual.seats.contains_key(&server);
                match self.roster.name(server).map(|name| name.incarnation) {
                    Some(named) if named == rejoin.incarnation && is_member => {
                        return PeerResponse::Done;
                    }
                    Some(incarnation) if incarnation >= rejoin.incarnation => {
                        return PeerResponse::KnownNewer { incarnation };
                    }
                    // It joins like any new server.
                    _ if !is_member => break,
                    _ if self.roster.newcomer(server) == Some(rejoin.incarnation) => {}
                    // The request may have outlived its process, and must not displace a later process's directory.
                    _ if check().await.is_err() => break,
                    _ if self.raft.view().set_at() != now.set_at() => {}
                    _ => self.roster.note_newcomer(server, rejoin.incarnation),
                }
            }
            sleep(RETRY).await;
        }
        PeerResponse::NotLeader
    }

    /// Returns true if `server` may still be running, for all that this leader knows.
    pub(crate) fn is_active(&self, server: u64) -> bool {
        self.contact
            .may_run(server, &self.raft.view(), Instant::now())
    }
}
