//! The Raft adapter: replication, forwarding, read indexes and leadership. Membership is in `crate::cluster`.
//!
//! [`Consensus::propose`] puts a write on its ordered way to the
//! log. The replica answers it once the entry is applied on the server that the client is connected
//! to. A single server is an ensemble of one and runs the same code.

pub mod applier;
pub(crate) mod background;
mod backstop;
mod clock_check;
pub(crate) mod cold_start;
pub mod compaction;
mod compat;
pub(crate) mod confirmations;
pub(crate) mod copies;
pub mod digest_check;
mod disk_pressure;
mod election_pause;
mod embedding;
mod ensemble_view;
mod explain;
mod extended_writes;
pub mod forwarding;
pub mod hand_over;
mod health;
mod heartbeats;
mod kv;
mod leader_gone;
pub mod leadership;
mod log_search;
pub mod log_store;
mod member_states;
pub mod membership;
pub(crate) mod messages;
pub mod network;
pub(crate) mod progress;
pub mod proposals;
pub(crate) mod quorum_contact;
mod quorum_loss;
pub(crate) mod raft;
pub mod read_index;
mod replay;
mod replication;
pub mod reports;
pub mod runtime;
mod service;
mod serving;
pub mod snapshot_io;
mod start;
#[cfg(test)]
mod tests;
pub(crate) mod timers;
pub(crate) mod timings;
pub(crate) mod translate;
pub mod types;
pub mod vitals;
pub mod zxids;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_protocol::{SessionId, Zxid};
use quorate_state::{Action, Command, Connection, Origin, Rules};
use tokio::sync::{Semaphore, watch};

use self::background::Tasks;
use self::backstop::Backstop;
use self::formation::FormationError;
use self::forwarding::OnRejection;
use self::health::Silence;
use self::membership::Members;
use self::membership::client_reconfig::PendingReconfig;
use self::membership::plan::ReconfigRequest;
use self::proposals::Proposals;
use self::quorum_contact::QuorumContact;
use self::raft::Raft;
use self::read_index::{ReadIndex, ReadIndexWaiter, ReadIndexes};
use self::replication::Forwarders;
pub use self::start::Parts;
use crate::cluster::Cluster;
pub use crate::cluster::{formation, peer_admission, server_lines};
use crate::metrics::Metrics;
use crate::metrics::recent::Recent;
use crate::peers::{PeerRequest, PeerResponse, Peers};
use crate::replica::Replica;
use crate::replica::session_tracker::SessionTracker;
use crate::storage::StorageError;
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotStore;
use crate::system::clock::Clock;
use crate::traffic::fairness::Ticket;

/// One run of one server. Connections of different runs are told apart by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerRun {
    server: u64,
    run: u32,
}

impl ServerRun {
    /// `run` is drawn at random at every start, so that no connection is answered for an entry that
    /// an earlier run proposed.
    pub fn new(server: u64, run: u32) -> Self {
        Self { server, run }
    }

    /// The first of this run's connection numbers. 0 is never one: it stands for the server itself.
    pub fn first_connection(self) -> u64 {
        u64::from(self.run) << 32 | 1
    }

    /// What administrators propose here comes from this connection. Clients would have to connect four billion times
    /// to get to it.
    pub fn administrators_connection(self) -> u64 {
        u64::from(self.run) << 32 | u64::from(u32::MAX)
    }

    /// And what etcd's clients do from this one.
    pub(crate) fn kv_connection(self) -> u64 {
        self.administrators_connection() - 1
    }

    /// Whether this is run `run` of `server`.
    fn is_run(self, server: u64, run: u32) -> bool {
        (self.server, self.run) == (server, run)
    }

    /// Whether the command came from a connection of this run.
    fn proposed(self, connection: Connection) -> bool {
        connection.server == self.server
            && connection.number >> 32 == u64::from(self.run)
            && connection.number != 0
    }
}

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

/// Consensus has stopped: the server is shutting down, or its storage has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server is stopping")]
pub struct Stopped;

/// Builds the commands that this server proposes.
#[derive(Clone)]
pub(crate) struct Author {
    server: u64,
    run: ServerRun,
    rules: Rules,
    clock: Arc<dyn Clock>,
}

impl Author {
    fn command(&self, connection: u64, sequence: u64, action: Action) -> Command {
        Command {
            time_ms: self.clock.wall_ms(),
            origin: Origin {
                connection: Connection {
                    server: self.server,
                    number: connection,
                },
                sequence,
            },
            rules: self.rules.for_action(&action),
            action,
        }
    }

    /// A command of the server itself, encoded. `None` if it does not encode, which all of ours do.
    pub(crate) fn own_command(&self, action: Action) -> Option<Bytes> {
        self.command(0, 0, action).encode(0).ok()
    }
}

/// A running server's part in its ensemble.
pub struct Consensus {
    raft: Raft,
    contact: Arc<QuorumContact>,
    members: Arc<Members>,
    peers: Peers,
    replica: Arc<Replica>,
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
    election_pause: Arc<election_pause::ElectionPause>,
    silence: Silence,
    progress: Arc<progress::Progress>,
    /// Everything that was committed before the start has been applied.
    settled: watch::Sender<bool>,
    tasks: Tasks,
}

/// The role of this server in the ensemble: see [`Consensus::role`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    /// It neither leads a majority nor hears a leader.
    Candidate,
    Observer,
    Stopped,
}

impl Consensus {
    pub fn run(&self) -> ServerRun {
        self.author.run
    }

    /// A command from one of this server's connections, with the time.
    pub fn command(&self, connection: u64, sequence: u64, action: Action) -> Command {
        self.author.command(connection, sequence, action)
    }

    /// Puts an encoded command, already admitted, on its way to the log, wherever the leader is.
    /// Commands of one connection get there once each, in the order of the calls. The replica
    /// answers; without a leader that takes a while.
    pub fn propose(&self, connection: u64, sequence: u64, command: Bytes) {
        self.metrics.proposals.fetch_add(1, Relaxed);
        self.proposals.push(connection, sequence, command);
    }

    /// The same for a command of the key-value store, which is not sent, or sent again, once `caller` is dropped.
    pub(crate) fn propose_for(
        &self,
        caller: std::sync::Weak<()>,
        sequence: u64,
        command: Bytes,
        ticket: Option<Ticket>,
    ) {
        self.metrics.proposals.fetch_add(1, Relaxed);
        let connection = self.run().kv_connection();
        self.proposals
            .push_for(Some(caller), connection, sequence, command, ticket);
    }

    /// Like [`Consensus::propose`], and keeps the ticket until the command is applied or given up.
    pub(crate) fn propose_with(
        &self,
        connection: u64,
        sequence: u64,
        command: Bytes,
        ticket: Option<Ticket>,
    ) {
        self.metrics.proposals.fetch_add(1, Relaxed);
        self.proposals
            .push_for(None, connection, sequence, command, ticket);
    }

    /// Proposes a decision that this server made as the leader of `term`. It gets into the log in
    /// that term or never, and `on_rejection` is told if never.
    ///
    /// # Errors
    ///
    /// [`Stopped`].
    pub async fn propose_own(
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

    /// Returns how long after one request for a read index the next may begin, if the first is still in flight.
    pub(crate) fn read_overlap_interval(&self) -> std::time::Duration {
        self.reads.overlap_interval()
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
                let (request, requester, patience) = ReconfigRequest::from_wire(asked);
                self.members
                    .serve_change(request, requester, patience)
                    .await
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

    /// Whether the log has room. If not, writes are refused and reads go on.
    pub fn has_space(&self) -> bool {
        self.members.has_space()
    }

    /// Resolves when consensus has stopped by itself: its storage failed, an entry could not be applied, or a leader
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
