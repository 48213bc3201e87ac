//! Asks the voters whether they could serve now, before this server drains, stops or hands over its leadership.
//!
//! These requests open new connections, so they also work with a peer that this server cannot complete a handshake with.

use std::collections::BTreeSet;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::Health;
use crate::membership::bootstrap::contact::formation::ask_status;
use crate::peers::PeerError;
use crate::peers::wire::{RefusalCode, ServerStatus, Standing};

impl Health {
    /// Whether a majority is there, all others in it are drained, and the rest cannot be reached. Not if all are
    /// drained: somebody wants that.
    pub(crate) async fn is_last_to_serve(&self) -> bool {
        let voters = self.raft.view().voters();
        let answers = self.ask_others(&voters).await;
        let there = answers.iter().filter(|(_, answer)| self.helps(answer));
        let there = there.count() + usize::from(voters.contains(&self.server));
        let has_majority = there > voters.len() / 2;
        has_majority && there < voters.len() && !answers.iter().any(|(_, answer)| stays(answer))
    }

    /// Whether the others are a majority that has room for writes, and one of them takes clients.
    pub(crate) async fn others_can_write(&self) -> bool {
        let voters = self.raft.view().voters();
        let others = voters.iter().filter(|id| **id != self.server);
        let mut answers: FuturesUnordered<_> = others.map(|id| self.ask(*id)).collect();
        let (mut with_room, mut takes_clients) = (0, false);
        // It does not wait for those that are lost.
        while let Some((_, answer)) = answers.next().await {
            if self.helps(&answer) && answer.as_ref().is_ok_and(|status| !status.full) {
                with_room += 1;
                takes_clients |= stays(&answer);
            }
            if takes_clients && with_room > voters.len() / 2 {
                return true;
            }
        }
        false
    }

    /// Why the ensemble would have no majority without this server, if so.
    pub(crate) async fn why_needed(&self) -> Option<String> {
        let voters = self.raft.view().voters();
        let answers = self.ask_others(&voters).await;
        if voters.len() > 1 && !answers.iter().any(|(_, answer)| stays(answer)) {
            return Some(
                "all other servers are drained or unreachable, so no server would serve clients"
                    .to_owned(),
            );
        }
        let missing: Vec<u64> = answers
            .iter()
            .filter(|(_, answer)| !self.helps(answer))
            .map(|(id, _)| *id)
            .collect();
        let there = answers.len() - missing.len();
        let needed = voters.len() / 2 + 1;
        let is_needed = voters.len() > 1 && there < needed;
        is_needed.then(|| {
            format!(
                "without this server, only {there} of the voters {voters:?} are available, and \
                 {needed} are required: {missing:?} cannot be reached"
            )
        })
    }

    /// What the other voters say of themselves.
    pub(super) async fn ask_others(
        &self,
        voters: &BTreeSet<u64>,
    ) -> Vec<(u64, Result<ServerStatus, PeerError>)> {
        let others = voters.iter().filter(|id| **id != self.server);
        futures_util::future::join_all(others.map(|id| self.ask(*id))).await
    }

    async fn ask(&self, server: u64) -> (u64, Result<ServerStatus, PeerError>) {
        let status = ask_status(&self.peers, server, self.membership.status_request()).await;
        // A release before 0.6 answers status requests, but takes no part in this server's quorum. The link's last error may date
        // from before that server started.
        if status.is_ok()
            && self.peers.unreachable_since(server).is_some()
            && let Err(error) = self.peers.test_connection(server).await
            && matches!(&error, PeerError::Refused { refusal, .. } if refusal.code == RefusalCode::Version)
        {
            return (server, Err(error));
        }
        (server, status)
    }

    /// Whether a server is there with the ensemble's data.
    pub(super) fn helps(&self, answer: &Result<ServerStatus, PeerError>) -> bool {
        answer.as_ref().is_ok_and(|status| {
            let has_data = matches!(status.standing, Standing::Unsettled | Standing::Settled);
            status.cluster == self.membership.id && has_data
        })
    }

    /// The probe needs no new connection, but fails if its connection leads to a process that has since restarted.
    pub(crate) async fn responds(&self, server: u64) -> bool {
        self.probe(server, &self.own_vitals()).await || matches!(self.ask(server).await, (_, Ok(_)))
    }

    /// Returns true if `server` responds now, and is neither drained nor out of disk space.
    pub(crate) async fn is_available(&self, server: u64) -> bool {
        let (_, answer) = self.ask(server).await;
        stays(&answer)
    }
}

/// Whether a server takes clients.
fn stays(answer: &Result<ServerStatus, PeerError>) -> bool {
    answer
        .as_ref()
        .is_ok_and(|status| !status.draining && !status.full)
}
