//! A client's `reconfig`, on the leader: checks the request, and makes its members the reconciler's goal.
//!
//! New participants that are running catch up first, for as long as the client can wait. The change is accepted if the new
//! configuration has a live quorum; a participant that is missing then gets its vote later. A change continues when its
//! client has given up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_protocol::{Id, Perms, Zxid};
use quorate_state::{State, permits};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::capacity::Objection;
use super::plan::{Plan, ReconfigError, ReconfigRequest, plan};
use super::reconciler::{Goal, Progress};
use super::rules::reconcile::{Age, Desired, Obstacle};
use super::{Cluster, seats};
use crate::membership::bootstrap::contact::formation::ask_status;
use crate::peers::{PeerRequest, PeerResponse};
use crate::raft::leadership::Leadership;
use crate::raft::timings::{ANSWER_PATIENCE, ANSWER_SLACK, RETRY, STARTUP_GRACE};
use crate::raft::types::{Membership, PeerNode, Stage};

/// The znode whose ACL says who may change the members.
const CONFIG_PATH: &str = "/zookeeper/config";

/// Who requests a change.
#[derive(Clone, Debug)]
pub struct Requester {
    pub identities: Arc<[Id]>,
    /// `skipACL` of the server the client is connected to.
    pub skip_acl: bool,
}

/// The right to make a requested change, which only one request has at a time.
struct ChangeClaim<'a>(&'a AtomicBool);

impl<'a> ChangeClaim<'a> {
    fn take(flag: &'a AtomicBool) -> Option<Self> {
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

impl Cluster {
    /// Has the leader change the members, wherever it is. Returns the zxid of the new
    /// configuration.
    ///
    /// # Errors
    ///
    /// [`ReconfigError`]; never [`ReconfigError::NotLeader`].
    pub(crate) async fn request_change(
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
            let result = match self.raft.leadership() {
                Leadership::Mine { .. } => {
                    self.change(request.clone(), requester.clone(), left).await
                }
                Leadership::Other { leader, .. } => {
                    self.ask_leader(leader, &request, &requester, left).await
                }
                Leadership::Unknown => Err(ReconfigError::NotLeader),
            };
            match result {
                Err(ReconfigError::NotLeader) if left > RETRY => sleep(RETRY).await,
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
    pub(crate) async fn serve_change(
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

    /// Changes the membership as the leader. The change continues if the caller stops waiting.
    async fn change(
        self: &Arc<Self>,
        request: ReconfigRequest,
        requester: Requester,
        patience: Duration,
    ) -> Result<Zxid, ReconfigError> {
        let cluster = Arc::clone(self);
        let deadline = Instant::now() + patience;
        let work = crate::system::tasks::spawn(async move {
            let result = cluster.change_until(&request, &requester, deadline).await;
            match &result {
                Ok(zxid) => tracing::info!(version = %zxid, "the members were changed"),
                Err(ReconfigError::NotLeader) => {}
                Err(refusal) => tracing::warn!(%refusal, "the members were not changed"),
            }
            result
        });
        match timeout(patience + ANSWER_SLACK / 2, work).await {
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
        if !self.raft.leads() {
            return Err(ReconfigError::NotLeader);
        }
        let _claim = ChangeClaim::take(&self.is_reconfiguring).ok_or(ReconfigError::InProgress)?;
        self.catch_up_as_leader(deadline).await?;
        let steps = timeout_at(deadline, self.reconciling.lock()).await;
        let _steps = steps.map_err(|_| ReconfigError::InProgress)?;
        // The request applies to the members as they are once earlier changes are complete.
        loop {
            match self.step(None, Age::New).await {
                Ok(Progress::Advanced) => {}
                Ok(_) => break,
                // This request has changed nothing yet.
                Err(ReconfigError::Unknown) => return Err(ReconfigError::NotLeader),
                Err(error) => return Err(error),
            }
        }
        let now = self.raft.view().members().clone();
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
        self.stamp(&now, &mut plan);
        self.pursue(&plan, deadline).await?;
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

    /// Takes steps until the planned members are committed.
    async fn pursue(&self, plan: &Plan, deadline: Instant) -> Result<(), ReconfigError> {
        // Leaves time to commit the change without the learners.
        let learners_until = deadline - deadline.saturating_duration_since(Instant::now()) / 4;
        let mut goal = Goal {
            desired: Desired {
                members: seats::desired(&plan.members),
                waits_for_learners: true,
            },
            running: self.await_learners(plan, learners_until).await,
        };
        loop {
            let is_new = |id: &&u64| {
                self.raft
                    .view()
                    .members()
                    .get_node(id)
                    .is_some_and(|it| it.stage == Stage::Joining)
            };
            for server in plan.voters.iter().filter(is_new) {
                if let Some(Objection::TooSmall(reason)) = self.objection(*server) {
                    return Err(ReconfigError::BadArguments(reason.to_string()));
                }
            }
            goal.desired.waits_for_learners = Instant::now() < learners_until;
            match self.step(Some(&goal), Age::New).await? {
                Progress::Applied | Progress::Done => return Ok(()),
                Progress::Advanced => {}
                Progress::Blocked(obstacle) if Instant::now() >= deadline => {
                    return Err(ReconfigError::NoQuorum(self.describe(obstacle)));
                }
                Progress::Blocked(obstacle) => {
                    sleep(RETRY).await;
                    if matches!(obstacle, Obstacle::NoQuorum { .. }) {
                        goal.running = self.running_learners(plan, deadline).await;
                    }
                }
            }
        }
    }

    /// As [`Cluster::running_learners`], with a moment for servers that were started together with the request. A script
    /// that does so expects them to vote when it gets its response.
    async fn await_learners(&self, plan: &Plan, deadline: Instant) -> BTreeSet<u64> {
        let deadline = deadline.min(Instant::now() + STARTUP_GRACE);
        let learners = plan.voters.difference(&self.raft.view().voters()).count();
        loop {
            let running = self.running_learners(plan, deadline).await;
            if running.len() >= learners || Instant::now() + ANSWER_PATIENCE >= deadline {
                return running;
            }
            sleep(RETRY).await;
        }
    }

    /// The planned participants without a vote that respond at their planned addresses.
    async fn running_learners(&self, plan: &Plan, deadline: Instant) -> BTreeSet<u64> {
        let voters = self.raft.view().voters();
        let ask = async |server: &u64| {
            let peers = self.peers.at(*server, plan.members[server].peer_address());
            let status = ask_status(&peers, *server, self.status_request());
            let status = timeout_at(deadline, peers.within(*server, ANSWER_PATIENCE, status)).await;
            Some(status.ok()??.ok()?.server).filter(|found| found == server)
        };
        let answers = join_all(plan.voters.difference(&voters).map(ask)).await;
        answers.into_iter().flatten().collect()
    }

    /// Refuses a change that would have no quorum even if all its new participants caught up.
    fn check_quorum(&self, now: &Membership, plan: &Plan) -> Result<(), ReconfigError> {
        let (view, logs) = (self.raft.view(), self.raft.logs());
        let is_live = |id: u64| self.contact.hears(id, &view, Instant::now()) && logs.caught_up(id);
        let may_count = |id: &&u64| now.voter_ids().all(|voter| voter != **id) || is_live(**id);
        let (live, participants) = (
            plan.voters.iter().filter(may_count).count(),
            plan.voters.len(),
        );
        match super::rules::is_majority(live, participants) {
            true => Ok(()),
            false => Err(ReconfigError::NoQuorum(
                self.describe(Obstacle::NoQuorum { live, participants }),
            )),
        }
    }

    fn check_permission(&self, requester: &Requester) -> Result<(), ReconfigError> {
        let acl = self.replica.inspect(|state| state.node_acl(CONFIG_PATH));
        let may = requester.skip_acl
            || acl.is_some_and(|acl| permits(&acl, Perms::WRITE, &requester.identities));
        may.then_some(()).ok_or(ReconfigError::NoAuth)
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
        // Not a new one, which is added before the change takes effect.
        let stays = |id: &u64| {
            now.get_node(id)
                .is_some_and(|node| node.stage == Stage::Member)
        };
        let bearer = plan.members.iter_mut().min_by_key(|(id, _)| !stays(id));
        if let Some((_, node)) = bearer {
            node.changed_ms = changed_ms;
        }
    }
}
