//! Room for long requests on their way in.
//!
//! What has reached the log's queue is bounded there. Before that a request is read in full, and a thousand
//! connections that each bring a megabyte take a gigabyte. So a long one gets room for all of it before the
//! rest is read, in the order in which they came, and keeps it until it is on its way to the log.
//!
//! Who keeps others waiting by sending slowly, or by not reading the answers that come first, loses the
//! connection. Who is kept waiting by the log does not.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::Asked;

/// Shorter requests are no longer than a connection's buffer, and have a budget of their own.
pub const LONG_REQUEST_BYTES: usize = 64 * 1024;

/// So long a client may keep room that others wait for: a megabyte in this time is a slow line.
const PATIENCE: Duration = Duration::from_secs(10);

/// Room is given out in pieces, which a semaphore can count.
const PIECE_BYTES: usize = 1024;

/// What all connections share.
#[derive(Debug)]
pub struct ReceiveBudget {
    pieces: Arc<Semaphore>,
    pieces_max: usize,
    timeout: Duration,
}

/// What one connection has of it.
#[derive(Default)]
pub struct Reservation {
    room: Option<Room>,
    /// Keeps its place among those that wait.
    asked: Option<Asked>,
    /// The request that it has room for has been taken off the input.
    is_taken: bool,
    /// That of the budget.
    timeout: Duration,
}

struct Room {
    _pieces: OwnedSemaphorePermit,
    /// Since when it has been up to the client to be done with it; `None` while it is not.
    slow_since: Option<Instant>,
}

impl ReceiveBudget {
    pub fn new(bytes_max: usize) -> Self {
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
    /// Gets in line for room for a request of so many bytes, unless it has some or waits already.
    pub fn ask(&mut self, budget: &ReceiveBudget, bytes: usize) {
        if self.room.is_none() && self.asked.is_none() {
            let pieces = bytes.div_ceil(PIECE_BYTES).min(budget.pieces_max);
            let pieces = u32::try_from(pieces).unwrap_or(u32::MAX);
            let asked = Arc::clone(&budget.pieces).acquire_many_owned(pieces);
            self.asked = Some(Box::pin(asked));
            self.timeout = budget.timeout;
        }
    }

    /// A long request has been taken off the input: once it is on its way, its room is free.
    pub fn on_taken(&mut self) {
        self.is_taken = true;
    }

    /// What was taken off the input is on its way.
    pub fn on_sent_on(&mut self) {
        if self.is_taken {
            *self = Self::default();
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.room.is_some()
    }

    /// Whether no more may be read for now.
    pub fn waits(&self) -> bool {
        self.asked.is_some()
    }

    /// Resolves when there is room, which is then this connection's. Cancel safe: the place in the line
    /// is kept.
    pub async fn room(&mut self) {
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

    /// When the client will have kept its room for too long. That counts while it is up to the client to
    /// be done with it, and from the start each time.
    pub fn overdue(&mut self, is_up_to_the_client: bool) -> Option<Instant> {
        let room = self.room.as_mut()?;
        if !is_up_to_the_client {
            room.slow_since = None;
            return None;
        }
        let since = room.slow_since.get_or_insert_with(Instant::now);
        Some(*since + self.timeout)
    }

    /// Whether others wait for what it has kept for too long. If not, it may keep it for as long again.
    pub fn is_in_the_way(&mut self, budget: &ReceiveBudget) -> bool {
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

    /// Has room for a request as long as all of `budget`.
    fn with_room(budget: &ReceiveBudget) -> Reservation {
        let mut reservation = Reservation::default();
        reservation.ask(budget, LONG);
        assert!(reservation.room().now_or_never().is_some());
        assert!(!reservation.waits());
        reservation
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_waits_for_the_log_is_never_taken_for_a_slow_one() {
        let budget = ReceiveBudget::new(LONG);
        let mut first = with_room(&budget);
        let mut second = Reservation::default();
        second.ask(&budget, LONG);
        assert!(second.room().now_or_never().is_none());
        // It is there in full, and the log takes its time.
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
    async fn a_slow_client_is_in_the_way_only_if_others_wait() {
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
    async fn room_lasts_for_one_request_and_goes_to_who_has_waited_longest() {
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
