//! Decides from the process's real memory what a server can still afford. Synchronous, without I/O or clocks.
//!
//! The top of the memory limit is a *reserve*. Each use of memory may go a fixed way into it:
//!
//! | Use | Share of the reserve |
//! | --- | --- |
//! | Writes that add data | None |
//! | Watches, sessions, leases, locks and elections; what a request holds temporarily | Half |
//! | Connections; the old values that a snapshot keeps | Three quarters |
//!
//! What lasts must also leave the memory that deleting the data would take. The lock index is dropped before all of these. The
//! memory of a snapshot does not last, so it refuses no write. It slows bulk writes down instead, and at worst the snapshot is
//! abandoned.

use quorate_state::Footprint;

use crate::system::memory::{DoesNotFit, capacity_within, reserve_bytes};

/// What a server needs to store and send the log, with the allocator's partly used pages and the kernel's memory for the process.
/// It takes up to half of a small reserve.
const LAST_BYTES_MIN: i64 = 20 << 20;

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
    /// For new sessions and concurrent requests.
    pub(super) clients: i64,
    /// `coordination`, or less if the watches have taken their share of the memory.
    pub(super) watches: i64,
    pub(super) coordination: i64,
    pub(super) operations: i64,
    pub(super) last: i64,
}

impl Headroom {
    /// The headroom where memory is not measured. Claims cannot use it up.
    pub(super) const UNLIMITED: Self = Self {
        data: i64::MAX,
        clients: i64::MAX,
        watches: i64::MAX,
        coordination: i64::MAX,
        operations: i64::MAX,
        last: i64::MAX,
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

    /// The last part of the headroom for watches and coordination, of which each connection gets only an allowance.
    pub(super) fn rationed(self) -> i64 {
        self.reserve() / 4
    }

    /// `last` is the result for the previous reading.
    pub(super) fn headroom(self, last: Headroom) -> Headroom {
        let reserve = self.reserve();
        let free = signed(self.limit) - signed(self.used);
        let clients = free - signed(self.footprint.deletion_bytes) - reserve / 2;
        let coordination = clients + self.snapshot_cost();
        // A refusal ends only with a margin, so that it does not flap.
        let steady = |room: i64, last: i64| room - if last < 0 { reserve / 32 } else { 0 };
        Headroom {
            data: steady(coordination - reserve / 2, last.data),
            clients,
            watches: coordination,
            coordination,
            operations: free - reserve / 2,
            last: steady(
                free - (reserve / 4).max(LAST_BYTES_MIN.min(reserve / 2)),
                last.last,
            ),
        }
    }

    fn snapshot_cost(self) -> i64 {
        signed(self.snapshot_bytes.unwrap_or(0))
    }

    /// Returns what is left until a snapshot in progress slows bulk writes down.
    pub(super) fn unpaced_bytes(self) -> i64 {
        signed(self.limit / 4 * 3) - signed(self.used)
    }

    pub(super) fn paces_writes(self) -> bool {
        self.snapshot_bytes.is_some() && self.unpaced_bytes() < 0
    }

    /// Returns true if abandoning the snapshot in progress is needed, and would help. A server that is full without it must still
    /// be able to cut its log.
    pub(super) fn abandons_snapshot(self, own: Headroom) -> bool {
        own.last < 0 && self.snapshot_cost() >= self.reserve() / 8
    }
}

/// Detects that the writes of its peers have filled a server beyond its capacity, so that it is about to be killed.
#[derive(Debug, Default)]
pub(super) struct Overfilling {
    /// The size of the data when this server last admitted any growth itself.
    admitted: Option<u64>,
}

impl Overfilling {
    /// `limit` is the one that the capacity is derived from, which other processes do not affect.
    pub(super) fn check(
        &mut self,
        reading: Reading,
        own: Headroom,
        limit: u64,
    ) -> Option<DoesNotFit> {
        let stored = reading.footprint.total_bytes();
        self.admitted.take_if(|_| own.coordination >= 0);
        let added = signed(stored) - signed(*self.admitted.get_or_insert(stored));
        let is_overfilled = stored > capacity_within(limit)
            && added > reading.reserve() / 32
            && own.last + reading.snapshot_cost() < 0;
        is_overfilled.then_some(DoesNotFit::Log { stored, limit })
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
    fn data_goes_first_then_unrationed_watches_then_coordination_then_connections() {
        for (lost, used) in [760, 810, 860, 910, 960].into_iter().enumerate() {
            let reading = reading(used, 0);
            let it = reading.headroom(Headroom::UNLIMITED);
            let unrationed = it.watches - reading.rationed();
            let uses = [it.data, unrationed, it.coordination, it.last];
            let expected = [0, 1, 2, 3].map(|rank| rank < lost);
            assert_eq!(uses.map(|it| it < 0), expected, "{used}");
        }
    }

    #[test]
    fn a_snapshot_refuses_no_write_but_slows_writes_down_and_is_abandoned_last() {
        let mut cost = SnapshotCost::default();
        assert_eq!(cost.update(600 << 20, 520 << 20, false), None);
        let stages = [700, 800, 960].map(|used| {
            let mut reading = reading(used, 0);
            reading.snapshot_bytes = cost.update(reading.used, 520 << 20, true);
            let it = reading.headroom(Headroom::UNLIMITED);
            assert_eq!(it.data >> 20, 200);
            (reading.paces_writes(), reading.abandons_snapshot(it))
        });
        assert_eq!(stages, [(false, false), (true, false), (true, true)]);
        let mut full = reading(960, 0);
        full.snapshot_bytes = Some(1 << 20);
        assert!(!full.abandons_snapshot(full.headroom(Headroom::UNLIMITED)));
        for used in [630, 670] {
            assert_eq!(cost.update(used << 20, 520 << 20, false), None);
            assert_eq!(cost.left_bytes, 30 << 20);
        }
    }

    #[test]
    fn nothing_that_lasts_takes_the_memory_for_deletes() {
        let headroom = reading(551, 350).headroom(Headroom::UNLIMITED);
        assert!(headroom.watches < 0 && headroom.coordination < 0);
        let headroom = reading(550, 350).headroom(Headroom::UNLIMITED);
        assert!(headroom.operations >= 350 << 20 && headroom.last > 350 << 20);
    }

    #[test]
    fn a_server_fails_only_if_data_from_its_peers_takes_its_last_memory() {
        let fails = |steps: [(u64, u64); 2]| {
            let mut overfilling = Overfilling::default();
            let results = steps.map(|(used, stored)| {
                let mut reading = reading(used, 0);
                reading.footprint.stored_bytes = stored << 20;
                overfilling.check(reading, reading.headroom(Headroom::UNLIMITED), 1_000 << 20)
            });
            results[1].is_some()
        };
        assert!(fails([(890, 700), (960, 760)]));
        assert!(!fails([(890, 700), (940, 740)]));
        assert!(!fails([(890, 700), (990, 700)]), "a storm of requests");
        assert!(!fails([(890, 300), (990, 400)]), "watches");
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
