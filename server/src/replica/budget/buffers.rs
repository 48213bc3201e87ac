//! What ZooKeeper connections hold of requests that are not long: input buffers, writes that wait for the log, and parked reads.
//!
//! A connection reads as much as it likes, and is charged for what it still holds when it has to wait. So the common path
//! takes no lock. Once the charges reach their limit, which grows with the free memory, each connection reads only [`SMALL_BYTES`] at a time, and a longer
//! request first queues for a [`Reservation`](super::Reservation). Pings and the requests of locks never queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::ReceiveBudget;

/// What a connection may always hold.
pub(crate) const SMALL_BYTES: usize = 2 << 10;

/// How long a client may keep a reservation that others wait for. Its request has had the whole wait to arrive.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct BufferBudget {
    charged: AtomicUsize,
    charged_max: usize,
    /// For the requests that arrive while the budget is short.
    pub(crate) queue: ReceiveBudget,
}

impl BufferBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            charged: AtomicUsize::new(0),
            charged_max: bytes_max.div_ceil(2),
            queue: ReceiveBudget::new(bytes_max.div_ceil(2)).with_timeout(TIMEOUT),
        }
    }

    /// `extra_bytes` returns the free memory that the charges may use beyond the pool.
    pub(crate) fn is_short(&self, extra_bytes: impl FnOnce() -> usize) -> bool {
        let excess = self.charged.load(Relaxed).checked_sub(self.charged_max);
        excess.is_some_and(|excess| excess >= extra_bytes())
    }
}

/// One connection's part of a [`BufferBudget`], until it is dropped.
#[derive(Debug)]
pub(crate) struct BufferCharge {
    budget: Arc<BufferBudget>,
    bytes: usize,
}

impl BufferCharge {
    pub(crate) fn new(budget: Arc<BufferBudget>) -> Self {
        Self { budget, bytes: 0 }
    }

    /// Records that the connection holds this much.
    pub(crate) fn set(&mut self, held_bytes: usize) {
        let bytes = held_bytes.saturating_sub(2 * SMALL_BYTES);
        if bytes != self.bytes {
            // The addition wraps, so it subtracts if the charge has shrunk.
            self.budget
                .charged
                .fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}
