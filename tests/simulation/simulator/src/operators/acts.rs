//! Operator actions: correct, hasty, incomplete and mistaken ones.
//!
//! Acts that destroy data are applied only to a healthy ensemble, unless data loss is their purpose. In
//! that case the books record which writes may be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::Instant;

use super::machine::{CommandResult, Habits, Machine, OwnLine};
use super::operator::Operator;
use super::triggers::{Moment, members_of};

/// How long the operator waits for the ensemble to become healthy before the next step.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// How long a server may take to recover lost data, and a copy to form an ensemble.
pub(super) const RECOVERY: Duration = Duration::from_secs(60);
/// Time after which all committed entries have reached every disk.
pub(super) const SETTLED: Duration = Duration::from_secs(2);
/// How long the operator waits for a new leader before stopping the next server.
const ELECTION: Duration = Duration::from_secs(10);
/// With five voters there is a quorum that shares only one server with the first three.
pub(super) const MEMBERS_MAX: usize = 5;

quorate_checker::listed! {
    /// An operator action.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Act {
        /// Restarts the servers sequentially.
        RollingRestart,
        /// Stops all servers, then starts them in a different order.
        StopAll,
        /// Like `StopAll`, but every server restarts at a new address.
        MoveAll,
        /// Moves one server to a new address and updates its line in every configuration file.
        Move,
        /// Changes the host name that each server uses in its own `server.N` line.
        OwnLine,
        /// Adds a server by editing the `server.N` lines.
        Add,
        /// Removes a server by editing the `server.N` lines.
        Remove,
        /// Grows one server to three.
        Grow,
        /// Like `Grow`, but the two new servers start while the original one is down.
        GrowWhileDown,
        /// Shrinks the ensemble to one server.
        Shrink,
        /// A disk is lost.
        Wipe,
        /// Restores an older copy of a disk.
        PutBack,
        /// Starts a clone of a server while the original is running.
        Twin,
        /// Starts a copy of the ensemble as a separate ensemble.
        TestCopy,
        /// All disks but one are lost.
        LoseMajority,
        /// Discards all data and bootstraps again. One old disk may return later.
        BeginAgain,
        /// A disk is lost while another server is behind.
        WipeWhileBehind,
        /// Adds an observer, or promotes one to a voter.
        Observer,
        /// Misconfigures one server's file, then corrects it.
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
        /// Servers of another ensemble, with the same IDs, accept and open connections at the members'
        /// addresses.
        Strangers,
        /// Members lose their disks after membership changes, and start with their original lines or flags.
        OriginalLines,
        /// Grows one server to three while the third, which has begun to join, is unavailable. Then stops
        /// the first.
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

    /// Whether the act requires a healthy ensemble and suspends random faults while it runs.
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
    /// Performs and returns a random applicable act from `wanted`. Returns `None` if no act applies or the
    /// chosen one was not completed.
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

    /// Performs a rolling restart with the desired configuration. Sometimes skips members, and sometimes
    /// does not wait for a restarted member to serve.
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

    /// Stops all members in random order.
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

    /// Starts stopped members with the desired configuration.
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

    /// The voters' disks.
    fn disks(&self) -> Vec<usize> {
        let voters = self.voters();
        let voters = voters.values();
        voters.map(|it| self.machines[*it].disk_id).collect()
    }

    /// Returns a random voter and the remaining members.
    pub(super) fn one_voter(&mut self) -> (usize, Vec<usize>) {
        let voters = self.voters();
        let mut order = self.shuffled();
        let mut votes = order.iter();
        let first = votes.position(|it| voters.values().any(|voter| voter == it));
        let first = order.remove(first.expect("an ensemble has voters"));
        (first, order)
    }

    /// Adds two empty servers to a single server that has data.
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

    /// Starts two empty servers before the one that has data. They must wait for it.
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

    /// Shrinks the ensemble to one server. Usually the survivor is stopped last, as the manual recommends,
    /// and nothing is lost. Otherwise it lacks the writes that its peers committed without it.
    async fn shrink(&mut self) {
        let (mut left, mut others) = self.one_voter();
        // An operator would not choose a server with an empty disk as the survivor.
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
                // If the remaining servers still form a quorum, wait until one leads and has replicated its
                // log.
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
        // A server whose own line says `localhost` is unreachable for its peers, and logs a warning about
        // that.
        let is_found = self.machines[left].own_line != OwnLine::Localhost;
        if is_found && self.random.random_bool(0.5) && self.is_safe().await {
            self.forget_to_empty(left, &others, is_recovered).await;
        }
    }

    /// Briefly restarts former members with their old files and disks. After `recover` they must be fenced.
    /// Otherwise they may serve their own history, which no client is directed to.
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

    /// Restarts `machine` as the only member. All servers must be stopped.
    async fn go_on_alone(&mut self, machine: usize) {
        let id = self.id_of(machine).unwrap_or(1);
        self.members = BTreeMap::from([(id, machine)]);
        self.observers.clear();
        self.retired.clear();
        self.tell_clients();
        self.start_all(&[machine]).await;
        // Verify each step before the next, as the manual recommends. If the server got lines for new peers
        // before leaving its old ensemble, it would wait for the old peers forever.
        self.until_well(PATIENCE).await;
    }

    /// Suspends random faults and returns whether data may be destroyed: the ensemble is healthy and fully
    /// replicated.
    pub(super) async fn is_safe(&mut self) -> bool {
        self.trouble_ms = 0;
        let is_safe = |it: &Self| it.is_well() && it.has_no_learner();
        let was_safe = self.until(PATIENCE, is_safe).await;
        self.wait(SETTLED).await;
        was_safe && is_safe(self)
    }

    /// Whether no server is waiting for promotion to voter, and no former member still votes.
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

    /// Stops a machine whose disk is about to be replaced, and records the loss.
    pub(super) async fn lose_disk(&mut self, machine: usize) {
        self.stop(machine).await;
        self.wait(SETTLED).await;
        let disks = self.disks();
        self.books
            .destroy(&disks, &[self.machines[machine].disk_id]);
    }

    /// Restarts the machine and returns whether the ensemble becomes healthy.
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
        // A new leader does not know what its predecessor had on disk.
        let is_older = copy.held != held && !has_led;
        if is_older && is_well && self.incarnation_of(machine) == incarnation {
            let name = &self.machines[machine].name;
            self.violation(format!("{name} goes on with older data than it had"));
        }
        true
    }

    /// A member's incarnation according to its own state.
    fn incarnation_of(&self, machine: usize) -> Option<u64> {
        let it = &self.machines[machine];
        it.server()?
            .inspect(|state| state.incarnation_of(it.read.id.into()))
    }

    /// Briefly runs a clone of a server, with all its files, alongside the original.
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
            // Provoke an election, in which a server must not vote twice.
            self.stop(other).await;
            self.pause(5).await;
            self.start(other);
        }
        let name = self.machines[twin].name.clone();
        let mut is_noticed = false;
        for _ in 0..10 {
            self.wait(Duration::from_secs(2)).await;
            // Exiting immediately with an explanation also counts.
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

    /// Starts copies of all members as a separate ensemble with its own `server.N` lines.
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
        // Provoke an election in the original ensemble while the copy is running.
        let disturbed = self.shuffled()[0];
        self.stop(disturbed).await;
        self.pause(5).await;
        self.start(disturbed);
        self.pause(5).await;
        for copy in copies.values() {
            self.stop(*copy).await;
        }
    }

    /// Destroys all disks but one. Restarting the affected servers with empty disks must not restore
    /// service. The survivor then bootstraps a new ensemble.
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
            // One of the lost disks turns up again.
            self.put_back(returning, &old_files);
            self.come_back(returning, &others).await;
        }
    }

    /// Runs `quorate recover`, possibly interrupted by a power cut.
    pub(super) fn recover(&mut self, machine: usize) {
        self.renew(machine, "recover", Machine::recover);
    }

    /// Runs a command that creates a new ensemble from a disk, and retries it if a power cut interrupts it.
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
        // The command's result must be durable.
        self.machines[machine].disk.cut_power();
    }

    /// Starts a server with data of a defunct ensemble alongside the ensemble that replaced it. The server
    /// must neither serve nor disturb its peers. Once wiped, it may rejoin.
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

    /// Wipes all servers and bootstraps again. One old disk may return later.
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
        // After `recover`, zxids are briefly ahead of the clock, and clients have seen them.
        self.wait(Duration::from_secs(60)).await;
        self.start_all(&all).await;
        if self.random.random_bool(0.5) && self.is_safe().await {
            self.lose_disk(returning).await;
            self.put_back(returning, &old_files);
            self.come_back(returning, &others).await;
        }
    }

    /// Wipes one of the two up-to-date servers while the third lags. Nothing may be lost as long as the
    /// other up-to-date server exists: the empty server must not elect the lagging one.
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

    /// Promotes an observer to a voter by editing the lines, or adds an observer if there is none.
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

    /// Gives one server a file that lists only itself, omits a peer or lists a nonexistent server. The
    /// membership must stay unchanged until the file is corrected.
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
        // The misconfigured server may win the resulting election.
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

    /// Whether all serving, non-standalone members that know the voters report exactly `voters`.
    fn all_say(&self, voters: &BTreeSet<u64>) -> bool {
        let members = self.members.values().map(|it| &self.machines[*it]);
        let mut serving = members.filter(|it| it.serves() && it.read.lines.len() > 1);
        serving.all(|it| {
            let said = it.server().and_then(|server| server.voters());
            said.is_none_or(|said| said == *voters)
        })
    }

    /// Whether all members were started with the desired IDs and roles in their lines.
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
