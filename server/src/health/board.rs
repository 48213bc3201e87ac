//! Stores the peers' last reports and the measurements of the links to them. The caller supplies the time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::diagnosis::FAILED_TESTS_MIN;
use super::large_packets::RETEST_AFTER;
use super::vitals::{Link, Reports, Vitals};
use crate::config::placement::Placement;

/// A report this old has missed two exchanges, and no longer describes its server.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);
/// At this limit, the newest target is raised instead of another being added.
const TARGETS_MAX: usize = 64;

/// Has one entry per member.
#[derive(Debug)]
pub(crate) struct Board {
    pub(super) placement: Placement,
    /// Notified when a follower opens another stream of writes in the same term.
    pub(super) stream_replaced: Notify,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    reports: BTreeMap<u64, Received>,
    probes: BTreeMap<u64, MeasuredLink>,
    /// The term of each peer's last stream of writes to this server.
    streams: BTreeMap<u64, u64>,
    /// The indexes strictly increase.
    targets: VecDeque<Target>,
    /// For how long this leader has made no progress with each follower, and with its commits.
    undelivered_for: BTreeMap<u64, Duration>,
    commit_stall: Duration,
}

/// A peer's last report.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) vitals: Vitals,
    pub(crate) at: Instant,
}

impl Received {
    fn is_current(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < REPORT_LIFETIME
    }
}

/// An index that a peer has applied, and that this server therefore has to reach.
#[derive(Debug)]
struct Target {
    index: u64,
    first_reported: Instant,
}

/// What this server has measured of its link to a peer.
#[derive(Debug)]
struct MeasuredLink {
    /// The last two round trips, of which the shorter counts: the other may include a stall or a handshake.
    round_trips: Option<[Duration; 2]>,
    since: Instant,
    connect_error: Option<String>,
    /// The last test with large packets.
    tested_at: Option<Instant>,
    /// Consecutive failures of that test. Zero while `round_trips` is `None`.
    failed_tests: u32,
}

pub(super) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

impl Board {
    pub(crate) fn new(placement: Placement) -> Self {
        Self {
            placement,
            stream_replaced: Notify::new(),
            inner: Mutex::default(),
        }
    }

    pub(super) fn on_report(&self, server: u64, vitals: Vitals, now: Instant) {
        let mut inner = self.inner.lock();
        let is_full = inner.targets.len() >= TARGETS_MAX;
        match inner.targets.back_mut() {
            Some(last) if last.index >= vitals.applied => {}
            Some(last) if is_full => last.index = vitals.applied,
            _ => inner.targets.push_back(Target {
                index: vitals.applied,
                first_reported: now,
            }),
        }
        inner.reports.insert(server, Received { vitals, at: now });
    }

    /// `took` is `None` if there was no response.
    pub(super) fn on_probe(&self, server: u64, took: Option<Duration>, now: Instant) {
        let mut inner = self.inner.lock();
        let last = inner.probes.remove(&server);
        // A peer that was down has also failed the tests, which says nothing about the link once it is back.
        let last = last.filter(|last| last.round_trips.is_some() == took.is_some());
        let previous = last.as_ref().and_then(|last| Some(last.round_trips?[1]));
        let probe = MeasuredLink {
            round_trips: took.map(|took| [previous.unwrap_or(took), took]),
            tested_at: last.as_ref().and_then(|last| last.tested_at),
            failed_tests: last.as_ref().map_or(0, |last| last.failed_tests),
            since: last.as_ref().map_or(now, |last| last.since),
            connect_error: last.and_then(|last| last.connect_error),
        };
        inner.probes.insert(server, probe);
    }

    /// Returns the last report of `server`, unless it is out of date.
    pub(crate) fn report(&self, server: u64, now: Instant) -> Option<Received> {
        let report = self.inner.lock().reports.get(&server).cloned();
        report.filter(|it| it.is_current(now))
    }

    /// Returns true if `server` has a current report.
    pub(crate) fn is_reporting(&self, server: u64, now: Instant) -> bool {
        let inner = self.inner.lock();
        inner
            .reports
            .get(&server)
            .is_some_and(|it| it.is_current(now))
    }

    pub(crate) fn set_delivery(
        &self,
        undelivered_for: BTreeMap<u64, Duration>,
        commit_stall: Duration,
    ) {
        let mut inner = self.inner.lock();
        (inner.undelivered_for, inner.commit_stall) = (undelivered_for, commit_stall);
    }

    pub(crate) fn commit_stall(&self) -> Duration {
        self.inner.lock().commit_stall
    }

    /// `error` is why no new connection to `server` could be opened.
    pub(super) fn on_connection_test(&self, server: u64, error: Option<String>) {
        if let Some(probe) = self.inner.lock().probes.get_mut(&server) {
            probe.connect_error = error;
        }
    }

    /// Returns the voters whose links are due for a test with large packets. A test covers both directions, so the end with
    /// the lower ID runs it. An end that has seen a failure repeats the test until it passes.
    pub(super) fn links_to_test(&self, own: u64, now: Instant) -> Vec<u64> {
        let is_due = |server: u64, probe: &MeasuredLink| {
            let is_stale = probe.tested_at.is_none_or(|at| now >= at + RETEST_AFTER);
            probe.round_trips.is_some() && (probe.failed_tests > 0 || own < server && is_stale)
        };
        let inner = self.inner.lock();
        let due = inner
            .probes
            .iter()
            .filter(|(id, probe)| is_due(**id, probe));
        due.map(|(server, _)| *server).collect()
    }

    /// The result is ignored if small requests fail too.
    pub(super) fn on_link_test(&self, server: u64, has_passed: bool, now: Instant) {
        let mut inner = self.inner.lock();
        let probe = inner.probes.get_mut(&server);
        if let Some(probe) = probe.filter(|probe| probe.round_trips.is_some()) {
            let failures = probe.failed_tests.saturating_add(1);
            probe.failed_tests = if has_passed { 0 } else { failures };
            probe.tested_at = Some(now);
        }
    }

    /// `server` has opened a stream of writes to this server, as the leader of `term`.
    pub(crate) fn on_write_stream(&self, server: u64, term: u64) {
        if self.inner.lock().streams.insert(server, term) == Some(term) {
            self.stream_replaced.notify_one();
        }
    }

    /// Makes a link's last test count without a repetition, if it has failed.
    pub(super) fn confirm_failed_test(&self, server: u64) {
        let mut inner = self.inner.lock();
        let probe = inner.probes.get_mut(&server);
        if let Some(probe) = probe.filter(|probe| probe.failed_tests > 0) {
            probe.failed_tests = FAILED_TESTS_MIN.max(probe.failed_tests);
        }
    }

    /// Forgets the reports of former members, and the links that are no longer measured.
    pub(super) fn retain(&self, members: &BTreeSet<u64>, probed: &BTreeSet<u64>) {
        let mut inner = self.inner.lock();
        inner.reports.retain(|server, _| members.contains(server));
        inner.streams.retain(|server, _| members.contains(server));
        inner.probes.retain(|server, _| probed.contains(server));
    }

    /// Adds the links and the lag to this server's own report. `stored` is the index of the last entry in its log.
    pub(super) fn complete(&self, own: &mut Vitals, stored: u64, now: Instant) {
        let mut inner = self.inner.lock();
        let millis = |span| micros(span) / 1000;
        let age_ms = |since: Instant| millis(now.saturating_duration_since(since));
        (own.stored, own.commit_stall_ms) = (stored, millis(inner.commit_stall));
        inner.targets.retain(|target| target.index > own.applied);
        if let Some(target) = inner.targets.front() {
            own.behind_ms = age_ms(target.first_reported);
            own.has_unapplied = stored >= target.index;
        }
        let links = inner.probes.iter().map(|(server, probe)| {
            let link = Link {
                round_trip_us: probe.round_trips.map(|[one, other]| micros(one.min(other))),
                unchanged_ms: age_ms(probe.since),
                loses_entries_ms: inner.undelivered_for.get(server).copied().map_or(0, millis),
                connect_error: probe.connect_error.clone(),
                failed_tests: probe.failed_tests,
            };
            (*server, link)
        });
        own.links = links.collect();
    }

    /// Adds what the peers have reported.
    pub(super) fn fill(&self, reports: &mut Reports, now: Instant) {
        for (server, report) in &self.inner.lock().reports {
            reports
                .placements
                .insert(*server, report.vitals.placement());
            if report.is_current(now) {
                reports.vitals.insert(*server, report.vitals.clone());
            }
        }
    }
}
