//! A copy of the parts of the state that a peer handshake needs.
//!
//! A handshake must not wait for the state's lock. During a long apply, the server could then neither open nor accept a
//! connection to a peer, so it could not vote, and its links would look broken.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_state::State;

/// As of the last finished apply.
#[derive(Debug, Default)]
pub(crate) struct HandshakeFacts(Mutex<Facts>);

#[derive(Debug, Default)]
struct Facts {
    incarnations: BTreeMap<u64, u64>,
    has_kv: bool,
}

impl HandshakeFacts {
    pub(super) fn of(state: &State) -> Self {
        let facts = Self::default();
        facts.update(state);
        facts
    }

    /// Called before the state's write lock is released.
    pub(super) fn update(&self, state: &State) {
        let mut facts = self.0.lock();
        facts.has_kv = state.kv().is_some();
        if facts.incarnations != *state.incarnations() {
            facts.incarnations.clone_from(state.incarnations());
        }
    }

    pub(crate) fn incarnation_of(&self, server: u64) -> Option<u64> {
        self.0.lock().incarnations.get(&server).copied()
    }

    pub(crate) fn has_kv(&self) -> bool {
        self.0.lock().has_kv
    }
}
