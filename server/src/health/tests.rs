//! The diagnosis and the leader preference, with made-up reports and times.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::board::Board;
use super::diagnosis::{Culprit, FAILED_TESTS_MIN};
use super::vitals::{Link, Reports, Vitals};
use crate::config::placement::Placement;
use crate::leadership::delivery::{Delivery, Lagging};
use crate::leadership::preference::Preference;
use crate::peers::names::LookupFault;

const MINUTE_MS: u64 = 60_000;
const STEP: Duration = Duration::from_millis(250);

/// Healthy voters from 1 on with these priorities, as seen by their leader, server 1.
fn ensemble(priorities: &[u8]) -> Reports {
    let voters: BTreeSet<u64> = (1..=priorities.len() as u64).collect();
    let mut reports = Reports {
        own: 1,
        leader: Some(1),
        members: voters.clone(),
        voters: voters.clone(),
        ..Reports::default()
    };
    for (&id, &priority) in voters.iter().zip(priorities) {
        let vitals = Vitals {
            sync_us: 1_000,
            ..Vitals::default()
        };
        reports.vitals.insert(id, vitals);
        reports.placements.insert(
            id,
            Placement {
                zone: None,
                leader_priority: priority,
            },
        );
    }
    for &id in &voters {
        for &peer in voters.range(..id) {
            reports.connect(id, peer, Some(1));
        }
    }
    reports
}

impl Reports {
    fn of(&mut self, server: u64) -> &mut Vitals {
        self.vitals.get_mut(&server).unwrap()
    }

    fn connect(&mut self, one: u64, other: u64, round_trip_ms: Option<u64>) {
        let link = Link {
            round_trip_us: round_trip_ms.map(|ms| ms * 1000),
            unchanged_ms: MINUTE_MS,
            ..Link::default()
        };
        self.of(one).links.insert(other, link.clone());
        self.of(other).links.insert(one, link);
    }

    fn connect_all(&mut self, server: u64, round_trip_ms: Option<u64>) {
        for peer in Vec::from_iter(self.other_voters(server)) {
            self.connect(server, peer, round_trip_ms);
        }
    }

    fn lose_entries_to(&mut self, server: u64) {
        self.of(1).links.get_mut(&server).unwrap().loses_entries_ms = MINUTE_MS;
    }

    fn fail_tests(&mut self, from: u64, to: u64, count: u32) {
        self.of(from).links.get_mut(&to).unwrap().failed_tests = count;
    }

    fn fail_connections(&mut self, from: u64, to: &[u64]) {
        for peer in to {
            let link = self.of(from).links.get_mut(peer).unwrap();
            link.connect_error = Some("certificate expired".to_owned());
        }
    }

    fn explanations(&self) -> String {
        let findings = self.diagnosis().findings.into_iter();
        findings.map(|it| it.explanation).collect()
    }

    fn block_port(&mut self, server: u64, from: &[u64]) {
        for peer in from {
            self.of(*peer).links.get_mut(&server).unwrap().round_trip_us = None;
        }
    }

    fn set_zones(&mut self, zones: &str) {
        for (Placement { zone, .. }, name) in self.placements.values_mut().zip(zones.chars()) {
            *zone = Some(name.to_string());
        }
    }

    fn blamed(&self) -> Vec<(Culprit, Vec<u64>, bool)> {
        let findings = self.diagnosis().findings.into_iter();
        findings
            .map(|it| (it.culprit, it.servers, it.is_fault))
            .collect()
    }
}

type Change = fn(&mut Reports);

/// Each makes server 2 unable to take over.
const IMPAIRMENTS: [(Change, Culprit); 6] = [
    (|it| it.of(2).is_diverged = true, Culprit::Server),
    (|it| it.of(2).is_full = true, Culprit::Disk),
    (|it| it.of(2).writing_us = 6_000_000, Culprit::Disk),
    (|it| it.of(2).behind_ms = 6_000, Culprit::Link),
    (
        |it| (it.of(2).behind_ms, it.of(2).has_unapplied) = (6_000, true),
        Culprit::Server,
    ),
    (
        |it| (it.of(2).behind_ms, it.of(2).sync_us) = (6_000, 900_000),
        Culprit::Disk,
    ),
];

#[test]
fn an_impaired_voter_is_not_counted_and_its_cause_is_named() {
    assert_eq!(ensemble(&[1; 3]).blamed(), []);
    for (impair, culprit) in IMPAIRMENTS {
        let mut reports = ensemble(&[1; 3]);
        impair(&mut reports);
        let servers = if culprit == Culprit::Link {
            vec![1, 2]
        } else {
            vec![2]
        };
        assert_eq!(reports.blamed(), [(culprit, servers, true)]);
        let members = reports.diagnosis().members.into_values();
        assert!(members.map(|it| it.is_impaired).eq([false, true, false]));
    }
}

#[test]
fn the_followers_are_not_blamed_for_the_links_of_the_leader() {
    let mut reports = ensemble(&[1; 3]);
    for follower in [2, 3] {
        reports.lose_entries_to(follower);
        reports.of(follower).behind_ms = MINUTE_MS;
    }
    assert_eq!(reports.blamed(), [(Culprit::Link, vec![1], true)]);

    let mut reports = ensemble(&[1; 3]);
    reports.block_port(1, &[2, 3]);
    assert_eq!(reports.blamed(), [(Culprit::Link, vec![1], true)]);

    let mut reports = ensemble(&[1; 3]);
    reports.connect_all(1, Some(140));
    assert_eq!(reports.blamed(), [(Culprit::Link, vec![1], false)]);
}

#[test]
fn a_link_is_blamed_only_if_both_of_its_ends_work() {
    let mut reports = ensemble(&[1; 3]);
    reports.connect(2, 3, None);
    assert_eq!(reports.blamed(), [(Culprit::Link, vec![2, 3], true)]);
    assert_eq!(reports.diagnosis().members[&3].broken_links, [2].into());

    // Server 3 has just restarted, and the report of server 2 is from before that.
    for (from, to) in [(1, 3), (3, 1)] {
        reports.of(from).links.get_mut(&to).unwrap().unchanged_ms = 500;
    }
    assert_eq!(reports.blamed(), []);

    reports.connect_all(3, None);
    reports.vitals.remove(&3);
    assert_eq!(reports.blamed(), []);

    reports.lose_entries_to(2);
    reports.of(2).writing_us = 9_000_000;
    assert_eq!(reports.blamed(), [(Culprit::Disk, vec![2], true)]);
}

#[test]
fn the_link_of_a_member_that_can_only_dial_out_is_blamed_and_not_its_cpu() {
    let mut reports = ensemble(&[1; 3]);
    reports.connect_all(3, None);
    let member = reports.of(3);
    member.links.clear();
    (member.is_settled, member.behind_ms, member.has_unapplied) = (false, MINUTE_MS, true);
    reports.outbound_only.insert(3, "no answer".to_owned());
    assert_eq!(reports.blamed(), [(Culprit::Link, vec![1, 3], true)]);
    assert!(reports.explanations().contains("no answer"));
}

#[test]
fn links_that_keep_dropping_large_packets_are_blamed_although_neither_end_leads() {
    let mut reports = ensemble(&[1; 3]);
    reports.fail_tests(2, 3, 1);
    assert_eq!(reports.blamed(), []);
    reports.fail_tests(2, 3, 2);
    assert_eq!(reports.blamed(), [(Culprit::Link, vec![2, 3], true)]);
    reports.fail_tests(1, 3, 2);
    assert_eq!(reports.blamed(), [(Culprit::Link, vec![3], true)]);
}

#[test]
fn slowness_is_no_fault_and_distance_between_zones_is_expected() {
    let mut reports = ensemble(&[1; 3]);
    reports.of(2).sync_us = 200_000;
    reports.connect_all(3, Some(140));
    let (disk, links) = (
        (Culprit::Disk, vec![2], false),
        (Culprit::Link, vec![3], false),
    );
    assert_eq!(reports.blamed(), [disk.clone(), links.clone()]);
    reports.set_zones("abb");
    assert_eq!(reports.blamed(), [disk.clone(), links]);
    reports.set_zones("aab");
    assert_eq!(reports.blamed(), [disk]);
}

#[test]
fn lag_is_the_age_of_the_oldest_progress_that_is_not_applied_here() {
    let board = Board::new(Placement {
        zone: None,
        leader_priority: 1,
    });
    let begun = Instant::now();
    let at = |seconds| begun + Duration::from_secs(seconds);
    let with = |applied| Vitals {
        applied,
        ..Vitals::default()
    };
    for second in 1..=1000 {
        board.on_report(2, with(second * 10), at(second));
    }
    let lag = |applied, stored| {
        let mut own = with(applied);
        board.complete(&mut own, stored, at(1000));
        (own.behind_ms / 1000, own.has_unapplied)
    };
    assert_eq!(lag(5, 5), (999, false));
    assert_eq!(lag(25, 30), (997, true));
    assert_eq!(lag(10_000, 10_000), (0, false));

    let mut reports = Reports::default();
    board.fill(&mut reports, at(1010));
    assert!(reports.vitals.is_empty() && reports.placements.contains_key(&2));
}

/// The preference of server 1 over time.
struct Timeline {
    preference: Preference,
    reports: Reports,
    replicating: BTreeSet<u64>,
    now: Instant,
}

impl Timeline {
    fn new(priorities: &[u8]) -> Self {
        let reports = ensemble(priorities);
        Self {
            preference: Preference::default(),
            replicating: reports.voters.clone(),
            reports,
            now: Instant::now(),
        }
    }

    /// Returns the target of the next transfer and the seconds until it begins, if that is within `seconds`.
    fn transfer_within(&mut self, seconds: u32) -> Option<(u64, u32)> {
        (0..seconds * 4).find_map(|step| {
            self.now += STEP;
            let to = self
                .preference
                .decide(&self.reports, &self.replicating, self.now)?;
            Some((to, step / 4))
        })
    }

    /// Lets `leader` lead for a while, and then server 1 again.
    fn interlude(&mut self, leader: u64, seconds: u32) {
        self.reports.leader = Some(leader);
        assert_eq!(self.transfer_within(seconds), None);
        self.reports.leader = Some(1);
    }
}

#[test]
fn leadership_moves_only_to_a_higher_priority() {
    let transfer = |priorities: &[u8]| Timeline::new(priorities).transfer_within(600);
    for priorities in [[1, 1, 1], [0, 0, 0], [2, 2, 1], [1, 0, 0]] {
        assert_eq!(transfer(&priorities), None);
    }
    assert_eq!(transfer(&[1, 3, 2]), Some((2, 3)));
    assert_eq!(transfer(&[0, 1, 2]), Some((3, 0)));
}

#[test]
fn leadership_never_moves_to_an_unfit_server() {
    let others: [Change; 15] = [
        |it| it.connect_all(2, Some(200)),
        |it| it.fail_connections(2, &[1, 3]),
        |it| it.of(2).is_draining = true,
        |it| it.of(2).abstains = true,
        |it| it.of(2).is_settled = false,
        |it| it.of(2).behind_ms = 1_500,
        |it| it.of(2).sync_us = 80_000,
        |it| it.connect(1, 2, None),
        |it| it.connect(2, 3, None),
        |it| it.lose_entries_to(2),
        |it| it.fail_tests(1, 2, 1),
        |it| it.fail_tests(2, 1, 1),
        |it| it.fail_tests(3, 2, 1),
        |it| assert!(it.voters.remove(&2)),
        |it| {
            it.set_zones("baa");
            it.connect_all(2, Some(200));
        },
    ];
    let changes = IMPAIRMENTS
        .map(|(change, _)| change)
        .into_iter()
        .chain(others);
    for (case, change) in changes.enumerate() {
        for own in [0, 1] {
            let mut timeline = Timeline::new(&[own, 2, 0]);
            change(&mut timeline.reports);
            assert_eq!(timeline.transfer_within(60), None, "case {case}");
        }
    }
    let mut timeline = Timeline::new(&[1, 3, 2]);
    timeline.replicating.remove(&2);
    assert_eq!(timeline.transfer_within(60), Some((3, 3)));
}

#[test]
fn only_a_server_that_a_quorum_can_connect_to_leads() {
    let mut timeline = Timeline::new(&[1; 3]);
    timeline.reports.block_port(1, &[2]);
    assert_eq!(timeline.transfer_within(60), None);
    timeline.reports.block_port(1, &[3]);
    assert_eq!(timeline.transfer_within(1), None);
    assert!(timeline.transfer_within(1).is_some());

    // A partition has just healed, and the followers' reports are from before that.
    for link in timeline.reports.of(1).links.values_mut() {
        link.unchanged_ms = 500;
    }
    assert_eq!(timeline.transfer_within(60), None);

    let mut timeline = Timeline::new(&[1, 2, 1, 1, 1]);
    timeline.reports.block_port(2, &[3, 4, 5]);
    assert_eq!(timeline.transfer_within(60), None);
}

#[test]
fn a_leader_that_has_to_hand_over_prefers_a_fast_disk_to_a_priority_but_not_a_tie_breaker() {
    for (third, expected) in [(1, 3), (0, 2)] {
        let mut timeline = Timeline::new(&[1, 5, third]);
        timeline.reports.of(2).sync_us = 900_000;
        let rank = |server| timeline.reports.successor_rank(server);
        assert_eq!(rank(3) > rank(2), expected == 3);
        timeline.reports.block_port(1, &[2, 3]);
        assert_eq!(timeline.transfer_within(60), Some((expected, 1)));
    }
}

#[test]
fn a_preferred_server_is_fit_if_it_is_distant_or_all_disks_are_slow() {
    let mut timeline = Timeline::new(&[1, 2, 1]);
    timeline.reports.set_zones("aba");
    timeline.reports.connect_all(2, Some(200));
    for server in 1..=3 {
        timeline.reports.of(server).sync_us = 300_000;
    }
    assert_eq!(timeline.transfer_within(60), Some((2, 3)));
}

#[test]
fn a_server_that_is_fit_only_briefly_never_leads() {
    let mut timeline = Timeline::new(&[1, 2, 1]);
    for round in 0..100 {
        timeline.reports.of(2).sync_us = [1_000, 500_000][round % 2];
        assert_eq!(timeline.transfer_within(2), None);
    }
}

#[test]
fn a_server_that_keeps_losing_leadership_waits_longer_until_it_has_led_for_a_minute() {
    let mut timeline = Timeline::new(&[1, 2, 1]);
    for expected in [3, 3, 6, 12, 24, 48, 96, 192, 300, 300] {
        assert_eq!(timeline.transfer_within(600), Some((2, expected)));
        timeline.interlude(2, 5);
    }
    timeline.interlude(2, 61);
    assert_eq!(timeline.transfer_within(600), Some((2, 3)));
}

#[test]
fn a_failed_transfer_is_retried_later_and_another_server_is_tried_meanwhile() {
    let mut timeline = Timeline::new(&[0, 2, 0]);
    for expected in [0, 3, 6, 12] {
        assert_eq!(timeline.transfer_within(600), Some((2, expected)));
    }
    let mut timeline = Timeline::new(&[0, 2, 1]);
    assert_eq!(timeline.transfer_within(1), Some((2, 0)));
    assert_eq!(timeline.transfer_within(1), Some((3, 0)));
}

#[test]
fn a_tie_breaker_does_not_hand_straight_back_to_the_previous_leader() {
    let mut timeline = Timeline::new(&[0, 2, 1]);
    timeline.interlude(2, 100);
    assert_eq!(timeline.transfer_within(1), Some((3, 0)));
}

#[test]
fn server_without_a_report_is_not_preferred_as_leader() {
    let mut timeline = Timeline::new(&[0, 9, 0]);
    timeline.reports.vitals.remove(&2);
    assert_eq!(timeline.transfer_within(60), None);
}

#[test]
fn a_leader_that_leaves_prefers_fit_successors_and_tries_a_tie_breaker_last() {
    let mut reports = ensemble(&[1, 0, 1, 5, 5]);
    reports.of(5).is_draining = true;
    assert_eq!(
        [2, 3, 4, 5].map(|id| reports.successor_rank(id).priority),
        [0, 1, 5, 1]
    );
}

#[test]
fn a_leader_that_leaves_passes_over_a_successor_whose_links_drop_large_packets() {
    let mut reports = ensemble(&[1; 3]);
    reports.fail_tests(3, 1, FAILED_TESTS_MIN);
    reports.fail_tests(3, 2, FAILED_TESTS_MIN);
    assert!(reports.successor_rank(2) > reports.successor_rank(3));
}

#[test]
fn links_on_which_only_new_connections_fail_are_broken_and_the_mtu_is_not_blamed() {
    let mut reports = ensemble(&[1; 3]);
    reports.fail_connections(2, &[1, 3]);
    assert_eq!(reports.blamed(), [(Culprit::Link, vec![2], true)]);
    assert_eq!(reports.diagnosis().members[&2].broken_links, [1, 3].into());
    assert!(reports.explanations().contains("certificate expired"));
    assert!(!reports.is_well_placed(2) && reports.is_well_placed(3));
    reports.lose_entries_to(3);
    assert!(!reports.explanations().contains("MTU"));
    reports.fail_tests(1, 3, 2);
    assert!(reports.explanations().contains("MTU"));
}

#[test]
fn a_name_server_fault_is_named_and_costs_no_voter() {
    for (fault, is_fault) in [(LookupFault::Slow, false), (LookupFault::Unanswered, true)] {
        let mut reports = ensemble(&[1; 3]);
        reports.of(2).lookup_fault = Some(fault);
        assert_eq!(reports.blamed(), [(Culprit::Server, vec![2], is_fault)]);
        assert!(!reports.diagnosis().members[&2].is_impaired);
    }
}

#[test]
fn a_priority_is_recommended_only_for_a_distant_zone_and_only_if_none_is_set() {
    for (priorities, zones, expected) in [
        ([1; 3], "", false),
        ([1; 3], "abb", true),
        ([2, 1, 1], "abb", false),
    ] {
        let mut reports = ensemble(&priorities);
        reports.connect_all(1, Some(140));
        reports.set_zones(zones);
        assert_eq!(reports.explanations().contains("leaderPriority"), expected);
    }
}

/// Returns the number of reports, one per step, until a follower that lacks entries is overdue after a limit of a second.
fn reports_until_overdue(
    delivery: &mut Delivery,
    step: Duration,
    report: impl Fn(u32, &mut Lagging),
) -> Option<u32> {
    let begun = Instant::now();
    (1..=200).find(|count| {
        let mut lagging = Lagging {
            acknowledged: Some(7),
            report: Vitals::default(),
            reported_at: begun + step * *count,
        };
        report(*count, &mut lagging);
        delivery.observe([(2, lagging)].into());
        !delivery
            .overdue(|_| Duration::from_secs(1), begun)
            .is_empty()
    })
}

#[test]
fn a_follower_is_overdue_only_if_it_is_idle_and_gets_no_further() {
    let after = |report: fn(u32, &mut Lagging)| {
        reports_until_overdue(&mut Delivery::default(), STEP, report)
    };
    assert_eq!(after(|_, _| {}), Some(5));
    assert_eq!(
        after(|count, it| it.report.receiving_bytes = Some((count % 2).into())),
        Some(7),
        "resent again and again"
    );
    let progress: [fn(u32, &mut Lagging); 7] = [
        |count, it| it.report.receiving_bytes = Some((count % 120).into()),
        |_, it| it.report.writing_us = 1,
        |_, it| it.report.is_storing = true,
        |_, it| it.report.is_full = true,
        |count, it| it.report.receiving_bytes = Some((count / 3).into()),
        |count, it| it.report.stored = (count / 3).into(),
        |count, it| it.acknowledged = Some((count / 3).into()),
    ];
    assert_eq!(progress.map(after), [None; 7]);
}

#[test]
fn time_without_reports_is_no_evidence_against_a_leader() {
    let after = |step| reports_until_overdue(&mut Delivery::default(), step, |_, _| {});
    assert_eq!(after(Duration::ZERO), None);
    assert_eq!(after(Duration::from_secs(60)), Some(3));
}

#[test]
fn each_step_down_doubles_the_time_until_the_next() {
    let mut delivery = Delivery::default();
    for limit_seconds in [1, 2, 4, 8, 16, 32, 32] {
        let reports = reports_until_overdue(&mut delivery, STEP, |_, _| {});
        assert_eq!(reports, Some(4 * limit_seconds + 1));
        delivery.on_step_down(Instant::now());
    }
}

/// On a link that drops large packets, a larger status would block the votes behind it.
#[test]
fn the_status_of_one_of_five_voters_fits_into_one_packet() {
    let link = Link {
        round_trip_us: Some(100_000),
        unchanged_ms: MINUTE_MS * 60,
        connect_error: Some("x".repeat(100)),
        ..Link::default()
    };
    let record = (super::features::Versions::own(true), u64::MAX).into();
    let capacity = (u64::MAX, crate::membership::capacity::Source::Setting).into();
    let status = Vitals {
        zone: Some("eu-central-1a".to_owned()),
        applied: u64::MAX,
        stored: u64::MAX,
        receiving_bytes: Some(1 << 20),
        links: (2..=5).map(|server| (server, link.clone())).collect(),
        memory: Some(super::vitals::MemoryReport {
            data_max: i64::MAX,
            data_size: i64::MAX,
        }),
        capacity: crate::membership::capacity::Report {
            members: (1..=5).map(|server| (server, capacity)).collect(),
            ..Default::default()
        },
        time_ms: Some(i64::MAX),
        versions: Some(super::features::Versions::own(true)),
        member_versions: (2..=5).map(|server| (server, record)).collect(),
        ..Vitals::default()
    };
    let bytes = rmp_serde::to_vec_named(&status).unwrap().len();
    assert!(bytes < 1_400, "{bytes}");
}
