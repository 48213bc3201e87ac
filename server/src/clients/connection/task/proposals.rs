//! Proposes a connection's commands, each once it has its turn and room in the log's queue.

use quorate_protocol::OpCode;
use quorate_state::Action;

use super::super::core::Received;
use super::Connection;
use crate::replica::outbox::{Disconnect, PendingReply};
use crate::serving::submit::Submission;
use crate::traffic::fairness::Load;
use crate::traffic::namespaces::Target;
use crate::traffic::{limits, targets};

/// A command on its way to the log.
#[derive(Debug)]
pub(super) struct Held {
    /// It has a turn only while nothing on this connection holds it back.
    pub(super) submission: Submission,
    /// When the client's write came in; `None` for a session's command.
    since_us: Option<u64>,
    /// The operations of a client's write. A session's command does not wait for other connections' writes.
    operations: Option<usize>,
}

impl Connection {
    pub(super) fn propose_write(
        &mut self,
        received: Received,
        op: OpCode,
        action: Action,
        payload_bytes: usize,
    ) -> Result<(), Disconnect> {
        let Received { xid, since_us, .. } = received;
        self.propose(
            PendingReply::Write { xid, op, since_us },
            action,
            payload_bytes,
        )
    }

    /// Puts a command on its ordered way to the log. The reply is noted as pending first: it may come
    /// before this returns.
    pub(super) fn propose(
        &mut self,
        pending: PendingReply,
        action: Action,
        payload_bytes: usize,
    ) -> Result<(), Disconnect> {
        // Requests before this one are answered, or wait, before it.
        self.answer_locally();
        let sequence = self.sequence;
        let server = &self.shared.server;
        let (mut operations, mut sets_limits, mut uncounted) = (None, false, None);
        if let (Action::Write { write, .. }, PendingReply::Write { since_us, .. }) =
            (&action, &pending)
        {
            let first = targets::paths_of_write(write).next().map(Target::Path);
            uncounted = self
                .gate
                .client
                .account()
                .count_write(first, payload_bytes, *since_us);
            sets_limits = first == Some(Target::Path(limits::PATH));
            operations = Some(targets::paths_of_write(write).count());
        }
        let mut command = server
            .consensus
            .new_command(self.outbox.number(), sequence, action);
        command.rules.enforce_quota |= server.traffic.limits.enforces_quotas();
        // Any client can set a quota, and must not be able to freeze the limits with it.
        command.rules.enforce_quota &= !sets_limits;
        let proposal = command.encode(payload_bytes);
        let proposal = proposal.map_err(|_| Disconnect::Malformed)?;
        self.sequence += 1;
        self.reads = 0;
        if matches!(pending, PendingReply::Write { .. }) {
            server.replica.plan_write(&self.outbox, payload_bytes);
        }
        let mut since = None;
        {
            let mut inner = self.outbox.lock();
            if let PendingReply::Write { xid, op, since_us } = &pending {
                inner.count_received(Some(*op), *xid);
                since = Some(*since_us);
                inner
                    .uncounted_writes
                    .extend(uncounted.map(|it| (*xid, it)));
            }
            inner.pending.push(pending);
        }
        let mut submission = Submission::new(self.outbox.number(), sequence, proposal);
        submission.window_share = self.window_share.take();
        self.held = Some(Held {
            submission,
            since_us: since,
            operations,
        });
        self.propose_held();
        Ok(())
    }

    /// Proposes the command that waits for room, in the log's queue or for the answers before it.
    /// Returns whether there was any.
    pub(super) fn propose_held(&mut self) -> bool {
        let Some(mut held) = self.held.take() else {
            return true;
        };
        let server = &self.shared.server;
        let (bytes, is_blocked) = (
            held.submission.command.len(),
            self.outbox.lock().pending.holds_writes(),
        );
        if is_blocked {
            // This wait depends on the client, and must not take up the windows that others share.
            (held.submission.turn, held.submission.window_share) = (None, None);
        } else if let (Some(operations), None) = (held.operations, &held.submission.turn) {
            let load = Load {
                bytes,
                operations,
                has_backlog: !self.input.is_empty(),
            };
            held.submission.turn = Some(
                self.gate
                    .client
                    .write_turn(load, server.clock.monotonic_us()),
            );
        }
        if is_blocked || !held.submission.try_admit(server, &mut self.admission) {
            self.held = Some(held);
            return false;
        }
        if let Some(since_us) = held.since_us {
            let now_us = server.clock.monotonic_us();
            let took_us = now_us.saturating_sub(since_us);
            server.metrics.proposed.record(took_us);
        }
        held.submission.propose(server);
        true
    }
}
