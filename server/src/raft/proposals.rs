//! The queue of writes from this server's clients. Each write reaches the log exactly once.
//!
//! A write stays queued until it is applied. One task ([`super::forwarding`]) sends the writes to
//! the leader in arrival order. After a leader change or a lost connection, it is unknown which
//! in-flight writes are in the log, so a new *epoch* begins. An epoch first sends a marker, which
//! is an ordinary command. Once the marker is applied locally, no write from an older epoch can be
//! applied:
//!
//! - Within a term, the leader appends writes in the order received and accepts one stream per
//!   server at a time. Every write sent before the marker thus either precedes it in the log or is
//!   never appended.
//! - Across terms, each write carries its intended term, and no other leader appends it. The first
//!   entry of a new term therefore serves as the marker, and none is sent.
//!
//! The remaining writes are then resent in order, and clients notice only a pause. As a second line
//! of defence, the state machine ignores a command that is out of sequence for its connection.
//!
//! An etcd write has no session whose end would cancel it, so it is sent only while its caller
//! waits. A caller that has timed out continues on another server, and the stale write could undo
//! its later work, such as taking a lock. For the same reason, the leader rejects writes that an
//! outage has delayed (`peers/reports.rs`).
//!
//! [`ProposalBudget`] bounds the number and size of the writes. This module releases a write's
//! share of the budget when the write is applied.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_state::Origin;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, OwnedSemaphorePermit};

use crate::replica::budget::ProposalBudget;
use crate::traffic::fairness::Ticket;

/// Maximum size of a batch, unless a single command is larger.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Writes that are proposed and not yet applied.
#[derive(Debug)]
pub(crate) struct Proposals {
    budget: Arc<ProposalBudget>,
    inner: Mutex<Inner>,
    /// Signalled when there are commands to send or a new epoch is needed.
    work: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// In order of arrival.
    pending: VecDeque<Pending>,
    /// The number of writes at the front of `pending` that this epoch has sent.
    sent: usize,
    /// The number of writes at the front of `pending` that older epochs have sent and that may
    /// still be applied.
    doubtful: usize,
    epoch: u64,
    /// True once no write sent by an older epoch can be applied.
    settled: bool,
    /// A write was lost although the connection seems to work.
    broken: bool,
}

#[derive(Debug)]
struct Pending {
    connection: u64,
    sequence: u64,
    command: Bytes,
    /// Set for a write that must not be sent after its caller stops waiting.
    caller: Option<Weak<()>>,
    held: Held,
}

/// What a write holds until it is applied or given up.
#[derive(Debug, Default)]
pub(crate) struct Held {
    /// The connection's share of the write path.
    pub(crate) ticket: Option<Ticket>,
    /// Its part of the window for writes that add data.
    pub(crate) _window_share: Option<OwnedSemaphorePermit>,
}

/// The next step of the forwarding task.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Send these commands.
    Send(Vec<Bytes>),
    /// Wait for [`Proposals::work`].
    Wait,
    /// Begin another epoch.
    Renew,
}

impl Proposals {
    pub(crate) fn new(budget: Arc<ProposalBudget>) -> Self {
        Self {
            budget,
            inner: Mutex::default(),
            work: Notify::new(),
        }
    }

    /// Queues an admitted command. Each connection must push its commands in sequence order.
    #[cfg(test)]
    pub(crate) fn push(&self, connection: u64, sequence: u64, command: Bytes) {
        self.push_for(None, connection, sequence, command, Held::default());
    }

    /// Queues an admitted command that is dropped instead of sent once its `caller`, if any, is
    /// gone.
    pub(crate) fn push_for(
        &self,
        caller: Option<Weak<()>>,
        connection: u64,
        sequence: u64,
        command: Bytes,
        held: Held,
    ) {
        let mut inner = self.inner.lock();
        inner.pending.push_back(Pending {
            connection,
            sequence,
            command,
            caller,
            held,
        });
        // If earlier commands are still unsent, the task has already been notified.
        let is_first = inner.pending.len() == inner.sent + 1;
        drop(inner);
        if is_first {
            self.work.notify_one();
        }
    }

    /// Begins an epoch. Returns its number, and whether a marker has to be sent before anything else.
    pub(crate) fn begin_epoch(&self) -> (u64, bool) {
        let mut inner = self.inner.lock();
        inner.doubtful = inner.doubtful.max(inner.sent);
        inner.sent = 0;
        inner.epoch += 1;
        inner.broken = false;
        inner.settled = inner.doubtful == 0;
        (inner.epoch, !inner.settled)
    }

    /// Records that the marker which this process sent for `epoch` was applied.
    pub(crate) fn on_marker(&self, epoch: u64) {
        let mut inner = self.inner.lock();
        if epoch == inner.epoch && !inner.settled {
            inner.settled = true;
            inner.doubtful = 0;
            drop(inner);
            self.work.notify_one();
        }
    }

    /// Handles commands from this process that were applied without effect because they were out of
    /// sequence. Returns the connections that cannot recover.
    ///
    /// If an earlier command of the connection is still pending, it was lost in transit, and both
    /// are resent. An unsettled epoch ignores the report, since commands from older epochs are
    /// expected to have no effect.
    pub(crate) fn on_void(&self, origins: &[Origin]) -> Vec<u64> {
        let mut hopeless = Vec::new();
        let mut inner = self.inner.lock();
        if !inner.settled {
            return hopeless;
        }
        for origin in origins {
            let (connection, sequence) = (origin.connection.number, origin.sequence);
            if hopeless.contains(&connection) {
                continue;
            }
            let first = inner.pending.iter().find(|p| p.connection == connection);
            match first.map(|first| first.sequence) {
                Some(first) if first < sequence => inner.broken = true,
                Some(_) => hopeless.push(connection),
                None => {}
            }
        }
        let given_up = inner.drop_connections(&hopeless);
        let is_broken = inner.broken;
        drop(inner);
        self.release(given_up);
        if is_broken {
            self.work.notify_one();
        }
        hopeless
    }

    /// Stops counting these commands as in flight on their connections. Call it before their responses are sent.
    pub(super) fn on_committed(&self, origins: impl Iterator<Item = Origin>) {
        let mut inner = self.inner.lock();
        // The commands appear in the log in queue order.
        let mut from = 0;
        for origin in origins {
            let wanted = (origin.connection.number, origin.sequence);
            let mut rest = inner.pending.range_mut(from..).enumerate();
            if let Some((skipped, pending)) =
                rest.find(|(_, it)| (it.connection, it.sequence) == wanted)
            {
                from += skipped + 1;
                if let Some(ticket) = &mut pending.held.ticket {
                    ticket.on_committed();
                }
            }
        }
    }

    /// Removes this process's applied commands from the queue and releases their budget.
    pub(crate) fn on_applied(&self, origins: &[Origin]) {
        let mut inner = self.inner.lock();
        let pending = origins
            .iter()
            .filter_map(|origin| inner.take(origin.connection.number, origin.sequence));
        let freed: Vec<Pending> = pending.collect();
        drop(inner);
        let tickets = freed
            .iter()
            .filter_map(|pending| pending.held.ticket.as_ref());
        tickets.for_each(Ticket::on_applied);
        self.release(freed);
    }

    /// Drops all pending writes after the state was replaced, since it is unknown which of them the
    /// new state contains.
    pub(crate) fn clear(&self) {
        let mut inner = self.inner.lock();
        let freed = std::mem::take(&mut inner.pending);
        inner.sent = 0;
        inner.doubtful = 0;
        // The new state may already include the marker, so do not wait for it.
        inner.settled = true;
        drop(inner);
        self.release(freed);
        self.work.notify_one();
    }

    fn release(&self, freed: impl IntoIterator<Item = Pending>) {
        let commands = freed.into_iter();
        self.budget
            .release(commands.map(|pending| pending.command.len()));
    }

    /// The next step of the forwarding task in this epoch.
    pub(crate) fn next(&self) -> Next {
        let mut inner = self.inner.lock();
        if inner.broken {
            return Next::Renew;
        }
        if !inner.settled {
            return Next::Wait;
        }
        let (mut batch, mut given_up) = (Vec::new(), Vec::new());
        let (mut next, mut bytes) = (inner.sent, 0);
        while let Some(pending) = inner.pending.get(next) {
            if pending
                .caller
                .as_ref()
                .is_some_and(|caller| caller.strong_count() == 0)
            {
                given_up.extend(inner.pending.remove(next));
                continue;
            }
            bytes += pending.command.len();
            if bytes > BATCH_BYTES_MAX && !batch.is_empty() {
                break;
            }
            batch.push(pending.command.clone());
            next += 1;
        }
        inner.sent = next;
        drop(inner);
        if !given_up.is_empty() {
            self.release(given_up);
        }
        if batch.is_empty() {
            Next::Wait
        } else {
            Next::Send(batch)
        }
    }

    /// Returns the connection and sequence number of the oldest command that is in flight or
    /// waiting for the marker. An unchanged result means that no progress is being made.
    pub(crate) fn front(&self) -> Option<(u64, u64)> {
        let inner = self.inner.lock();
        let waits = inner.sent > 0 || !inner.settled;
        inner
            .pending
            .front()
            .filter(|_| waits)
            .map(|first| (first.connection, first.sequence))
    }

    /// Resolves when the result of [`Proposals::next`] may have changed. Cancel safe.
    pub(crate) fn work(&self) -> Notified<'_> {
        self.work.notified()
    }
}

impl Inner {
    fn drop_connections(&mut self, connections: &[u64]) -> Vec<Pending> {
        let mut freed = Vec::new();
        if connections.is_empty() {
            return freed;
        }
        let mut index = 0;
        while let Some(pending) = self.pending.get(index) {
            if connections.contains(&pending.connection) {
                let (connection, sequence) = (pending.connection, pending.sequence);
                freed.extend(self.take(connection, sequence));
            } else {
                index += 1;
            }
        }
        freed
    }

    fn take(&mut self, connection: u64, sequence: u64) -> Option<Pending> {
        let is = |p: &Pending| (p.connection, p.sequence) == (connection, sequence);
        // Commands are applied in the order sent, except for those that were lost.
        let index = self.pending.iter().position(is)?;
        let taken = self.pending.remove(index);
        if index < self.sent {
            self.sent -= 1;
        }
        if index < self.doubtful {
            self.doubtful -= 1;
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use quorate_state::{Connection, Origin};

    use super::{Next, ProposalBudget, Proposals};
    use crate::replica::budget::Admission;

    fn proposals() -> (Proposals, Arc<ProposalBudget>) {
        let budget = Arc::new(ProposalBudget::new(100, 10_000));
        (Proposals::new(Arc::clone(&budget)), budget)
    }

    fn push(proposals: &Proposals, budget: &ProposalBudget, connection: u64, sequence: u64) {
        assert!(Admission::default().take(budget, 2));
        proposals.push(connection, sequence, command(connection, sequence));
    }

    fn command(connection: u64, sequence: u64) -> Bytes {
        let byte = |number: u64| u8::try_from(number).expect("small");
        vec![byte(connection), byte(sequence)].into()
    }

    fn origin(connection: u64, sequence: u64) -> Origin {
        Origin {
            connection: Connection {
                server: 1,
                number: connection,
            },
            sequence,
        }
    }

    #[test]
    fn the_first_epoch_needs_no_marker_and_sends_in_order_once() {
        let (proposals, budget) = proposals();
        push(&proposals, &budget, 1, 0);
        assert_eq!(proposals.begin_epoch(), (1, false));
        push(&proposals, &budget, 2, 0);
        let expected = vec![command(1, 0), command(2, 0)];
        assert_eq!(proposals.next(), Next::Send(expected));
        assert_eq!(proposals.next(), Next::Wait);
    }

    #[test]
    fn only_unapplied_writes_are_resent_and_only_after_the_marker() {
        let (proposals, budget) = proposals();
        for sequence in 0..3 {
            push(&proposals, &budget, 1, sequence);
        }
        proposals.begin_epoch();
        assert!(matches!(proposals.next(), Next::Send(batch) if batch.len() == 3));
        assert_eq!(proposals.begin_epoch(), (2, true));
        assert_eq!(proposals.next(), Next::Wait, "the marker comes first");
        proposals.on_applied(&[origin(1, 0)]);
        proposals.on_marker(1);
        assert_eq!(
            proposals.next(),
            Next::Wait,
            "an older epoch's marker says nothing"
        );
        proposals.on_marker(2);
        let expected = vec![command(1, 1), command(1, 2)];
        assert_eq!(proposals.next(), Next::Send(expected));
        assert_eq!(budget.outstanding(), 2);
    }

    #[test]
    fn writes_pushed_while_the_marker_is_in_flight_follow_earlier_writes() {
        let (proposals, budget) = proposals();
        push(&proposals, &budget, 1, 0);
        proposals.begin_epoch();
        proposals.next();
        proposals.begin_epoch();
        push(&proposals, &budget, 2, 0);
        assert_eq!(proposals.next(), Next::Wait);
        proposals.on_marker(2);
        let expected = vec![command(1, 0), command(2, 0)];
        assert_eq!(proposals.next(), Next::Send(expected));
    }

    #[test]
    fn a_write_whose_caller_has_gone_is_not_sent_again() {
        let (proposals, budget) = proposals();
        let [gone, waiting] = [0, 1].map(|sequence| {
            let caller = Arc::new(());
            assert!(Admission::default().take(&budget, 2));
            proposals.push_for(
                Some(Arc::downgrade(&caller)),
                1,
                sequence,
                command(1, sequence),
                super::Held::default(),
            );
            caller
        });
        proposals.begin_epoch();
        assert!(matches!(proposals.next(), Next::Send(batch) if batch.len() == 2));
        drop(gone);
        proposals.begin_epoch();
        proposals.on_marker(2);
        assert_eq!(proposals.next(), Next::Send(vec![command(1, 1)]));
        assert_eq!(budget.outstanding(), 1);
        drop(waiting);
    }

    #[test]
    fn a_marker_is_not_waited_for_once_the_state_was_replaced() {
        let (proposals, budget) = proposals();
        push(&proposals, &budget, 1, 0);
        proposals.begin_epoch();
        proposals.next();
        assert_eq!(proposals.begin_epoch(), (2, true));
        proposals.clear();
        push(&proposals, &budget, 2, 0);
        assert_eq!(proposals.next(), Next::Send(vec![command(2, 0)]));
    }

    #[test]
    fn writes_stay_in_doubt_across_an_epoch_whose_marker_was_lost() {
        let (proposals, budget) = proposals();
        push(&proposals, &budget, 1, 0);
        proposals.begin_epoch();
        proposals.next();
        proposals.begin_epoch();
        assert_eq!(proposals.begin_epoch(), (3, true));
        proposals.on_applied(&[origin(1, 0)]);
        assert_eq!(proposals.begin_epoch(), (4, false), "nothing is left");
    }

    #[test]
    fn a_void_command_after_a_lost_one_triggers_a_new_epoch() {
        let (proposals, budget) = proposals();
        push(&proposals, &budget, 1, 0);
        push(&proposals, &budget, 1, 1);
        proposals.begin_epoch();
        proposals.next();
        assert!(proposals.on_void(&[origin(1, 1)]).is_empty());
        assert_eq!(proposals.next(), Next::Renew);
        assert_eq!(proposals.begin_epoch(), (2, true));
        assert!(proposals.on_void(&[origin(1, 1)]).is_empty());
        assert_eq!(
            proposals.next(),
            Next::Wait,
            "expected of what the older epoch has sent"
        );
    }

    #[test]
    fn a_connection_with_an_unfillable_sequence_gap_is_dropped() {
        let (proposals, budget) = proposals();
        push(&proposals, &budget, 1, 5);
        push(&proposals, &budget, 2, 0);
        push(&proposals, &budget, 1, 6);
        proposals.begin_epoch();
        proposals.next();
        assert_eq!(proposals.on_void(&[origin(1, 5), origin(1, 6)]), [1]);
        assert_eq!(budget.outstanding(), 1);
        assert_eq!(proposals.next(), Next::Wait, "the others go on");
    }

    #[test]
    fn budget_is_released_once_per_command() {
        let (proposals, budget) = proposals();
        push(&proposals, &budget, 1, 0);
        push(&proposals, &budget, 1, 1);
        proposals.begin_epoch();
        proposals.next();
        proposals.on_applied(&[origin(1, 0), origin(1, 0), origin(9, 9)]);
        assert_eq!(budget.outstanding(), 1);
        proposals.clear();
        assert_eq!(budget.outstanding(), 0);
        assert_eq!(proposals.begin_epoch(), (2, false));
    }
}
