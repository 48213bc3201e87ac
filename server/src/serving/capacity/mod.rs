//! Admits writes by the ensemble's capacity (`membership::capacity`), before they are proposed.
//!
//! A write that adds data is rejected if the data that this server has applied is at the capacity. Locks, leases and sessions
//! continue in a *reserve* beyond it.
//!
//! This server may lag, and its peers admit writes too. So each server has a *window* for the bytes that it has admitted and not
//! yet applied, and further writes wait for it before they are checked. However far a server lags, the data then exceeds the
//! capacity by at most the sum of the windows: half of the reserve, or one request per server. Small writes, such as those of
//! locks, must not queue behind bulk writes, so they have a second window, a quarter as large. Overwrites need neither.

mod allowance;
pub(crate) mod growth;
pub(crate) mod monitor;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_state::State;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) use self::allowance::Allowance;
use self::growth::Purpose;
use super::memory::LowMemory;
use super::node::Node;
use crate::membership::capacity::Limit;

/// The window has this many units, whatever its size in bytes.
const WINDOW_UNITS: u32 = 1 << 20;
const WINDOW_BYTES_MIN: u64 = 1 << 20;
const SMALL_WRITE_BYTES_MAX: u64 = 1 << 10;
/// The share of the capacity, in percent, beyond which the server warns.
const WARNING_PERCENT: u64 = 80;

/// A write's part of the window. It must be kept until the write is applied.
pub(crate) type WindowShare = Option<OwnedSemaphorePermit>;

/// Returns true if a write that adds `bytes` uses the window for bulk writes.
pub(crate) fn is_bulk(bytes: u64) -> bool {
    bytes > SMALL_WRITE_BYTES_MAX
}

/// The stored data has reached the capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the stored data takes {} MiB and the ensemble's capacity is {limit}, so writes that add data are rejected: delete data, \
     compact etcd's history, or {}",
    .stored >> 20, .limit.remedy()
)]
pub struct Full {
    stored: u64,
    limit: Limit,
}

/// Why a write that adds data was rejected. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRoom {
    #[error(transparent)]
    Full(#[from] Full),
    #[error(transparent)]
    LowMemory(#[from] LowMemory),
}

/// The capacity in force. Its methods are the whole rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rule {
    limit: Limit,
    /// Where the reserve begins: at the capacity, or at the size of the data when the capacity fell below that.
    reserve_start: u64,
}

impl Rule {
    fn new(limit: Limit, stored: u64, last: Option<Self>) -> Self {
        let bytes = limit.capacity.bytes;
        // Some file systems report a slightly different size each time, which must not renew the reserve.
        let kept = last.filter(|it| it.limit.capacity.bytes / 16 * 15 <= bytes);
        let start = kept.map_or(stored, |it| it.reserve_start.min(stored));
        Self {
            limit,
            reserve_start: start.max(bytes),
        }
    }

    fn window_bytes(self, servers: u64) -> u64 {
        (self.limit.capacity.reserve_bytes() / 2 / servers.max(1)).max(WINDOW_BYTES_MIN)
    }

    /// `purpose` is called only if there is no room for data.
    fn admits(
        self,
        (stored, bytes): (u64, u64),
        allowance: &Allowance,
        purpose: impl FnOnce() -> Purpose,
    ) -> bool {
        let (capacity, reserve) = (self.limit.capacity, self.limit.capacity.reserve_bytes());
        let free = capacity.bytes.saturating_sub(stored);
        // One very large request must not take the reserve.
        if free > 0 && bytes <= free.saturating_add(reserve / 4) {
            return true;
        }
        let end = self.reserve_start.saturating_add(reserve);
        let left = end.saturating_sub(stored);
        match purpose() {
            Purpose::Exempt | Purpose::Overwrite => true,
            Purpose::Renewal => left > reserve / 4 || allowance.take(bytes, left),
            Purpose::Coordination => left > reserve / 2 || allowance.take(bytes, left),
            Purpose::Directory => allowance.take(bytes, left.saturating_sub(reserve / 16)),
            Purpose::Data => false,
        }
    }
}

/// Enforces the capacity on one server.
#[derive(Debug)]
pub struct CapacityGuard {
    /// `None` while the capacity is not enforced.
    rule: Mutex<Option<Rule>>,
    /// The rule's capacity, for the writes that are far from it.
    capacity_bytes: AtomicU64,
    window_bytes: AtomicU64,
    bulk_window: Arc<Semaphore>,
    small_window: Arc<Semaphore>,
}

impl Default for CapacityGuard {
    fn default() -> Self {
        Self {
            rule: Mutex::default(),
            capacity_bytes: u64::MAX.into(),
            window_bytes: u64::MAX.into(),
            bulk_window: Arc::new(Semaphore::new(WINDOW_UNITS as usize)),
            small_window: Arc::new(Semaphore::new(WINDOW_UNITS as usize / 4)),
        }
    }
}

impl CapacityGuard {
    /// `limit` is `None` while the capacity is not enforced. All `servers` accept writes.
    fn set(&self, limit: Option<Limit>, stored: u64, servers: u64) {
        let mut rule = self.rule.lock();
        *rule = limit.map(|limit| Rule::new(limit, stored, *rule));
        let capacity = limit.map_or(u64::MAX, |it| it.capacity.bytes);
        self.capacity_bytes.store(capacity, Relaxed);
        let window = rule.map_or(u64::MAX, |it| it.window_bytes(servers));
        self.window_bytes.store(window, Relaxed);
    }

    /// Returns the enforced capacity, or `u64::MAX`.
    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes.load(Relaxed)
    }

    pub(crate) fn window_bytes(&self) -> u64 {
        self.window_bytes.load(Relaxed)
    }

    /// Returns the window for a write that adds `bytes`, and the units that it takes. An oversized write takes all of them.
    fn window_for(&self, (stored, bytes): (u64, u64)) -> Option<(Arc<Semaphore>, u32)> {
        // The shares of the reserve leave room only for the small windows.
        let may_use_reserve =
            stored >= self.capacity_bytes() && bytes <= growth::COORDINATION_BYTES_MAX as u64;
        let window = match bytes {
            0 => return None,
            _ if is_bulk(bytes) && !may_use_reserve => &self.bulk_window,
            _ => &self.small_window,
        };
        let scaled = bytes.saturating_mul(WINDOW_UNITS.into());
        let units = u32::try_from(scaled.div_ceil(self.window_bytes())).unwrap_or(u32::MAX);
        Some((Arc::clone(window), units.min(WINDOW_UNITS)))
    }

    /// `sizes` are those of the stored data and of what a write adds. Returns `None` if the write has to wait. One that only replaces
    /// data never has to; `purpose` is called only if the window is full.
    pub(crate) fn try_enter(
        &self,
        sizes: (u64, u64),
        purpose: impl FnOnce() -> Purpose,
    ) -> Option<WindowShare> {
        let Some((window, units)) = self.window_for(sizes) else {
            return Some(None);
        };
        let share = window.try_acquire_many_owned(units).ok();
        (share.is_some() || purpose() <= Purpose::Overwrite).then_some(share)
    }

    /// Waits until the window has room for a write. Cancel safe.
    pub(crate) async fn enter(&self, sizes: (u64, u64)) -> WindowShare {
        let (window, units) = self.window_for(sizes)?;
        window.acquire_many_owned(units).await.ok()
    }
}

impl Node {
    /// Returns the size that the capacity limits: `quorate_stored_bytes`.
    pub fn stored_bytes(&self) -> u64 {
        self.replica.stored_bytes()
    }

    /// Returns the ensemble's capacity, whether or not it is enforced.
    pub(crate) fn capacity_limit(&self) -> Option<Limit> {
        let voters = self.consensus.raft.view().voters();
        self.membership.capacities.borrow().limit(&voters)
    }

    /// Admits a write that adds `bytes`, once it has its [`WindowShare`].
    pub(crate) fn claim_growth(
        &self,
        bytes: u64,
        allowance: &Allowance,
        purpose: impl Fn() -> Purpose,
    ) -> Result<(), NoRoom> {
        if bytes == 0 {
            return Ok(());
        }
        if self.stored_bytes().saturating_add(bytes) > self.capacity.capacity_bytes() {
            // Under the state's lock, so that it includes every delete that a client has seen.
            let stored = self.replica.inspect(State::footprint).total_bytes();
            let rule = *self.capacity.rule.lock();
            if let Some(rule) = rule.filter(|it| !it.admits((stored, bytes), allowance, &purpose)) {
                self.backstop.rejected.fetch_add(1, Relaxed);
                let limit = rule.limit;
                return Err(Full { stored, limit }.into());
            }
        }
        Ok(self.backstop.claim_growth(bytes, allowance, purpose)?)
    }

    /// Returns true if writes for coordination may count against their connection's [`Allowance`].
    pub(crate) fn rations_writes(&self) -> bool {
        self.stored_bytes() >= self.capacity.capacity_bytes() || self.backstop.limits_coordination()
    }

    /// Returns why even the smallest write that adds data is rejected, if it is.
    pub fn lack_of_room(&self) -> Option<NoRoom> {
        let (stored, rule) = (self.stored_bytes(), *self.capacity.rule.lock());
        let reached = rule.map(|it| it.limit);
        let reached = reached.filter(|limit| stored >= limit.capacity.bytes);
        let full = reached.map(|limit| Full { stored, limit }.into());
        full.or_else(|| self.backstop.shortage().map(NoRoom::from))
    }

    /// Estimates how much data can still be added. `None` if nothing limits that.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let free = |bytes: u64| bytes.saturating_sub(self.stored_bytes());
        let enforced = Some(self.capacity.capacity_bytes()).filter(|it| *it < u64::MAX);
        let local = self.backstop.free_bytes(self.stored_bytes());
        enforced.map(free).into_iter().chain(local).min()
    }

    /// Returns a warning if the data is close to the capacity, or too large for it to be enforced.
    pub(crate) fn capacity_warning(&self) -> Option<String> {
        let (stored, limit) = (self.stored_bytes(), self.capacity_limit()?);
        let (bytes, remedy) = (limit.capacity.bytes, limit.remedy());
        let usage = format!(
            "the stored data takes {} MiB of the ensemble's capacity of {limit}",
            stored >> 20
        );
        match self.capacity.rule.lock().is_some() {
            true => (stored > bytes / 100 * WARNING_PERCENT && stored < bytes)
                .then(|| format!("{usage}: delete data, compact etcd's history, or {remedy}")),
            false => (stored >= bytes / 2).then(|| {
                format!(
                    "{usage}, which is not enforced until the data is below half of it and the clients fit their share, so a \
                     burst of writes can overfill a server: delete data, {remedy}, or set quorate.capacityBytes above the \
                     size of the data on every server"
                )
            }),
        }
    }
}
