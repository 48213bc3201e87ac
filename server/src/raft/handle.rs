//! The handle to the Raft library. This is the only module that reads the library's metrics.
//!
//! Leadership here is the library's own unconfirmed view: a partitioned leader considers itself the
//! leader until it learns of another, and a partitioned follower keeps its last leader. Operations
//! that go through the library may rely on that view, because the library rejects them when
//! necessary. All other code uses [`super::quorum_contact`].

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use openraft::alias::{InstantOf, WatchReceiverOf};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::TransferLeaderRequest;
use openraft::{Instant as _, RaftMetrics, ServerState};
use tokio::sync::watch;

use super::Role;
use super::applier::Applier;
use super::leadership::Leadership;
use super::types::{LogId, Membership, StoredMembership, TypeConfig, Vote};
use crate::system::tasks;

/// A server that lags by at most this many entries counts as caught up, since it can replicate them
/// quickly.
const LAG_MAX: u64 = 4096;

/// A handle to the Raft library. Clones share one instance.
#[derive(Clone)]
pub(crate) struct Raft {
    library: openraft::Raft<TypeConfig, Applier>,
    view_changes: watch::Receiver<()>,
}

impl Deref for Raft {
    type Target = openraft::Raft<TypeConfig, Applier>;

    fn deref(&self) -> &Self::Target {
        &self.library
    }
}

/// The Raft library's view of the ensemble at one instant.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) server: u64,
    pub(crate) state: ServerState,
    pub(crate) leadership: Leadership,
    pub(crate) vote: Vote,
    /// The newest membership in the log, and the entry that set it.
    pub(crate) membership: Arc<StoredMembership>,
    /// The entry that set the newest committed membership.
    pub(crate) committed: Option<LogId>,
    /// The membership that `committed` set.
    pub(crate) committed_membership: Arc<StoredMembership>,
}

impl View {
    pub(crate) fn leads(&self) -> bool {
        matches!(self.leadership, Leadership::Mine { .. })
    }

    /// Returns this server's role, given the leadership that a quorum has `confirmed`.
    pub(crate) fn role(&self, confirmed: Leadership) -> Role {
        match (self.state, confirmed) {
            (ServerState::Shutdown, _) => Role::Stopped,
            (ServerState::Learner, _) => Role::Observer,
            (_, Leadership::Mine { .. }) => Role::Leader,
            _ if self.is_being_promoted(self.server) => Role::Observer,
            (_, Leadership::Other { .. }) => Role::Follower,
            (_, Leadership::Unknown) => Role::Candidate,
        }
    }

    /// Returns the latest term known to this server.
    pub(crate) fn term(&self) -> u64 {
        self.vote.leader_id.term
    }

    pub(crate) fn members(&self) -> &Membership {
        self.membership.membership()
    }

    /// Returns the ID of the entry that set the newest membership.
    pub(crate) fn set_at(&self) -> Option<LogId> {
        *self.membership.log_id()
    }

    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.members().voter_ids().collect()
    }

    pub(crate) fn other_voters(&self) -> BTreeSet<u64> {
        let voters = self.members().voter_ids();
        voters.filter(|server| *server != self.server).collect()
    }

    /// Returns true if `servers` could elect a leader.
    pub(crate) fn is_quorum(&self, servers: &BTreeSet<u64>) -> bool {
        let is_majority =
            |voters: &BTreeSet<u64>| 2 * voters.intersection(servers).count() > voters.len();
        !servers.is_empty() && self.voter_sets().iter().all(is_majority)
    }

    /// Returns true if `server` is in every voter set. During its promotion this is false, because
    /// a majority of the old voters is still required.
    pub(crate) fn has_vote(&self, server: u64) -> bool {
        let sets = self.voter_sets();
        !sets.is_empty() && sets.iter().all(|voters| voters.contains(&server))
    }

    /// Returns true if `server` is only among the new voters of a joint configuration. It cannot yet replace a voter that
    /// fails, so it is still reported as a learner.
    pub(crate) fn is_being_promoted(&self, server: u64) -> bool {
        matches!(self.voter_sets(), [old, new] if new.contains(&server) && !old.contains(&server))
    }

    /// Returns the voter sets: one normally, or the old and the new set during a membership change.
    /// A quorum needs a majority of each.
    pub(crate) fn voter_sets(&self) -> &[BTreeSet<u64>] {
        self.members().get_joint_config()
    }

    /// Returns all members except this server.
    pub(crate) fn others(&self) -> BTreeSet<u64> {
        let servers = self.members().nodes().map(|(server, _)| *server);
        servers.filter(|server| *server != self.server).collect()
    }

    /// Returns true if no other server votes in the committed membership or in the newest one. Learners may be changing.
    pub(crate) fn is_sole_voter(&self) -> bool {
        [&self.committed_membership, &self.membership]
            .iter()
            .all(|it| it.membership().voter_ids().eq([self.server]))
    }

    /// Returns true if the newest membership is committed and is not a joint configuration.
    pub(crate) fn is_in_force(&self) -> bool {
        self.set_at() == self.committed && self.members().get_joint_config().len() == 1
    }
}

/// A subscription to changes of role, leader and membership.
pub(crate) struct Changes(watch::Receiver<()>);

impl Changes {
    /// Waits for a change since the last call. Returns false if the library has stopped. Cancel
    /// safe.
    pub(crate) async fn next(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

/// A subscription to changes of any of the library's metrics.
pub(crate) struct Steps(WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>);

impl Steps {
    /// Waits for a change since the last call. Returns false if the library has stopped. Cancel
    /// safe.
    pub(crate) async fn next(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

impl Raft {
    /// Spawns a task that filters the library's notifications, and ends with the library. A follower gets one for every
    /// message from its leader, which would otherwise wake all subscribers of [`Raft::changes`].
    pub(super) fn new(library: openraft::Raft<TypeConfig, Applier>) -> Self {
        let (changed, view_changes) = watch::channel(());
        let mut metrics = library.server_metrics();
        tasks::spawn(async move {
            let mut known = None;
            loop {
                let now = Some(RaftServerMetrics {
                    last_leader_contact: None,
                    ..metrics.borrow_watched().clone()
                });
                if now != known {
                    known = now;
                    changed.send_replace(());
                }
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        });
        Self {
            library,
            view_changes,
        }
    }

    pub(crate) fn view(&self) -> View {
        let metrics = self.server_metrics();
        let now = metrics.borrow_watched();
        View {
            server: now.id,
            state: now.state,
            leadership: leadership_of(&now),
            vote: now.vote,
            membership: Arc::clone(&now.membership_config),
            committed: *now.committed_membership_config.log_id(),
            committed_membership: Arc::clone(&now.committed_membership_config),
        }
    }

    /// Subscribes to changes of [`Raft::view`].
    pub(crate) fn changes(&self) -> Changes {
        Changes(self.view_changes.clone())
    }

    pub(crate) fn leadership(&self) -> Leadership {
        leadership_of(&self.server_metrics().borrow_watched())
    }

    /// The index of the last entry that this server has applied.
    pub(crate) fn applied_index(&self) -> Option<u64> {
        Some(self.metrics().borrow_watched().last_applied?.index)
    }

    pub(crate) fn leads(&self) -> bool {
        matches!(self.leadership(), Leadership::Mine { .. })
    }

    /// Waits for a leader or term other than `known`. Returns `None` when the library has ended. Cancel safe.
    pub(crate) async fn leadership_after(&self, known: Leadership) -> Option<Leadership> {
        // Subscribe before the first check, so that no change is missed.
        let mut changes = self.changes();
        loop {
            let now = self.leadership();
            if now != known {
                return Some(now);
            }
            if !changes.next().await {
                return None;
            }
        }
    }

    /// Resolves when a leader other than the current one is known. Cancel safe.
    pub(crate) async fn new_leader(&self) {
        let leader = || self.server_metrics().borrow_watched().current_leader;
        let mut changes = self.changes();
        let known = leader();
        while changes.next().await {
            let now = leader();
            if now.is_some() && now != known {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    pub(crate) fn logs(&self) -> Logs {
        self.metrics().borrow_watched().clone().into()
    }

    /// Subscribes to changes of [`Raft::logs`], which occur with every batch of entries.
    pub(crate) fn steps(&self) -> Steps {
        Steps(self.metrics())
    }

    /// Returns the send time of this leader's latest heartbeat or entry that a majority has
    /// acknowledged.
    pub(crate) fn acknowledged_at(&self) -> Option<InstantOf<TypeConfig>> {
        let metrics = self.metrics();
        let now = metrics.borrow_watched();
        now.last_quorum_acked.map(|at| *at)
    }

    /// Waits up to `limit` for the lease of this leader, without which the library rejects writes. Cancel safe.
    pub(crate) async fn until_writable(&self, limit: Duration) {
        let lease = Duration::from_millis(self.config().election_timeout_max);
        let is_waiting = || {
            let now = self.view();
            let has_lease = self
                .acknowledged_at()
                .is_some_and(|at| at.elapsed() < lease);
            now.leads() && now.voters().len() > 1 && !has_lease
        };
        let mut steps = self.steps();
        let waited = async { while is_waiting() && steps.next().await {} };
        tokio::time::timeout(limit, waited).await.ok();
    }

    /// Resolves when this server has applied an entry of `term` or of a later one. Cancel safe.
    pub(crate) async fn applied_term(&self, term: u64) {
        let applied = || self.metrics().borrow_watched().last_applied;
        let mut steps = self.steps();
        while applied().is_none_or(|last| last.leader_id.term < term) {
            if !steps.next().await {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Ends the lease of `leader`, elected by `vote`, on this server. Returns false if the library has stopped.
    ///
    /// A transfer to another server has no other effect. If the leader is alive after all, this server requests votes after a
    /// shorter silence until the next election. Its peers still have their leases, and refuse.
    pub(crate) async fn end_lease(&self, vote: Vote, leader: u64) -> bool {
        let request = TransferLeaderRequest::new(vote, leader, None);
        self.handle_transfer_leader(request).await.is_ok()
    }

    /// Returns the fatal error that stopped the library, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        let metrics = self.metrics();
        let now = metrics.borrow_watched();
        now.running_state.as_ref().err().map(ToString::to_string)
    }
}

fn leadership_of(now: &RaftServerMetrics<TypeConfig>) -> Leadership {
    let term = now.vote.leader_id.term;
    match (now.state, now.current_leader) {
        (ServerState::Leader, _) => Leadership::Mine { term },
        (_, Some(leader)) if leader != now.id => Leadership::Other { leader, term },
        _ => Leadership::Unknown,
    }
}

/// Log positions at one instant: this server's and, on the leader, those of its peers.
pub(crate) struct Logs(RaftMetrics<TypeConfig>);

impl From<RaftMetrics<TypeConfig>> for Logs {
    fn from(metrics: RaftMetrics<TypeConfig>) -> Self {
        Self(metrics)
    }
}

impl Logs {
    pub(crate) fn leads(&self) -> bool {
        self.0.state == ServerState::Leader
    }

    /// Returns true if this server leads and has applied its entire log, including an entry of its
    /// own term. That entry follows all entries of earlier terms.
    pub(crate) fn leads_and_has_applied_all(&self) -> bool {
        let applied = self.0.last_applied;
        self.leads()
            && applied.map(|id| id.leader_id.term) == Some(self.0.current_term)
            && applied.map(|id| id.index) == self.0.last_log_index
    }

    /// The last entry in this server's log.
    pub(crate) fn last(&self) -> Option<u64> {
        self.0.last_log_index
    }

    /// The last entry that a quorum is known to have stored.
    pub(crate) fn committed(&self) -> Option<u64> {
        self.0.cluster_committed.map(|id| id.index)
    }

    /// The index of the last entry in a snapshot.
    pub(crate) fn snapshot(&self) -> Option<u64> {
        self.0.snapshot.map(|id| id.index)
    }

    /// Returns true if this server's current vote is for an elected leader.
    pub(crate) fn knows_a_vote(&self) -> bool {
        self.0.vote.committed
    }

    /// The last entry that another server has acknowledged to this leader.
    pub(crate) fn acknowledged(&self, server: u64) -> Option<u64> {
        let acknowledged = self.0.replication.as_ref()?.get(&server)?.as_ref()?;
        Some(acknowledged.index)
    }

    /// The last entry known to be on a server's disk. `None` if the server was never reached.
    pub(crate) fn matched(&self, server: u64) -> Option<u64> {
        match server == self.0.id {
            true => self.0.last_log_index,
            false => self.acknowledged(server),
        }
    }

    /// Returns the number of entries by which `server` is behind.
    pub(crate) fn lag(&self, server: u64) -> Option<u64> {
        let last = self.0.last_log_index.unwrap_or(0);
        self.matched(server)
            .map(|matched| last.saturating_sub(matched))
    }

    /// Returns true if `server` lags by at most `LAG_MAX` entries.
    pub(crate) fn caught_up(&self, server: u64) -> bool {
        self.lag(server).is_some_and(|entries| entries <= LAG_MAX)
    }
}
