//! Stores the peers' last reports and the measurements of the links to them. The caller supplies the time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Link, Reports, Vitals};
use crate::config::placement::Placement;

/// A report this old has missed two exchanges, and no longer describes its server.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);
/// At this limit, the newest target is raised instead of another being added.
const TARGETS_MAX: usize = 64;

/// Has one entry per member.
#[derive(Debug)]
pub(in crate::consensus) struct Board {
    pub(super) placement: Placement,
    pub(super) is_settled: AtomicBool,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    reports: BTreeMap<u64, (Vitals, Instant)>,
    probes: BTreeMap<u64, Probe>,
    /// Indexes that peers have applied, in rising order, each with the time of its first report.
    targets: VecDeque<(u64, Instant)>,
}

#[derive(Debug)]
struct Probe {
    /// The last two round trips, of which the shorter counts: the other may include a stall or a handshake.
    round_trips: Option<[Duration; 2]>,
    since: Instant,
    loses_entries_since: Option<Instant>,
}

pub(super) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

impl Board {
    pub(in crate::consensus) fn new(placement: Placement) -> Self {
        Self {
            placement,
            is_settled: AtomicBool::new(false),
            inner: Mutex::default(),
        }
    }

    /// `None` is the response of an earlier release.
    pub(super) fn on_report(&self, server: u64, vitals: Option<Vitals>, now: Instant) {
        let mut inner = self.inner.lock();
        let Some(vitals) = vitals else {
            inner.reports.remove(&server);
            return;
        };
        let is_full = inner.targets.len() >= TARGETS_MAX;
        match inner.targets.back_mut() {
            Some((index, _)) if *index >= vitals.applied => {}
            Some((index, _)) if is_full => *index = vitals.applied,
            _ => inner.targets.push_back((vitals.applied, now)),
        }
        inner.reports.insert(server, (vitals, now));
    }

    /// `took` is `None` if there was no response.
    pub(super) fn on_probe(
        &self,
        server: u64,
        took: Option<Duration>,
        loses_entries: bool,
        now: Instant,
    ) {
        let mut inner = self.inner.lock();
        let last = inner.probes.remove(&server);
        // A peer that was down has also lost entries, which says nothing about the link once it is back.
        let last = last.filter(|last| last.round_trips.is_some() == took.is_some());
        let previous = last.as_ref().and_then(|last| Some(last.round_trips?[1]));
        let losing_since = last.as_ref().and_then(|last| last.loses_entries_since);
        let probe = Probe {
            round_trips: took.map(|took| [previous.unwrap_or(took), took]),
            since: last.map_or(now, |last| last.since),
            loses_entries_since: loses_entries.then(|| losing_since.unwrap_or(now)),
        };
        inner.probes.insert(server, probe);
    }

    /// Forgets the reports of former members, and the links that are no longer measured.
    pub(super) fn retain(&self, members: &BTreeSet<u64>, probed: &BTreeSet<u64>) {
        let mut inner = self.inner.lock();
        inner.reports.retain(|server, _| members.contains(server));
        inner.probes.retain(|server, _| probed.contains(server));
    }

    /// Adds the links and the lag to this server's own report. `stored` is the index of the last entry in its log.
    pub(super) fn complete(&self, own: &mut Vitals, stored: u64, now: Instant) {
        let mut inner = self.inner.lock();
        let age_ms = |since: Instant| micros(now.saturating_duration_since(since)) / 1000;
        inner.targets.retain(|(index, _)| *index > own.applied);
        if let Some((index, since)) = inner.targets.front() {
            (own.behind_ms, own.has_unapplied) = (age_ms(*since), stored >= *index);
        }
        let links = inner.probes.iter().map(|(server, probe)| {
            let link = Link {
                round_trip_us: probe.round_trips.map(|[one, other]| micros(one.min(other))),
                unchanged_ms: age_ms(probe.since),
                loses_entries_ms: probe.loses_entries_since.map_or(0, age_ms),
            };
            (*server, link)
        });
        own.links = links.collect();
    }

    /// Adds what the peers have reported.
    pub(super) fn fill(&self, reports: &mut Reports, now: Instant) {
        for (server, (vitals, at)) in &self.inner.lock().reports {
            let placement = (vitals.zone.clone(), vitals.leader_priority);
            reports.placements.insert(*server, placement);
            if now.saturating_duration_since(*at) < REPORT_LIFETIME {
                reports.vitals.insert(*server, vitals.clone());
            }
        }
    }
}
