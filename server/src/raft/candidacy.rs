//! Whether this server stands for election.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::handle::Raft;

/// Why a server does not stand for election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Abstention {
    SlowDisk,
    FullDisk,
    /// It has stepped down because its entries did not reach its followers.
    Undelivered,
    Differs,
    /// Its clients and its leadership go to others.
    Draining,
    /// It is looking for a successor, and must not win its leadership back meanwhile.
    Transferring,
}

/// Enables and disables the Raft library's elections. Nothing else may, once this exists.
pub(crate) struct Candidacy {
    raft: Raft,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The server does not know its ensemble's decisions yet, so it never stands.
    is_joining: bool,
    against: BTreeSet<Abstention>,
    /// There is no leader, and apparently no other server can win. This overrides `against`, but not `is_joining`.
    is_needed: bool,
}

impl State {
    fn stands(&self) -> bool {
        !self.is_joining && (self.against.is_empty() || self.is_needed)
    }
}

impl Candidacy {
    pub(crate) fn new(raft: &Raft, is_joining: bool) -> Self {
        raft.runtime_config().elect(!is_joining);
        let state = State {
            is_joining,
            ..State::default()
        };
        Self {
            raft: raft.clone(),
            state: Mutex::new(state),
        }
    }

    pub(crate) fn stands(&self) -> bool {
        self.state.lock().stands()
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.abstains_for(Abstention::Draining)
    }

    pub(crate) fn abstains_for(&self, reason: Abstention) -> bool {
        self.state.lock().against.contains(&reason)
    }

    /// Adds or removes a reason not to stand for election.
    pub(crate) fn abstain(&self, reason: Abstention, abstains: bool) {
        self.update(|state| match abstains {
            true => drop(state.against.insert(reason)),
            false => drop(state.against.remove(&reason)),
        });
    }

    /// Until a server has joined, its data may be old and have this server as the only voter.
    pub(crate) fn on_joined(&self) {
        self.update(|state| state.is_joining = false);
    }

    /// If `is_needed`, this server stands for election even if there are reasons against it.
    pub(crate) fn set_needed(&self, is_needed: bool) {
        self.update(|state| state.is_needed = is_needed);
    }

    /// The library is told under the lock, so its setting always equals [`State::stands`].
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let stood = state.stands();
        change(&mut state);
        if state.stands() != stood {
            self.raft.runtime_config().elect(!stood);
        }
    }
}
