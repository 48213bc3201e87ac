//! A running server's part in its ensemble: composes the Raft adapter (`raft/`) with cluster membership (`membership/`).
//!
//! `Consensus::propose_with` queues a write for the log, in order. The replica responds once the entry is applied on the server
//! that the client is connected to. A standalone server is an ensemble of one and runs the same code.

mod backstop;
mod clock_check;
pub(crate) mod copies;
pub mod digest_check;
mod embedding;
mod ensemble_view;
mod explain;
mod extended_writes;
pub mod hand_over;
mod health;
mod kv;
mod leader_gone;
mod member_states;
pub mod membership;
pub(crate) mod messages;
pub(crate) mod progress;
pub mod reports;
mod role;
mod service;
mod serving;
mod start;
#[cfg(test)]
mod tests;
pub(crate) mod timers;
pub mod vitals;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_protocol::{SessionId, Zxid};
use quorate_state::internal::{Action, Command};
use tokio::sync::{Semaphore, watch};

use self::backstop::Backstop;
use self::health::Silence;
use self::membership::Members;
use self::membership::client_reconfig::PendingReconfig;
use self::membership::plan::ReconfigRequest;
pub use self::start::Parts;
use crate::membership::Cluster;
use crate::membership::formation::FormationError;
pub use crate::membership::{formation, peer_admission, server_lines};
use crate::metrics::Metrics;
use crate::metrics::recent::Recent;
use crate::peers::{PeerRequest, PeerResponse, Peers};
use crate::raft::background::Tasks;
use crate::raft::election_pause::ElectionPause;
use crate::raft::forwarding::OnRejection;
use crate::raft::handle::Raft;
use crate::raft::proposals::Proposals;
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::read_index::{ReadIndex, ReadIndexWaiter, ReadIndexes};
use crate::raft::replication::Forwarders;
use crate::raft::{Author, translate};
pub use crate::raft::{
    Role, ServerRun, Stopped, applier, compaction, forwarding, leadership, log_store, network,
    proposals, read_index, runtime, snapshot_io, types, zxids,
};
use crate::replica::Replica;
use crate::replica::session_tracker::SessionTracker;
use crate::storage::StorageError;
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotStore;
use crate::system::clock::Clock;
use crate::traffic::fairness::Ticket;

/// Consensus could not be started, or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("cannot start the Raft engine: {0}")]
    Library(String),
    #[error(transparent)]
    Formation(#[from] FormationError),
}

/// A running server's part in its ensemble.
pub struct Consensus {
    raft: Raft,
    contact: Arc<QuorumContact>,
    members: Arc<Members>,
    peers: Peers,
    pub(crate) replica: Arc<Replica>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    author: Author,
    proposals: Arc<Proposals>,
    forwarders: Forwarders,
    reads: ReadIndexes,
    snapshots: SnapshotStore,
    /// One snapshot is received at a time.
    snapshot_room: Arc<Semaphore>,
    knowing: extended_writes::Knowing,
    message_handler: std::sync::OnceLock<messages::Handler>,
    /// These three for reports.
    log: Arc<Log>,
    sessions: Arc<SessionTracker>,
    recent: Recent,
    compaction_failed: watch::Receiver<Option<String>>,
    ensemble_id: u64,
    pub(crate) cluster: Arc<Cluster>,
    backstop: Backstop,
    election_pause: Arc<ElectionPause>,
    silence: Silence,
    pub(crate) progress: Arc<progress::Progress>,
    /// Everything that was committed before the start has been applied.
    settled: watch::Sender<bool>,
    tasks: Tasks,
}

impl Consensus {
    pub fn run(&self) -> ServerRun {
        self.author.run
    }

    /// Builds a command of one of this server's connections, with the current time.
    pub(crate) fn new_command(&self, connection: u64, sequence: u64, action: Action) -> Command {
        self.author.command(connection, sequence, action)
    }

    /// Queues an encoded, admitted command for the log, and keeps the ticket until the command is applied or given up. A command
    /// with a `caller` is not sent, or sent again, once that is dropped.
    pub(crate) fn propose_with(
        &self,
        caller: Option<std::sync::Weak<()>>,
        connection: u64,
        sequence: u64,
        command: Bytes,
        ticket: Option<Ticket>,
    ) {
        self.metrics.proposals.fetch_add(1, Relaxed);
        self.proposals
            .push_for(caller, connection, sequence, command, ticket);
    }

    /// Proposes a decision that this server made as the leader of `term`. It gets into the log in
    /// that term or never, and `on_rejection` is told if never.
    ///
    /// # Errors
    ///
    /// [`Stopped`].
    pub(crate) async fn propose_as_leader(
        &self,
        term: u64,
        action: Action,
        on_rejection: Option<Arc<dyn OnRejection>>,
    ) -> Result<(), Stopped> {
        let command = self.author.own_command(action).ok_or(Stopped)?;
        self.metrics.proposals.fetch_add(1, Relaxed);
        forwarding::write(&self.raft, term, command, on_rejection).await
    }

    /// Has the waiter answered once a majority has confirmed a read index that is requested from
    /// now on.
    pub fn request_read_index(&self, waiter: ReadIndexWaiter) {
        self.reads.queue.push(waiter);
    }

    /// The zxid of all that was committed by now; `None` if no majority has confirmed it.
    pub(crate) async fn read_index(&self) -> Option<Zxid> {
        let ReadIndex { index, .. } = self.reads.request(Vec::new()).await?;
        Some(self.reads.leader.zxids.zxid(index))
    }

    /// Returns a zxid that covers everything committed before the call, however long that takes. Cancel safe.
    pub(crate) async fn next_read_index(&self) -> Zxid {
        let shared = self.reads.queue.next_index();
        let index = *shared.wait().await;
        self.reads.leader.zxids.zxid(index)
    }

    /// The same on all its servers.
    pub fn ensemble_id(&self) -> u64 {
        self.ensemble_id
    }

    /// The newest term that this server knows.
    pub fn term(&self) -> u64 {
        translate::ballot(&self.raft.view().vote).term
    }

    /// Has the leader change the members, and then answers the client.
    pub fn reconfig(&self, reconfig: PendingReconfig) {
        let cluster = Arc::clone(&self.cluster);
        self.tasks
            .spawn(async move { reconfig.run(&cluster).await });
    }

    /// The members of the ensemble.
    pub fn members(&self) -> &Arc<Members> {
        &self.members
    }

    /// Serves a request of another server.
    async fn answer(&self, request: PeerRequest) -> PeerResponse {
        match request {
            PeerRequest::ReadIndex { touched } => self.serve_read_index(touched).await,
            PeerRequest::Digests => {
                self.replica.pause().over().await;
                let digests = self.replica.digests().into_iter();
                let at = digests.map(|(zxid, digest)| (zxid.0, digest)).collect();
                PeerResponse::Digests { at }
            }
            PeerRequest::MajorityDigest { zxid, digest } => {
                self.members.on_contradiction(Zxid(zxid), digest);
                PeerResponse::Done
            }
            PeerRequest::Reconfig(asked) => {
                let (request, requester, timeout) = ReconfigRequest::from_wire(asked);
                self.members.serve_change(request, requester, timeout).await
            }
            PeerRequest::HandOver { to } => self.serve_hand_over(to).await,
            PeerRequest::Members => self.tell_member_states(),
            PeerRequest::KnowsKv => PeerResponse::Done,
            PeerRequest::KnowExtendedWrites => self.knowing.tell(),
            PeerRequest::Report { sessions, path } => {
                self.replica.pause().over().await;
                PeerResponse::Report(self.report(&sessions, path.as_deref()).into())
            }
        }
    }

    /// Notes the sessions that were active on another server, and confirms that this server leads.
    async fn serve_read_index(&self, touched: Vec<i64>) -> PeerResponse {
        if !self.raft.leads() {
            return PeerResponse::NotLeader;
        }
        let touched: Vec<SessionId> = touched.into_iter().filter_map(SessionId::new).collect();
        // Before the confirmation, which has to cover these.
        let now_ms = self.clock.monotonic_ms();
        self.reads.leader.sessions.touch(&touched, now_ms);
        match self.reads.leader.confirm(&touched).await {
            Some(ReadIndex { index, expiring }) => PeerResponse::Confirmed {
                index,
                expiring: expiring.into_iter().map(SessionId::get).collect(),
            },
            None => PeerResponse::NotLeader,
        }
    }

    /// The incarnation of `server`'s data that the ensemble has agreed on.
    fn known_incarnation(&self, server: u64) -> Option<u64> {
        self.replica.handshake_facts().incarnation_of(server)
    }

    /// Resolves when another ensemble replaces this server's, so that the server has to restart. Cancel safe.
    pub async fn superseded(&self) {
        self.cluster.rivals.superseded().await;
    }

    /// Returns true if the log has free disk space. Otherwise writes are rejected and reads continue.
    pub fn has_space(&self) -> bool {
        self.members.has_space()
    }

    /// Resolves when consensus has stopped on an error: its storage failed, an entry could not be applied, or a leader
    /// has contradicted committed entries. Cancel safe.
    pub async fn failed(&self) -> String {
        // All metrics change with every batch; these change only with a role, or end with the library.
        let mut changes = self.raft.changes();
        let mut compaction_failed = self.compaction_failed.clone();
        loop {
            if let Some(failure) = self.raft.failure() {
                return failure;
            }
            tokio::select! {
                goes_on = changes.next() => if !goes_on {
                    let failure = self.raft.failure();
                    return failure.unwrap_or_else(|| "the Raft engine has stopped".to_owned());
                },
                violation = self.backstop.tripped() => return violation,
                Ok(error) = compaction_failed.wait_for(Option::is_some) => {
                    return error.clone().unwrap_or_default();
                }
            }
        }
    }

    /// Stops proposing and applying. The log keeps what it has.
    pub async fn shutdown(&self) {
        self.replica.stop_waiting_for_memory();
        self.tasks.end().await;
        if self.raft.shutdown().await.is_err() {
            tracing::warn!("the Raft engine did not shut down cleanly");
        }
    }
}

impl fmt::Debug for Consensus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = formatter.debug_struct("Consensus");
        debug
            .field("server", &self.author.server)
            .finish_non_exhaustive()
    }
}
