//! The reconciler's shell: observes the ensemble, asks [`next_step`] what to do, and does it.
//!
//! Every change of the membership is made here, by the leader, one step at a time. The only state is how long things
//! have been as they are, for clean-up and for reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_state::Action;
use tokio::time::{Instant, sleep};

use super::bootstrap::contact::formation::TWO_ENSEMBLES;
use super::capacity::Objection;
use super::from_server_lines::Survey;
use super::plan::ReconfigError;
use super::rules::reconcile::{
    Age, Desired, Observation, Obstacle, Peer, Purpose, Step, next_step,
};
use super::{Cluster, seats};
use crate::raft::handle::View;
use crate::raft::leadership::Leadership;
use crate::raft::member_change::{ChangeError, MemberChange};
use crate::raft::read_index;
use crate::raft::timings::{
    ABANDONED_AFTER, LEAVING_DELAY, LEAVING_PATIENCE, MAINTENANCE_INTERVAL, OWN_LOG_PATIENCE,
    REPORT_INTERVAL, RETRY, STUCK_AFTER,
};
use crate::raft::types::{LogId, PeerNode, Proposal};

/// The desired members, and which servers were found running.
#[derive(Clone, Debug)]
pub(crate) struct Goal {
    pub(super) desired: Desired<PeerNode>,
    pub(super) running: BTreeSet<u64>,
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Done,
    Advanced,
    /// The goal's members were committed.
    Applied,
    Blocked(Obstacle),
}

/// Why the membership is not the desired one, and since when no step was possible.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    reason: String,
    since: Instant,
    reported: Option<Instant>,
    /// The last entry of the learner that is awaited.
    matched: Option<u64>,
}

/// Since when this leader has seen the current membership.
#[derive(Debug, Default)]
struct Seen(Option<((Leadership, Option<LogId>), Instant)>);

impl Seen {
    fn age(&mut self, now: &View) -> Age {
        let current = (now.leadership, now.set_at());
        self.0.take_if(|(seen, _)| *seen != current);
        let (_, since) = self.0.get_or_insert_with(|| (current, Instant::now()));
        match since.elapsed() {
            age if age >= ABANDONED_AFTER => Age::Abandoned,
            age if age >= LEAVING_PATIENCE => Age::Old,
            age if age >= LEAVING_DELAY => Age::Announced,
            _ => Age::New,
        }
    }
}

impl Cluster {
    /// Reconciles the membership whenever this server leads.
    pub(super) async fn reconcile(self: Arc<Self>) {
        let mut changes = self.raft.changes();
        let mut lines = self.lines.subscribe();
        let mut survey = Survey::default();
        let mut seen = Seen::default();
        loop {
            let pause = match self.raft.leads() {
                true => self.reconcile_once(&mut survey, &mut seen).await,
                false => {
                    survey = Survey::default();
                    self.roster.forget_newcomers();
                    self.note_pending(None, None);
                    None
                }
            };
            tokio::select! {
                goes_on = changes.next() => if !goes_on {
                    return;
                },
                // The sender is ours.
                _ = lines.changed() => {}
                () = self.roster.sighted() => {}
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }

    /// Takes at most one step. Returns how long to wait for an event before the next.
    async fn reconcile_once(&self, survey: &mut Survey, seen: &mut Seen) -> Option<Duration> {
        self.survey_lines(survey).await;
        let _step = self.reconciling.lock().await;
        // Only now: a client may have changed the membership in the meantime.
        let age = seen.age(&self.raft.view());
        let goal = self.goal_of_lines(survey);
        let disagreement = goal.as_ref().err().cloned();
        match self.step(goal.ok().flatten().as_ref(), age).await {
            Ok(Progress::Done) => self.note_pending(disagreement, None),
            Ok(Progress::Blocked(obstacle)) => {
                let matched = match obstacle {
                    Obstacle::Learner(server) if disagreement.is_none() => {
                        self.raft.logs().matched(server)
                    }
                    _ => None,
                };
                self.note_pending(
                    disagreement.or_else(|| Some(self.describe(obstacle))),
                    matched,
                );
            }
            Ok(progress) => {
                if progress == Progress::Applied {
                    let voters = self.raft.view().voters();
                    tracing::info!(?voters, "the members are those of the server.N lines");
                }
                self.note_pending(None, None);
                return Some(Duration::ZERO);
            }
            Err(error) => {
                tracing::debug!(%error, "a step of a membership change has to wait");
                return Some(RETRY);
            }
        }
        // A standalone server has nothing to observe, and should not wake up for it.
        let is_standalone =
            self.raft.view().others().is_empty() && self.lines.borrow().servers().count() <= 1;
        // After an election or a change, peers are about to connect and to catch up.
        let pause = if age < Age::Old {
            RETRY
        } else {
            MAINTENANCE_INTERVAL
        };
        (!is_standalone).then_some(pause)
    }

    /// Decides and executes one step. The caller holds [`Cluster::reconciling`].
    pub(crate) async fn step(
        &self,
        goal: Option<&Goal>,
        age: Age,
    ) -> Result<Progress, ReconfigError> {
        // Only a step that writes needs a quorum's confirmation, and a new decision after it.
        let mut is_confirmed = false;
        loop {
            let now = self.raft.view();
            let step = self.decide(&now, goal, age)?;
            match step {
                Step::Done => return Ok(Progress::Done),
                Step::Wait(obstacle) => return Ok(Progress::Blocked(obstacle)),
                // `leadership::maintenance` transfers the leadership.
                Step::HandOver => return Err(ReconfigError::NotLeader),
                _ if !is_confirmed => {
                    self.catch_up_as_leader(Instant::now() + OWN_LOG_PATIENCE)
                        .await?;
                    is_confirmed = true;
                    continue;
                }
                Step::LeaveJoint => {
                    tracing::info!("completing a membership change that an earlier leader began");
                    self.raft
                        .change_members(now.set_at(), MemberChange::LeaveJoint)
                        .await?;
                }
                Step::Name {
                    server,
                    incarnation,
                } => self.record_name(server, incarnation).await?,
                Step::Change(purpose, next) => {
                    let change = seats::change(now.members(), &next, self.server);
                    self.raft.change_members(now.set_at(), change).await?;
                    report(&purpose, &next.voters[0]);
                    if purpose == Purpose::Apply {
                        return Ok(Progress::Applied);
                    }
                }
            }
            return Ok(Progress::Advanced);
        }
    }

    fn decide(
        &self,
        now: &View,
        goal: Option<&Goal>,
        age: Age,
    ) -> Result<Step<PeerNode>, ReconfigError> {
        if !now.leads() {
            return Err(ReconfigError::NotLeader);
        }
        if now.set_at() != now.committed {
            return Err(ReconfigError::InProgress);
        }
        let actual = seats::read(now.members());
        let running = goal.map(|goal| &goal.running);
        let servers = actual.seats.keys().chain(actual.returning.keys());
        let servers = servers.chain(running.into_iter().flatten());
        let logs = self.raft.logs();
        let observe = |&server: &u64| {
            let name = self.roster.name(server);
            let named = name.map(|name| name.incarnation);
            let heard = match server == self.server {
                true => Some(self.roster.own),
                // The roster lets no other directory answer a heartbeat.
                false => named.or(self.roster.first_seen(server)),
            };
            let is_heard = actual.seats.contains_key(&server)
                && self.contact.hears(server, now, Instant::now());
            let informing = name
                .map(|name| name.index)
                .max(now.set_at().map(|at| at.index));
            let peer = Peer {
                named,
                heard: heard.filter(|_| is_heard),
                newcomer: self.roster.newcomer(server),
                is_running: running.is_some_and(|running| running.contains(&server)),
                is_caught_up: logs.caught_up(server) && self.objection(server).is_none(),
                is_informed: logs.matched(server) >= informing,
            };
            (server, peer)
        };
        let peers: BTreeMap<u64, Peer> = servers.map(observe).collect();
        Ok(next_step(&Observation {
            leader: self.server,
            actual: &actual,
            age,
            peers: &peers,
            desired: goal.map(|goal| &goal.desired),
        }))
    }

    /// Waits until a quorum has confirmed this leader, and it has applied everything that is committed.
    pub(super) async fn catch_up_as_leader(&self, deadline: Instant) -> Result<(), ReconfigError> {
        let read = read_index::confirm_leadership(&self.raft, &self.contact).await;
        let zxid = self.zxids.zxid(read.ok_or(ReconfigError::NotLeader)?);
        let left = deadline.saturating_duration_since(Instant::now());
        match self.replica.wait_applied(zxid, left).await {
            true => Ok(()),
            false => Err(ReconfigError::NotLeader),
        }
    }

    async fn record_name(&self, server: u64, incarnation: u64) -> Result<(), ReconfigError> {
        let command = self.author.own_command(Action::Admit {
            server,
            incarnation,
        });
        let written = self
            .raft
            .client_write(Proposal(command.ok_or(ReconfigError::NotLeader)?));
        written
            .await
            .map(drop)
            .map_err(|_| ReconfigError::NotLeader)
    }

    /// Returns why a learner's capacity does not allow it a vote.
    pub(super) fn objection(&self, server: u64) -> Option<Objection> {
        let (voters, stored) = (self.raft.view().voters(), self.replica.stored_bytes());
        self.capacities.borrow().objection(server, &voters, stored)
    }

    pub(super) fn describe(&self, obstacle: Obstacle) -> String {
        match obstacle {
            Obstacle::Learner(server) => {
                if let Some(Objection::TooSmall(reason)) = self.objection(server) {
                    return reason.to_string();
                }
                let is_heard = self
                    .contact
                    .hears(server, &self.raft.view(), Instant::now());
                if let Some(mismatch) = self.peers.mismatch(server).filter(|_| !is_heard) {
                    return mismatch;
                }
                match self.raft.logs().lag(server) {
                    Some(entries) if is_heard => {
                        format!("server {server} is catching up, {entries} entries behind")
                    }
                    None if is_heard => format!("server {server} is catching up"),
                    _ => format!(
                        "server {server} does not respond to the leader, and gets its vote only after it has caught \
                         up: start it with the server.N lines of all members, check its log, or remove it"
                    ),
                }
            }
            Obstacle::NoQuorum { live, participants } => format!(
                "only {live} of the {participants} participants are running and up to date, and {} must be: start the \
                 others",
                participants / 2 + 1
            ),
        }
    }

    fn note_pending(&self, reason: Option<String>, matched: Option<u64>) {
        let mut pending = self.pending.lock();
        let Some(reason) = reason else {
            *pending = None;
            return;
        };
        let mut reported = pending.as_ref().and_then(|it| it.reported);
        // A learner that stores entries makes progress.
        let unchanged = pending.as_ref().filter(|it| it.matched >= matched);
        let since = unchanged.map_or_else(Instant::now, |it| it.since);
        let is_news = pending.as_ref().is_none_or(|it| it.reason != reason);
        let interval = if is_news {
            REPORT_INTERVAL / 6
        } else {
            REPORT_INTERVAL
        };
        // A learner that needs only a moment is not worth a warning.
        let is_due = reported.map_or(since.elapsed() >= LEAVING_DELAY, |at| {
            at.elapsed() >= interval
        });
        if is_due {
            tracing::warn!("a membership change is waiting: {reason}");
            reported = Some(Instant::now());
        }
        *pending = Some(Pending {
            reason,
            since,
            reported,
            matched,
        });
    }

    /// On the leader: whether the membership cannot change because a listed server has another ensemble's data.
    pub(crate) fn is_blocked_by_other_ensemble(&self) -> bool {
        let pending = self.pending.lock();
        pending
            .as_ref()
            .is_some_and(|it| it.reason.contains(TWO_ENSEMBLES))
    }

    /// On the leader: for how long a membership change has made no progress, and why, if that is too long.
    pub(crate) fn stuck_change(&self) -> Option<(Duration, String)> {
        let pending = self.pending.lock().clone()?;
        let waited = pending.since.elapsed();
        (waited >= STUCK_AFTER).then_some((waited, pending.reason))
    }
}

impl From<ChangeError> for ReconfigError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::NotLeader => Self::NotLeader,
            ChangeError::InProgress => Self::InProgress,
            ChangeError::Unknown => Self::Unknown,
        }
    }
}

fn report(purpose: &Purpose, voters: &BTreeSet<u64>) {
    match purpose {
        Purpose::Evict(server) => tracing::debug!(server, "evicted a replaced data directory"),
        Purpose::Readmit(server) => tracing::info!(
            server,
            "a server with a new data directory rejoins as a learner"
        ),
        Purpose::Prepare(joining) => {
            tracing::info!(?joining, "changing the members: new servers catch up");
        }
        Purpose::Apply => tracing::info!(
            ?voters,
            "changing the members: the new configuration is committed"
        ),
        Purpose::Promote(servers) => {
            tracing::info!(
                ?servers,
                "learners have caught up and were promoted to voters"
            );
        }
        Purpose::Dismiss(servers) => {
            tracing::info!(?servers, "removing the learners of an abandoned change");
        }
        Purpose::Forget(leaving) => {
            tracing::info!(?leaving, "removed servers were dropped from the membership");
        }
        Purpose::Repair => tracing::info!(
            ?voters,
            "corrected the state of an interrupted membership change"
        ),
    }
}
