//! Cluster membership: rejoin, and the reconciliation of the actual members with the desired ones.
//!
//! `rules` has the decisions, as pure functions. The other modules gather their inputs and execute their outcomes through
//! the Raft adapter in `raft/`. The public modules keep their released paths under [`crate::consensus`].

pub(crate) mod applied;
pub mod bootstrap;
pub(crate) mod capacity;
pub(crate) mod change;
pub(crate) mod client_reconfig;
mod from_server_lines;
mod lines_file;
pub(crate) mod peer_admission;
pub mod plan;
mod reconciler;
pub(crate) mod record;
mod rejoin;
mod removal;
pub(crate) mod roster;
pub(crate) mod rules;
pub(crate) mod seats;
pub(crate) mod server_lines;
pub mod status;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use tokio::sync::watch;
use tokio::time::Instant;

use self::applied::Applied;
use self::reconciler::Pending;
use self::record::MemberRecord;
use self::roster::Roster;
pub(crate) use self::seats::configuration;
use self::server_lines::ServerLines;
use crate::config::Config;
use crate::membership::bootstrap::contact::exchange::Exchange;
use crate::membership::bootstrap::contact::formation::Plan;
use crate::membership::bootstrap::contact::rivals::Rivals;
use crate::membership::bootstrap::contact::rollback::Rollback;
use crate::membership::bootstrap::contact::usage::Usage;
use crate::peers::Peers;
use crate::peers::wire::StatusAsked;
use crate::raft::background::Tasks;
use crate::raft::handle::Raft;
use crate::raft::leadership::Leadership;
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::start::Resources;
use crate::raft::timings::{LISTED_WITHIN, RETRY};
use crate::raft::types::{Membership, Stage};
use crate::raft::zxids::Zxids;
use crate::raft::{Author, applier, compaction};
use crate::replica::Replica;
use crate::storage::data_dir::Continued;
use crate::storage::snapshots::SnapshotStore;
use crate::system::clock::Clock;

/// The settings that determine the desired members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberRules {
    /// `reconfigEnabled`: clients change the members, and the `server.N` lines do not.
    pub reconfig_enabled: bool,
    /// The `server.N` lines. Without any, this server is standalone and cannot be joined.
    pub lines: ServerLines,
}

impl MemberRules {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            reconfig_enabled: config.reconfig_enabled,
            lines: ServerLines::new(&config.members),
        }
    }

    /// Returns true if clients have changed the members, so that the lines no longer count.
    pub(crate) fn is_by_reconfig(&self, now: &Membership) -> bool {
        self.reconfig_enabled && seats::was_reconfigured(now) && !self.lines.is_empty()
    }
}

/// A program that embeds a server can hold on to its parts after the shutdown. Those must not keep calling its peers.
struct StopsDialling<'a>(&'a Peers);

impl Drop for StopsDialling<'_> {
    fn drop(&mut self) {
        self.0.keep_lanes_open(None);
    }
}

/// What the membership logic starts from. `Parts` documents the fields.
pub(crate) struct Inputs<'a> {
    pub(crate) adapter: &'a Resources<'a>,
    pub(crate) data: u64,
    pub(crate) cluster: u64,
    pub(crate) continued: Continued,
    pub(crate) is_joining: bool,
    pub(crate) lost_up_to: Option<u64>,
    pub(crate) joined_at: Option<(u64, u64)>,
    pub(crate) member_record: Option<&'a MemberRecord>,
    pub(crate) member_rules: &'a MemberRules,
    pub(crate) exchange: &'a Arc<Exchange>,
    pub(crate) plan: &'a Plan,
    pub(crate) peers: &'a Peers,
    pub(crate) clock: &'a Arc<dyn Clock>,
}

/// A running server's view of the membership, and its part in changing it.
pub struct Cluster {
    pub(crate) raft: Raft,
    pub(crate) server: u64,
    /// The ensemble's id.
    pub(crate) id: u64,
    pub(crate) peers: Peers,
    pub(crate) replica: Arc<Replica>,
    zxids: Arc<Zxids>,
    clock: Arc<dyn Clock>,
    contact: Arc<QuorumContact>,
    author: Author,
    pub(crate) roster: Arc<Roster>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) rivals: Rivals,
    pub(crate) rollback: Rollback,
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) compaction: Arc<compaction::Progress>,
    /// The last zxid that was applied before this server began to serve.
    pub(crate) started_at: Zxid,
    pub(crate) settled: watch::Receiver<bool>,
    pub(crate) capacities: watch::Sender<capacity::Table>,
    rules: MemberRules,
    /// The current `server.N` lines; those in `rules` are from startup.
    pub(crate) lines: watch::Sender<ServerLines>,
    /// Whether this server was at the address that the ensemble has for it when it first knew one.
    began_at_its_address: OnceLock<bool>,
    /// Whether it has been at that address since it started.
    was_at_its_address: AtomicBool,
    /// When this server began to wait for the members to list it, if it is new to them.
    unlisted_since: Option<Instant>,
    /// A client's reconfig is in flight.
    is_reconfiguring: AtomicBool,
    /// Held while a step of the reconciler is decided and executed.
    pub(crate) reconciling: tokio::sync::Mutex<()>,
    pending: Mutex<Option<Pending>>,
}

impl Cluster {
    /// Returns true if this server has just been in contact with its leader, and that leader recently with a quorum.
    pub(crate) fn has_quorum(&self) -> bool {
        let (view, now) = (self.raft.view(), Instant::now());
        self.contact.leadership(&view, now) != Leadership::Unknown
            && self.contact.is_kept(&view, now)
    }

    /// Starts the tasks that follow and reconcile the membership.
    pub(crate) fn start(
        (raft, contact): (&Raft, &Arc<QuorumContact>),
        shared: &applier::Shared,
        applied: &Applied,
        author: &Author,
        settled: watch::Receiver<bool>,
        parts: &Inputs<'_>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let rules = parts.member_rules.clone();
        let is_unlisted = *parts.plan == Plan::Join { is_listed: false };
        let cluster = Arc::new(Self {
            raft: raft.clone(),
            server: parts.adapter.server,
            id: parts.cluster,
            peers: parts.peers.clone(),
            replica: Arc::clone(parts.adapter.replica),
            zxids: Arc::clone(&shared.zxids),
            clock: Arc::clone(parts.clock),
            contact: Arc::clone(contact),
            author: author.clone(),
            roster: Arc::clone(&applied.roster),
            usage: Arc::clone(&applied.usage),
            rivals: Rivals::default(),
            rollback: Rollback::default(),
            exchange: Arc::clone(parts.exchange),
            snapshots: parts.adapter.snapshots.clone(),
            compaction: Arc::clone(&shared.progress),
            started_at: parts.adapter.replica.last_zxid(),
            settled,
            capacities: watch::Sender::new(capacity::Table::new(parts.adapter.server)),
            lines: watch::Sender::new(rules.lines.clone()),
            rules,
            began_at_its_address: OnceLock::new(),
            was_at_its_address: AtomicBool::new(false),
            unlisted_since: is_unlisted.then(Instant::now),
            is_reconfiguring: AtomicBool::new(false),
            reconciling: tokio::sync::Mutex::new(()),
            pending: Mutex::new(None),
        });
        tasks.spawn(Arc::clone(&cluster).follow_membership());
        tasks.spawn(Arc::clone(&cluster).reconcile());
        tasks.spawn(Arc::clone(&cluster).watch_rivals());
        tasks.spawn(Arc::clone(&cluster).report_membership());
        tasks.spawn(Arc::clone(&cluster).watch_for_rollback());
        parts.exchange.set_cluster(&cluster);
        if let Some(record) = parts.member_record.cloned() {
            tasks.spawn(MemberRecord::keep(record, Arc::clone(&cluster)));
        }
        cluster
    }

    /// Makes the peers and their addresses follow the membership in the log. Stops the Raft library's timers while this
    /// server is standalone.
    async fn follow_membership(self: Arc<Self>) {
        let mut changes = self.raft.changes();
        let _stops_dialling = StopsDialling(&self.peers);
        loop {
            let now = self.raft.view();
            let others = now.others();
            self.roster.forget_all_but(now.members());
            // A leader without peers sends and receives nothing, but the library would still wake
            // up for each heartbeat.
            let is_alone = now.leads() && others.is_empty();
            self.raft.runtime_config().tick(!is_alone);
            self.peers.traffic.set_voters(now.server, now.voter_sets());
            // Without a membership there are no peers.
            if !others.is_empty() {
                let addresses = self.agreed_addresses(now.members());
                self.peers.book().set_agreed(addresses);
                self.peers.set_members(&others);
            }
            let own = now.members().get_node(&now.server);
            let is_member = own.is_some_and(|it| it.stage != Stage::Leaving) && !others.is_empty();
            let voters = now.voters();
            self.peers
                .keep_lanes_open(is_member.then_some((now.server, &voters)));
            if !changes.next().await {
                return;
            }
        }
    }

    /// The members' addresses according to the ensemble. They are needed for members without a
    /// `server.N` line here: a `reconfig` has added them, or the lines are being changed by a rolling restart.
    ///
    /// Empty if this server is not at the address that the ensemble has for it: a copy of the data
    /// that is started elsewhere must not find the original ensemble.
    fn agreed_addresses(&self, now: &Membership) -> BTreeMap<u64, String> {
        if now.nodes().next().is_none() {
            return BTreeMap::new();
        }
        let is_there = || self.lines.borrow().is_at_agreed_address(now, self.server);
        // Copies of several servers replace the addresses in their data by their own before they
        // have removed the servers that were not copied. So the first comparison counts.
        let is_there = match self.rules.reconfig_enabled {
            // Clients may replace all peers that its lines name, which does not make it a copy.
            true => {
                let is_there = is_there();
                self.was_at_its_address.fetch_or(is_there, Relaxed) || is_there
            }
            false => *self.began_at_its_address.get_or_init(is_there),
        };
        if !is_there {
            return BTreeMap::new();
        }
        let others = now.nodes().filter(|(id, _)| **id != self.server);
        others
            .map(|(id, node)| (*id, node.peer_address()))
            .collect()
    }

    /// Resolves when this server's log names its data directory, on disk. Cancel safe.
    ///
    /// A directory that was rolled back must also have caught up.
    pub(crate) async fn until_named(&self) {
        if self.roster.is_rolled_back() {
            self.settled.clone().wait_for(|it| *it).await.ok();
            self.roster.on_caught_up();
        }
        while !self.roster.is_durably_named().await {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Returns true if this server is new to its ensemble, and waits until the members list it.
    pub(crate) fn awaits_listing(&self) -> bool {
        let waits = |since: Instant| since.elapsed() >= LISTED_WITHIN;
        self.unlisted_since.is_some_and(waits) && !self.has_members()
    }

    /// A server without data has no members until a leader connects.
    pub(crate) fn has_members(&self) -> bool {
        self.raft.view().members().nodes().next().is_some()
    }

    /// Returns true if a server is in the membership.
    pub(crate) fn has(&self, server: u64) -> bool {
        self.raft.view().members().get_node(&server).is_some()
    }

    /// This server's request for a peer's status.
    pub(crate) fn status_request(&self) -> StatusAsked {
        StatusAsked {
            server: self.server,
            cluster: self.id,
            ..StatusAsked::default()
        }
    }
}

#[cfg(test)]
mod tests;
