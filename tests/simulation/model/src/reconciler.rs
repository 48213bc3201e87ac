//! Drives the real reconciler: with every observation that a leader can make, and fairly until it converges.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use crate::log::{Entry, IDS, Log, Members, Set};
use crate::raft::{Action, Directory, Ensemble, Leader, Phase, State};
use crate::rules::reconcile::{Age, Desired, Observation, Peer, Seat, Stage, Step, next_step};
use crate::rules::voting::{self, Credit};
use crate::search::Revert;

/// A fair run that needs more rounds is a livelock. Each round commits one entry.
const ROUNDS: usize = 100;

/// The members that the operator wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) participants: Set,
    pub(crate) observers: Set,
}

impl Target {
    pub(crate) fn servers(self) -> Set {
        self.participants.or(self.observers)
    }

    pub(crate) fn configuration(self) -> Members {
        let seat = |server| Seat {
            address: (),
            is_observer: self.observers.has(server),
            stage: Stage::Member,
        };
        Members {
            voters: vec![self.participants.iter().map(|id| id as u64).collect()],
            seats: self
                .servers()
                .iter()
                .map(|id| (id as u64, seat(id)))
                .collect(),
            returning: BTreeMap::new(),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "participants {:?}", self.participants)?;
        match self.observers.is_empty() {
            true => Ok(()),
            false => write!(f, " and observers {:?}", self.observers),
        }
    }
}

/// What a leader finds at one server's address.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Sight {
    Silent,
    /// A process answers, but not to heartbeats.
    Running,
    Heard {
        incarnation: u8,
        is_informed: bool,
    },
    Newcomer(u8),
}

/// The leader's id and log, the target, and everything that the leader can find at each address.
type Situation = (usize, Log, usize, [Vec<Sight>; IDS]);

/// Caches the logs that the reconciler can produce in a situation.
pub(crate) type Decisions = Mutex<HashMap<Situation, Arc<[Log]>>>;

impl Ensemble {
    fn sight(&self, state: &State, leader: &Leader, at: usize) -> Sight {
        let (directory, log) = (&state.directories[at], leader.log);
        let (server, incarnation) = (directory.server, directory.incarnation as u8);
        if !log.seats.has(server) {
            return Sight::Running;
        }
        let is_newcomer = match directory.phase {
            Phase::Empty => matches!(
                Self::entry(leader, directory),
                Some(voting::Entry::Replace(_))
            ),
            _ => self.credit(leader, log, directory) == Credit::Newcomer,
        };
        if is_newcomer {
            Sight::Newcomer(incarnation)
        } else if at == leader.directory || self.reaches(leader, log, directory) {
            let has_stored = directory
                .log
                .is_some_and(|own| own.contains(log.informing(server)));
            let is_informed = directory.term == leader.term && has_stored;
            Sight::Heard {
                incarnation,
                is_informed,
            }
        } else {
            Sight::Running
        }
    }

    /// Follows `Cluster::decide` in `membership/reconciler.rs`.
    fn decide(
        &self,
        own: usize,
        log: Log,
        target: usize,
        sights: &[Sight; IDS],
        (age, waits): (Age, bool),
    ) -> Step<()> {
        let mut members = self.bounds.targets[target].configuration().seats;
        if self.reverts(Revert::DesiredKeepsStage) {
            for (id, seat) in &mut members {
                seat.stage = log
                    .members
                    .seats
                    .get(id)
                    .map_or(seat.stage, |now| now.stage);
            }
        }
        let observe = |server: usize| {
            let mut peer = Peer {
                named: log.name(server),
                is_running: sights[server] != Sight::Silent,
                ..Peer::default()
            };
            match sights[server] {
                Sight::Silent | Sight::Running => {}
                Sight::Newcomer(incarnation) => peer.newcomer = Some(incarnation.into()),
                Sight::Heard {
                    incarnation,
                    is_informed,
                } => {
                    peer.heard = peer.named.or(Some(incarnation.into()));
                    // Any lag can be short enough to pass for caught up.
                    peer.is_caught_up = true;
                    peer.is_informed = is_informed;
                }
            }
            (server as u64, peer)
        };
        next_step(&Observation {
            leader: own as u64,
            actual: &log.members,
            age,
            peers: &(1..IDS).map(observe).collect(),
            desired: Some(&Desired {
                members,
                waits_for_learners: waits,
            }),
        })
    }

    /// The logs after each step that the reconciler can decide on, at any age and whichever peers are silent.
    pub(crate) fn possible_steps(&self, state: &State, leader: &Leader) -> Arc<[Log]> {
        let own = state.directories[leader.directory].server;
        let mut options: [Vec<Sight>; IDS] = Default::default();
        for at in self.present(state).iter() {
            let server = state.directories[at].server;
            if server != own || at == leader.directory {
                options[server].push(self.sight(state, leader, at));
            }
        }
        let prompt = state
            .servers(state.select(|it| self.is_prompt(it)))
            .with(own);
        for (server, options) in options.iter_mut().enumerate() {
            if options.is_empty() || !prompt.has(server) {
                options.push(Sight::Silent);
            }
        }
        let mut decisions = self.decisions.lock().expect("no search has panicked");
        let cached = decisions.entry((own, leader.log, state.target, options));
        Arc::clone(cached.or_insert_with_key(|situation| self.enumerate_steps(situation)))
    }

    fn enumerate_steps(&self, (own, log, target, options): &Situation) -> Arc<[Log]> {
        let mut steps = Vec::new();
        for mut choice in 0..options.iter().map(Vec::len).product() {
            let sights = options.each_ref().map(|options| {
                let sight = options[choice % options.len()];
                choice /= options.len();
                sight
            });
            for age in [Age::New, Age::Announced, Age::Old, Age::Abandoned] {
                for waits in [false, true] {
                    let step = self.decide(*own, *log, *target, &sights, (age, waits));
                    if !steps.contains(&step) {
                        steps.push(step);
                    }
                }
            }
        }
        steps
            .into_iter()
            .filter_map(|step| execute(*log, step))
            .collect()
    }

    /// Invariant 5: if the faults and requests stop here with a live quorum, the desired members take effect.
    pub(crate) fn converges(&self, state: &State) -> bool {
        if !has_live_quorum(state) {
            return true;
        }
        let mut state = state.clone();
        let mut known = self.converges.lock().expect("no search has panicked");
        let mut visited = Vec::new();
        let outcome = (0..ROUNDS).find_map(|_| {
            if let ControlFlow::Break(has_converged) = self.fair_round(&mut state) {
                return Some(has_converged);
            }
            let key = without_history(&state);
            let outcome = known.get(&key).copied();
            visited.push(key);
            outcome
        });
        let outcome = outcome.unwrap_or(false);
        known.extend(visited.into_iter().map(|state| (state, outcome)));
        outcome
    }

    /// One round in which all messages between directories that are not lost arrive. Breaks with true once the reconciler
    /// is done and the membership is the desired one, and with false if nothing more can happen.
    pub(crate) fn fair_round(&self, state: &mut State) -> ControlFlow<bool> {
        let live = state.select(|it| !it.is_lost);
        let at = state.leaders.len() - 1;
        let leader = state.leaders[at];
        if !live.has(leader.directory) || !state.leads(&leader) {
            return self.fair_election(state, live);
        }
        for directory in live.iter() {
            let own = &state.directories[directory];
            if own.phase == Phase::Empty && Self::lets_enter(&leader, own) {
                self.apply(
                    state,
                    Action::Enter {
                        leader: at,
                        directory,
                    },
                );
            }
        }
        let followers = self.followers(state, &leader, live);
        for directory in followers.iter() {
            self.apply(
                state,
                Action::Replicate {
                    leader: at,
                    directory,
                    log: leader.log,
                },
            );
        }
        if !leader
            .log
            .is_quorum(state.servers(followers.with(leader.directory)))
        {
            return ControlFlow::Break(false);
        }
        if !leader.is_idle() {
            self.apply(
                state,
                Action::Commit {
                    leader: at,
                    followers,
                },
            );
            return ControlFlow::Continue(());
        }
        let leader = state.leaders[at];
        let mut sights = [Sight::Silent; IDS];
        for directory in live.iter() {
            sights[state.directories[directory].server] = self.sight(state, &leader, directory);
        }
        let own = state.directories[leader.directory].server;
        match self.decide(
            own,
            leader.log,
            state.target,
            &sights,
            (Age::Abandoned, true),
        ) {
            Step::HandOver => return self.fair_election(state, live),
            Step::Done => return ControlFlow::Break(self.is_as_desired(state, leader.log)),
            step => match execute(leader.log, step) {
                Some(log) => self.apply(state, Action::Reconcile { leader: at, log }),
                None => return ControlFlow::Break(false),
            },
        }
        ControlFlow::Continue(())
    }

    fn fair_election(&self, state: &mut State, live: Set) -> ControlFlow<bool> {
        let term = state.last_term() + 1;
        let committed = state.committed_by(term);
        let election = live.iter().find_map(|candidate| {
            let directory = &state.directories[candidate];
            let log = directory
                .log
                .filter(|log| self.may_stand(directory, *log, committed))?;
            let voters = self
                .electorate(state, candidate, term, log, log)
                .and(live)
                .with(candidate);
            let election = Action::Elect {
                candidate,
                term,
                log,
                names: log,
                voters,
            };
            log.is_quorum(state.servers(voters)).then_some(election)
        });
        match election {
            Some(election) => self.apply(state, election),
            None => return ControlFlow::Break(false),
        }
        ControlFlow::Continue(())
    }

    /// Returns true if every change and every lost disk of the scenario has happened, and has been dealt with.
    pub(crate) fn is_complete(&self, state: &State) -> bool {
        let leader = &state.leaders[state.leaders.len() - 1];
        let is_named = |it: &Directory| {
            it.is_lost
                || leader
                    .log
                    .name(it.server)
                    .is_none_or(|name| name == it.incarnation)
        };
        state.target + 1 == self.bounds.targets.len()
            && state.select(|it| it.is_lost).len() == self.bounds.lost_disks
            && leader.is_idle()
            && state.directories.iter().all(is_named)
            && leader.log.members == self.bounds.targets[state.target].configuration()
    }

    /// The membership is the target, and each member's current directory is named and has the whole log.
    fn is_as_desired(&self, state: &State, log: Log) -> bool {
        let target = self.bounds.targets[state.target];
        let mut members = state
            .directories
            .iter()
            .filter(|it| !it.is_lost && log.seats.has(it.server));
        let is_standalone = target.servers().len() == 1;
        log.members == target.configuration()
            && members.all(|it| {
                it.log == Some(log)
                    && (is_standalone || log.name(it.server) == Some(it.incarnation))
            })
    }
}

/// The log after the step, if the step appends an entry. As in openraft, other voters need a joint configuration first, unless
/// every old quorum intersects every new one.
fn execute(log: Log, step: Step<()>) -> Option<Log> {
    let entry = match step {
        Step::Done | Step::Wait(_) | Step::HandOver => return None,
        Step::Name {
            server,
            incarnation,
        } => Entry::Name {
            server: server as usize,
            incarnation,
        },
        Step::LeaveJoint => {
            let mut next = log.members.clone();
            next.voters.remove(0);
            Entry::Members(next)
        }
        Step::Change(_, mut next) => {
            if have_disjoint_majorities(&log.members.voters[0], &next.voters[0]) {
                next.voters.insert(0, log.members.voters[0].clone());
            }
            Entry::Members(next)
        }
    };
    // The leader has committed an entry of its own term.
    Some(log.append(log.term, entry))
}

fn have_disjoint_majorities(old: &BTreeSet<u64>, new: &BTreeSet<u64>) -> bool {
    let [old, new] = [old, new].map(|it| it.iter().map(|id| *id as usize).collect::<Set>());
    let mut sides = old.subsets();
    sides.any(|side| 2 * side.len() > old.len() && 2 * new.minus(side).len() > new.len())
}

/// Returns true if the surviving directories are a quorum of the committed membership, and of each later one that a
/// survivor holds. A seat without a name belongs to the directory that took part in the bootstrap.
fn has_live_quorum(state: &State) -> bool {
    let is_live = |log: Log| {
        let survivors =
            state.select(|it| !it.is_lost && log.name(it.server).unwrap_or(1) == it.incarnation);
        log.is_quorum(state.servers(survivors))
    };
    let committed = state
        .committed_by(usize::MAX)
        .unwrap_or(state.leaders[0].log.prefix(1));
    let held = state
        .directories
        .iter()
        .filter(|it| !it.is_lost)
        .filter_map(|it| it.log);
    is_live(committed) && held.filter(|log| log.contains(committed)).all(is_live)
}

/// Drops what a fair run no longer reads, so that runs from many states share their results.
fn without_history(state: &State) -> State {
    let mut state = state.clone();
    state.leaders.drain(..state.leaders.len() - 1);
    for directory in state.directories.iter_mut().filter(|it| it.is_lost) {
        (directory.phase, directory.term, directory.log) = (Phase::Empty, 0, None);
        directory.joined_at = None;
    }
    state
}
