//! Operators' acts: right ones, hasty ones, half ones, and mistakes.
//!
//! Acts that destroy data happen only to an ensemble that is well, unless they are meant to destroy; the books
//! know what may be gone then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::Instant;

use super::machine::{CommandResult, Habits, Machine, OwnLine};
use super::operator::Operator;
use super::triggers::{Moment, members_of};

/// How long an operator waits for an ensemble to be well before the next step.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// How long a server may take to get back what it has lost, and a copy to become an ensemble.
pub(super) const RECOVERY: Duration = Duration::from_secs(60);
/// After that, everything is on all disks.
pub(super) const SETTLED: Duration = Duration::from_secs(2);
/// For so long an operator waits for a new leader before the next server is stopped.
const ELECTION: Duration = Duration::from_secs(10);
/// With five voters there is a quorum that shares only one server with the first three.
pub(super) const MEMBERS_MAX: usize = 5;

quorate_checker::listed! {
    /// One thing that an operator does.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Act {
        /// One server after the other, for whatever reason.
        RollingRestart,
        /// All at once, and started again in another order.
        StopAll,
        /// The same, and all have other addresses then.
        MoveAll,
        /// One server gets another address, and all files the new line.
        Move,
        /// A server calls itself something else in its own line.
        OwnLine,
        /// Lines for one more server.
        Add,
        /// Lines for one server less.
        Remove,
        /// One server becomes three.
        Grow,
        /// The same, and the two new ones start while the other is down.
        GrowWhileDown,
        /// Several become one.
        Shrink,
        /// A disk is lost.
        Wipe,
        /// An older copy of a disk is put back.
        PutBack,
        /// A copy of a server is started beside it.
        Twin,
        /// A copy of the ensemble is started as an ensemble of its own.
        TestCopy,
        /// All disks but one are lost.
        LoseMajority,
        /// All data are thrown away, or nearly.
        BeginAgain,
        /// A disk is lost while another server is behind.
        WipeWhileBehind,
        /// A server follows without a vote, or gets one.
        Observer,
        /// One file is changed by mistake, and put right.
        WrongFile,
        /// A client adds a server.
        ReconfigAdd,
        /// A client removes a server.
        ReconfigRemove,
        /// One or two servers are added, with a fault during the change.
        AddUnderFaults,
        /// A voter misses a membership change and returns, while another one may lose its disk.
        ChangeWhileDown,
        /// A voter is removed during a joint configuration.
        RemoveDuringJoint,
        /// A removal is reverted while it is in flight.
        RevertRemoval,
        /// Removed servers start again with their data.
        ReturnRemoved,
        /// A partitioned voter restarts with only its own line.
        StandaloneBehindPartition,
        /// etcd's `member add`, with `member promote` for a learner.
        MemberAdd,
        /// etcd's `member remove`.
        MemberRemove,
        /// A member is removed, emptied and added again.
        MemberReplace,
        /// Servers of another ensemble with the same ids answer and call at the members' addresses.
        Strangers,
        /// Members lose their disks after membership changes, and start with their original lines or flags.
        OriginalLines,
        /// One server becomes three while the third, which has begun to join, is away. Then the first stops.
        GrowWithoutThird,
    }
}

impl Act {
    /// The acts that change the membership of a running ensemble, or challenge it.
    pub const MEMBERSHIP: [Self; 14] = [
        Self::Grow,
        Self::Remove,
        Self::Wipe,
        Self::ReconfigAdd,
        Self::ReconfigRemove,
        Self::AddUnderFaults,
        Self::ChangeWhileDown,
        Self::RemoveDuringJoint,
        Self::RevertRemoval,
        Self::ReturnRemoved,
        Self::StandaloneBehindPartition,
        Self::MemberAdd,
        Self::MemberRemove,
        Self::MemberReplace,
    ];

    /// Whether the act applies to servers that are configured like this.
    fn suits(self, habits: &Habits) -> bool {
        match self {
            Self::RollingRestart
            | Self::StopAll
            | Self::Wipe
            | Self::PutBack
            | Self::WipeWhileBehind
            | Self::Strangers
            | Self::ReturnRemoved => true,
            Self::OriginalLines => habits.reconfig_enabled,
            Self::MemberAdd | Self::MemberRemove | Self::MemberReplace => habits.has_etcd_flags,
            // These expect empty servers to bootstrap without a command, or were drawn only for such servers.
            Self::GrowWhileDown
            | Self::Shrink
            | Self::LoseMajority
            | Self::BeginAgain
            | Self::StandaloneBehindPartition => habits.autocreate && !habits.has_etcd_flags,
            _ => !habits.has_etcd_flags,
        }
    }

    /// Whether the act applies with this number of voters. `has_room`: another member may be added.
    fn is_for(self, members: usize, has_room: bool, is_reconfigurable: bool) -> bool {
        let by_lines = !is_reconfigurable;
        match self {
            Self::RollingRestart | Self::StopAll | Self::OwnLine => true,
            Self::MoveAll | Self::Move => by_lines,
            Self::Add => by_lines && members > 1 && has_room,
            Self::Remove => by_lines && members > 2,
            Self::Grow | Self::GrowWhileDown | Self::GrowWithoutThird => by_lines && members == 1,
            Self::Shrink => by_lines && members > 1,
            Self::Wipe | Self::PutBack | Self::Twin | Self::Strangers | Self::OriginalLines => {
                members > 2
            }
            Self::TestCopy => members > 1,
            Self::WipeWhileBehind => members == 3,
            Self::Observer => by_lines && members > 1 && (has_room || members < MEMBERS_MAX),
            Self::LoseMajority | Self::BeginAgain | Self::WrongFile => by_lines && members > 2,
            Self::ReconfigAdd => is_reconfigurable && has_room,
            Self::ReconfigRemove => is_reconfigurable && members > 2,
            Self::AddUnderFaults => members > 1 && has_room,
            Self::RemoveDuringJoint => members > 2 && has_room,
            Self::ChangeWhileDown => members > 2,
            Self::RevertRemoval | Self::StandaloneBehindPartition => by_lines && members > 2,
            Self::ReturnRemoved => true,
            Self::MemberAdd => has_room,
            Self::MemberRemove | Self::MemberReplace => members > 2,
        }
    }

    /// Whether it is done to an ensemble that is well, and that has no other trouble meanwhile.
    fn is_for_the_well(self) -> bool {
        matches!(
            self,
            Self::Wipe
                | Self::PutBack
                | Self::Twin
                | Self::TestCopy
                | Self::LoseMajority
                | Self::BeginAgain
                | Self::WipeWhileBehind
                | Self::WrongFile
                | Self::Strangers
                | Self::OriginalLines
                | Self::GrowWithoutThird
        )
    }
}

impl Operator {
    /// Does something that makes sense, and says what. `None`: something that was seen not to work.
    pub async fn act(&mut self, wanted: &[Act]) -> Option<Act> {
        if self.random.random_bool(0.8) {
            self.until_well(PATIENCE).await;
        }
        let (members, reconfigurable) = (self.voters().len(), self.habits.reconfig_enabled);
        let has_room = self.members.len() < MEMBERS_MAX;
        let is_possible = |act: &&Act| {
            act.is_for(members, has_room, reconfigurable)
                && act.suits(&self.habits)
                && (**act != Act::ReturnRemoved || !self.retired.is_empty())
        };
        let possible: Vec<Act> = wanted.iter().filter(is_possible).copied().collect();
        let act = *possible.choose(&mut self.random)?;
        self.note(&format!("-- {act:?}"));
        let trouble_ms = self.trouble_ms;
        let is_done = (!act.is_for_the_well() || self.is_safe().await) && self.perform(act).await;
        if self.trigger.is_some() || !self.slow_ways.is_empty() {
            self.until(PATIENCE, Self::has_converged).await;
            self.disarm();
        }
        for machine in self.retired.clone() {
            self.stop(machine).await;
        }
        self.trouble_ms = trouble_ms;
        is_done.then_some(act)
    }

    async fn perform(&mut self, act: Act) -> bool {
        match act {
            Act::RollingRestart => self.roll().await,
            Act::StopAll => self.stop_all(false).await,
            Act::MoveAll => self.stop_all(true).await,
            Act::Move => self.move_one().await,
            Act::OwnLine => {
                for machine in self.shuffled() {
                    self.rename_own_line(machine);
                }
                self.roll().await;
            }
            Act::Add => self.add().await,
            Act::Remove => return self.remove().await,
            Act::Grow => self.grow().await,
            Act::GrowWhileDown => self.grow_while_down().await,
            Act::GrowWithoutThird => return self.grow_without_third().await,
            Act::Shrink => self.shrink().await,
            Act::Wipe => self.wipe_one().await,
            Act::PutBack => return self.put_back_one().await,
            Act::Twin => self.twin().await,
            Act::TestCopy => self.test_copy().await,
            Act::LoseMajority => self.lose_majority().await,
            Act::BeginAgain => self.begin_again().await,
            Act::WipeWhileBehind => self.wipe_while_behind().await,
            Act::Observer => self.observer().await,
            Act::WrongFile => return self.wrong_file().await,
            Act::ReconfigAdd => self.reconfig_add().await,
            Act::ReconfigRemove => return self.reconfig_remove().await,
            Act::AddUnderFaults => return self.add_under_faults().await,
            Act::ChangeWhileDown => return self.change_while_down().await,
            Act::RemoveDuringJoint => return self.remove_during_joint().await,
            Act::RevertRemoval => return self.revert_removal().await,
            Act::ReturnRemoved => return self.return_removed().await,
            Act::StandaloneBehindPartition => return self.standalone_behind_partition().await,
            Act::MemberAdd => {
                let machine = self.new_machine();
                return self.member_add(machine).await;
            }
            Act::MemberRemove => return self.member_remove().await.is_some(),
            Act::MemberReplace => return self.member_replace().await,
            Act::Strangers => return self.meet_strangers().await,
            Act::OriginalLines => return self.start_with_original_lines().await,
        }
        true
    }

    /// Sometimes stretches the catch-up of a machine, and arms a fault for it.
    pub(super) fn maybe_interrupt(&mut self, machine: usize) {
        if self.random.random_bool(0.6) {
            self.stretch(machine);
            self.arm_any();
        }
    }

    /// Restarts the members one after the other, with the files as they are meant to be; sometimes not
    /// all of them, and sometimes without a look at the one before.
    async fn roll(&mut self) {
        let order = self.shuffled();
        let count = match self.random.random_bool(0.15) {
            true => self.random.random_range(0..order.len()),
            false => order.len(),
        };
        let is_patient = self.random.random_bool(0.7);
        self.roll_these(&order[..count], is_patient).await;
        if count < order.len() {
            self.note("the rest is put off");
        }
    }

    pub(super) async fn roll_these(&mut self, order: &[usize], is_patient: bool) {
        for machine in order {
            if self.retired.contains(machine) {
                continue;
            }
            self.stop(*machine).await;
            self.write_file(*machine);
            self.pause(2).await;
            if self.retired.contains(machine) {
                continue;
            }
            self.start(*machine);
            if is_patient {
                self.until(PATIENCE, |it| it.serve([machine])).await;
            } else {
                self.pause(3).await;
            }
        }
    }

    /// Stops all members, in some order.
    pub(super) async fn stop_members(&mut self) {
        let all = self.shuffled();
        self.stop_these(&all).await;
    }

    pub(super) async fn stop_all(&mut self, moves: bool) {
        self.stop_members().await;
        let all = self.shuffled();
        if moves {
            for machine in &all {
                self.move_machine(*machine);
            }
            self.tell_clients();
        }
        self.start_all(&all).await;
    }

    /// Starts members that are down, with the files as they are meant to be.
    pub(super) async fn start_all(&mut self, order: &[usize]) {
        for machine in order {
            self.write_file(*machine);
            self.start(*machine);
            self.pause(4).await;
        }
    }

    async fn move_one(&mut self) {
        let order = self.shuffled();
        let (first, rest) = order.split_first().expect("an ensemble has members");
        self.stop(*first).await;
        self.move_machine(*first);
        self.write_file(*first);
        self.start(*first);
        self.tell_clients();
        let is_patient = self.random.random_bool(0.5);
        self.roll_these(rest, is_patient).await;
    }

    async fn add(&mut self) {
        let old = self.shuffled();
        let new = [self.new_member()];
        self.maybe_interrupt(new[0]);
        let is_first = self.random.random_bool(0.5);
        if is_first {
            self.start_all(&new).await;
        }
        let is_patient = self.random.random_bool(0.7);
        self.roll_these(&old, is_patient).await;
        if !is_first {
            self.start_all(&new).await;
        }
        self.tell_clients();
    }

    async fn remove(&mut self) -> bool {
        let gone = self.shuffled()[0];
        if !self.until(PATIENCE, Self::has_converged).await {
            return false;
        }
        self.wait(SETTLED).await;
        let disks = self.disks();
        self.retire(gone);
        if self.random.random_bool(0.5) {
            self.arm_at(Moment::JointConfiguration);
        }
        if self.random.random_bool(0.5) {
            self.stop(gone).await;
        }
        let rest = self.shuffled();
        self.roll_these(&rest, true).await;
        self.stop(gone).await;
        self.books.destroy(&disks, &[self.machines[gone].disk_id]);
        true
    }

    /// Of those that vote.
    fn disks(&self) -> Vec<usize> {
        let voters = self.voters();
        let voters = voters.values();
        voters.map(|it| self.machines[*it].disk_id).collect()
    }

    /// One that votes, and all other members.
    pub(super) fn one_voter(&mut self) -> (usize, Vec<usize>) {
        let voters = self.voters();
        let mut order = self.shuffled();
        let mut votes = order.iter();
        let first = votes.position(|it| voters.values().any(|voter| voter == it));
        let first = order.remove(first.expect("an ensemble has voters"));
        (first, order)
    }

    /// Two blank servers beside one that has data.
    async fn grow(&mut self) {
        let (first, observers) = self.one_voter();
        let new = [self.new_member(), self.new_member()];
        self.maybe_interrupt(new[0]);
        self.tell_clients();
        let is_first = self.random.random_bool(0.5);
        if is_first {
            self.start_all(&new).await;
        }
        self.roll_these(&[first], false).await;
        if !is_first {
            self.start_all(&new).await;
        }
        self.roll_these(&observers, false).await;
    }

    /// Two blank servers start before the one that has data, and must wait for it.
    async fn grow_while_down(&mut self) {
        self.trouble_ms = 0;
        let (first, observers) = self.one_voter();
        self.stop(first).await;
        let new = [self.new_member(), self.new_member()];
        if self.random.random_bool(0.5) {
            self.tell_clients();
        }
        self.start_all(&new).await;
        if self.until(PATIENCE, |it| it.serve(&new)).await {
            self.violation("empty servers serve while the one with data is down".to_owned());
        }
        self.start_all(&[first]).await;
        self.until(PATIENCE, |it| it.serve(&new)).await;
        self.tell_clients();
        self.roll_these(&observers, false).await;
    }

    /// Mostly the server that is kept is stopped last, as the manual says: then nothing is lost. Otherwise
    /// it lacks what the others have confirmed without it.
    async fn shrink(&mut self) {
        let (mut left, mut others) = self.one_voter();
        // Whose disk is empty has nothing to go on with, and people look before they choose.
        let has_data =
            |it: &Self, machine: usize| it.books.held(it.machines[machine].disk_id).is_anything();
        if !has_data(self, left) {
            let voters = self.voters();
            let votes = |machine: usize| voters.values().any(|voter| *voter == machine);
            let full = others
                .iter_mut()
                .find(|it| votes(**it) && has_data(self, **it));
            if let Some(full) = full {
                std::mem::swap(full, &mut left);
            }
        }
        if self.random.random_bool(0.7) && self.is_safe().await {
            self.note(&format!("{} is stopped last", self.machines[left].name));
            for (number, machine) in others.iter().enumerate() {
                self.stop(*machine).await;
                // One of the rest has to lead, if they can still be an ensemble, and the others have what it has.
                let rest = &others[number + 1..];
                let is_led = |it: &Self| it.leads(left) || rest.iter().any(|one| it.leads(*one));
                self.until(ELECTION, is_led).await;
                self.wait(SETTLED).await;
            }
            self.stop(left).await;
        } else {
            self.stop_members().await;
            self.books.go_on_from(self.machines[left].disk_id);
        }
        let is_recovered = has_data(self, left);
        match is_recovered {
            true => self.recover(left),
            false => self.wipe(left),
        }
        self.go_on_alone(left).await;
        // Nobody finds one that calls itself localhost: it warns of that.
        let is_found = self.machines[left].own_line != OwnLine::Localhost;
        if is_found && self.random.random_bool(0.5) && self.is_safe().await {
            self.forget_to_empty(left, &others, is_recovered).await;
        }
    }

    /// Servers that are no members any more run again for a while, with the files and disks that they had.
    /// After `recover` they are fenced. Otherwise they may serve their own history, which no client is told of.
    async fn forget_to_empty(&mut self, left: usize, others: &[usize], are_fenced: bool) {
        self.note("the others are started again as they were");
        for machine in others {
            self.books.try_out(self.machines[*machine].disk_id);
            self.start(*machine);
            self.pause(4).await;
        }
        self.expect_undisturbed(&[left], others[0]).await;
        self.pause(15).await;
        for machine in others {
            if are_fenced && self.serve([machine, &left]) {
                let name = &self.machines[*machine].name;
                self.violation(format!("{name} serves, with the data that were given up"));
            }
            self.stop(*machine).await;
        }
    }

    /// All servers are down, and one of them is all that is left.
    async fn go_on_alone(&mut self, machine: usize) {
        let id = self.id_of(machine).unwrap_or(1);
        self.members = BTreeMap::from([(id, machine)]);
        self.observers.clear();
        self.retired.clear();
        self.tell_clients();
        self.start_all(&[machine]).await;
        // Each step is looked at before the next, as the manual says: with other companions in its lines before
        // it has left the old ones, it would miss those for ever.
        self.until_well(PATIENCE).await;
    }

    /// Whether data may be destroyed: all is well, and everybody has everything.
    pub(super) async fn is_safe(&mut self) -> bool {
        self.trouble_ms = 0;
        let is_safe = |it: &Self| it.is_well() && it.has_no_learner();
        let was_safe = self.until(PATIENCE, is_safe).await;
        self.wait(SETTLED).await;
        was_safe && is_safe(self)
    }

    /// Whether no server is waiting for its vote, and no former member still has one.
    fn has_no_learner(&self) -> bool {
        let leader = self.leader().and_then(|it| self.machines[it].server());
        leader.is_some_and(|leader| {
            let (listed, voters) = (members_of(&leader), self.voters());
            let is_as_desired = |(id, votes): &(u64, bool)| {
                u8::try_from(*id).is_ok_and(|id| voters.contains_key(&id) == *votes)
            };
            leader.voters().is_some() && listed.iter().all(is_as_desired)
        })
    }

    async fn wipe_one(&mut self) {
        let machine = self.shuffled()[0];
        self.lose_disk(machine).await;
        self.wipe(machine);
        self.maybe_interrupt(machine);
        self.restore(machine).await;
    }

    /// A machine that is about to get another disk.
    pub(super) async fn lose_disk(&mut self, machine: usize) {
        self.stop(machine).await;
        self.wait(SETTLED).await;
        let disks = self.disks();
        self.books
            .destroy(&disks, &[self.machines[machine].disk_id]);
    }

    /// Starts it again; whether all are well then.
    async fn restore(&mut self, machine: usize) -> bool {
        self.write_file(machine);
        self.start(machine);
        let is_well = self.until_well(RECOVERY).await;
        self.wait(SETTLED).await;
        is_well
    }

    async fn put_back_one(&mut self) -> bool {
        let machine = self.shuffled()[0];
        let copy = self.copy(machine);
        self.pause(10).await;
        if !self.is_safe().await {
            return false;
        }
        let (has_led, incarnation) = (self.leads(machine), self.incarnation_of(machine));
        self.lose_disk(machine).await;
        let held = self.books.held(self.machines[machine].disk_id);
        self.put_back(machine, &copy);
        let is_well = self.restore(machine).await;
        // A new leader does not know what the one before had on its disk.
        let is_older = copy.held != held && !has_led;
        if is_older && is_well && self.incarnation_of(machine) == incarnation {
            let name = &self.machines[machine].name;
            self.violation(format!("{name} goes on with older data than it had"));
        }
        true
    }

    /// The incarnation that a member's own state names for it.
    fn incarnation_of(&self, machine: usize) -> Option<u64> {
        let it = &self.machines[machine];
        it.server()?
            .inspect(|state| state.incarnation_of(it.read.id.into()))
    }

    /// A copy of a server, with all its files, runs beside it for a while.
    async fn twin(&mut self) {
        let order = self.shuffled();
        let (original, other) = (order[0], order[1]);
        let copy = self.copy(original);
        let twin = self.new_machine();
        self.put_back(twin, &copy);
        self.machines[twin].file = self.machines[original].file.clone();
        self.machines[twin].own_line = self.machines[original].own_line;
        self.start(twin);
        self.pause(10).await;
        if self.random.random_bool(0.5) {
            // An election, in which a server must not vote twice.
            self.stop(other).await;
            self.pause(5).await;
            self.start(other);
        }
        let name = self.machines[twin].name.clone();
        let mut is_noticed = false;
        for _ in 0..10 {
            self.wait(Duration::from_secs(2)).await;
            // It may also have ended at once, with the reason.
            is_noticed |= self.machines[twin].program.is_none()
                || self.has_said(twin, "two processes run as server");
            if self.serve([&twin, &original]) {
                self.violation(format!(
                    "{name} serves with a copy of the data of another server that runs"
                ));
                break;
            }
        }
        if !is_noticed {
            self.violation(format!(
                "{name} runs with a copy of another server's data, and is not told"
            ));
        }
        self.stop(twin).await;
    }

    /// Copies of all members, with lines of their own.
    async fn test_copy(&mut self) {
        let mut copies = BTreeMap::new();
        for (id, machine) in self.members.clone() {
            let files = self.copy(machine);
            let copy = self.new_machine();
            self.put_back(copy, &files);
            self.books.try_out(self.machines[copy].disk_id);
            copies.insert(id, copy);
        }
        let lines = self.lines_of(&copies);
        self.new_site(&copies);
        for (id, copy) in &copies {
            self.machines[*copy].write_file(*id, &lines);
            self.start(*copy);
            self.pause(2).await;
        }
        if !self.until(RECOVERY, |it| it.serve(copies.values())).await {
            self.violation("a copy of the data does not become an ensemble".to_owned());
        }
        // The one ensemble has an election while the other is there.
        let disturbed = self.shuffled()[0];
        self.stop(disturbed).await;
        self.pause(5).await;
        self.start(disturbed);
        self.pause(5).await;
        for copy in copies.values() {
            self.stop(*copy).await;
        }
    }

    /// All disks but one are lost for good. The others are started with empty ones, to see whether that
    /// helps, which it must not; then the one that is left begins a new ensemble.
    async fn lose_majority(&mut self) {
        let (left, lost) = self.one_voter();
        self.retired.clear();
        self.stop_members().await;
        let lost_disks: Vec<usize> = lost.iter().map(|it| self.machines[*it].disk_id).collect();
        self.books.destroy(&self.disks(), &lost_disks);
        let returning = lost[0];
        let old_files = self.copy(returning);
        let wipe_all = |it: &mut Self| lost.iter().for_each(|machine| it.wipe(*machine));
        wipe_all(self);
        if self.random.random_bool(0.6) {
            let all = self.shuffled();
            self.start_all(&all).await;
            self.pause(30).await;
            self.stop_these(&all).await;
            wipe_all(self);
        }
        self.books.go_on_from(self.machines[left].disk_id);
        self.recover(left);
        if self.random.random_bool(0.4) {
            self.go_on_alone(left).await;
        } else {
            let mut others: Vec<usize> = lost[1..].to_vec();
            others.shuffle(&mut self.random);
            others.insert(0, left);
            self.start_all(&others).await;
            // It was not lost after all.
            self.put_back(returning, &old_files);
            self.come_back(returning, &others).await;
        }
    }

    /// `quorate recover`, during which the power may fail.
    pub(super) fn recover(&mut self, machine: usize) {
        self.renew(machine, "recover", Machine::recover);
    }

    /// Runs a command that makes a new ensemble of a disk, and repeats it if the power fails meanwhile.
    pub(super) fn renew(
        &mut self,
        machine: usize,
        verb: &str,
        command: fn(&Machine, &mut SmallRng) -> CommandResult,
    ) {
        self.books.expect_successor(self.machines[machine].disk_id);
        let name = self.machines[machine].name.clone();
        if self.random.random_bool(0.5) {
            let (nth, seed) = (self.random.random_range(1..60), self.random.random());
            self.machines[machine].disk.memory().cut_power_at(nth, seed);
        }
        self.note(&format!("{verb} {name}"));
        if let Err(why) = command(&self.machines[machine], &mut self.random) {
            self.note(&format!("{verb} {name} again, after a power cut: {why}"));
            self.machines[machine].disk.power_on();
            if let Err(why) = command(&self.machines[machine], &mut self.random) {
                self.violation(format!("cannot {verb} {name}: {why}"));
            }
        }
        // What was done has to last.
        self.machines[machine].disk.cut_power();
    }

    /// A server with data of an ensemble that is no more comes back to the one that has taken its place. It
    /// must neither serve nor disturb the others; without its data it is welcome.
    async fn come_back(&mut self, machine: usize, others: &[usize]) {
        let is_well = self.until(RECOVERY, |it| it.serve(others)).await;
        self.wait(Duration::from_secs(5)).await;
        let name = self.machines[machine].name.clone();
        self.note(&format!("{name} comes back with its old data"));
        let begun = Instant::now();
        self.write_file(machine);
        self.start(machine);
        for _ in 0..12 {
            self.wait(Duration::from_secs(2)).await;
            if self.serve([&machine]) {
                self.violation(format!(
                    "{name} serves with data of an ensemble that is no more"
                ));
                break;
            }
        }
        for other in others {
            let it = &self.machines[*other];
            if is_well && (!it.serves() || it.health.since > begun) {
                let what = format!(
                    "{name} has come back with old data, and disturbs {}",
                    it.name
                );
                self.violation(what);
            }
        }
        self.stop(machine).await;
        self.wipe(machine);
        self.start(machine);
    }

    /// The data are not wanted any more, and all servers are emptied. One old disk may come back later.
    async fn begin_again(&mut self) {
        self.retired.clear();
        self.stop_members().await;
        let disks = self.disks();
        self.books.destroy(&disks, &disks);
        let (returning, others) = self.one_voter();
        let (old_files, all) = (self.copy(returning), self.shuffled());
        for machine in &all {
            self.wipe(*machine);
        }
        // Zxids after a `recover` are ahead of the clock for a moment, and clients have seen them.
        self.wait(Duration::from_secs(60)).await;
        self.start_all(&all).await;
        if self.random.random_bool(0.5) && self.is_safe().await {
            self.lose_disk(returning).await;
            self.put_back(returning, &old_files);
            self.come_back(returning, &others).await;
        }
    }

    /// One server is behind, and of the two that have everything one loses its disk. Nothing is lost as long
    /// as the other is there: the one without data must not elect the one that is behind.
    async fn wipe_while_behind(&mut self) {
        let mut order: Vec<usize> = self.voters().into_values().collect();
        order.shuffle(&mut self.random);
        let (behind, wiped, keeper) = (order[0], order[1], order[2]);
        self.cut_off(behind);
        self.pause(15).await;
        self.kill(wiped);
        self.wipe(wiped);
        self.start(wiped);
        self.pause(3).await;
        self.cut_off(keeper);
        self.pause(15).await;
        self.end_trouble();
        self.until_well(RECOVERY).await;
        self.wait(SETTLED).await;
    }

    /// Lines for a server that is to follow without a vote, or to vote from now on.
    async fn observer(&mut self) {
        let mut old = self.shuffled();
        if self.observers.pop_first().is_none() {
            self.observers.insert(self.new_id());
            let new = self.new_member();
            self.stretch(new);
            if self.random.random_bool(0.5) {
                self.start_all(&[new]).await;
            } else {
                old.push(new);
            }
        }
        if self.random.random_bool(0.5) {
            self.arm_any();
        }
        let is_patient = self.random.random_bool(0.7);
        self.roll_these(&old, is_patient).await;
        self.tell_clients();
    }

    /// The file of one server names that one alone, or lacks one of the others, or names one that there is
    /// not. Until it is put right the others stay the ensemble that they are.
    async fn wrong_file(&mut self) -> bool {
        let voters: BTreeSet<u64> = self.voters().into_keys().map(u64::from).collect();
        if !self.all_say(&voters) || !self.all_have_the_lines() {
            return false;
        }
        let (wrong, others) = self.one_voter();
        let id = self.id_of(wrong).unwrap_or_default();
        let mut lines = self.lines();
        match self.random.random_range(0..3) {
            0 => lines.retain(|it, _| *it == id),
            1 => {
                let other = self.id_of(others[0]).unwrap_or_default();
                lines.remove(&other);
            }
            _ => {
                let nobody = self.new_machine();
                let line = self.machines[nobody].line(&self.habits);
                lines.insert(self.new_id(), line);
            }
        }
        self.stop(wrong).await;
        self.machines[wrong].write_file(id, &lines);
        self.start(wrong);
        self.pause(10).await;
        // Whoever leads then may be the one with the wrong file.
        let leader = others.iter().find(|it| self.leads(**it)).copied();
        if let Some(leader) = leader.filter(|_| self.random.random_bool(0.5)) {
            self.stop(leader).await;
            self.pause(5).await;
            self.start(leader);
        }
        self.wait(Duration::from_secs(15)).await;
        if !self.all_say(&voters) {
            self.violation(format!(
                "the members are no longer {voters:?}, though one file alone says so"
            ));
        }
        self.roll_these(&[wrong], true).await;
        true
    }

    /// Whether all members that serve with others, and know who votes, say that these do.
    fn all_say(&self, voters: &BTreeSet<u64>) -> bool {
        let members = self.members.values().map(|it| &self.machines[*it]);
        let mut serving = members.filter(|it| it.serves() && it.read.lines.len() > 1);
        serving.all(|it| {
            let said = it.server().and_then(|server| server.voters());
            said.is_none_or(|said| said == *voters)
        })
    }

    /// Whether all members were started with the lines as they are meant to be.
    pub(super) fn all_have_the_lines(&self) -> bool {
        let lines = self.lines();
        let meant = || lines.iter().map(|(id, line)| (*id, line.observes));
        let mut members = self.members.values();
        members.all(|it| {
            let read = self.machines[*it].read.lines.iter();
            read.map(|(id, line)| (*id, line.observes)).eq(meant())
        })
    }
}
