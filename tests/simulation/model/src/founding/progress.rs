//! Invariant 7: from a given state, a fair run of any connected majority finishes the founding.

use super::poll::Move;
use super::replication::Entry;
use super::state::{Directory, Phase, Record, State};
use super::{Action, Founding};
use crate::bootstrap::origin::Kind;
use crate::log::Set;
use crate::rules::is_majority;

/// A fair run that is longer than this is a livelock.
const STEPS_MAX: usize = 60;
/// So is one that reaches this round.
const ROUNDS_MAX: u8 = 9;

impl Founding {
    /// A majority that must be able to finish the founding without the other servers, and cannot.
    pub(super) fn stuck_majority(&self, state: &State) -> Option<Set> {
        let mut sets = self.all().subsets();
        sets.find(|it| self.must_finish(state, *it) && !self.finishes(state, *it))
    }

    /// The condition of invariant 7. `README.md` explains it.
    fn must_finish(&self, state: &State, connected: Set) -> bool {
        let servers = self.bounds.servers();
        let lacks_witness = |id| !self.witnesses(state, id).minus(connected).is_empty();
        if !is_majority(connected.len(), servers) || connected.iter().any(lacks_witness) {
            return false;
        }
        let directories = || connected.iter().map(|id| &state.directories[id]);
        let newest_log = directories()
            .filter_map(Directory::log)
            .max_by_key(|it| it.len);
        let accepted = directories()
            .filter_map(|it| it.applicant()?.accepted)
            .max();
        let existing = newest_log.map(|it| (it.record, it.voters));
        if let Some((record, voters)) = existing.or(accepted.map(|(_, it)| (it, it.voters))) {
            let claims = voters
                .and(connected)
                .iter()
                .filter(|id| self.has_claim(state, *id, &record, connected));
            return is_majority(claims.count(), voters.len());
        }
        let holders = state.select(connected, |it| {
            it.applicant().is_some_and(|it| it.has_source)
        });
        let Some(source) = holders.iter().find_map(|id| self.source(id)) else {
            let is_permitted =
                |it: &Directory| it.is_original && it.applicant().is_some_and(|it| it.has_permit);
            return is_majority(state.select(connected, is_permitted).len(), servers)
                && (!self.bounds.is_automatic || connected == self.all());
        };
        let holders = state.select(holders, |it| it.is_original).len();
        is_majority(holders, source.voters)
            && (is_majority(holders, servers)
                || connected == self.all()
                || source.origin.kind == Kind::Directory)
    }

    /// Returns true if the directory is a voter, or can prove that no earlier directory has been one in its place.
    fn has_claim(&self, state: &State, server: usize, record: &Record, connected: Set) -> bool {
        let directory = &state.directories[server];
        match &directory.phase {
            Phase::Running(voter) => connected
                .iter()
                .any(|id| state.directories[id].last() >= voter.lost_up_to),
            Phase::Starting(voter) => !directory.has_forgotten || voter.log.voters.len() > 1,
            Phase::Learner { .. } => false,
            Phase::Undecided(own) | Phase::Unlisted(own) => {
                let origin = self.origin(record.origin);
                let source = self.source(server).filter(|_| own.has_source);
                let is_founder = record.founders[server] == directory.incarnation;
                let needs_no_source = matches!(origin.kind, Kind::Empty | Kind::Directory)
                    || !record.voters.has(server);
                let is_permitted = own.has_permit && needs_no_source;
                // A rolled-back member reports no seat until a quorum has let it catch up, and nothing is adopted meanwhile.
                let is_rolled_back = |it: &Directory| match it.phase {
                    Phase::Starting(_) => it.has_forgotten,
                    Phase::Running(voter) => voter.lost_up_to > 0,
                    _ => false,
                };
                directory.is_original
                    && state.select(connected, is_rolled_back).is_empty()
                    && source.map_or(is_founder || is_permitted, |it| {
                        (it.origin.kind, it.origin.id) == (origin.kind, origin.id)
                            && it.committed.0 <= origin.last
                    })
            }
        }
    }

    fn finishes(&self, state: &State, connected: Set) -> bool {
        let mut state = isolate(state, connected);
        let mut visited = Vec::new();
        for _ in 0..STEPS_MAX {
            let fingerprint = self.hasher.hash_one(state);
            if !self.finishing().contains(&fingerprint) {
                visited.push(fingerprint);
                if self.advance(&mut state, connected).is_some() {
                    continue;
                }
                if !self.is_finished(&state, connected) {
                    return false;
                }
            }
            self.finishing().extend(visited);
            return true;
        }
        false
    }

    /// The actions of the fair run, and its last state.
    pub(super) fn fair_run(&self, state: &State, connected: Set) -> (Vec<Action>, State) {
        let mut state = isolate(state, connected);
        let actions = std::iter::from_fn(|| self.advance(&mut state, connected));
        (actions.take(STEPS_MAX).collect(), state)
    }

    /// Takes the next step of the fair run: a startup, then the founding step with the fewest `turns`, then a commit.
    fn advance(&self, state: &mut State, connected: Set) -> Option<Action> {
        let mut moves = Vec::new();
        for server in connected.iter() {
            let heard = connected.without(server);
            match state.directories[server].phase {
                Phase::Starting(_) => {
                    if let Some(verdict) = self.verdict(state, server, heard) {
                        self.start(state, server, verdict);
                        return Some(Action::Start {
                            server,
                            verdict,
                            heard,
                        });
                    }
                }
                Phase::Undecided(_) => {
                    moves.push((server, self.prompt_move(state, server, connected)))
                }
                _ => {}
            }
        }
        moves.sort_by_key(|(_, (_, turns))| *turns);
        for (server, (step, _)) in moves {
            if matches!(step, Move::Promise((ROUNDS_MAX.., _))) {
                return None;
            }
            if self.execute(state, server, step, connected) {
                let heard = connected.without(server);
                return Some(Action::Step {
                    server,
                    step,
                    heard,
                });
            }
        }
        let commit = connected.iter().find_map(|leader| {
            let quorum = self.electorate(state, leader, connected)?;
            let log = state.directories[leader].log()?;
            let learners = self.learners(state, log.record.ensemble, connected);
            let is_behind = |it: &Directory| it.last() < log.len.max(1);
            let entry = match learners.is_empty() {
                false => Entry::Admit(learners),
                true if state.select(quorum, is_behind).is_empty() => return None,
                true => Entry::Blank,
            };
            Some((leader, quorum, entry))
        });
        let (leader, quorum, entry) = commit?;
        self.commit(state, leader, quorum, entry);
        Some(Action::Commit {
            leader,
            quorum,
            entry,
        })
    }

    /// Returns true if one ensemble serves, and every connected server votes in it or reports a conflict with its source.
    fn is_finished(&self, state: &State, connected: Set) -> bool {
        let has_conflict = |server: usize| {
            state.directories[server].applicant().is_some()
                && self.prompt_move(state, server, connected).0 == Move::Wait { is_conflict: true }
        };
        connected.iter().any(|leader| {
            self.electorate(state, leader, connected)
                .is_some_and(|voters| {
                    self.serves(state, leader) && connected.minus(voters).iter().all(has_conflict)
                })
        })
    }
}

/// Removes what a run of `connected` cannot depend on, so that many states share one run.
fn isolate(state: &State, connected: Set) -> State {
    let mut isolated = State {
        recorded: state.recorded,
        ..State::EMPTY
    };
    for server in connected.iter() {
        let directory = state.directories[server];
        isolated.directories[server] = directory;
        if let Some(log) = directory.log() {
            *isolated.ensemble_mut(log) = *state.ensemble(&log.record);
        }
    }
    isolated
}
