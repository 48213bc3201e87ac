//! The server-wide bound on unsent bytes.
//!
//! Each connection has its own bound, but a thousand clients that request megabytes and never read them would still
//! take gigabytes. Above the server-wide bound, large responses wait until other clients have read theirs, and clients
//! that read almost nothing in the meantime are disconnected. Output that cannot wait is *overflow*, which has a
//! separate limit (`replica/overflow.rs`).

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Counts the unsent bytes of all connections.
#[derive(Debug)]
pub struct SendBudget {
    bytes: AtomicUsize,
    bytes_max: usize,
    /// The sum of all connections' overflow.
    overflow: AtomicUsize,
    freed: Notify,
}

impl SendBudget {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            bytes_max,
            overflow: AtomicUsize::new(0),
            freed: Notify::new(),
        }
    }

    /// Returns true if there is no capacity for large responses.
    pub(crate) fn is_short(&self) -> bool {
        self.bytes.load(Relaxed) >= self.bytes_max
    }

    /// Resolves when capacity becomes available after the future was enabled. Enable the future before checking for
    /// capacity, or a wakeup in between is lost.
    pub fn room(&self) -> Notified<'_> {
        self.freed.notified()
    }

    pub(crate) fn overflow(&self) -> usize {
        self.overflow.load(Relaxed)
    }

    /// Records that one connection's overflow has changed.
    pub(crate) fn change_overflow(&self, before: usize, after: usize) {
        if before != after {
            // The addition wraps, so it subtracts if the overflow has shrunk.
            self.overflow.fetch_add(after.wrapping_sub(before), Relaxed);
        }
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub fn remove(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Relaxed);
        if before >= self.bytes_max && before - bytes < self.bytes_max {
            self.freed.notify_waiters();
        }
    }
}
