//! Several ensembles behind one connect string, around the real rules for their encounters.
//!
//! Replication within an ensemble is taken as correct: [`crate::raft`] checks it.

use stateright::{Model, Property};

use crate::bootstrap::encounter::{Contact, Descent, History, Party, Verdict, judge};
use crate::log::Set;
use crate::search::{Explained, Invariant, Revert};

const SERVERS: usize = 3;
const MAJORITY: usize = SERVERS / 2 + 1;

/// The bounds of one search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// `db.autocreate=false`.
    pub(crate) is_bootstrap_explicit: bool,
    pub(crate) ensembles: usize,
    pub(crate) writes: usize,
    pub(crate) lost_disks: usize,
    /// `quorate bootstrap` and `quorate recover` together.
    pub(crate) commands: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Data {
    ensemble: usize,
    /// The writes in the log, including those that the ensemble began with.
    stored: Set,
    applied: Set,
    is_settled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Server {
    Empty {
        has_marker: bool,
    },
    Running(Data),
    /// Fenced; keeps its data.
    Stopped(Data),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Ensemble {
    /// The ensemble that it was made from, and whether a command did that.
    parent: Option<(usize, bool)>,
    /// The directories that vote.
    voters: Set,
    quorum: usize,
    inherited: Set,
    acknowledged: Set,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    servers: [Server; SERVERS],
    ensembles: Vec<Ensemble>,
    writes: usize,
    /// The writes that have created a znode. The others have changed an ACL.
    creates: Set,
    lost_disks: usize,
    commands: usize,
    /// Writes that a server has set aside, and that the ensemble to which it gave way does not have.
    discarded: Set,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Action {
    /// `quorate bootstrap` on all empty servers.
    Mark,
    Bootstrap {
        founders: Set,
    },
    Join {
        server: usize,
        ensemble: usize,
    },
    /// The quorum stores the write; only the leader has applied it yet.
    Write {
        leader: usize,
        quorum: Set,
        creates: bool,
    },
    CatchUp {
        server: usize,
    },
    Restart {
        server: usize,
    },
    LoseDisk {
        server: usize,
    },
    /// A server of release 0.5 or earlier restarts with only its own `server.N` line.
    StartAlone {
        server: usize,
    },
    Recover {
        server: usize,
    },
    /// `wins_tie` stands for the comparison of the ensembles' random ids.
    Meet {
        server: usize,
        other: usize,
        wins_tie: bool,
    },
}

pub(crate) struct Deployment {
    pub(crate) bounds: Bounds,
    pub(crate) reverts: &'static [Revert],
    pub(crate) invariants: Vec<Invariant>,
}

impl Server {
    fn running(self) -> Option<Data> {
        match self {
            Self::Running(data) => Some(data),
            Self::Empty { .. } | Self::Stopped(_) => None,
        }
    }

    fn data(self) -> Option<Data> {
        match self {
            Self::Running(data) | Self::Stopped(data) => Some(data),
            Self::Empty { .. } => None,
        }
    }
}

impl Ensemble {
    fn history(&self) -> Set {
        self.inherited.or(self.acknowledged)
    }
}

impl State {
    fn select(&self, is_wanted: impl Fn(Server) -> bool) -> Set {
        (0..SERVERS)
            .filter(|at| is_wanted(self.servers[*at]))
            .collect()
    }

    fn running(&self, ensemble: usize) -> Set {
        let running = self.select(|it| it.running().is_some_and(|data| data.ensemble == ensemble));
        running.and(self.ensembles[ensemble].voters)
    }

    fn has_quorum(&self, ensemble: usize) -> bool {
        self.running(ensemble).len() >= self.ensembles[ensemble].quorum
    }

    /// The ancestors, nearest first, each with whether a command made its successor.
    fn lineage(&self, ensemble: usize) -> impl Iterator<Item = (usize, bool)> {
        let parent = |(ensemble, _): &(usize, bool)| self.ensembles[*ensemble].parent;
        std::iter::successors(self.ensembles[ensemble].parent, parent)
    }

    /// Returns true if `newer` fences `older`; `fences` judges one descent by whether it was a command. Follows
    /// `Continued` in `storage/data_dir.rs`: what fences an ensemble also fences its ancestors.
    fn fences(&self, newer: usize, older: usize, fences: impl Fn(bool) -> bool) -> bool {
        let mut fenced = self
            .lineage(newer)
            .skip_while(|(_, is_command)| !fences(*is_command));
        fenced.any(|(ancestor, _)| ancestor == older)
    }

    fn renew(&mut self, server: usize, is_command: bool) {
        let Some(old) = self.servers[server].data() else {
            return;
        };
        self.leave(server);
        self.servers[server] = Server::Running(Data {
            ensemble: self.ensembles.len(),
            stored: old.stored,
            applied: old.stored,
            is_settled: true,
        });
        self.ensembles.push(Ensemble {
            parent: Some((old.ensemble, is_command)),
            voters: Set::default().with(server),
            quorum: 1,
            inherited: old.stored,
            acknowledged: Set::default(),
        });
    }

    fn leave(&mut self, server: usize) {
        self.servers[server] = Server::Empty { has_marker: false };
        for ensemble in &mut self.ensembles {
            ensemble.voters = ensemble.voters.without(server);
        }
    }

    fn catch_up(&mut self, server: usize, ensemble: usize) {
        let history = self.ensembles[ensemble].history();
        self.servers[server] = Server::Running(Data {
            ensemble,
            stored: history,
            applied: history,
            is_settled: true,
        });
    }

    fn stops_are_commanded(&self) -> bool {
        self.servers.iter().all(|server| {
            let Server::Stopped(data) = server else {
                return true;
            };
            (0..self.ensembles.len())
                .any(|newer| self.fences(newer, data.ensemble, |is_command| is_command))
        })
    }
}

impl Deployment {
    fn reverts(&self, fix: Revert) -> bool {
        self.reverts.contains(&fix)
    }

    /// The writes among `held` that count as use of the ensemble.
    fn uses(&self, state: &State, ensemble: usize, held: Set) -> Set {
        let written = held.minus(state.ensembles[ensemble].inherited);
        match self.reverts(Revert::OnlyTracesAreUse) {
            true => written.and(state.creates),
            false => written,
        }
    }

    /// Follows `membership/bootstrap/contact/evidence.rs`. All servers are in one place.
    fn party(&self, state: &State, data: Data, other: Data, id: impl Fn(usize) -> u64) -> Party {
        let fences = |is_command| is_command || self.reverts(Revert::ForkFences);
        let is_fork = state.ensembles[data.ensemble].parent == Some((other.ensemble, false));
        let descent = match state.fences(data.ensemble, other.ensemble, fences) {
            true => Some(Descent::Recovery),
            false => is_fork.then_some(Descent::Fork),
        };
        let znodes = data.applied.and(state.creates).len();
        Party {
            ensemble: id(data.ensemble),
            ancestors: descent
                .map(|it| (id(other.ensemble), it))
                .into_iter()
                .collect(),
            history: History {
                is_settled: data.is_settled,
                was_written: !self.uses(state, data.ensemble, data.applied).is_empty(),
                is_empty: znodes == 0,
                znodes: znodes as u64,
                ..History::default()
            },
            ..Party::default()
        }
    }

    /// Returns `None` if the server only refuses the other one.
    fn outcome(
        &self,
        state: &State,
        server: usize,
        other: usize,
        wins_tie: bool,
    ) -> Option<Verdict> {
        let (own, other) = (
            state.servers[server].running()?,
            state.servers[other].running()?,
        );
        let id = |ensemble| 1 + u64::from((ensemble == own.ensemble) == wins_tie);
        let mut theirs = self.party(state, other, own, id);
        // A status reports inherited znodes as use.
        theirs.history.was_written |= !theirs.history.is_empty;
        let verdict = judge(
            &self.party(state, own, other, id),
            &theirs,
            Contact::AnswersFor(1),
        );
        matches!(verdict, Verdict::Fenced | Verdict::GiveWay).then_some(verdict)
    }

    /// Follows `set_aside_unused` in `server/start/mod.rs`, which reads the log again after the server has stopped.
    fn give_way(&self, state: &mut State, server: usize, other: usize) {
        let (Some(own), Some(other)) = (state.servers[server].data(), state.servers[other].data())
        else {
            return;
        };
        if self.uses(state, own.ensemble, own.stored).is_empty() {
            let kept = state.ensembles[other.ensemble].history();
            state.discarded = state.discarded.or(own.stored.minus(kept));
            state.leave(server);
        } else {
            state.servers[server] = Server::Running(Data {
                is_settled: false,
                ..own
            });
        }
    }

    fn running_actions(&self, state: &State, server: usize, data: Data, actions: &mut Vec<Action>) {
        let ensemble = &state.ensembles[data.ensemble];
        actions.push(Action::Restart { server });
        if state.has_quorum(data.ensemble) {
            actions.push(Action::CatchUp { server });
        }
        if state.writes < self.bounds.writes
            && data.is_settled
            && data.applied == ensemble.history()
        {
            let quorums = state.running(data.ensemble).subsets();
            for quorum in quorums.filter(|it| it.has(server) && it.len() == ensemble.quorum) {
                actions.push(Action::Write {
                    leader: server,
                    quorum,
                    creates: true,
                });
                if !data.applied.is_empty() {
                    actions.push(Action::Write {
                        leader: server,
                        quorum,
                        creates: false,
                    });
                }
            }
        }
        for other in 0..SERVERS {
            for wins_tie in [false, true] {
                if self.outcome(state, server, other, wins_tie).is_some() {
                    actions.push(Action::Meet {
                        server,
                        other,
                        wins_tie,
                    });
                }
            }
        }
    }
}

impl Model for Deployment {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            servers: [Server::Empty { has_marker: false }; SERVERS],
            ensembles: Vec::new(),
            writes: 0,
            creates: Set::default(),
            lost_disks: 0,
            commands: 0,
            discarded: Set::default(),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let is_explicit = self.bounds.is_bootstrap_explicit;
        let may_begin = state.ensembles.len() < self.bounds.ensembles;
        let may_command = state.commands < self.bounds.commands;
        let needs_marker = is_explicit && !self.reverts(Revert::NoMarkerNeeded);
        let willing = state
            .select(|it| matches!(it, Server::Empty { has_marker } if has_marker || !needs_marker));
        if is_explicit && may_command && !state.select(|it| it.data().is_none()).is_empty() {
            actions.push(Action::Mark);
        }
        // The servers with data may be unreachable. Without markers, this is etcd's rule.
        let majorities = willing
            .subsets()
            .filter(|it| may_begin && it.len() >= MAJORITY);
        actions.extend(majorities.map(|founders| Action::Bootstrap { founders }));
        // Only earlier releases fork, but their forks still meet the ensembles that they have left.
        let may_fork = !is_explicit || self.reverts(Revert::LoneStartIgnoresBootstrap);
        for server in 0..SERVERS {
            let Some(data) = state.servers[server].data() else {
                let serving = (0..state.ensembles.len()).filter(|it| state.has_quorum(*it));
                actions.extend(serving.map(|ensemble| Action::Join { server, ensemble }));
                continue;
            };
            if state.lost_disks < self.bounds.lost_disks {
                actions.push(Action::LoseDisk { server });
            }
            if may_begin && may_command {
                actions.push(Action::Recover { server });
            }
            if may_begin && may_fork && state.ensembles[data.ensemble].quorum > 1 {
                actions.push(Action::StartAlone { server });
            }
            if state.servers[server] == Server::Running(data) {
                self.running_actions(state, server, data, actions);
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Mark => {
                next.commands += 1;
                for server in &mut next.servers {
                    if let Server::Empty { has_marker } = server {
                        *has_marker = true;
                    }
                }
            }
            Action::Bootstrap { founders } => {
                next.ensembles.push(Ensemble {
                    parent: None,
                    voters: founders,
                    quorum: MAJORITY,
                    inherited: Set::default(),
                    acknowledged: Set::default(),
                });
                founders
                    .iter()
                    .for_each(|server| next.catch_up(server, state.ensembles.len()));
            }
            Action::Join { server, ensemble } => {
                next.catch_up(server, ensemble);
                let ensemble = &mut next.ensembles[ensemble];
                ensemble.voters = ensemble.voters.with(server);
                ensemble.quorum = MAJORITY;
            }
            Action::Write {
                leader,
                quorum,
                creates,
            } => {
                let (write, at) = (state.writes, state.servers[leader].running()?.ensemble);
                next.writes += 1;
                if creates {
                    next.creates = next.creates.with(write);
                }
                next.ensembles[at].acknowledged = state.ensembles[at].acknowledged.with(write);
                next.catch_up(leader, at);
                for follower in quorum.iter() {
                    let (data, stored) = (
                        next.servers[follower].running()?,
                        next.ensembles[at].history(),
                    );
                    next.servers[follower] = Server::Running(Data { stored, ..data });
                }
            }
            Action::CatchUp { server } => {
                next.catch_up(server, state.servers[server].running()?.ensemble)
            }
            Action::Restart { server } => {
                let data = state.servers[server].running()?;
                let applied = state.ensembles[data.ensemble].inherited;
                next.servers[server] = Server::Running(Data {
                    applied,
                    is_settled: false,
                    ..data
                });
            }
            Action::LoseDisk { server } => {
                next.lost_disks += 1;
                next.leave(server);
            }
            Action::StartAlone { server } => next.renew(server, false),
            Action::Recover { server } => {
                next.commands += 1;
                next.renew(server, true);
            }
            Action::Meet {
                server,
                other,
                wins_tie,
            } => match self.outcome(state, server, other, wins_tie) {
                Some(Verdict::Fenced) => {
                    next.servers[server] = Server::Stopped(state.servers[server].running()?)
                }
                Some(Verdict::GiveWay) => self.give_way(&mut next, server, other),
                _ => return None,
            },
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let property = |invariant: &Invariant| {
            let holds: fn(&Self, &State) -> bool = match invariant {
                Invariant::Durability => |_, state| state.discarded.is_empty(),
                Invariant::OneBootstrap if self.bounds.is_bootstrap_explicit => |_, state| {
                    let used = state
                        .ensembles
                        .iter()
                        .filter(|it| !it.acknowledged.is_empty());
                    used.count() <= state.commands
                },
                Invariant::OnlyCommandsFence => |_, state| state.stops_are_commanded(),
                _ => return None,
            };
            Some(Property::always(invariant.name(), holds))
        };
        self.invariants.iter().filter_map(property).collect()
    }
}

impl Explained for Deployment {
    fn explain(&self, state: &State, action: &Action) -> String {
        let ids = |servers: Set| servers.iter().map(|at| at + 1).collect::<Set>();
        let new = letter(state.ensembles.len());
        match *action {
            Action::Mark => "the operator runs `quorate bootstrap` on the empty servers".to_owned(),
            Action::Bootstrap { founders } => {
                format!("{:?} bootstrap ensemble {new}", ids(founders))
            }
            Action::Join { server, ensemble } => {
                format!("{} joins ensemble {}", server + 1, letter(ensemble))
            }
            Action::Write {
                quorum, creates, ..
            } => {
                let kind = if creates { "a create" } else { "an ACL change" };
                format!("{:?} commit write {}, {kind}", ids(quorum), state.writes)
            }
            Action::CatchUp { server } => format!("{} catches up", server + 1),
            Action::Restart { server } => format!("{} restarts", server + 1),
            Action::LoseDisk { server } => format!("{} loses its disk", server + 1),
            Action::StartAlone { server } => format!(
                "{} starts with only its own line, as ensemble {new}",
                server + 1
            ),
            Action::Recover { server } => {
                format!("`quorate recover` makes ensemble {new} of {}", server + 1)
            }
            Action::Meet {
                server,
                other,
                wins_tie,
            } => {
                let outcome = self.outcome(state, server, other, wins_tie);
                format!("{} meets {}: {outcome:?}", server + 1, other + 1)
            }
        }
    }

    fn summarize(&self, state: &State) -> String {
        let describe = |(id, server): (usize, &Server)| match server {
            Server::Empty { .. } => format!("{id} is empty"),
            Server::Running(data) => format!(
                "{id} runs in {} with writes {:?}",
                letter(data.ensemble),
                data.stored
            ),
            Server::Stopped(data) => format!("{id} of {} has stopped", letter(data.ensemble)),
        };
        let servers: Vec<String> = (1..).zip(&state.servers).map(describe).collect();
        let State {
            commands,
            discarded,
            ..
        } = state;
        format!(
            "{}; commands: {commands}; discarded writes: {discarded:?}",
            servers.join(", ")
        )
    }
}

fn letter(ensemble: usize) -> char {
    char::from(b'A' + ensemble as u8)
}
