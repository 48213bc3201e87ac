//! Raft replication and cluster membership. [`Consensus`] is a running server's part in its ensemble.
//!
//! It queues writes for the log, in order, and requests read indexes. The replica responds once an entry is applied on the server
//! that the client is connected to. A standalone server is an ensemble of one and runs the same code.

mod embedding;
mod ensemble_view;
mod leader_check;
mod service;
mod start;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_protocol::Zxid;
use quorate_state::{Action, Command};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use self::leader_check::LeaderCheck;
pub use self::start::Parts;
use crate::health::{Health, Readiness};
use crate::leadership::LeadershipManager;
use crate::membership::Cluster;
use crate::membership::bootstrap::contact::formation::FormationError;
use crate::membership::client_reconfig::PendingReconfig;
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::raft::background::Tasks;
use crate::raft::commits::Forwarders;
use crate::raft::election_pause::ElectionPause;
use crate::raft::forwarding::OnRejection;
use crate::raft::handle::Raft;
use crate::raft::leadership::Leadership;
use crate::raft::proposals::{Held, Proposals};
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::read_index::{ReadIndexWaiter, ReadIndexes};
use crate::raft::replication::NewestTerm;
use crate::raft::types::Proposal;
use crate::raft::{Author, Role, ServerRun, Stopped, forwarding};
use crate::replica::Replica;
use crate::storage::StorageError;
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotStore;
use crate::system::clock::Clock;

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
///
/// It owns proposals, read indexes, the role and shutdown.
pub struct Consensus {
    pub(crate) raft: Raft,
    contact: Arc<QuorumContact>,
    pub(crate) peers: Peers,
    pub(crate) replica: Arc<Replica>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    author: Author,
    proposals: Arc<Proposals>,
    forwarders: Forwarders,
    newest_term: NewestTerm,
    reads: ReadIndexes,
    log: Arc<Log>,
    pub(crate) snapshots: SnapshotStore,
    /// One snapshot is received at a time.
    snapshot_room: Arc<Semaphore>,
    compaction_failed: watch::Receiver<Option<String>>,
    leader_check: LeaderCheck,
    election_pause: Arc<ElectionPause>,
    tasks: Tasks,

    // The parts that start with it. The server's own code reaches them through `Node`.
    pub(crate) membership: Arc<Cluster>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) health: Arc<Health>,
    pub(crate) leadership: Arc<LeadershipManager>,
}

impl Consensus {
    pub fn run(&self) -> ServerRun {
        self.author.run
    }

    /// Builds a command of one of this server's connections, with the current time.
    pub(crate) fn new_command(&self, connection: u64, sequence: u64, action: Action) -> Command {
        self.author.command(connection, sequence, action)
    }

    /// Queues an encoded, admitted command for the log, and keeps `held` until the command is applied or given up. A command
    /// with a `caller` is not sent, or sent again, once that is dropped.
    pub(crate) fn propose_with(
        &self,
        caller: Option<std::sync::Weak<()>>,
        connection: u64,
        sequence: u64,
        command: Bytes,
        held: Held,
    ) {
        self.metrics.proposals.fetch_add(1, Relaxed);
        self.proposals
            .push_for(caller, connection, sequence, command, held);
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
        let command = forwarding::screened(&*self.health, command).await;
        forwarding::write(&self.raft, term, command, on_rejection).await
    }

    /// Proposes a command of this server's own, and waits until it is applied. Returns false if this server does not lead.
    pub(crate) async fn apply_as_leader(&self, action: Action) -> bool {
        let Some(command) = self.author.own_command(action) else {
            return false;
        };
        self.metrics.proposals.fetch_add(1, Relaxed);
        let command = forwarding::screened(&*self.health, command).await;
        self.raft.client_write(Proposal(command)).await.is_ok()
    }

    /// Has the waiter answered once a majority has confirmed a read index that is requested from
    /// now on.
    pub(crate) fn request_read_index(&self, waiter: ReadIndexWaiter) {
        self.reads.queue.push(waiter);
    }

    /// Returns a zxid that covers everything committed before the call, however long that takes. Cancel safe.
    pub(crate) async fn next_read_index(&self) -> Zxid {
        let shared = self.reads.queue.next_index();
        let index = *shared.wait().await;
        self.reads.leader.zxids.zxid(index)
    }

    /// The same on all its servers.
    pub fn ensemble_id(&self) -> u64 {
        self.membership.id
    }

    /// The newest term that this server knows.
    pub fn term(&self) -> u64 {
        self.raft.view().term()
    }

    /// Returns who leads, if a quorum has just confirmed that.
    pub fn leadership(&self) -> Leadership {
        self.readiness.leadership()
    }

    /// The index of the last entry that `server` has acknowledged, if this server leads.
    pub fn acknowledged_by(&self, server: u64) -> Option<u64> {
        self.raft.logs().acknowledged(server)
    }

    /// Returns this server's role, by the same judgement as [`Consensus::leadership`].
    pub fn role(&self) -> Role {
        self.readiness.role()
    }

    /// Counts an applied command of this server as quorum contact. It proves as much as a read index: a majority
    /// committed it after `proposed_at`, behind everything that was committed before.
    pub(crate) fn on_own_command_applied(&self, proposed_at: Instant) {
        self.contact.on_read_index(proposed_at);
    }

    /// Has the leader change the members, and then answers the client.
    pub fn reconfig(&self, reconfig: PendingReconfig) {
        let cluster = Arc::clone(&self.membership);
        self.tasks
            .spawn(async move { reconfig.run(&cluster).await });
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
                violation = self.leader_check.tripped() => return violation,
                Ok(error) = compaction_failed.wait_for(Option::is_some) => {
                    return error.clone().unwrap_or_default();
                }
            }
        }
    }

    /// Stops proposing and applying. The log keeps what it has.
    pub async fn shutdown(&self) {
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
