//! Tells the operator why an undecided server waits, and what to do about it.

use std::path::Path;

use super::exchange::{Phase, Response};
use super::formation::{TWO_ENSEMBLES, describe_server};
use super::survey::{Applicant, Round};
use crate::membership::bootstrap::rules::ballot::{Obstacle, Peer};
use crate::membership::bootstrap::rules::origin::{Conflict, Kind, Source};
use crate::membership::rules::is_majority;
use crate::peers::wire::{ServerStatus, Standing};
use crate::storage::data_dir::Continued;

/// What an explanation refers to.
#[derive(Clone, Copy)]
pub(crate) struct Situation<'a> {
    pub(crate) applicant: &'a Applicant<'a>,
    pub(crate) round: &'a Round,
    pub(crate) source: Option<Source>,
    /// The ensembles that the source replaces.
    pub(crate) replaces: Continued,
    /// Why this server has no permit to bootstrap.
    pub(crate) refusal: Option<&'a str>,
    /// The directory of its ledger.
    pub(crate) ledger: &'a Path,
}

fn describe(source: &Source) -> String {
    let origin = source.origin;
    let (term, index) = origin.last;
    match origin.kind {
        Kind::ZooKeeper => format!("ZooKeeper data (epoch {term}, up to zxid {index:#x})"),
        Kind::Etcd => format!(
            "data of etcd cluster {:x} (revision {}, term {term}, index {index})",
            origin.id, origin.contents.revision
        ),
        Kind::Backup => format!("a restored backup (digest {:016x})", origin.id),
        Kind::Directory => format!("recovered or imported data (ensemble {:016x})", origin.id),
        Kind::Empty => "no data".to_owned(),
    }
}

fn too_few_of_etcd(present: usize, of: usize) -> String {
    format!(
        "etcd's data was found on {present} of its {of} voting members, and migration needs a majority: stop etcd on the other \
         members, and start Quorate in their data directories"
    )
}

impl Situation<'_> {
    /// This server's source and those of its undecided peers.
    fn sources(&self) -> impl Iterator<Item = Source> {
        let peers = self.round.peers.values().filter_map(|peer| match peer {
            Peer::Undecided(it) => it.source,
            Peer::Member(_) => None,
        });
        self.source.into_iter().chain(peers)
    }

    /// A server may wait for more voters, or for the server with the source, while too few have that source.
    fn underlying(&self, obstacle: Obstacle) -> Obstacle {
        let has_accepted =
            |peer: &Peer| matches!(peer, Peer::Undecided(it) if it.ledger.accepted.is_some());
        let (Obstacle::Voters { .. } | Obstacle::Turn { .. }, Some(source), false) = (
            obstacle,
            self.sources().next(),
            self.round.peers.values().any(has_accepted),
        ) else {
            return obstacle;
        };
        let (holders, voters) = (self.sources().count(), self.applicant.lines.voters().len());
        let is_any_absent = self.round.peers.len() + 1 < voters;
        match source.origin.kind {
            Kind::Etcd if !is_majority(holders, source.voters) => Obstacle::Sources {
                present: holders,
                of: source.voters,
            },
            Kind::Etcd | Kind::ZooKeeper | Kind::Backup
                if is_any_absent && !is_majority(holders, voters) =>
            {
                Obstacle::AllVoters { holders }
            }
            _ => obstacle,
        }
    }

    fn too_few_holders(&self, holders: usize) -> String {
        let data = match self.sources().next().map(|it| it.origin.kind) {
            Some(Kind::ZooKeeper) => "ZooKeeper data",
            Some(Kind::Etcd) => "etcd's data",
            _ => "the restored backup",
        };
        format!(
            "{data} was found on {holders} of the {} servers; a new ensemble needs a majority with that data, or all servers \
             running: start the others",
            self.applicant.lines.voters().len()
        )
    }

    fn absent_voters(&self) -> String {
        let is_absent =
            |id: &u64| *id != self.applicant.server && !self.round.peers.contains_key(id);
        let absent = self.applicant.lines.voters().into_iter().filter(is_absent);
        let absent: Vec<String> = absent.map(|id| format!("server {id}")).collect();
        format!(
            "this server has no data, and {} may have the ensemble's: start every voter; only for a new ensemble that \
             must begin without them, run `quorate bootstrap` on a majority of the voters",
            absent.join(" or ")
        )
    }

    pub(crate) fn explain(&self, obstacle: Obstacle) -> String {
        let reason = match self.underlying(obstacle) {
            Obstacle::SeveralEnsembles => {
                let members = self.members().map(describe_server).collect::<Vec<_>>();
                return format!(
                    "peers have data of several ensembles, and this server can join only one: {}; {TWO_ENSEMBLES}",
                    members.join("; ")
                );
            }
            Obstacle::Conflict { peer, conflict } => return self.conflict(peer, conflict),
            Obstacle::NoQuorum { .. } => {
                let describe = |status| {
                    let described = describe_server(status);
                    format!("{described}, and has not yet reached a quorum of its ensemble")
                };
                self.members().map(describe).collect::<Vec<_>>().join("; ")
            }
            Obstacle::Observer => "an observer cannot bootstrap an ensemble".to_owned(),
            Obstacle::ObserverHasSource { peer } => format!(
                "only observer {peer} has data, which an empty ensemble would lack: restore or copy that data to the voters, or \
                 make server {peer} a participant in all server.N lines; to begin empty, remove its data"
            ),
            Obstacle::Held => {
                let hold = self.round.hold.as_deref().or(self.refusal);
                return hold.unwrap_or_default().to_owned();
            }
            Obstacle::FormerMember { server } => match self.refusal {
                Some(refusal) if server == self.applicant.server => refusal.to_owned(),
                _ => format!(
                    "server {server} has been a member of an ensemble, so a new one would lack that ensemble's writes: start \
                     the servers that have its data, or see the log of server {server}"
                ),
            },
            Obstacle::Voters { present, needed } => match self.refusal {
                Some(refusal) if self.source.is_none() => refusal.to_owned(),
                _ => format!(
                    "a new ensemble needs {needed} of its voters, and {present} can take part: start the others; only \
                     for a new ensemble, run `quorate bootstrap` on each empty server"
                ),
            },
            Obstacle::AbsentVoters => self.absent_voters(),
            Obstacle::Sources { present, of } => too_few_of_etcd(present, of),
            Obstacle::AllVoters { holders } => self.too_few_holders(holders),
            Obstacle::NotFounder { peer } => format!(
                "server {peer} has begun to bootstrap an ensemble without this data directory, which can join once that ensemble \
                 has a quorum: start its other servers; only if they are permanently lost, stop all servers, delete {} on \
                 each, and start them again",
                self.ledger.display()
            ),
            Obstacle::Turn { peer } => {
                format!("bootstrap is in progress: server {peer} is next")
            }
        };
        let reasons = [reason].into_iter().chain(self.unhelpful_peers());
        reasons.collect::<Vec<_>>().join("; ")
    }

    /// What to add to the explanation once the wait has become long.
    pub(crate) fn advice(&self, obstacle: Obstacle) -> Option<String> {
        if let (Obstacle::NotFounder { .. }, Some(_)) = (obstacle, self.refusal) {
            let advice = "if this server has never been a member of that ensemble, `quorate bootstrap` on it lets it take part";
            return self.source.is_none().then(|| advice.to_owned());
        }
        let Obstacle::NoQuorum { .. } = obstacle else {
            return None;
        };
        if self.sources().any(|it| it.origin.kind.is_by_command()) {
            let advice = "another server has recovered or restored data, and waits too: to use that data, stop the servers of \
                          the old ensemble, and empty them with `quorate set-aside`";
            return Some(advice.to_owned());
        }
        // Followers also report themselves as unsettled to a server that has their leader's id.
        let has_quorum = self.members().any(|status| {
            let votes = |it: &&ServerStatus| {
                it.cluster == status.cluster && status.voters.contains(&it.server)
            };
            is_majority(self.members().filter(votes).count(), status.voters.len())
        });
        Some(match has_quorum {
            true => format!(
                "a quorum of the ensemble is running: if it serves clients, two processes run as server {} and the other \
                 one is the leader, so stop this one; otherwise, see the logs of those servers",
                self.applicant.server
            ),
            false => "start the missing servers; only if their data is permanently lost, stop the server that has data and \
                      run `quorate recover` on its dataDir, which prints the next steps"
                .to_owned(),
        })
    }

    fn members(&self) -> impl Iterator<Item = &ServerStatus> {
        let responses = self.round.responses.iter();
        let is_member = |id| matches!(self.round.peers.get(id), Some(Peer::Member(_)));
        responses.filter_map(move |(id, it)| is_member(id).then_some(&it.status))
    }

    fn conflict(&self, peer: u64, conflict: Conflict) -> String {
        let source = self.source.unwrap_or_default();
        let own = format!("this server has {}", describe(&source));
        let to_join = match (source.origin.kind, self.applicant.migrated) {
            (Kind::ZooKeeper, _) => {
                "start this server with --ignore-zookeeper-data, which deletes none of ZooKeeper's files"
            }
            (_, Some(_)) => {
                "stop this server, and move the directory member out of its data directory"
            }
            (_, None) => "stop this server, and empty it with `quorate set-aside`",
        };
        let theirs = match self.round.peers.get(&peer) {
            Some(Peer::Undecided(it)) if it.ledger.accepted.is_none() => it.source,
            _ => None,
        };
        if let Some(theirs) = theirs {
            let relation = match conflict {
                Conflict::Foreign => "which is from another source",
                _ => "and the two have diverged",
            };
            return format!(
                "not bootstrapping an ensemble: {own}, server {peer} has {}, {relation}: decide whose data is right, and move the \
                 other out of its data directory",
                describe(&theirs)
            );
        }
        let is_replaced = |it: &Response| self.replaces.fenced().any(|id| id == it.status.cluster);
        if self.round.responses.get(&peer).is_some_and(is_replaced) {
            return format!(
                "not joining: {own}, and server {peer} still runs the ensemble that this data replaces: stop the servers of \
                 that ensemble, and empty them with `quorate set-aside`; to keep the old ensemble instead, {to_join}"
            );
        }
        let relation = match conflict {
            Conflict::Foreign => "was not migrated or restored from that data",
            Conflict::Newer => "began with older data, and lacks writes that were committed here",
            Conflict::Diverged => "began with data that has diverged from it",
            Conflict::RestoredAgain => "has had this server as a member since it was restored",
        };
        format!(
            "not joining: {own}, but the ensemble of server {peer} {relation}: to keep that ensemble's data, {to_join}; to \
             replace it with this data, stop all servers, move the ensemble's files out of their data directories, and \
             start them together"
        )
    }

    /// Why each of the other servers does not take part.
    fn unhelpful_peers(&self) -> impl Iterator<Item = String> {
        let responses = self.round.responses.iter();
        let unhelpful = responses.filter_map(|(server, response)| {
            let is_empty = matches!(response.status.standing, Standing::New | Standing::Founding);
            match response.report.as_ref().map(|report| &report.phase) {
                None if is_empty => Some(format!(
                    "server {server} runs an older release, which cannot bootstrap an ensemble with this server: upgrade it"
                )),
                Some(Phase::Undecided(_)) if !self.applicant.has_same_lines(&response.status) => {
                    Some(format!(
                        "server {server} has different server.N lines from this server: make them identical"
                    ))
                }
                _ => None,
            }
        });
        self.round.absent.values().cloned().chain(unhelpful)
    }
}
