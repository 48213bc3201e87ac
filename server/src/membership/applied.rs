//! Keeps the roster and the usage up to date with the entries that the Raft adapter applies.

use std::sync::Arc;

use quorate_state::{Action, Configuration, State};

use super::roster::Roster;
use super::{Inputs, seats};
use crate::membership::bootstrap::contact::usage;
use crate::membership::bootstrap::contact::usage::Usage;
use crate::raft::applier::Observer;
use crate::raft::types::Membership;

/// What the membership logic derives from the log. It exists before the Raft library starts.
pub(crate) struct Applied {
    pub(crate) roster: Arc<Roster>,
    pub(super) usage: Arc<Usage>,
}

impl Applied {
    pub(crate) fn new(parts: &Inputs<'_>) -> Self {
        let usage = Arc::new(Usage::new(parts.continued));
        usage.note(
            parts
                .adapter
                .last_applied
                .is_some_and(|last| last.index > 0),
        );
        let roster = Arc::new(Roster::new(parts));
        Self { roster, usage }
    }
}

impl Observer for Applied {
    fn on_command(&self, index: u64, action: &Action) {
        self.roster.on_command(index, action);
        self.usage.note(usage::is_client_write(action));
    }

    fn on_membership(&self, membership: &Membership) -> Option<Configuration> {
        self.roster.on_membership(membership);
        self.usage.note(usage::is_client_change(membership));
        seats::configuration(membership)
    }

    fn on_applied(&self, last: Option<u64>) {
        self.roster.on_applied(last);
    }

    fn on_snapshot(&self, state: &State, last: Option<u64>, membership: &Membership) {
        self.roster.on_snapshot(state, last, membership);
        self.usage.note(last.is_some_and(|index| index > 0));
    }
}
