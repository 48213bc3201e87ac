//! The status exchange: once a second, each server sends its [`Vitals`] to every other member, and gets theirs in response.
//!
//! It covers disks, links, progress, memory, clocks and features. A caller that needs fresher reports runs it sooner.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};

use super::board::micros;
use super::diagnosis::{Diagnosis, LINK_SETTLED_MS};
use super::messages::Message;
use super::vitals::{Reports, Vitals};
use super::{Health, clocks, connections, features, large_packets};
use crate::peers::PeerError;
use crate::raft::leadership::Leadership;
use crate::replica::outbox::OutOfService;
use crate::system::ticks::next_tick;

/// Also the timeout of a request. A connection that takes longer to open is used by the next one.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
const SYNC_MAX_US: u64 = 60_000_000;
/// The ensemble is not ready after this time without a commit, plus the time of an election. A log write may take as long.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

impl Health {
    /// Returns for how long the leader has been unable to commit its entries, once that is too long for a ready server.
    pub fn commit_stall(&self) -> Option<Duration> {
        let stalled_for = match self.raft.leadership() {
            Leadership::Mine { .. } => self.board.commit_stall(),
            Leadership::Other { leader, .. } => {
                let report = self.board.report(leader, Instant::now())?;
                Duration::from_millis(report.vitals.commit_stall_ms)
            }
            Leadership::Unknown => return None,
        };
        (stalled_for >= COMMIT_TIMEOUT + self.readiness.progress.election_pause.election_time())
            .then_some(stalled_for)
    }

    /// Returns the round trip in microseconds to each voter that responds.
    pub(crate) fn round_trips_us(&self) -> Vec<(u64, u64)> {
        let links = self.own_vitals().links.into_iter();
        let links = links.filter_map(|(server, link)| Some((server, link.round_trip_us?)));
        links.collect()
    }

    pub(crate) fn answer_vitals(&self, from: u64, vitals: Vitals) -> Vitals {
        if self.raft.view().members().get_node(&from).is_some() {
            self.peers.traffic_with(from).on_status_request();
            self.on_report(from, vitals);
        }
        self.own_vitals()
    }

    /// Runs until it is dropped. Links are measured only once the server has caught up: until then, its members may be out of date.
    pub(crate) async fn run(self: Arc<Self>) {
        let measure_links = async {
            self.readiness.settled().await;
            tokio::join!(
                self.exchange(),
                connections::test_regularly(&self),
                large_packets::test_links(&self),
                large_packets::test_suspect_links(&self)
            );
        };
        tokio::join!(self.exchange_regularly(), measure_links);
    }

    async fn exchange_regularly(&self) {
        let mut changes = self.raft.changes();
        loop {
            let next = next_tick(INTERVAL);
            self.exchange().await;
            tokio::select! {
                () = sleep_until(next) => {}
                goes_on = changes.next() => if !goes_on {
                    return;
                },
            }
        }
    }

    /// Exchanges a status with the voters now.
    pub(crate) async fn probe_voters(&self) {
        let (own, voters) = (self.own_vitals(), self.raft.view().other_voters());
        join_all(voters.iter().map(|voter| self.probe(*voter, &own))).await;
    }

    /// Exchanges a status with every other member.
    async fn exchange(&self) {
        let now = self.raft.view();
        let is_removed = self.readiness.out_of_service() == Some(OutOfService::Removed);
        let (others, voters) = match is_removed {
            true => Default::default(),
            false => (now.others(), now.other_voters()),
        };
        self.board.retain(&now.others(), &voters);
        clocks::retain(self, &others);
        features::publish(self);
        let own = self.own_vitals();
        join_all(
            others
                .iter()
                .map(|server| features::ask(self, *server, &own)),
        )
        .await;
    }

    /// Exchanges a status with `server`. Returns true if it has responded.
    pub(crate) async fn probe(&self, server: u64, own: &Vitals) -> bool {
        let (begun, sent_ms) = (Instant::now(), self.clock.wall_ms());
        let message = Message::Vitals(own.clone());
        let response = message.send(&self.peers, server, INTERVAL).await;
        let (vitals, now): (Option<Vitals>, _) = (response.ok(), Instant::now());
        let has_responded = vitals.is_some();
        clocks::compare(
            self,
            server,
            sent_ms,
            vitals.as_ref().and_then(|it| it.time_ms),
        );
        if self.readiness.is_settled() && self.raft.voter_ids().any(|voter| voter == server) {
            let took = has_responded.then(|| now - begun);
            if let Some(took) = took {
                // Two followers have no other samples.
                self.peers.traffic_with(server).on_round_trip(took);
            }
            self.board.on_probe(server, took, now);
        }
        if let Some(vitals) = vitals {
            self.on_report(server, vitals);
        }
        has_responded
    }

    fn on_report(&self, server: u64, vitals: Vitals) {
        // The limit keeps the timeouts that are derived from it in range.
        let sync_us = vitals.sync_us.min(SYNC_MAX_US);
        let traffic = self.peers.traffic_with(server);
        traffic.sync_us.store(sync_us, Relaxed);
        features::on_status(self, server, &vitals);
        let leads =
            matches!(self.raft.leadership(), Leadership::Other { leader, .. } if leader == server);
        self.membership.capacities.send_if_modified(|table| {
            let before = table.clone();
            table.on_status(server, &vitals.capacity, vitals.is_settled, leads);
            let has_changed = *table != before;
            let bytes_max = vitals.memory.map(|it| it.data_max.max(0).unsigned_abs());
            table.on_measurement(server, bytes_max.unwrap_or(u64::MAX));
            has_changed
        });
        self.board.on_report(server, vitals, Instant::now());
    }

    pub(crate) fn own_vitals(&self) -> Vitals {
        let log = self.log.stats();
        let mut vitals = Vitals {
            zone: self.board.placement.zone.clone(),
            leader_priority: self.board.placement.leader_priority,
            applied: self.raft.applied_index().unwrap_or(0),
            sync_us: micros(self.log.sync_time()),
            writing_us: log.writing_for.map_or(0, micros),
            is_storing: log.queued_bytes > 0,
            receiving_bytes: Some(self.peers.traffic.receiving_bytes.load(Relaxed)),
            is_settled: self.readiness.is_settled(),
            is_diverged: self.readiness.out_of_service() == Some(OutOfService::Differs),
            is_full: !self.log.has_space(),
            is_draining: self.candidacy.is_draining(),
            abstains: !self.candidacy.stands(),
            memory: *self.memory.lock(),
            capacity: self.membership.capacities.borrow().report.clone(),
            time_ms: Some(self.clock.wall_ms()),
            ..Vitals::default()
        };
        self.features
            .complete(&mut vitals, &self.raft.view().others());
        let stored = self.log.state().last.map_or(0, |last| last.index);
        self.board.complete(&mut vitals, stored, Instant::now());
        // The name of a server that is down may be gone with it.
        let links = vitals.links.iter();
        let responding = links.filter(|(_, link)| link.round_trip_us.is_some());
        let lookup_faults = responding.filter_map(|(peer, _)| self.peers.lookup_fault(*peer));
        vitals.lookup_fault = lookup_faults.max();
        vitals
    }

    pub fn diagnosis(&self) -> Diagnosis {
        let mut diagnosis = self.reports().diagnosis();
        if self.readiness.is_settled() {
            diagnosis.findings.extend(features::findings(self));
        }
        diagnosis
    }

    /// Returns why connections to `server` fail, if its own connections have kept working meanwhile.
    fn outbound_only(&self, server: u64) -> Option<(u64, String)> {
        let (since, error) = self.peers.unreachable_since(server)?;
        let (first, last) = self.peers.traffic_with(server).status_requests()?;
        let is_settled = last >= since.max(first) + Duration::from_millis(LINK_SETTLED_MS);
        // A refusal has come from the server.
        (is_settled && matches!(error, PeerError::Unreachable { .. }))
            .then(|| (server, connections::reason(error)))
    }

    pub(crate) fn reports(&self) -> Reports {
        let (now, own) = (self.raft.view(), self.own_vitals());
        let mut reports = Reports {
            own: self.server,
            leader: match self.readiness.leadership() {
                Leadership::Mine { .. } => Some(self.server),
                Leadership::Other { leader, .. } => Some(leader),
                Leadership::Unknown => None,
            },
            members: now.members().nodes().map(|(server, _)| *server).collect(),
            voters: now.voters(),
            outbound_only: (now.others().into_iter())
                .filter_map(|server| self.outbound_only(server))
                .collect(),
            ..Reports::default()
        };
        self.board.fill(&mut reports, Instant::now());
        reports.placements.insert(self.server, own.placement());
        reports.vitals.insert(self.server, own);
        reports
    }
}
