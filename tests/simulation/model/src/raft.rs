//! One ensemble: abstract Raft around the real voting rules and backstops.
//!
//! An election and a commit are atomic steps of a quorum. Other messages are delivered lazily, at the last moment at
//! which they matter, so a follower stores only the entries that some step has required of it.

use std::collections::HashMap;
use std::sync::Mutex;

use stateright::{Model, Property};

use crate::log::{Entry, IDS, Log, Set, label};
use crate::reconciler::{Decisions, Target};
use crate::rules::history::{Stored, check_leader};
use crate::rules::voting::{self, Credit, Expectation};
use crate::search::{Explained, Invariant, Revert};

/// The bounds of one search.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    /// The first members, then each change that an operator requests.
    pub(crate) targets: Vec<Target>,
    /// Start when the log names all first members, rather than at the first election.
    pub(crate) starts_named: bool,
    pub(crate) lost_disks: usize,
    /// The servers that can lose their disk.
    pub(crate) fragile: Set,
    /// A lost directory can answer again at any moment, even while its replacement does.
    pub(crate) lost_disks_return: bool,
    /// Servers that receive every commit and are always heard, except from the loss of a disk until the next is named.
    pub(crate) prompt: Set,
    /// Terms to explore. An election for the following term is checked in every state, but not continued.
    pub(crate) terms: usize,
    /// A leader keeps `first_seen` until it restarts. Otherwise it restarts between any two steps.
    pub(crate) keeps_sightings: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Phase {
    /// Has no identity, and accepts no Raft messages.
    Empty,
    Joining,
    /// Took part in the bootstrap, or was named by its own log.
    Established,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Directory {
    pub(crate) server: usize,
    pub(crate) incarnation: u64,
    pub(crate) phase: Phase,
    pub(crate) is_lost: bool,
    pub(crate) term: usize,
    pub(crate) log: Option<Log>,
    /// The log of the only voter, when the directory began to join it. Cleared once it has joined.
    pub(crate) joined_at: Option<Log>,
}

/// The leader of one term. The record outlives the leadership, as the leader's messages can.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    pub(crate) directory: usize,
    pub(crate) term: usize,
    pub(crate) log: Log,
    pub(crate) committed: Option<Log>,
    /// Only for seats that the log does not name; 0 if there is none.
    first_seen: [u8; IDS],
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) directories: Vec<Directory>,
    /// In the order of their election.
    pub(crate) leaders: Vec<Leader>,
    /// Indexes [`Bounds::targets`].
    pub(crate) target: usize,
    /// Some quorum has included a directory other than the named one.
    has_miscounted: bool,
}

/// `leader` indexes [`State::leaders`]; directories are indexes of [`State::directories`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Action {
    /// The candidate has received `log`, and checks the voters against the names in `names`.
    Elect {
        candidate: usize,
        term: usize,
        log: Log,
        names: Log,
        voters: Set,
    },
    /// The followers store the leader's log, and it commits that. It appends a write if it has no other entry to commit.
    Commit {
        leader: usize,
        followers: Set,
    },
    /// One directory stores a prefix of the leader's log.
    Replicate {
        leader: usize,
        directory: usize,
        log: Log,
    },
    /// The leader appends the reconciler's next entry.
    Reconcile {
        leader: usize,
        log: Log,
    },
    /// The leader's process restarts, and resumes its term.
    Restart {
        leader: usize,
    },
    LoseDisk {
        directory: usize,
    },
    /// An empty directory gets its identity.
    Enter {
        leader: usize,
        directory: usize,
    },
    RequestChange,
}

pub(crate) struct Ensemble {
    pub(crate) bounds: Bounds,
    reverts: &'static [Revert],
    invariants: Vec<Invariant>,
    pub(crate) decisions: Decisions,
    /// Whether a fair run converges, by the states along it.
    pub(crate) converges: Mutex<HashMap<State, bool>>,
}

impl State {
    pub(crate) fn all(&self) -> Set {
        (0..self.directories.len()).collect()
    }

    pub(crate) fn select(&self, is_wanted: impl Fn(&Directory) -> bool) -> Set {
        self.all()
            .iter()
            .filter(|at| is_wanted(&self.directories[*at]))
            .collect()
    }

    pub(crate) fn servers(&self, directories: Set) -> Set {
        directories
            .iter()
            .map(|at| self.directories[at].server)
            .collect()
    }

    pub(crate) fn last_term(&self) -> usize {
        self.leaders
            .iter()
            .map(|leader| leader.term)
            .max()
            .unwrap_or(0)
    }

    /// The longest log that was committed in `term` or earlier.
    pub(crate) fn committed_by(&self, term: usize) -> Option<Log> {
        let leaders = self.leaders.iter().filter(|leader| leader.term <= term);
        leaders
            .filter_map(|leader| leader.committed)
            .max_by_key(|log| log.len())
    }

    /// Returns true if the leader has not heard of a later term.
    pub(crate) fn leads(&self, leader: &Leader) -> bool {
        self.directories[leader.directory].term == leader.term
    }

    /// The smallest sets of `optional` directories that form a quorum of `log` together with `given`.
    fn quorums(&self, log: Log, given: Set, optional: Set) -> impl Iterator<Item = Set> {
        let is_quorum = move |set: Set| log.is_quorum(self.servers(set.or(given)));
        let optional = match is_quorum(optional) {
            true => optional.minus(given),
            false => Set::default(),
        };
        let is_minimal =
            move |set: &Set| is_quorum(*set) && set.iter().all(|at| !is_quorum(set.without(at)));
        optional
            .subsets()
            .filter(is_minimal)
            .map(move |set| set.or(given))
    }

    fn count(&mut self, log: Log, quorum: Set) {
        let mut voters = quorum
            .iter()
            .map(|at| self.directories[at])
            .filter(|it| log.votes(it.server));
        self.has_miscounted |= voters.any(|it| {
            log.name(it.server)
                .is_some_and(|name| name != it.incarnation)
        });
    }

    fn label(&self, directory: usize) -> String {
        let directory = &self.directories[directory];
        label(directory.server, directory.incarnation)
    }

    fn labels(&self, directories: Set) -> String {
        let labels: Vec<String> = directories.iter().map(|at| self.label(at)).collect();
        format!("{{{}}}", labels.join(", "))
    }

    fn leaders_have_committed_entries(&self) -> bool {
        self.leaders.iter().all(|leader| {
            let mut earlier = self.leaders.iter().filter(|it| it.term < leader.term);
            let of_term = self.leaders.iter().filter(|it| it.term == leader.term);
            of_term.count() == 1
                && earlier.all(|it| it.committed.is_none_or(|log| leader.log.contains(log)))
        })
    }

    /// All commits lie on one history, so none has replaced another.
    fn commits_agree(&self) -> bool {
        let Some(longest) = self.committed_by(usize::MAX) else {
            return true;
        };
        let mut commits = self.leaders.iter().filter_map(|leader| leader.committed);
        commits.all(|log| longest.contains(log))
    }

    /// Any leader's whole log is acceptable to any directory that knows as much of the commits as it can.
    fn backstops_are_quiet(&self) -> bool {
        self.directories.iter().all(|directory| {
            let Some(log) = directory.log else {
                return true;
            };
            let server = |leader: &Leader| self.directories[leader.directory].server as u64;
            let followed = self
                .leaders
                .iter()
                .find(|leader| leader.term == directory.term);
            let committed = self.committed_by(directory.term);
            let stored = Stored {
                term: directory.term as u64,
                leader: followed.map(server),
                committed: committed.map(|committed| committed.common_prefix(log).position()),
            };
            let term_at = |index| {
                (index as usize <= log.len()).then(|| log.prefix(index as usize).term as u64)
            };
            self.leaders.iter().all(|leader| {
                let held = leader.log.prefixes().map(Log::position);
                check_leader(stored, (server(leader), leader.term as u64), held, term_at).is_ok()
            })
        })
    }
}

fn position(log: Log) -> (u64, u64) {
    (log.term as u64, log.len() as u64)
}

impl Leader {
    pub(crate) fn is_idle(&self) -> bool {
        self.committed == Some(self.log)
    }

    fn first_seen(&self, server: usize) -> Option<u64> {
        Some(u64::from(self.first_seen[server])).filter(|seen| *seen != 0)
    }

    pub(crate) fn forget_sightings(&mut self) {
        self.first_seen = [0; IDS];
    }
}

impl Ensemble {
    pub(crate) fn new(
        bounds: Bounds,
        reverts: &'static [Revert],
        invariants: &[Invariant],
    ) -> Self {
        Self {
            bounds,
            reverts,
            invariants: invariants.to_vec(),
            decisions: Decisions::default(),
            converges: Mutex::default(),
        }
    }

    pub(crate) fn reverts(&self, fix: Revert) -> bool {
        self.reverts.contains(&fix)
    }

    /// The directories that can send and receive messages.
    pub(crate) fn present(&self, state: &State) -> Set {
        state.select(|it| !it.is_lost || self.bounds.lost_disks_return)
    }

    pub(crate) fn is_prompt(&self, directory: &Directory) -> bool {
        let is_rejoining = directory.incarnation > 1 && directory.phase != Phase::Established;
        self.bounds.prompt.has(directory.server) && !directory.is_lost && !is_rejoining
    }

    /// Follows `Consensus::may_vote` in `consensus/service.rs`, for a directory that has stored `log`.
    fn may_vote(&self, directory: &Directory, log: Option<Log>) -> bool {
        let is_joining =
            directory.phase != Phase::Established && !self.reverts(Revert::JoiningVotes);
        log.is_some_and(|log| {
            voting::may_vote(
                is_joining,
                log.name(directory.server),
                directory.incarnation,
            )
        })
    }

    /// Returns true if a joining directory votes for a candidate with `log`, before its own log names it.
    fn may_vote_early(&self, directory: &Directory, log: Log) -> bool {
        let joined_at = directory.joined_at.map(position);
        voting::may_vote_early(joined_at, Some(position(log)))
            || joined_at.is_some() && self.reverts(Revert::EarlyVoteForAnyLog)
    }

    /// Follows `Roster::joined_with`.
    fn has_joined(&self, directory: &Directory, log: Log) -> bool {
        let (named, is_voter) = (log.name(directory.server), log.votes(directory.server));
        let (joined_at, last) = (directory.joined_at.map(position), Some(position(log)));
        voting::may_vote(true, named, directory.incarnation)
            || voting::holds_unnamed_seat(joined_at, last, named, is_voter)
                && !self.reverts(Revert::EarlyVoterNeverStands)
    }

    /// Follows `Founder::join` and `Data::open`.
    fn enter(&self, state: &mut State, leader: usize, directory: usize) {
        let leader = state.leaders[leader];
        let (log, own) = (leader.log, state.directories[leader.directory].server);
        let votes_alone = |log: Log| (1..IDS).all(|id| log.votes(id) == (id == own));
        let is_sole_voter = leader.committed.is_some_and(votes_alone) && votes_alone(log);
        let directory = &mut state.directories[directory];
        directory.phase = Phase::Joining;
        if is_sole_voter && !self.reverts(Revert::NoEarlyVote) {
            directory.joined_at = Some(log);
            if !self.reverts(Revert::EarlyVoterKeepsTerm) {
                directory.term = leader.term;
            }
        }
    }

    /// Follows `Roster::check_host`, with an ineligible directory as a newcomer. `log` is a prefix of the leader's.
    pub(crate) fn credit(&self, leader: &Leader, log: Log, directory: &Directory) -> Credit {
        if self.reverts(Revert::CountById) {
            return Credit::Counts;
        }
        let expectation = Expectation {
            named: log.name(directory.server),
            first_seen: leader
                .first_seen(directory.server)
                .or(Some(directory.incarnation)),
            is_voter: log.votes(directory.server),
        };
        match expectation.credit(directory.incarnation) {
            Credit::CountsIfEligible if self.reverts(Revert::NoEligibilityProof) => Credit::Counts,
            Credit::CountsIfEligible if self.may_vote(directory, directory.log) => Credit::Counts,
            Credit::CountsIfEligible if directory.joined_at.is_some() => Credit::Counts,
            Credit::CountsIfEligible => Credit::Newcomer,
            credit => credit,
        }
    }

    /// Returns true if the leader, while its log is `log`, sends entries to the directory, and that accepts them.
    pub(crate) fn reaches(&self, leader: &Leader, log: Log, directory: &Directory) -> bool {
        directory.phase != Phase::Empty
            && directory.term <= leader.term
            && log.seats.has(directory.server)
            && self.credit(leader, log, directory) == Credit::Counts
    }

    pub(crate) fn followers(&self, state: &State, leader: &Leader, among: Set) -> Set {
        let own = state.directories[leader.directory].server;
        among.and(state.select(|it| it.server != own && self.reaches(leader, leader.log, it)))
    }

    /// The logs that the directory can still get from this leader, including by messages that were delayed.
    fn deliverable(&self, leader: &Leader, directory: &Directory) -> impl Iterator<Item = Log> {
        let mut own = leader
            .log
            .prefixes()
            .rev()
            .take_while(|log| log.term == leader.term);
        let longest = own.find(|log| self.reaches(leader, *log, directory));
        let is_news = |log: &Log| directory.log.is_none_or(|stored| !stored.contains(*log));
        longest.into_iter().flat_map(Log::prefixes).filter(is_news)
    }

    fn store(&self, directory: &mut Directory, term: usize, log: Log) {
        directory.term = term;
        directory.log = directory
            .log
            .filter(|stored| stored.contains(log))
            .or(Some(log));
        if directory
            .log
            .is_some_and(|log| self.has_joined(directory, log))
        {
            (directory.phase, directory.joined_at) = (Phase::Established, None);
        }
    }

    fn replicate(&self, state: &mut State, leader: usize, directory: usize, log: Log) {
        let (leader, directory) = (
            &mut state.leaders[leader],
            &mut state.directories[directory],
        );
        self.store(directory, leader.term, log);
        let server = directory.server;
        if self.bounds.keeps_sightings
            && leader.log.seats.has(server)
            && leader.log.name(server).is_none()
        {
            leader.first_seen[server] = directory.incarnation as u8;
        }
    }

    fn extend(&self, state: &mut State, leader: usize, log: Log) {
        let leader = &mut state.leaders[leader];
        leader.log = log;
        self.store(&mut state.directories[leader.directory], leader.term, log);
        for (server, seen) in leader.first_seen.iter_mut().enumerate() {
            if !log.seats.has(server) || log.name(server).is_some() {
                *seen = 0;
            }
        }
    }

    /// The directories that grant their vote, and whose vote counts. Follows `canvass` in `raft/network.rs`.
    pub(crate) fn electorate(
        &self,
        state: &State,
        candidate: usize,
        term: usize,
        log: Log,
        names: Log,
    ) -> Set {
        let own = state.directories[candidate].server;
        state.select(|voter| {
            // A candidate may have restarted, so it has seen no directory yet.
            let expectation = Expectation {
                named: names.name(voter.server),
                first_seen: None,
                is_voter: names.votes(voter.server),
            };
            let is_expected = expectation
                .incarnation()
                .is_none_or(|it| it == voter.incarnation);
            voter.server != own
                && voter.term < term
                && log.votes(voter.server)
                && (is_expected || self.reverts(Revert::CountById))
                && (self.may_vote(voter, voter.log) || self.may_vote_early(voter, log))
                && voter.log.is_none_or(|theirs| log.is_as_recent_as(theirs))
        })
    }

    /// As in openraft, a server that the last membership has removed stands until it knows that entry as committed.
    pub(crate) fn may_stand(&self, candidate: &Directory, log: Log, known: Option<Log>) -> bool {
        let is_committed = known.is_some_and(|known| known.contains(log.prefix(log.members_at)));
        let previous = log.prefix(log.members_at.max(2) - 1);
        let is_voter =
            log.votes(candidate.server) || (!is_committed && previous.votes(candidate.server));
        is_voter && (candidate.phase == Phase::Established || self.has_joined(candidate, log))
    }

    fn elections(&self, state: &State, candidate: usize, actions: &mut Vec<Action>) {
        let directory = &state.directories[candidate];
        let (last_term, present) = (state.last_term(), self.present(state));
        let committed = state.committed_by(last_term);
        let senders = state
            .leaders
            .iter()
            .filter(|leader| leader.directory != candidate);
        let received =
            senders.flat_map(|it| self.deliverable(it, directory).map(|log| (it.term, log)));
        let stored = directory.log.map(|log| (directory.term, log));
        for (own_term, log) in stored.into_iter().chain(received) {
            if !self.may_stand(directory, log, None) {
                continue;
            }
            let applied = match self.reverts(Revert::AppliedNamesOnly) {
                true => {
                    1..=state
                        .committed_by(own_term)
                        .map_or(1, |it| it.common_prefix(log).len())
                }
                false => log.len()..=log.len(),
            };
            let is_complete = committed.is_none_or(|committed| log.contains(committed));
            let is_in_bounds = |term: &usize| *term <= self.bounds.terms || !is_complete;
            for term in (own_term + 1..=last_term + 1).filter(is_in_bounds) {
                for names in applied.clone().map(|len| log.prefix(len)) {
                    let willing = self
                        .electorate(state, candidate, term, log, names)
                        .and(present);
                    let quorums = state.quorums(log, Set::default().with(candidate), willing);
                    actions.extend(quorums.map(|voters| Action::Elect {
                        candidate,
                        term,
                        log,
                        names,
                        voters,
                    }));
                }
            }
        }
    }

    fn leader_actions(&self, state: &State, at: usize, actions: &mut Vec<Action>) {
        let leader = &state.leaders[at];
        let followers = self.followers(state, leader, self.present(state));
        // Writes of the latest leader change nothing that the rules read. Those of a stale leader must never commit.
        if !leader.is_idle() || leader.term < state.last_term() {
            let own = Set::default().with(leader.directory);
            let prompt = followers.and(state.select(|it| self.is_prompt(it)));
            let quorums = state.quorums(leader.log, own.or(prompt), followers);
            actions.extend(quorums.map(|quorum| Action::Commit {
                leader: at,
                followers: quorum.minus(own),
            }));
        }
        if leader.is_idle() {
            for directory in followers.iter() {
                let follower = &state.directories[directory];
                let log = leader.log.informing(follower.server);
                let is_informed =
                    follower.term == leader.term && follower.log.is_some_and(|it| it.contains(log));
                if !leader.log.votes(follower.server)
                    && leader.log.name(follower.server).is_some()
                    && !is_informed
                {
                    actions.push(Action::Replicate {
                        leader: at,
                        directory,
                        log,
                    });
                }
            }
            let logs = self.possible_steps(state, leader);
            actions.extend(logs.iter().map(|log| Action::Reconcile {
                leader: at,
                log: *log,
            }));
        }
        if leader.first_seen != [0; IDS] {
            actions.push(Action::Restart { leader: at });
        }
    }

    /// Follows `Founder::join`, with the leader as the up-to-date member.
    pub(crate) fn entry(leader: &Leader, directory: &Directory) -> Option<voting::Entry> {
        let log = leader.committed?;
        Some(voting::entry(
            log.name(directory.server),
            log.votes(directory.server),
            None,
        ))
    }

    /// Follows `Cluster::rejoin`.
    pub(crate) fn lets_enter(leader: &Leader, directory: &Directory) -> bool {
        let (log, server) = (leader.log, directory.server);
        match Self::entry(leader, directory) {
            Some(voting::Entry::Join) => true,
            Some(voting::Entry::Replace(_)) => {
                leader.is_idle()
                    && log.seats.has(server)
                    && !log.members.returning.contains_key(&(server as u64))
                    && log.name(server) == Some(directory.incarnation)
            }
            None => false,
        }
    }

    pub(crate) fn apply(&self, state: &mut State, action: Action) {
        match action {
            Action::Elect {
                candidate,
                term,
                log,
                voters,
                ..
            } => {
                state.count(log, voters);
                for voter in voters.iter() {
                    state.directories[voter].term = term;
                }
                // The candidate may have been named by the entries that it has just received.
                self.store(&mut state.directories[candidate], term, log);
                let log = log.append(term, Entry::Write);
                self.store(&mut state.directories[candidate], term, log);
                state.leaders.push(Leader {
                    directory: candidate,
                    term,
                    log,
                    committed: None,
                    first_seen: [0; IDS],
                });
            }
            Action::Commit { leader, followers } => {
                let before = state.leaders[leader];
                if before.is_idle() {
                    self.extend(state, leader, before.log.append(before.term, Entry::Write));
                }
                let log = state.leaders[leader].log;
                state.count(log, followers.with(before.directory));
                for follower in followers.iter() {
                    self.replicate(state, leader, follower, log);
                }
                state.leaders[leader].committed = Some(log);
            }
            Action::Replicate {
                leader,
                directory,
                log,
            } => self.replicate(state, leader, directory, log),
            Action::Reconcile { leader, log } => self.extend(state, leader, log),
            Action::Restart { leader } => state.leaders[leader].forget_sightings(),
            Action::LoseDisk { directory } => {
                let old = &mut state.directories[directory];
                old.is_lost = true;
                let new = Directory {
                    server: old.server,
                    incarnation: old.incarnation + 1,
                    phase: Phase::Empty,
                    is_lost: false,
                    term: 0,
                    log: None,
                    joined_at: None,
                };
                if !self.bounds.lost_disks_return {
                    (old.phase, old.term, old.log) = (Phase::Empty, 0, None);
                    old.joined_at = None;
                }
                state.directories.push(new);
            }
            Action::Enter { leader, directory } => self.enter(state, leader, directory),
            Action::RequestChange => state.target += 1,
        }
        for at in 0..state.leaders.len() {
            if !state.leads(&state.leaders[at]) {
                state.leaders[at].forget_sightings();
            }
        }
    }
}

impl Model for Ensemble {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let first = self.bounds.targets[0];
        let log = Log::bootstrap(first.configuration());
        let servers = self
            .bounds
            .targets
            .iter()
            .fold(Set::default(), |all, it| all.or(it.servers()));
        let directory = |server| {
            let is_founder = first.servers().has(server);
            Directory {
                server,
                incarnation: 1,
                phase: if is_founder {
                    Phase::Established
                } else {
                    Phase::Joining
                },
                is_lost: false,
                term: 0,
                log: is_founder.then_some(log),
                joined_at: None,
            }
        };
        let mut state = State {
            directories: servers.iter().map(directory).collect(),
            leaders: Vec::new(),
            target: 0,
            has_miscounted: false,
        };
        // Server 1 wins the first election, with the votes of the lowest ids.
        let voters = (0..=first.participants.len() / 2).collect();
        self.apply(
            &mut state,
            Action::Elect {
                candidate: 0,
                term: 1,
                log,
                names: log,
                voters,
            },
        );
        if self.bounds.starts_named {
            while self.fair_round(&mut state).is_continue() {}
        }
        for directory in state.select(|it| it.phase == Phase::Joining).iter() {
            self.enter(&mut state, 0, directory);
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.last_term() > self.bounds.terms {
            return;
        }
        let present = self.present(state);
        let is_active = |leader: &Leader| state.leads(leader) && present.has(leader.directory);
        for (at, leader) in state.leaders.iter().enumerate() {
            if is_active(leader) {
                self.leader_actions(state, at, actions);
            }
        }
        let lost = state.select(|it| it.is_lost).len();
        for directory in present.iter() {
            let own = &state.directories[directory];
            self.elections(state, directory, actions);
            if lost < self.bounds.lost_disks && self.bounds.fragile.has(own.server) && !own.is_lost
            {
                actions.push(Action::LoseDisk { directory });
            }
            for (leader, it) in state.leaders.iter().enumerate() {
                if own.phase == Phase::Empty && is_active(it) && Self::lets_enter(it, own) {
                    actions.push(Action::Enter { leader, directory });
                }
            }
            // Of the prefixes that let a replaying directory vote, the shortest grants every vote that a longer one does.
            if own.phase == Phase::Joining && !self.may_vote(own, own.log) {
                for (leader, sender) in state.leaders.iter().enumerate() {
                    let log = self
                        .deliverable(sender, own)
                        .find(|log| self.may_vote(own, Some(*log)));
                    actions.extend(log.map(|log| Action::Replicate {
                        leader,
                        directory,
                        log,
                    }));
                }
            }
        }
        if state.target + 1 < self.bounds.targets.len() {
            actions.push(Action::RequestChange);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        self.apply(&mut next, action);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let property = |invariant: &Invariant| {
            let holds: fn(&Self, &State) -> bool = match invariant {
                Invariant::LeaderCompleteness => |_, state| state.leaders_have_committed_entries(),
                Invariant::Durability => |_, state| state.commits_agree(),
                Invariant::NamedQuorums => |_, state| !state.has_miscounted,
                Invariant::Convergence => Self::converges,
                Invariant::QuietBackstops => |_, state| state.backstops_are_quiet(),
                _ => return None,
            };
            Some(Property::always(invariant.name(), holds))
        };
        let goal = Property::sometimes("all changes and replacements complete", Self::is_complete);
        self.invariants
            .iter()
            .filter_map(property)
            .chain([goal])
            .collect()
    }
}

impl Explained for Ensemble {
    fn explain(&self, state: &State, action: &Action) -> String {
        let leader = |at: usize| {
            let leader = &state.leaders[at];
            format!(
                "{} (leader of term {})",
                state.label(leader.directory),
                leader.term
            )
        };
        match *action {
            Action::Elect {
                candidate,
                term,
                log,
                names,
                voters,
            } => {
                let (candidate, voters) = (state.label(candidate), state.labels(voters));
                let applied = match names == log {
                    true => String::new(),
                    false => format!(", of which it has applied {}", names.len()),
                };
                format!(
                    "{voters} elect {candidate} for term {term}; it has stored up to {log:?}{applied}"
                )
            }
            Action::Commit {
                leader: at,
                followers,
            } => {
                let own = &state.leaders[at];
                let index = own.log.len() + usize::from(own.is_idle());
                format!(
                    "{} commits entry {index} with {}",
                    leader(at),
                    state.labels(followers)
                )
            }
            Action::Replicate {
                leader: at,
                directory,
                log,
            } => {
                format!(
                    "{} stores up to {log:?} from {}",
                    state.label(directory),
                    leader(at)
                )
            }
            Action::Reconcile { leader: at, log } => {
                format!("{} appends entry {}: {}", leader(at), log.len(), log.entry)
            }
            Action::Restart { leader: at } => format!("{} restarts", leader(at)),
            Action::LoseDisk { directory } => format!("{} is lost", state.label(directory)),
            Action::Enter { directory, .. } => format!("{} starts to join", state.label(directory)),
            Action::RequestChange => format!(
                "the operator requests {}",
                self.bounds.targets[state.target + 1]
            ),
        }
    }

    fn summarize(&self, state: &State) -> String {
        let describe = |leader: &Leader| {
            let committed = leader
                .committed
                .map_or("nothing".to_owned(), |log| format!("up to {log:?}"));
            let (name, Leader { term, log, .. }) = (state.label(leader.directory), leader);
            format!(
                "{name} leads term {term}, has stored up to {log:?} and has committed {committed}"
            )
        };
        let leaders: Vec<String> = state.leaders.iter().map(describe).collect();
        leaders.join("; ")
    }
}
