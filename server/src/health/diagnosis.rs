//! Derives from the servers' reports which of them could take over, and whether a disk, a link or a server is at fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::vitals::{Link, Reports, Vitals};
use crate::peers::names::LookupFault;

/// A server that takes this long for one write also fails its readiness probe.
const STALLED_WRITE_US: u64 = 5_000_000;
/// A server that has not applied what its peers had applied this long ago is lagging.
const LAGGING_MS: u64 = 5_000;
/// Lag is blamed on a disk that takes this long for a sync.
const LAGGING_SYNC_US: u64 = 500_000;
/// A link's state counts after this time, by when the reports about a restarted server agree.
pub(super) const LINK_SETTLED_MS: u64 = 3_000;
/// One test with large packets may fail by chance.
pub(crate) const FAILED_TESTS_MIN: u32 = 2;
/// Syncs and round trips below this are never called slow.
const SLOW_US: u64 = 50_000;

/// One server's assessment of its ensemble, from `Health::diagnosis`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Diagnosis {
    /// By server ID. Members that have never reported are missing.
    pub members: BTreeMap<u64, MemberHealth>,
    pub findings: Vec<Finding>,
}

/// What a member has reported. Only the zone and the priority are known of a member that no longer responds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MemberHealth {
    pub zone: Option<String>,
    pub leader_priority: u8,
    pub is_draining: bool,
    /// True if it could not take over: it has diverged, lags, is still starting, or has a stalled or full disk.
    pub is_impaired: bool,
    /// How long its recent syncs of the log took, or the current write if that is longer.
    pub sync_us: Option<u64>,
    /// The round trip to each voter that responds to it.
    pub round_trips_us: BTreeMap<u64, u64>,
    /// Running voters that it cannot reach, open new connections with, or deliver entries to.
    pub broken_links: BTreeSet<u64>,
}

/// A fault, or a delay that deserves attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    pub culprit: Culprit,
    /// The server at fault, or the two ends of a link.
    pub servers: Vec<u64>,
    /// False if the culprit works, but slowly.
    pub is_fault: bool,
    /// What was observed, and what to check.
    pub explanation: String,
}

/// The component that a [`Finding`] blames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Culprit {
    Disk,
    Link,
    /// Also stands for any culprit that a later release adds.
    #[serde(other)]
    Server,
}

fn finding(culprit: Culprit, servers: &[u64], is_fault: bool, explanation: String) -> Finding {
    Finding {
        culprit,
        servers: servers.to_vec(),
        is_fault,
        explanation,
    }
}

fn span(us: u64) -> String {
    format!("{:.1?}", Duration::from_micros(us))
}

/// Returns true if `us` is long, and more than twice `other_us`.
pub(super) fn is_much_slower(us: u64, other_us: u64) -> bool {
    us >= SLOW_US && us / 2 > other_us
}

impl Vitals {
    pub(super) fn disk_us(&self) -> u64 {
        self.sync_us.max(self.writing_us)
    }

    pub(super) fn is_impaired(&self) -> bool {
        !self.is_settled
            || self.is_diverged
            || self.is_full
            || self.writing_us >= STALLED_WRITE_US
            || self.behind_ms >= LAGGING_MS
    }
}

impl Reports {
    pub(crate) fn diagnosis(&self) -> Diagnosis {
        let broken = self.broken_links();
        let members = self.placements.iter();
        let members = members.filter(|(server, _)| self.members.contains(server));
        let members: BTreeMap<_, _> = members
            .map(|(server, _)| (*server, self.member_health(*server, &broken)))
            .collect();
        let mut findings = link_findings(broken.clone());
        for (server, vitals) in &self.vitals {
            if let Some(member) = members.get(server) {
                let has_broken_link = self
                    .leader
                    .is_some_and(|it| member.broken_links.contains(&it))
                    || self.outbound_only.contains_key(server);
                let fault = self.fault(*server, vitals, has_broken_link);
                findings.extend(fault.or_else(|| slow_disk(*server, vitals)));
                findings.extend(self.slow_links(*server));
                findings.extend(self.unused_priority(*server));
                findings.extend(lookup_finding(*server, vitals));
            }
        }
        Diagnosis { members, findings }
    }

    fn member_health(&self, server: u64, broken: &BrokenLinks) -> MemberHealth {
        let vitals = self.vitals.get(&server);
        let round_trip = |peer| Some((peer, self.round_trip_us(server, peer)?));
        let is_broken = |peer: &u64| broken.contains_key(&[server.min(*peer), server.max(*peer)]);
        MemberHealth {
            zone: self.zone(server).map(str::to_owned),
            leader_priority: self.leader_priority(server),
            is_draining: vitals.is_some_and(|it| it.is_draining),
            is_impaired: vitals.is_some_and(Vitals::is_impaired),
            sync_us: vitals.map(Vitals::disk_us).filter(|us| *us > 0),
            round_trips_us: self.other_voters(server).filter_map(round_trip).collect(),
            broken_links: self.other_voters(server).filter(is_broken).collect(),
        }
    }

    /// The most specific reason why a server is impaired. Lag behind a broken link is left to the link's finding.
    fn fault(&self, server: u64, vitals: &Vitals, has_broken_link: bool) -> Option<Finding> {
        let fault = |culprit, text| Some(finding(culprit, &[server], true, text));
        if vitals.is_diverged {
            let text = format!(
                "server {server} has different data from the majority: preserve its files and check its log"
            );
            return fault(Culprit::Server, text);
        }
        if vitals.is_full {
            let text = format!("the log disk of server {server} is full: free some space");
            return fault(Culprit::Disk, text);
        }
        if vitals.writing_us >= STALLED_WRITE_US {
            let text = format!(
                "the disk of server {server} has not completed a write for {}: check the volume",
                span(vitals.writing_us)
            );
            return fault(Culprit::Disk, text);
        }
        if vitals.behind_ms < LAGGING_MS || has_broken_link {
            return None;
        }
        let lags = format!("server {server} is {} s behind", vitals.behind_ms / 1000);
        if vitals.disk_us() >= LAGGING_SYNC_US {
            let sync = span(vitals.disk_us());
            let text = format!("{lags}, and its disk takes {sync} per sync: check the volume");
            return fault(Culprit::Disk, text);
        }
        if vitals.has_unapplied {
            let text = format!(
                "{lags} although it has received the entries: check its CPU, its memory and its log"
            );
            return fault(Culprit::Server, text);
        }
        let text = format!(
            "{lags} because entries reach it too slowly: check the bandwidth and packet loss of its link to the \
             leader"
        );
        let ends = self.leader.into_iter().chain([server]);
        Some(finding(Culprit::Link, &Vec::from_iter(ends), true, text))
    }

    /// Returns true if `server` has been responding to a peer or getting responses from one, and therefore is running.
    fn is_running(&self, server: u64) -> bool {
        let ends = |peer: &u64| [self.link(*peer, server), self.link(server, *peer)];
        let mut links = self.vitals.keys().flat_map(ends).flatten();
        links.any(|link| link.round_trip_us.is_some() && link.unchanged_ms >= LINK_SETTLED_MS)
    }

    /// The links between running voters that fail in either direction.
    fn broken_links(&self) -> BrokenLinks {
        let running = self.voters.iter().copied();
        let running: Vec<u64> = running.filter(|id| self.is_running(*id)).collect();
        let mut broken = BTreeMap::new();
        for &from in &running {
            for &to in &running {
                let Some(link) = self.link(from, to) else {
                    continue;
                };
                // Leaders of release 0.3.0 also report lost entries when the follower's disk has stalled.
                let stores = |it: &Vitals| it.writing_us < STALLED_WRITE_US && !it.is_full;
                let is_settled = link.unchanged_ms >= LINK_SETTLED_MS;
                let is_new = |back: &Link| back.unchanged_ms < LINK_SETTLED_MS;
                let peer = self.vitals.get(&to);
                let has_restarted = peer.is_some_and(|it| it.links.get(&from).is_none_or(is_new));
                let symptom = match (link.round_trip_us, &link.connect_error) {
                    (None, _) if is_settled => {
                        "requests get no response: check the network and firewalls".to_owned()
                    }
                    (Some(_), Some(reason)) if is_settled && !has_restarted => format!(
                        "only existing connections work, so a restart would not recover; a new one from server {from} to \
                         server {to} fails ({reason}): check firewalls, host names, certificates and file descriptors"
                    ),
                    _ if link.failed_tests >= FAILED_TESTS_MIN => {
                        "small messages arrive, but large ones do not: check the MTU, and whether the link is overloaded".to_owned()
                    }
                    _ if link.loses_entries_ms >= LINK_SETTLED_MS
                        && peer.is_none_or(stores) =>
                    {
                        "the leader's entries do not arrive: check the network and the logs of both servers".to_owned()
                    }
                    _ => continue,
                };
                // The reason for a failed connection says more than what the other end has seen.
                let pair = [from.min(to), from.max(to)];
                if link.connect_error.is_some() || !broken.contains_key(&pair) {
                    broken.insert(pair, symptom);
                }
            }
        }
        // Such a server never joins or catches up, so it measures no links itself.
        for (&server, reason) in &self.outbound_only {
            let own = self.own;
            let symptom = format!(
                "server {server} can connect to server {own}, but connections in the other direction fail ({reason}): every \
                 member must accept connections on its peer port; check firewalls, NAT and the address in its server.N line"
            );
            broken.insert([own.min(server), own.max(server)], symptom);
        }
        broken
    }

    /// The round trip that a write would need with `server` as the leader.
    pub(crate) fn quorum_round_trip_us(&self, server: u64) -> Option<u64> {
        let peers = self.other_voters(server);
        let mut times: Vec<u64> = peers
            .filter_map(|peer| self.round_trip_us(server, peer))
            .collect();
        times.sort_unstable();
        times.get((self.voters.len() / 2).checked_sub(1)?).copied()
    }

    /// If `server` is much further from a quorum than the best-placed voter: its round trip, that voter, and that voter's.
    fn distance(&self, server: u64) -> Option<(u64, u64, u64)> {
        let own_us = self.quorum_round_trip_us(server)?;
        let of = |peer| Some((self.quorum_round_trip_us(peer)?, peer));
        let (best_us, best) = self.other_voters(server).filter_map(of).min()?;
        is_much_slower(own_us, best_us).then_some((own_us, best, best_us))
    }

    /// Returns true if a distant server is also far from the rest of its own zone, so that geography does not explain it.
    pub(super) fn has_degraded_links(&self, server: u64) -> bool {
        let zone = self.zone(server);
        let neighbours = self.other_voters(server);
        let neighbours = neighbours.filter(|peer| zone.is_some() && self.zone(*peer) == zone);
        let nearest_us = neighbours
            .filter_map(|peer| self.round_trip_us(server, peer))
            .min();
        nearest_us.is_some_and(|us| us >= SLOW_US) && self.distance(server).is_some()
    }

    /// A follower in another zone is expected to be distant. A distant leader delays every write.
    fn slow_links(&self, server: u64) -> Option<Finding> {
        let (own_us, best, best_us) = self.distance(server)?;
        let leads = self.leader == Some(server);
        let is_expected = self.zone(server).is_some() && !self.has_degraded_links(server);
        if !self.voters.contains(&server) || is_expected && !leads {
            return None;
        }
        // Without zones, nothing tells distance from congestion.
        let is_distant =
            is_expected && self.zone(best).is_some() && self.zone(best) != self.zone(server);
        let has_priority = self.leader_priority(server) != self.leader_priority(best);
        let (who, remedy) = match leads {
            true if is_distant && !has_priority => (", the leader,", "set quorate.leaderPriority"),
            true => (", the leader,", "move leadership to another server"),
            false => ("", "set quorate.zone if it is in another region"),
        };
        let text = format!(
            "the links of server {server}{who} are slow: its round trip to a quorum takes {}, against {} from server {best}; \
             check its network and CPU load, or {remedy}",
            span(own_us),
            span(best_us)
        );
        Some(finding(Culprit::Link, &[server], false, text))
    }

    fn unused_priority(&self, server: u64) -> Option<Finding> {
        let is_preferred =
            |leader: &u64| self.leader_priority(server) > self.leader_priority(*leader);
        let leader = self.leader.filter(is_preferred)?;
        let (us, leader_us) = self.slower_commit_us(server, leader)?;
        let text = format!(
            "server {server} does not lead despite its priority: its commits would take {}, against {} now; check its links",
            span(us),
            span(leader_us)
        );
        let is_voter = self.voters.contains(&server);
        is_voter.then(|| finding(Culprit::Link, &[server], false, text))
    }
}

/// The peers' addresses are remembered only in memory, so a failover needs no name server, but a restart does.
fn lookup_finding(server: u64, vitals: &Vitals) -> Option<Finding> {
    let is_fault = vitals.lookup_fault? == LookupFault::Unanswered;
    let (symptom, effect) = match is_fault {
        true => ("fail", "could not rejoin"),
        false => ("take over a second", "would be slow to rejoin"),
    };
    let text = format!(
        "on server {server}, lookups of the peers' host names {symptom}: it uses their last addresses, and {effect} after a \
         restart; check its name servers"
    );
    Some(finding(Culprit::Server, &[server], is_fault, text))
}

/// The two ends of each link, the lower ID first, and the symptom.
type BrokenLinks = BTreeMap<[u64; 2], String>;

/// Blames a server's links together if several of them are broken, instead of the peers at their other ends.
fn link_findings(mut broken: BrokenLinks) -> Vec<Finding> {
    let mut findings = Vec::new();
    loop {
        let count = |server: &u64| broken.keys().filter(|ends| ends.contains(server)).count();
        let Some(worst) = broken.keys().flatten().copied().max_by_key(count) else {
            return findings;
        };
        let links: Vec<_> = broken
            .extract_if(.., |ends, _| ends.contains(&worst))
            .collect();
        findings.extend(match &*links {
            [] => None,
            [(ends @ [one, other], symptom)] => {
                let text =
                    format!("the link between servers {one} and {other} is broken: {symptom}");
                Some(finding(Culprit::Link, ends, true, text))
            }
            [(_, symptom), ..] => {
                let peers = links
                    .iter()
                    .flat_map(|(ends, _)| ends)
                    .filter(|id| **id != worst);
                let peers = Vec::from_iter(peers.map(u64::to_string)).join(", ");
                let text =
                    format!("the links of server {worst} to servers {peers} are broken: {symptom}");
                Some(finding(Culprit::Link, &[worst], true, text))
            }
        });
    }
}

fn slow_disk(server: u64, vitals: &Vitals) -> Option<Finding> {
    (vitals.sync_us >= SLOW_US).then(|| {
        let text = format!(
            "the disk of server {server} is slow: a sync takes {}; check the volume's IOPS limit and other users",
            span(vitals.disk_us())
        );
        finding(Culprit::Disk, &[server], false, text)
    })
}
