//! Limits the output that cannot wait for the send budget, for all connections together.
//!
//! Watch events, responses to writes, and responses to reads between two writes in flight are queued even if the budget is
//! used up. What a connection holds of them beyond a small allowance is its *overflow*. The replica checks the total each time
//! it has added to an outbox, so the total exceeds its limit by at most one outbox per thread.

use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;

use quorate_state::{OpError, Reader};

use super::Replica;
use super::outbox::{Disconnect, LocalRequest, Outbox};
use super::responder::response_bytes;
use crate::system::excess::Limit;

pub(super) static OVERFLOW: Limit = Limit::new(
    "the client is not reading its responses",
    "bytes are unread beyond the budget of all clients",
    "derived from this server's memory",
);

impl Replica {
    pub(super) fn overflow_bytes_max(&self) -> usize {
        self.overflow_bytes_max.load(Relaxed)
    }

    pub(crate) fn set_overflow_bytes_max(&self, bytes: usize) {
        self.overflow_bytes_max.store(bytes, Relaxed);
    }

    /// Makes a connection's next write wait for the reads before it, unless their responses are expected to fit its outbox.
    /// The connection's task calls this before it adds the write to the pending replies.
    pub(crate) fn plan_write(&self, outbox: &Outbox, request_bytes: usize) {
        let mut inner = outbox.lock();
        let Some(session) = inner.session().filter(|_| inner.pending.ends_with_local()) else {
            // There is no read to estimate, so the write need not wait for the state's lock.
            return inner.plan_write(request_bytes, |_| 0);
        };
        drop(inner);
        let state = self.read_state();
        outbox.lock().plan_write(request_bytes, |reply| {
            let LocalRequest::Read { query, .. } = &reply.request else {
                return 0;
            };
            let reader = Reader {
                identities: &reply.identities,
                session: session.id,
                skip_acl: self.skip_acl,
            };
            match state.read_within(query, &reader, self.extensions.answer_bytes_max()) {
                Ok(response) => response_bytes(&response),
                // A write in flight may remove these obstacles.
                Err(OpError::AnswerTooLarge | OpError::NoAuth) => usize::MAX,
                Err(_) => 0,
            }
        });
    }

    /// If the total is beyond its limit, disconnects the clients with the most overflow. Their sessions stay open.
    ///
    /// `grown` is the outbox that was just added to. The caller must hold neither an outbox's lock nor an entry of `outboxes`.
    pub(super) fn limit_overflow(&self, grown: &Outbox) {
        let bytes_max = self.overflow_bytes_max();
        if grown.send_budget().overflow() <= bytes_max {
            return;
        }
        let connections = self.connections();
        let outboxes = connections.values();
        let mut largest: Vec<_> = outboxes.map(|it| (it.lock().overflow(), it)).collect();
        // The budget's total briefly includes a response that another thread is about to count as budgeted.
        let mut total: usize = largest.iter().map(|(bytes, _)| bytes).sum();
        if total <= bytes_max {
            return;
        }
        largest.sort_by_key(|(bytes, _)| Reverse(*bytes));
        for (bytes, outbox) in largest {
            // With a margin, so that not every further event visits all connections.
            if total <= bytes_max - bytes_max / 4 {
                return;
            }
            outbox.lock().excess = Some(OVERFLOW.exceeded(total, bytes_max));
            outbox.cut(Disconnect::SlowReader);
            total -= bytes;
        }
    }
}
