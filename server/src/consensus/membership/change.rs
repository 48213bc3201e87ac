//! Changes of the members, made by the leader, one at a time.
//!
//! New voters join as learners and catch up. Then the whole change takes effect at once, by joint
//! consensus. The same entry marks leaving servers, which [`super::maintenance`] removes later. A
//! change goes on when its client has given up, and the next leader finishes what a lost one has
//! begun.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use quorate_protocol::{Id, Perms, Zxid};
use quorate_state::{State, permits};
use tokio::time::Instant;

use super::plan::{Plan, ReconfigError, ReconfigRequest, plan};
use super::{Members, is_member, returning};
use crate::consensus::raft::Logs;
use crate::consensus::read_index;
use crate::consensus::timings::{ANSWER_SLACK, RETRY};
use crate::consensus::types::{LogId, Membership, PeerNode, Stage, TypeConfig};
use crate::peers::{PeerRequest, PeerResponse};

/// The znode whose ACL says who may change the members.
const CONFIG_PATH: &str = "/zookeeper/config";

type ChangeResult = Result<
    openraft::raft::ClientWriteResponse<TypeConfig>,
    RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
>;

/// Who requests a change.
#[derive(Clone, Debug)]
pub struct Requester {
    pub identities: Arc<[Id]>,
    /// `skipACL` of the server the client is connected to.
    pub skip_acl: bool,
}

/// The right to make a requested change, which only one request has at a time.
pub(super) struct ChangeClaim<'a>(&'a AtomicBool);

impl<'a> ChangeClaim<'a> {
    pub(super) fn take(flag: &'a AtomicBool) -> Option<Self> {
        flag.compare_exchange(false, true, Ordering::AcqRel, Ordering::Relaxed)
            .ok()
            .map(|_| Self(flag))
    }
}

impl Drop for ChangeClaim<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Members {
    /// Has the leader change the members, wherever it is. Returns the zxid of the new
    /// configuration.
    ///
    /// # Errors
    ///
    /// [`ReconfigError`]; never [`ReconfigError::NotLeader`].
    pub async fn request_change(
        self: &Arc<Self>,
        request: ReconfigRequest,
        requester: Requester,
        patience: Duration,
    ) -> Result<Zxid, ReconfigError> {
        if !self.rules.reconfig_enabled {
            return Err(ReconfigError::Disabled);
        }
        let deadline = Instant::now() + patience;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let leader = self.leader();
            let result = match leader {
                Some(leader) if leader == self.server => {
                    self.change(request.clone(), requester.clone(), left).await
                }
                Some(leader) => self.ask_leader(leader, &request, &requester, left).await,
                None => Err(ReconfigError::NotLeader),
            };
            match result {
                Err(ReconfigError::NotLeader) if left > RETRY => tokio::time::sleep(RETRY).await,
                Err(ReconfigError::NotLeader) => {
                    return Err(ReconfigError::NoQuorum("there is no leader".to_owned()));
                }
                result => return result,
            }
        }
    }

    async fn ask_leader(
        &self,
        leader: u64,
        request: &ReconfigRequest,
        requester: &Requester,
        patience: Duration,
    ) -> Result<Zxid, ReconfigError> {
        let request = PeerRequest::Reconfig(request.to_wire(requester, patience));
        let asked = self.peers.ask(leader, request, patience + ANSWER_SLACK);
        match asked.await {
            Ok(PeerResponse::Reconfigured { zxid }) => Ok(Zxid(zxid)),
            Ok(PeerResponse::NotReconfigured { code, reason }) => {
                Err(ReconfigError::ByLeader { code, reason })
            }
            Ok(PeerResponse::NotLeader) => Err(ReconfigError::NotLeader),
            Err(error) if error.is_unsent() => Err(ReconfigError::NotLeader),
            Ok(_) | Err(_) => Err(ReconfigError::Unknown),
        }
    }

    /// Serves [`PeerRequest::Reconfig`].
    pub async fn serve_change(
        self: &Arc<Self>,
        request: ReconfigRequest,
        requester: Requester,
        patience: Duration,
    ) -> PeerResponse {
        match self.change(request, requester, patience).await {
            Ok(zxid) => PeerResponse::Reconfigured { zxid: zxid.0 },
            Err(ReconfigError::NotLeader) => PeerResponse::NotLeader,
            Err(refusal) => match refusal.code() {
                Some(code) => PeerResponse::NotReconfigured {
                    code: code.code(),
                    reason: refusal.to_string(),
                },
                None => PeerResponse::Refused {
                    reason: refusal.to_string(),
                },
            },
        }
    }

    /// Changes the members as the leader. The change goes on if the caller stops waiting.
    async fn change(
        self: &Arc<Self>,
        request: ReconfigRequest,
        requester: Requester,
        patience: Duration,
    ) -> Result<Zxid, ReconfigError> {
        let members = Arc::clone(self);
        let deadline = Instant::now() + patience;
        let work = crate::system::tasks::spawn(async move {
            let result = members.change_until(&request, &requester, deadline).await;
            match &result {
                Ok(zxid) => tracing::info!(version = %zxid, "the members were changed"),
                Err(ReconfigError::NotLeader) => {}
                Err(refusal) => tracing::warn!(%refusal, "the members were not changed"),
            }
            result
        });
        match tokio::time::timeout(patience + ANSWER_SLACK / 2, work).await {
            Ok(Ok(result)) => result,
            _ => Err(ReconfigError::Unknown),
        }
    }

    async fn change_until(
        &self,
        request: &ReconfigRequest,
        requester: &Requester,
        deadline: Instant,
    ) -> Result<Zxid, ReconfigError> {
        if !self.rules.reconfig_enabled {
            return Err(ReconfigError::Disabled);
        }
        if self.rules.lines.is_empty() {
            return Err(ReconfigError::Standalone);
        }
        if self.leader() != Some(self.server) {
            return Err(ReconfigError::NotLeader);
        }
        let _claim = ChangeClaim::take(&self.changing).ok_or(ReconfigError::InProgress)?;
        self.catch_up_as_leader(deadline).await?;
        // Changes by `maintenance` take only a moment, so the client need not know of them.
        let _lock = self.change_lock.lock().await;
        let (at, now) = self.settled()?;
        if returning(&now).is_some() {
            return Err(ReconfigError::InProgress);
        }
        // A single server has no configuration for clients yet.
        let actual = self.replica.inspect(State::configuration_version);
        let actual = actual.unwrap_or(0);
        if request.version != -1 && request.version != actual {
            return Err(ReconfigError::BadVersion {
                expected: request.version,
                actual,
            });
        }
        let plan = plan(&now, &self.own_node(&now), request);
        if let Err(ReconfigError::ServerId(_)) = plan {
            self.check_permission(requester)?;
        }
        let mut plan = plan?.with_a_voter()?;
        self.check_quorum(&now, &plan)?;
        // Last, as in ZooKeeper: clients test for the other refusals without being allowed to change anything.
        self.check_permission(requester)?;

        let at = self.admit(&now, at, &plan, deadline).await?;
        self.stamp(&now, &mut plan);
        self.commit(at, &plan).await?;
        self.replica
            .inspect(State::configuration_version)
            .map(Zxid)
            .ok_or(ReconfigError::Unknown)
    }

    /// This server's node from its own configuration, if the ensemble has no address for it: until
    /// now it was alone.
    fn own_node(&self, now: &Membership) -> BTreeMap<u64, PeerNode> {
        let is_silent = |id: &u64| now.get_node(id).is_none_or(|node| node.line.is_empty());
        let mut nodes = self.lines.borrow().nodes();
        nodes.retain(|id, _| *id == self.server && is_silent(id));
        nodes
    }

    /// Waits until this leader has applied everything that is committed, which its decisions depend
    /// on.
    pub(in crate::consensus) async fn catch_up_as_leader(
        &self,
        deadline: Instant,
    ) -> Result<(), ReconfigError> {
        let read = read_index::confirm_leadership(&self.raft, &self.contact).await;
        let index = read.ok_or(ReconfigError::NotLeader)?;
        let zxid = self.zxids.zxid(index);
        let left = deadline.saturating_duration_since(Instant::now());
        match self.replica.wait_applied(zxid, left).await {
            true => Ok(()),
            false => Err(ReconfigError::NotLeader),
        }
    }

    /// The membership in force, and the entry that set it.
    pub(in crate::consensus) fn settled(
        &self,
    ) -> Result<(Option<LogId>, Membership), ReconfigError> {
        let now = self.raft.view();
        match now.is_in_force() {
            true => Ok((now.set_at(), now.members().clone())),
            false => Err(ReconfigError::InProgress),
        }
    }

    /// Refuses a change after which no majority would answer.
    pub(super) fn check_quorum(&self, now: &Membership, plan: &Plan) -> Result<(), ReconfigError> {
        let (view, logs) = (self.raft.view(), self.raft.logs());
        // New voters are checked while they are admitted.
        let counts =
            |id: &&u64| !votes(now, **id) || (self.hears(**id, &view) && logs.caught_up(**id));
        let alive = plan.voters.iter().filter(counts).count();
        let majority = plan.voters.len() / 2 + 1;
        if alive < majority {
            return Err(ReconfigError::NoQuorum(format!(
                "of {} participants only {alive} answer, and {majority} have to",
                plan.voters.len()
            )));
        }
        Ok(())
    }

    fn check_permission(&self, requester: &Requester) -> Result<(), ReconfigError> {
        let acl = self.replica.inspect(|state| state.node_acl(CONFIG_PATH));
        let may = requester.skip_acl
            || acl.is_some_and(|acl| permits(&acl, Perms::WRITE, &requester.identities));
        may.then_some(()).ok_or(ReconfigError::NoAuth)
    }

    /// Adds new voters as learners, and waits until they have caught up. Returns the entry that set
    /// the membership then.
    pub(super) async fn admit(
        &self,
        now: &Membership,
        at: Option<LogId>,
        plan: &Plan,
        deadline: Instant,
    ) -> Result<Option<LogId>, ReconfigError> {
        let new_voters: BTreeSet<u64> = plan
            .voters
            .iter()
            .copied()
            .filter(|id| !votes(now, *id))
            .collect();
        let joining = |id: &u64| {
            let node = PeerNode {
                stage: Stage::Joining,
                ..plan.members[id].clone()
            };
            (*id, node)
        };
        // Observers that become voters have the log already, and stay observers until then. A member that has lost
        // its data and catches up stays a member, also if this change fails.
        let is_admitted = |id: &u64| {
            now.get_node(id).is_some_and(|node| {
                let is_coming = node.stage == Stage::Joining && node.line == plan.members[id].line;
                is_coming || is_member(node)
            })
        };
        let nodes: BTreeMap<u64, PeerNode> = new_voters
            .iter()
            .filter(|id| !is_admitted(id))
            .map(joining)
            .collect();
        let at = match nodes.is_empty() {
            true => at,
            false => {
                let change = ChangeMembers::SetNodes(nodes);
                let written = self.change_membership(at, change).await?;
                Some(written)
            }
        };
        if new_voters.is_empty() {
            return Ok(at);
        }
        let mut steps = self.raft.steps();
        loop {
            let waiting: Option<(u64, String)> = {
                let now = self.raft.logs();
                if !now.leads() {
                    return Err(ReconfigError::NotLeader);
                }
                let index = at.map_or(0, |at| at.index);
                new_voters
                    .iter()
                    .find(|id| !now.caught_up(**id) || now.matched(**id) < Some(index))
                    .map(|id| (*id, why_waiting(&now, *id)))
            };
            let Some((id, why)) = waiting else {
                return Ok(at);
            };
            if tokio::time::timeout_at(deadline, steps.next())
                .await
                .is_err()
            {
                self.remove_unreached(&new_voters).await;
                return Err(ReconfigError::NoQuorum(format!("server {id} {why}")));
            }
        }
    }

    /// Removes new servers that never answered.
    async fn remove_unreached(&self, new_voters: &BTreeSet<u64>) {
        let logs = self.raft.logs();
        let is_joining = |id: &u64| {
            let node = logs.members().get_node(id);
            node.is_some_and(|node| node.stage == Stage::Joining)
        };
        let mut unreached = new_voters.clone();
        unreached.retain(|id| is_joining(id) && logs.matched(*id).is_none());
        if !unreached.is_empty() {
            let change = ChangeMembers::RemoveNodes(unreached);
            if let Err(error) = self.raft.change_membership(change, true).await {
                tracing::warn!(%error, "a server that did not come stays on the list of those to come");
            }
        }
    }

    /// Notes the time of the change on one member, so that the configuration changes even if no
    /// member does.
    fn stamp(&self, now: &Membership, plan: &mut Plan) {
        let noted = now.nodes().map(|(_, node)| node.changed_ms).max();
        let told = self
            .replica
            .inspect(|state| state.configuration().map(|(_, stat)| stat.mtime));
        let last = noted.max(told).unwrap_or(0);
        let changed_ms = self.clock.wall_ms().max(last.saturating_add(1));
        if let Some(mut first) = plan.members.first_entry() {
            first.get_mut().changed_ms = changed_ms;
        }
    }

    /// Puts the plan into force. Members that are not part of it are marked as leaving.
    pub(super) async fn commit(&self, at: Option<LogId>, plan: &Plan) -> Result<(), ReconfigError> {
        let now = self.raft.view();
        let now = now.members();
        let mut nodes = plan.members.clone();
        for (id, node) in now.nodes().filter(|(id, _)| !plan.members.contains_key(id)) {
            let leaving = PeerNode {
                stage: Stage::Leaving,
                ..node.clone()
            };
            nodes.insert(*id, leaving);
        }
        nodes.retain(|id, node| now.get_node(id) != Some(node));
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::SetNodes(nodes),
            ChangeMembers::ReplaceAllVoters(plan.voters.clone()),
        ]);
        self.change_membership(at, change).await.map(|_| ())
    }

    /// Changes the membership that the entry `at` has set, and returns the entry of the new one.
    /// Servers that lose their vote stay as learners.
    pub(super) async fn change_membership(
        &self,
        at: Option<LogId>,
        change: ChangeMembers<u64, PeerNode>,
    ) -> Result<LogId, ReconfigError> {
        self.change_membership_and(at, change, true).await
    }

    /// As [`Members::change_membership`]. Servers that lose their vote stay only if `kept`.
    pub(super) async fn change_membership_and(
        &self,
        at: Option<LogId>,
        change: ChangeMembers<u64, PeerNode>,
        kept: bool,
    ) -> Result<LogId, ReconfigError> {
        let precondition = Precondition::LastMembershipLogId {
            last_membership_log_id: at,
        };
        let changed = self
            .raft
            .change_membership_if(change, kept, [precondition])
            .await;
        match outcome_of(changed) {
            // The first of two steps is done, and the next leader does the second.
            Err(ReconfigError::NotLeader | ReconfigError::InProgress)
                if self.raft.view().set_at() != at =>
            {
                Err(ReconfigError::Unknown)
            }
            outcome => outcome,
        }
    }
}

fn why_waiting(logs: &Logs, id: u64) -> String {
    match logs.lag(id) {
        Some(entries) => {
            format!("is {entries} entries behind: it goes on catching up, so ask again later")
        }
        None => "does not answer: start it first, with the other servers in its configuration"
            .to_owned(),
    }
}

/// The result of a change by the Raft library.
fn outcome_of(changed: ChangeResult) -> Result<LogId, ReconfigError> {
    match changed {
        Ok(response) => Ok(response.log_id),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
            Err(ReconfigError::NotLeader)
        }
        Err(RaftError::APIError(
            ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_),
        )) => Err(ReconfigError::InProgress),
        Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_)) => {
            Err(ReconfigError::Unknown)
        }
    }
}

fn votes(membership: &Membership, id: u64) -> bool {
    membership.voter_ids().any(|voter| voter == id)
}
