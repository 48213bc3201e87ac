//! The entry to the write path for both ports and for administrators.
//!
//! A command waits for its connection's turn, then for capacity in the proposal budget, and is then proposed. Checks that
//! reject a write come earlier, because their order and their errors belong to each protocol.

use std::sync::Weak;

use bytes::Bytes;

use super::capacity::WindowShare;
use super::node::Node;
use crate::raft::proposals::Held;
use crate::replica::budget::Admission;
use crate::traffic::fairness::Turn;

/// An encoded command that has not been proposed yet.
#[derive(Debug)]
pub(crate) struct Submission {
    connection: u64,
    sequence: u64,
    pub(crate) command: Bytes,
    /// If set, the command is not sent or resent once the caller is dropped.
    pub(crate) caller: Option<Weak<()>>,
    /// Its place among the writes of other connections. Without one, it does not wait for them.
    pub(crate) turn: Option<Turn>,
    pub(crate) window_share: WindowShare,
}

impl Submission {
    pub(crate) fn new(connection: u64, sequence: u64, command: Bytes) -> Self {
        Self {
            connection,
            sequence,
            command,
            caller: None,
            turn: None,
            window_share: None,
        }
    }

    pub(crate) fn waits_for_turn(&self) -> bool {
        matches!(self.turn, Some(Turn::Later(_)))
    }

    /// Waits for the connection's turn. Cancel safe.
    pub(crate) async fn wait_for_turn(&mut self) {
        if let Some(turn) = &mut self.turn {
            turn.wait().await;
        }
    }

    /// Takes capacity if the turn has come, or queues `admission` for it. If it returns true, [`Self::propose`] must follow.
    pub(crate) fn try_admit(&self, server: &Node, admission: &mut Admission) -> bool {
        !self.waits_for_turn() && admission.take(&server.proposal_budget, self.command.len())
    }

    pub(crate) fn propose(self, server: &Node) {
        let ticket = match self.turn {
            Some(Turn::Now(ticket)) => Some(ticket),
            _ => None,
        };
        server.consensus.propose_with(
            self.caller,
            self.connection,
            self.sequence,
            self.command,
            Held {
                ticket,
                _window_share: self.window_share,
            },
        );
    }

    /// Runs all steps, for a caller that has nothing else to do meanwhile. Returns the result of `on_admitted`, which runs
    /// immediately before the proposal. If this is cancelled, nothing is proposed.
    pub(crate) async fn submit<T>(mut self, server: &Node, on_admitted: impl FnOnce() -> T) -> T {
        self.wait_for_turn().await;
        let mut admission = Admission::default();
        while !self.try_admit(server, &mut admission) {
            admission.turn().await;
        }
        admission.pass();
        let result = on_admitted();
        self.propose(server);
        result
    }
}
