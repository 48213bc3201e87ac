//! The released functions that take or return the frozen [`Command`] or [`Action`]. Each converts, and calls its internal form.

use std::sync::Arc;

use quorate_protocol::Zxid;
use quorate_state::internal::Scope;
use quorate_state::{Action, Applied, Command, State};

use crate::consensus::{Consensus, Stopped};
use crate::metrics::creates_sequential;
use crate::raft::forwarding::OnRejection;
use crate::repair::history::{Chain, HistoryError, Timeline};
use crate::replica::{Committed, CommittedEntry, Outcome, Replica};

/// Returns true if an action may create sequential znodes.
pub fn makes_sequential(action: &Action) -> bool {
    matches!(action, Action::Write { write, .. } if creates_sequential(write))
}

impl Consensus {
    /// Builds a command of one of this server's connections, with the current time.
    pub fn command(&self, connection: u64, sequence: u64, action: Action) -> Command {
        let command = self.new_command(connection, sequence, action.into());
        Command::try_from(command).expect("a released action converts back")
    }

    /// Proposes a decision that this server made as the leader of `term`. It gets into the log in that term or never, in which
    /// case `on_rejection` is notified.
    ///
    /// # Errors
    ///
    /// [`Stopped`].
    pub async fn propose_own(
        &self,
        term: u64,
        action: Action,
        on_rejection: Option<Arc<dyn OnRejection>>,
    ) -> Result<(), Stopped> {
        self.propose_as_leader(term, action.into(), on_rejection)
            .await
    }
}

impl Replica {
    /// Applies committed entries in log order, and records the outcomes of this server's own commands in `outcome`.
    pub fn apply(&self, entries: impl IntoIterator<Item = Committed>, outcome: &mut Outcome) {
        let entries = entries.into_iter().map(|entry| CommittedEntry {
            zxid: entry.zxid,
            term: entry.term,
            command: entry.command.map(Into::into),
            configuration: entry.configuration,
        });
        self.apply_entries(entries, outcome);
    }
}

impl Timeline {
    /// Replays the whole history and shows each command with its zxid, its result and the state after it. After a gap or a
    /// damaged file, it continues from the next snapshot. A command that [`Command`] cannot represent is applied, but not shown.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: an entry cannot be applied.
    pub fn replay(
        &self,
        mut show: impl FnMut(Zxid, &Command, &Applied, &State),
    ) -> Result<Chain, HistoryError> {
        self.replay_all(
            &Scope::All,
            false,
            &mut |zxid, _, command, applied, state| {
                if let Ok(command) = Command::try_from(command.clone()) {
                    show(zxid, &command, applied, state);
                }
            },
        )
    }
}
