//! The reconciler's decision: the next safe step from the actual membership towards the desired one.
//!
//! [`next_step`] keeps no state. Everything that a change has achieved is in the replicated membership, so any leader
//! resumes it after any restart. A server gets a vote only after the log has named its data directory and that directory
//! has stored the name. The exception is a single server that grows: as in a founding, all intended voters count at once.

use std::collections::{BTreeMap, BTreeSet};

use super::is_majority;

/// Whether clients see a server as a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Stage {
    Member,
    /// Catches up for a change that is not in effect yet.
    Joining,
    /// Was removed, and still receives entries so that it learns of its removal.
    Leaving,
}

/// One server's place in the membership. `A` is its addresses, which the decisions only compare.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Seat<A> {
    pub(crate) address: A,
    pub(crate) is_observer: bool,
    pub(crate) stage: Stage,
}

/// A membership entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Configuration<A> {
    /// One set, or the old and the new set of a joint configuration.
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// All servers that receive the log.
    pub(crate) seats: BTreeMap<u64, Seat<A>>,
    /// Servers whose data directory is being replaced, with the new incarnation. Each is removed, so that the leader
    /// forgets its replication progress, and added again as a learner.
    pub(crate) returning: BTreeMap<u64, (u64, Seat<A>)>,
}

/// What the leader observes about one server, including itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    /// The incarnation that the log names.
    pub(crate) named: Option<u64>,
    /// The incarnation that answers this leader's heartbeats.
    pub(crate) heard: Option<u64>,
    /// A directory that was found at the server's address in place of the expected one.
    pub(crate) newcomer: Option<u64>,
    /// A process answers at the server's address, whether or not it is a member.
    pub(crate) is_running: bool,
    /// It lacks few entries, if any.
    pub(crate) is_caught_up: bool,
    /// It has stored the current membership and the entry that names it.
    pub(crate) is_informed: bool,
}

impl Peer {
    fn is_live(self) -> bool {
        self.heard.is_some() && self.is_caught_up
    }

    fn is_ready_to_vote(self) -> bool {
        self.is_live() && self.is_informed && self.named == self.heard
    }
}

/// How long the leader has seen the current membership. Only clean-up depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Age {
    New,
    /// Servers that are in contact know that it is committed.
    Announced,
    /// Servers that can be reached have been reached.
    Old,
    /// No client is about to repeat a request that failed.
    Abandoned,
}

/// The members that an operator wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Desired<A> {
    /// All have [`Stage::Member`].
    pub(crate) members: BTreeMap<u64, Seat<A>>,
    /// Wait for running participants to catch up, even if there is a quorum without them.
    pub(crate) waits_for_learners: bool,
}

/// Everything that a step depends on. The leader has applied all committed entries, and `actual` is committed.
#[derive(Clone, Debug)]
pub(crate) struct Observation<'a, A> {
    pub(crate) leader: u64,
    pub(crate) actual: &'a Configuration<A>,
    pub(crate) age: Age,
    pub(crate) peers: &'a BTreeMap<u64, Peer>,
    /// `None` if the current members are the desired ones.
    pub(crate) desired: Option<&'a Desired<A>>,
}

/// What the leader does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step<A> {
    /// The membership is as desired.
    Done,
    /// Commit the second half of a joint configuration.
    LeaveJoint,
    /// This leader has no vote any more.
    HandOver,
    /// Record a member's incarnation in the log.
    Name {
        server: u64,
        incarnation: u64,
    },
    /// Move to this configuration, by joint consensus if more than one voter changes. It has one set of voters.
    Change(Purpose, Configuration<A>),
    Wait(Obstacle),
}

/// Why the configuration changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Withdraws the vote of a replaced directory, or removes it.
    Evict(u64),
    /// Adds the new directory as a learner.
    Readmit(u64),
    /// Adds learners for the desired members.
    Prepare(BTreeSet<u64>),
    /// Puts the desired members into effect.
    Apply,
    Promote(BTreeSet<u64>),
    /// Marks learners as leaving that no change needs any more.
    Dismiss(BTreeSet<u64>),
    /// Removes leaving servers.
    Forget(BTreeSet<u64>),
    /// Corrects the stage of voters, which earlier releases could leave behind.
    Repair,
}

/// Why no step is possible yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// This participant has to start, or to catch up.
    Learner(u64),
    /// Too few of the desired participants are live.
    NoQuorum { live: usize, participants: usize },
}

/// Decides the next step.
pub(crate) fn next_step<A: Clone + Eq>(now: &Observation<'_, A>) -> Step<A> {
    if now.actual.voters.len() != 1 {
        return Step::LeaveJoint;
    }
    if !now.actual.votes(now.leader) {
        return Step::HandOver;
    }
    let urgent = now.continue_replacement();
    let urgent = urgent.or_else(|| now.begin_replacement());
    if let Some(step) = urgent.or_else(|| now.name()).or_else(|| now.repair()) {
        return step;
    }
    // A change that has to wait must not hold up the steps that may end its wait.
    let obstacle = match now.desired.and_then(|desired| now.approach(desired)) {
        Some(Step::Wait(obstacle)) => Some(obstacle),
        Some(step) => return step,
        None => None,
    };
    let step = now.promote().or_else(|| now.dismiss());
    step.or_else(|| now.forget()).unwrap_or_else(|| {
        let learner = || now.actual.learners().next().map(Obstacle::Learner);
        obstacle.or_else(learner).map_or(Step::Done, Step::Wait)
    })
}

impl<A: Clone + Eq> Configuration<A> {
    pub(crate) fn votes(&self, server: u64) -> bool {
        self.voters.iter().any(|set| set.contains(&server))
    }

    /// Returns true if the members that clients see are exactly these.
    pub(crate) fn has_members(&self, members: &BTreeMap<u64, Seat<A>>) -> bool {
        let own = self.seats.iter();
        own.filter(|(_, seat)| seat.stage == Stage::Member)
            .eq(members)
    }

    /// Participants that have no vote yet.
    fn learners(&self) -> impl Iterator<Item = u64> {
        let members = self.at(Stage::Member);
        members.filter(|id| !self.seats[id].is_observer && !self.votes(*id))
    }

    fn at(&self, stage: Stage) -> impl Iterator<Item = u64> {
        let seats = self.seats.iter();
        seats.filter_map(move |(id, seat)| (seat.stage == stage).then_some(*id))
    }

    fn set_stage(&mut self, servers: &BTreeSet<u64>, stage: Stage) {
        for (_, seat) in self.seats.iter_mut().filter(|(id, _)| servers.contains(id)) {
            seat.stage = stage;
        }
    }
}

impl<A: Clone + Eq> Observation<'_, A> {
    fn peer(&self, server: u64) -> Peer {
        self.peers.get(&server).copied().unwrap_or_default()
    }

    fn change(&self, purpose: Purpose, edit: impl FnOnce(&mut Configuration<A>)) -> Step<A> {
        let mut next = self.actual.clone();
        edit(&mut next);
        Step::Change(purpose, next)
    }

    /// A replacement withdraws the vote, removes the server, names the new directory, and adds it as a learner.
    fn continue_replacement(&self) -> Option<Step<A>> {
        let (&server, (incarnation, seat)) = self.actual.returning.first_key_value()?;
        let incarnation = *incarnation;
        Some(if server == self.leader {
            // Its old directory came back and was elected in the joint configuration. The new one can ask again.
            self.change(Purpose::Repair, |next| {
                next.returning.remove(&server);
            })
        } else if self.actual.seats.contains_key(&server) {
            self.change(Purpose::Evict(server), |next| evict(next, server))
        } else if self.peer(server).named < Some(incarnation) {
            Step::Name {
                server,
                incarnation,
            }
        } else {
            self.change(Purpose::Readmit(server), |next| {
                next.returning.remove(&server);
                next.seats.insert(server, seat.clone());
            })
        })
    }

    fn begin_replacement(&self) -> Option<Step<A>> {
        let mut others = self
            .actual
            .seats
            .iter()
            .filter(|(id, _)| **id != self.leader);
        others.find_map(|(&server, seat)| {
            let peer = self.peer(server);
            let is_replaced = |new: &u64| peer.heard.is_none() && peer.named < Some(*new);
            let incarnation = peer.newcomer.filter(is_replaced)?;
            Some(self.change(Purpose::Evict(server), |next| {
                next.returning.insert(server, (incarnation, seat.clone()));
                evict(next, server);
            }))
        })
    }

    fn name(&self) -> Option<Step<A>> {
        // A standalone server has no peer that could mistake another directory for it.
        let has_peers = self.actual.seats.len() > 1;
        let mut servers = self.actual.seats.keys().filter(|_| has_peers);
        servers.find_map(|&server| {
            let peer = self.peer(server);
            let incarnation = peer.heard.filter(|_| peer.named.is_none())?;
            Some(Step::Name {
                server,
                incarnation,
            })
        })
    }

    fn repair(&self) -> Option<Step<A>> {
        let passing = self.actual.at(Stage::Joining);
        let passing = passing.chain(self.actual.at(Stage::Leaving));
        let stuck: BTreeSet<u64> = passing.filter(|id| self.actual.votes(*id)).collect();
        (!stuck.is_empty()).then(|| {
            self.change(Purpose::Repair, |next| {
                next.set_stage(&stuck, Stage::Member);
            })
        })
    }

    /// The next step towards other members; `None` if they are the actual ones.
    fn approach(&self, desired: &Desired<A>) -> Option<Step<A>> {
        if self.actual.has_members(&desired.members) {
            return None;
        }
        let participants = desired.members.iter().filter(|(_, seat)| !seat.is_observer);
        let participants: BTreeSet<u64> = participants.map(|(id, _)| *id).collect();
        let is_running = |id: u64| self.peer(id).is_running || self.peer(id).heard.is_some();
        let joining = |id: u64| Seat {
            stage: Stage::Joining,
            ..desired.members[&id].clone()
        };
        // Members, including observers that are to vote, receive the log already.
        let is_prepared = |id: u64| {
            let seat = self.actual.seats.get(&id);
            seat.is_some_and(|seat| seat.stage == Stage::Member || *seat == joining(id))
        };
        let mut new = participants.clone();
        new.retain(|id| is_running(*id) && !is_prepared(*id));
        if !new.is_empty() {
            return Some(self.change(Purpose::Prepare(new.clone()), |next| {
                next.seats.extend(new.iter().map(|id| (*id, joining(*id))));
            }));
        }
        let (voters, learners): (BTreeSet<u64>, BTreeSet<u64>) = participants
            .iter()
            .partition(|id| self.actual.votes(**id) || self.peer(**id).is_ready_to_vote());
        let live = voters.iter().filter(|id| self.peer(**id).is_live()).count();
        let has_quorum = is_majority(live, participants.len());
        let coming = learners.iter().find(|id| is_running(**id));
        if let Some(learner) = coming.filter(|_| desired.waits_for_learners || !has_quorum) {
            return Some(Step::Wait(Obstacle::Learner(*learner)));
        }
        if !has_quorum {
            let participants = participants.len();
            return Some(Step::Wait(Obstacle::NoQuorum { live, participants }));
        }
        // Otherwise only two of three would vote, and the third could not stand in for a lost one.
        let is_founding = self.actual.voters[0].len() == 1;
        let voters = if is_founding { participants } else { voters };
        Some(self.change(Purpose::Apply, |next| {
            next.voters = vec![voters];
            for seat in next.seats.values_mut() {
                seat.stage = Stage::Leaving;
            }
            next.seats.extend(desired.members.clone());
        }))
    }

    fn promote(&self) -> Option<Step<A>> {
        let learners = self.actual.learners();
        let ready: BTreeSet<u64> = learners
            .filter(|id| self.peer(*id).is_ready_to_vote())
            .collect();
        (!ready.is_empty()).then(|| {
            self.change(Purpose::Promote(ready.clone()), |next| {
                next.voters[0].extend(&ready);
            })
        })
    }

    /// A learner that still catches up stays, so that a request that timed out succeeds when it is repeated.
    fn dismiss(&self) -> Option<Step<A>> {
        let is_wanted = |id: &u64| self.desired.is_some_and(|it| it.members.contains_key(id));
        let is_due = |id: &u64| match self.peer(*id) {
            Peer { heard: None, .. } => self.age >= Age::Old,
            peer => peer.is_caught_up && self.age >= Age::Abandoned,
        };
        let joining = self.actual.at(Stage::Joining);
        let unwanted: BTreeSet<u64> = joining.filter(|id| !is_wanted(id) && is_due(id)).collect();
        (!unwanted.is_empty()).then(|| {
            self.change(Purpose::Dismiss(unwanted.clone()), |next| {
                next.set_stage(&unwanted, Stage::Leaving);
            })
        })
    }

    fn forget(&self) -> Option<Step<A>> {
        let leaving: BTreeSet<u64> = self.actual.at(Stage::Leaving).collect();
        let is_told = |id: &u64| self.peer(*id).is_informed || self.peer(*id).heard.is_none();
        let is_due =
            self.age >= Age::Old || (self.age >= Age::Announced && leaving.iter().all(is_told));
        (is_due && !leaving.is_empty()).then(|| {
            self.change(Purpose::Forget(leaving.clone()), |next| {
                next.seats.retain(|id, _| !leaving.contains(id));
            })
        })
    }
}

/// Withdraws a server's vote, or removes it if it has none: a voter first has to become a learner.
fn evict<A>(next: &mut Configuration<A>, server: u64) {
    if !next.voters[0].remove(&server) {
        next.seats.remove(&server);
    }
}

#[cfg(test)]
mod tests;
