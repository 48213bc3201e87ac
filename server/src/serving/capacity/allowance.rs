//! Shares the last part of a reserve among connections, so that one connection's flood leaves room for the locks of others.

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

/// An allowance is one part in this many of what is left.
const SHARE: u64 = 100;
/// How often an allowance is renewed.
const PERIOD: Duration = Duration::from_secs(60);

/// What one connection has added in the current period, counted only while a reserve is rationed.
#[derive(Debug, Default)]
pub(crate) struct Allowance(Mutex<Usage>);

#[derive(Debug, Default)]
struct Usage {
    since: Option<Instant>,
    bytes: u64,
    /// The size of the connection's watches after its last claim for one.
    watch_bytes: u64,
}

impl Allowance {
    /// Counts `bytes` if the connection's share of `left` covers them.
    pub(crate) fn take(&self, bytes: u64, left: u64) -> bool {
        let (mut usage, now) = (self.0.lock(), Instant::now());
        if usage.since.is_none_or(|since| now - since >= PERIOD) {
            (usage.since, usage.bytes) = (Some(now), 0);
        }
        let fits = usage.bytes + bytes <= left / SHARE;
        if fits {
            usage.bytes += bytes;
        }
        fits
    }

    /// Credits what the connection has released.
    pub(crate) fn credit(&self, bytes: u64) {
        let mut usage = self.0.lock();
        usage.bytes = usage.bytes.saturating_sub(bytes);
    }

    /// Notes the size of the connection's watches, and credits those that have fired or were removed since the last call.
    pub(crate) fn set_watch_bytes(&self, bytes: u64) {
        let before = std::mem::replace(&mut self.0.lock().watch_bytes, bytes);
        self.credit(before.saturating_sub(bytes));
    }
}
