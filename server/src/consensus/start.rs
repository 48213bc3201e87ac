//! Starts consensus: the Raft library with what it writes, applies and sends by, then the tasks around it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;
use quorate_protocol::Zxid;
use quorate_state::Rules;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::applier::Applier;
use super::background::Tasks;
use super::backstop::Backstop;
use super::compaction::{Compaction, CompactionRules};
use super::election_pause::ElectionPause;
use super::extended_writes::Knowing;
use super::formation::{Misfit, Plan};
use super::forwarding::Forwarder;
use super::health::Silence;
use super::leader_gone::LeaderGone;
use super::log_search::ENTRIES_MAX;
use super::log_store::LogStore;
use super::membership::{MemberRules, Members};
use super::network::Network;
use super::progress::Progress;
use super::quorum_contact::QuorumContact;
use super::quorum_loss::{QuorumLoss, Silenced};
use super::raft::Raft;
use super::read_index::ReadIndexes;
use super::replay;
use super::timings::{
    LEASE_HEARTBEATS, PROBE_HEARTBEATS, PROBES_PER_LIMIT_MAX, READ_INDEXES_PER_LIMIT, START_REPORT,
};
use super::types::{LogId, PeerNode, StoredMembership};
use super::{Author, Consensus, ConsensusError, ServerRun};
use crate::cluster::Cluster;
use crate::cluster::founding::exchange::Exchange;
use crate::cluster::record::MemberRecord;
use crate::cluster::rollback::role_at_startup;
use crate::cluster::rules::startup::Role;
use crate::config::placement::Placement;
use crate::metrics::Metrics;
use crate::metrics::recent::Recent;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::replica::budget::ProposalBudget;
use crate::replica::session_tracker::SessionTracker;
use crate::storage::data_dir::Continued;
use crate::storage::snapshots::SnapshotStore;
use crate::system::clock::Clock;

/// Everything that [`Consensus::start`] needs.
pub struct Parts {
    pub server: u64,
    pub run: ServerRun,
    /// The incarnation of this server's data, as in its [`Identity`](crate::storage::Identity).
    pub data: u64,
    pub cluster: u64,
    /// Older ensembles that these data come from.
    pub(crate) continued: Continued,
    /// Whether ZooKeeper got these data, and may serve clients now.
    pub(crate) is_given_back: bool,
    /// Whether the data directory was created for an existing ensemble, whose log has not named it yet.
    pub(crate) is_joining: bool,
    /// The last entry that the directory has acknowledged, if it has lost that in a rollback.
    pub(crate) lost_up_to: Option<u64>,
    pub(crate) member_record: Option<MemberRecord>,
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) placement: Placement,
    /// How this server is to start.
    pub plan: Plan,
    pub peers: Peers,
    pub rules: Rules,
    pub log: LogStore,
    pub snapshots: SnapshotStore,
    /// The last entry in the newest snapshot; `None` without one.
    pub last_applied: Option<LogId>,
    pub membership: StoredMembership,
    pub replica: Arc<Replica>,
    pub sessions: Arc<SessionTracker>,
    pub proposal_budget: Arc<ProposalBudget>,
    pub metrics: Arc<Metrics>,
    pub clock: Arc<dyn Clock>,
    pub compaction: CompactionRules,
    /// Interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// How often a follower tells the leader which of its sessions were active.
    pub touch_interval: Duration,
    /// How long a server may serve without contact to a majority.
    pub isolation_limit: Duration,
    pub member_rules: MemberRules,
}

impl Consensus {
    /// Starts the Raft library, and the tasks around it. A single server leads and has applied everything that was ever
    /// acknowledged when this returns. One of several gets there later: see [`Consensus::settled`].
    /// Returns a [`Misfit`], and writes nothing more, if the data are not to be gone on with.
    ///
    /// # Errors
    ///
    /// [`ConsensusError`]: the log cannot be read, or an entry cannot be applied.
    pub async fn start(parts: Parts) -> Result<Result<Arc<Self>, Misfit>, ConsensusError> {
        let heartbeat = Duration::from_millis(parts.heartbeat_ms);
        let contact = QuorumContact::new(parts.isolation_limit, heartbeat, Instant::now());
        let contact = Arc::new(contact);
        let silenced = Silenced::default();
        let applier = Applier::new(&parts);
        let shared = applier.shared.clone();
        let election_pause = Arc::new(ElectionPause::new(
            parts.peers.clone(),
            Arc::clone(parts.log.log()),
            Arc::clone(&contact),
        ));
        let network = Network::new(
            parts.peers.clone(),
            Arc::clone(&shared.roster),
            Arc::clone(&parts.metrics),
            silenced.clone(),
            Arc::clone(&contact),
            Arc::clone(&election_pause),
            Arc::clone(parts.log.log()),
        );
        let forwarders = network.forwarders.clone();
        let raft = start_library(applier, network, &parts).await?;
        let (log, sessions) = (Arc::clone(parts.log.log()), Arc::clone(&parts.sessions));
        let last = log.state().last;
        let last = shared.zxids.zxid(last.map_or(0, |last| last.index));
        let begun = begin(&raft, &parts, last).await;
        if !matches!(begun, Ok(Ok(_))) {
            // The library would go on writing to files that are about to change hands.
            raft.shutdown().await.ok();
        }
        let alone = match begun? {
            Ok(alone) => alone,
            Err(misfit) => return Ok(Err(misfit)),
        };

        let tasks = Tasks::default();
        let author = Author {
            server: parts.server,
            run: parts.run,
            rules: parts.rules,
            clock: Arc::clone(&parts.clock),
        };
        let settled = watch::Sender::new(alone);
        let cluster = Cluster::start(
            (&raft, &contact),
            &shared,
            &author,
            settled.subscribe(),
            &parts,
            &tasks,
        );
        let members = Members::start(&raft, &contact, &cluster, &shared, &parts, &tasks);
        let probe_interval = (heartbeat * PROBE_HEARTBEATS)
            .max(parts.isolation_limit / PROBES_PER_LIMIT_MAX)
            .min(parts.isolation_limit / READ_INDEXES_PER_LIMIT);
        let probes = Arc::new(Progress::new(probe_interval));
        let forwarder = Forwarder {
            progress: Arc::clone(&probes),
            raft: raft.clone(),
            author: author.clone(),
            proposals: Arc::clone(&shared.proposals),
            peers: parts.peers.clone(),
            election_pause: Arc::clone(&election_pause),
            lost: LeaderGone::start(&members, &tasks),
        };
        tasks.spawn(forwarder.run());
        let quorum_loss = QuorumLoss {
            raft: raft.clone(),
            heartbeat,
            silenced,
            peers: parts.peers.clone(),
            members: Arc::clone(&members),
            election_pause: Arc::clone(&election_pause),
        };
        tasks.spawn(quorum_loss.run());
        let reads = ReadIndexes::start(&members, parts.sessions, parts.touch_interval, &tasks);
        let snapshots = parts.snapshots.clone();
        let (progress, rules) = (shared.progress, parts.compaction);
        let compaction_failed = Compaction::start(&members, progress, snapshots, rules, &tasks);
        let consensus = Arc::new(Self {
            raft,
            contact,
            members,
            peers: parts.peers,
            replica: parts.replica,
            metrics: parts.metrics,
            clock: parts.clock,
            author,
            proposals: shared.proposals,
            forwarders,
            reads,
            snapshots: parts.snapshots,
            snapshot_room: Arc::new(Semaphore::new(1)),
            knowing: Knowing::default(),
            message_handler: std::sync::OnceLock::new(),
            backstop: Backstop::new(Arc::clone(&log)),
            election_pause,
            log,
            sessions,
            recent: Recent::default(),
            compaction_failed,
            ensemble_id: parts.cluster,
            cluster,
            silence: Silence::default(),
            progress: probes,
            settled,
            tasks: tasks.clone(),
        });
        tasks.spawn(Arc::clone(&consensus).confirm_quorum());
        tasks.spawn(Arc::clone(&consensus).exchange_vitals());
        tasks.spawn(Arc::clone(&consensus).explain(parts.is_given_back));
        Ok(Ok(consensus))
    }
}

/// Applies what the log has as committed, and starts the Raft library.
async fn start_library(
    mut applier: Applier,
    network: Network,
    parts: &Parts,
) -> Result<Raft, ConsensusError> {
    replay::apply_committed(parts.log.log(), &mut applier)
        .await
        .map_err(library)?;
    let config = openraft::Config {
        enable_elect: !matches!(parts.plan, Plan::Join { .. }),
        ..settings(parts.heartbeat_ms)
    };
    let config = config.validate().map_err(library)?;
    let log = parts.log.clone();
    let started = openraft::Raft::new(parts.server, Arc::new(config), network, log, applier);
    Ok(started.await.map_err(library)?.into())
}

/// The Raft library's settings; `docs/design.md` has the reasons. Times are in milliseconds.
fn settings(heartbeat_ms: u64) -> openraft::Config {
    openraft::Config {
        cluster_name: "quorate".to_owned(),
        heartbeat_interval: heartbeat_ms,
        election_timeout_min: 3 * heartbeat_ms,
        election_timeout_max: u64::from(LEASE_HEARTBEATS) * heartbeat_ms,
        enable_pre_vote: Some(true),
        // After a restart the state in memory is behind the log, so a leader that stayed leader
        // would serve old data.
        enable_leader_restore: Some(false),
        // A server may come back with an older copy of its data. If that is noticed, it loses its
        // vote (`Step::Compare`). If not, the leader must survive it.
        allow_log_reversion: Some(true),
        // `compaction` decides when to take snapshots and cut the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 10_000,
        replication_lag_threshold: 1_000_000,
        // The log reader bounds the bytes.
        max_payload_entries: ENTRIES_MAX,
        // One message per commit. If this queue fills during a long apply, the library stops, and its heartbeats too.
        state_machine_channel_size: Some(1 << 17),
        install_snapshot_timeout: 60_000,
        backoff: "20ms 40ms 80ms 160ms 200ms".to_owned(),
        ..openraft::Config::default()
    }
}

/// Starts as planned. `last` is the last entry in the log. Returns whether this server is alone, or that it is not to go
/// on with its data.
async fn begin(
    raft: &Raft,
    parts: &Parts,
    last: Zxid,
) -> Result<Result<bool, Misfit>, ConsensusError> {
    if matches!(parts.plan, Plan::Join { .. }) {
        return Ok(Ok(false));
    }
    // Asks the library itself, as its metrics may lag behind the log.
    let members = raft.with_raft_state(|state| state.membership_state.effective().clone());
    let members = members.await.map_err(library)?;
    Ok(match role_at_startup(parts, &members, last).await {
        Role::Member => Ok(false),
        Role::Alone => {
            let own = parts.member_rules.lines.nodes().remove(&parts.server);
            lead_alone(raft, parts.server, own.unwrap_or_default()).await?;
            Ok(true)
        }
        Role::RolledBack | Role::Unconfirmed => Err(Misfit::OldCopy),
        Role::NotListed => Err(Misfit::NotListed {
            members: members.nodes().count(),
        }),
    })
}

/// Makes this server the leader of an ensemble of one, and waits until its log is applied.
async fn lead_alone(raft: &Raft, server: u64, node: PeerNode) -> Result<(), ConsensusError> {
    if raft.is_initialized().await.map_err(library)? {
        // Nobody else can lead: there is no election timeout to wait for.
        raft.trigger().elect(false).await.map_err(library)?;
    } else {
        raft.initialize(BTreeMap::from([(server, node)]))
            .await
            .map_err(library)?;
    }
    let mut steps = raft.steps();
    while !raft.logs().leads_and_has_applied_all() {
        if let Some(failure) = raft.failure() {
            return Err(library(failure));
        }
        match tokio::time::timeout(START_REPORT, steps.next()).await {
            Ok(true) => {}
            Ok(false) => return Err(library("the engine has stopped")),
            Err(_) => tracing::info!("still applying the log"),
        }
    }
    Ok(())
}

fn library(error: impl fmt::Display) -> ConsensusError {
    ConsensusError::Library(error.to_string())
}
