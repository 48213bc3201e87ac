//! What the memory of a server's peers means for it. Synchronous, without I/O or clocks.
//!
//! Every server applies every write, so growth needs room on a quorum of the voters. A peer without a report is down, slow,
//! unmeasured or of an earlier release, and counts as having room.

use std::collections::{BTreeMap, BTreeSet};

use super::pressure::Headroom;
use crate::health::vitals::MemoryReport;

impl MemoryReport {
    /// `data_size` is the size of the data at the time of the measurement.
    pub(super) fn new(own: Headroom, data_size: i64, has_stopped: bool) -> Self {
        let size_max = |room: i64| match has_stopped {
            true => -1,
            false => data_size.saturating_add(room),
        };
        Self {
            data_max: size_max(own.data),
            capacity_max: size_max(own.capacity),
            coordination_max: size_max(own.coordination),
            is_short: has_stopped || own.operations < 0,
            has_stopped,
        }
    }
}

pub(super) struct Peers<Q> {
    pub(super) own: u64,
    /// Without this server.
    pub(super) voters: BTreeSet<u64>,
    pub(super) reports: BTreeMap<u64, MemoryReport>,
    pub(super) is_quorum: Q,
}

impl<Q: Fn(&BTreeSet<u64>) -> bool> Peers<Q> {
    fn voters_with(&self, has_room: impl Fn(&MemoryReport) -> bool) -> BTreeSet<u64> {
        let counts = |voter: &u64| self.reports.get(voter).is_none_or(&has_room);
        self.voters.iter().copied().filter(counts).collect()
    }

    /// Returns the largest size that a quorum can hold, with this server as one that can, or without it.
    fn size_max(&self, of: fn(&MemoryReport) -> i64, with_own: bool) -> Option<i64> {
        let fits = |size: &i64| {
            let mut servers = self.voters_with(|it| of(it) >= *size);
            servers.extend(with_own.then_some(self.own));
            (self.is_quorum)(&servers)
        };
        let sizes = self.reports.values().map(of).chain([i64::MAX]);
        sizes.filter(fits).max()
    }

    /// Returns the headroom that this server shares with a quorum.
    pub(super) fn limit(&self, own: Headroom, data_size: i64) -> Headroom {
        // Nothing fits only if this server knows no voters yet.
        let room = |of| {
            self.size_max(of, true)
                .unwrap_or(i64::MAX)
                .saturating_sub(data_size)
        };
        // The writes of peers with room fill this server in any case. Its clients keep their allowances until it stops.
        let of_peers = self.size_max(|it| it.coordination_max, false);
        let of_peers = of_peers.map_or(i64::MIN, |it| it.saturating_sub(data_size));
        let of_peers = of_peers.min(own.rationed - 1);
        // Stopped servers still complete a quorum, so locks need room only on all that apply.
        let applying = self.reports.values().filter(|it| !it.has_stopped);
        let of_all = applying.map(|it| it.coordination_max).min();
        let of_all = of_all.unwrap_or(i64::MAX).saturating_sub(data_size);
        Headroom {
            data: own.data.min(room(|it| it.data_max)),
            capacity: own.capacity.min(room(|it| it.capacity_max)),
            watches: own.watches.max(of_peers),
            coordination: own
                .coordination
                .min(room(|it| it.coordination_max).max(of_all))
                .max(of_peers),
            ..own
        }
    }

    /// Returns true if a server that is out of memory may stop applying, or stay stopped, because its peers serve without it.
    pub(super) fn may_stop(&self, has_stopped: bool) -> bool {
        match has_stopped {
            false => (self.is_quorum)(&self.voters_with(|it| !it.is_short)),
            // It still stores the log and votes, so one peer that applies is enough. Silent peers count only if all are silent.
            true => {
                let reports = self.voters.iter().filter_map(|it| self.reports.get(it));
                let mut reports = reports.peekable();
                reports.peek().is_none() && !self.voters.is_empty()
                    || reports.any(|it| !it.has_stopped)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: Option<MemoryReport> = None;

    /// A peer that had this headroom for data when the data had the size 100.
    fn peer(room: i64) -> Option<MemoryReport> {
        let own = Headroom {
            data: room,
            capacity: room + 20,
            coordination: room + 50,
            operations: room + 50,
            ..Headroom::UNLIMITED
        };
        Some(MemoryReport::new(own, 100, false))
    }

    fn stopped() -> Option<MemoryReport> {
        Some(MemoryReport::new(Headroom::UNLIMITED, 100, true))
    }

    fn peers(reports: &[Option<MemoryReport>]) -> Peers<impl Fn(&BTreeSet<u64>) -> bool> {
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
        let room = |reports: &[_], size| peers(reports).limit(own, size).data;
        assert_eq!(room(&[], 100), 500);
        assert_eq!(room(&[peer(10), peer(30)], 100), 30);
        assert_eq!(room(&[peer(10), peer(30)], 140), -10, "a stale report");
        assert_eq!(room(&[peer(-5), peer(900)], 100), 500);
        assert_eq!(room(&[peer(-5), SILENT], 100), 500);
        assert_eq!(room(&[peer(1), peer(2), peer(3), SILENT], 100), 3);
        assert!(room(&[stopped(), peer(-5)], 100) < 0);
        assert!(room(&[stopped(), stopped()], 0) < 0);
    }

    #[test]
    fn a_server_that_its_peers_have_filled_still_grants_locks() {
        let own = Headroom {
            watches: -10,
            coordination: -10,
            rationed: 25,
            ..Headroom::UNLIMITED
        };
        let room = |reports: &[_]| {
            let shared = peers(reports).limit(own, 100);
            (shared.watches, shared.coordination)
        };
        assert_eq!(room(&[peer(0), peer(0)]), (24, 24));
        assert_eq!(room(&[peer(0), peer(-45)]), (5, 5));
        assert_eq!(room(&[peer(0), stopped()]), (-10, -10));
        assert_eq!(room(&[]), (-10, -10));
    }

    #[test]
    fn stopped_servers_keep_no_lock_from_those_that_apply() {
        let room = |reports: &[_]| peers(reports).limit(Headroom::UNLIMITED, 100).coordination;
        assert!(room(&[stopped(), stopped()]) > 1 << 60);
        assert_eq!(room(&[stopped(), peer(-60)]), -10);
        assert_eq!(room(&[stopped(), stopped(), stopped(), peer(5)]), 55);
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
        let json = r#"{"data_max":107,"capacity_max":127,"coordination_max":157,"is_short":false,"has_stopped":false}"#;
        assert_eq!(serde_json::to_string(&peer(7)).unwrap(), json);
        let empty: MemoryReport = serde_json::from_str("{}").unwrap();
        assert_eq!((empty.data_max, empty.is_short), (i64::MAX, false));
    }
}
