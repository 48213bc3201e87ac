//! The parts of a running server, which clients, peers and administrators are served from.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use parking_lot::Mutex;
use quorate_protocol::Zxid;

use super::capacity::CapacityGuard;
use super::drain::Drain;
use super::inside::Inside;
use super::kv::KvShared;
use super::memory::{MemoryBudget, MemoryGuard};
use super::room::Others;
use super::session_throttle::SessionThrottle;
use super::slots::ConnectionSlots;
use crate::config::Config;
use crate::consensus::Consensus;
use crate::health::{Health, Readiness};
use crate::leadership::LeadershipManager;
use crate::membership::Cluster;
use crate::metrics::Metrics;
use crate::replica::Replica;
use crate::replica::budget::ProposalBudget;
use crate::replica::session_tracker::SessionTracker;
use crate::security::audit::AuditLog;
use crate::security::authentication::Authentication;
use crate::security::authentication::failures::Failures;
use crate::security::tls::{CredentialSet, HttpTls, ServerTls};
use crate::storage::log::Log;
use crate::system::clock::Clock;
use crate::traffic::Traffic;

/// ZooKeeper's default trace mask, 306 in decimal.
pub(crate) const TRACE_MASK_DEFAULT: i64 = 0o462;

/// The parts of a running server, from [`Server::node`](crate::Server::node).
pub struct Node {
    pub config: Config,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,

    pub replica: Arc<Replica>,
    pub consensus: Arc<Consensus>,
    pub membership: Arc<Cluster>,
    pub readiness: Arc<Readiness>,
    pub health: Arc<Health>,
    pub leadership: Arc<LeadershipManager>,
    pub log: Arc<Log>,
    pub sessions: Arc<SessionTracker>,
    pub kv: Arc<KvShared>,

    pub authentication: Arc<Authentication>,
    /// Failed logins, which delay further attempts.
    pub failures: Arc<Failures>,
    pub audit: AuditLog,
    pub tls: ServerTls,
    pub http_tls: HttpTls,
    /// Why the keytab cannot be read, if it cannot.
    pub keytab_failure: Arc<Mutex<Option<String>>>,

    /// A `reconfig` may change it.
    pub client_address: Arc<Mutex<SocketAddr>>,
    pub secure_client_address: Option<SocketAddr>,
    /// Counts the connections of all client ports.
    pub connections: Arc<ConnectionSlots>,
    pub inside: Inside,
    pub session_throttle: SessionThrottle,
    pub drain: Drain,
    pub others: Others,
    /// The value that the `gtmk` and `stmk` commands show and set. It traces nothing.
    pub trace_mask: AtomicI64,

    pub traffic: Arc<Traffic>,
    /// The last change of the limits that are in force.
    pub limits_zxid: Arc<Mutex<Option<Zxid>>>,
    pub proposal_budget: Arc<ProposalBudget>,
    pub memory_budget: MemoryBudget,
    pub backstop: Arc<MemoryGuard>,
    pub capacity: CapacityGuard,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").finish_non_exhaustive()
    }
}

impl Node {
    /// Returns the TLS credentials of all ports.
    pub(crate) fn credentials(&self) -> CredentialSet {
        self.tls.with(&self.http_tls)
    }

    /// Describes each file that restricts access and could not be reloaded.
    pub(crate) fn reload_failures(&self) -> Vec<String> {
        let tls = self.credentials().reload_failures().into_iter();
        tls.chain(self.keytab_failure.lock().clone()).collect()
    }

    /// Returns true if this server is part of an ensemble, by its configuration or since a `reconfig`.
    pub fn is_ensemble(&self) -> bool {
        self.config.is_ensemble() || self.membership.quorum_size() > 1
    }

    /// Returns true if this server has no quorum, and serves reads to clients that accept that.
    pub(crate) fn is_read_only(&self) -> bool {
        self.config.read_only_mode_enabled && self.readiness.is_cut_off()
    }
}
