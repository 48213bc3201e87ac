//! The health of a candidate, for a liveness probe.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_client::LeaseInstant;

use crate::lock::layout::token::FencingToken;
use crate::lock::lease::handle::Lease;

/// A handle to a candidate's health, for liveness probes. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Health(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    standing: usize,
    /// A campaign or a `run` method has ended with an error or a panic, and there has been no campaign since.
    has_failed: bool,
    /// The last term, and those before whose work has not ended.
    terms: Vec<Lease>,
}

/// The state of a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthState {
    /// The candidate is not campaigning.
    Idle,
    /// The candidate is campaigning but is not the leader.
    Standing,
    /// The candidate is the leader.
    Leading {
        /// The term's token.
        token: FencingToken,
        /// The current deadline for the leader's work.
        until: LeaseInstant,
    },
    /// The lease has ended but the work is still running. Restart the process.
    Overdue {
        /// The term's token.
        token: FencingToken,
    },
}

impl Health {
    /// Returns the current state.
    pub fn state(&self) -> HealthState {
        let state = self.0.lock();
        let is_overdue = |lease: &&Lease| !lease.is_held() && lease.is_at_work();
        if let Some(lease) = state.terms.iter().find(is_overdue) {
            return HealthState::Overdue {
                token: lease.token(),
            };
        }
        match state.terms.last() {
            Some(lease) if lease.is_held() => HealthState::Leading {
                token: lease.token(),
                until: lease.deadline(),
            },
            _ if state.standing > 0 => HealthState::Standing,
            _ => HealthState::Idle,
        }
    }

    /// Returns `false` if work is still running after its lease has ended, or if `campaign` or a `run` method has ended with an error or
    /// a panic and the candidate has not campaigned since. Use it as a liveness probe.
    pub fn is_live(&self) -> bool {
        match self.state() {
            HealthState::Overdue { .. } => false,
            HealthState::Idle => !self.0.lock().has_failed,
            HealthState::Standing | HealthState::Leading { .. } => true,
        }
    }

    pub(super) fn stands(&self) -> Standing {
        let mut state = self.0.lock();
        state.standing += 1;
        state.has_failed = false;
        Standing(self.clone())
    }

    pub(super) fn on_failed(&self) {
        self.0.lock().has_failed = true;
    }

    pub(super) fn leads(&self, lease: &Lease) {
        let terms = &mut self.0.lock().terms;
        terms.retain(Lease::is_at_work);
        terms.push(lease.clone());
    }
}

/// Stands for election until it is dropped.
pub(super) struct Standing(Health);

impl Drop for Standing {
    fn drop(&mut self) {
        self.0.0.lock().standing -= 1;
    }
}
