//! Configures and starts the Raft library. Errors are the library's reasons, as text.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use openraft::SnapshotPolicy;

use super::applier::Applier;
use super::compaction::CompactionRules;
use super::handle::Raft;
use super::log_search::ENTRIES_MAX;
use super::log_store::LogStore;
use super::network::Network;
use super::timings::{LEASE_HEARTBEATS, START_REPORT};
use super::types::{LogId, PeerNode, StoredMembership};
use super::{ServerRun, replay};
use crate::metrics::Metrics;
use crate::replica::Replica;
use crate::replica::budget::ProposalBudget;
use crate::storage::snapshots::SnapshotStore;

/// What the adapter starts from. `Parts` documents the fields.
pub(crate) struct Resources<'a> {
    pub(crate) server: u64,
    pub(crate) run: ServerRun,
    pub(crate) log: &'a LogStore,
    pub(crate) snapshots: &'a SnapshotStore,
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: &'a StoredMembership,
    pub(crate) replica: &'a Arc<Replica>,
    pub(crate) proposal_budget: &'a Arc<ProposalBudget>,
    pub(crate) metrics: &'a Arc<Metrics>,
    pub(crate) compaction: CompactionRules,
    pub(crate) heartbeat_ms: u64,
}

/// Applies what the log has as committed, and starts the Raft library, with elections disabled.
pub(crate) async fn start_library(
    mut applier: Applier,
    network: Network,
    parts: &Resources<'_>,
) -> Result<Raft, String> {
    replay::apply_committed(parts.log.log(), &mut applier)
        .await
        .map_err(reason)?;
    let config = settings(parts.heartbeat_ms).validate().map_err(reason)?;
    let mut log = parts.log.clone();
    log.use_placeholders();
    let applied = applier.last_applied.map(|it| it.index);
    let committed = log.log().state().committed.map(|it| it.index);
    log.set_omits_commands(applied >= committed);
    let started = openraft::Raft::new(parts.server, Arc::new(config), network, log, applier).await;
    parts.log.set_omits_commands(false);
    Ok(Raft::new(started.map_err(reason)?))
}

/// The Raft library's settings; `server/DESIGN.md` has the reasons. Times are in milliseconds.
fn settings(heartbeat_ms: u64) -> openraft::Config {
    openraft::Config {
        cluster_name: "quorate".to_owned(),
        heartbeat_interval: heartbeat_ms,
        election_timeout_min: 3 * heartbeat_ms,
        election_timeout_max: u64::from(LEASE_HEARTBEATS) * heartbeat_ms,
        // A sole voter would elect itself immediately, before startup has checked that its data is current.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A restarted leader must not start an election before it has heard its peers.
        enable_leader_restore: Some(false),
        // A server may come back with an older copy of its data. If that is noticed, it loses its
        // vote (`Start::compare`). If not, the leader must survive it.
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
        backoff: Some("20ms 40ms 80ms 160ms 200ms".to_owned()),
        ..openraft::Config::default()
    }
}

/// Makes this server the leader of an ensemble of one, and waits until its log is applied.
pub(crate) async fn lead_alone(raft: &Raft, server: u64, node: PeerNode) -> Result<(), String> {
    if raft.is_initialized().await.map_err(reason)? {
        // Nobody else can lead: there is no election timeout to wait for.
        raft.trigger().elect(false).await.map_err(reason)?;
    } else {
        raft.initialize(BTreeMap::from([(server, node)]))
            .await
            .map_err(reason)?;
    }
    let mut steps = raft.steps();
    while !raft.logs().leads_and_has_applied_all() {
        if let Some(failure) = raft.failure() {
            return Err(failure);
        }
        match tokio::time::timeout(START_REPORT, steps.next()).await {
            Ok(true) => {}
            Ok(false) => return Err("the engine has stopped".to_owned()),
            Err(_) => tracing::info!("still applying the log"),
        }
    }
    Ok(())
}

/// Returns the newest membership in the log. It queries the library itself, whose metrics may lag behind the log.
pub(crate) async fn effective_membership(raft: &Raft) -> Result<Arc<StoredMembership>, String> {
    let members = raft.with_raft_state(|state| state.membership_state.effective().clone());
    members.await.map_err(reason)
}

fn reason(error: impl fmt::Display) -> String {
    error.to_string()
}
