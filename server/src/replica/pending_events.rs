//! Watch events that have fired and are not in their connections' outboxes yet.
//!
//! One log entry can fire thousands of watches on each of thousands of connections. Applying it
//! blocks all clients, so an event is only recorded here, at a cost of nanoseconds per connection.
//! The events are delivered later in batches, interleaved with other work.
//!
//! Replies must not overtake events: all of a connection's pending events are delivered before its
//! next reply.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_protocol::{Acl, Zxid};
use quorate_state::{ConnectionMap, Event};

use super::overflow::OVERFLOW;
use crate::replica::outbox::{Disconnect, End, Inner, encode_event};

/// The undelivered events of each connection.
#[derive(Debug, Default)]
pub(super) struct PendingEvents {
    connections: ConnectionMap<VecDeque<Arc<PendingEvent>>>,
    /// Connections in delivery order. Some may already have received their events, ahead of a
    /// reply.
    line: VecDeque<u64>,
    count: usize,
    /// The memory used by the events added since the queue was last empty.
    bytes_added: usize,
    /// The total size of the events delivered to outboxes.
    bytes_given: u64,
}

#[derive(Debug)]
struct PendingEvent {
    /// The wire encoding, which is the same for all recipients.
    encoded: BytesMut,
    /// Determines which clients may receive the event.
    acl: Arc<[Acl]>,
}

impl PendingEvents {
    /// Returns the number of pending events across all connections.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns an upper bound on the events' memory, excluding the eight bytes per recipient.
    pub(super) fn bytes(&self) -> usize {
        self.bytes_added
    }

    pub(super) fn bytes_given(&self) -> u64 {
        self.bytes_given
    }

    /// Queues an event for every connection whose watch it fired.
    pub(super) fn add(&mut self, zxid: Zxid, event: &Event<'_>) {
        let mut encoded = BytesMut::new();
        if encode_event(zxid, event.kind, event.path, &mut encoded).is_err() {
            // Unreachable in practice: encoding fails only for a path of 2 GiB.
            return;
        }
        if self.count == 0 {
            self.bytes_added = 0;
        }
        self.bytes_added += encoded.capacity() + size_of::<PendingEvent>();
        let pending = Arc::new(PendingEvent {
            encoded,
            acl: Arc::clone(event.acl),
        });
        self.count += event.connections.len();
        for connection in event.connections {
            let events = self.connections.entry(*connection).or_default();
            if events.is_empty() {
                self.line.push_back(*connection);
            }
            events.push_back(Arc::clone(&pending));
        }
    }

    /// Returns the next connection to deliver events to.
    pub(super) fn next(&mut self) -> Option<u64> {
        while let Some(connection) = self.line.front() {
            if self.connections.contains_key(connection) {
                return Some(*connection);
            }
            self.line.pop_front();
        }
        None
    }

    /// Delivers a connection's oldest `max` events, dropping those that `may_hear` rejects. Returns
    /// the number of events consumed. Closes a connection whose overflow alone exceeds
    /// `overflow_bytes_max`, before its buffer grows further.
    pub(super) fn give(
        &mut self,
        connection: u64,
        inner: &mut Inner,
        max: usize,
        overflow_bytes_max: usize,
        may_hear: impl Fn(&[Acl], &Inner) -> bool,
    ) -> usize {
        let Some(events) = self.connections.get_mut(&connection) else {
            return 0;
        };
        let given = events.len().min(max);
        for event in events.drain(..given) {
            if may_hear(&event.acl, inner) {
                self.bytes_given += inner.push_encoded_event(&event.encoded) as u64;
            }
            if inner.overflow() > overflow_bytes_max {
                inner.excess = Some(OVERFLOW.exceeded(inner.overflow(), overflow_bytes_max));
                inner.end_with(End::AtOnce(Disconnect::SlowReader));
            }
        }
        if events.is_empty() {
            self.connections.remove(&connection);
        }
        self.count -= given;
        given
    }

    /// Drops the events of a connection that has ended.
    pub(super) fn forget(&mut self, connection: u64) {
        if let Some(events) = self.connections.remove(&connection) {
            self.count -= events.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::EventType;

    use super::*;
    use crate::replica::budget::SendBudget;
    use crate::replica::outbox::Outbox;

    const ME: u64 = 7;
    const YOU: u64 = 8;

    fn outbox(number: u64) -> Outbox {
        let peer = ([127, 0, 0, 1], 4000).into();
        let unsent = Arc::new(SendBudget::new(usize::MAX));
        Outbox::new(number, peer, 1_000_000, unsent, 0)
    }

    /// Queues `count` events, for `/0`, `/1` and so on, for each of `connections`.
    fn pending(count: i64, connections: &[u64]) -> PendingEvents {
        let mut pending = PendingEvents::default();
        for number in 0..count {
            let event = Event {
                connections,
                kind: EventType::NodeCreated,
                path: &format!("/{number}"),
                acl: &Arc::from([]),
            };
            pending.add(Zxid(number), &event);
        }
        pending
    }

    fn sent(outbox: &Outbox) -> BytesMut {
        let mut out = BytesMut::new();
        outbox.take(&mut out);
        out
    }

    #[test]
    fn events_are_delivered_in_order_regardless_of_batch_size() {
        let (whole, parts) = (outbox(ME), outbox(YOU));
        for number in 0..5 {
            let path = format!("/{number}");
            let mut inner = whole.lock();
            inner.push_event(Zxid(number), EventType::NodeCreated, &path);
        }
        let mut pending = pending(5, &[ME, YOU]);
        let mut given = Vec::new();
        while pending.count() > 5 {
            given.push(pending.give(YOU, &mut parts.lock(), 2, 0, |_, _| true));
        }
        assert_eq!(given, [2, 2, 1]);
        assert_eq!(sent(&parts), sent(&whole));
        assert_eq!(pending.next(), Some(ME), "it has got nothing yet");
        pending.forget(ME);
        assert_eq!((pending.next(), pending.count()), (None, 0));
    }

    #[test]
    fn a_burst_stops_growing_an_outbox_at_the_overflow_limit() {
        let (outbox, mut pending) = (outbox(ME), pending(2_000, &[ME]));
        pending.give(ME, &mut outbox.lock(), usize::MAX, 1_000, |_, _| true);
        assert_eq!(outbox.cut_for(), Some(Disconnect::SlowReader));
        assert!(pending.bytes_given() < 20_000 && pending.count() == 0);
    }

    #[test]
    fn connections_are_served_once_in_fifo_order() {
        let mut pending = pending(3, &[ME, YOU]);
        assert_eq!(pending.next(), Some(ME));
        pending.give(ME, &mut outbox(ME).lock(), usize::MAX, 0, |_, _| true);
        assert_eq!(pending.next(), Some(YOU));
        pending.give(YOU, &mut outbox(YOU).lock(), 1, 0, |_, _| true);
        assert_eq!(pending.next(), Some(YOU), "some are left");
        pending.give(YOU, &mut outbox(YOU).lock(), 2, 0, |_, _| true);
        assert_eq!(pending.next(), None);
        assert!(pending.connections.is_empty() && pending.line.is_empty());
    }

    #[test]
    fn an_unauthorized_event_is_consumed_without_being_sent() {
        let outbox = outbox(ME);
        let mut pending = pending(3, &[ME]);
        assert_eq!(pending.give(ME, &mut outbox.lock(), 3, 0, |_, _| false), 3);
        assert!(sent(&outbox).is_empty());
        assert_eq!(pending.count(), 0);
    }
}
