//! Writes of this server's clients on their way to the log. Each gets there exactly once.
//!
//! A write stays here until it is applied. One task ([`super::forwarding`]) sends the writes to the
//! leader, in the order in which they came. When the leader changes or the connection to it breaks,
//! it is unknown which of the writes under way are in the log. So a new *epoch* begins: the first
//! thing sent is a marker, a command like any other. Once the marker is applied here, no write of
//! an older epoch can be applied any more:
//!
//! - within a term, the leader appends in the order in which it receives, and takes one stream of a
//!   server at a time, so everything sent before the marker is before it in the log or nowhere;
//! - across terms, each write names the term that it is meant for, and no other leader appends it.
//!   The first entry of a new term therefore serves as the marker, and none is sent.
//!
//! Then the rest is sent again, in order, and clients notice only a pause. As a second line of
//! defence the state ignores a command that is not the next one of its connection.
//!
//! A write of etcd's API has no session that would end. It is sent only while its caller waits: one who was told of a
//! timeout goes on at another server, and the old write would undo what it has done since, such as taking a lock.
//! For the same reason, the leader rejects writes that an outage has delayed (`peers/reports.rs`).
//!
//! The number and size of the writes are bounded by [`ProposalBudget`]. Room is given back here,
//! when a write is applied.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_state::Origin;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::replica::budget::ProposalBudget;
use crate::traffic::fairness::Ticket;

/// Most bytes to send at once, unless one command is larger.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Writes that are proposed and not yet applied.
#[derive(Debug)]
pub struct Proposals {
    budget: Arc<ProposalBudget>,
    inner: Mutex<Inner>,
    /// There is something to send, or a new epoch is needed.
    work: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// In order of arrival.
    pending: VecDeque<Pending>,
    /// This epoch has sent so many, from the front.
    sent: usize,
    /// Older epochs have sent so many, from the front, and these may still be applied.
    doubtful: usize,
    epoch: u64,
    /// Nothing that older epochs have sent can be applied any more.
    settled: bool,
    /// A write was lost although the connection seems to work.
    broken: bool,
}

#[derive(Debug)]
struct Pending {
    connection: u64,
    sequence: u64,
    command: Bytes,
    /// Lives while the caller waits, if the write is for no longer.
    caller: Option<Weak<()>>,
    /// Its connection's share of the write path.
    ticket: Option<Ticket>,
}

/// The next step of the forwarding task.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Send these.
    Send(Vec<Bytes>),
    /// Wait for [`Proposals::work`].
    Wait,
    /// Begin another epoch.
    Renew,
}

impl Proposals {
    pub fn new(budget: Arc<ProposalBudget>) -> Self {
        Self {
            budget,
            inner: Mutex::default(),
            work: Notify::new(),
        }
    }

    /// Adds a command that has been admitted. Those of one connection must come in their order.
    pub fn push(&self, connection: u64, sequence: u64, command: Bytes) {
        self.push_for(None, connection, sequence, command, None);
    }

    /// The same, of one that is not to be sent once its `caller` is gone.
    pub(crate) fn push_for(
        &self,
        caller: Option<Weak<()>>,
        connection: u64,
        sequence: u64,
        command: Bytes,
        ticket: Option<Ticket>,
    ) {
        let mut inner = self.inner.lock();
        inner.pending.push_back(Pending {
            connection,
            sequence,
            command,
            caller,
            ticket,
        });
        // If others wait before it, the task knows already.
        let is_first = inner.pending.len() == inner.sent + 1;
        drop(inner);
        if is_first {
            self.work.notify_one();
        }
    }

    /// Begins an epoch. Returns its number, and whether a marker has to be sent before anything else.
    pub fn begin_epoch(&self) -> (u64, bool) {
        let mut inner = self.inner.lock();
        inner.doubtful = inner.doubtful.max(inner.sent);
        inner.sent = 0;
        inner.epoch += 1;
        inner.broken = false;
        inner.settled = inner.doubtful == 0;
        (inner.epoch, !inner.settled)
    }

    /// The marker of an epoch of this run was applied.
    pub fn on_marker(&self, epoch: u64) {
        let mut inner = self.inner.lock();
        if epoch == inner.epoch && !inner.settled {
            inner.settled = true;
            inner.doubtful = 0;
            drop(inner);
            self.work.notify_one();
        }
    }

    /// These commands of this run were applied without effect, as each was not the next one of its
    /// connection. Returns the connections that can never go on.
    ///
    /// If an earlier command of the connection is still pending, it was lost on the way, and both
    /// are sent again. In an unsettled epoch nothing follows: commands of older epochs are expected
    /// to have no effect.
    pub fn on_void(&self, origins: &[Origin]) -> Vec<u64> {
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
        // The log has them in the order of the queue.
        let mut from = 0;
        for origin in origins {
            let wanted = (origin.connection.number, origin.sequence);
            let mut rest = inner.pending.range_mut(from..).enumerate();
            if let Some((skipped, pending)) =
                rest.find(|(_, it)| (it.connection, it.sequence) == wanted)
            {
                from += skipped + 1;
                if let Some(ticket) = &mut pending.ticket {
                    ticket.on_committed();
                }
            }
        }
    }

    /// These commands of this run were applied.
    pub fn on_applied(&self, origins: &[Origin]) {
        let mut inner = self.inner.lock();
        let pending = origins
            .iter()
            .filter_map(|origin| inner.take(origin.connection.number, origin.sequence));
        let freed: Vec<Pending> = pending.collect();
        drop(inner);
        let tickets = freed.iter().filter_map(|pending| pending.ticket.as_ref());
        tickets.for_each(Ticket::on_applied);
        self.release(freed);
    }

    /// Forgets everything: the state was replaced, and it is unknown which writes are in it.
    pub fn clear(&self) {
        let mut inner = self.inner.lock();
        let freed = std::mem::take(&mut inner.pending);
        inner.sent = 0;
        inner.doubtful = 0;
        // The marker may be in that state, and is not waited for.
        inner.settled = true;
        drop(inner);
        self.release(freed);
        self.work.notify_one();
    }

    /// Gives back the room that these have taken.
    fn release(&self, freed: impl IntoIterator<Item = Pending>) {
        let commands = freed.into_iter();
        self.budget
            .release(commands.map(|pending| pending.command.len()));
    }

    /// The next step of the forwarding task in this epoch.
    pub fn next(&self) -> Next {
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

    /// The oldest command under way, or the marker before it. If it stays the same, nothing is
    /// being applied.
    pub fn front(&self) -> Option<(u64, u64)> {
        let inner = self.inner.lock();
        let waits = inner.sent > 0 || !inner.settled;
        inner
            .pending
            .front()
            .filter(|_| waits)
            .map(|first| (first.connection, first.sequence))
    }

    /// Resolves when [`Proposals::next`] may have something new. Cancel safe.
    pub fn work(&self) -> Notified<'_> {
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
    fn what_was_sent_before_is_sent_again_only_after_the_marker_and_only_if_not_applied() {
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
    fn what_comes_while_the_marker_is_under_way_waits_behind_what_was_there() {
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
                None,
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
    fn doubt_outlasts_an_epoch_whose_marker_never_came() {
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
    fn a_gap_is_noticed_by_what_was_void_behind_it() {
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
    fn a_connection_with_nothing_to_fill_its_gap_is_given_up() {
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
    fn room_is_given_back_once_for_each_command() {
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
