//! Membership changes that overlap with failures: servers that miss a change and return, disks that are lost
//! meanwhile, changes that are interrupted, and a server that lists only itself behind a partition.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{Request as Wire, request};
use quorate_workload::{Dice, Manners, Raw, Recorder, Servers};
use rand::RngExt;
use tokio::time::Instant;

use super::acts::{MEMBERS_MAX, PATIENCE, RECOVERY, SETTLED};
use super::books::Change;
use super::clients::write;
use super::operator::Operator;
use super::triggers::{Fault, Moment, members_of};

/// How long the operator repeats a request that fails or has an unknown outcome.
pub(super) const RETRIES: Duration = Duration::from_secs(180);
/// How long a server is observed that must not disturb the ensemble.
const OBSERVATION: Duration = Duration::from_secs(16);

impl Operator {
    /// Adds one or two servers, with a fault during the change.
    pub(super) async fn add_under_faults(&mut self) -> bool {
        if !self.until(PATIENCE, Self::has_converged).await {
            return false;
        }
        let new = self.new_members();
        self.arm_any();
        self.apply_members(&new).await;
        true
    }

    /// A voter misses a membership change, which may remove it, and returns with its old data and file.
    /// Meanwhile another voter may lose its disk.
    pub(super) async fn change_while_down(&mut self) -> bool {
        if !self.is_safe().await || !self.has_converged() {
            return false;
        }
        let (stale, old) = self.one_voter();
        self.stop(stale).await;
        let is_removed = self.members.len() == MEMBERS_MAX || self.random.random_bool(0.4);
        // Before the removal, so that the id is not used again.
        let new = self.new_members();
        match is_removed {
            true => self.retire(stale),
            false => drop(self.absent.insert(stale)),
        }
        if self.random.random_bool(0.3) {
            self.arm_any();
        }
        self.apply_members(&new).await;
        let has_converged = self.until(RECOVERY, Self::has_converged).await;
        self.disarm();
        if self.random.random_bool(0.2) {
            self.start_stale();
        }
        if has_converged && self.voters().len() > 2 && self.random.random_bool(0.8) {
            self.wait(SETTLED).await;
            // Nothing is given up: the loss of one disk must not lose an acknowledged write.
            let wiped = match self.random.random_bool(0.5) {
                true => old[0],
                false => self.one_voter().0,
            };
            self.stop(wiped).await;
            self.wipe(wiped);
            self.stretch(wiped);
            match self.random.random_bool(0.5) {
                true => self.arm_at(self.catch_up_moment()),
                false => self.arm_any(),
            }
            self.write_file(wiped);
            self.start(wiped);
            self.until(PATIENCE, |it| it.serve([&wiped]) && it.is_well())
                .await;
        }
        self.start_stale();
        self.pause(10).await;
        if self.absent.remove(&stale) {
            self.roll_these(&[stale], true).await;
        }
        true
    }

    /// Two servers are added, and a voter is stopped and removed while the joint configuration is in force. A change of one
    /// voter needs no joint configuration.
    pub(super) async fn remove_during_joint(&mut self) -> bool {
        if self.members.len() + 2 > MEMBERS_MAX || !self.is_safe().await || !self.has_converged() {
            return false;
        }
        let new = [self.new_member(), self.new_member()];
        for machine in self.shuffled() {
            self.stretch(machine);
        }
        self.arm(Moment::JointConfiguration, Fault::RemoveVoter);
        self.apply_members(&new).await;
        self.until(PATIENCE, |it| it.trigger.is_none()).await;
        self.disarm();
        self.apply_members(&[]).await;
        true
    }

    /// One server becomes three. The third is stopped or partitioned while it joins, and later has to stand in for the first.
    pub(super) async fn grow_without_third(&mut self) -> bool {
        if !self.observers.is_empty() {
            return false;
        }
        let (first, second, third) = (self.one_voter().0, self.new_member(), self.new_member());
        self.stretch(third);
        self.start_all(&[third]).await;
        let is_replicated_to = self.random.random_bool(0.7);
        if is_replicated_to {
            self.stop(first).await;
            self.write_file(first);
            self.start(first);
            let has_begun = |it: &Self| {
                let server = it.machines[first].server();
                server.is_some_and(|server| members_of(&server).len() > 1)
            };
            self.until(PATIENCE, has_begun).await;
            let span = Duration::from_millis(self.random.random_range(0..400));
            self.wait(span).await;
        }
        match self.random.random_bool(0.5) {
            true => self.cut_off(third),
            false => self.stop(third).await,
        }
        if !is_replicated_to {
            self.roll_these(&[first], false).await;
        }
        self.start_all(&[second]).await;
        let has_grown = |it: &Self| {
            let voters = it.machines[second].server().and_then(|it| it.voters());
            it.serve([&first, &second]) && voters.is_some_and(|it| it.len() == 3)
        };
        // Without `db.autocreate`, nothing permits it to vote before it is admitted.
        let is_tried = self.until(PATIENCE, has_grown).await && self.habits.autocreate;
        if is_tried {
            self.stop(first).await;
        }
        self.end_trouble();
        self.start(third);
        self.tell_clients();
        if is_tried && !self.until(RECOVERY, |it| it.serve([&second, &third])).await {
            self.violation("the third server does not stand in for the first".to_owned());
        }
        self.start(first);
        is_tried
    }

    /// A server's line is removed from the files, and restored while the ensemble removes the server.
    pub(super) async fn revert_removal(&mut self) -> bool {
        if !self.is_safe().await || !self.has_converged() {
            return false;
        }
        let (kept, others) = self.one_voter();
        let id = self.id_of(kept).unwrap_or_default();
        self.members.remove(&id);
        self.arm_at(Moment::JointConfiguration);
        for machine in &others {
            self.stop(*machine).await;
            self.write_file(*machine);
            self.start(*machine);
            let is_over = |it: &Self| it.trigger.is_none() || it.serve([machine]);
            self.until(PATIENCE, is_over).await;
        }
        self.until(PATIENCE, |it| it.trigger.is_none()).await;
        self.note(&format!("the line of server {id} is restored"));
        self.members.insert(id, kept);
        self.stop_all(false).await;
        true
    }

    /// Servers that were removed start again with their data and their old files.
    pub(super) async fn return_removed(&mut self) -> bool {
        if self.retired.is_empty() {
            return false;
        }
        self.start_stale();
        self.pause(5).await;
        if let Some(leader) = self.leader() {
            self.roll_these(&[leader], true).await;
        }
        self.pause(10).await;
        true
    }

    /// A partitioned voter restarts with only its own line. The majority has to keep serving when the partition
    /// heals. With its lines corrected, the server rejoins only if no client has written to it.
    pub(super) async fn standalone_behind_partition(&mut self) -> bool {
        if !self.is_safe().await || !self.has_converged() || !self.all_have_the_lines() {
            return false;
        }
        let (lone, others) = self.one_voter();
        let id = self.id_of(lone).unwrap_or_default();
        let mut majority = self.members.clone();
        majority.remove(&id);
        self.tell(0, &majority);
        self.stop(lone).await;
        self.pause(5).await;
        self.cut_off(lone);
        let lines = self.lines_of(&BTreeMap::from([(id, lone)]));
        self.machines[lone].write_file(id, &lines);
        self.start(lone);
        let name = self.machines[lone].name.clone();
        if self.until(OBSERVATION, |it| it.serve([&lone])).await {
            self.violation(format!("{name} serves without its ensemble"));
        }
        self.until(PATIENCE, |it| it.serve(&others)).await;
        self.end_trouble();
        self.note("the partition heals");
        self.expect_undisturbed(&others, lone).await;
        self.roll_these(&[lone], false).await;
        if !self.until(RECOVERY, |it| it.serve([&lone])).await {
            self.violation(format!("{name} does not rejoin with corrected lines"));
        }
        self.tell_clients();
        true
    }

    /// Reports a violation if one of `serving` stops serving while `cause` runs beside them.
    pub(super) async fn expect_undisturbed(&mut self, serving: &[usize], cause: usize) {
        if self.until(OBSERVATION, |it| !it.serve(serving)).await {
            let name = &self.machines[cause].name;
            self.violation(format!(
                "an ensemble with a live quorum has stopped serving because of {name}"
            ));
        }
    }

    /// One or two new members, as far as there is room for them. Their links are usually slow.
    fn new_members(&mut self) -> Vec<usize> {
        let room = (MEMBERS_MAX - self.members.len()).min(self.voters().len() - 1);
        let count = room.min(1 + usize::from(self.random.random_bool(0.7)));
        let new: Vec<usize> = (0..count).map(|_| self.new_member()).collect();
        for machine in &new {
            self.stretch(*machine);
        }
        new
    }

    /// Starts the `new` members and requests the desired membership, by `reconfig` or by a rolling restart.
    async fn apply_members(&mut self, new: &[usize]) {
        if self.habits.reconfig_enabled {
            self.start_all(new).await;
            self.reconfig(None).await;
        } else {
            let mut old = self.shuffled();
            old.retain(|it| !new.contains(it));
            let is_first = self.random.random_bool(0.5);
            if is_first {
                self.start_all(new).await;
            }
            self.roll_these(&old, true).await;
            if !is_first {
                self.start_all(new).await;
            }
        }
        self.tell_clients();
    }

    /// Kills a member for good. With `reconfigEnabled`, a client requests its removal without waiting.
    pub(super) fn remove_immediately(&mut self, machine: usize) {
        let id = self.id_of(machine).unwrap_or_default();
        self.machines[machine].is_wanted = false;
        self.kill(machine);
        self.retire(machine);
        if self.habits.reconfig_enabled {
            tokio::spawn(self.send_reconfig(incremental(None, Some(id))));
        }
    }

    /// Adds a server by `reconfig`, sometimes before the server runs.
    pub(super) async fn reconfig_add(&mut self) {
        let is_early = self.random.random_bool(0.3) && self.is_safe().await && self.has_converged();
        let (id, machine) = (self.new_id(), self.new_member());
        let line = self.machines[machine].line(&self.habits);
        let request = incremental(Some(format!("{id}={line}")), None);
        if is_early && !self.try_reconfig(request.clone()).await {
            self.violation(format!(
                "reconfig rejects server {id}, which is not running yet, although the new voters have a quorum"
            ));
        }
        self.maybe_interrupt(machine);
        self.start_all(&[machine]).await;
        if !is_early {
            self.reconfig(Some(request)).await;
        }
        self.tell_clients();
    }

    pub(super) async fn reconfig_remove(&mut self) -> bool {
        if !self.until(PATIENCE, Self::has_converged).await {
            return false;
        }
        let gone = self.shuffled()[0];
        let id = self.id_of(gone);
        if self.random.random_bool(0.5) {
            self.arm_at(Moment::JointConfiguration);
        }
        self.retire(gone);
        self.reconfig(Some(incremental(None, id))).await;
        self.until(PATIENCE, Self::has_converged).await;
        self.pause(5).await;
        self.stop(gone).await;
        true
    }

    /// Sends `first`, if given, and then the complete list of desired members until a request succeeds.
    async fn reconfig(&mut self, mut first: Option<request::Reconfig>) {
        let until = Instant::now() + RETRIES;
        while Instant::now() < until {
            let lines = self.lines();
            let all: Vec<String> = lines
                .iter()
                .map(|(id, it)| format!("server.{id}={it}"))
                .collect();
            let complete = request::Reconfig {
                new_members: Some(all.join(",")),
                ..incremental(None, None)
            };
            if self.try_reconfig(first.take().unwrap_or(complete)).await {
                return;
            }
            self.wait(SETTLED).await;
        }
        self.violation(format!("no reconfig has succeeded in {RETRIES:?}"));
    }

    /// Returns true if the request was acknowledged.
    async fn try_reconfig(&mut self, request: request::Reconfig) -> bool {
        let sent = self.send_reconfig(request);
        let is_done = self.attend(sent).await;
        self.note(match is_done {
            true => "reconfig: done",
            false => "reconfig: not done, or not known to be",
        });
        is_done
    }

    fn send_reconfig(&mut self, request: request::Reconfig) -> impl Future<Output = bool> + use<> {
        self.note(&format!("{request:?}"));
        let session = self.session(0);
        async move {
            let mut raw = session.await;
            let sent = raw.send_other("reconfig", &Wire::Reconfig(request));
            let outcome = raw.answer_to(sent.unwrap_or_default(), RECOVERY).await;
            outcome.is_some_and(|outcome| outcome.is_done())
        }
    }

    /// Writes in a session of its own, with `bytes` of random data for a create. Returns true if acknowledged.
    pub(super) async fn write_once(
        &mut self,
        site: usize,
        change: Change,
        path: &str,
        bytes: usize,
    ) -> bool {
        self.note(&format!("{change:?} {path}"));
        let mut data = vec![0; bytes];
        self.random.fill(&mut data[..]);
        let (session, books) = (self.session(site), self.books.clone());
        self.attend(async move {
            let mut raw = session.await;
            let is_done = write(&mut raw, &books, (0, site), change, path, data).await;
            raw.close(SETTLED).await;
            is_done
        })
        .await
    }

    /// A new session with one of a site's servers.
    fn session(&mut self, site: usize) -> impl Future<Output = Raw> + use<> {
        let (network, mut dice) = (self.network_of_client(), Dice::new(self.random.random()));
        let servers = Servers::clone(&self.strings[site].borrow());
        async move {
            let mut raw = Raw::new(0, network, servers, Recorder::new(), Manners::default());
            raw.find_server(&mut dice).await;
            raw
        }
    }

    /// Runs a client's request while the machines are supervised. Returns the default on a timeout.
    pub(super) async fn attend<T: Default>(&mut self, request: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            outcome = request => outcome,
            () = self.wait(RECOVERY) => T::default(),
        }
    }
}

fn incremental(joining: Option<String>, leaving: Option<u8>) -> request::Reconfig {
    request::Reconfig {
        joining,
        leaving: leaving.map(|id| id.to_string()),
        new_members: None,
        config_version: -1,
    }
}
