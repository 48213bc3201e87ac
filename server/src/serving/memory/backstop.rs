//! The backstop behind all estimates: refuses requests when the measured memory is near its limit.
//!
//! Between two measurements, each admitted request is subtracted from the [`Headroom`], so a burst cannot outrun them.
//! Requests are refused only before they are proposed, so the result of applying an entry never depends on this.
//! In a simulation, and where the system reports no figures, nothing is refused.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use super::pressure::{Headroom, signed};
use crate::serving::capacity::Allowance;
use crate::serving::capacity::growth::{OPERATION_BYTES, Purpose};
use crate::system::memory::capacity_within;

/// Smaller operations are never refused. A connection may also restore this much of watches, where a refusal costs the connection.
const SMALL_OPERATION_BYTES: u64 = 256 << 10;
/// What an idle session takes, with the buffers that no pool counts.
pub(super) const SESSION_BYTES: u64 = 8 << 10;
/// Several times what an HTTP connection takes, because its buffers may still grow after the next measurement.
const CONNECTION_BYTES: u64 = 256 << 10;
/// Concurrent requests leave one part in this many of their size spare: the connections of rejected ones take memory too.
const KEPT_SHARE: u64 = 3;
/// The buffers of output that cannot wait grow by doubling, the allocator returns the old ones late, and a disconnected
/// client's task frees its buffer later.
pub(super) const OVERFLOW_COST: i64 = 6;

/// What a request needs memory for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemoryClaim {
    /// Adding this many bytes to the stored data.
    Data(u64),
    /// A new stream or watch.
    Client,
    /// Holding this many bytes for a response or a delete.
    Operation(u64),
    /// Holding this many more bytes for a request that is still arriving, and what all of its port's clients hold.
    Request(u64, u64),
}

/// The server is too close to its memory limit for a request. The request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", match .0 {
    MemoryClaim::Data(_) => "this server is close to its memory limit, or to that of a quorum, so it rejects writes that add data: delete data, \
        compact etcd's history, close clients, or add memory",
    MemoryClaim::Client => "this server is close to its memory limit, or watches have taken their share of it, so it rejects \
        new streams and watches: use another server, close clients, or add memory",
    MemoryClaim::Request(..) => "this server is close to its memory limit, and rejects large \
        requests: send smaller ones, close clients, or add memory",
    MemoryClaim::Operation(_) => "this server is close to its memory limit, and rejects large responses and deletes: use smaller \
        ranges, compact etcd's history, or add memory",
})]
pub struct LowMemory(pub(super) MemoryClaim);

/// The [`Headroom`] of the last measurement, less what was admitted since.
#[derive(Debug)]
pub struct MemoryGuard {
    data: AtomicI64,
    clients: AtomicI64,
    watches: AtomicI64,
    coordination: AtomicI64,
    rationed: AtomicI64,
    operations: AtomicI64,
    connections: AtomicI64,
    /// The memory limit.
    limit: AtomicU64,
    pub(crate) rejected: AtomicU64,
}

impl Default for MemoryGuard {
    fn default() -> Self {
        Self {
            data: i64::MAX.into(),
            clients: i64::MAX.into(),
            watches: i64::MAX.into(),
            coordination: i64::MAX.into(),
            rationed: 0.into(),
            operations: i64::MAX.into(),
            connections: i64::MAX.into(),
            limit: u64::MAX.into(),
            rejected: 0.into(),
        }
    }
}

impl MemoryGuard {
    pub(crate) fn claim(&self, claim: MemoryClaim) -> Result<(), LowMemory> {
        let fits = match claim {
            MemoryClaim::Data(bytes) => bytes == 0 || take(&self.data, bytes),
            MemoryClaim::Client => !self.limits_watches(),
            MemoryClaim::Operation(bytes) => {
                bytes <= SMALL_OPERATION_BYTES || take(&self.operations, bytes)
            }
            MemoryClaim::Request(bytes, held) => {
                let kept = signed(held / KEPT_SHARE).max(self.kept_for_locks());
                // It passes through a buffer of its connection, which nothing else counts.
                take_above(&self.clients, 2 * bytes, kept)
            }
        };
        self.count(fits).then_some(()).ok_or(LowMemory(claim))
    }

    /// Claims the `bytes` that a write adds. `purpose` is called only if there is no room for data.
    pub(crate) fn claim_growth(
        &self,
        bytes: u64,
        allowance: &Allowance,
        purpose: impl FnOnce() -> Purpose,
    ) -> Result<(), LowMemory> {
        let fits = bytes == 0
            || take(&self.data, bytes)
            || match purpose() {
                Purpose::Data => false,
                Purpose::Renewal
                    if take_above(&self.coordination, bytes, self.kept_for_locks()) =>
                {
                    true
                }
                Purpose::Renewal | Purpose::Coordination | Purpose::Directory => {
                    self.take_share(&self.coordination, bytes, allowance)
                }
                Purpose::Exempt | Purpose::Overwrite => true,
            };
        let shortage = LowMemory(MemoryClaim::Data(bytes));
        self.count(fits).then_some(()).ok_or(shortage)
    }

    /// Claims `bytes` for a watch or a stream. `held` returns the size of the connection's watches, and is called only near the limit.
    pub(crate) fn claim_watch(
        &self,
        bytes: u64,
        allowance: &Allowance,
        held: impl FnOnce() -> u64,
    ) -> Result<(), LowMemory> {
        if !self.limits_watches() {
            return Ok(());
        }
        let held = held();
        allowance.set_watch_bytes(held);
        let fits = self.take_share(&self.watches, bytes, allowance);
        allowance.set_watch_bytes(held + if fits { bytes } else { 0 });
        let shortage = LowMemory(MemoryClaim::Client);
        self.count(fits).then_some(()).ok_or(shortage)
    }

    /// The part of the rationed memory that only allowances and sessions may use.
    pub(crate) fn kept_for_locks(&self) -> i64 {
        self.rationed.load(Relaxed) / 2
    }

    /// Takes `bytes` from `room`. The rationed part of it is taken only within the connection's allowance.
    fn take_share(&self, room: &AtomicI64, bytes: u64, allowance: &Allowance) -> bool {
        take_above(room, bytes, self.rationed.load(Relaxed))
            || allowance.take(bytes, room.load(Relaxed).max(0).unsigned_abs()) && take(room, bytes)
    }

    /// Returns what connections and watches may take beside data of this capacity: at least an eighth of the memory limit.
    pub(crate) fn client_bytes_max(&self, capacity: u64) -> u64 {
        let limit = self.limit.load(Relaxed);
        let data = capacity.saturating_add(capacity / 4);
        (limit / 4 * 3).saturating_sub(data).max(limit / 8)
    }

    /// Returns true if a connection to the etcd port may allocate its buffers before the next measurement.
    pub(crate) fn admits_buffers(&self) -> bool {
        take(&self.connections, CONNECTION_BYTES)
    }

    /// Returns true if a new ZooKeeper session may open.
    pub(crate) fn admits_session(&self) -> bool {
        self.count(take(&self.clients, SESSION_BYTES))
    }

    /// Returns true if a connection whose watches take `held` bytes may restore watches that take `more`. They may exceed the
    /// watches' share of the memory, because the clients of a failed server need another one.
    pub(crate) fn admits_restored_watches(&self, held: u64, more: u64) -> bool {
        let is_small = held + more <= SMALL_OPERATION_BYTES;
        let fits = take_above(&self.coordination, more, self.rationed.load(Relaxed));
        self.count(fits || is_small && take(&self.operations, more))
    }

    /// Returns true if the free memory can hold this much output that cannot wait. It claims nothing.
    pub(crate) fn affords_overflow(&self, bytes: usize) -> bool {
        usize::try_from(self.spare_bytes() / OVERFLOW_COST).is_ok_and(|room| room >= bytes)
    }

    /// The memory that requests may hold temporarily. It is negative beyond the threshold.
    pub(crate) fn spare_bytes(&self) -> i64 {
        self.operations.load(Relaxed)
    }

    /// Counts a rejection unless the request `fits`, and returns `fits`.
    fn count(&self, fits: bool) -> bool {
        if !fits {
            self.rejected.fetch_add(1, Relaxed);
        }
        fits
    }

    /// Returns true if new watches count against their connection's [`Allowance`].
    pub(crate) fn limits_watches(&self) -> bool {
        self.watches.load(Relaxed) < self.rationed.load(Relaxed)
    }

    /// Returns true if writes for coordination count against their connection's [`Allowance`].
    pub(crate) fn limits_coordination(&self) -> bool {
        self.coordination.load(Relaxed) < self.rationed.load(Relaxed)
    }

    /// The bytes by which the data may still grow, negative while growth is refused. `None` if memory is not measured.
    pub(crate) fn data_headroom(&self) -> Option<i64> {
        Some(self.data.load(Relaxed)).filter(|bytes| *bytes < 1 << 62)
    }

    /// Estimates how much data fits beside the `stored` bytes. Up to the capacity, defragmentation makes the room that is not
    /// free now. `None` if memory is not measured.
    pub(crate) fn free_bytes(&self, stored: u64) -> Option<u64> {
        let measured = self.data_headroom()?.max(0).unsigned_abs();
        let capacity = capacity_within(self.limit.load(Relaxed));
        Some(measured.max(capacity.saturating_sub(stored)))
    }

    /// Returns the error for even the smallest write that adds data, if that is refused.
    pub(crate) fn shortage(&self) -> Option<LowMemory> {
        let is_short = self.data.load(Relaxed) < OPERATION_BYTES.cast_signed();
        is_short.then_some(LowMemory(MemoryClaim::Data(0)))
    }

    /// Returns true if writes that add data are refused, or are about to be.
    pub(crate) fn is_nearly_short(&self) -> bool {
        self.data.load(Relaxed) < self.kept_for_locks()
    }

    pub(super) fn set_limit(&self, bytes: u64) {
        self.limit.store(bytes, Relaxed);
    }

    pub(super) fn set(&self, headroom: Headroom, rationed: i64) {
        self.data.store(headroom.data, Relaxed);
        self.watches.store(headroom.watches, Relaxed);
        self.coordination.store(headroom.coordination, Relaxed);
        self.rationed.store(rationed, Relaxed);
        self.renew_transient(headroom);
    }

    /// Forgets what requests have claimed, because they release it soon. That must happen even if a measurement fails.
    pub(super) fn renew_transient(&self, headroom: Headroom) {
        self.clients.store(headroom.clients, Relaxed);
        self.operations.store(headroom.operations, Relaxed);
        self.connections.store(headroom.last, Relaxed);
    }
}

/// Subtracts `bytes` from `room` if they fit.
fn take(room: &AtomicI64, bytes: u64) -> bool {
    take_above(room, bytes, 0)
}

/// Subtracts `bytes` from `room` if that leaves at least `kept`.
fn take_above(room: &AtomicI64, bytes: u64, kept: i64) -> bool {
    let less = |room: i64| {
        room.checked_sub_unsigned(bytes)
            .filter(|left| *left >= kept)
    };
    room.try_update(Relaxed, Relaxed, less).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_between_two_measurements_gets_no_more_than_the_headroom() {
        let backstop = MemoryGuard::default();
        assert_eq!(backstop.claim(MemoryClaim::Data(1 << 40)), Ok(()));
        assert_eq!(backstop.data_headroom(), None);
        backstop.set(
            Headroom {
                data: 1_000,
                coordination: 1_000,
                operations: 1_000,
                ..Headroom::UNLIMITED
            },
            0,
        );
        let fits = |claim| backstop.claim(claim).is_ok();
        let writes = [600, 600, 400, 1, 0].map(|bytes| fits(MemoryClaim::Data(bytes)));
        assert_eq!(writes, [true, false, true, false, true]);
        assert!(fits(MemoryClaim::Operation(SMALL_OPERATION_BYTES)));
        assert!(!fits(MemoryClaim::Operation(SMALL_OPERATION_BYTES + 1)));
        assert!(backstop.affords_overflow(100) && !backstop.affords_overflow(500));
        let restores = |held| backstop.admits_restored_watches(held, 600);
        assert_eq!(
            [1 << 20, 1 << 20, 0, 0].map(restores),
            [true, false, true, false]
        );
    }

    /// Growth is refused, and `left` bytes remain, of which the last megabyte is rationed.
    fn full(left: i64) -> MemoryGuard {
        let backstop = MemoryGuard::default();
        backstop.set(
            Headroom {
                data: -1,
                clients: left,
                coordination: left,
                watches: left,
                ..Headroom::UNLIMITED
            },
            1_000_000,
        );
        backstop
    }

    /// Returns how many of 100,000 writes of 200 bytes pass.
    fn flood(backstop: &MemoryGuard, allowance: &Allowance) -> usize {
        let write = || backstop.claim_growth(200, allowance, || Purpose::Coordination);
        (0..100_000).take_while(|_| write().is_ok()).count()
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_one_connection_leaves_the_rationed_memory_to_others() {
        let (backstop, flooder) = (full(2_000_000), Allowance::default());
        let fits = |purpose| backstop.claim_growth(200, &flooder, || purpose).is_ok();
        assert!(!fits(Purpose::Data));
        assert_eq!(flood(&backstop, &flooder), 5_000 + 49);
        assert!(fits(Purpose::Exempt));
        for _ in 0..120 {
            tokio::time::advance(std::time::Duration::from_secs(60)).await;
            assert!((1..50).contains(&flood(&backstop, &flooder)));
        }
        assert!(flood(&backstop, &Allowance::default()) >= 10);
    }

    #[test]
    fn renewals_and_concurrent_requests_need_no_allowance_and_leave_room_for_locks() {
        let (backstop, holder) = (full(900_000), Allowance::default());
        let renew = || backstop.claim_growth(1_000, &holder, || Purpose::Renewal);
        assert_eq!((0..).take_while(|_| renew().is_ok()).count(), 400 + 4);
        let request = || backstop.claim(MemoryClaim::Request(10_000, 0));
        backstop
            .claim(MemoryClaim::Request(1, 3_000_000))
            .unwrap_err();
        assert_eq!((0..).take_while(|_| request().is_ok()).count(), 20);
        assert!(flood(&backstop, &Allowance::default()) > 20);
    }

    #[test]
    fn a_connection_that_releases_what_it_takes_is_not_limited() {
        let (backstop, locker) = (full(900_000), Allowance::default());
        for _ in 0..1_000 {
            let locked = backstop.claim_growth(200, &locker, || Purpose::Coordination);
            assert_eq!(locked, Ok(()));
            assert_eq!(backstop.claim_watch(300, &locker, || 50_000), Ok(()));
            locker.credit(200);
        }
        let kept = (1..).take_while(|n| {
            let held = || 50_000 + n * 300;
            backstop.claim_watch(300, &locker, held).is_ok()
        });
        assert!((1..30).contains(&kept.count()));
    }
}
