//! Keeps a large write that will be refused out of the log, and also a [forbidden](super::super::forbidden) write of any size.
//!
//! This server's state may be stale, and the connection's earlier writes may create the znode or grant the permission. So a
//! write that looks refused waits until those writes are applied, and until this server has applied everything that was
//! committed when the write arrived. If it is still refused then, that reply is linearizable. Later requests wait behind it.
//!
//! Proposing any other write is safe, because the log decides again. A write also waits here for its share of the
//! [window](crate::serving::capacity).

use std::sync::{Arc, LazyLock};

use quorate_protocol::OpCode;
use quorate_state::{Action, Command};
use tokio_util::task::AbortOnDropHandle;

use super::super::core::Received;
use super::super::forbidden::{Forbidden, Reason};
use super::Connection;
use super::memory::growth_of;
use crate::replica::outbox::Disconnect;
use crate::serving::capacity::WindowShare;
use crate::system::log_limit::LogLimit;
use crate::system::tasks;

/// For the warnings about forbidden writes.
static WARNINGS: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

#[derive(Debug)]
pub(super) struct LargeWrite {
    received: Received,
    op: OpCode,
    command: Command,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Unchecked,
    AwaitsEarlierWrites,
    CatchingUp(AbortOnDropHandle<()>),
    CaughtUp,
    AwaitsEarlierResponses,
    /// The task returns `None` if this server lags too far.
    AwaitsWindow(AbortOnDropHandle<Option<WindowShare>>),
    InWindow(Option<WindowShare>),
}

/// Ends when this server has caught up for the write or the window has room for it, and never at another stage. Cancel safe.
pub(super) async fn caught_up(write: &mut Option<Box<LargeWrite>>) {
    if let Some(write) = write
        && let Stage::CatchingUp(task) = &mut write.stage
    {
        write.stage = task
            .await
            .map_or(Stage::AwaitsEarlierWrites, |()| Stage::CaughtUp);
        return;
    }
    if let Some(write) = write
        && let Stage::AwaitsWindow(task) = &mut write.stage
    {
        write.stage = Stage::InWindow(task.await.ok().flatten());
        return;
    }
    std::future::pending::<()>().await;
}

impl LargeWrite {
    pub(super) fn bytes(&self) -> usize {
        self.received.bytes
    }
}

impl Connection {
    /// Checks `action` against this server's state, which may be stale.
    pub(super) fn forbidden(&self, action: &Action) -> Option<Forbidden> {
        let Action::Write { write, .. } = action else {
            return None;
        };
        let server = &self.shared.server;
        let found = Forbidden::find(write, |path| {
            server.replica.inspect(|it| it.sequence_counter(path))
        })?;
        if let Reason::Exhausted(directory) = &found.reason {
            let numbers = &server.metrics.sequence_numbers;
            numbers.on_nearly_full(directory);
        }
        Some(found)
    }

    pub(super) fn hold_large_write(&mut self, received: Received, op: OpCode, action: Action) {
        self.hold((received, op), action, Stage::Unchecked);
    }

    fn hold(&mut self, (received, op): (Received, OpCode), action: Action, stage: Stage) {
        let consensus = &self.shared.server.consensus;
        self.large_write = Some(Box::new(LargeWrite {
            received,
            op,
            command: consensus.new_command(self.outbox.number(), self.sequence, action),
            stage,
        }));
    }

    /// Returns true if a write no longer has to wait for the responses before it. No event reports that.
    pub(super) fn may_enter_window(&self) -> bool {
        let stage = self.large_write.as_ref().map(|it| &it.stage);
        matches!(stage, Some(Stage::AwaitsEarlierResponses))
            && !self.outbox.lock().pending.holds_writes()
    }

    /// Proposes a write, unless it has to wait for its share of the window. That wait leads to no check against the state.
    pub(super) fn enter_window(
        &mut self,
        request: (Received, OpCode),
        action: Action,
        request_bytes: usize,
    ) -> Result<(), Disconnect> {
        let bytes = growth_of(&action, request_bytes);
        let stage = if self.is_too_early_for_window(bytes) {
            Stage::AwaitsEarlierResponses
        } else if let Some(share) = self.try_enter_window(&action, request_bytes) {
            return self.propose_if_it_fits(request, action, request_bytes, share);
        } else {
            let server = Arc::clone(&self.shared.server);
            Stage::AwaitsWindow(AbortOnDropHandle::new(tasks::spawn(async move {
                tokio::select! {
                    biased;
                    share = server.capacity.enter((server.stored_bytes(), bytes)) => Some(share),
                    () = server.readiness.until_request_is_overdue() => None,
                }
            })))
        };
        self.hold(request, action, stage);
        Ok(())
    }

    /// Proposes the write, refuses it, or continues to hold it.
    pub(super) fn check_large_write(
        &mut self,
        mut write: Box<LargeWrite>,
    ) -> Result<(), Disconnect> {
        let server = Arc::clone(&self.shared.server);
        let must_wait = match write.stage {
            Stage::InWindow(None) => return Err(Disconnect::NoQuorum),
            Stage::AwaitsEarlierResponses => {
                let (request, bytes) = ((write.received, write.op), write.received.bytes);
                return self.enter_window(request, write.command.action, bytes);
            }
            Stage::InWindow(Some(share)) => {
                let (request, bytes) = ((write.received, write.op), write.received.bytes);
                return self.propose_if_it_fits(request, write.command.action, bytes, share);
            }
            Stage::Unchecked | Stage::CaughtUp => false,
            Stage::AwaitsEarlierWrites => self.outbox.lock().pending.has_writes(),
            Stage::CatchingUp(_) | Stage::AwaitsWindow(_) => true,
        };
        if must_wait {
            self.large_write = Some(write);
            return Ok(());
        }
        let (received, op) = (write.received, write.op);
        let refusal = server
            .replica
            .inspect(|state| state.refusal(&write.command));
        let action = &write.command.action;
        let forbidden = self.forbidden(action).filter(|_| refusal.is_none());
        let Some(reply) = refusal.or_else(|| match action {
            Action::Write { write, .. } => forbidden.as_ref().map(|it| it.reply(write)),
            _ => None,
        }) else {
            return self.enter_window((received, op), write.command.action, received.bytes);
        };
        write.stage = match write.stage {
            Stage::CaughtUp => {
                if let Some(Forbidden { reason, .. }) = forbidden
                    && let Some(left_out) = WARNINGS.next()
                {
                    tracing::warn!(left_out, "rejected a create: {reason}");
                }
                let account = self.gate.client.account();
                account.count_write(None, received.bytes, server.clock.monotonic_us());
                server.audit.add_unreplicated(&write.command, &reply);
                self.core.refuse_write(received, op, reply);
                return Ok(());
            }
            _ if self.outbox.lock().pending.has_writes() => Stage::AwaitsEarlierWrites,
            _ => Stage::CatchingUp(AbortOnDropHandle::new(tasks::spawn(async move {
                server.catch_up().await;
            }))),
        };
        self.large_write = Some(write);
        Ok(())
    }
}
