//! This server as a member: whether it serves, whether it stands for election, and the transfer of its leadership.
//!
//! Who the members are, and how they change, is decided in `crate::membership`. Its public modules are re-exported here.

mod maintenance;
mod status;
mod transfer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use tokio::sync::watch;
use tokio::time::Instant;

use self::change::Requester;
use self::plan::{ReconfigError, ReconfigRequest};
pub use self::status::Followers;
use super::Parts;
use super::digest_check::Dissent;
use super::vitals::Board;
use crate::membership::Cluster;
use crate::membership::formation;
pub use crate::membership::{MemberRules, change, client_reconfig, plan};
use crate::metrics::Metrics;
use crate::peers::{PeerResponse, Peers};
use crate::raft::applier;
use crate::raft::background::Tasks;
use crate::raft::handle::{Raft, View};
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::zxids::Zxids;
use crate::replica::Replica;
use crate::replica::outbox::OutOfService;
use crate::storage::log::Log;
use crate::system::clock::Clock;

/// Why a server does not stand for election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Abstention {
    SlowDisk,
    FullDisk,
    /// It has stepped down because its entries did not reach its followers.
    Undelivered,
    OutOfMemory,
    Differs,
    /// Its clients and its leadership go to others.
    Draining,
    /// It is looking for a successor, and must not win its leadership back meanwhile.
    Transferring,
}

/// Whether a server stands for election.
#[derive(Debug, Default)]
struct Candidacy {
    /// The server does not know its ensemble's decisions yet, so it never stands.
    is_joining: bool,
    against: BTreeSet<Abstention>,
    /// There is no leader, and apparently nobody else can win.
    is_needed: bool,
    abstains: bool,
}

/// This server's view of the members, and its part in changing them.
pub struct Members {
    pub(super) raft: Raft,
    pub(super) server: u64,
    pub(super) cluster: Arc<Cluster>,
    pub(super) peers: Peers,
    /// Separate connections for testing links with large packets.
    pub(super) echo_peers: Peers,
    pub(super) replica: Arc<Replica>,
    pub(super) zxids: Arc<Zxids>,
    pub(super) log: Arc<Log>,
    pub(super) vitals: Board,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) metrics: Arc<Metrics>,
    transferring: tokio::sync::Mutex<()>,
    candidacy: Mutex<Candidacy>,
    pub(super) contact: Arc<QuorumContact>,
    pub(super) dissent: Mutex<Option<Dissent>>,
    /// When this server became the leader, in milliseconds of the monotonic clock; 0 while it does
    /// not lead.
    leads_since_ms: AtomicU64,
    pub(super) service: watch::Sender<Option<OutOfService>>,
}

impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Members").finish_non_exhaustive()
    }
}

impl Members {
    /// Runs what the members need all the time as tasks.
    pub(super) fn start(
        raft: &Raft,
        contact: &Arc<QuorumContact>,
        cluster: &Arc<Cluster>,
        applied: &applier::Shared,
        parts: &Parts,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let members = Arc::new(Self {
            raft: raft.clone(),
            server: parts.server,
            cluster: Arc::clone(cluster),
            peers: parts.peers.clone(),
            echo_peers: parts.peers.with_own_connections(),
            replica: Arc::clone(&parts.replica),
            zxids: Arc::clone(&applied.zxids),
            log: Arc::clone(parts.log.log()),
            vitals: Board::new(parts.placement.clone()),
            clock: Arc::clone(&parts.clock),
            metrics: Arc::clone(&parts.metrics),
            transferring: tokio::sync::Mutex::new(()),
            candidacy: Mutex::default(),
            contact: Arc::clone(contact),
            dissent: Mutex::new(None),
            leads_since_ms: AtomicU64::new(0),
            service: watch::Sender::new(None),
        });
        members.set_joining(matches!(parts.plan, formation::Plan::Join { .. }));
        tasks.spawn(Arc::clone(&members).maintain());
        tasks.spawn(Arc::clone(&members).note_leaders());
        tasks.spawn(Arc::clone(&members).prefer_leaders());
        tasks.spawn(Arc::clone(&members).compare_clocks());
        let pause = parts.replica.pause();
        tasks.spawn(pause.outside(Arc::clone(&members).compare_digests()));
        members
    }

    /// Makes the leader change the members, wherever it is. Returns the zxid of the new configuration.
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
        self.cluster
            .request_change(request, requester, patience)
            .await
    }

    /// Serves a peer's [`Reconfig`](crate::peers::PeerRequest::Reconfig) request.
    pub async fn serve_change(
        self: &Arc<Self>,
        request: ReconfigRequest,
        requester: Requester,
        patience: Duration,
    ) -> PeerResponse {
        self.cluster
            .serve_change(request, requester, patience)
            .await
    }

    /// Returns true if the servers in the `server.N` lines could form an ensemble without any current member. This server
    /// then serves no client until they are members, as one connect string could lead to two ensembles.
    pub fn others_could_be_an_ensemble(&self) -> bool {
        self.cluster.others_could_be_an_ensemble()
    }

    /// Whether the log has room.
    pub(super) fn has_space(&self) -> bool {
        self.log.has_space()
    }

    /// Whether `server` is in contact with this leader, or is this one.
    pub(super) fn hears(&self, server: u64, now: &View) -> bool {
        self.contact.hears(server, now, Instant::now())
    }

    /// Why this server does not serve clients, if it does not.
    pub fn out_of_service(&self) -> Option<OutOfService> {
        *self.service.borrow()
    }

    /// Notifies of changes of [`Members::out_of_service`].
    pub fn service(&self) -> watch::Receiver<Option<OutOfService>> {
        self.service.subscribe()
    }

    /// Whether others are to lead, unless nobody else can.
    pub fn set_draining(&self, is_draining: bool) {
        self.abstain(Abstention::Draining, is_draining);
    }

    /// How long the disk has been busy with one write to the log.
    pub fn writing_for(&self) -> Option<Duration> {
        self.log.stats().writing_for
    }

    /// The voters, if that is certain: the newest membership in the log is committed, and no change
    /// is under way.
    pub fn voters(&self) -> Option<BTreeSet<u64>> {
        let now = self.raft.view();
        now.is_in_force().then(|| now.voters())
    }

    /// Damages this server's state.
    #[cfg(test)]
    pub(crate) fn corrupt(&self) {
        self.replica.corrupt();
    }

    /// What [`Self::set_draining`] was last told.
    pub(in crate::consensus) fn is_draining(&self) -> bool {
        self.candidacy
            .lock()
            .against
            .contains(&Abstention::Draining)
    }

    /// Adds or removes a reason not to stand for election.
    pub(super) fn abstain(&self, reason: Abstention, abstains: bool) {
        let mut candidacy = self.candidacy.lock();
        if abstains {
            candidacy.against.insert(reason);
        } else {
            candidacy.against.remove(&reason);
        }
        self.stand(&mut candidacy);
    }

    /// Sets whether this server is still joining its ensemble. Until it has joined, its data may be
    /// old and have this server as the only voter.
    pub(crate) fn set_joining(&self, is_joining: bool) {
        let mut candidacy = self.candidacy.lock();
        candidacy.is_joining = is_joining;
        self.stand(&mut candidacy);
    }

    /// If `is_needed`, this server stands for election even if there are reasons against it.
    fn abstain_unless(&self, is_needed: bool) {
        let mut candidacy = self.candidacy.lock();
        candidacy.is_needed = is_needed;
        self.stand(&mut candidacy);
    }

    /// Whether this server stands for election.
    pub(super) fn stands(&self) -> bool {
        !self.candidacy.lock().abstains
    }

    fn stand(&self, candidacy: &mut Candidacy) {
        let abstains =
            candidacy.is_joining || (!candidacy.against.is_empty() && !candidacy.is_needed);
        if candidacy.abstains != abstains {
            candidacy.abstains = abstains;
            self.raft.runtime_config().elect(!abstains);
        }
    }
}
