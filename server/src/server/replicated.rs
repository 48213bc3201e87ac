//! What is replicated, on this server: its copy of the state, and the consensus that changes it.

use std::sync::Arc;
use std::time::Duration;

use quorate_state::Rules;

use super::environment::Environment;
use super::random;
use super::start::StartError;
use crate::config::Config;
use crate::consensus::{Consensus, Parts};
use crate::health::features::Versions;
use crate::membership::MemberRules;
use crate::membership::bootstrap::contact::formation::Misfit;
use crate::membership::record::MemberRecord;
use crate::metrics::Metrics;
use crate::raft::ServerRun;
use crate::raft::compaction::CompactionRules;
use crate::raft::log_store::LogStore;
use crate::replica::Replica;
use crate::replica::budget::ProposalBudget;
use crate::replica::extensions::Extensions;
use crate::replica::session_tracker::SessionTracker;
use crate::security::audit::AuditLog;
use crate::server::start::{Beginning, PeerSide};
use crate::serving::memory::{MemoryBudget, in_memory};

/// A session expires at most this fraction of a tick after the leader's timer has run out: 1 % of the shortest default timeout.
const EXPIRY_STEPS_PER_TICK: u64 = 50;
/// How often a follower tells the leader of sessions that have only read. The delay adds to their timeout.
const TOUCH_REPORTS_PER_TICK: u64 = 10;

pub(super) struct Replicated {
    pub(super) replica: Arc<Replica>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) sessions: Arc<SessionTracker>,
    pub(super) proposal_budget: Arc<ProposalBudget>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) audit: AuditLog,
}

impl Replicated {
    /// Runs the Raft library with the data, and opens the port for the other servers to it.
    pub(super) async fn start(
        beginning: Beginning,
        peer_side: &PeerSide,
        environment: &Environment,
        config: &Config,
        memory: MemoryBudget,
        member_record: Option<MemberRecord>,
    ) -> Result<Result<Self, Misfit>, StartError> {
        let Environment {
            clock,
            randomness,
            witness,
            ..
        } = environment;
        let Beginning {
            data,
            plan,
            continued,
            is_given_back,
            is_founder,
            is_joining,
            lost_up_to,
            joined_at,
        } = beginning;
        let server = u64::from(config.server_id);
        let metrics = Arc::new(Metrics::new(config.monitoring.lock_directories));
        // Nobody has set it before.
        metrics.loading.set(data.loading).ok();
        let sessions = Arc::new(SessionTracker::new(
            u64::from(config.tick_ms) / EXPIRY_STEPS_PER_TICK,
        ));
        let audit = AuditLog::new(config, clock)?;
        let replica = Replica::new(
            server,
            u64::from_le_bytes(random(&**randomness)),
            config.skip_acl,
            data.loaded.state,
            Arc::clone(&sessions),
            Arc::clone(&metrics),
            Arc::clone(clock),
            witness.clone(),
        );
        let run = ServerRun::new(server, peer_side.run);
        let replica = replica.with_kv_connection(run.kv_connection());
        let replica = replica.with_extensions(Extensions::new(config, data.identity.cluster));
        let replica = Arc::new(replica.with_audit(audit.clone()));
        let proposal_budget = Arc::new(ProposalBudget::new(
            config.requests_outstanding_max as usize,
            in_memory(memory.proposals),
        ));
        let started = Consensus::start(Parts {
            server,
            run,
            data: data.identity.incarnation,
            cluster: data.identity.cluster,
            continued,
            is_given_back,
            is_joining,
            lost_up_to,
            joined_at,
            exchange: Arc::clone(peer_side.exchange()),
            placement: config.placements.of(config.server_id),
            versions: Versions::own(config.extended_writes),
            is_founder,
            member_record,
            plan,
            peers: peer_side.peers.clone(),
            rules: Rules {
                skip_acl: config.skip_acl,
                enforce_quota: config.enforce_quota,
                ttl_disabled: !config.ttl_nodes_enabled,
                x509_enabled: config.authentication.x509_enabled || config.tls.client.is_some(),
                sasl_enabled: config.authentication.sasl_enabled,
            },
            log: LogStore::new(data.log),
            snapshots: data.snapshots,
            last_applied: data.loaded.last_applied,
            membership: data.loaded.membership,
            replica: Arc::clone(&replica),
            sessions: Arc::clone(&sessions),
            proposal_budget: Arc::clone(&proposal_budget),
            metrics: Arc::clone(&metrics),
            clock: Arc::clone(clock),
            compaction: CompactionRules {
                entries_max: config.snapshot_entries,
                log_bytes_max: config.snapshot_log_bytes.unwrap_or(u64::MAX),
                interval: config.snapshot_interval_ms.map(Duration::from_millis),
                kept: config.snapshots_kept.map(|kept| u32::from(kept) as usize),
            },
            heartbeat_ms: config.heartbeat_ms.into(),
            touch_interval: Duration::from_millis(
                u64::from(config.tick_ms).div_ceil(TOUCH_REPORTS_PER_TICK),
            ),
            isolation_limit: Duration::from_millis(
                u64::from(config.tick_ms) * u64::from(config.sync_limit_ticks),
            ),
            member_rules: MemberRules::new(config),
        });
        let consensus = match started.await? {
            Ok(consensus) => consensus,
            Err(misfit) => return Ok(Err(misfit)),
        };
        peer_side.open(&consensus);
        replica.inspect(|state| {
            let open = state
                .sessions()
                .map(|(id, session)| (id, session.timeout_ms, session.attached_at));
            sessions.restart(open, clock.monotonic_ms());
        });
        Ok(Ok(Self {
            replica,
            consensus,
            sessions,
            proposal_budget,
            metrics,
            audit,
        }))
    }
}
