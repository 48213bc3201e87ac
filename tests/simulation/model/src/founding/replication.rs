//! An abstract Raft: one atomic action elects a leader and commits an entry. [`crate::raft`] checks the details.

use super::poll::{ids, named};
use super::state::{Phase, State, Voter};
use super::{Condition, Founding, Growth};
use crate::bootstrap::ballot::may_acknowledge;
use crate::log::Set;
use crate::rules::is_majority;
use crate::rules::voting::{Credit, Expectation};
use crate::search::Revert;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Entry {
    /// A leader's first entry.
    Blank,
    /// A client's write, which is acknowledged.
    Write,
    /// Names the directory of a voter that is not a founder.
    Name(usize),
    /// Names these learners and makes them voters, in place of any earlier directories.
    Admit(Set),
}

impl Founding {
    /// The `connected` voters that can elect `leader`, if they are a quorum.
    pub(super) fn electorate(&self, state: &State, leader: usize, connected: Set) -> Option<Set> {
        let own = state.directories[leader].running()?;
        let log = &own.log;
        let supports = |server: &usize| {
            let directory = &state.directories[*server];
            let expectation = Expectation {
                named: named(&log.names, *server),
                first_seen: None,
                is_voter: true,
            };
            let credit = expectation.credit(directory.incarnation.into());
            let counts = matches!(credit, Credit::Counts | Credit::CountsIfEligible);
            directory.running().is_some_and(|it| {
                it.log.record.ensemble == log.record.ensemble
                    && it.log.len.max(it.lost_up_to) <= log.len
                    && (counts || *server == leader)
            })
        };
        let supporters: Set = log.voters.and(connected).iter().filter(supports).collect();
        let is_quorum = is_majority(supporters.len(), log.voters.len());
        (is_quorum && supporters.has(leader)).then_some(supporters)
    }

    /// A leader of `ensemble` that the `connected` servers can elect, and its voters.
    pub(super) fn leader_among(
        &self,
        state: &State,
        connected: Set,
        ensemble: u8,
    ) -> Option<(usize, Set)> {
        let members = state.select(connected, |it| {
            it.log().is_some_and(|it| it.record.ensemble == ensemble)
        });
        members
            .iter()
            .find_map(|leader| Some((leader, self.electorate(state, leader, connected)?)))
    }

    pub(super) fn learners(&self, state: &State, ensemble: u8, connected: Set) -> Set {
        state.select(
            connected,
            |it| matches!(it.phase, Phase::Learner { ensemble: its, .. } if its == ensemble),
        )
    }

    /// Returns true if a server of the leader's ensemble accepts writes. The original is `membership/from_server_lines.rs`.
    pub(super) fn serves(&self, state: &State, leader: usize) -> bool {
        let Some(log) = state.directories[leader].log() else {
            return false;
        };
        let has_learner = || {
            !self
                .learners(state, log.record.ensemble, self.all())
                .is_empty()
        };
        self.bounds.growth == Some(Growth::Reconfig)
            || self.reverts(Revert::LearnerServes) && has_learner()
            || may_acknowledge(&ids(self.all()), |id| log.voters.has(id as usize))
    }

    /// Every commit that `leader` can make, with the voters that store it.
    pub(super) fn possible_commits(&self, state: &State, leader: usize) -> Vec<(Set, Entry)> {
        let mut commits = Vec::new();
        let directory = &state.directories[leader];
        let Some((electorate, log)) = self
            .electorate(state, leader, self.all())
            .zip(directory.log())
        else {
            return commits;
        };
        let ensemble = state.ensemble(&log.record);
        let is_witnessed = self.bounds.condition == Condition::Witnessed;
        let is_awaited = is_witnessed && state.directories.iter().any(|it| it.has_forgotten);
        if is_awaited && ![0, leader].contains(&ensemble.leader.into()) {
            return commits;
        }
        let may_write = !ensemble.has_acknowledged && self.serves(state, leader);
        let learners = self.learners(state, log.record.ensemble, self.all());
        // A name matters only for a directory that can be replaced.
        let is_unnamed = |id: &usize| self.bounds.fragile.has(*id) && log.names[*id] == 0;
        for quorum in electorate.subsets() {
            if !quorum.has(leader) || !is_majority(quorum.len(), log.voters.len()) {
                continue;
            }
            // Unless the leader is tracked, all that this quorum can elect have the same effect.
            let first = state
                .select(quorum, |it| it.last() == log.len)
                .iter()
                .next();
            if !is_witnessed && first != Some(leader) {
                continue;
            }
            commits.extend(may_write.then_some((quorum, Entry::Write)));
            let unnamed = quorum
                .iter()
                .filter(|id| is_unnamed(id) && log.voters.len() > 1);
            commits.extend(unnamed.map(|server| (quorum, Entry::Name(server))));
            let admitted = learners.subsets().filter(|it| !it.is_empty());
            commits.extend(admitted.map(|it| (quorum, Entry::Admit(it))));
        }
        commits
    }

    pub(super) fn commit(&self, state: &mut State, leader: usize, mut quorum: Set, entry: Entry) {
        let mut log = *state.directories[leader].log().expect("a leader has a log");
        state.has_discarded |= log.len < state.ensemble(&log.record).committed.len;
        log.len += 1;
        let newly_named = match entry {
            Entry::Blank | Entry::Write => Set::default(),
            Entry::Name(server) => Set::default().with(server),
            Entry::Admit(learners) => {
                let voters = log.voters.or(learners);
                // As in the reconciler, a single server grows to all intended voters at once.
                let is_founding = log.voters.len() == 1
                    && self.bounds.growth == Some(Growth::Lines)
                    && is_majority(voters.len(), self.all().len());
                log.voters = if is_founding { self.all() } else { voters };
                log.membership = log.len;
                quorum = quorum.or(learners);
                // The new membership lists every server in the lines.
                for directory in &mut state.directories {
                    if let Phase::Unlisted(own) = directory.phase {
                        directory.phase = Phase::Undecided(own);
                    }
                }
                learners
            }
        };
        for server in newly_named.iter() {
            log.names[server] = state.directories[server].incarnation;
        }
        for server in quorum.iter() {
            state.directories[server].phase = Phase::Running(Voter::of(log));
        }
        let ensemble = state.ensemble_mut(&log);
        ensemble.committed = log;
        ensemble.has_acknowledged |= entry == Entry::Write;
        if self.bounds.condition == Condition::Witnessed {
            if usize::from(ensemble.leader) != leader {
                (ensemble.leader, ensemble.acknowledged) = (leader as u8, Default::default());
            }
            for server in quorum.iter() {
                ensemble.acknowledged[server] = log.len;
            }
        }
    }
}
