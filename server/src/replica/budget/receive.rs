//! The memory budget for large requests that are being received.
//!
//! The proposal queue has its own bound, but a request is read in full before it gets there: a
//! thousand connections that each send a megabyte would use a gigabyte. A large request therefore
//! reserves its full size, in arrival order, before the rest of it is read. It holds the
//! reservation until it is proposed.
//!
//! A client is disconnected if it blocks other clients by sending slowly or by not reading earlier
//! responses. Time spent waiting for the log does not count against it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::Asked;

/// The size above which a request needs a reservation. Smaller requests fit into a connection's
/// buffer and have a separate budget.
pub(crate) const LONG_REQUEST_BYTES: usize = 64 * 1024;

/// How long a client may hold a reservation while others wait. Even a slow link transfers a
/// megabyte in this time.
const PATIENCE: Duration = Duration::from_secs(10);

/// The number of bytes per semaphore permit.
const PIECE_BYTES: usize = 1024;

/// The receive budget that all connections share.
#[derive(Debug)]
pub(crate) struct ReceiveBudget {
    pieces: Arc<Semaphore>,
    pieces_max: usize,
    timeout: Duration,
}

/// One connection's share of the receive budget.
#[derive(Default)]
pub(crate) struct Reservation {
    room: Option<Room>,
    /// The pending acquisition, which holds this connection's place in the queue.
    asked: Option<Asked>,
    /// True once the request has been removed from the input buffer.
    is_taken: bool,
    /// A copy of the budget's timeout.
    timeout: Duration,
}

struct Room {
    _pieces: OwnedSemaphorePermit,
    /// When the server began to wait for the client; `None` while the client is not the cause of
    /// the delay.
    slow_since: Option<Instant>,
}

impl ReceiveBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let pieces_max = bytes_max.div_ceil(PIECE_BYTES).min(Semaphore::MAX_PERMITS);
        Self {
            pieces: Arc::new(Semaphore::new(pieces_max)),
            pieces_max,
            timeout: PATIENCE,
        }
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(crate) fn is_half_used(&self) -> bool {
        self.pieces.available_permits() < self.pieces_max / 2
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reservation")
            .field("has_room", &self.room.is_some())
            .field("waits", &self.waits())
            .finish()
    }
}

impl Reservation {
    /// Queues a reservation of `bytes`, unless one is already held or queued.
    pub(crate) fn ask(&mut self, budget: &ReceiveBudget, bytes: usize) {
        if self.room.is_none() && self.asked.is_none() {
            let pieces = bytes.div_ceil(PIECE_BYTES).min(budget.pieces_max);
            let pieces = u32::try_from(pieces).unwrap_or(u32::MAX);
            let asked = Arc::clone(&budget.pieces).acquire_many_owned(pieces);
            self.asked = Some(Box::pin(asked));
            self.timeout = budget.timeout;
        }
    }

    /// Records that a large request was removed from the input buffer. Its reservation is released
    /// once the request is passed on.
    pub(crate) fn on_taken(&mut self) {
        self.is_taken = true;
    }

    /// Releases the reservation if its request was removed from the input buffer and has now been
    /// passed on.
    pub(crate) fn on_sent_on(&mut self) {
        if self.is_taken {
            *self = Self::default();
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.room.is_some()
    }

    /// Returns true while the reservation is queued, so that reading must pause.
    pub(crate) fn waits(&self) -> bool {
        self.asked.is_some()
    }

    /// Waits until the queued reservation is granted. Cancel safe: the place in the queue is kept.
    pub(crate) async fn room(&mut self) {
        let Some(asked) = &mut self.asked else {
            return;
        };
        let given = asked.await.ok();
        self.asked = None;
        self.room = given.map(|pieces| Room {
            _pieces: pieces,
            slow_since: None,
        });
    }

    /// Returns the deadline by which the client must let the reservation be released. The timeout
    /// runs only while the server is waiting for the client, and restarts with each such wait.
    pub(crate) fn overdue(&mut self, is_up_to_the_client: bool) -> Option<Instant> {
        let room = self.room.as_mut()?;
        if !is_up_to_the_client {
            room.slow_since = None;
            return None;
        }
        let since = room.slow_since.get_or_insert_with(Instant::now);
        Some(*since + self.timeout)
    }

    /// Returns true if the budget is exhausted, so that this overdue reservation may block other
    /// clients. Restarts the timeout.
    pub(crate) fn is_in_the_way(&mut self, budget: &ReceiveBudget) -> bool {
        if let Some(room) = &mut self.room {
            room.slow_since = None;
        }
        budget.pieces.available_permits() == 0
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const LONG: usize = 100 * PIECE_BYTES;

    /// Returns a granted reservation of `LONG` bytes.
    fn with_room(budget: &ReceiveBudget) -> Reservation {
        let mut reservation = Reservation::default();
        reservation.ask(budget, LONG);
        assert!(reservation.room().now_or_never().is_some());
        assert!(!reservation.waits());
        reservation
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_the_log_does_not_count_toward_the_timeout() {
        let budget = ReceiveBudget::new(LONG);
        let mut first = with_room(&budget);
        let mut second = Reservation::default();
        second.ask(&budget, LONG);
        assert!(second.room().now_or_never().is_none());
        // The request is fully received, and the log is slow.
        for _ in 0..10 {
            assert_eq!(first.overdue(false), None);
            tokio::time::advance(PATIENCE).await;
        }
        let overdue = first.overdue(true).expect("it is up to the client now");
        assert!(
            overdue > Instant::now(),
            "the time of the log is not its own"
        );
        first.on_taken();
        first.on_sent_on();
        assert!(second.room().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_overdue_reservation_is_tolerated_unless_other_clients_wait() {
        let budget = ReceiveBudget::new(2 * LONG);
        let mut slow = with_room(&budget);
        assert_eq!(slow.overdue(true), Some(Instant::now() + PATIENCE));
        tokio::time::advance(PATIENCE).await;
        assert_eq!(slow.overdue(true), Some(Instant::now()));
        assert!(!slow.is_in_the_way(&budget));
        assert_eq!(slow.overdue(true), Some(Instant::now() + PATIENCE));
        let _other = with_room(&budget);
        let mut waiting = Reservation::default();
        waiting.ask(&budget, LONG);
        assert!(waiting.room().now_or_never().is_none());
        assert!(slow.is_in_the_way(&budget));
    }

    #[tokio::test]
    async fn reservations_cover_one_request_and_are_granted_in_fifo_order() {
        let budget = ReceiveBudget::new(LONG);
        let mut first = with_room(&budget);
        let (mut second, mut third) = (Reservation::default(), Reservation::default());
        for reservation in [&mut second, &mut third] {
            reservation.ask(&budget, LONG / 2);
            assert!(reservation.room().now_or_never().is_none());
        }
        first.on_sent_on();
        assert!(second.room().now_or_never().is_none(), "it is still read");
        first.on_taken();
        first.on_sent_on();
        first.ask(&budget, LONG);
        assert!(first.room().now_or_never().is_none());
        assert!(second.room().now_or_never().is_some());
        assert!(third.room().now_or_never().is_some());
    }
}
