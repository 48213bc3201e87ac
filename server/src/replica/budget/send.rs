//! What waits to be sent on all connections together.
//!
//! Each connection has a bound of its own, but a thousand clients that ask for megabytes and do not read
//! them would still take gigabytes. Beyond the bound on all of them large answers wait until others have
//! taken theirs, and who takes hardly anything meanwhile is disconnected. What cannot wait is *overflow*, which has a limit
//! of its own (`replica/overflow.rs`).

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Counts it.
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

    /// Whether there is no room for large answers.
    pub(crate) fn is_short(&self) -> bool {
        self.bytes.load(Relaxed) >= self.bytes_max
    }

    /// Resolves when there is room again, after the future was enabled. Enable it before looking whether
    /// there is, or what happens in between goes unnoticed.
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
