//! What the memory of a server's peers means for it. Synchronous, without I/O or clocks.
//!
//! Every server applies every write, so growth needs room on a quorum of the voters. A voter has not measured the allocator's
//! overhead for the growth since its report, which therefore counts one and a half times. A silent voter may have missed
//! the replacement of all data, and counts with two thirds of what it last reported. One that has never responded counts as the
//! smallest of the other peers.

use std::collections::{BTreeMap, BTreeSet};

use super::pressure::Headroom;
use crate::health::board::PeerMemory;
use crate::health::vitals::MemoryReport;

impl MemoryReport {
    /// `data_size` is the size of the data at the time of the measurement.
    pub(super) fn new(own: Headroom, data_size: i64, has_stopped: bool) -> Self {
        let size_max = |room: i64| match has_stopped {
            true => -1,
            false => data_size.saturating_add(room),
        };
        let has_view = own.changes < i64::MAX;
        Self {
            data_max: size_max(own.data),
            capacity_max: size_max(own.capacity),
            coordination_max: size_max(own.coordination),
            is_short: has_stopped || own.operations < 0,
            has_stopped,
            data_size,
            changes: Some(own.changes).filter(|_| has_view && !has_stopped),
            loadable_max: (has_stopped && !has_view)
                .then(|| data_size.saturating_add(own.capacity)),
        }
    }

    /// Returns `data_max`, less an estimated overhead of one half for the part of `data_size` that the server has not measured.
    fn data_max_at(&self, data_size: i64) -> i64 {
        let unmeasured = data_size.saturating_sub(self.data_size);
        self.data_max.saturating_sub(unmeasured.max(0) / 2)
    }

    /// Returns false if the server has stopped, or will before it reaches `data_size`, which even its whole reserve cannot hold.
    fn can_apply(&self, data_size: i64) -> bool {
        let half_reserve = self.coordination_max.saturating_sub(self.data_max);
        !self.has_stopped && self.coordination_max.saturating_add(half_reserve) >= data_size
    }
}

impl PeerMemory {
    /// Returns the part of a `reported` size that can be relied on.
    fn reliable(&self, reported: i64) -> i64 {
        match self.is_recent {
            true => reported,
            false => reported.min(reported / 3 * 2),
        }
    }

    fn data_max(&self, data_size: i64) -> i64 {
        let reliable = self.reliable(self.report.data_max);
        reliable.min(self.report.data_max_at(data_size))
    }

    fn capacity_max(&self) -> i64 {
        self.reliable(self.report.capacity_max)
    }

    fn coordination_max(&self) -> i64 {
        self.reliable(self.report.coordination_max)
    }
}

pub(super) struct Peers<Q> {
    pub(super) own: u64,
    /// Without this server.
    pub(super) voters: BTreeSet<u64>,
    pub(super) reports: BTreeMap<u64, PeerMemory>,
    pub(super) is_quorum: Q,
}

impl<Q: Fn(&BTreeSet<u64>) -> bool> Peers<Q> {
    /// Returns the report of `voter`, unless it is silent.
    fn recent(&self, voter: u64) -> Option<&MemoryReport> {
        let known = self.reports.get(&voter)?;
        known.is_recent.then_some(&known.report)
    }

    fn all_recent(&self) -> impl Iterator<Item = &MemoryReport> {
        self.voters.iter().filter_map(|voter| self.recent(*voter))
    }

    /// Returns the largest size that a quorum can hold, with this server as one that can, or without it.
    fn size_max(&self, of: &dyn Fn(&PeerMemory) -> i64, with_own: bool) -> Option<i64> {
        let reported = |voter: &u64| self.reports.get(voter).map(of);
        let smallest = self.voters.iter().filter_map(reported).min();
        let size_of = |voter: &u64| reported(voter).or(smallest).unwrap_or(i64::MAX);
        let fits = |size: &i64| {
            let holding = self.voters.iter().filter(|it| size_of(it) >= *size);
            (self.is_quorum)(
                &holding
                    .copied()
                    .chain(with_own.then_some(self.own))
                    .collect(),
            )
        };
        let sizes = self.voters.iter().map(size_of).chain([i64::MAX]);
        sizes.filter(fits).max()
    }

    /// Returns the headroom that this server shares with a quorum.
    pub(super) fn limit(&self, own: Headroom, data_size: i64, rationed: i64) -> Headroom {
        // Nothing fits only if this server knows no voters yet.
        let room = |of: &dyn Fn(&PeerMemory) -> i64| {
            self.size_max(of, true)
                .unwrap_or(i64::MAX)
                .saturating_sub(data_size)
        };
        // The writes of peers with room fill this server in any case. Its clients keep their allowances until it stops.
        let of_peers = self.size_max(&PeerMemory::coordination_max, false);
        let of_peers = of_peers.map_or(i64::MIN, |it| it.saturating_sub(data_size));
        let of_peers = of_peers.min(rationed - 1);
        // Stopped servers still complete a quorum, so locks need room only on all that apply.
        let applying = self.all_recent().filter(|it| it.can_apply(data_size));
        let of_all = applying.map(|it| it.coordination_max).min();
        let of_all = of_all.unwrap_or(i64::MAX).saturating_sub(data_size);
        // A single voter is waited for, because it would otherwise stop applying during a routine snapshot. That does not hold for
        // one that is full, and much smaller than a quorum.
        let capacity = own.capacity.min(room(&PeerMemory::capacity_max));
        let is_outgrown =
            |it: &MemoryReport| it.capacity_max < data_size && capacity > it.capacity_max / 4;
        let changes = self.all_recent().filter(|it| !is_outgrown(it));
        let changes = changes.filter_map(|it| it.changes);
        Headroom {
            changes: changes.fold(own.changes, i64::min),
            data: own.data.min(room(&|it| it.data_max(data_size))),
            capacity,
            watches: own.watches.max(of_peers),
            coordination: own
                .coordination
                .min(room(&PeerMemory::coordination_max).max(of_all))
                .max(of_peers),
            ..own
        }
    }

    /// Returns true if a server that is out of memory may stop applying, or stay stopped, because its peers serve without it.
    pub(super) fn may_stop(&self, has_stopped: bool) -> bool {
        match has_stopped {
            false => {
                let has_room = |voter: &u64| self.recent(*voter).is_none_or(|it| !it.is_short);
                (self.is_quorum)(&self.voters.iter().copied().filter(has_room).collect())
            }
            // It still stores the log and votes, so one peer that applies is enough. Silent peers count only if all are silent.
            true => {
                let mut reports = self.all_recent().peekable();
                reports.peek().is_none() && !self.voters.is_empty()
                    || reports.any(|it| !it.has_stopped)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A voter that has never responded.
    const SILENT: Option<PeerMemory> = None;

    fn recent(report: MemoryReport) -> Option<PeerMemory> {
        let is_recent = true;
        Some(PeerMemory { report, is_recent })
    }

    fn fell_silent(known: Option<PeerMemory>) -> Option<PeerMemory> {
        let is_recent = false;
        known.map(|it| PeerMemory { is_recent, ..it })
    }

    /// A peer that had this headroom for data when the data had the size 100.
    fn peer(room: i64) -> Option<PeerMemory> {
        let own = Headroom {
            data: room,
            capacity: room + 20,
            coordination: room + 50,
            operations: room + 50,
            ..Headroom::UNLIMITED
        };
        recent(MemoryReport::new(own, 100, false))
    }

    fn stopped() -> Option<PeerMemory> {
        recent(MemoryReport::new(Headroom::UNLIMITED, 100, true))
    }

    fn peers(reports: &[Option<PeerMemory>]) -> Peers<impl Fn(&BTreeSet<u64>) -> bool> {
        let (numbered, count) = ((2..).zip(reports), reports.len() + 1);
        Peers {
            own: 1,
            voters: numbered.clone().map(|(id, _)| id).collect(),
            reports: numbered.filter_map(|(id, it)| Some((id, (*it)?))).collect(),
            is_quorum: move |servers: &BTreeSet<u64>| 2 * servers.len() > count,
        }
    }

    #[test]
    fn growth_needs_room_on_this_server_and_on_a_quorum() {
        let own = Headroom {
            data: 500,
            ..Headroom::UNLIMITED
        };
        let room = |reports: &[_], size| peers(reports).limit(own, size, 0).data;
        assert_eq!(room(&[], 100), 500);
        assert_eq!(room(&[peer(10), peer(30)], 100), 30);
        assert_eq!(room(&[peer(10), peer(30)], 140), -30, "a stale report");
        assert_eq!(room(&[peer(-5), peer(900)], 100), 500);
        assert_eq!(room(&[peer(-5), fell_silent(peer(-5))], 100), -5);
        assert_eq!(room(&[peer(-5), fell_silent(peer(900))], 100), 500);
        assert_eq!(room(&[peer(-5), fell_silent(peer(20))], 100), -5);
        assert_eq!(room(&[peer(900), fell_silent(stopped())], 100), 500);
        assert_eq!(room(&[peer(-5), SILENT], 100), -5);
        assert_eq!(room(&[peer(900), SILENT], 100), 500);
        assert_eq!(room(&[SILENT, SILENT], 100), 500);
        assert_eq!(room(&[peer(1), peer(2), peer(3), SILENT], 100), 2);
        assert!(room(&[stopped(), peer(-5)], 100) < 0);
        assert!(room(&[stopped(), stopped()], 0) < 0);
    }

    #[test]
    fn a_voter_that_has_just_failed_or_lags_does_not_let_a_quorum_overfill_its_peer() {
        let limit = |reports: &[_], size| peers(reports).limit(Headroom::UNLIMITED, size, 0);
        let full = Headroom {
            data: 0,
            ..Headroom::UNLIMITED
        };
        let full = recent(MemoryReport::new(full, 900, false));
        // At the size 100, it reported room up to 1,000.
        let behind = peer(900);
        assert_eq!(limit(&[behind, full], 900).data, 0);
        assert_eq!(limit(&[behind, stopped()], 700).data, 0);
        assert_eq!(limit(&[behind, stopped()], 100).data, 900);
        assert_eq!(limit(&[behind, stopped()], 40).data, 960, "after deletes");
        assert_eq!(limit(&[behind, stopped()], 900).coordination, 150);
        let earlier_release = recent(serde_json::from_str(r#"{"data_max":1000}"#).unwrap());
        assert_eq!(limit(&[earlier_release, full], 900).data, 100);
    }

    #[test]
    fn a_server_that_its_peers_have_filled_still_grants_locks() {
        let own = Headroom {
            watches: -10,
            coordination: -10,
            ..Headroom::UNLIMITED
        };
        let room = |reports: &[_]| {
            let shared = peers(reports).limit(own, 100, 25);
            (shared.watches, shared.coordination)
        };
        assert_eq!(room(&[peer(0), peer(0)]), (24, 24));
        assert_eq!(room(&[peer(0), peer(-45)]), (5, 5));
        assert_eq!(room(&[peer(0), stopped()]), (-10, -10));
        assert_eq!(room(&[]), (-10, -10));
    }

    #[test]
    fn stopped_servers_keep_no_lock_from_those_that_apply() {
        let room = |reports: &[_]| {
            peers(reports)
                .limit(Headroom::UNLIMITED, 100, 0)
                .coordination
        };
        assert!(room(&[stopped(), stopped()]) > 1 << 60);
        assert_eq!(room(&[stopped(), peer(-60)]), -10);
        assert!(room(&[SILENT, peer(-110)]) > 1 << 60, "it is about to stop");
        assert_eq!(room(&[stopped(), stopped(), stopped(), peer(5)]), 55);
    }

    #[test]
    fn changes_wait_for_the_snapshot_of_any_voter_that_responds_and_applies() {
        let own = Headroom {
            changes: 7,
            ..Headroom::UNLIMITED
        };
        let writing = |has_stopped| recent(MemoryReport::new(own, 100, has_stopped));
        let room = |reports: &[_]| peers(reports).limit(Headroom::UNLIMITED, 100, 0).changes;
        assert_eq!(room(&[peer(0), writing(false)]), 7);
        let full = Headroom {
            capacity: -10,
            ..own
        };
        let full = recent(MemoryReport::new(full, 100, false));
        assert_eq!(room(&[peer(-20), full]), 7);
        assert_eq!(room(&[peer(500), full]), i64::MAX, "a quorum has room");
        assert_eq!(
            room(&[fell_silent(writing(false)), writing(true)]),
            i64::MAX
        );
    }

    #[test]
    fn a_server_stops_applying_only_if_its_peers_serve_without_it() {
        let stops = |reports: &[_]| [false, true].map(|was| peers(reports).may_stop(was));
        assert_eq!(stops(&[]), [false, false]);
        assert_eq!(stops(&[peer(0)]), [false, true], "two servers");
        assert_eq!(stops(&[peer(0), peer(-20)]), [true, true]);
        assert_eq!(stops(&[SILENT, SILENT]), [true, true]);
        assert_eq!(stops(&[peer(-60), SILENT]), [false, true]);
        assert_eq!(stops(&[stopped(), peer(0)]), [false, true]);
        assert_eq!(stops(&[stopped(), SILENT]), [false, false]);
        assert_eq!(stops(&[stopped(), stopped()]), [false, false]);
    }

    #[test]
    fn a_report_keeps_its_field_names_and_lacks_nothing_that_it_omits() {
        let json = r#"{"data_max":107,"capacity_max":127,"coordination_max":157,"is_short":false,"has_stopped":false,"data_size":100}"#;
        assert_eq!(
            serde_json::to_string(&peer(7).unwrap().report).unwrap(),
            json
        );
        let empty: MemoryReport = serde_json::from_str("{}").unwrap();
        assert_eq!((empty.data_max, empty.is_short), (i64::MAX, false));
    }
}
