//! Servers that an ensemble does not expect: those of another ensemble at its members' addresses, and emptied members that
//! know only the addresses of their first start.
//!
//! [`Act::Strangers`](super::Act::Strangers) checks that a quorum is not disturbed at all. [`Neighbours`] come and go throughout a
//! life, whatever else happens, and every other check must still hold.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tempfile::TempDir;
use tokio::time::Instant;

use super::acts::{MEMBERS_MAX, PATIENCE, RECOVERY};
use super::machine::CommandResult;
use super::operator::Operator;
use crate::network::address_of;
use crate::plan::one_of;

/// Longer than empty servers wait for absent ones before they bootstrap.
const TEMPTATION: Duration = Duration::from_secs(20);

quorate_checker::listed! {
    /// Where the data of another ensemble with the same server ids come from.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Kin {
        Unrelated,
        /// From a backup of this ensemble.
        Restored,
        /// From `quorate recover` on a copy of a member's disk, which fences this ensemble if it answers at a member's address.
        Recovered,
    }
}

/// An ensemble that runs beside this one, with a bare majority of its servers.
pub(super) struct Neighbours {
    kin: Kin,
    machines: Vec<usize>,
    /// The members' addresses at which a neighbour answers.
    taken: BTreeSet<SocketAddr>,
    /// The neighbour whose address leads to a member, so that its ensemble calls there.
    calling_for: Option<usize>,
    /// When the calls begin or end.
    next_change: Instant,
}

/// How often strangers have begun to answer, and to call, at a member's address.
#[derive(Clone, Copy, Debug, Default)]
pub struct Met {
    pub answers: u64,
    pub calls: u64,
}

impl Operator {
    /// Starts [`Neighbours`] with the ids 1 to `count`. Copies need a member with data.
    pub(super) async fn start_neighbours(&mut self, kin: Kin, count: usize) {
        let ids = (1..).take(count).collect();
        let Some(machines) = self.start_strangers(kin, ids, count / 2 + 1).await else {
            return;
        };
        self.neighbours = Some(Neighbours {
            kin,
            machines,
            taken: BTreeSet::new(),
            calling_for: None,
            next_change: Instant::now() + Duration::from_millis(self.random.random_range(0..8_000)),
        });
    }

    /// At random, lets the neighbours answer for members that are down, and begin or end their calls.
    pub(super) fn move_neighbours(&mut self, now: Instant) {
        let Some(mut it) = self.neighbours.take() else {
            return;
        };
        let (running, down) = it.machines.split_at(it.machines.len() / 2 + 1);
        // No ensemble is founded beside one with other ids, because that may be about to add its founders.
        let has_same_ids = self.voters().into_keys().eq((1..).take(it.machines.len()));
        let may_answer = it.kin != Kin::Recovered && (has_same_ids || self.leader().is_some());
        if !may_answer {
            for address in std::mem::take(&mut it.taken) {
                self.network.redirect(address, None);
            }
        }
        for (id, member) in self.members.clone() {
            if may_answer
                && self.machines[member].program.is_none()
                && self.random.random_bool(0.3)
                && it.taken.insert(self.peer_address(member))
            {
                let namesake = running.get(usize::from(id) - 1).copied();
                let any = one_of(&mut self.random, running);
                let namesake = namesake.filter(|_| self.random.random_bool(0.6));
                self.lend_address(member, namesake.or(Some(any)));
                self.strangers_met.answers += 1;
            }
        }
        if now >= it.next_change {
            // Calls hold up a bootstrap, so they have to pause.
            let span_ms = if let Some(neighbour) = it.calling_for.take() {
                self.lend_address(neighbour, None);
                12_000..30_000
            } else {
                let neighbour = one_of(&mut self.random, down);
                // A server with the same id would be a member of theirs by every test.
                let mut members = self.members.clone();
                members.remove(&self.machines[neighbour].file.id);
                let members: Vec<usize> = members.into_values().collect();
                if let Some(member) = members.choose(&mut self.random).copied() {
                    it.calling_for = Some(neighbour);
                    self.lend_address(neighbour, Some(member));
                    self.strangers_met.calls += 1;
                }
                500..6_000
            };
            it.next_change = now + Duration::from_millis(self.random.random_range(span_ms));
        }
        self.neighbours = Some(it);
    }

    /// A server that starts gets its address back.
    pub(super) fn reclaim_address(&mut self, machine: usize) {
        let address = self.peer_address(machine);
        if (self.neighbours.as_mut()).is_some_and(|it| it.taken.remove(&address)) {
            self.network.redirect(address, None);
        }
    }

    /// Another ensemble calls at the members' addresses, and answers at that of a member that is down.
    pub(super) async fn meet_strangers(&mut self) -> bool {
        if self.neighbours.is_some()
            || !self.until(PATIENCE, Self::has_converged).await
            || !self.all_have_the_lines()
        {
            return false;
        }
        let (kin, ids) = (one_of(&mut self.random, &Kin::ALL), self.voters());
        let count = ids.len();
        let Some(strangers) = self
            .start_strangers(kin, ids.into_keys().collect(), count)
            .await
        else {
            return false;
        };
        let (down, rest) = self.one_voter();
        let (gone, running) = strangers.split_last().expect("an ensemble has members");
        self.stop_these(&[down, *gone]).await;
        self.until(PATIENCE, |it| it.serve(&rest) && it.leader().is_some())
            .await;
        for _ in 0..2 {
            let (called, answering) = (
                one_of(&mut self.random, &rest),
                one_of(&mut self.random, running),
            );
            self.lend_address(*gone, Some(called));
            self.strangers_met.calls += 1;
            self.pause(3).await;
            if kin != Kin::Recovered {
                self.lend_address(down, Some(answering));
                self.strangers_met.answers += 1;
            }
            self.expect_undisturbed(&rest, answering).await;
            // Usually the member that has the stranger's id.
            let has_id = |it: &&usize| self.id_of(**it) == Some(self.machines[answering].file.id);
            let restarted = rest.iter().find(has_id).copied().unwrap_or(called);
            self.stop(restarted).await;
            self.start(restarted);
            if !self.until(PATIENCE, |it| it.serve(&rest)).await {
                self.violation(
                    "a quorum does not serve after a restart beside a stranger".to_owned(),
                );
            }
            // A server reports that it serves for a while after it has lost its quorum.
            self.until(PATIENCE, |it| it.leader().is_some()).await;
        }
        if kin == Kin::Recovered {
            self.lend_address(down, Some(running[0]));
            if !self.until(PATIENCE, |it| !it.serve(&rest)).await {
                self.violation("an ensemble serves although it has met its successor".to_owned());
            }
            self.stop_members().await;
        }
        self.stop_these(&strangers).await;
        self.lend_address(down, None);
        self.lend_address(*gone, None);
        let all = self.shuffled();
        self.start_all(&all).await;
        true
    }

    /// Makes an ensemble with these ids, and waits until its first `count` servers serve.
    async fn start_strangers(
        &mut self,
        kin: Kin,
        ids: Vec<u8>,
        count: usize,
    ) -> Option<Vec<usize>> {
        self.note(&format!("the strangers are {kin:?}"));
        let strangers = match self.prepare_strangers(kin, ids) {
            Ok(strangers) => strangers,
            Err(why) => {
                self.violation(format!("the strangers got no data: {why}"));
                return None;
            }
        };
        // Empty servers of `quorate serve` bootstrap automatically only if all of them run.
        let needs_all =
            kin == Kin::Unrelated && self.habits.autocreate && !self.habits.has_etcd_flags;
        let running = &strangers[..if needs_all { strangers.len() } else { count }];
        running.iter().for_each(|it| self.start(*it));
        if !self.until(RECOVERY, |it| it.serve(running)).await {
            self.violation(format!("the {kin:?} strangers do not become an ensemble"));
        }
        if running.len() > count {
            self.stop_these(&running[count..]).await;
        }
        Some(strangers)
    }

    /// Makes machines with these ids and lines of their own. The first has data, unless they are unrelated.
    fn prepare_strangers(
        &mut self,
        kin: Kin,
        ids: Vec<u8>,
    ) -> Result<Vec<usize>, Box<dyn std::error::Error>> {
        let strangers: BTreeMap<u8, usize> =
            ids.into_iter().map(|id| (id, self.new_machine())).collect();
        let original = self.voters().into_values().next().unwrap_or_default();
        let scratch = TempDir::new()?;
        let backup = scratch.path().join("backup.tar");
        if kin == Kin::Restored {
            self.machines[original].back_up(&backup)?;
        }
        let lines = self.lines_of(&strangers);
        for (number, (id, machine)) in strangers.iter().enumerate() {
            if (kin, number) == (Kin::Recovered, 0) {
                self.put_back(*machine, &self.copy(original));
            }
            let it = &mut self.machines[*machine];
            it.write_file(*id, &lines);
            // It is no new cluster for `quorate etcd`, unless it is unrelated.
            (it.is_stranger, it.is_added) = (true, kin != Kin::Unrelated);
            self.books.try_out(it.disk_id);
            let prepared: CommandResult = match kin {
                Kin::Unrelated if !self.habits.autocreate => it.write_marker(&self.habits),
                Kin::Restored => it.restore(&backup, &mut self.random),
                Kin::Recovered if number == 0 => it.recover(&mut self.random),
                Kin::Unrelated | Kin::Recovered => Ok(()),
            };
            prepared?;
        }
        Ok(strangers.into_values().collect())
    }

    fn peer_address(&self, machine: usize) -> SocketAddr {
        let it = &self.machines[machine];
        SocketAddr::new(address_of(it.node), it.peer_port)
    }

    /// Makes new connections to the peer address of `owner` reach `to`, or `owner` again.
    fn lend_address(&mut self, owner: usize, to: Option<usize>) {
        let target = to.map(|it| self.peer_address(it));
        self.network.redirect(self.peer_address(owner), target);
        let [owner, to] = [owner, to.unwrap_or(owner)].map(|it| &self.machines[it].name);
        self.note(&format!("{to} answers at the address of {owner}"));
    }

    /// After random membership changes, the oldest members start without their disks, and as they did the first time.
    pub(super) async fn start_with_original_lines(&mut self) -> bool {
        for _ in 0..self.random.random_range(1..=4) {
            if !self.change_one_member().await {
                return false;
            }
        }
        if !self.observers.is_empty() || !self.is_safe().await {
            return false;
        }
        let mut emptied = self.shuffled();
        emptied.sort_unstable();
        let rest = emptied.split_off(self.random.random_range(2..emptied.len()));
        let has_quorum = rest.len() > emptied.len();
        emptied.shuffle(&mut self.random);
        let mut unmounted = Vec::new();
        for machine in &emptied {
            match has_quorum {
                true => self.lose_disk(*machine).await,
                false => self.stop(*machine).await,
            }
            let it = &self.machines[*machine];
            unmounted.push((*machine, it.disk.clone(), it.disk_id));
            self.wipe(*machine);
        }
        for machine in &emptied {
            let it = &mut self.machines[*machine];
            it.file = it.first_file.clone().unwrap_or_else(|| it.file.clone());
            self.start(*machine);
            self.pause(1).await;
        }
        let ensemble = self.machines[rest[0]].ensemble();
        let is_apart = |it: &Self, machine: &usize| {
            let own = it.machines[*machine].ensemble();
            own.is_some() && own != ensemble
        };
        let is_split = |it: &Self| emptied.iter().any(|machine| is_apart(it, machine));
        if self.until(TEMPTATION, is_split).await {
            self.violation(
                "emptied members have founded an ensemble while their own is calling".to_owned(),
            );
        }
        if has_quorum {
            self.roll_these(&emptied, true).await;
            return true;
        }
        self.stop_these(&emptied).await;
        self.note("the disks are mounted again");
        for (machine, disk, disk_id) in unmounted {
            let it = &mut self.machines[machine];
            (it.disk, it.disk_id) = (disk, disk_id);
        }
        self.start_all(&emptied).await;
        true
    }

    /// Adds or removes a member, so that there are three to five. Returns true once that has taken effect.
    async fn change_one_member(&mut self) -> bool {
        let count = self.members.len();
        let removes = count >= MEMBERS_MAX || count > 3 && self.random.random_bool(0.5);
        let is_done = match (removes, self.habits.has_etcd_flags) {
            (true, true) => self.member_remove().await.is_some(),
            (true, false) => self.reconfig_remove().await,
            (false, true) => {
                let machine = self.new_machine();
                self.member_add(machine).await
            }
            (false, false) => {
                self.reconfig_add().await;
                true
            }
        };
        let has_converged = self.until(PATIENCE, Self::has_converged).await;
        self.disarm();
        is_done && has_converged
    }
}
