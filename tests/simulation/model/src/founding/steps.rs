//! The durable effects of founding steps, of startup with data, and of faults.
//!
//! The originals are `server/start/`, `server/start/founder.rs` and `membership/bootstrap/contact/rollback.rs`.

use super::poll::Move;
use super::state::{Applicant, Directory, Log, Names, Phase, Record, State, Voter};
use super::{Condition, DiskFault, Founding, Growth, Timing};
use crate::bootstrap::startup::{Role, Rollback, Startup, after_rollback};
use crate::log::Set;
use crate::search::Revert;

/// The last durable effect of [`Move::Join`] before a crash.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum JoinEffect {
    /// The ledger marks the server as a former member.
    Marked,
    /// The source is marked as migrated, or set aside.
    SourceRetired,
}

/// How a server with data starts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    Run,
    CatchUp { lost_up_to: u8 },
    SetAside,
}

impl Founding {
    /// The names in the record and its first snapshot.
    pub(super) fn first_names(&self, record: &Record) -> Names {
        match self.reverts(Revert::NoFounderNames) {
            true => Names::default(),
            false => record.founders,
        }
    }

    pub(super) fn first_log(&self, record: Record) -> Log {
        Log {
            record,
            len: 0,
            names: self.first_names(&record),
            voters: record.voters,
            membership: 0,
        }
    }

    /// The first log of an ensemble that this founding procedure has not created.
    pub(super) fn earlier_log(&self, ensemble: u8, voters: Set) -> Log {
        self.first_log(Record {
            ensemble,
            origin: 0,
            voters,
            founders: Names::default(),
        })
    }

    /// Returns false if the step cannot be executed among the `connected` servers.
    pub(super) fn execute(
        &self,
        state: &mut State,
        server: usize,
        step: Move,
        connected: Set,
    ) -> bool {
        let Some(mut own) = state.directories[server].applicant().copied() else {
            return false;
        };
        match step {
            Move::Promise(ballot) => own.promised = ballot,
            Move::Create { origin, founders } => {
                let record = Record {
                    ensemble: self.draw_ensemble_id(state, server, &own),
                    origin,
                    voters: match self.reverts(Revert::FounderIsQuorum) {
                        true => Set::default().with(server),
                        false => self.all(),
                    },
                    founders,
                };
                own.accepted = Some((own.promised, record));
            }
            Move::Accept(ballot, record) => {
                (own.promised, own.accepted) = (ballot, Some((ballot, record)))
            }
            Move::Install => {
                let (_, record) = own.accepted.expect("only an accepted record is installed");
                return self.install(state, server, self.first_log(record));
            }
            Move::Adopt { from } => {
                let log = *state.directories[from]
                    .log()
                    .expect("the step names a member");
                // The snapshot has at least the committed membership.
                let snapshot = if log.membership > 0 {
                    log
                } else {
                    self.first_log(log.record)
                };
                return self.install(state, server, snapshot);
            }
            Move::Resume => {
                let ensemble = own
                    .provisional
                    .expect("only a provisional ensemble resumes");
                let log = self.earlier_log(ensemble, self.all());
                state.ensemble_mut(&log);
                state.directories[server].phase = Phase::Running(Voter {
                    is_provisional: true,
                    ..Voter::of(log)
                });
                return true;
            }
            Move::Join { via } => return self.join(state, server, via, connected),
            Move::Wait { .. } => return false,
        }
        state.directories[server].phase = Phase::Undecided(own);
        true
    }

    /// A command draws the id once for its directory. Otherwise each new record has its own.
    fn draw_ensemble_id(&self, state: &State, server: usize, own: &Applicant) -> u8 {
        let source = self.source(server).filter(|_| own.has_source);
        let series = match source.is_some_and(|it| it.origin.kind.is_by_command()) {
            true => 24,
            false => own.promised.0 + 10 * u8::from(state.directories[server].has_forgotten),
        };
        10 * series + server as u8
    }

    fn install(&self, state: &mut State, server: usize, log: Log) -> bool {
        self.give_up_source(state, server, &log.record);
        state.ensemble_mut(&log);
        let directory = &mut state.directories[server];
        // The checks at startup can only find something in a directory that has forgotten.
        directory.phase = match directory.has_forgotten {
            true => Phase::Starting(Voter::of(log)),
            false => Phase::Running(Voter::of(log)),
        };
        true
    }

    fn join(&self, state: &mut State, server: usize, via: usize, connected: Set) -> bool {
        let log = *state.directories[via]
            .log()
            .expect("the step names a member");
        // A leader has to grant the request to replace a voter's directory.
        if log.voters.has(server)
            && self
                .leader_among(state, connected, log.record.ensemble)
                .is_none()
        {
            return false;
        }
        self.give_up_source(state, server, &log.record);
        let directory = &mut state.directories[server];
        *directory = Directory {
            phase: Phase::Learner {
                ensemble: log.record.ensemble,
                has_permit: directory.applicant().is_some_and(|it| it.has_permit),
            },
            incarnation: directory.incarnation + 1,
            is_original: false,
            has_forgotten: false,
        };
        true
    }

    /// Executes [`Move::Join`] up to `last`, and restarts the server with its ledger.
    pub(super) fn interrupt_join(
        &self,
        state: &mut State,
        server: usize,
        via: usize,
        last: JoinEffect,
    ) -> bool {
        let before = state.directories[server];
        let Some(own) = before.applicant() else {
            return false;
        };
        if !self.join(state, server, via, self.all()) {
            return false;
        }
        state.directories[server] = Directory {
            phase: Phase::Undecided(Applicant {
                has_source: own.has_source && last == JoinEffect::Marked,
                is_former_member: !self.reverts(Revert::JoinerForgets),
                ..*own
            }),
            is_original: false,
            ..before
        };
        true
    }

    /// Judges from the scenario's own data, and not by the rules, whether the source has more than the ensemble.
    fn give_up_source(&self, state: &mut State, server: usize, record: &Record) {
        let has_source = state.directories[server]
            .applicant()
            .is_some_and(|it| it.has_source);
        if let Some(source) = self.source(server).filter(|_| has_source) {
            let (own, origin) = (source.origin, self.origin(record.origin));
            state.has_discarded |=
                (own.kind, own.id) != (origin.kind, origin.id) || source.committed.0 > origin.last;
        }
    }

    /// The directory after a restart, if that changes it.
    pub(super) fn restarted(&self, state: &State, server: usize) -> Option<Directory> {
        let mut directory = state.directories[server];
        directory.phase = match directory.phase {
            // These two have removed their ledger, and have no entry yet.
            Phase::Learner { has_permit, .. } => {
                directory.incarnation += 1;
                Phase::Undecided(Applicant {
                    has_permit,
                    is_former_member: !self.reverts(Revert::JoinerForgets),
                    ..Applicant::default()
                })
            }
            Phase::Running(voter) if voter.is_provisional => {
                directory.incarnation += 1;
                Phase::Undecided(Applicant {
                    has_permit: true,
                    provisional: Some(voter.log.record.ensemble),
                    ..Applicant::default()
                })
            }
            Phase::Undecided(own) if self.reverts(Revert::VolatilePromises) => {
                let promised = own.accepted.map(|(ballot, _)| ballot).unwrap_or_default();
                Phase::Undecided(Applicant { promised, ..own })
            }
            Phase::Undecided(own) if self.reverts(Revert::UnlistedWaitsForOperator) => {
                let mut running = state.directories.iter().filter_map(Directory::running);
                running.find(|it| it.log.voters.len() == 1)?;
                Phase::Unlisted(own)
            }
            _ => return None,
        };
        Some(directory).filter(|it| *it != state.directories[server])
    }

    /// Checks a starting server for a rollback, with the responses of `heard`. `None`: it keeps waiting.
    pub(super) fn verdict(&self, state: &State, server: usize, heard: Set) -> Option<Verdict> {
        let log = state.directories[server].log()?;
        let peers = state.select(heard, |it| {
            it.running().is_some_and(|it| it.log.record == log.record)
        });
        let is_reconfig = self.bounds.growth == Some(Growth::Reconfig);
        let is_listed_alone = self.is_listed_alone(server);
        let ensemble = state.ensemble(&log.record);
        let lost_up_to = ensemble.acknowledged[server];
        // The leader is asked if the lines or the log name it.
        let is_logged = log.voters.has(ensemble.leader.into())
            && !self.reverts(Revert::OnlyListedPeersCompared);
        if (!is_listed_alone || is_logged)
            && peers.has(ensemble.leader.into())
            && lost_up_to > log.len
        {
            let voters = ensemble.committed.voters;
            let available = state.select(peers.and(voters), |it| {
                it.running().is_some_and(Voter::may_be_settled)
            });
            let keeps_data = after_rollback(available.len(), voters.len()) == Rollback::CatchUp;
            return Some(
                match keeps_data && !self.reverts(Revert::RollbackAlwaysSetsAside) {
                    true => Verdict::CatchUp { lost_up_to },
                    false => Verdict::SetAside,
                },
            );
        }
        let logs = peers
            .iter()
            .filter_map(|peer| state.directories[peer].log());
        let is_checked = !self.reverts(Revert::SoleVoterTrustsItsLog);
        let startup = Startup {
            is_sole_voter: log.voters == Set::default().with(server),
            membership_index: log.membership.into(),
            is_listed_alone,
            is_reconfigured: is_reconfig && log.membership > 0,
            recorded_index: Some(state.recorded.into())
                .filter(|it| is_checked && server == 1 && *it > 0),
            reported_index: logs
                .map(|it| it.membership.into())
                .max()
                .filter(|_| is_checked),
        };
        match startup.role() {
            Role::Member | Role::Alone => Some(Verdict::Run),
            Role::RolledBack => Some(Verdict::SetAside),
            Role::Unconfirmed | Role::NotListed => None,
        }
    }

    pub(super) fn start(&self, state: &mut State, server: usize, verdict: Verdict) {
        let others = self.all().without(server);
        let mut directory = state.directories[server];
        let Phase::Starting(voter) = directory.phase else {
            return;
        };
        directory.has_forgotten = false;
        directory.phase = match verdict {
            Verdict::Run => Phase::Running(voter),
            Verdict::CatchUp { lost_up_to } => Phase::Running(Voter {
                lost_up_to,
                ..voter
            }),
            Verdict::SetAside => {
                let has_all = |it: &Log| it.record == voter.log.record && it.len >= voter.log.len;
                state.has_discarded |= state
                    .select(others, |it| it.log().is_some_and(has_all))
                    .is_empty();
                directory.incarnation = self.new_incarnation(state, server);
                directory.is_original = false;
                Phase::Undecided(Applicant {
                    is_former_member: true,
                    ..Applicant::default()
                })
            }
        };
        state.directories[server] = directory;
    }

    fn new_incarnation(&self, state: &State, server: usize) -> u8 {
        let names = state.ensembles().map(|it| it.committed.names[server]);
        names.fold(state.directories[server].incarnation, u8::max) + 1
    }

    /// The directory of `server` after the scenario's disk fault, if the scenario's condition allows that now.
    pub(super) fn after_disk_fault(&self, state: &State, server: usize) -> Option<Directory> {
        let now = &state.directories[server];
        let mut next = match self.bounds.disk_fault {
            DiskFault::Loss => Directory {
                phase: Phase::Undecided(Applicant {
                    has_permit: self.bounds.markers.is_none(),
                    ..Applicant::default()
                }),
                ..*now
            },
            DiskFault::Rollback => state.images[server].filter(|it| it != now)?,
        };
        match next.phase {
            Phase::Undecided(own) => {
                next.is_original = false;
                // The incarnation is stored with the first promise.
                if own.promised.0 == 0 {
                    next.incarnation = self.new_incarnation(state, server);
                }
            }
            Phase::Running(voter) => next.phase = Phase::Starting(voter),
            _ => {}
        }
        next.has_forgotten = true;
        let is_allowed = match self.bounds.condition {
            Condition::None => true,
            Condition::Named => self.all().without(server).iter().all(|peer| {
                let peer = &state.directories[peer];
                let in_record = peer.record().map(|it| it.founders[server]);
                let in_log = peer.log().map(|it| it.names[server]);
                [in_record, in_log].contains(&Some(now.incarnation))
            }),
            Condition::Witnessed => self.has_witness(state, server, &next),
        };
        let is_due = self.bounds.timing == Timing::Any || now.log().is_some();
        (is_allowed && is_due).then_some(next)
    }

    /// Returns true if a peer can prove the loss of every entry that `server` has and `next` lacks.
    fn has_witness(&self, state: &State, server: usize, next: &Directory) -> bool {
        let Some(log) = state.directories[server]
            .log()
            .filter(|it| it.len > next.last())
        else {
            return true;
        };
        if next.log().is_some_and(|it| it.voters.len() == 1) {
            return log.voters.len() > 1;
        }
        let ensemble = state.ensemble(&log.record);
        let leader = usize::from(ensemble.leader);
        let is_known =
            !self.is_listed_alone(server) || next.log().is_some_and(|it| it.voters.has(leader));
        ![0, server].contains(&leader) && is_known && ensemble.acknowledged[server] == log.len
    }

    fn is_listed_alone(&self, server: usize) -> bool {
        self.bounds.growth == Some(Growth::Reconfig) && server == 1
    }
}
