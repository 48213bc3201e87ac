//! Starts consensus: the Raft library with what it writes, applies and sends by, then the tasks around it.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::Zxid;
use quorate_state::Rules;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::leader_check::LeaderCheck;
use super::{Consensus, ConsensusError};
use crate::config::placement::Placement;
use crate::health::features::{Features, Versions};
use crate::health::progress::Progress;
use crate::health::{Health, Readiness, digests, explain};
use crate::leadership::LeadershipManager;
use crate::leadership::leader_gone::LeaderGone;
use crate::membership::applied::Applied;
use crate::membership::bootstrap::contact::exchange::Exchange;
use crate::membership::bootstrap::contact::formation::{Misfit, Plan};
use crate::membership::bootstrap::contact::rollback::role_at_startup;
use crate::membership::bootstrap::rules::startup::Role;
use crate::membership::record::MemberRecord;
use crate::membership::{Cluster, Inputs, MemberRules};
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::raft::applier::Applier;
use crate::raft::background::Tasks;
use crate::raft::candidacy::Candidacy;
use crate::raft::compaction::{Compaction, CompactionRules};
use crate::raft::election_pause::ElectionPause;
use crate::raft::forwarding::Forwarder;
use crate::raft::handle::Raft;
use crate::raft::log_store::LogStore;
use crate::raft::network::Network;
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::quorum_loss::{QuorumLoss, Silenced};
use crate::raft::read_index::{ReadIndexLeader, ReadIndexes};
use crate::raft::start::{Resources, effective_membership, lead_alone, start_library};
use crate::raft::timings::{PROBE_HEARTBEATS, PROBES_PER_LIMIT_MAX, READ_INDEXES_PER_LIMIT};
use crate::raft::types::{LogId, StoredMembership};
use crate::raft::{Author, ServerRun};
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
    /// The term and index of the last entry of the ensemble's only voter, when the directory began to join it.
    pub(crate) joined_at: Option<(u64, u64)>,
    pub(crate) member_record: Option<MemberRecord>,
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) placement: Placement,
    /// The command format versions that this server confirms to its peers.
    pub(crate) versions: Versions,
    /// Whether this process has taken part in bootstrapping the ensemble.
    pub(crate) is_founder: bool,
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

impl Parts {
    fn for_adapter(&self) -> Resources<'_> {
        Resources {
            server: self.server,
            run: self.run,
            log: &self.log,
            snapshots: &self.snapshots,
            last_applied: self.last_applied,
            membership: &self.membership,
            replica: &self.replica,
            proposal_budget: &self.proposal_budget,
            metrics: &self.metrics,
            compaction: self.compaction,
            heartbeat_ms: self.heartbeat_ms,
        }
    }

    fn for_cluster<'a>(&'a self, adapter: &'a Resources<'a>) -> Inputs<'a> {
        Inputs {
            adapter,
            data: self.data,
            cluster: self.cluster,
            continued: self.continued,
            is_joining: self.is_joining,
            lost_up_to: self.lost_up_to,
            joined_at: self.joined_at,
            member_record: self.member_record.as_ref(),
            member_rules: &self.member_rules,
            exchange: &self.exchange,
            plan: &self.plan,
            peers: &self.peers,
            clock: &self.clock,
        }
    }
}

impl Consensus {
    /// Starts the Raft library, and the tasks around it. A single server leads and has applied everything that was ever
    /// acknowledged when this returns. One of several gets there later: see `Readiness::settled`.
    /// Returns a `Misfit`, and writes nothing more, if the data are not to be gone on with.
    ///
    /// # Errors
    ///
    /// [`ConsensusError`]: the log cannot be read, or an entry cannot be applied.
    pub async fn start(parts: Parts) -> Result<Result<Arc<Self>, Misfit>, ConsensusError> {
        let heartbeat = Duration::from_millis(parts.heartbeat_ms);
        let contact = QuorumContact::new(parts.isolation_limit, heartbeat, Instant::now());
        let contact = Arc::new(contact);
        let silenced = Silenced::default();
        let resources = parts.for_adapter();
        let inputs = parts.for_cluster(&resources);
        let applied = Arc::new(Applied::new(&inputs));
        let applier = Applier::new(&resources, Arc::clone(&applied) as _);
        let shared = applier.shared.clone();
        let election_pause = Arc::new(ElectionPause::new(
            parts.peers.clone(),
            Arc::clone(parts.log.log()),
            Arc::clone(&contact),
        ));
        let network = Network::new(
            parts.peers.clone(),
            Arc::clone(&applied.roster) as _,
            Arc::clone(&parts.metrics),
            silenced.clone(),
            Arc::clone(&contact),
            Arc::clone(&election_pause),
            (Arc::clone(parts.log.log()), Arc::clone(&shared.progress)),
        );
        let (forwarders, newest_term) = (network.forwarders.clone(), network.newest_term.clone());
        let raft = start_library(applier, network.clone(), &resources).await;
        let raft = raft.map_err(ConsensusError::Library)?;
        let log = Arc::clone(parts.log.log());
        let last = log.state().last;
        let last = shared.zxids.zxid(last.map_or(0, |last| last.index));
        let begun = begin(&raft, &inputs, last).await;
        if !matches!(begun, Ok(Ok(_))) {
            // Otherwise the Raft library would keep writing to files that the caller is about to reuse.
            raft.shutdown().await.ok();
        }
        let alone = match begun.map_err(ConsensusError::Library)? {
            Ok(alone) => alone,
            Err(misfit) => return Ok(Err(misfit)),
        };

        let is_joining = matches!(parts.plan, Plan::Join { .. });
        let candidacy = Arc::new(Candidacy::new(&raft, is_joining));
        let tasks = Tasks::default();
        let author = Author {
            server: parts.server,
            run: parts.run,
            rules: parts.rules,
            clock: Arc::clone(&parts.clock),
        };
        let settled = watch::Sender::new(alone);
        let membership = Cluster::start(
            (&raft, &contact),
            &shared,
            &applied,
            &author,
            settled.subscribe(),
            &inputs,
            &tasks,
        );
        let leader = ReadIndexLeader {
            raft: raft.clone(),
            contact: Arc::clone(&contact),
            zxids: shared.zxids,
            replica: Arc::clone(&parts.replica),
            sessions: Arc::clone(&parts.sessions),
            clock: Arc::clone(&parts.clock),
            electorate: Arc::clone(&applied.roster) as _,
        };
        let (peers, proposals) = (parts.peers.clone(), shared.proposals);
        let reads = ReadIndexes::new(
            leader,
            peers.clone(),
            Arc::clone(&log),
            parts.touch_interval,
        );
        let probe_interval = (heartbeat * PROBE_HEARTBEATS)
            .max(parts.isolation_limit / PROBES_PER_LIMIT_MAX)
            .min(parts.isolation_limit / READ_INDEXES_PER_LIMIT);
        let progress = Progress::new(probe_interval, &reads, &peers, &proposals, &election_pause);
        let readiness = Arc::new(Readiness::new(progress, settled, &reads, &membership));
        let placement = parts.placement.clone();
        let founders = parts.membership.membership().nodes().map(|(id, _)| *id);
        let founders = parts.is_founder.then(|| founders.collect());
        let health = Arc::new(Health::new(
            &readiness,
            &candidacy,
            placement,
            Features::new(parts.server, parts.versions, founders),
            &resources,
        ));
        let leadership = Arc::new(LeadershipManager {
            transferring: tokio::sync::Mutex::default(),
            leads_since_ms: 0.into(),
            candidacy,
            election_pause: Arc::clone(&election_pause),
            server: parts.server,
            raft: raft.clone(),
            health: Arc::clone(&health),
            readiness: Arc::clone(&readiness),
            peers: peers.clone(),
            log: Arc::clone(&log),
            clock: Arc::clone(&parts.clock),
        });

        let manager = || Arc::clone(&leadership);
        tasks.spawn(manager().maintain());
        tasks.spawn(manager().note_leaders(Arc::clone(&contact), Arc::clone(&parts.metrics)));
        tasks.spawn(manager().prefer_leaders());
        tasks.spawn(
            parts
                .replica
                .pause()
                .outside(digests::run(Arc::clone(&health))),
        );
        let forwarder = Forwarder {
            broken_streams: Arc::clone(&readiness.progress.broken_streams),
            raft: raft.clone(),
            author: author.clone(),
            proposals: Arc::clone(&proposals),
            replica: Arc::clone(&health.replica),
            peers: peers.clone(),
            election_pause: Arc::clone(&election_pause),
            gate: Arc::clone(&health) as _,
            lost: LeaderGone::start(&leadership, &tasks),
        };
        tasks.spawn(forwarder.run());
        let quorum_loss = QuorumLoss {
            raft: raft.clone(),
            heartbeat,
            silenced: silenced.clone(),
            peers: peers.clone(),
            election_pause: Arc::clone(&election_pause),
        };
        tasks.spawn(quorum_loss.run());
        tasks.spawn(reads.clone().run());
        let service = readiness.service.subscribe();
        let holds = Arc::clone(&network.holds);
        let compaction_failed =
            Compaction::start(&raft, service, shared.progress, holds, &resources, &tasks);
        tasks.spawn(Arc::clone(&readiness).confirm_quorum());
        tasks.spawn(Arc::clone(&health).run());
        tasks.spawn(manager().watch_delivery(heartbeat, silenced));
        tasks.spawn(explain::run(Arc::clone(&health), parts.is_given_back));

        Ok(Ok(Arc::new(Self {
            raft,
            contact,
            peers,
            replica: parts.replica,
            metrics: parts.metrics,
            clock: parts.clock,
            author,
            proposals,
            forwarders,
            newest_term,
            reads,
            leader_check: LeaderCheck::new(Arc::clone(&log)),
            log,
            snapshots: parts.snapshots,
            snapshot_room: Arc::new(Semaphore::new(1)),
            compaction_failed,
            election_pause,
            tasks,
            membership,
            readiness,
            health,
            leadership,
        })))
    }
}

/// Starts as planned. `last` is the last entry in the log. Returns whether this server is alone, or that it is not to go
/// on with its data.
async fn begin(
    raft: &Raft,
    parts: &Inputs<'_>,
    last: Zxid,
) -> Result<Result<bool, Misfit>, String> {
    if matches!(parts.plan, Plan::Join { .. }) {
        return Ok(Ok(false));
    }
    let (server, members) = (parts.adapter.server, effective_membership(raft).await?);
    Ok(match role_at_startup(parts, &members, last).await {
        Role::Member => Ok(false),
        Role::Alone => {
            let own = parts.member_rules.lines.nodes().remove(&server);
            lead_alone(raft, server, own.unwrap_or_default()).await?;
            Ok(true)
        }
        Role::RolledBack | Role::Unconfirmed => Err(Misfit::OldCopy),
        Role::NotListed => Err(Misfit::NotListed {
            members: members.nodes().count(),
        }),
    })
}
