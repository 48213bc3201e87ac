//! How an ensemble begins, around the real founding and startup rules.
//!
//! An undecided server keeps nothing in memory that the rules depend on. So a crash between two steps, a partition and the
//! permanent loss of a server need no action: that server takes no step, and does not respond.

mod explain;
mod poll;
mod progress;
mod replication;
mod state;
mod steps;

use std::sync::{Mutex, MutexGuard};

use ahash::{AHashSet, RandomState};
use stateright::{Model, Property};

use self::poll::{Decisions, Move};
use self::replication::Entry;
use self::state::{Applicant, Directory, Ensemble, Outdated, Phase, State, Voter};
use self::steps::{JoinEffect, Verdict};
use crate::bootstrap::origin::{Origin, Source};
use crate::log::Set;
use crate::search::{Invariant, Revert};

/// What a server's directory holds at the start.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Seed {
    Empty,
    Source(Source),
    /// An ensemble that release 0.2.0 has bootstrapped, without any entry.
    Provisional(u8),
    /// Such an ensemble, with the uncommitted first entry of a leader.
    Elected(u8),
    /// An ensemble of this server alone, which must be server 1.
    SoleVoter,
    /// Such an ensemble that was migrated from this source.
    Migrated(Source),
}

/// How an operator adds servers to a sole voter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Growth {
    /// Its `server.N` lines list all servers.
    Lines,
    /// Its lines list only itself, and it records the members in a file.
    Reconfig,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum DiskFault {
    /// The directory is replaced by an empty one, without a source or a bootstrap marker.
    Loss,
    /// The directory is replaced by a copy from any earlier moment.
    Rollback,
}

/// When a disk fault can happen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Timing {
    Any,
    /// Once the directory belongs to an ensemble.
    Installed,
    /// The copy that a rollback restores belongs to that ensemble too.
    CopiedInstalled,
}

/// Restricts disk faults that no protocol can tell from a first start, or from a restart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Condition {
    None,
    /// The fault happens only once every peer has a record or a log that names the directory.
    Named,
    /// Until it has entered an ensemble, the server gets current responses from every peer with a record or a log. If it
    /// has lost entries, the leader that it acknowledged them to is another server, which it knows of and which still leads. A copy from when it
    /// was the sole voter needs only that the ensemble has grown since, and either the members file or those responses.
    Witnessed,
}

/// The bounds of one search.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    /// From server 1 on. All servers are intended voters.
    pub(crate) seeds: Vec<Seed>,
    /// With `db.autocreate=false`, the servers that have the bootstrap marker.
    pub(crate) markers: Option<Set>,
    /// Permits come only from `db.autocreate=true`. Otherwise they are markers, or etcd's state `new`.
    pub(crate) is_automatic: bool,
    pub(crate) growth: Option<Growth>,
    /// The servers that begin ballots, at any moment. In a fair run every server does.
    pub(crate) proposers: Set,
    pub(crate) ballots: u8,
    /// A poll can return whatever an undecided peer has published since the polling server's last step.
    pub(crate) has_outdated_responses: bool,
    /// Bounds only the crashes that change what a server publishes.
    pub(crate) crashes: u8,
    pub(crate) disk_fault: DiskFault,
    pub(crate) disk_faults: u8,
    pub(crate) fragile: Set,
    pub(crate) condition: Condition,
    pub(crate) timing: Timing,
    /// Up to three servers that start alike and begin no ballots. States that differ only in their ids count as one.
    pub(crate) twins: Set,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Action {
    Step {
        server: usize,
        step: Move,
        heard: Set,
    },
    InterruptJoin {
        server: usize,
        via: usize,
        last: JoinEffect,
    },
    Restart {
        server: usize,
    },
    Start {
        server: usize,
        verdict: Verdict,
        heard: Set,
    },
    Commit {
        leader: usize,
        quorum: Set,
        entry: Entry,
    },
    RecordMembers,
    Copy {
        server: usize,
    },
    DiskFault {
        server: usize,
    },
}

pub(crate) struct Founding {
    bounds: Bounds,
    reverts: &'static [Revert],
    invariants: Vec<Invariant>,
    decisions: Mutex<Decisions>,
    /// Fingerprints of the states from which a fair run is known to finish.
    finishing: Mutex<AHashSet<u64>>,
    hasher: RandomState,
}

impl Bounds {
    fn servers(&self) -> usize {
        self.seeds.len()
    }

    fn has_valid_twins(&self) -> bool {
        let traits = |id: usize| {
            (
                self.seeds[id - 1],
                self.markers.map(|it| it.has(id)),
                self.fragile.has(id),
            )
        };
        let Some(first) = self.twins.iter().next() else {
            return true;
        };
        self.twins.len() <= 3
            && self.twins.and(self.proposers).is_empty()
            && !self.has_outdated_responses
            && self.twins.iter().all(|id| traits(id) == traits(first))
    }
}

impl Founding {
    pub(crate) fn new(
        bounds: Bounds,
        reverts: &'static [Revert],
        invariants: Vec<Invariant>,
    ) -> Self {
        assert!(
            bounds.has_valid_twins(),
            "the twins are not interchangeable"
        );
        Self {
            bounds,
            reverts,
            invariants,
            decisions: Mutex::default(),
            finishing: Mutex::default(),
            hasher: RandomState::with_seeds(1, 2, 3, 4),
        }
    }

    fn all(&self) -> Set {
        (1..=self.bounds.servers()).collect()
    }

    fn reverts(&self, revert: Revert) -> bool {
        self.reverts.contains(&revert)
    }

    fn decisions(&self) -> MutexGuard<'_, Decisions> {
        self.decisions.lock().expect("the search has one thread")
    }

    fn finishing(&self) -> MutexGuard<'_, AHashSet<u64>> {
        self.finishing.lock().expect("the search has one thread")
    }

    /// The source that `server` starts with.
    fn source(&self, server: usize) -> Option<Source> {
        match self.bounds.seeds.get(server.checked_sub(1)?)? {
            Seed::Source(source) | Seed::Migrated(source) => Some(*source),
            _ => None,
        }
    }

    fn origin(&self, holder: u8) -> Origin {
        self.source(holder.into())
            .map(|it| it.origin)
            .unwrap_or_default()
    }

    fn first_phase(&self, server: usize) -> Phase {
        let has_permit = self.bounds.markers.is_none_or(|it| it.has(server));
        let empty = Applicant {
            has_permit,
            ..Applicant::default()
        };
        match self.bounds.seeds[server - 1] {
            Seed::Empty => Phase::Undecided(empty),
            // Data to migrate are a permit, as in `repair/bootstrap/first_start.rs`.
            Seed::Source(source) => Phase::Undecided(Applicant {
                has_source: true,
                has_permit: has_permit || !source.origin.kind.is_by_command(),
                ..empty
            }),
            Seed::Provisional(ensemble) => Phase::Undecided(Applicant {
                has_permit: true,
                provisional: Some(ensemble),
                ..empty
            }),
            Seed::Elected(ensemble) => {
                Phase::Running(Voter::of(self.earlier_log(ensemble, self.all())))
            }
            Seed::SoleVoter => {
                Phase::Starting(Voter::of(self.earlier_log(1, Set::default().with(server))))
            }
            Seed::Migrated(_) => {
                let mut record = self.earlier_log(1, Set::default().with(server)).record;
                (record.origin, record.founders[server]) = (server as u8, 1);
                Phase::Starting(Voter::of(self.first_log(record)))
            }
        }
    }

    fn add_steps(&self, state: &State, server: usize, actions: &mut Vec<Action>) {
        let may_begin = self.bounds.proposers.has(server) && state.ballots < self.bounds.ballots;
        let has_source = state.directories[server]
            .applicant()
            .is_some_and(|it| it.has_source);
        for (step, heard) in self.possible_moves(state, server) {
            match step {
                Move::Promise((_, owner)) if usize::from(owner) == server && !may_begin => continue,
                Move::Join { via } if state.crashes < self.bounds.crashes => {
                    let retired = has_source.then_some(JoinEffect::SourceRetired);
                    let effects = retired.into_iter().chain([JoinEffect::Marked]);
                    actions.extend(effects.map(|last| Action::InterruptJoin { server, via, last }));
                }
                _ => {}
            }
            actions.push(Action::Step {
                server,
                step,
                heard,
            });
        }
    }

    fn add_starts(&self, state: &State, server: usize, actions: &mut Vec<Action>) {
        let is_alone = state.directories[server]
            .log()
            .is_some_and(|it| it.voters.len() == 1);
        let witnesses = match is_alone && state.recorded > 0 {
            true => Set::default(),
            false => self.witnesses(state, server),
        };
        let mut found = Vec::new();
        let peers = self.all().without(server);
        for heard in peers.subsets().map(|silent| peers.minus(silent)) {
            let verdict = self.verdict(state, server, heard);
            let verdict =
                verdict.filter(|it| witnesses.minus(heard).is_empty() && !found.contains(it));
            found.extend(verdict);
            actions.extend(verdict.map(|verdict| Action::Start {
                server,
                verdict,
                heard,
            }));
        }
    }

    /// Applies `action`, and returns the server whose process has acted, if one has.
    fn apply(&self, state: &mut State, action: Action) -> Option<Option<usize>> {
        let server = match action {
            Action::Step { server, step, .. } => {
                let begins =
                    matches!(step, Move::Promise((_, owner)) if usize::from(owner) == server);
                state.ballots += u8::from(begins);
                self.execute(state, server, step, self.all())
                    .then_some(server)?
            }
            Action::InterruptJoin { server, via, last } => {
                state.crashes += 1;
                self.interrupt_join(state, server, via, last)
                    .then_some(server)?
            }
            Action::Restart { server } => {
                state.crashes += 1;
                state.directories[server] = self.restarted(state, server)?;
                server
            }
            Action::Start {
                server, verdict, ..
            } => {
                self.start(state, server, verdict);
                server
            }
            Action::DiskFault { server } => {
                state.directories[server] = self.after_disk_fault(state, server)?;
                state.disk_faults += 1;
                state.images[server] = None;
                for ensemble in state.ensembles.iter_mut().flatten() {
                    if usize::from(ensemble.leader) == server {
                        (ensemble.leader, ensemble.acknowledged) = Default::default();
                    }
                }
                server
            }
            Action::Commit {
                leader,
                quorum,
                entry,
            } => {
                self.commit(state, leader, quorum, entry);
                return Some(None);
            }
            Action::RecordMembers => {
                let membership = state.directories[1].running()?.log.membership;
                state.recorded = Some(membership).filter(|it| *it > state.recorded)?;
                return Some(None);
            }
            Action::Copy { server } => {
                state.images[server] = Some(state.directories[server]);
                return Some(None);
            }
        };
        Some(Some(server))
    }

    fn leaders_have_committed_entries(&self, state: &State) -> bool {
        self.all().iter().all(|server| {
            let log = state.directories[server].log();
            log.is_none_or(|it| it.len == state.ensemble(&it.record).committed.len)
                || self.electorate(state, server, self.all()).is_none()
        })
    }

    /// A voter counts its own vote without checking its name, so it must never take a seat that its log gives to another.
    fn voters_are_named(&self, state: &State) -> bool {
        self.all().iter().all(|server| {
            let directory = &state.directories[server];
            directory
                .running()
                .is_none_or(|it| [0, directory.incarnation].contains(&it.log.names[server]))
        })
    }

    /// Each restored backup or recovered directory is one command, and the markers or the data to migrate are one.
    fn ensembles_are_commanded(&self, state: &State) -> bool {
        let origins = self.all().iter().map(|id| self.origin(id as u8));
        let mut commands: Vec<u64> = origins
            .filter(|it| it.kind.is_by_command())
            .map(|it| it.id)
            .collect();
        commands.sort_unstable();
        commands.dedup();
        state.ensembles().filter(|it| it.has_acknowledged).count() <= commands.len().max(1)
    }

    /// Returns true if at most one ensemble satisfies `counts`.
    fn is_unique(state: &State, counts: impl Fn(&Ensemble) -> bool) -> bool {
        state.ensembles().filter(|it| counts(it)).count() <= 1
    }

    /// Returns true if each ensemble began with everything that a majority of its source's directories held.
    fn origins_are_complete(&self, state: &State) -> bool {
        state.ensembles().all(|ensemble| {
            let origin = self.origin(ensemble.committed.record.origin);
            let sources = self
                .all()
                .iter()
                .filter_map(|id| Some(self.source(id)?.origin));
            let sources = sources.filter(|it| (it.kind, it.id) == (origin.kind, origin.id));
            let (ahead, all) = sources.fold((0, 0), |(ahead, all), it| {
                (ahead + usize::from(it.last > origin.last), all + 1)
            });
            ahead <= all / 2
        })
    }

    fn is_complete(&self, state: &State) -> bool {
        state.disk_faults == self.bounds.disk_faults
            && state.ensembles().any(|it| it.has_acknowledged)
            && state.directories.iter().all(|it| !it.has_forgotten)
    }
}

impl Model for Founding {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::EMPTY;
        for server in self.all().iter() {
            let directory = Directory {
                phase: self.first_phase(server),
                incarnation: 1,
                is_original: true,
                has_forgotten: false,
            };
            state.directories[server] = directory;
            if let Some(log) = directory.log() {
                state.ensemble_mut(log);
            }
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let bounds = &self.bounds;
        for server in self.all().iter() {
            let directory = &state.directories[server];
            match directory.phase {
                Phase::Undecided(_) => self.add_steps(state, server, actions),
                Phase::Starting(_) => self.add_starts(state, server, actions),
                Phase::Running(_) => {
                    let commits = self.possible_commits(state, server).into_iter();
                    let leader = server;
                    actions.extend(commits.map(|(quorum, entry)| Action::Commit {
                        leader,
                        quorum,
                        entry,
                    }));
                }
                Phase::Learner { .. } | Phase::Unlisted(_) => {}
            }
            if state.crashes < bounds.crashes {
                actions.push(Action::Restart { server });
            }
            if bounds.fragile.has(server)
                && state.disk_faults < bounds.disk_faults
                && !directory.has_forgotten
            {
                actions.push(Action::DiskFault { server });
                let copies = state.images.iter().flatten().count() + usize::from(state.disk_faults);
                let is_due =
                    bounds.disk_fault == DiskFault::Rollback && copies < bounds.disk_faults.into();
                let is_early =
                    bounds.timing == Timing::CopiedInstalled && directory.log().is_none();
                if is_due && !is_early && state.images[server].is_none() {
                    actions.push(Action::Copy { server });
                }
            }
        }
        if bounds.growth == Some(Growth::Reconfig) {
            actions.push(Action::RecordMembers);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = *before;
        let actor = self.apply(&mut state, action)?;
        if let Some(server) = actor.filter(|_| self.bounds.has_outdated_responses) {
            let superseded = self.published(before, server).map(|response| Outdated {
                server: server as u8,
                response,
                observers: state.select(self.all(), |it| it.applicant().is_some()),
            });
            state.renew_polls(server, superseded);
        }
        Some(state.canonical(self.bounds.twins))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let property = |invariant: &Invariant| {
            let holds: fn(&Self, &State) -> bool = match invariant {
                Invariant::LeaderCompleteness => Self::leaders_have_committed_entries,
                Invariant::Durability => |_, state| !state.has_discarded,
                Invariant::NamedQuorums => Self::voters_are_named,
                Invariant::OneBootstrap if self.bounds.markers.is_some() => {
                    Self::ensembles_are_commanded
                }
                Invariant::OneHistory => |model, state| {
                    Self::is_unique(state, |it| it.has_acknowledged)
                        && model.origins_are_complete(state)
                },
                Invariant::FoundingFinishes => |model, state| model.stuck_majority(state).is_none(),
                Invariant::OneRecord => {
                    |_, state| Self::is_unique(state, |it| it.committed.record.is_founded())
                }
                _ => return None,
            };
            Some(Property::always(invariant.name(), holds))
        };
        let goal = Property::sometimes(
            "a write is acknowledged and every disk fault is handled",
            Self::is_complete,
        );
        self.invariants
            .iter()
            .filter_map(property)
            .chain([goal])
            .collect()
    }
}
