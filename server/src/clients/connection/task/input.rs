//! Keeps what a connection holds of its requests within the budgets that all connections share.

use bytes::BytesMut;
use tokio::time::Instant;

use super::{Connection, GREETING_READ_BYTES};
use crate::replica::budget::ReceiveBudget;
use crate::replica::budget::buffers::SMALL_BYTES;
use crate::replica::outbox::PendingReply;

/// The length of the shortest request, which is its header.
const REQUEST_BYTES_MIN: usize = 8;
/// Requests up to this size do not queue behind stalled senders, while the second amount of memory is measured to be spare.
const MODEST_BYTES: usize = 16 << 10;
const SPARE_BYTES_MIN: usize = 8 << 20;

impl Connection {
    /// Charges what the connection holds, before it waits. Requests a reservation for a request that has begun to arrive, if
    /// it needs one, or releases that of a request that is on its way. Returns when the client will have taken too long.
    pub(super) fn account_for_input(&mut self) -> Option<Instant> {
        if !self.holds_request() {
            self.reservation.on_sent_on();
        }
        let is_short = self.shared.is_short_of_buffers();
        let is_reserved = self.reservation.has_room() || self.reservation.waits();
        // A few bytes can keep a large buffer alive.
        let may_shrink =
            self.input.is_empty() || is_short && !is_reserved && self.input.len() <= SMALL_BYTES;
        if may_shrink && self.buffer_bytes > SMALL_BYTES {
            (self.input, self.buffer_bytes) = (BytesMut::from(&self.input[..]), self.input.len());
        }
        let partial = self.core.announced_request(&self.input);
        let partial = partial.filter(|bytes| self.input.len() < *bytes);
        if let Some(bytes) = partial.filter(|_| !is_reserved && !self.holds_request()) {
            self.is_long = self.core.long_request(&self.input).is_some();
            if self.is_long {
                self.reservation.ask(&self.shared.receive_budget, bytes);
            } else if is_short && bytes > self.unqueued_bytes_max() && self.may_take() {
                self.reservation
                    .ask(&self.shared.buffer_budget.queue, bytes);
            }
        }
        // Nothing more is read before its turn, so the start of a request must not keep the buffer of the one before it.
        if self.reservation.waits() && self.buffer_bytes > SMALL_BYTES.max(self.input.len()) {
            (self.input, self.buffer_bytes) = (BytesMut::from(&self.input[..]), self.input.len());
        }
        let inner = self.outbox.lock();
        // Writes in flight are in the proposal budget, and have no bytes here.
        let parked = inner
            .pending
            .count()
            .min(inner.pending.bytes() / REQUEST_BYTES_MIN);
        let mut held_bytes = inner.pending.bytes() + parked * size_of::<PendingReply>();
        let is_congested = inner.is_congested();
        drop(inner);
        if !self.reservation.has_room() {
            let command = self.held.as_ref().map(|it| it.submission.command.len());
            let delayed = self.delayed.as_ref().map(|(_, it)| it.received.bytes);
            let write = self.large_write.as_ref().map(|it| it.bytes());
            held_bytes += self.buffer_bytes + command.or(delayed).or(write).unwrap_or(0);
        }
        self.charge.set(held_bytes);
        // A complete request waits for the log, or for the client to read what comes before.
        let sends = partial.is_some() && self.may_take();
        self.reservation.overdue(sends || is_congested)
    }

    /// The longest request that needs no reservation while the budget is short.
    fn unqueued_bytes_max(&self) -> usize {
        match self.shared.spare_bytes() >= SPARE_BYTES_MIN {
            true => MODEST_BYTES,
            false => SMALL_BYTES,
        }
    }

    /// The budget that the reservation is from.
    pub(super) fn reserved_budget<'a>(&self, shared: &'a super::Shared) -> &'a ReceiveBudget {
        match self.is_long {
            true => &shared.receive_budget,
            false => &shared.buffer_budget.queue,
        }
    }

    /// The capacity to provide for the next read.
    pub(super) fn next_read_bytes(&self) -> usize {
        if self.core.is_greeting() {
            return GREETING_READ_BYTES;
        }
        let announced = self.core.announced_request(&self.input);
        // Exactly the reserved request, because any further capacity would be filled with the next one.
        match announced.filter(|_| self.reservation.has_room()) {
            Some(bytes) => bytes.saturating_sub(self.input.len()).max(1),
            None if self.shared.is_short_of_buffers() && !self.reservation.has_room() => {
                self.read_bytes.min(SMALL_BYTES / 2)
            }
            None => self.read_bytes,
        }
    }

    /// The most bytes of requests that may wait for their responses.
    pub(super) fn parked_bytes_max(&self) -> usize {
        match self.shared.is_short_of_buffers() {
            true => SMALL_BYTES / 4,
            false => self.shared.settings.request_bytes_per_connection_max,
        }
    }
}
