//! The parts of a running server that clients and administrators are served from.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use parking_lot::Mutex;

use crate::config::{Config, ExtraConfig, Settings};
use crate::consensus::Consensus;
use crate::metrics::Metrics;
use crate::replica::Replica;
use crate::replica::budget::ProposalBudget;
use crate::replica::session_tracker::SessionTracker;
use crate::security::audit::AuditLog;
use crate::security::authentication::Authentication;
use crate::security::authentication::failures::Failures;
use crate::security::tls::ServerTls;
use crate::serving::drain::Drain;
use crate::serving::inside::Inside;
use crate::serving::kv::KvRequests;
use crate::serving::room::Others;
use crate::serving::session_throttle::SessionThrottle;
use crate::serving::slots::ConnectionSlots;
use crate::storage::log::Log;
use crate::system::clock::Clock;
use crate::traffic::Traffic;

/// ZooKeeper's default trace mask (decimal 306): it is kept and shown, and traces nothing here.
pub const TRACE_MASK_DEFAULT: i64 = 0o462;

pub struct Services {
    pub config: Config,
    pub replica: Arc<Replica>,
    pub consensus: Arc<Consensus>,
    pub proposal_budget: Arc<ProposalBudget>,
    pub sessions: Arc<SessionTracker>,
    pub metrics: Arc<Metrics>,
    pub log: Arc<Log>,
    pub authentication: Arc<Authentication>,
    /// Whoever judges passwords notes the wrong ones here, and waits before it answers.
    pub failures: Arc<Failures>,
    pub audit: AuditLog,
    pub clock: Arc<dyn Clock>,
    /// Where clients connect. A `reconfig` may change it.
    pub client_address: Arc<Mutex<SocketAddr>>,
    /// Where those connect that speak TLS, if they have a port of their own.
    pub secure_client_address: Option<SocketAddr>,
    pub tls: ServerTls,
    /// What the `gtmk` and `stmk` commands show and set.
    pub trace_mask: AtomicI64,
    pub drain: Drain,
    pub others: Others,
    pub session_throttle: SessionThrottle,
    /// Of all ports for clients.
    pub connections: Arc<ConnectionSlots>,
    pub kv: KvRequests,
    pub inside: Inside,
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Services").finish_non_exhaustive()
    }
}

impl Services {
    /// The settings that [`Services::config`] has no field for.
    pub fn extra_config(&self) -> &ExtraConfig {
        &self.inside.extra_config
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.inside.settings
    }

    pub(crate) fn traffic(&self) -> &Arc<Traffic> {
        &self.inside.traffic
    }

    /// By its configuration, or since a `reconfig`.
    pub fn is_ensemble(&self) -> bool {
        self.config.is_ensemble() || self.consensus.members().quorum_size() > 1
    }

    /// Whether clients that agree to it may read here, though no majority is heard.
    pub fn is_read_only(&self) -> bool {
        self.config.read_only_mode_enabled && self.consensus.is_cut_off()
    }
}
