//! Members according to the `server.N` lines, which ZooKeeper's operators change by hand.
//!
//! With `reconfigEnabled=false` the lines determine the members. Operators change the files and
//! restart one server after the other. Once majorities of both the old and the new members have the
//! same lines, the leader changes the membership. With `reconfigEnabled=true` clients change it,
//! and the lines count only at the first start, while a server knows no others.

use std::collections::{BTreeMap, BTreeSet};

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::reconciler::Goal;
use super::rules::is_majority;
use super::rules::reconcile::Desired;
use super::server_lines::{ServerLines, says_this_machine};
use super::{Cluster, seats};
use crate::membership::bootstrap::contact::exchange;
use crate::membership::bootstrap::contact::exchange::Response;
use crate::membership::bootstrap::contact::formation::{TWO_ENSEMBLES, describe_server, is_ahead};
use crate::membership::bootstrap::rules::ballot::may_acknowledge;
use crate::membership::bootstrap::rules::encounter::{Contact, Verdict, judge};
use crate::peers::wire::{self, ServerStatus};
use crate::raft::timings::{LINES_INTERVAL, NAMES_INTERVAL};
use crate::raft::types::{Membership, PeerNode, Stage};
use crate::system::tasks::on_this_host;

type Answers = BTreeMap<u64, Result<ServerStatus, String>>;

/// The peers' last responses about their lines and data: a cache, which the reconciler can lose at any time.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// When they were requested, and for which lines of this server.
    taken: Option<(Instant, ServerLines)>,
    answers: Answers,
}

/// How the lines and the members differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Difference {
    None,
    /// Only in servers' names or client addresses.
    Names,
    Members,
}

impl Cluster {
    /// Whether the lines determine the members.
    pub(crate) fn follows_server_lines(&self, now: &Membership) -> bool {
        let rules = &self.rules;
        // The same on the only member and on its learners, so that none of them serves earlier than the others.
        let is_first_start = members_of(now).len() <= 1 && !rules.is_by_reconfig(now);
        self.lines.borrow().get(self.server).is_some()
            && (!rules.reconfig_enabled || is_first_start)
    }

    /// Whether a line names `server`.
    pub(crate) fn is_listed(&self, server: u64) -> bool {
        self.lines.borrow().get(server).is_some()
    }

    /// Whether the servers in the lines could form an ensemble without any present member. Then
    /// this server serves nobody until they are members, as one connect string could lead to two
    /// ensembles.
    pub(crate) fn others_could_be_an_ensemble(&self) -> bool {
        self.is_another_ensemble_in(&self.lines.borrow())
    }

    pub(super) fn is_another_ensemble_in(&self, lines: &ServerLines) -> bool {
        let now = self.raft.view();
        let now = now.members();
        // This runs for every etcd request, and `voter_ids` would build a set for each server.
        let votes = |id| now.get_joint_config().iter().any(|set| set.contains(&id));
        !may_acknowledge(&lines.voters(), votes) && self.follows_server_lines(now)
    }

    /// Asks the peers about their lines if this server's differ from the members, and the last responses are old.
    pub(super) async fn survey_lines(&self, survey: &mut Survey) {
        let interval = match self.compare_with_server_lines() {
            Difference::None => return *survey = Survey::default(),
            Difference::Names => NAMES_INTERVAL,
            Difference::Members => LINES_INTERVAL,
        };
        let lines = self.lines.borrow().clone();
        let taken = survey.taken.as_ref();
        if taken.is_none_or(|(at, asked_for)| at.elapsed() >= interval || *asked_for != lines) {
            survey.answers = self.ask_about_lines(self.raft.view().members()).await;
            survey.taken = Some((Instant::now(), lines));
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

    /// The members that the lines ask for, if these differ from the actual ones.
    ///
    /// # Errors
    ///
    /// Why the lines do not count yet.
    pub(super) fn goal_of_lines(&self, survey: &Survey) -> Result<Option<Goal>, String> {
        let view = self.raft.view();
        let now = view.members();
        let Some((_, lines)) = &survey.taken else {
            return Ok(self.goal_of_observers(now));
        };
        let difference = self.compare_with_server_lines();
        if difference == Difference::None {
            return Ok(None);
        }
        match self.agreed_goal(lines, now, &survey.answers) {
            // Each file may have its own name for a server.
            Err(_) if difference == Difference::Names => Ok(None),
            Err(reason) => Err(format!(
                "the membership does not match the server.N lines: {reason}"
            )),
            Ok(goal) => Ok(Some(goal)),
        }
    }

    /// With `reconfigEnabled=true` the lines still add observers, until a client changes the members.
    fn goal_of_observers(&self, now: &Membership) -> Option<Goal> {
        if !self.rules.reconfig_enabled || seats::was_reconfigured(now) {
            return None;
        }
        let mut members = self.lines.borrow().observers();
        members.retain(|id, _| now.get_node(id).is_none());
        if members.is_empty() {
            return None;
        }
        members.extend(members_of(now));
        Some(Goal {
            desired: Desired {
                members: seats::desired(&members),
                waits_for_learners: false,
            },
            running: BTreeSet::new(),
        })
    }

    fn agreed_goal(
        &self,
        lines: &ServerLines,
        now: &Membership,
        answers: &Answers,
    ) -> Result<Goal, String> {
        // First: next to a copy with lines of its own, nobody is to change the original's.
        self.check_data(answers)?;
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
            if !is_majority(agreeing, voters.len()) {
                return Err(format!(
                    "of the {} {whose}, only {agreeing} have the same server.N lines as this \
                     server: {}",
                    voters.len(),
                    who_differs(voters, &files, answers)
                ));
            }
        }
        let named = |(id, listed)| match files.len() {
            0 | 1 => (id, listed),
            _ => (id, named_by_most(id, listed, now, &files)),
        };
        let is_running =
            |id: &u64| matches!(answers.get(id), Some(Ok(status)) if status.server == *id);
        Ok(Goal {
            desired: Desired {
                members: seats::desired(&lines.nodes().into_iter().map(named).collect()),
                // A single voter rejects clients until it has grown, so it waits only for a quorum.
                waits_for_learners: old.len() > 1,
            },
            running: lines.servers().filter(is_running).collect(),
        })
    }

    /// Asks all present and future members for their lines.
    async fn ask_about_lines(&self, now: &Membership) -> Answers {
        let asked = self.status_request();
        let members = now.nodes().map(|(id, _)| *id);
        let servers: BTreeSet<u64> = members.chain(self.lines.borrow().servers()).collect();
        let mut questions = JoinSet::new();
        for server in servers.into_iter().filter(|id| *id != self.server) {
            let peers = self.peers.clone();
            questions.spawn(on_this_host(async move {
                let answer = exchange::ask(&peers, server, asked).await;
                (server, answer.map_err(|error| error.to_string()))
            }));
        }
        let answers = questions.join_all().await.into_iter();
        answers
            .map(|(server, answer)| (server, answer.and_then(|it| self.unless_absent(server, it))))
            .collect()
    }

    /// Strangers and the servers of a replaced ensemble count as absent, so that they cannot hold up a change.
    fn unless_absent(&self, server: u64, response: Response) -> Result<ServerStatus, String> {
        match judge(
            &self.party(),
            &response.party(),
            Contact::AnswersFor(server),
        ) {
            Verdict::Replaced => Err(format!(
                "server {server} still has the data of the ensemble that `quorate recover` or a restore replaced: stop it, \
                 empty it with `quorate set-aside`, and start it again"
            )),
            Verdict::Stranger => Err(format!(
                "a server of another ensemble responds at the address of server {server}: {}; correct the address if it is \
                 wrong; {TWO_ENSEMBLES}",
                describe_server(&response.status)
            )),
            _ => Ok(response.status),
        }
    }

    /// Refuses to merge the data of several ensembles: an operator has to choose.
    fn check_data(&self, answers: &Answers) -> Result<(), String> {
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
            .filter(|status| status.cluster != 0 && status.cluster != self.id)
            .map(describe_server)
            .collect();
        let (last, own) = (self.replica.last_zxid(), self.history());
        let statuses = answers.values().filter_map(|answer| answer.as_ref().ok());
        let mut ahead =
            statuses.filter(|status| is_ahead(status, self.id, last, |id| self.has(id)));
        if let Some(status) = ahead.next() {
            return Err(format!(
                "{}, which is newer than this server's data: restart this server so that it \
                 fetches the newer data",
                describe_server(status)
            ));
        }
        if theirs.is_empty() {
            return Ok(());
        }
        Err(format!(
            "this server has data of ensemble {:016x} ({}), but {}; {TWO_ENSEMBLES}",
            self.id,
            own.describe(),
            theirs.join("; ")
        ))
    }
}

/// A member keeps its name until more than half of the others use another one, as each file may
/// have its own name for it.
fn named_by_most(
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

/// The members that clients see.
fn members_of(now: &Membership) -> BTreeMap<u64, PeerNode> {
    let nodes = seats::all_nodes(now).into_iter();
    nodes
        .filter(|(_, node)| node.stage == Stage::Member)
        .map(|(id, node)| (id, node.clone()))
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
    answers: &Answers,
) -> String {
    let differing = servers.iter().filter(|id| !files.contains_key(id));
    let reasons: Vec<String> = differing
        .filter_map(|id| {
            Some(match answers.get(id)? {
                Ok(status) if status.server != *id => format!(
                    "server {} responded at the address of server {id}: check the addresses",
                    status.server
                ),
                Ok(_) => format!(
                    "server {id} is running with different server.N lines from this server: \
                     determine which are correct, then fix and restart only the servers with \
                     incorrect lines"
                ),
                Err(error) => error.clone(),
            })
        })
        .collect();
    reasons.join("; ")
}
