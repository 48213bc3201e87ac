//! The backstop behind all estimates: refuses requests when the measured memory is near its limit.
//!
//! Between two measurements, each admitted request is subtracted from the [`Headroom`], so a burst cannot outrun them.
//! Requests are refused only before they are proposed, so the result of applying an entry never depends on this.
//! In a simulation, and where the system reports no figures, nothing is refused.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use parking_lot::Mutex;

use super::growth::{OPERATION_BYTES, Purpose};
use super::pressure::{Headroom, signed};

/// Smaller operations are never refused. A connection may also restore this much of watches, where a refusal costs the connection.
const SMALL_OPERATION_BYTES: u64 = 256 << 10;
/// What an idle session takes, with the buffers that no pool counts.
const SESSION_BYTES: u64 = 8 << 10;
/// Several times what an HTTP connection takes, because its buffers may still grow after the next measurement.
const CONNECTION_BYTES: u64 = 256 << 10;
/// An [`Allowance`] is one part in this many of the memory that is left.
const ALLOWANCE_SHARE: i64 = 100;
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
    /// Keeping the old values of a write for a snapshot or backup in progress.
    Snapshot,
}

/// The server is too close to its memory limit for a request. The request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", match .0 {
    MemoryClaim::Data(_) => "this server is close to its memory limit, or too many of its peers are, so it rejects writes that add \
        data: delete data, compact etcd's history, or add memory",
    MemoryClaim::Client => "this server is close to its memory limit, and rejects new streams and watches: use another server, \
        close clients, or add memory",
    MemoryClaim::Request(..) => "this server is close to its memory limit, and rejects large \
        requests: send smaller ones, close clients, or add memory",
    MemoryClaim::Snapshot => "a server is close to its memory limit while it writes a snapshot or backup, so bulk writes are \
        rejected until that ends: retry, or add memory",
    MemoryClaim::Operation(_) => "this server is close to its memory limit, and rejects large responses and deletes: use smaller \
        ranges, compact etcd's history, or add memory",
})]
pub struct LowMemory(pub(super) MemoryClaim);

/// What one connection has added in the current period, counted only while memory is rationed.
///
/// Its limit shrinks with the memory that is left, so that one connection's flood leaves room for the locks of others.
#[derive(Debug, Default)]
pub(crate) struct Allowance(Mutex<Usage>);

#[derive(Debug, Default)]
struct Usage {
    period: u64,
    bytes: u64,
    /// The size of the connection's watches after its last claim for one.
    watch_bytes: u64,
}

impl Allowance {
    /// Credits memory that the connection has released.
    pub(crate) fn credit(&self, bytes: u64) {
        let mut usage = self.0.lock();
        usage.bytes = usage.bytes.saturating_sub(bytes);
    }
}

/// The [`Headroom`] of the last measurement, less what was admitted since.
#[derive(Debug)]
pub struct MemoryGuard {
    data: AtomicI64,
    clients: AtomicI64,
    watches: AtomicI64,
    coordination: AtomicI64,
    changes: AtomicI64,
    rationed: AtomicI64,
    operations: AtomicI64,
    connections: AtomicI64,
    /// Every [`Allowance`] is renewed when this changes.
    pub(super) period: AtomicU64,
    capacity: AtomicI64,
    pub(crate) rejected: AtomicU64,
}

impl Default for MemoryGuard {
    fn default() -> Self {
        Self {
            data: i64::MAX.into(),
            clients: i64::MAX.into(),
            watches: i64::MAX.into(),
            coordination: i64::MAX.into(),
            changes: i64::MAX.into(),
            rationed: 0.into(),
            operations: i64::MAX.into(),
            connections: i64::MAX.into(),
            period: 0.into(),
            capacity: i64::MAX.into(),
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
            MemoryClaim::Snapshot => !self.limits_changes(),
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
                Purpose::Renewal | Purpose::Coordination => {
                    self.take_share(&self.coordination, bytes, allowance)
                }
                Purpose::Exempt | Purpose::Overwrite => true,
            };
        let shortage = LowMemory(MemoryClaim::Data(bytes));
        self.count(fits).then_some(()).ok_or(shortage)
    }

    /// Returns false if a write of `bytes` has to wait, because a snapshot here or on a peer cannot afford its old values.
    pub(crate) fn admits_change(
        &self,
        bytes: u64,
        allowance: &Allowance,
        purpose: impl FnOnce() -> Purpose,
    ) -> bool {
        bytes == 0
            || !self.has_snapshot()
            || take_above(&self.changes, bytes, self.rationed.load(Relaxed))
            || !matches!(purpose(), Purpose::Overwrite | Purpose::Data)
            || self.take_share(&self.changes, bytes, allowance)
    }

    /// Returns true while this server or a voter writes a snapshot or a backup.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.changes.load(Relaxed) < i64::MAX
    }

    /// Returns true if bulk writes have to wait for a snapshot.
    pub(crate) fn limits_changes(&self) -> bool {
        self.changes.load(Relaxed) < self.rationed.load(Relaxed)
    }

    /// Counts a write that [`Self::admits_change`] has not admitted in time.
    pub(crate) fn reject_change(&self) -> LowMemory {
        self.count(false);
        LowMemory(MemoryClaim::Snapshot)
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
        let fits = {
            let before = allowance.0.lock().watch_bytes;
            // Watches that have fired or were removed since.
            allowance.credit(before.saturating_sub(held));
            self.take_share(&self.watches, bytes, allowance)
        };
        allowance.0.lock().watch_bytes = held + if fits { bytes } else { 0 };
        let shortage = LowMemory(MemoryClaim::Client);
        self.count(fits).then_some(()).ok_or(shortage)
    }

    /// The part of the rationed memory that only allowances and sessions may use.
    pub(crate) fn kept_for_locks(&self) -> i64 {
        self.rationed.load(Relaxed) / 2
    }

    /// Takes `bytes` from `room`. The rationed part of it is taken only within the connection's allowance.
    fn take_share(&self, room: &AtomicI64, bytes: u64, allowance: &Allowance) -> bool {
        if take_above(room, bytes, self.rationed.load(Relaxed)) {
            return true;
        }
        let (mut usage, period) = (allowance.0.lock(), self.period.load(Relaxed));
        if std::mem::replace(&mut usage.period, period) != period {
            usage.bytes = 0;
        }
        let bytes_max = (room.load(Relaxed) / ALLOWANCE_SHARE).max(0).unsigned_abs();
        let fits = usage.bytes + bytes <= bytes_max && take(room, bytes);
        if fits {
            usage.bytes += bytes;
        }
        fits
    }

    /// Returns true if a connection to the etcd port may allocate its buffers before the next measurement.
    pub(crate) fn admits_buffers(&self) -> bool {
        take(&self.connections, CONNECTION_BYTES)
    }

    /// Returns true if a new ZooKeeper session may open.
    pub(crate) fn admits_session(&self) -> bool {
        self.count(take(&self.clients, SESSION_BYTES))
    }

    /// Returns true if a connection whose watches take `held` bytes may restore watches that take `more`.
    pub(crate) fn admits_restored_watches(&self, held: u64, more: u64) -> bool {
        let is_small = held + more <= SMALL_OPERATION_BYTES;
        let fits = take_above(&self.watches, more, self.rationed.load(Relaxed));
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

    /// The bytes that may be written before writes are refused or delayed.
    pub(super) fn growth_headroom(&self) -> i64 {
        // `changes` can be a peer's value.
        let changes = self.changes.load(Relaxed);
        let unrationed = changes.saturating_sub(self.rationed.load(Relaxed));
        self.data.load(Relaxed).min(unrationed)
    }

    /// Estimates how much data can be added before writes are refused for long. `None` if memory is not measured.
    pub(crate) fn data_capacity(&self) -> Option<u64> {
        self.data_headroom()?;
        Some(self.capacity.load(Relaxed).max(0).unsigned_abs())
    }

    /// Returns true if even the smallest write that adds data is refused.
    pub fn rejects_growth(&self) -> bool {
        self.data.load(Relaxed) < OPERATION_BYTES.cast_signed()
    }

    pub(super) fn set(&self, headroom: Headroom, rationed: i64) {
        self.data.store(headroom.data, Relaxed);
        self.capacity.store(headroom.capacity, Relaxed);
        self.watches.store(headroom.watches, Relaxed);
        self.changes.store(headroom.changes, Relaxed);
        self.coordination.store(headroom.coordination, Relaxed);
        self.rationed.store(rationed, Relaxed);
        self.renew_transient(headroom);
    }

    /// Forgets what requests have claimed, because they release it soon. That must happen even if a measurement fails.
    pub(super) fn renew_transient(&self, headroom: Headroom) {
        self.clients.store(headroom.clients, Relaxed);
        self.operations.store(headroom.operations, Relaxed);
        self.connections.store(headroom.applying, Relaxed);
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
    room.fetch_update(Relaxed, Relaxed, less).is_ok()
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
                watches: 1_000,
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

    #[test]
    fn the_lowest_headroom_that_a_peer_can_report_does_not_overflow() {
        let backstop = MemoryGuard::default();
        let headroom = Headroom {
            changes: i64::MIN,
            ..Headroom::UNLIMITED
        };
        backstop.set(headroom, 1);
        assert_eq!(backstop.growth_headroom(), i64::MIN);
    }

    /// Growth is refused, and `left` bytes remain, of which the last megabyte is rationed.
    fn full(left: i64) -> MemoryGuard {
        let backstop = MemoryGuard::default();
        backstop.set(
            Headroom {
                data: -1,
                clients: left,
                coordination: left,
                changes: left,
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

    #[test]
    fn a_flood_of_one_connection_leaves_the_rationed_memory_to_others() {
        let (backstop, flooder) = (full(2_000_000), Allowance::default());
        let fits = |purpose| backstop.claim_growth(200, &flooder, || purpose).is_ok();
        assert!(!fits(Purpose::Data));
        assert_eq!(flood(&backstop, &flooder), 5_000 + 49);
        assert!(fits(Purpose::Exempt));
        for _ in 0..120 {
            backstop.period.fetch_add(1, Relaxed);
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
    fn a_snapshot_that_is_short_of_memory_delays_only_bulk_writes() {
        let (backstop, bulk) = (full(1_100_000), Allowance::default());
        let admits = |allowance, purpose| backstop.admits_change(1_000, allowance, || purpose);
        let admitted = (0..).take_while(|_| admits(&bulk, Purpose::Overwrite));
        assert_eq!(admitted.count(), 100 + 9);
        assert!(backstop.limits_changes() && !admits(&bulk, Purpose::Data));
        assert!(admits(&bulk, Purpose::Coordination) && admits(&bulk, Purpose::Exempt));
        let modest = Allowance::default();
        assert!(admits(&modest, Purpose::Data));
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
