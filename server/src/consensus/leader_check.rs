//! Stops the server when a leader contradicts what it has stored, before the Raft library acts on the message.
//!
//! The library trusts Raft's invariants: it would replace committed entries, or take them for the leader's.

use std::sync::Arc;

use tokio::sync::watch;

use crate::membership::rules::history::{Position, Stored, Violation, check_leader};
use crate::peers::ServiceError;
use crate::peers::wire::{Append, Ballot, LogPosition};
use crate::raft::ADVICE;
use crate::storage::log::{Log, LogState};

#[derive(Debug)]
pub(super) struct LeaderCheck {
    log: Arc<Log>,
    violation: watch::Sender<Option<String>>,
}

impl LeaderCheck {
    pub(super) fn new(log: Arc<Log>) -> Self {
        let violation = watch::Sender::new(None);
        Self { log, violation }
    }

    pub(super) fn check_append(&self, append: &Append) -> Result<(), ServiceError> {
        let state = self.log.state();
        let first = append
            .previous
            .map_or(0, |previous| previous.index.saturating_add(1));
        // Logs that agree at one index agree before it, so the last committed entry that is sent decides.
        let committed = state.committed.max(state.purged);
        let sent = (first..).zip(&append.entries);
        let sent = sent.take_while(|(index, _)| committed.is_some_and(|last| *index <= last.index));
        let last = sent.last().map(|(index, entry)| LogPosition {
            term: entry.term,
            index,
        });
        self.check(
            &state,
            append.leader,
            append.previous.into_iter().chain(last),
        )
    }

    pub(super) fn check_snapshot(
        &self,
        leader: Ballot,
        last: LogPosition,
    ) -> Result<(), ServiceError> {
        self.check(&self.log.state(), leader, [last])
    }

    fn check(
        &self,
        state: &LogState,
        leader: Ballot,
        held: impl IntoIterator<Item = LogPosition>,
    ) -> Result<(), ServiceError> {
        self.check_untripped()?;
        let committed = state.committed.max(state.purged);
        let stored = Stored {
            term: state.vote.map_or(0, |vote| vote.term),
            leader: state
                .vote
                .filter(|vote| vote.committed)
                .map(|vote| vote.server),
            committed: committed.map(|it| Position {
                term: it.term,
                index: it.index,
            }),
        };
        let held = held
            .into_iter()
            .map(|LogPosition { term, index }| Position { term, index });
        let term_at = |index| self.log.id_at(index).map(|entry| entry.term);
        let Ballot { server, term, .. } = leader;
        let what = match check_leader(stored, (server, term), held, term_at) {
            Ok(()) => return Ok(()),
            Err(Violation::SecondLeader(other)) => {
                format!("servers {other} and {server} have both led term {term}")
            }
            Err(Violation::LacksCommitted(Position { index, .. })) => format!(
                "server {server}, the leader of term {term}, lacks entries that this server has committed (up to index \
                 {index}), as can happen after an old copy of a data directory was restored in place"
            ),
        };
        self.violation
            .send_replace(Some(format!("{what}: {ADVICE}")));
        Err(ServiceError(what))
    }

    /// After a violation, nothing more is accepted from any leader.
    fn check_untripped(&self) -> Result<(), ServiceError> {
        let violation = self.violation.borrow().clone();
        violation.map_or(Ok(()), |violation| Err(ServiceError(violation)))
    }

    /// Resolves with the message for the operator after a violation. Cancel safe.
    pub(super) async fn tripped(&self) -> String {
        let mut violation = self.violation.subscribe();
        // The sender is ours.
        let violation = violation.wait_for(Option::is_some).await;
        violation.ok().and_then(|it| it.clone()).unwrap_or_default()
    }
}
