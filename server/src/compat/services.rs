//! [`Services`], the released view of a [`Node`].
//!
//! Its fields are handles to the node's own parts, and its methods call the node's. A program can take a stopped server's
//! `Services` apart and build another from the pieces. Such a value gets a temporary node with its own fields for each call.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, ptr};

use parking_lot::Mutex;
use quorate_protocol::SessionId;
use quorate_state::kv::{Answer, Caller, Request, Store};

use super::config::{Config, ExtraConfig};
use crate::consensus::Consensus;
use crate::locks::{HistoryQuery, Lock, Locks};
use crate::metrics::Metrics;
use crate::replica::Replica;
use crate::replica::budget::ProposalBudget;
use crate::replica::outbox::Disconnect;
use crate::replica::session_tracker::SessionTracker;
use crate::security::audit::AuditLog;
use crate::security::authentication::Authentication;
use crate::security::authentication::failures::Failures;
use crate::security::tls::ServerTls;
use crate::serving::admission::Service;
use crate::serving::drain::{Drain, Left};
use crate::serving::inside::Inside;
use crate::serving::kv::KvError;
use crate::serving::kv_members::{KvMember, MemberChange, MemberError};
use crate::serving::locks::LockHistory;
use crate::serving::memory::in_memory;
use crate::serving::node::Node;
use crate::serving::room::{Others, Writes};
use crate::serving::session_throttle::SessionThrottle;
use crate::serving::slots::ConnectionSlots;
use crate::serving::trace_mask::{MaskHolder, TraceMask};
use crate::storage::log::Log;
use crate::system::clock::Clock;
use crate::traffic::Usage;

/// The parts of a running server, from [`Server::services`](crate::Server::services).
pub struct Services {
    pub config: Config,
    pub replica: Arc<Replica>,
    pub consensus: Arc<Consensus>,
    pub proposal_budget: Arc<ProposalBudget>,
    pub sessions: Arc<SessionTracker>,
    pub metrics: Arc<Metrics>,
    pub log: Arc<Log>,
    pub authentication: Arc<Authentication>,
    /// Failed logins. Code that checks a password records a failure here, and waits before it responds.
    pub failures: Arc<Failures>,
    pub audit: AuditLog,
    pub clock: Arc<dyn Clock>,
    /// The address of the client port. A `reconfig` may change it.
    pub client_address: Arc<Mutex<SocketAddr>>,
    /// The address of the TLS client port, if there is a separate one.
    pub secure_client_address: Option<SocketAddr>,
    pub tls: ServerTls,
    /// The value that the `gtmk` and `stmk` commands show and set.
    pub trace_mask: AtomicI64,
    pub drain: Drain,
    pub others: Others,
    pub session_throttle: SessionThrottle,
    /// Counts the connections of all client ports.
    pub connections: Arc<ConnectionSlots>,
    pub kv: KvRequests,
    pub inside: Inside,
}

/// The opaque state that the etcd requests of a server share.
// Programs cannot create this type, so it also links every `Services` to a node.
pub struct KvRequests {
    node: Arc<Node>,
    extra_config: ExtraConfig,
    /// The view that was made from `node`. This reference prevents changes in place, and the reuse of its address.
    view: Weak<Services>,
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Services").finish_non_exhaustive()
    }
}

impl fmt::Debug for KvRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvRequests").finish_non_exhaustive()
    }
}

impl MaskHolder for Services {
    fn mask(&self) -> &AtomicI64 {
        &self.trace_mask
    }
}

impl Services {
    /// Creates the one view of `node`.
    pub(super) fn of(node: &Arc<Node>) -> Arc<Self> {
        let services = Arc::new_cyclic(|view| Self {
            config: Config::from_settings(&node.config),
            replica: Arc::clone(&node.replica),
            consensus: Arc::clone(&node.consensus),
            proposal_budget: Arc::clone(&node.proposal_budget),
            sessions: Arc::clone(&node.sessions),
            metrics: Arc::clone(&node.metrics),
            log: Arc::clone(&node.log),
            authentication: Arc::clone(&node.authentication),
            failures: Arc::clone(&node.failures),
            clock: Arc::clone(&node.clock),
            client_address: Arc::clone(&node.client_address),
            connections: Arc::clone(&node.connections),
            secure_client_address: node.secure_client_address,
            audit: node.audit.clone(),
            tls: node.tls.clone(),
            trace_mask: AtomicI64::default(),
            drain: node.drain.share(),
            others: node.others.share(),
            session_throttle: node.session_throttle.share(),
            inside: node.inside.share(),
            kv: KvRequests {
                node: Arc::clone(node),
                extra_config: ExtraConfig::from_settings(&node.config),
                view: Weak::clone(view),
            },
        });
        node.trace_mask.move_to(&services);
        services
    }

    /// Returns the node that this is a view of. It is temporary if a program has built this value.
    pub(super) fn node(&self) -> Cow<'_, Arc<Node>> {
        match ptr::eq(self, self.kv.view.as_ptr()) {
            true => Cow::Borrowed(&self.kv.node),
            false => Cow::Owned(self.temporary_node()),
        }
    }

    /// Like [`Services::node`], for a caller that keeps the node.
    pub(super) fn into_node(self: Arc<Self>) -> Arc<Node> {
        let node = self.node();
        if let Cow::Owned(node) = &node {
            node.trace_mask.move_to(&self);
        }
        node.into_owned()
    }

    #[cold]
    fn temporary_node(&self) -> Arc<Node> {
        Arc::new(Node {
            config: self.kv.extra_config.combined_with(&self.config),
            replica: Arc::clone(&self.replica),
            consensus: Arc::clone(&self.consensus),
            membership: Arc::clone(&self.consensus.membership),
            readiness: Arc::clone(&self.consensus.readiness),
            health: Arc::clone(&self.consensus.health),
            leadership: Arc::clone(&self.consensus.leadership),
            proposal_budget: Arc::clone(&self.proposal_budget),
            sessions: Arc::clone(&self.sessions),
            metrics: Arc::clone(&self.metrics),
            log: Arc::clone(&self.log),
            authentication: Arc::clone(&self.authentication),
            failures: Arc::clone(&self.failures),
            clock: Arc::clone(&self.clock),
            client_address: Arc::clone(&self.client_address),
            connections: Arc::clone(&self.connections),
            secure_client_address: self.secure_client_address,
            audit: self.audit.clone(),
            tls: self.tls.clone(),
            trace_mask: Arc::new(TraceMask::new(self.trace_mask.load(Relaxed))),
            drain: Arc::new(self.drain.share()),
            others: Arc::new(self.others.share()),
            session_throttle: Arc::new(self.session_throttle.share()),
            inside: Arc::new(self.inside.share()),
            ..Node::clone(&self.kv.node)
        })
    }

    /// Returns the settings that [`Services::config`] has no field for.
    pub fn extra_config(&self) -> &ExtraConfig {
        &self.kv.extra_config
    }

    /// Returns true if this server is part of an ensemble, by its configuration or since a `reconfig`.
    pub fn is_ensemble(&self) -> bool {
        self.node().is_ensemble()
    }

    /// Returns true if this server has no quorum, and serves reads to clients that accept that.
    pub fn is_read_only(&self) -> bool {
        self.node().is_read_only()
    }

    /// Returns the service that a client gets if it connects now.
    ///
    /// # Errors
    ///
    /// The reason why clients must use another server.
    pub fn admission(&self) -> Result<Service, Disconnect> {
        self.node().admission()
    }

    /// Returns true if connected clients may stay. A server that lags keeps them, although it admits no new ones.
    #[doc(hidden)]
    pub fn keeps_clients(&self) -> bool {
        self.node().current_service().is_ok()
    }

    /// Resolves if a request that begins now waits too long on a server that lags, so that its client should use another server.
    #[doc(hidden)]
    pub async fn until_request_is_overdue(&self) {
        self.node().readiness.until_request_is_overdue().await;
    }

    /// Returns why this server serves no clients, or `None` if it does, even if only in read-only mode.
    pub fn not_serving(&self) -> Option<String> {
        self.node().not_serving()
    }

    /// Returns why clients must move to other servers, if they must. Without other servers, clients stay.
    pub fn sends_clients_away(&self) -> Option<Disconnect> {
        self.node().sends_clients_away()
    }

    /// Returns what a drain still has to move. A standalone server keeps its clients.
    pub fn left_to_drain(&self) -> Left {
        self.node().left_to_drain()
    }

    /// Waits until a drain has nothing left to move, or until `timeout` has passed.
    pub async fn drained(&self, timeout: Duration) -> Left {
        self.node().drained(timeout).await
    }

    /// Returns whether the free disk space allows writes.
    pub fn writes(&self) -> Writes {
        self.node().writes()
    }

    /// Returns true if `etcd.quotaBytes` counts the size that etcd's database would have.
    #[doc(hidden)]
    pub fn kv_quota_counts_like_etcd(&self) -> bool {
        self.node().config.etcd.quota_like_etcd
    }

    /// Returns true if this server is so close to its memory limit that it rejects every write that adds data.
    #[doc(hidden)]
    pub fn is_low_on_memory(&self) -> bool {
        self.node().backstop.rejects_growth()
    }

    /// Reports the busiest clients and namespaces of the whole ensemble, with their rates in the last second.
    pub async fn usage(self: &Arc<Self>) -> Usage {
        self.node().usage().await
    }

    /// Returns the index of all locks and elections.
    pub fn locks(&self) -> &Arc<Locks> {
        self.replica.locks()
    }

    /// Returns the sessions that watch a lock without a queue. Its standbys are among them.
    pub async fn standbys(&self, lock: &Lock) -> BTreeSet<SessionId> {
        self.node().standbys(lock).await
    }

    /// Returns the holders of the locks at or below `path`, or of all locks if it is empty. ACLs are not checked.
    pub async fn lock_history(&self, path: &str) -> LockHistory {
        self.query_lock_history(&HistoryQuery::new(path, None, None))
            .await
    }

    /// Returns the holders that `query` selects, also without a quorum. ACLs are not checked; see
    /// [`Tenure::is_readable`](crate::locks::Tenure::is_readable).
    pub async fn query_lock_history(&self, query: &HistoryQuery) -> LockHistory {
        self.node().query_lock_history(query).await
    }

    /// Returns the etcd API's share of `quorate.memoryBudgetBytes`.
    pub fn kv_memory_budget_bytes(&self) -> usize {
        in_memory(self.node().memory_budget.etcd)
    }

    /// Polls `task` only while no long command holds the state. Every task of a client that uses the store must run this way.
    #[doc(hidden)]
    pub fn outside_pauses<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        self.replica.pause().outside(task)
    }

    /// Returns how much of `etcd.quotaBytes` the store uses.
    pub fn kv_quota_used_bytes(&self, store: &Store) -> u64 {
        self.node().kv_quota_used_bytes(store)
    }

    /// Calls `read` with this server's key-value store, which does not change meanwhile.
    ///
    /// # Errors
    ///
    /// The store is not open, or this server is out of service.
    pub fn inspect_kv<T>(&self, read: impl FnOnce(&Store) -> T) -> Result<T, KvError> {
        self.node().inspect_kv(read)
    }

    /// Replicates a request and returns its result. If the future is dropped, the request may still be applied.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn write_kv(&self, caller: Caller, request: Request) -> Result<Answer, KvError> {
        self.node().write_kv(caller, request).await
    }

    /// Like [`Services::write_kv`], but does not send or resend the request once the target of `waits` is dropped.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn write_kv_while(
        &self,
        waits: Weak<()>,
        caller: Caller,
        request: Request,
    ) -> Result<Answer, KvError> {
        self.node().write_kv_while(waits, caller, request).await
    }

    /// Waits until this server has applied every write that any server acknowledged before the call. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn catch_up_kv(&self) -> Result<(), KvError> {
        self.node().catch_up_kv().await
    }

    /// Opens the store once all members support it, and records that this server's etcd API is at `port`. Cancel safe.
    pub async fn open_kv(&self, port: u16) {
        self.node().open_kv(port).await;
    }

    /// Has no effect. Large transactions need no preparation: servers remember which features their peers have confirmed.
    pub async fn prepare_large_kv_transactions(&self) {}

    /// Lists the members as far as this server knows them.
    ///
    /// # Errors
    ///
    /// [`KvError`]: the store is not open, or this server is out of service.
    pub fn kv_members(&self) -> Result<Vec<KvMember>, KvError> {
        self.node().kv_members()
    }

    /// Changes the members for an etcd client at `address`. Returns the server that was changed, and the new members.
    ///
    /// # Errors
    ///
    /// [`MemberError`].
    pub async fn change_kv_members(
        &self,
        caller: &Caller,
        address: IpAddr,
        change: &MemberChange,
    ) -> Result<(u64, Vec<KvMember>), MemberError> {
        self.node().change_kv_members(caller, address, change).await
    }

    /// Lists this server's name, and promotes it if it was added as a voter. Returns when nothing is left to do. Cancel safe.
    pub async fn settle_kv_member(&self) {
        self.node().settle_kv_member().await;
    }

    /// Resolves when this server accepts writes, is listed with its name, and has the vote that it was added with. Cancel safe.
    #[doc(hidden)]
    pub async fn until_kv_member_is_ready(&self) {
        self.node().until_kv_member_is_ready().await;
    }
}
