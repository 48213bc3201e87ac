//! Watch events that have fired and are not in their connections' outboxes yet.
//!
//! One log entry can fire thousands of watches on each of thousands of connections. Everybody waits while it
//! is applied, so an event is only noted here, which takes some nanoseconds for each connection. Later the
//! events are delivered in batches, with other work in between.
//!
//! No reply may overtake them: before a connection gets one, it gets all of its events from here.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_protocol::{Acl, Zxid};
use quorate_state::{ConnectionMap, Event};

use crate::replica::outbox::{Disconnect, End, Inner, encode_event};

/// The events of each connection.
#[derive(Debug, Default)]
pub(super) struct PendingEvents {
    connections: ConnectionMap<VecDeque<Arc<PendingEvent>>>,
    /// The order in which connections get theirs. Some may have got them already, ahead of a reply.
    line: VecDeque<u64>,
    count: usize,
    /// The memory of the events that were added since none was pending.
    bytes_added: usize,
    /// How many bytes of events have gone to outboxes.
    bytes_given: u64,
}

/// An event.
#[derive(Debug)]
struct PendingEvent {
    /// As it is sent, the same for everybody.
    encoded: BytesMut,
    /// Decides who may be told.
    acl: Arc<[Acl]>,
}

impl PendingEvents {
    /// How many there are, for all connections together.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// An upper bound of their memory, apart from the eight bytes for each connection.
    pub(super) fn bytes(&self) -> usize {
        self.bytes_added
    }

    pub(super) fn bytes_given(&self) -> u64 {
        self.bytes_given
    }

    /// Notes an event for all who have waited for it.
    pub(super) fn add(&mut self, zxid: Zxid, event: &Event<'_>) {
        let mut encoded = BytesMut::new();
        if encode_event(zxid, event.kind, event.path, &mut encoded).is_err() {
            // No path is 2 GiB long.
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

    /// Who is to get events next.
    pub(super) fn next(&mut self) -> Option<u64> {
        while let Some(connection) = self.line.front() {
            if self.connections.contains_key(connection) {
                return Some(*connection);
            }
            self.line.pop_front();
        }
        None
    }

    /// Gives a connection the oldest `max` of its events, but for those that it `may_hear` nothing of.
    /// Returns how many that were. Ends a connection whose overflow alone exceeds `overflow_bytes_max`, before its buffer
    /// grows further.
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

    /// The events `/0`, `/1` and so on, for all of these connections.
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
    fn events_are_given_in_their_order_however_many_at_a_time() {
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
    fn who_comes_first_is_served_first_and_once() {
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
    fn an_event_that_may_not_be_heard_of_is_used_up_in_silence() {
        let outbox = outbox(ME);
        let mut pending = pending(3, &[ME]);
        assert_eq!(pending.give(ME, &mut outbox.lock(), 3, 0, |_, _| false), 3);
        assert!(sent(&outbox).is_empty());
        assert_eq!(pending.count(), 0);
    }
}
