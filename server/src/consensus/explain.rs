//! Logs why a running server does not serve clients, and what to do about it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::Consensus;
use crate::membership::formation::{ask_status, describe_server};
use crate::peers::PeerError;
use crate::peers::wire::{ServerStatus, Standing};
use crate::raft::timings::{EXPLAIN_AFTER, REPORT_INTERVAL};

/// Said by a server whose data ZooKeeper got.
const GIVEN_BACK_ADVICE: &str = "`quorate export` has exported this server's data to ZooKeeper: if ZooKeeper is serving \
     clients, stop this server and disable its service";

impl Consensus {
    /// Logs the reason from time to time, as long as clients are not served. ZooKeeper may have this server's data back.
    pub(super) async fn explain(self: Arc<Self>, is_given_back: bool) {
        loop {
            sleep(EXPLAIN_AFTER).await;
            if self.serves() {
                continue;
            }
            // The server may have been without a leader for only a moment.
            sleep(EXPLAIN_AFTER).await;
            while !self.serves() {
                let why = match self.waits_for_listed_servers() {
                    false => Some(self.why_not_serving().await),
                    // A leader logs by itself what it waits for.
                    true if self.raft.leads() => None,
                    true => Some(
                        "most servers in this server's server.N lines are not members of the \
                         ensemble: if the lines are wrong, correct them and restart this server; \
                         only if they are right, copy them to the members and do a rolling restart"
                            .to_owned(),
                    ),
                };
                match why {
                    Some(why) if is_given_back && !self.is_settled() => {
                        tracing::warn!(
                            "not serving clients: {GIVEN_BACK_ADVICE}; otherwise: {why}"
                        );
                    }
                    Some(why) => tracing::warn!("not serving clients: {why}"),
                    None => {}
                }
                sleep(REPORT_INTERVAL).await;
            }
        }
    }

    /// Whether clients are served, or another message says why not.
    fn serves(&self) -> bool {
        self.may_serve()
            || self.members.out_of_service().is_some()
            || self.replica.is_out_of_memory()
    }

    /// Returns true if the reason to report is that most servers in the `server.N` lines are not members.
    ///
    /// Only a quorum can add them. So if the lines list all voters, a follower or learner reports a missing quorum instead.
    fn waits_for_listed_servers(&self) -> bool {
        let voters = self.raft.view().voters();
        let lists_voters = voters.iter().all(|id| self.cluster.is_listed(*id));
        self.cluster.has_members()
            && self.members.others_could_be_an_ensemble()
            && (self.raft.leads() || self.has_quorum() || !lists_voters)
    }

    async fn why_not_serving(&self) -> String {
        let own = self.author.server;
        let now = self.raft.view();
        let voters = now.voters();
        if !self.cluster.has_members() {
            return "this server has no data yet, and no leader has contacted it: add it to the \
                 members' server.N lines, or with a reconfig"
                .to_owned();
        }
        let answers = self.ask_others(&voters).await;
        let count = |voters: &BTreeSet<u64>| {
            let others = answers
                .iter()
                .filter(|(id, answer)| voters.contains(id) && self.helps(answer));
            others.count() + usize::from(voters.contains(&own))
        };
        let mut sets = now.voter_sets().iter();
        let lacking = sets.find(|voters| count(voters) <= voters.len() / 2);
        let voters = lacking.unwrap_or(&voters);
        let there = count(voters);
        let needed = voters.len() / 2 + 1;
        if there >= needed {
            return match voters.contains(&own) {
                _ if !self.has_space() => {
                    "the disk has no space for the next log segment, so this server cannot \
                     replicate: free disk space, and it resumes automatically"
                        .to_owned()
                }
                true => format!(
                    "servers {voters:?} are reachable, but no leader has contacted this server: an \
                     election is in progress, this server was removed, or the leader's server.N \
                     lines have a different address for it"
                ),
                false => format!(
                    "this server is not a voter of its ensemble ({voters:?}), and no leader has \
                     contacted it: it was removed, or the leader's server.N lines have a different \
                     address for it"
                ),
            };
        }
        let missing: Vec<String> = answers
            .iter()
            .filter(|(_, answer)| !self.helps(answer))
            .map(|(id, answer)| match answer {
                Ok(status) if status.server != *id => {
                    format!(
                        "server {} responded at the address of server {id}",
                        status.server
                    )
                }
                Ok(status) if matches!(status.standing, Standing::New | Standing::Founding) => {
                    format!("server {id} has no data")
                }
                Ok(status) => describe_server(status),
                Err(error) => error.to_string(),
            })
            .collect();
        format!(
            "no quorum in ensemble {:016x}: {there} of the voters {voters:?} are available, and \
             {needed} are required: {}; start the missing servers, or restore connectivity to \
             them; only if their data is permanently lost, stop this server and run `quorate \
             recover` on its dataDir, which prints the next steps",
            self.ensemble_id,
            missing.join("; ")
        )
    }

    /// Whether a majority is there, all others in it are drained, and the rest cannot be reached. Not if all are
    /// drained: somebody wants that.
    pub(crate) async fn is_last_to_serve(&self) -> bool {
        let voters = self.raft.view().voters();
        let answers = self.ask_others(&voters).await;
        let there = answers.iter().filter(|(_, answer)| self.helps(answer));
        let there = there.count() + usize::from(voters.contains(&self.author.server));
        let has_majority = there > voters.len() / 2;
        has_majority && there < voters.len() && !answers.iter().any(|(_, answer)| stays(answer))
    }

    /// Whether the others are a majority that has room for writes, and one of them takes clients.
    pub(crate) async fn others_can_write(&self) -> bool {
        let voters = self.raft.view().voters();
        let others = voters.iter().filter(|id| **id != self.author.server);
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
    pub async fn why_needed(&self) -> Option<String> {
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
    async fn ask_others(
        &self,
        voters: &BTreeSet<u64>,
    ) -> Vec<(u64, Result<ServerStatus, PeerError>)> {
        let others = voters.iter().filter(|id| **id != self.author.server);
        futures_util::future::join_all(others.map(|id| self.ask(*id))).await
    }

    async fn ask(&self, server: u64) -> (u64, Result<ServerStatus, PeerError>) {
        let asked = self.cluster.status_request();
        (server, ask_status(&self.peers, server, asked).await)
    }

    /// Whether a server is there with the ensemble's data.
    fn helps(&self, answer: &Result<ServerStatus, PeerError>) -> bool {
        match answer {
            Ok(status) => self.is_one_of_us(status),
            Err(_) => false,
        }
    }

    fn is_one_of_us(&self, status: &ServerStatus) -> bool {
        let has_data = matches!(status.standing, Standing::Unsettled | Standing::Settled);
        status.cluster == self.ensemble_id && has_data
    }
}

/// Whether a server takes clients.
fn stays(answer: &Result<ServerStatus, PeerError>) -> bool {
    answer
        .as_ref()
        .is_ok_and(|status| !status.draining && !status.full)
}
