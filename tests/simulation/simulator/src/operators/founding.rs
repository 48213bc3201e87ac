//! The first start of an ensemble, with faults timed on its events, and the checks of its outcome.
//!
//! - One history: leaders are elected in only one ensemble.
//! - That ensemble has everything that its source acknowledged.
//! - Once the faults stop, a majority of the voters finishes the founding without an operator, and the rest join.
//!
//! Events are read from the disks and from the servers' public accessors, never from log messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::machine::Machine;
use super::operator::Operator;
use super::sources::Source;
use super::triggers::{Fault, Moment};
use super::{AGREEMENT, END};
use crate::plan::one_of;

/// How long faults wait for their events.
const FAULTY: Duration = Duration::from_secs(25);
/// A founder makes about this many changes to its disk before it serves.
const DISK_WRITES: u64 = 70;

/// The circumstances of a founding.
#[derive(Clone, Debug)]
pub struct Founding {
    /// The number of voters.
    pub servers: usize,
    /// Only a majority starts at first, if the entry point permits that.
    pub has_latecomers: bool,
    /// Each fires at most once. The fault at [`Moment::DiskWrite`] is always a power cut.
    pub faults: Vec<(Moment, Fault)>,
}

impl Founding {
    pub(super) fn draw(random: &mut SmallRng) -> Self {
        let faults = (0..random.random_range(1..=4)).map(|_| {
            let moment = one_of(random, &Moment::OF_FOUNDING);
            match moment {
                Moment::DiskWrite => (moment, Fault::PowerCutOfSubject),
                _ => (moment, one_of(random, &Fault::OF_FOUNDING)),
            }
        });
        Self {
            faults: faults.collect(),
            servers: one_of(random, &[3, 3, 5]),
            has_latecomers: random.random_bool(0.4),
        }
    }
}

/// The servers that an entry point needs in order to finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    Majority,
    /// A majority that includes the only server with data.
    MajorityWith {
        holder: usize,
    },
    /// All voters, because at most one has data and no operator has declared the ensemble new.
    All {
        holder: usize,
    },
}

/// The state of a founding that the operator watches.
#[derive(Default)]
pub(super) struct Watch {
    armed: Vec<(Moment, Fault)>,
    /// Members that are kept down.
    down: Vec<usize>,
    /// A fault has changed which members are down.
    has_swapped: bool,
    progress: BTreeMap<usize, Progress>,
    /// The ensembles that have had a leader.
    led: BTreeSet<u64>,
    /// The writes that were acknowledged before the founding, until there is another one.
    earlier_writes: Option<u64>,
}

impl Watch {
    pub(super) fn is_armed(&self) -> bool {
        !self.armed.is_empty()
    }
}

/// How far the founding has come on one disk.
#[derive(Clone, Default)]
struct Progress {
    ledger: Ledger,
    /// The identity file, which is written last when a snapshot is installed.
    identity: Option<Vec<u8>>,
}

/// The parts of the file `founding/ledger` that show progress.
#[derive(Deserialize)]
struct LedgerFile {
    ledger: Ledger,
}

#[derive(Clone, Copy, Default, Deserialize)]
struct Ledger {
    promised: Ballot,
    accepted: Option<IgnoredAny>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Ballot {
    round: u64,
    server: u64,
}

impl Progress {
    fn of(machine: &Machine) -> Self {
        /// The magic number and the format version.
        const HEADER_BYTES: usize = 12;
        let read = |name| {
            let path = machine.disk.data_dir().join(name);
            machine.disk.memory().contents(&path)
        };
        let ledger = read("founding/ledger").map(|bytes| {
            let file = rmp_serde::from_slice::<LedgerFile>(&bytes[HEADER_BYTES..]);
            file.expect("the ledger has its released format").ledger
        });
        Self {
            ledger: ledger.unwrap_or_default(),
            identity: machine
                .identity_file()
                .filter(|_| read("joining").is_none()),
        }
    }

    /// The event that has happened since `before`.
    fn event_since(&self, before: &Self) -> Option<Moment> {
        if self.identity.is_some() && self.identity != before.identity {
            Some(Moment::FirstSnapshot)
        } else if self.ledger.accepted.is_some() && before.ledger.accepted.is_none() {
            Some(Moment::RecordAccepted)
        } else {
            (self.ledger.promised > before.ledger.promised).then_some(Moment::PromiseStored)
        }
    }

    fn rank(&self) -> (bool, bool, Ballot) {
        let Ledger { promised, accepted } = self.ledger;
        (self.identity.is_some(), accepted.is_some(), promised)
    }
}

impl Operator {
    /// Starts the members on their prepared disks, and checks the ensemble that results.
    pub(super) async fn found(&mut self, plan: &Founding, needs: Needs, source: Option<&Source>) {
        self.note(&format!("-- the founding, which needs {needs:?}"));
        self.tell_clients();
        let (order, mut armed) = (self.shuffled(), plan.faults.clone());
        let holder = match needs {
            Needs::Majority => None,
            Needs::MajorityWith { holder } | Needs::All { holder } => Some(holder),
        };
        let mut down = Vec::new();
        if plan.has_latecomers && !matches!(needs, Needs::All { .. }) {
            let last = order.iter().rev().filter(|it| Some(**it) != holder);
            down.extend(last.take(self.minority()));
        }
        for _ in armed.extract_if(.., |(moment, _)| *moment == Moment::DiskWrite) {
            let disk = self.machines[one_of(&mut self.random, &order)]
                .disk
                .memory();
            disk.cut_power_at(
                self.random.random_range(1..DISK_WRITES),
                self.random.random(),
            );
        }
        let progress = |it: &usize| (*it, Progress::of(&self.machines[*it]));
        self.watch = Some(Watch {
            armed,
            down,
            progress: order.iter().map(progress).collect(),
            earlier_writes: Some(self.books.counts().0),
            ..Watch::default()
        });
        for machine in &order {
            self.write_file(*machine);
        }
        let gap_s = one_of(&mut self.random, &[0, 1, 1, 7]);
        for machine in order {
            if self.running().contains(&machine) {
                self.start(machine);
                self.pause(gap_s).await;
            }
        }
        self.until_running_members_write(FAULTY).await;
        let unfired = self.end_founding_faults();

        let has_swapped = self.watch.as_ref().is_some_and(|it| it.has_swapped);
        if (holder.is_none() || !has_swapped) && !self.until_running_members_write(END).await {
            let running = self.running();
            let names: Vec<&String> = running.iter().map(|it| &self.machines[*it].name).collect();
            self.violation(format!(
                "the founding does not finish, although {names:?} are running and connected"
            ));
        }
        self.check_origin(source);

        for (armed, within) in [(unfired, FAULTY), (Vec::new(), END)] {
            let watch = self.watch.get_or_insert_default();
            watch.armed = armed;
            for machine in std::mem::take(&mut watch.down) {
                self.start(machine);
            }
            self.until_running_members_write(within).await;
            self.end_founding_faults();
        }
        self.watch = None;
        if !self.is_well() {
            return self.violation("not all voters have joined the new ensemble".to_owned());
        }
        self.check_origin(source);
        // Now, because later acts may give these writes up.
        let owed = self.books.owed(&self.sites);
        self.until(AGREEMENT, |it| it.problem(&owed).is_none())
            .await;
        if let Some(what) = self.problem(&owed) {
            self.violation(format!("after the founding, {what}"));
        }
    }

    /// Reports the members that serve without the source's acknowledged writes.
    pub(super) fn check_origin(&mut self, source: Option<&Source>) {
        for machine in self.running() {
            let it = &self.machines[machine];
            if let Some((source, server)) = source.zip(it.server().filter(|_| it.serves()))
                && let Some(what) = server.inspect(|state| source.contradiction(state))
            {
                self.violation(format!("after the migration, {} {what}", it.name));
            }
        }
    }

    /// How many voters a majority can do without.
    fn minority(&self) -> usize {
        (self.members.len() - 1) / 2
    }

    /// The members that are not kept down.
    fn running(&self) -> Vec<usize> {
        let is_down = |it: &usize| self.watch.as_ref().is_some_and(|all| all.down.contains(it));
        self.present().copied().filter(|it| !is_down(it)).collect()
    }

    /// Returns true once the running members serve, and another write was acknowledged.
    async fn until_running_members_write(&mut self, within: Duration) -> bool {
        let before = self.books.counts().0;
        let writes = |it: &Self| it.serve(&it.running()) && it.books.counts().0 > before;
        self.until(within, writes).await
    }

    /// Heals the network, and returns the faults that have not fired.
    fn end_founding_faults(&mut self) -> Vec<(Moment, Fault)> {
        self.end_trouble();
        for machine in self.running() {
            self.machines[machine].disk.cancel_power_cut();
        }
        std::mem::take(&mut self.watch.get_or_insert_default().armed)
    }

    /// Checks for a second ensemble, and fires the faults whose events have happened.
    pub(super) fn watch_founding(&mut self) {
        for (moment, subject) in self.founding_events() {
            let armed = &mut self.watch.get_or_insert_default().armed;
            // Events that happen on every server are not always hit on the first one.
            let is_last_chance = matches!(moment, Moment::FirstElection | Moment::FirstWrite);
            if let Some(place) = armed.iter().position(|(at, _)| *at == moment)
                && (is_last_chance || self.random.random_bool(0.7))
            {
                let (_, fault) = armed.remove(place);
                self.fire(moment, fault, subject);
            }
        }
    }

    /// The events since the last call, each with its subject.
    fn founding_events(&mut self) -> Vec<(Moment, usize)> {
        let Some(mut watch) = self.watch.take() else {
            return Vec::new();
        };
        let mut events = Vec::new();
        for machine in self.members.values().copied().collect::<Vec<_>>() {
            let now = Progress::of(&self.machines[machine]);
            let before = watch.progress.insert(machine, now.clone());
            let event = now.event_since(&before.unwrap_or_default());
            events.extend(event.map(|moment| (moment, machine)));
            let ensemble = self.machines[machine].ensemble();
            if ensemble.is_some_and(|it| self.leads(machine) && watch.led.insert(it)) {
                match watch.led.len() {
                    1 => events.push((Moment::FirstElection, machine)),
                    _ => self.violation(format!(
                        "one founding has made the ensembles {:016x?}",
                        watch.led
                    )),
                }
            }
        }
        let writes = self.books.counts().0;
        if let Some(leader) = self.leader()
            && watch.earlier_writes.take_if(|it| writes > *it).is_some()
        {
            events.push((Moment::FirstWrite, leader));
        }
        self.watch = Some(watch);
        events
    }

    /// The largest minority around `subject`, made of the members that have come furthest.
    pub(super) fn leading_minority(&self, subject: usize) -> Vec<usize> {
        let mut members: Vec<usize> = self.members.values().copied().collect();
        members.sort_by_key(|it| (*it == subject, Progress::of(&self.machines[*it]).rank()));
        members.into_iter().rev().take(self.minority()).collect()
    }

    /// Keeps the leading minority down, and starts all other members.
    pub(super) fn swap_majority(&mut self, subject: usize) {
        let down = self.leading_minority(subject);
        for machine in self.shuffled() {
            match down.contains(&machine) {
                true => self.keep_down(machine),
                false => self.start(machine),
            }
        }
        let watch = self.watch.get_or_insert_default();
        (watch.down, watch.has_swapped) = (down, true);
    }
}
