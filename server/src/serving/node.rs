//! The parts of a running server, which clients, peers and administrators are served from.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::Zxid;

use super::drain::Drain;
use super::inside::Inside;
use super::kv::KvShared;
use super::memory::{Backstop, MemoryBudget};
use super::room::Others;
use super::session_throttle::SessionThrottle;
use super::slots::ConnectionSlots;
use super::trace_mask::TraceMask;
use crate::config::Settings;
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

/// A running server. Every part that changes is a shared handle, so a clone refers to the same server.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) config: Settings,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,

    pub(crate) replica: Arc<Replica>,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) membership: Arc<Cluster>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) health: Arc<Health>,
    pub(crate) leadership: Arc<LeadershipManager>,
    pub(crate) log: Arc<Log>,
    pub(crate) sessions: Arc<SessionTracker>,
    pub(crate) kv: Arc<KvShared>,

    pub(crate) authentication: Arc<Authentication>,
    /// Failed logins, which delay further attempts.
    pub(crate) failures: Arc<Failures>,
    pub(crate) audit: AuditLog,
    pub(crate) tls: ServerTls,
    pub(crate) http_tls: HttpTls,
    /// Why the keytab cannot be read, if it cannot.
    pub(crate) keytab_failure: Arc<Mutex<Option<String>>>,

    /// A `reconfig` may change it.
    pub(crate) client_address: Arc<Mutex<SocketAddr>>,
    pub(crate) secure_client_address: Option<SocketAddr>,
    /// Counts the connections of all client ports.
    pub(crate) connections: Arc<ConnectionSlots>,
    pub(crate) inside: Arc<Inside>,
    pub(crate) session_throttle: Arc<SessionThrottle>,
    pub(crate) drain: Arc<Drain>,
    pub(crate) others: Arc<Others>,
    pub(crate) trace_mask: Arc<TraceMask>,

    pub(crate) traffic: Arc<Traffic>,
    /// The last change of the limits that are in force.
    pub(crate) limits_zxid: Arc<Mutex<Option<Zxid>>>,
    pub(crate) proposal_budget: Arc<ProposalBudget>,
    pub(crate) memory_budget: MemoryBudget,
    pub(crate) backstop: Arc<Backstop>,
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
    pub(crate) fn is_ensemble(&self) -> bool {
        self.config.is_ensemble() || self.membership.quorum_size() > 1
    }

    /// Returns true if this server has no quorum, and serves reads to clients that accept that.
    pub(crate) fn is_read_only(&self) -> bool {
        self.config.read_only_mode_enabled
            && self.readiness.is_cut_off()
            && !self.replica.is_out_of_memory()
    }
}
