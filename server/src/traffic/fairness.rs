//! Keeps connections that pipeline many writes from delaying those that do not.
//!
//! The write path is a queue, so a write waits behind everything that is in flight. A connection with more than
//! [`INTERACTIVE_UNITS_MAX`] in flight is a *bulk* writer, and any other is *interactive*. While an interactive writer is
//! active on any server of the ensemble, all bulk writers of a server together may have only a small window in flight, and
//! take turns in it. Otherwise nothing here restricts them.
//!
//! The window grows with the lowest latency that this server has seen for a small write, so a distant quorum or a slow disk does not
//! starve bulk writers. Load cannot raise that minimum, so the window cannot feed on the delay that it causes.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// A small write is one unit. This many bytes, or operations in a transaction, cost about as much again.
const UNIT_BYTES: usize = 8 << 10;
const UNIT_OPERATIONS: usize = 4;
const INTERACTIVE_UNITS_MAX: u64 = 16;
/// How long a connection stays a bulk writer, and an active interactive one, after its last such write.
const BULK_US: u64 = 1_000_000;
const INTERACTIVE_US: u64 = 5_000_000;
/// An interactive writer renews its entry at most this often.
const RENEWAL_US: u64 = 250_000;
/// How long a peer's report of an interactive writer holds.
const PEER_REPORT_US: u64 = 2_000_000;
/// The window has one unit for each such part of the lowest write latency: about the CPU time of a small write.
const UNIT_US: u64 = 25;
/// The semaphore's size. A unit takes a share of it, so the window can change without resizing the semaphore.
const WINDOW_PERMITS: u32 = 1 << 20;

#[derive(Debug)]
pub(crate) struct Fairness {
    window: Arc<Semaphore>,
    window_units_min: u64,
    /// `u64::MAX` until a write has been applied.
    latency_min_us: AtomicU64,
    /// When each interactive writer last wrote. Entries that have expired are removed when they are met.
    interactive: Mutex<BTreeMap<u64, u64>>,
    peers_interactive_until_us: AtomicU64,
    bulk_write: Notify,
    /// Writes that had to wait for the window.
    pub(crate) deferred: AtomicU64,
}

/// One connection's writes.
#[derive(Debug)]
pub(crate) struct Writer {
    id: u64,
    /// Of its writes that wait or are in flight.
    units: AtomicU64,
    bulk_until_us: AtomicU64,
    /// Not 0 while it may have an entry in [`Fairness::interactive`].
    renewal_us: AtomicU64,
    /// Only one of its writes at a time waits for the window.
    queue: tokio::sync::Mutex<()>,
}

/// The size of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) bytes: usize,
    pub(crate) operations: usize,
    /// The connection has further requests that the server has not taken yet.
    pub(crate) has_backlog: bool,
}

/// Allows one write to be in flight, until it is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    writer: Arc<Writer>,
    units: u64,
    permit: Option<OwnedSemaphorePermit>,
    /// Set for a small write with nothing before it on its connection. Its latency is measured.
    sample: Option<(Arc<Fairness>, Instant)>,
}

pub(crate) enum Turn {
    Now(Ticket),
    Later(Pin<Box<dyn Future<Output = Ticket> + Send + Sync>>),
}

impl Writer {
    pub(super) fn new(id: u64) -> Self {
        Self {
            id,
            units: AtomicU64::new(0),
            bulk_until_us: AtomicU64::new(0),
            renewal_us: AtomicU64::new(0),
            queue: tokio::sync::Mutex::new(()),
        }
    }
}

impl Fairness {
    pub(super) fn new(window_units_min: u32) -> Self {
        Self {
            window: Arc::new(Semaphore::new(WINDOW_PERMITS as usize)),
            window_units_min: window_units_min.into(),
            latency_min_us: AtomicU64::new(u64::MAX),
            interactive: Mutex::default(),
            peers_interactive_until_us: AtomicU64::new(0),
            bulk_write: Notify::new(),
            deferred: AtomicU64::new(0),
        }
    }

    pub(super) fn enter(self: &Arc<Self>, writer: &Arc<Writer>, load: Load, now_us: u64) -> Turn {
        let units = (1 + load.bytes / UNIT_BYTES + load.operations / UNIT_OPERATIONS) as u64;
        let before = writer.units.fetch_add(units, Relaxed);
        let mut ticket = Ticket {
            writer: Arc::clone(writer),
            units,
            permit: None,
            sample: (before + units == 1).then(|| (Arc::clone(self), Instant::now())),
        };
        let was_bulk = now_us < writer.bulk_until_us.load(Relaxed);
        // The window keeps a bulk writer's writes in flight low, so its backlog has to show that it still is one.
        if before + units > INTERACTIVE_UNITS_MAX || was_bulk && load.has_backlog {
            writer.bulk_until_us.store(now_us + BULK_US, Relaxed);
            self.forget(writer);
        } else if !was_bulk {
            if now_us >= writer.renewal_us.load(Relaxed) {
                writer.renewal_us.store(now_us + RENEWAL_US, Relaxed);
                self.interactive.lock().insert(writer.id, now_us);
            }
            return Turn::Now(ticket);
        }
        self.bulk_write.notify_one();
        if now_us >= self.peers_interactive_until_us.load(Relaxed) && !self.has_interactive(now_us)
        {
            return Turn::Now(ticket);
        }
        // A write that is larger than the window takes all of it.
        let permits = units.saturating_mul(WINDOW_PERMITS.into()) / self.window_units();
        let permits = u32::try_from(permits).map_or(WINDOW_PERMITS, |it| it.min(WINDOW_PERMITS));
        let window = Arc::clone(&self.window);
        // This fails while others wait, so no write overtakes them.
        ticket.permit = Arc::clone(&window).try_acquire_many_owned(permits).ok();
        if ticket.permit.is_some() {
            return Turn::Now(ticket);
        }
        self.deferred.fetch_add(1, Relaxed);
        let writer = Arc::clone(writer);
        Turn::Later(Box::pin(async move {
            let _first = writer.queue.lock().await;
            ticket.permit = window.acquire_many_owned(permits).await.ok();
            ticket
        }))
    }

    pub(super) fn forget(&self, writer: &Writer) {
        if writer.renewal_us.load(Relaxed) != 0 {
            writer.renewal_us.store(0, Relaxed);
            self.interactive.lock().remove(&writer.id);
        }
    }

    pub(crate) fn window_units(&self) -> u64 {
        let by_latency = match self.latency_min_us.load(Relaxed) {
            u64::MAX => 0,
            latency_us => latency_us / UNIT_US,
        };
        by_latency.max(self.window_units_min).max(1)
    }

    /// Returns true if an interactive writer is active on this server.
    pub(crate) fn has_interactive(&self, now_us: u64) -> bool {
        let mut writers = self.interactive.lock();
        while let Some(first) = writers.first_entry() {
            if now_us < first.get() + INTERACTIVE_US {
                return true;
            }
            first.remove();
        }
        false
    }

    /// Resolves once a bulk writer has written since the last call. Only then do the peers' writers matter. Cancel safe.
    pub(crate) async fn bulk_write(&self) {
        self.bulk_write.notified().await;
    }

    pub(crate) fn on_interactive_peer(&self, now_us: u64) {
        let until_us = now_us + PEER_REPORT_US;
        self.peers_interactive_until_us.store(until_us, Relaxed);
    }
}

impl Turn {
    /// Resolves when the turn has become [`Turn::Now`]. Cancel safe: the place in the queue is kept.
    pub(crate) async fn wait(&mut self) {
        if let Self::Later(ticket) = self {
            *self = Self::Now(ticket.await);
        }
    }

    #[cfg(test)]
    async fn ticket(self) -> Ticket {
        match self {
            Self::Now(ticket) => ticket,
            Self::Later(ticket) => ticket.await,
        }
    }
}

impl fmt::Debug for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(ticket) => ticket.fmt(f),
            Self::Later(_) => f.write_str("Later"),
        }
    }
}

impl Ticket {
    /// Stops counting the write as in flight on its connection. This must precede the response: another thread may take the
    /// client's next write immediately, and would count both.
    pub(crate) fn on_committed(&mut self) {
        let units = std::mem::take(&mut self.units);
        if units > 0 {
            self.writer.units.fetch_sub(units, Relaxed);
        }
    }

    pub(crate) fn on_applied(&self) {
        if let Some((fairness, since)) = &self.sample {
            let latency_us = u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX);
            fairness.latency_min_us.fetch_min(latency_us, Relaxed);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.on_committed();
    }
}

#[cfg(test)]
mod tests;
