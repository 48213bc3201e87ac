//! Which versions of the command format all members support. No other version enters the log.
//!
//! Each server reports its versions in its status. A proposer checks the table so that its client gets a clear error, and the
//! leader checks it again for every command. Before that check, the leader asks any member whose process is new to it. So
//! once the leader has met a member that was rolled back, it appends nothing that this member cannot apply, provided that the
//! member answers within a second.

pub(crate) mod file;
mod legacy;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::{Mutex, MutexGuard};
use quorate_state::{Command, version};
use tokio::sync::watch;
use tokio::time::timeout;

pub(crate) use self::table::{Records, Unconfirmed, Versions};
use self::table::{Stage, Table};
use super::Health;
use super::diagnosis::{Culprit, Finding};
use super::exchange::INTERVAL;
use super::vitals::Vitals;
use crate::raft::forwarding::VersionGate;
use crate::system::log_limit::LogLimit;

/// The name of each version, for `quorate health`.
const NAMES: [(u8, &str); 4] = [
    (version::KV, "the etcd API"),
    (version::EXTENDED, "extended writes"),
    (version::KV_EXTENDED, "large etcd transactions"),
    (version::ADVANCE, "raising versions and counters"),
];

pub(crate) struct Features {
    table: Mutex<Table>,
    /// The process of each member that was last asked for its versions.
    asked_runs: Mutex<BTreeMap<u64, u32>>,
    published: watch::Sender<Published>,
    rejections: LogLimit,
}

#[derive(Default, PartialEq)]
struct Published {
    records: Records,
    /// The member that has answered without support for extended writes, from then until all members support them.
    refusing: Option<u64>,
}

impl Features {
    /// `founders` is given if this process has bootstrapped the ensemble, which then starts with this server's features.
    pub(crate) fn new(server: u64, own: Versions, founders: Option<BTreeSet<u64>>) -> Self {
        let mut table = Table::new(server, own);
        if let Some(mut founders) = founders {
            founders.remove(&server);
            table.on_members(&BTreeSet::new());
            table.on_members(&founders);
        }
        Self {
            table: Mutex::new(table),
            asked_runs: Mutex::default(),
            published: watch::Sender::default(),
            rejections: LogLimit::default(),
        }
    }

    /// Adds the table to this server's own status.
    pub(super) fn complete(&self, own: &mut Vitals, others: &BTreeSet<u64>) {
        let table = self.table.lock();
        own.versions = Some(table.own);
        own.member_versions = table.records.clone();
        own.member_versions
            .retain(|server, _| others.contains(server));
    }
}

/// Merges the status of a member.
pub(super) fn on_status(health: &Health, server: u64, status: &Vitals) {
    let Some(versions) = status.versions else {
        return;
    };
    let mut table = health.features.table.lock();
    table.on_answer(server, versions, health.clock.wall_ms().unsigned_abs());
    table.on_hearsay(status.member_versions.clone());
    drop(table);
    publish(health);
}

/// Exchanges a status with `server`, which reports its versions. Returns false if it is silent.
pub(super) async fn ask(health: &Health, server: u64, own: &Vitals) -> bool {
    // Read before the request, so that the response cannot come from an earlier process.
    let run = run_of(health, server);
    let has_answered = health.probe(server, own).await;
    match has_answered {
        true => health
            .features
            .asked_runs
            .lock()
            .extend(run.map(|run| (server, run))),
        false => health.features.table.lock().on_silence(server),
    }
    has_answered
}

/// The process that completed the last handshake with this server.
fn run_of(health: &Health, server: u64) -> Option<u32> {
    Some(health.peers.traffic_with(server).identity()?.run)
}

/// Asks the members that have restarted since they were last asked. A process that stays silent delays only one call.
async fn ask_restarted(health: &Health) {
    let asked_runs = &health.features.asked_runs;
    let others = health.raft.view().others().into_iter();
    let runs = others.filter_map(|server| Some((server, run_of(health, server)?)));
    let restarted = runs.filter(|(server, run)| asked_runs.lock().get(server) != Some(run));
    let requests = restarted.map(|(server, run)| async move {
        let own = health.own_vitals();
        // A connection to the earlier process fails at its first use.
        let asked = async { ask(health, server, &own).await || ask(health, server, &own).await };
        timeout(INTERVAL, asked).await.ok();
        asked_runs.lock().insert(server, run);
    });
    join_all(Vec::from_iter(requests)).await;
}

/// Returns the table, and the other members. A server that is catching up passes through old memberships, which do not count.
fn current(health: &Health) -> (MutexGuard<'_, Table>, BTreeSet<u64>) {
    // Under the lock, so that the table sees the memberships in order.
    let mut table = health.features.table.lock();
    let now = health.raft.view();
    let others = now.others();
    if health.readiness.is_settled() && now.members().get_node(&health.server).is_some() {
        table.on_members(&others);
    }
    (table, others)
}

fn check(health: &Health, version: u8, stage: Stage) -> Result<(), Unconfirmed> {
    let (table, others) = current(health);
    table.check(version, &others, stage)
}

/// Names the features that are withheld, and the members that withhold them.
pub(super) fn findings(health: &Health) -> Vec<Finding> {
    let mut withheld: Vec<(Unconfirmed, Vec<&str>)> = Vec::new();
    for (version, name) in NAMES {
        let is_in_use = version == version::KV && health.replica.handshake_facts().has_kv();
        let checked = check(health, version, Stage::Requested);
        let checked = checked.or_else(|reason| legacy::overrule(health, version, reason));
        let (Err(reason), false) = (checked, is_in_use) else {
            continue;
        };
        match withheld.iter_mut().find(|(it, _)| *it == reason) {
            Some((_, names)) => names.push(name),
            None => withheld.push((reason, vec![name])),
        }
    }
    let finding = |(reason, names): (Unconfirmed, Vec<&str>)| {
        let (Unconfirmed::Unsupported(server) | Unconfirmed::Silent(server)) = reason;
        Finding {
            culprit: Culprit::Server,
            servers: vec![server],
            is_fault: false,
            explanation: format!("features are withheld ({}): {reason}", names.join(", ")),
        }
    };
    withheld.into_iter().map(finding).collect()
}

/// Checks that a command of this version may be proposed.
pub(crate) async fn require(health: &Health, version: u8) -> Result<(), Unconfirmed> {
    confirm(health, version, Stage::Requested).await
}

/// A leader may wait up to a second for a member that has just restarted.
async fn confirm(health: &Health, version: u8, stage: Stage) -> Result<(), Unconfirmed> {
    if health.raft.leads() {
        ask_restarted(health).await;
    }
    let checked = check(health, version, stage);
    if let Err(Unconfirmed::Silent(_)) = checked {
        health.replica.pause().over().await;
    }
    checked.or_else(|reason| legacy::overrule(health, version, reason))
}

/// Updates what the ZooKeeper port offers, the log and the file, after a change of the table or of the members.
pub(super) fn publish(health: &Health) {
    let features = &health.features;
    // The channel's lock keeps concurrent calls from publishing out of order.
    features.published.send_if_modified(|published| {
        // A server that is joining does not know its peers yet.
        let is_member = health.membership.has(health.server);
        let extended = check(health, version::EXTENDED, Stage::Requested);
        let extensions = health.replica.extensions();
        extensions.set_writes(is_member && extended.is_ok());
        extensions
            .set_advances(is_member && check(health, version::ADVANCE, Stage::Requested).is_ok());
        let refusing = match extended {
            Ok(()) => None,
            Err(Unconfirmed::Unsupported(server)) if server != health.server => Some(server),
            Err(_) => published.refusing,
        };
        match refusing {
            _ if refusing == published.refusing => {}
            Some(server) => tracing::info!(
                server,
                "extended writes are disabled: a member has quorate.extendedWrites=false"
            ),
            None => tracing::info!("extended writes are enabled: all servers support them"),
        }
        let mut table = features.table.lock();
        if health.readiness.is_settled() {
            table.trim(&health.raft.view().others());
        }
        features
            .asked_runs
            .lock()
            .retain(|server, _| health.membership.has(*server));
        let now = Published {
            records: table.records.clone(),
            refusing,
        };
        std::mem::replace(published, now) != *published
    });
}

impl VersionGate for Health {
    fn is_in_doubt(&self, command: &[u8]) -> bool {
        match Command::version_of(command) {
            version::BASE => false,
            // Every release that passes the handshake can load the store.
            version::KV => !self.replica.handshake_facts().has_kv(),
            _ => true,
        }
    }

    fn screen(&self, mut command: Bytes) -> BoxFuture<'_, Bytes> {
        async move {
            // Each fallback has a lower version.
            while self.is_in_doubt(&command)
                && let Err(reason) =
                    confirm(self, Command::version_of(&command), Stage::Proposed).await
                && let Ok(fallback) = Command::decode(&command)
                    .and_then(|it| it.into_fallback().encode(command.len()))
            {
                if let Some(left_out) = self.features.rejections.next() {
                    tracing::warn!(
                        left_out,
                        "rejected a write that not all members can apply: {reason}"
                    );
                }
                command = fallback;
            }
            command
        }
        .boxed()
    }
}
