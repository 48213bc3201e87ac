//! Whether this server may serve clients: it has caught up, and a majority is in contact.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::liveness::Silence;
use super::progress::Progress;
use crate::membership::Cluster;
use crate::raft::Role;
use crate::raft::handle::{Raft, View};
use crate::raft::leadership::Leadership;
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::read_index::{ReadIndex, ReadIndexes};
use crate::raft::timings::{READ_INDEXES_PER_LIMIT, REMOVED_GRACE, RETRY};
use crate::raft::types::{Membership, Stage};
use crate::replica::outbox::OutOfService;
use crate::system::ticks::next_tick;

/// How this server's progress compares with that of its peers. `stalls.rs` decides it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lag {
    None,
    /// It is behind, but receives or applies entries. A request that waits for longer than this is better made elsewhere.
    Slow(Duration),
    /// It makes no progress, although a peer does.
    Stalled,
}

/// The one owner of the question whether this server may serve.
pub struct Readiness {
    pub(crate) progress: Progress,
    /// Everything that was committed before the start has been applied. It never changes back to false.
    settled: watch::Sender<bool>,
    /// Why this server refuses all clients, even those that only read.
    pub(crate) service: watch::Sender<Option<OutOfService>>,
    lag: watch::Sender<Lag>,
    /// The last contact with a quorum before the most recent partition.
    partitioned_after: Mutex<Option<Instant>>,
    pub(super) silence: Silence,

    pub(super) raft: Raft,
    pub(super) contact: Arc<QuorumContact>,
    pub(super) reads: ReadIndexes,
    pub(super) membership: Arc<Cluster>,
}

impl Readiness {
    pub(crate) fn new(
        progress: Progress,
        settled: watch::Sender<bool>,
        reads: &ReadIndexes,
        membership: &Arc<Cluster>,
    ) -> Self {
        Self {
            progress,
            settled,
            service: watch::Sender::new(None),
            lag: watch::Sender::new(Lag::None),
            partitioned_after: Mutex::default(),
            silence: Silence::default(),
            raft: reads.leader.raft.clone(),
            contact: Arc::clone(&reads.leader.contact),
            reads: reads.clone(),
            membership: Arc::clone(membership),
        }
    }

    /// Returns who leads, if a quorum has just confirmed that. Status reports and session expiry have no other source. Requests
    /// that go through the Raft library use its own view, because it rejects what it must.
    pub(crate) fn leadership(&self) -> Leadership {
        self.contact.leadership(&self.raft.view(), Instant::now())
    }

    /// What this server is to the others, by the same judgement.
    pub(crate) fn role(&self) -> Role {
        // A server that has lost its data replays old memberships, in which its previous data directory voted.
        let is_replaying = self.membership.roster.is_joining() && !self.is_settled();
        let now = self.raft.view();
        match now.role(self.contact.leadership(&now, Instant::now())) {
            Role::Follower | Role::Candidate if is_replaying => Role::Observer,
            role => role,
        }
    }

    /// Returns true if `server` is in contact with this leader, or is this server.
    pub(crate) fn hears(&self, server: u64, now: &View) -> bool {
        self.contact.hears(server, now, Instant::now())
    }

    pub(crate) fn out_of_service(&self) -> Option<OutOfService> {
        *self.service.borrow()
    }

    /// A removed server stops serving, and serves again if it is added again.
    /// `removed_at` is when the caller first saw the removal.
    pub(crate) fn update_standing(
        &self,
        removed_at: &mut Option<Instant>,
        membership: &Membership,
    ) {
        let Some(node) = membership.get_node(&self.membership.server) else {
            return;
        };
        if membership.get_joint_config().len() != 1 {
            return;
        }
        if node.stage != Stage::Leaving {
            *removed_at = None;
            self.service.send_if_modified(|service| {
                let was_removed = *service == Some(OutOfService::Removed);
                if was_removed {
                    tracing::info!("this server is a member of the ensemble again");
                    *service = None;
                }
                was_removed
            });
            return;
        }
        let removed = *removed_at.get_or_insert_with(|| {
            tracing::warn!("this server was removed from the ensemble, and stops serving");
            Instant::now()
        });
        if removed.elapsed() >= REMOVED_GRACE {
            self.service.send_if_modified(|service| {
                let is_new = service.is_none();
                service.get_or_insert(OutOfService::Removed);
                is_new
            });
        }
    }

    /// Returns true while this server makes no progress although a peer does.
    pub(crate) fn is_stalled(&self) -> bool {
        *self.lag.borrow() == Lag::Stalled
    }

    /// Returns true while this server is catching up with its peers. It keeps its clients, but admits no others.
    pub(crate) fn is_slow(&self) -> bool {
        matches!(*self.lag.borrow(), Lag::Slow(_))
    }

    pub(super) fn set_lag(&self, lag: Lag) {
        self.lag
            .send_if_modified(|current| std::mem::replace(current, lag) != lag);
    }

    /// Resolves if this server is slow, and a request that begins now has waited too long. Cancel safe.
    pub async fn until_request_is_overdue(&self) {
        let (begun, mut lag) = (Instant::now(), self.lag.subscribe());
        loop {
            let current = *lag.borrow_and_update();
            match current {
                Lag::Slow(limit) if begun.elapsed() >= limit => return,
                Lag::Slow(limit) => sleep_until(begun + limit).await,
                // The sender is ours.
                Lag::None | Lag::Stalled => drop(lag.changed().await),
            }
        }
    }

    /// Makes this server count as having no quorum until it has newer contact than `last_contact`.
    pub(crate) fn set_partitioned(&self, last_contact: Option<Instant>) {
        *self.partitioned_after.lock() = last_contact;
    }

    /// Returns true if a partition was detected after `last_contact`. Any newer contact with a quorum ends it.
    fn is_partitioned(&self, last_contact: Option<Instant>) -> bool {
        last_contact <= *self.partitioned_after.lock()
    }

    /// Returns the time of the last confirmed contact with a quorum.
    pub(crate) fn last_contact(&self) -> Option<Instant> {
        self.reads.count_applied();
        self.contact
            .followed_since(&self.raft.view(), Instant::now());
        self.contact.majority_at()
    }

    /// Whether this server may serve clients: it has caught up with what it served before its
    /// start, it has contact to a majority, it is not stalled, and its configuration names no second ensemble that
    /// could exist.
    pub fn may_serve(&self) -> bool {
        self.is_settled()
            && self.has_quorum()
            && !self.is_stalled()
            && !self.membership.others_could_be_an_ensemble()
            && !self.membership.rollback.is_detected()
    }

    /// Whether this server has been without a majority for too long, and not just because it has
    /// only started.
    pub(crate) fn is_cut_off(&self) -> bool {
        let up_ms = u128::from(self.reads.leader.clock.monotonic_ms());
        up_ms >= self.contact.isolation_limit.as_millis() && !self.has_quorum()
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.reads.count_applied();
        self.contact.is_kept(&self.raft.view(), Instant::now())
            && !self.is_partitioned(self.contact.majority_at())
    }

    /// Returns the time since the last confirmed contact with a quorum, or `None` before the first.
    pub(crate) fn quorum_contact_age(&self) -> Option<Duration> {
        self.reads.count_applied();
        let now = Instant::now();
        self.contact.followed_since(&self.raft.view(), now);
        Some(now.saturating_duration_since(self.contact.majority_at()?))
    }

    /// Whether this server has applied everything that was committed before its start.
    pub fn is_settled(&self) -> bool {
        *self.settled.borrow()
    }

    /// Resolves when this server has applied everything that was committed before it started, so
    /// that it serves nothing older than it did before. Cancel safe.
    pub(crate) async fn settled(&self) {
        let mut settled = self.settled.subscribe();
        // The sender is ours.
        settled.wait_for(|settled| *settled).await.ok();
    }

    /// Resolves when clients can be served, as far as the start decides that: see
    /// [`Self::may_serve`]. Cancel safe.
    pub(crate) async fn ready(&self) {
        let mut changes = self.raft.changes();
        self.settled().await;
        while self.membership.others_could_be_an_ensemble() {
            if !changes.next().await {
                return;
            }
        }
    }

    /// While this server lags, each read index still counts as contact once it is applied. Runs until it is dropped.
    async fn keep_requesting(&self) {
        loop {
            sleep(self.progress.interval).await;
            self.reads.request(Vec::new()).await;
        }
    }

    /// Requests a read index again and again, and applies the log up to it.
    ///
    /// The first one settles the server: it has to apply that much before it serves. Its own log is
    /// not enough, as it may have applied and shown entries that were not on its own disk yet.
    /// Later ones keep what is served no older than the limit. The leader's heartbeats are not
    /// enough: a leader that has lost its majority goes on sending them.
    pub(crate) async fn confirm_quorum(self: Arc<Self>) {
        let interval = self.progress.interval;
        loop {
            let due = next_tick(interval);
            // A leader needs no probe while a quorum confirms it. The Raft library's view is not enough: a leader that its
            // successor cannot connect to never learns that it was replaced.
            let leads = self.is_settled() && matches!(self.leadership(), Leadership::Mine { .. });
            let confirmed = match leads {
                true => None,
                false => {
                    self.progress.on_request();
                    self.reads.request(Vec::new()).await
                }
            };
            let is_heard = match confirmed {
                Some(ReadIndex { index, .. }) => {
                    let wait = self.raft.wait(None);
                    let applied = wait.applied_index_at_least(Some(index), "hear");
                    tokio::select! {
                        biased;
                        applied = applied => applied.is_ok(),
                        () = self.keep_requesting() => false,
                    }
                }
                None => false,
            };
            if is_heard || leads {
                self.progress.on_finished();
            }
            if is_heard {
                self.reads.count_applied();
                self.settled
                    .send_if_modified(|settled| !std::mem::replace(settled, true));
            }
            let pause = match is_heard || leads {
                // Contact counts from the start of the request, and applying the log may have taken
                // long.
                true => due - Instant::now(),
                // There is no hurry any more, and a server that was removed never succeeds.
                false if self.is_settled() => interval / READ_INDEXES_PER_LIMIT,
                false => RETRY,
            };
            // A server that has just been reconnected need not wait for its next turn.
            tokio::select! {
                () = sleep(pause) => {}
                () = self.raft.new_leader() => {}
            }
        }
    }
}
