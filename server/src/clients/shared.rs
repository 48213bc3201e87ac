//! What all client connections share.

use std::fmt;
use std::sync::Arc;

use super::behind_warning::BehindWarning;
use super::settings::ConnectionSettings;
use crate::replica::budget::buffers::BufferBudget;
use crate::replica::budget::{ReceiveBudget, SendBudget};
use crate::security::authentication::kerberos::Kerberos;
use crate::serving::memory::in_memory;
use crate::serving::node::Node;
use crate::system::log_limit::LogLimit;
use crate::system::random::Randomness;

pub(super) struct Shared {
    pub(super) server: Arc<Node>,
    pub(super) settings: Arc<ConnectionSettings>,
    pub(super) randomness: Arc<dyn Randomness>,
    pub(super) send_budget: Arc<SendBudget>,
    pub(super) receive_budget: ReceiveBudget,
    pub(super) buffer_budget: Arc<BufferBudget>,
    pub(super) behind_warning: BehindWarning,
    pub(super) tls_refusals: LogLimit,
    pub(super) login_refusals: LogLimit,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl Shared {
    pub(super) fn new(server: Arc<Node>, randomness: Arc<dyn Randomness>) -> Self {
        let config = &server.config;
        let settings = ConnectionSettings {
            kerberos: config.kerberos.as_ref().map(Kerberos::new),
            ..ConnectionSettings::new(config, Arc::clone(&server.authentication))
        };
        let memory = server.memory_budget;
        Self {
            send_budget: Arc::new(SendBudget::new(in_memory(memory.responses))),
            receive_budget: ReceiveBudget::new(in_memory(memory.requests)),
            buffer_budget: Arc::new(BufferBudget::new(in_memory(memory.buffers))),
            behind_warning: BehindWarning::default(),
            tls_refusals: LogLimit::default(),
            login_refusals: LogLimit::default(),
            settings: Arc::new(settings),
            server,
            randomness,
        }
    }

    /// The memory that requests may hold temporarily, or 0 if that is not measured.
    pub(super) fn spare_bytes(&self) -> usize {
        let backstop = &self.server.backstop;
        let spare = backstop
            .data_headroom()
            .map_or(0, |_| backstop.spare_bytes());
        in_memory(spare.max(0).unsigned_abs())
    }

    /// Buffers may also take a third of the spare memory: what they take is no longer spare.
    pub(super) fn is_short_of_buffers(&self) -> bool {
        self.buffer_budget.is_short(|| self.spare_bytes() / 2)
    }

    pub(super) fn random_bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.randomness.fill(&mut bytes);
        bytes
    }
}
