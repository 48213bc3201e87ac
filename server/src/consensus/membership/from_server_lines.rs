//! Members according to the `server.N` lines, which ZooKeeper's operators change by hand.
//!
//! With `reconfigEnabled=false` the lines determine the members. Operators change the files and
//! restart one server after the other. Once majorities of both the old and the new members have the
//! same lines, the leader changes the membership. With `reconfigEnabled=true` clients change it,
//! and the lines count only at the first start, while a server knows no others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::change::ChangeClaim;
use super::plan::{Plan, ReconfigError};
use super::{Members, returning};
use crate::consensus::formation::{TWO_ENSEMBLES, ask_status, describe_server, is_ahead};
use crate::consensus::server_lines::{ServerLines, says_this_machine};
use crate::consensus::timings::{CATCH_UP, LINES_INTERVAL, NAMES_INTERVAL, REPORT_INTERVAL};
use crate::consensus::types::{LogId, Membership, PeerNode, Stage};
use crate::peers::wire::{self, History, ServerStatus, StatusAsked};
use crate::system::tasks::on_this_host;

/// How the lines and the members differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Difference {
    None,
    /// Only in servers' names or client addresses.
    Names,
    Members,
}

impl Members {
    /// Whether the lines determine the members.
    fn follows_server_lines(&self, now: &Membership) -> bool {
        let rules = &self.rules;
        let knows_nobody = now.nodes().all(|(id, _)| *id == self.server);
        let is_first_start = knows_nobody && !rules.is_by_reconfig(now);
        self.lines.borrow().get(self.server).is_some()
            && (!rules.reconfig_enabled || is_first_start)
    }

    /// Whether a line names `server`.
    pub(in crate::consensus) fn is_listed(&self, server: u64) -> bool {
        self.lines.borrow().get(server).is_some()
    }

    /// Whether the servers in the lines could form an ensemble without any present member. Then
    /// this server serves nobody until they are members, as one connect string could lead to two
    /// ensembles.
    pub fn others_could_be_an_ensemble(&self) -> bool {
        self.is_another_ensemble_in(&self.lines.borrow())
    }

    pub(super) fn is_another_ensemble_in(&self, lines: &ServerLines) -> bool {
        let now = self.raft.view();
        let now = now.members();
        let votes = |id: &u64| now.voter_ids().any(|voter| voter == *id);
        let voters = lines.voters();
        let others = voters.iter().filter(|id| !votes(id)).count();
        others > voters.len() / 2 && self.follows_server_lines(now)
    }

    /// As the leader, makes the members follow the lines.
    pub(super) async fn follow_server_lines(self: Arc<Self>) {
        if self.rules.lines.is_empty() {
            return;
        }
        let mut changes = self.raft.changes();
        let mut lines = self.lines.subscribe();
        let mut said: Option<(String, Instant)> = None;
        loop {
            let difference = match self.raft.leads() {
                true => self.compare_with_server_lines(),
                false => Difference::None,
            };
            let pause = match difference {
                Difference::None => {
                    tokio::select! {
                        goes_on = changes.next() => if !goes_on {
                            return;
                        },
                        // The sender is ours.
                        _ = lines.changed() => {}
                    }
                    continue;
                }
                Difference::Names => NAMES_INTERVAL,
                Difference::Members => LINES_INTERVAL,
            };
            if let Err(reason) = self.change_by_server_lines(difference).await {
                let due = said.as_ref().is_none_or(|(last, at)| {
                    let interval = match *last == reason {
                        true => REPORT_INTERVAL,
                        false => REPORT_INTERVAL / 6,
                    };
                    at.elapsed() >= interval
                });
                if due && difference == Difference::Members {
                    tracing::warn!(
                        "the members are not those of the server.N lines; changing them waits: {reason}"
                    );
                    said = Some((reason, Instant::now()));
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    fn compare_with_server_lines(&self) -> Difference {
        let now = self.raft.view();
        let now = now.members();
        // As in ZooKeeper, a single server shows its clients no members.
        let is_silent = |(id, node): (&u64, &PeerNode)| *id == self.server && node.line.is_empty();
        let lines = self.lines.borrow();
        let is_alone = lines.servers().eq([self.server]) && now.nodes().all(is_silent);
        match self.follows_server_lines(now) && !is_alone {
            true => compare(&lines, now, self.server),
            false => Difference::None,
        }
    }

    /// # Errors
    ///
    /// What the change has to wait for.
    async fn change_by_server_lines(&self, difference: Difference) -> Result<(), String> {
        let text = |refusal: ReconfigError| refusal.to_string();
        // Another change comes first, or a server that has lost its data.
        let Ok((at, now)) = self.settled() else {
            return Ok(());
        };
        if returning(&now).is_some() {
            return Ok(());
        }
        let lines = &self.lines.borrow().clone();
        let answers = self.ask_about_lines(&now).await;
        // First: next to a copy with lines of its own, nobody is to change the original's.
        self.check_data(&answers)?;
        let mut files: BTreeMap<u64, ServerLines> = answers
            .iter()
            .filter_map(|(id, answer)| {
                let status = answer.as_ref().ok().filter(|it| it.server == *id)?;
                let texts = status.lines.as_ref()?;
                Some((*id, ServerLines::parse(texts)?))
            })
            .filter(|(_, theirs)| theirs.is_equivalent_to(lines))
            .collect();
        files.insert(self.server, lines.clone());
        let old: BTreeSet<u64> = now.voter_ids().collect();
        for (voters, whose) in [(&old, "members"), (&lines.voters(), "servers in the lines")] {
            let agreeing = voters.iter().filter(|id| files.contains_key(id)).count();
            if agreeing <= voters.len() / 2 {
                return Err(format!(
                    "of the {} {whose} only {agreeing} have the same lines as this server: {}",
                    voters.len(),
                    who_differs(voters, &files, &answers)
                ));
            }
        }
        let plan = self.plan_by_server_lines(lines, &now, &files, &answers);
        if plan.members == members_of(&now) {
            let missing = lines.servers().filter(|id| now.get_node(id).is_none());
            let missing: Vec<u64> = missing.collect();
            return match difference {
                Difference::Members => Err(who_differs(
                    &missing.into_iter().collect(),
                    &files,
                    &answers,
                )),
                _ => Ok(()),
            };
        }
        let joining: Vec<u64> = plan
            .members
            .keys()
            .copied()
            .filter(|id| now.get_node(id).is_none())
            .collect();
        let leaving: Vec<u64> = members_of(&now)
            .into_keys()
            .filter(|id| !plan.members.contains_key(id))
            .collect();
        tracing::info!(
            ?joining,
            ?leaving,
            voters = ?plan.voters,
            "changing the members: a majority of the servers has these server.N lines"
        );
        self.carry_out(at, &now, &plan).await.map_err(text)?;
        tracing::info!(voters = ?plan.voters, "the members are those of the server.N lines");
        Ok(())
    }

    async fn carry_out(
        &self,
        at: Option<LogId>,
        now: &Membership,
        plan: &Plan,
    ) -> Result<(), ReconfigError> {
        let deadline = Instant::now() + CATCH_UP;
        let _claim = ChangeClaim::take(&self.changing).ok_or(ReconfigError::InProgress)?;
        self.catch_up_as_leader(deadline).await?;
        let _lock = self.lock_changes().await;
        if self.settled()?.0 != at {
            return Err(ReconfigError::InProgress);
        }
        self.check_quorum(now, plan)?;
        let at = self.admit(now, at, plan, deadline).await?;
        self.commit(at, plan).await
    }

    /// Asks all present and future members for their lines.
    async fn ask_about_lines(
        &self,
        now: &Membership,
    ) -> BTreeMap<u64, Result<ServerStatus, String>> {
        let asked = StatusAsked {
            server: self.server,
            cluster: self.cluster,
            run: 0,
            zookeeper_zxid: None,
        };
        let members = now.nodes().map(|(id, _)| *id);
        let servers: BTreeSet<u64> = members.chain(self.lines.borrow().servers()).collect();
        let mut questions = JoinSet::new();
        for server in servers.into_iter().filter(|id| *id != self.server) {
            let peers = self.peers.clone();
            questions.spawn(on_this_host(async move {
                let answer = ask_status(&peers, server, asked).await;
                (server, answer.map_err(|error| error.to_string()))
            }));
        }
        questions.join_all().await.into_iter().collect()
    }

    /// Refuses to merge the data of several ensembles: an operator has to choose.
    fn check_data(
        &self,
        answers: &BTreeMap<u64, Result<ServerStatus, String>>,
    ) -> Result<(), String> {
        // A starting server does not know yet which data it will have.
        let has_data = |status: &&ServerStatus| {
            !matches!(
                status.standing,
                wire::Standing::New | wire::Standing::Founding
            )
        };
        let theirs: Vec<String> = answers
            .values()
            .filter_map(|answer| answer.as_ref().ok())
            .filter(has_data)
            .filter(|status| status.cluster != 0 && status.cluster != self.cluster)
            .map(describe_server)
            .collect();
        let (last, own) = self
            .replica
            .inspect(|state| (state.last_zxid(), History::of(state)));
        let statuses = answers.values().filter_map(|answer| answer.as_ref().ok());
        let mut ahead =
            statuses.filter(|status| is_ahead(status, self.cluster, last, |id| self.has(id)));
        if let Some(status) = ahead.next() {
            return Err(format!(
                "{}, which are newer than this server's: start this one again, and it asks for them",
                describe_server(status)
            ));
        }
        if theirs.is_empty() {
            return Ok(());
        }
        Err(format!(
            "this server has data of ensemble {:016x} ({}), but {}; {TWO_ENSEMBLES}",
            self.cluster,
            own.describe(),
            theirs.join("; ")
        ))
    }

    /// The next membership on the way to that of the lines. New servers are added once they are
    /// reachable. `lines` are those that a majority was found to have: the file may have changed since.
    fn plan_by_server_lines(
        &self,
        lines: &ServerLines,
        now: &Membership,
        files: &BTreeMap<u64, ServerLines>,
        answers: &BTreeMap<u64, Result<ServerStatus, String>>,
    ) -> Plan {
        let mut members = BTreeMap::new();
        for (id, node) in lines.nodes() {
            let is_member = now
                .get_node(&id)
                .is_some_and(|node| node.stage == Stage::Member);
            if !is_member && id != self.server {
                match answers.get(&id) {
                    Some(Ok(status)) if status.server != id => continue,
                    Some(Ok(_)) => {}
                    _ => continue,
                }
            }
            let node = match files.len() {
                0 | 1 => node,
                _ => self.named_by_most(id, node, now, files),
            };
            members.insert(id, node);
        }
        let voters = lines.voters();
        Plan {
            voters: members
                .keys()
                .copied()
                .filter(|id| voters.contains(id))
                .collect(),
            members,
        }
    }

    /// A member keeps its name until more than half of the others use another one, as each file may
    /// have its own name for it.
    fn named_by_most(
        &self,
        id: u64,
        listed: PeerNode,
        now: &Membership,
        files: &BTreeMap<u64, ServerLines>,
    ) -> PeerNode {
        let others = files.iter().filter(|(writer, _)| **writer != id);
        let mut counts: BTreeMap<String, (usize, PeerNode)> = BTreeMap::new();
        let mut writers = 0;
        for member in others.filter_map(|(_, lines)| lines.get(id)) {
            writers += 1;
            let node = PeerNode::of(member);
            counts.entry(node.line.clone()).or_insert((0, node)).0 += 1;
        }
        let most = counts.into_values().find(|(count, _)| *count > writers / 2);
        let known = now.get_node(&id).filter(|node| !node.line.is_empty());
        let same_place = |known: &&PeerNode| {
            known.quorum_port == listed.quorum_port
                && known.election_port == listed.election_port
                && known.observer == listed.observer
        };
        match (most, known) {
            (Some((_, named)), Some(known)) if named.line == known.line => known.clone(),
            (Some((_, named)), _) => named,
            (None, Some(known)) if same_place(&known) => known.clone(),
            (None, _) => listed,
        }
    }
}

/// The members that clients see.
fn members_of(now: &Membership) -> BTreeMap<u64, PeerNode> {
    let nodes = now.nodes();
    nodes
        .filter(|(_, node)| node.stage == Stage::Member)
        .map(|(id, node)| (*id, node.clone()))
        .collect()
}

fn compare(lines: &ServerLines, now: &Membership, own: u64) -> Difference {
    let listed = lines.nodes();
    let members = members_of(now);
    // A member without its vote was taken in again, and gets the vote when it has caught up.
    let ports = |node: &PeerNode| (node.quorum_port, node.election_port, node.observer);
    let is_same = listed.len() == members.len()
        && listed.iter().all(|(id, node)| {
            members
                .get(id)
                .is_some_and(|member| ports(member) == ports(node))
        });
    if !is_same {
        return Difference::Members;
    }
    // A line with "this machine" has no name to compare.
    let says_nothing = lines.get(own).is_some_and(says_this_machine);
    let is_named = |(id, node): (&u64, &PeerNode)| {
        members[id].line == node.line || (*id == own && says_nothing)
    };
    match listed.iter().all(is_named) {
        true => Difference::None,
        false => Difference::Names,
    }
}

fn who_differs(
    servers: &BTreeSet<u64>,
    files: &BTreeMap<u64, ServerLines>,
    answers: &BTreeMap<u64, Result<ServerStatus, String>>,
) -> String {
    let differing = servers.iter().filter(|id| !files.contains_key(id));
    let reasons: Vec<String> = differing
        .filter_map(|id| {
            Some(match answers.get(id)? {
                Ok(status) if status.server != *id => format!(
                    "server {} answers where server {id} should: check the addresses",
                    status.server
                ),
                Ok(status) if status.lines.is_none() => {
                    format!("server {id} is of an older release, which does not tell its lines: update it")
                }
                Ok(_) => format!(
                    "server {id} runs with other server.N lines than this one: find out which are right, and \
                     correct and restart only servers that have wrong ones"
                ),
                Err(error) => error.clone(),
            })
        })
        .collect();
    reasons.join("; ")
}
