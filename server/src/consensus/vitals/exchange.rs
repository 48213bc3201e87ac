//! The tasks that exchange vitals with the voters and return leadership to the preferred one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};

use super::board::micros;
use super::preference::Preference;
use super::{Diagnosis, Reports, Vitals};
use crate::consensus::Consensus;
use crate::consensus::hand_over::HandOverError;
use crate::consensus::membership::Members;
use crate::consensus::messages::Message;
use crate::peers::PeerError;
use crate::raft::leadership::Leadership;
use crate::raft::timings::MAINTENANCE_INTERVAL;
use crate::replica::outbox::OutOfService;
use crate::system::ticks::{next_tick, tick};

/// Also the timeout of a request. A connection that takes longer to open is used by the next one.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
const SYNC_MAX_US: u64 = 60_000_000;

impl Consensus {
    /// Returns this server's assessment of the members' disks, links and progress, from reports that are at most a few
    /// seconds old. It sends no request. An observer has no reports from other observers.
    pub fn diagnosis(&self) -> Diagnosis {
        self.members.reports().diagnosis()
    }

    /// Returns the round trip in microseconds to each voter that responds.
    pub(crate) fn round_trips_us(&self) -> Vec<(u64, u64)> {
        let links = self.members.own_vitals().links.into_iter();
        let links = links.filter_map(|(server, link)| Some((server, link.round_trip_us?)));
        links.collect()
    }

    pub(in crate::consensus) fn answer_vitals(&self, from: u64, vitals: Vitals) -> Vitals {
        let members = &self.members;
        if self.raft.view().members().get_node(&from).is_some() {
            members.on_report(from, Some(vitals));
        }
        members.own_vitals()
    }

    /// Runs until it is dropped. Until the server has caught up, it only responds: its members may be out of date.
    pub(in crate::consensus) async fn exchange_vitals(self: Arc<Self>) {
        self.settled().await;
        self.members.vitals.is_settled.store(true, Relaxed);
        tokio::join!(
            self.probe_voters(),
            self.keep_connections(),
            self.test_links(),
            self.test_suspect_links()
        );
    }

    async fn probe_voters(&self) {
        let members = &self.members;
        loop {
            let next = next_tick(INTERVAL);
            let now = self.raft.view();
            let mut voters = now.voters();
            voters.remove(&now.server);
            if members.out_of_service() == Some(OutOfService::Removed) {
                voters.clear();
            }
            members.vitals.retain(&now.others(), &voters);
            let own = members.own_vitals();
            join_all(voters.iter().map(|voter| members.probe(*voter, &own))).await;
            sleep_until(next).await;
        }
    }
}

impl Members {
    /// Exchanges vitals with `server`. Returns true if it has responded.
    pub(in crate::consensus) async fn probe(&self, server: u64, own: &Vitals) -> bool {
        let begun = Instant::now();
        let message = Message::Vitals(own.clone());
        let report = match message.send(&self.peers, server, INTERVAL).await {
            Ok(vitals) => Some(Some(vitals)),
            Err(PeerError::Failed { .. }) => Some(None),
            Err(_) => None,
        };
        let now = Instant::now();
        let took = report.is_some().then(|| now - begun);
        if let Some(took) = took {
            // Two followers have no other samples.
            self.peers.traffic_with(server).on_round_trip(took);
        }
        self.vitals.on_probe(server, took, now);
        if let Some(vitals) = report {
            self.on_report(server, vitals);
        }
        took.is_some()
    }

    fn on_report(&self, server: u64, vitals: Option<Vitals>) {
        // The limit keeps the timeouts that are derived from it in range.
        let sync_us = vitals.as_ref().map_or(0, |it| it.sync_us.min(SYNC_MAX_US));
        let traffic = self.peers.traffic_with(server);
        traffic.sync_us.store(sync_us, Relaxed);
        self.vitals.on_report(server, vitals, Instant::now());
    }

    pub(in crate::consensus) fn own_vitals(&self) -> Vitals {
        let log = self.log.stats();
        let mut vitals = Vitals {
            zone: self.vitals.placement.zone.clone(),
            leader_priority: self.vitals.placement.leader_priority,
            applied: self.raft.applied_index().unwrap_or(0),
            sync_us: micros(self.log.sync_time()),
            writing_us: log.writing_for.map_or(0, micros),
            is_storing: log.queued_bytes > 0,
            receiving_bytes: Some(self.peers.traffic.receiving_bytes.load(Relaxed)),
            is_settled: self.vitals.is_settled.load(Relaxed),
            is_diverged: self.out_of_service() == Some(OutOfService::Differs),
            is_full: !self.has_space(),
            is_draining: self.is_draining(),
            abstains: !self.stands(),
            ..Vitals::default()
        };
        let stored = self.log.state().last.map_or(0, |last| last.index);
        self.vitals.complete(&mut vitals, stored, Instant::now());
        // The name of a server that is down may be gone with it.
        let links = vitals.links.iter();
        let responding = links.filter(|(_, link)| link.round_trip_us.is_some());
        let lookup_faults = responding.filter_map(|(peer, _)| self.peers.lookup_fault(*peer));
        vitals.lookup_fault = lookup_faults.max();
        vitals
    }

    fn reports(&self) -> Reports {
        let (now, own) = (self.raft.view(), self.own_vitals());
        let mut reports = Reports {
            own: self.server,
            leader: match self.leadership() {
                Leadership::Mine { .. } => Some(self.server),
                Leadership::Other { leader, .. } => Some(leader),
                Leadership::Unknown => None,
            },
            members: now.members().nodes().map(|(server, _)| *server).collect(),
            voters: now.voters(),
            ..Reports::default()
        };
        self.vitals.fill(&mut reports, Instant::now());
        let placement = (own.zone.clone(), own.leader_priority);
        reports.placements.insert(self.server, placement);
        reports.vitals.insert(self.server, own);
        reports
    }

    /// Returns a function that ranks the voters as successors of this leader. A voter that would serve badly comes after
    /// all others but those with priority 0.
    pub(in crate::consensus) fn successor_ranks(&self) -> impl Fn(u64) -> (bool, bool, u8) {
        let reports = self.reports();
        move |server| {
            let rank = reports.successor_rank(server);
            (rank > 0, reports.is_well_placed(server), rank)
        }
    }

    /// Runs until it is dropped.
    pub(in crate::consensus) async fn prefer_leaders(self: Arc<Self>) {
        let mut preference = Preference::default();
        loop {
            tick(MAINTENANCE_INTERVAL).await;
            let (reports, replicating) = (self.reports(), self.replicating_voters());
            if let Some(to) = preference.decide(&reports, &replicating, Instant::now()) {
                self.hand_over_to_preferred(to, reports.has_to_hand_over())
                    .await;
            }
        }
    }

    /// Empty during a membership change, which a transfer would interrupt.
    fn replicating_voters(&self) -> BTreeSet<u64> {
        let now = self.raft.view();
        if !now.leads() || !now.is_in_force() {
            return BTreeSet::new();
        }
        let (mut voters, logs) = (now.voters(), self.raft.logs());
        voters.retain(|server| self.hears(*server, &now) && logs.caught_up(*server));
        voters
    }

    async fn hand_over_to_preferred(&self, to: u64, has_broken_links: bool) {
        // A drain or a fault of the link may have begun since the last report, and an earlier release sends no reports.
        let is_better_linked = async { has_broken_links || self.test_link(to).await };
        let (is_available, is_better_linked) =
            tokio::join!(self.is_available(to), is_better_linked);
        if !is_available || !is_better_linked || !self.raft.leads() {
            return;
        }
        if has_broken_links {
            tracing::warn!(
                to,
                "this leader's followers cannot connect to it, or its links drop large packets: transferring leadership; \
                 `quorate health` shows which links fail"
            );
        } else {
            tracing::info!(to, "a healthy server has a higher quorate.leaderPriority");
        }
        match self.hand_over(Some(to)).await {
            // A distant server may still be taking over.
            Ok(()) | Err(HandOverError::Missed(_)) => {}
            Err(error) => {
                tracing::warn!(to, %error, "cannot transfer leadership to the preferred server; will retry");
            }
        }
    }
}
