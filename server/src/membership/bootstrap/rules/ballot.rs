//! Founding: how every ensemble begins, whether empty, from ZooKeeper's or etcd's data, from a backup or by recovery.
//!
//! An ensemble begins with one [`Record`], which names the origin of its data and all intended voters. The voters choose it by
//! single-decree Paxos. A server accepts a record only together with its first snapshot, and starts Raft only once a majority
//! has accepted it. So at most one record is chosen, and any majority can finish the founding.
//!
//! Servers send no commands. Each publishes its durable [`Ledger`] and polls its peers, and [`next_step`] decides from what it
//! has seen. A ledger only moves forward, so an outdated observation can delay a decision but never makes it wrong.
//!
//! Paxos assumes that acceptors remember, and an empty directory may be the replacement of one that has accepted or voted. So a
//! directory counts for a record only if the record names it, or if it has [evidence](Undecided::is_first_start) that it is the
//! first directory at a seat that nothing names.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::entry::enter_existing;
use super::origin::{Conflict, Kind, Origin, Source};
use crate::membership::rules::is_majority;

/// Turns to wait for absent voters before a majority founds an empty ensemble on request: one of them may have data.
const TURNS_FOR_ABSENT_DATA: u32 = 5;
/// Turns that the owner of a ballot gets before it is outbid.
const TURNS_FOR_OWNER: u32 = 2;
/// Turns that each server with a newer source gets before it is passed over. It may be unable to reach a majority.
const TURNS_FOR_NEWER_SOURCE: u32 = 10;
/// See [`turns_for_busy_peer`].
const TURNS_FOR_SNAPSHOT: u32 = 20;

/// A Paxos ballot. Round 0 stands for none.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Ballot {
    pub(crate) round: u64,
    pub(crate) server: u64,
}

/// The founding record of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) ensemble: u64,
    pub(crate) origin: Origin,
    /// The voters of the first membership.
    pub(crate) voters: BTreeSet<u64>,
    /// The incarnations of the voters whose promises the record relies on. The first snapshot names them too.
    pub(crate) founders: BTreeMap<u64, u64>,
}

/// What a directory has promised and accepted. It is durable before it is published.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The incarnation that the directory has as a founder.
    pub(crate) incarnation: u64,
    pub(crate) promised: Ballot,
    pub(crate) accepted: Option<(Ballot, Record)>,
}

/// A directory that belongs to no ensemble yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Undecided {
    pub(crate) ledger: Ledger,
    pub(crate) source: Option<Source>,
    /// It may bootstrap an empty ensemble: `db.autocreate` is true, or it has the bootstrap marker.
    pub(crate) has_permit: bool,
    /// An operator has declared the ensemble new, by the bootstrap marker or by etcd's state `new`. Only a majority of such
    /// servers bootstraps an empty ensemble without the other voters.
    #[serde(default)]
    pub(crate) is_declared_new: bool,
    /// It has belonged to an ensemble, whose data it has lost or set aside.
    pub(crate) is_former_member: bool,
    /// An ensemble that release 0.2.0 or earlier has bootstrapped here, and that had no leader yet.
    pub(crate) provisional: Option<u64>,
    /// The ensemble that it has begun to join while that had a single voter, and has received nothing from.
    #[serde(default)]
    pub(crate) joining: Option<u64>,
}

/// What a server with an ensemble's data reports to an undecided one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub(crate) ensemble: u64,
    /// `None` if the ensemble did not record it.
    pub(crate) origin: Option<Origin>,
    /// Its data show that they descend from the requester's ZooKeeper or etcd cluster.
    pub(crate) has_inherited: bool,
    /// Its ensemble has none of the requester's addresses, but has called it.
    pub(crate) is_elsewhere: bool,
    /// It is up to date with a quorum.
    pub(crate) is_settled: bool,
    /// It is settled, and its ensemble lists the requester.
    pub(crate) lists_requester: bool,
    /// `None` while it starts, and from earlier releases.
    pub(crate) seat: Option<Seat>,
}

/// The requester's seat, according to a member's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Seat {
    pub(crate) is_voter: bool,
    /// The directory that the log names, or that was seen first.
    pub(crate) holder: Option<u64>,
    /// A directory at this seat has acknowledged entries.
    pub(crate) was_used: bool,
    /// The ensemble has had a single voter. Unless this seat has a holder, it was added after that.
    #[serde(default)]
    pub(crate) is_added: bool,
}

/// A peer that has responded. Servers that take no part, because of their release or their `server.N` lines, are left out.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Peer {
    Undecided(Undecided),
    Member(Member),
}

/// Everything that a step depends on.
#[derive(Clone, Debug)]
pub(crate) struct Observation<'a> {
    pub(crate) server: u64,
    /// The intended voters, from this server's configuration.
    pub(crate) voters: &'a BTreeSet<u64>,
    pub(crate) own: &'a Undecided,
    pub(crate) peers: &'a BTreeMap<u64, Peer>,
    /// A peer whose source contradicts the history in this server's source.
    pub(crate) diverged: Option<u64>,
    /// Something outside this protocol forbids a new record, such as a ZooKeeper server that is still running.
    pub(crate) is_held: bool,
}

/// What an undecided server does next.
///
/// A step with `turns` is executed once it has been the decision for that many turns. The delays only avoid duels and give
/// slow servers a chance; safety does not depend on them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Store a promise, which begins a ballot if it is this server's.
    Promise {
        ballot: Ballot,
        turns: u32,
    },
    /// Write the first snapshot from this server's source, and accept a new record in the promised ballot.
    Create {
        origin: Origin,
        founders: BTreeMap<u64, u64>,
        turns: u32,
    },
    /// Copy the record's snapshot from a server, which may be this one, and then accept the record.
    Accept {
        from: u64,
        ballot: Ballot,
        record: Record,
    },
    /// The accepted record is chosen: make its snapshot this server's data, and start Raft.
    Install,
    /// Take a voter's seat that no other directory has held, with a copy of this member's newest snapshot.
    Adopt {
        from: u64,
    },
    /// Start Raft with the provisional ensemble, or the one that it is joining, which a peer is running.
    Resume,
    /// Enter the ensemble of this settled member as a learner.
    Join {
        via: u64,
    },
    Wait(Obstacle),
}

/// Why no step is possible yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Peers have data of more than one ensemble.
    SeveralEnsembles,
    /// The ensemble of this member has no quorum, and this server has no claim to a vote in it.
    NoQuorum { member: u64 },
    /// This server's source would be lost in favour of what `peer` has.
    Conflict { peer: u64, conflict: Conflict },
    /// This server is not one of the voters.
    Observer,
    /// Only this observer has a source, which an empty ensemble would lack.
    ObserverHasSource { peer: u64 },
    /// See [`Observation::is_held`].
    Held,
    /// An ensemble was founded here before, and founding it again would lose its writes.
    FormerMember { server: u64 },
    /// Too few voters are present that count.
    Voters { present: usize, needed: usize },
    /// No operator has declared the ensemble new, and an absent voter may have its data.
    AbsentVoters,
    /// Too few of the source's own members are present to have everything that it acknowledged.
    Sources { present: usize, of: usize },
    /// A minority holds the source, so an absent voter may hold newer data, or a record of its own.
    AllVoters { holders: usize },
    /// This directory does not count for the record that `peer` has accepted.
    NotFounder { peer: u64 },
    /// The founding is in progress, and this peer has the next step.
    Turn { peer: u64 },
}

impl Ledger {
    pub(crate) fn record(&self) -> Option<&Record> {
        self.accepted.as_ref().map(|(_, record)| record)
    }

    fn accepted_ballot(&self) -> Option<Ballot> {
        self.accepted.as_ref().map(|(ballot, _)| *ballot)
    }
}

impl Undecided {
    /// Returns true if no earlier directory of this server can have taken part in an ensemble with this origin.
    ///
    /// The source is that evidence, because a lost disk loses it too. Where the other voters have no source, the permit is.
    fn is_first_start(&self, origin: Kind) -> bool {
        let is_permitted = self.has_permit && matches!(origin, Kind::Empty | Kind::Directory);
        !self.is_former_member && (self.source.is_some() || is_permitted)
    }

    /// Returns true if this directory may take a seat that `holder` has.
    pub(super) fn may_take(&self, holder: Option<u64>, origin: Kind) -> bool {
        match holder {
            Some(holder) => holder == self.ledger.incarnation,
            None => self.is_first_start(origin),
        }
    }

    pub(super) fn has_accepted(&self, ensemble: u64) -> bool {
        self.ledger
            .record()
            .is_some_and(|it| it.ensemble == ensemble)
    }

    fn conflict_with(&self, origin: &Origin) -> Option<Conflict> {
        self.source?.conflict_with(origin)
    }

    fn counts_for(&self, server: u64, record: &Record) -> bool {
        let holder = record.founders.get(&server).copied();
        let has_accepted = self.ledger.record() == Some(record);
        record.voters.contains(&server)
            && self.conflict_with(&record.origin).is_none()
            && (has_accepted || self.may_take(holder, record.origin.kind))
    }
}

/// Returns true if the ensemble may acknowledge writes: the intended voters that have no vote yet could not found another one.
///
/// A record names all intended voters, so this is false only while a running ensemble grows to more than twice its size, as
/// when one server becomes three.
pub(crate) fn may_acknowledge(intended: &BTreeSet<u64>, votes: impl Fn(u64) -> bool) -> bool {
    let outside = intended.iter().filter(|server| !votes(**server));
    !is_majority(outside.count(), intended.len())
}

/// The turns that a peer gets to write or copy a snapshot before its ballot may be outbid.
///
/// Its disk may have stalled. The delay grows with the round, so a slow server finishes eventually.
pub(crate) fn turns_for_busy_peer(promised: Ballot) -> u32 {
    let round = u32::try_from(promised.round).unwrap_or(u32::MAX);
    round.max(1).saturating_mul(TURNS_FOR_SNAPSHOT)
}

/// Decides the next step of an undecided server.
pub(crate) fn next_step(now: &Observation<'_>) -> Step {
    if now.shares_provisional() {
        return Step::Resume;
    }
    if let Some(step) = enter_existing(now) {
        return step;
    }
    let present = now.present();
    if now.is_chosen(&present) {
        return Step::Install;
    }
    if !now.voters.contains(&now.server) && now.own.ledger.accepted.is_none() {
        return Step::Wait(Obstacle::Observer);
    }
    let step = now.follow(&present);
    step.unwrap_or_else(|| now.lead(&present).unwrap_or_else(Step::Wait))
}

/// Undecided servers by their ids.
type Servers<'a> = BTreeMap<u64, &'a Undecided>;

/// What a server may propose once some servers have promised.
enum Proposal<'a> {
    /// A record that may have been chosen, and a server that has it.
    Existing(u64, &'a Record),
    New(Origin),
}

fn newest_accepted<'a>(servers: &Servers<'a>) -> Option<(Ballot, u64, &'a Record)> {
    let accepted = servers.iter().filter_map(|(server, it)| {
        let (ballot, record) = it.ledger.accepted.as_ref()?;
        Some((*ballot, *server, record))
    });
    accepted.max()
}

fn is_newer(server: &Undecided, origin: &Origin) -> bool {
    server.source.is_some_and(|it| it.origin.last > origin.last)
}

fn turns_for_newer(origin: &Origin, present: &Servers<'_>) -> u32 {
    let newer = present.values().filter(|it| is_newer(it, origin));
    TURNS_FOR_NEWER_SOURCE.saturating_mul(u32::try_from(newer.count()).unwrap_or(u32::MAX))
}

fn require_majority(present: usize, of: usize) -> Result<(), Obstacle> {
    let needed = of / 2 + 1;
    match is_majority(present, of) {
        true => Ok(()),
        false => Err(Obstacle::Voters { present, needed }),
    }
}

impl<'a> Observation<'a> {
    /// This server, and the undecided peers that are voters.
    fn present(&self) -> Servers<'a> {
        let record = self.own.ledger.record();
        let votes = |server| {
            self.voters.contains(server) || record.is_some_and(|it| it.voters.contains(server))
        };
        let peers = self.peers.iter().filter_map(|(server, peer)| match peer {
            Peer::Undecided(it) if votes(server) => Some((*server, it)),
            _ => None,
        });
        peers.chain([(self.server, self.own)]).collect()
    }

    /// An undecided peer with the same provisional ensemble is not enough: it may still accept a new record.
    fn shares_provisional(&self) -> bool {
        let is_ours = |peer: &Peer| match peer {
            Peer::Member(it) => Some(it.ensemble) == self.own.provisional,
            Peer::Undecided(_) => false,
        };
        self.own.ledger.accepted.is_none() && self.peers.values().any(is_ours)
    }

    fn is_chosen(&self, present: &Servers<'_>) -> bool {
        let own = &self.own.ledger.accepted;
        own.as_ref().is_some_and(|(_, record)| {
            let acceptors = present.values().filter(|it| it.ledger.accepted == *own);
            is_majority(acceptors.count(), record.voters.len())
        })
    }

    /// The acceptor's role: accepts the newest record, or promises the highest ballot.
    fn follow(&self, present: &Servers<'a>) -> Option<Step> {
        let ledger = &self.own.ledger;
        let newest = newest_accepted(present);
        if let Some((ballot, from, record)) = newest {
            if !self.own.counts_for(self.server, record) {
                return Some(Step::Wait(match self.own.conflict_with(&record.origin) {
                    Some(conflict) => Obstacle::Conflict {
                        peer: from,
                        conflict,
                    },
                    None => Obstacle::NotFounder { peer: from },
                }));
            }
            if ballot >= ledger.promised && Some(ballot) > ledger.accepted_ballot() {
                let record = record.clone();
                return Some(Step::Accept {
                    from,
                    ballot,
                    record,
                });
            }
        } else if self.is_held {
            return Some(Step::Wait(Obstacle::Held));
        }
        let ballot = present.values().map(|it| it.ledger.promised).max()?;
        // A ballot of this server that it does not remember was an earlier directory's, and must not be used twice.
        (ballot > ledger.promised && ballot.server != self.server)
            .then_some(Step::Promise { ballot, turns: 0 })
    }

    /// The proposer's role: begins a ballot, and proposes in it once enough servers have promised.
    fn lead(&self, present: &Servers<'a>) -> Result<Step, Obstacle> {
        let ledger = &self.own.ledger;
        let hoped = self.proposal(present, present)?;
        let highest = present.values().map(|it| it.ledger.promised).max();
        let highest = highest.unwrap_or_default();
        if highest.round == 0 || highest.server != self.server || highest != ledger.promised {
            let ballot = Ballot {
                round: highest.round.saturating_add(1),
                server: self.server,
            };
            let turns = self.turns_before_ballot(&hoped, highest, present);
            return Ok(Step::Promise { ballot, turns });
        }
        let mut promised = present.clone();
        promised.retain(|_, it| it.ledger.promised == highest);
        let late = present.keys().find(|it| !promised.contains_key(it));
        let in_progress = Obstacle::Turn {
            peer: late.copied().unwrap_or(self.server),
        };
        if ledger.accepted_ballot() == Some(highest) {
            return Err(in_progress);
        }
        let proposal = self.proposal(&promised, present);
        Ok(match proposal.map_err(|_| in_progress)? {
            Proposal::Existing(from, record) => Step::Accept {
                from,
                ballot: highest,
                record: record.clone(),
            },
            Proposal::New(origin) => Step::Create {
                origin,
                founders: self.founders(promised, origin.kind),
                turns: u32::from(late.is_some()).saturating_add(turns_for_newer(&origin, present)),
            },
        })
    }

    /// The directories that a new record names.
    ///
    /// One without evidence of a first start may have replaced a directory that had accepted a higher ballot, so it is named
    /// only if there is no majority without it. Then all voters have promised, or no other server holds the source.
    fn founders(&self, mut promised: Servers<'a>, origin: Kind) -> BTreeMap<u64, u64> {
        let proven = promised.values().filter(|it| it.is_first_start(origin));
        if is_majority(proven.count(), self.voters.len()) {
            promised.retain(|_, it| it.is_first_start(origin));
        }
        let name = |(server, it): (u64, &Undecided)| (server, it.ledger.incarnation);
        promised.into_iter().map(name).collect()
    }

    /// What this server may propose with the promises of `promised`, which are among `present`.
    fn proposal(
        &self,
        promised: &Servers<'a>,
        present: &Servers<'a>,
    ) -> Result<Proposal<'a>, Obstacle> {
        if let Some((_, from, record)) = newest_accepted(promised) {
            if !self.own.counts_for(self.server, record) {
                return Err(Obstacle::NotFounder { peer: from });
            }
            let counted = promised
                .iter()
                .filter(|(id, it)| it.counts_for(**id, record));
            require_majority(counted.count(), record.voters.len())?;
            return Ok(Proposal::Existing(from, record));
        }
        if self.is_held {
            return Err(Obstacle::Held);
        }
        let origin = self.best_origin(present)?;
        // Only an operator's command replaces an ensemble that has existed.
        let former = present.iter().find(|(_, it)| it.is_former_member);
        if let Some((&server, _)) = former.filter(|_| !origin.kind.is_by_command()) {
            return Err(Obstacle::FormerMember { server });
        }
        let voters = self.voters.len();
        if origin.kind == Kind::Empty {
            let has_source = |it: &Peer| matches!(it, Peer::Undecided(it) if it.source.is_some());
            if let Some((&peer, _)) = self.peers.iter().find(|(_, it)| has_source(it)) {
                return Err(Obstacle::ObserverHasSource { peer });
            }
            if !self.own.has_permit {
                return Err(Obstacle::Held);
            }
            let permitted = || promised.values().filter(|it| it.has_permit);
            let declared = permitted().filter(|it| it.is_declared_new).count();
            if self.voters.iter().all(|it| promised.contains_key(it)) {
                require_majority(permitted().count(), voters)?;
            } else if self.own.is_declared_new {
                require_majority(declared, voters)?;
            } else if !is_majority(declared, voters) {
                return Err(Obstacle::AbsentVoters);
            }
            return Ok(Proposal::New(origin));
        }
        let newest = present.iter().filter(|(_, it)| is_newer(it, &origin));
        let newest = newest.max_by_key(|(_, it)| it.source.map(|it| it.origin.last));
        match (self.check_quorum(&origin, promised), newest) {
            (Ok(()), _) => Ok(Proposal::New(origin)),
            (Err(_), Some((&peer, _))) => Err(Obstacle::Turn { peer }),
            (Err(obstacle), None) => Err(obstacle),
        }
    }

    /// Checks that `origin` is the newest source of a quorum, and so has everything that the source has acknowledged.
    fn check_quorum(&self, origin: &Origin, promised: &Servers<'a>) -> Result<(), Obstacle> {
        // The logs may differ in a membership change, so a majority of each membership is needed.
        let memberships = promised.values().filter_map(|it| Some(it.source?.voters));
        let (of_source, voters) = (memberships.max().unwrap_or(1), self.voters.len());
        let mut promised = promised.clone();
        promised.retain(|_, it| !is_newer(it, origin));
        let holders = promised.values().filter(|it| it.source.is_some()).count();
        if !is_majority(holders, of_source) {
            return Err(Obstacle::Sources {
                present: holders,
                of: of_source,
            });
        }
        require_majority(promised.len(), voters)?;
        // Any two records for one source must share a promise from a directory that still has that source.
        let is_only_copy = origin.kind == Kind::Directory;
        if !is_majority(holders, voters) && promised.len() < voters && !is_only_copy {
            return Err(Obstacle::AllVoters { holders });
        }
        Ok(())
    }

    /// The origin of a new record, if this server's source has everything that its peers' sources have committed.
    fn best_origin(&self, present: &Servers<'a>) -> Result<Origin, Obstacle> {
        let sources = || {
            let present = present.iter();
            present.filter_map(|(server, it)| Some((*server, it.source?)))
        };
        let newest = sources().max_by_key(|(id, it)| (it.origin.last, *id == self.server));
        let Some((holder, newest)) = newest else {
            return Ok(Origin::default());
        };
        let conflict = sources().find_map(|(server, source)| {
            let peer = if server == self.server {
                holder
            } else {
                server
            };
            Some((peer, source.conflict_with(&newest.origin)?))
        });
        let conflict = conflict.or(self.diverged.map(|peer| (peer, Conflict::Diverged)));
        match conflict {
            Some((peer, Conflict::Newer)) => Err(Obstacle::Conflict {
                peer,
                conflict: Conflict::Diverged,
            }),
            Some((peer, conflict)) => Err(Obstacle::Conflict { peer, conflict }),
            None => {
                let own = self.own.source.map(|it| it.origin);
                own.filter(|own| sources().all(|(_, it)| it.conflict_with(own).is_none()))
                    .ok_or(Obstacle::Turn { peer: holder })
            }
        }
    }

    /// Servers that can make the proposal take turns in the order of their ids.
    fn turns_before_ballot(
        &self,
        proposal: &Proposal<'_>,
        highest: Ballot,
        present: &Servers<'a>,
    ) -> u32 {
        let can_propose = |server: u64, it: &Undecided| match proposal {
            Proposal::Existing(_, record) => it.counts_for(server, record),
            Proposal::New(origin) => match it.source {
                Some(source) => source.origin.last == origin.last,
                None => origin.kind == Kind::Empty && it.has_permit,
            },
        };
        let earlier = present.range(..self.server);
        let earlier = earlier.filter(|(server, it)| can_propose(**server, it));
        let base = match proposal {
            _ if highest.round > 0 => TURNS_FOR_OWNER,
            _ if present.len() >= self.voters.len() => 0,
            Proposal::New(origin) if origin.kind == Kind::Empty => TURNS_FOR_ABSENT_DATA,
            _ => 1,
        };
        let for_newer = match proposal {
            Proposal::New(origin) => turns_for_newer(origin, present),
            Proposal::Existing(..) => 0,
        };
        let for_earlier = u32::try_from(earlier.count()).unwrap_or(u32::MAX);
        base.saturating_add(for_newer).saturating_add(for_earlier)
    }
}

#[cfg(test)]
mod tests;
