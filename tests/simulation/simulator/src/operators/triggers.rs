//! Faults that fire on protocol events.
//!
//! The steps of a membership change last milliseconds, so a fault at a random time almost never hits one. A
//! `Trigger` waits for a [`Moment`] and injects its [`Fault`] there. Moments are derived from applied entries,
//! the servers' public accessors and their disks, never from log messages.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_server::Server;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::Instant;

use super::operator::Operator;
use crate::network::ways_between;

/// How often the servers are polled while a trigger is armed.
pub(super) const POLL: Duration = Duration::from_millis(2);

quorate_checker::listed! {
    /// A protocol event that a fault can be timed against.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Moment {
        /// A server that is catching up has received part of the leader's committed log.
        LogReplay,
        /// A server that is catching up has received part of a snapshot.
        SnapshotTransfer,
        /// The leader replicates to a learner that is to become a voter.
        LearnerCatchUp,
        /// The leader has appended the entry that promotes a learner, and has not committed it.
        Promotion,
        /// A joint configuration is committed, and the final one is not. A change of one voter needs none, and counts while
        /// it is not committed.
        JointConfiguration,
        /// A founder has stored a promise in its ledger.
        PromiseStored,
        /// A founder has accepted a founding record.
        RecordAccepted,
        /// A founder has installed its first snapshot.
        FirstSnapshot,
        /// The new ensemble has its first leader.
        FirstElection,
        /// The new ensemble has acknowledged its first write.
        FirstWrite,
        /// A founder is about to make one of its first changes to its disk. This reaches into the steps between the events.
        DiskWrite,
    }
}

impl Moment {
    /// The events of a [founding](super::founding).
    pub const OF_FOUNDING: [Self; 6] = [
        Self::PromiseStored,
        Self::RecordAccepted,
        Self::FirstSnapshot,
        Self::FirstElection,
        Self::FirstWrite,
        Self::DiskWrite,
    ];
}

quorate_checker::listed! {
    /// What happens at a [`Moment`]. The subject is the server that the event is about.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Fault {
        /// The subject and all stale servers are partitioned from the rest. Stale servers that are down start.
        PartitionSubject,
        PartitionLeader,
        KillSubject,
        KillLeader,
        /// The leader shuts down cleanly, and its supervisor starts it again.
        RestartLeader,
        PowerCutOfSubject,
        PowerCutOfAll,
        /// A voter stops for good, and the operator removes it.
        RemoveVoter,
        /// The subject and the founders that have come furthest, a minority, are partitioned from the rest.
        PartitionFounders,
        /// That minority stays down, and all other voters start. They have to finish the founding.
        SwapMajority,
    }
}

impl Fault {
    /// The faults that leave the desired members unchanged, by their weight.
    const TRANSIENT: [Self; 9] = [
        Self::PartitionSubject,
        Self::PartitionSubject,
        Self::PartitionLeader,
        Self::KillSubject,
        Self::KillLeader,
        Self::RestartLeader,
        Self::RestartLeader,
        Self::PowerCutOfSubject,
        Self::PowerCutOfAll,
    ];

    /// The faults of a founding, by their weight.
    pub(super) const OF_FOUNDING: [Self; 7] = [
        Self::PartitionSubject,
        Self::PartitionFounders,
        Self::SwapMajority,
        Self::SwapMajority,
        Self::KillSubject,
        Self::PowerCutOfSubject,
        Self::PowerCutOfAll,
    ];
}

/// A fault that waits for its moment.
pub(super) struct Trigger {
    moment: Moment,
    fault: Fault,
    /// Time between the moment and the fault.
    delay: Duration,
    /// The voters when no change was last in flight.
    voters: BTreeSet<u64>,
    /// When the fault is due, and its subject, once the moment has come.
    due: Option<(Instant, usize)>,
}

impl Operator {
    /// Arms a random fault for a random moment, until [`Operator::disarm`].
    pub(super) fn arm_any(&mut self) {
        let catch_up = self.catch_up_moment();
        let moments = [
            catch_up,
            catch_up,
            Moment::LearnerCatchUp,
            Moment::Promotion,
            Moment::JointConfiguration,
        ];
        let moment = moments[self.random.random_range(0..moments.len())];
        self.arm_at(moment);
    }

    /// How an empty server catches up: the log is replayed only as long as no snapshot has replaced its beginning.
    pub(super) fn catch_up_moment(&self) -> Moment {
        match self.habits.compacts_log() {
            true => Moment::SnapshotTransfer,
            false => Moment::LogReplay,
        }
    }

    /// Arms a random fault for `moment`. While there are stale servers, it is more often the one that involves them.
    pub(super) fn arm_at(&mut self, moment: Moment) {
        let has_stale = self.stale().next().is_some();
        let fault = match has_stale && self.random.random_bool(0.5) {
            true => Fault::PartitionSubject,
            false => Fault::TRANSIENT[self.random.random_range(0..Fault::TRANSIENT.len())],
        };
        self.arm(moment, fault);
    }

    pub(super) fn arm(&mut self, moment: Moment, fault: Fault) {
        let is_delayed = moment == Moment::LearnerCatchUp && self.random.random_bool(0.7);
        let delay_ms = self.random.random_range(0..300) * u64::from(is_delayed);
        self.note(&format!("armed: {fault:?} at {moment:?}"));
        self.books.take_joint();
        let voters = self.leader().and_then(|it| self.machines[it].server());
        self.trigger = Some(Trigger {
            moment,
            fault,
            delay: Duration::from_millis(delay_ms),
            voters: voters.and_then(|it| it.voters()).unwrap_or_default(),
            due: None,
        });
    }

    /// Drops a trigger that has not fired, and restores the links that were slowed down.
    pub(super) fn disarm(&mut self) {
        self.trigger = None;
        let ways = std::mem::take(&mut self.slow_ways);
        self.network.slow_down(&ways, None);
    }

    /// Usually slows down the links of a machine until [`Operator::disarm`], which stretches its catch-up.
    pub(super) fn stretch(&mut self, machine: usize) {
        if self.random.random_bool(0.2) {
            return;
        }
        let by = Duration::from_millis(self.random.random_range(5..80));
        let it = &self.machines[machine];
        let ways = ways_between(it.node, self.machines.iter().map(|other| other.node));
        self.note(&format!("the links of {} take {by:?} longer", it.name));
        self.network.slow_down(&ways, Some(by));
        self.slow_ways.extend(ways);
    }

    /// Fires the armed fault if its moment has come.
    pub(super) fn pull_trigger(&mut self) {
        let Some(mut trigger) = self.trigger.take() else {
            return;
        };
        let now = Instant::now();
        if trigger.due.is_none() {
            let subject = self.subject_of(&mut trigger);
            trigger.due = subject.map(|subject| (now + trigger.delay, subject));
        }
        let Some((_, subject)) = trigger.due.filter(|(at, _)| *at <= now) else {
            self.trigger = Some(trigger);
            return;
        };
        self.fire(trigger.moment, trigger.fault, subject);
    }

    pub(super) fn fire(&mut self, moment: Moment, fault: Fault, subject: usize) {
        let name = &self.machines[subject].name;
        self.note(&format!("fired: {fault:?} at {moment:?} of {name}"));
        *self.fired.entry(moment).or_default() += 1;
        self.inject(fault, subject);
    }

    /// The machine that is at the trigger's moment now, if any.
    fn subject_of(&mut self, trigger: &mut Trigger) -> Option<usize> {
        let joint = self.books.take_joint();
        let leader = self.leader()?;
        let server = self.machines[leader].server()?;
        let settled = server.voters();
        let is_changing = settled.is_none();
        if let Some(voters) = settled {
            trigger.voters = voters;
        }
        let catching_up = || {
            self.present().copied().filter(|it| {
                let server = self.machines[*it].server();
                server.is_some_and(|server| !server.node().readiness.is_settled())
            })
        };
        // A server that is to vote, and that does or does not in the leader's newest membership.
        let newcomer = |votes: bool| {
            let (listed, voters) = (members_of(&server), self.voters());
            let mut new = listed
                .iter()
                .filter(|(id, it)| *it == votes && !trigger.voters.contains(id));
            new.find_map(|(id, _)| voters.get(&u8::try_from(*id).ok()?).copied())
        };
        match trigger.moment {
            Moment::LogReplay => catching_up().find(|it| {
                let committed = server.node().log.state().committed.map(|it| it.index);
                self.machines[*it].server().is_some_and(|own| {
                    let last = own.node().log.state().last.map(|it| it.index);
                    let received = own.node().metrics.entries_from_leader.load(Relaxed);
                    received > 0 && last.is_some() && last < committed
                })
            }),
            Moment::SnapshotTransfer => {
                catching_up().find(|it| self.machines[*it].has_partial_snapshot())
            }
            Moment::LearnerCatchUp => newcomer(false),
            Moment::Promotion => {
                newcomer(true).filter(|_| is_changing && !trigger.voters.is_empty())
            }
            Moment::JointConfiguration => {
                let listed = members_of(&server).into_iter();
                let newest: BTreeSet<u64> = listed
                    .filter_map(|(id, votes)| votes.then_some(id))
                    .collect();
                let is_single = newest.symmetric_difference(&trigger.voters).count() == 1;
                let is_joint = joint.contains(&self.machines[leader].disk_id);
                (is_changing && (is_single || is_joint)).then(|| newcomer(true).unwrap_or(leader))
            }
            // No trigger is armed for these: see `watch_founding`.
            Moment::PromiseStored
            | Moment::RecordAccepted
            | Moment::FirstSnapshot
            | Moment::FirstElection
            | Moment::FirstWrite
            | Moment::DiskWrite => None,
        }
    }

    fn inject(&mut self, fault: Fault, subject: usize) {
        let leader = self.leader().unwrap_or(subject);
        let span = Duration::from_millis(self.random.random_range(2_000..20_000));
        match fault {
            Fault::PartitionSubject => {
                let mut side: Vec<usize> = self.stale().collect();
                side.push(subject);
                self.partition(&side, span);
                self.start_stale();
            }
            Fault::PartitionLeader => self.partition(&[leader], span),
            Fault::KillSubject | Fault::KillLeader => {
                let victim = match fault {
                    Fault::KillLeader => leader,
                    _ => subject,
                };
                self.kill(victim);
                self.start_later(victim);
            }
            Fault::RestartLeader => {
                if let Some(program) = &mut self.machines[leader].program {
                    program.stop();
                }
            }
            Fault::PowerCutOfSubject | Fault::PowerCutOfAll => {
                let victims = match fault {
                    Fault::PowerCutOfAll => self.shuffled(),
                    _ => vec![subject],
                };
                for machine in victims {
                    self.cut_power(machine);
                    self.start_later(machine);
                }
            }
            Fault::PartitionFounders => self.partition(&self.leading_minority(subject), span),
            Fault::SwapMajority => self.swap_majority(subject),
            Fault::RemoveVoter => {
                let voters: Vec<usize> = self.voters().into_values().collect();
                if let Some(victim) = voters.choose(&mut self.random).copied() {
                    self.remove_immediately(victim);
                }
            }
        }
    }
}

/// The servers in a server's newest membership, and whether each votes.
pub(super) fn members_of(server: &Server) -> Vec<(u64, bool)> {
    let listed = server.node().membership.listed();
    listed.iter().map(|it| (it.server, it.votes)).collect()
}
