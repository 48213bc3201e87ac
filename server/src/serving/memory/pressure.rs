//! Decides from the process's real memory what a server can still afford. Synchronous, without I/O or clocks.
//!
//! The top of the memory limit is a *reserve*. Each use of memory may go a fixed way into it:
//!
//! | Use | Share of the reserve |
//! | --- | --- |
//! | Writes that add data | None |
//! | Bulk writes during a snapshot, which keeps the old values | An eighth |
//! | Other writes during a snapshot | Three eighths |
//! | Watches, sessions, leases, locks and elections; what a request holds temporarily | Half |
//! | Applying the log; connections | Three quarters |
//!
//! What lasts must also leave the memory that deleting the data would take. The lock index is dropped before all of these. The
//! memory of a snapshot does not last, so it delays writes instead of refusing them.

use quorate_state::Footprint;

use crate::system::memory::reserve_bytes;

/// What a server needs to store the log after it has stopped applying, or to lead for a moment, with the allocator's partly
/// used pages and the kernel's memory for the process. It takes up to half of a small reserve.
const STOPPED_BYTES_MIN: i64 = 20 << 20;

/// All sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) limit: u64,
    /// The memory that the kernel cannot reclaim.
    pub(super) used: u64,
    pub(super) footprint: Footprint,
    /// The part of `used` that a snapshot or backup in progress has added.
    pub(super) snapshot_bytes: Option<u64>,
    /// See [`SnapshotCost::left_bytes`].
    pub(super) left_by_snapshots: u64,
}

/// What is left for each use, in bytes. It is negative beyond the threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Headroom {
    pub(super) data: i64,
    /// `data`, with the memory that defragmentation can still gain.
    pub(super) capacity: i64,
    /// For new sessions and concurrent requests. The next two differ from it only through the peers' memory.
    pub(super) clients: i64,
    pub(super) watches: i64,
    pub(super) coordination: i64,
    /// For the data that is written during a snapshot, and otherwise unlimited.
    pub(super) changes: i64,
    pub(super) operations: i64,
    pub(super) applying: i64,
}

impl Headroom {
    /// The headroom where memory is not measured. Claims cannot use it up.
    pub(super) const UNLIMITED: Self = Self {
        data: i64::MAX,
        capacity: i64::MAX,
        clients: i64::MAX,
        watches: i64::MAX,
        coordination: i64::MAX,
        changes: i64::MAX,
        operations: i64::MAX,
        applying: i64::MAX,
    };
}

pub(super) fn signed(bytes: u64) -> i64 {
    // Small enough for sums.
    bytes.min(1 << 60).cast_signed()
}

impl Reading {
    pub(super) fn reserve(self) -> i64 {
        signed(reserve_bytes(self.limit))
    }

    /// The last part of the headroom for watches, coordination and changes, of which each connection gets only an allowance.
    pub(super) fn rationed(self) -> i64 {
        self.reserve() / 4
    }

    /// The size of the data with the memory for deleting it. All replicas of one state compute the same value.
    pub(super) fn data_size(self) -> i64 {
        signed(self.footprint.stored_bytes + self.footprint.deletion_bytes)
    }

    /// `last` is the result for the previous reading.
    pub(super) fn headroom(self, last: Headroom) -> Headroom {
        let reserve = self.reserve();
        let free = signed(self.limit) - signed(self.used);
        let lasting = free - signed(self.footprint.deletion_bytes);
        // A refusal ends only with a margin, so that it does not flap.
        let steady = |room: i64, last: i64| room - if last < 0 { reserve / 32 } else { 0 };
        let coordination = lasting - reserve / 2;
        let capacity = lasting + signed(self.snapshot_bytes.unwrap_or(0)) - reserve;
        Headroom {
            data: steady(capacity, last.data).min(coordination),
            capacity,
            clients: coordination,
            watches: coordination,
            coordination,
            changes: self
                .snapshot_bytes
                .map_or(i64::MAX, |_| coordination - reserve / 8),
            operations: free - reserve / 2,
            applying: steady(
                free - (reserve / 4).max(STOPPED_BYTES_MIN.min(reserve / 2)),
                last.applying,
            ),
        }
    }
}

/// Measures what snapshots and backups add to the memory of the process: their buffers, and the old values of what changes.
#[derive(Debug, Default)]
pub(super) struct SnapshotCost {
    /// What the process used beside its data before.
    overhead: Option<i64>,
    had_view: bool,
    /// The sum of what finished snapshots have not returned. The old values of large znodes leave gaps between the others.
    pub(super) left_bytes: u64,
}

impl SnapshotCost {
    pub(super) fn update(&mut self, used: u64, stored: u64, has_view: bool) -> Option<u64> {
        let overhead = signed(used) - signed(stored);
        let before = *self.overhead.get_or_insert(overhead);
        let added = (overhead - before).max(0).unsigned_abs();
        if std::mem::replace(&mut self.had_view, has_view) && !has_view {
            self.left_bytes += added;
        }
        if !has_view {
            self.overhead = Some(overhead);
        }
        has_view.then_some(added)
    }
}

/// Estimates the memory of deleted data that the process has neither released nor reused.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    bytes: i64,
    stored: i64,
    /// What the process used beside its data when there were last no gaps.
    overhead: i64,
}

impl Gaps {
    pub(super) fn update(&mut self, reading: Reading) -> u64 {
        let stored = signed(reading.footprint.stored_bytes);
        let overhead = signed(reading.used) - stored;
        let deleted = self.bytes + std::mem::replace(&mut self.stored, stored) - stored;
        self.bytes = deleted.min(overhead - self.overhead).max(0);
        if self.bytes == 0 {
            self.overhead = overhead;
        }
        self.bytes.unsigned_abs()
    }
}

/// Limits the stored data under `ulimit -d`, where an allocation can fail long before that much memory is resident.
///
/// The allocator reuses address space but does not return it. So the data may always grow back to the size that it had when
/// the address space last grew near its limit.
#[derive(Debug, Default)]
pub(super) struct AddressSpace {
    peak: u64,
    stored_at_peak: u64,
}

impl AddressSpace {
    /// Returns the bytes by which the data may still grow.
    pub(super) fn data_headroom(&mut self, used: u64, limit: u64, stored: u64) -> i64 {
        if used > self.peak {
            (self.peak, self.stored_at_peak) = (used, stored);
        }
        // A stored byte can take two bytes of address space.
        let unused = (signed(limit - reserve_bytes(limit)) - signed(used)) / 2;
        // A peak that large requests caused must not keep a small store from growing.
        let reusable = signed(self.stored_at_peak.max(limit / 3)) - signed(stored) - 1;
        unused.max(reusable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_stops_near_the_end_of_the_address_space_and_resumes_after_a_delete() {
        let mut space = AddressSpace::default();
        let readings = [
            (700, 400),
            (810, 450),
            (810, 100),
            (810, 440),
            (810, 450),
            (830, 400),
        ];
        let grows = readings.map(|(used, stored)| space.data_headroom(used, 1_000, stored) >= 0);
        assert_eq!(grows, [true, false, true, true, false, false]);
        assert!(space.data_headroom(900, 1_000, 10) > 300);
    }

    /// In MiB, with a limit of 1,000, which makes a reserve of 200.
    fn reading(used: u64, deletion: u64) -> Reading {
        let mut footprint = Footprint::default();
        footprint.deletion_bytes = deletion << 20;
        Reading {
            limit: 1_000 << 20,
            used: used << 20,
            footprint,
            snapshot_bytes: None,
            left_by_snapshots: 0,
        }
    }

    #[test]
    fn data_goes_first_then_unrationed_watches_then_coordination_then_applying() {
        for (lost, used) in [760, 810, 860, 910, 960].into_iter().enumerate() {
            let reading = reading(used, 0);
            let it = reading.headroom(Headroom::UNLIMITED);
            let unrationed = it.watches - reading.rationed();
            let uses = [it.data, unrationed, it.coordination, it.applying];
            let expected = [0, 1, 2, 3].map(|rank| rank < lost);
            assert_eq!(uses.map(|it| it < 0), expected, "{used}");
        }
    }

    #[test]
    fn a_snapshot_limits_changes_before_it_takes_room_from_data_or_locks() {
        let mut cost = SnapshotCost::default();
        assert_eq!(cost.update(780 << 20, 700 << 20, false), None);
        let rooms = [780, 830, 880, 910].map(|used| {
            let mut reading = reading(used, 0);
            reading.snapshot_bytes = cost.update(reading.used, 700 << 20, true);
            let it = reading.headroom(Headroom::UNLIMITED);
            [it.changes - reading.rationed(), it.changes, it.data].map(|room| room >> 20)
        });
        let expected = [[45, 95, 20], [-5, 45, 20], [-55, -5, 20], [-85, -35, -10]];
        assert_eq!(rooms, expected);
        for used in [810, 850] {
            assert_eq!(cost.update(used << 20, 700 << 20, false), None);
            assert_eq!(cost.left_bytes, 30 << 20);
        }
    }

    #[test]
    fn nothing_that_lasts_takes_the_memory_for_deletes() {
        let headroom = reading(551, 350).headroom(Headroom::UNLIMITED);
        assert!(headroom.watches < 0 && headroom.coordination < 0);
        let headroom = reading(550, 350).headroom(Headroom::UNLIMITED);
        assert!(headroom.operations >= 350 << 20 && headroom.applying > 350 << 20);
    }

    #[test]
    fn deleted_data_leaves_gaps_until_their_memory_is_released_or_reused() {
        let mut gaps = Gaps::default();
        // A delete, new data, a release, and then watches.
        let sizes = [
            (500, 400),
            (500, 100),
            (500, 200),
            (310, 200),
            (300, 200),
            (700, 200),
        ];
        let found = sizes.map(|(used, stored)| {
            let mut reading = reading(used, 0);
            reading.footprint.stored_bytes = stored << 20;
            gaps.update(reading) >> 20
        });
        assert_eq!(found, [0, 300, 200, 10, 0, 0]);
    }

    #[test]
    fn growth_resumes_only_clearly_below_the_threshold() {
        let mut last = Headroom::UNLIMITED;
        let grows = [797, 801, 797, 780, 797].map(|used| {
            last = reading(used, 0).headroom(last);
            last.data >= 0
        });
        assert_eq!(grows, [true, false, false, true, true]);
    }
}
