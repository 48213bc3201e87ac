//! Injects and heals faults.
//!
//! The nemesis may inject any fault that the ensemble must survive, and none that it cannot: data
//! is destroyed on few enough servers at a time that a majority of the remaining ones holds all of
//! it. Every fault that actually occurs is counted, because a run without faults proves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use quorate_checker::history::Fault;
use rand::rngs::SmallRng;
use rand::seq::{IndexedMutRandom, IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::ensemble::{Ensemble, node};
use crate::network::{FIRST_CLIENT, Node, Way, ways_between};
use crate::plan::{FaultClass, Plan};
use crate::trace::Trace;

/// How often the nemesis polls for work that is due.
const LOOK: Duration = Duration::from_millis(50);
/// How long an operator takes to notice that a server rejects its disk, and to replace the disk.
const OPERATOR: Duration = Duration::from_secs(3);
/// How long a supervisor waits before restarting a server that has exited.
const SUPERVISOR: Duration = Duration::from_millis(500);

pub struct Nemesis {
    random: SmallRng,
    trace: Trace,
    plan: Plan,
    clients: u32,
    next: BTreeMap<FaultClass, Instant>,
    cures: Vec<Cure>,
    faults: Vec<Fault>,
    /// Servers whose data was destroyed and that have not caught up yet. The value is the zxid to
    /// pass, known once the disk has been replaced.
    damaged: BTreeMap<u64, Option<i64>>,
    /// Servers that may refuse to start because their disks were corrupted.
    flipped: BTreeSet<u64>,
    /// Faults that end when their server restarts, as the server ID and an index into `faults`.
    until_restart: Vec<(u64, usize)>,
}

type Remedy = Box<dyn FnOnce(&mut Nemesis, &mut Ensemble)>;

/// A scheduled repair.
struct Cure {
    at: Instant,
    what: Ill,
    act: Remedy,
    /// Indexes of the faults that this repair ends.
    faults: Vec<usize>,
}

/// The component that a repair applies to.
enum Ill {
    Server(u64),
    /// Some network links are blocked.
    Ways,
    /// The network is slow or lossy.
    Network,
}

impl Nemesis {
    pub fn new(plan: &Plan, clients: u32, trace: Trace) -> Self {
        let mut random = SmallRng::seed_from_u64(plan.seed ^ 0x5851_f42d_4c95_7f2d);
        let now = Instant::now();
        let faults = plan.faults.iter();
        let next = faults.map(|(class, mean_ms)| (*class, now + pause(&mut random, *mean_ms)));
        Self {
            next: next.collect(),
            random,
            trace,
            plan: plan.clone(),
            clients,
            cures: Vec::new(),
            faults: Vec::new(),
            damaged: BTreeMap::new(),
            flipped: BTreeSet::new(),
            until_restart: Vec::new(),
        }
    }

    /// Injects and heals faults for `span`.
    pub async fn torment(&mut self, ensemble: &mut Ensemble, span: Duration) {
        let end = Instant::now() + span;
        while Instant::now() < end {
            tokio::time::sleep(LOOK).await;
            self.look_after(ensemble);
            let now = Instant::now();
            for (class, mean_ms) in self.plan.faults.clone() {
                if self.next.get(&class).is_some_and(|next| *next <= now) {
                    let next = now + pause(&mut self.random, mean_ms);
                    self.next.insert(class, next);
                    self.make(ensemble, class);
                }
            }
        }
    }

    /// Supervises the servers without injecting faults, until all repairs are complete and `done`
    /// holds, or `span` has elapsed. Returns the final value of `done`.
    pub async fn tend(
        &mut self,
        ensemble: &mut Ensemble,
        span: Duration,
        mut done: impl FnMut(&Ensemble) -> bool,
    ) -> bool {
        let end = Instant::now() + span;
        loop {
            self.look_after(ensemble);
            if self.damaged.is_empty() && self.cures.is_empty() && done(ensemble) {
                return true;
            }
            if Instant::now() >= end {
                return done(ensemble);
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Heals a random majority and leaves the other servers as they are. Returns the healed
    /// servers.
    pub fn heal_majority(&mut self, ensemble: &mut Ensemble) -> Vec<u64> {
        let mut core = ensemble.ids();
        core.retain(|id| !self.damaged.contains_key(id) && !self.flipped.contains(id));
        core.shuffle(&mut self.random);
        core.truncate(ensemble.ids().len() / 2 + 1);
        core.sort_unstable();
        self.trace.note(&format!("heal {core:?}"));
        self.next.clear();
        let clients = self.client_nodes();
        let is_well = |at: Node| clients.contains(&at) || core.iter().any(|id| node(*id) == at);
        ensemble
            .network
            .unblock(|(from, to)| is_well(*from) && is_well(*to));
        self.cure(ensemble, |cure| match cure.what {
            Ill::Server(id) => core.contains(&id),
            Ill::Ways => false,
            Ill::Network => true,
        });
        // Postpone all remaining repairs indefinitely.
        let far = Instant::now() + Duration::from_secs(1_000_000);
        self.cures.iter_mut().for_each(|cure| cure.at = far);
        for id in &core {
            ensemble.start(*id);
        }
        core
    }

    /// Heals all faults.
    pub fn heal(&mut self, ensemble: &mut Ensemble) {
        self.trace.note("heal all");
        self.next.clear();
        self.cure(ensemble, |_| true);
        for id in ensemble.ids() {
            if !self.damaged.contains_key(&id) {
                ensemble.start(id);
            }
        }
    }

    /// Returns all injected faults, with their start and end times.
    pub fn faults(&self) -> &[Fault] {
        &self.faults
    }

    fn client_nodes(&self) -> Range<Node> {
        FIRST_CLIENT..FIRST_CLIENT + self.clients
    }

    /// Runs the repairs that `is_due` selects.
    fn cure(&mut self, ensemble: &mut Ensemble, is_due: impl Fn(&Cure) -> bool) {
        let due: Vec<Cure> = self.cures.extract_if(.., |cure| is_due(cure)).collect();
        for cure in due {
            (cure.act)(self, ensemble);
            for fault in cure.faults {
                self.faults[fault].to = Some(self.trace.now_ns());
            }
        }
    }

    /// Schedules `act` to end the most recent fault at time `at`.
    fn until(
        &mut self,
        at: Instant,
        what: Ill,
        act: impl FnOnce(&mut Self, &mut Ensemble) + 'static,
    ) {
        self.cures.push(Cure {
            at,
            what,
            act: Box::new(act),
            faults: vec![self.faults.len() - 1],
        });
    }

    /// Ends faults that are due and acts as supervisor and operator: restarts servers that have
    /// exited and replaces corrupt disks.
    fn look_after(&mut self, ensemble: &mut Ensemble) {
        let now = Instant::now();
        self.cure(ensemble, |cure| cure.at <= now);
        for (id, exit) in ensemble.bury() {
            let refusal = exit.err().filter(|why| is_refusal(why));
            if refusal.is_some() && self.flipped.contains(&id) {
                // The server detected the corruption, so the operator replaces its disk.
                self.begin(FaultClass::DiskLost, vec![id]);
                self.damaged.entry(id).or_insert(None);
                self.until(now + OPERATOR, Ill::Server(id), replace_disk(id));
                continue;
            }
            if let Some(why) = refusal {
                let what = format!("server {id} does not start: {why}");
                self.trace.violation(what);
            }
            let over = self
                .until_restart
                .extract_if(.., |(server, _)| *server == id);
            self.cures.push(Cure {
                at: now + SUPERVISOR,
                what: Ill::Server(id),
                act: Box::new(move |_, ensemble| ensemble.start(id)),
                faults: over.map(|(_, fault)| fault).collect(),
            });
        }
        let (applied, is_whole) = (ensemble.applied(), ensemble.is_whole());
        let has_passed = |id: &u64, goal: i64| applied.get(id).is_some_and(|zxid| zxid.0 > goal);
        self.damaged
            .retain(|id, goal| goal.is_none_or(|goal| !has_passed(id, goal) || !is_whole));
        self.flipped.retain(|id| !ensemble.is_up(*id));
    }

    fn begin(&mut self, class: FaultClass, servers: Vec<u64>) {
        self.faults.push(Fault {
            what: class.name().to_owned(),
            servers,
            from: self.trace.now_ns(),
            to: None,
        });
    }

    /// Draws the end time of a fault that starts now.
    fn later(&mut self) -> Instant {
        let ms = self.random.random_range(100..=self.plan.fault_ms_max);
        Instant::now() + Duration::from_millis(ms)
    }

    /// Picks a running server, with a bias towards the leader.
    fn victim(&mut self, ensemble: &Ensemble) -> Option<u64> {
        let leaders = ensemble.leaders();
        let choice = match !leaders.is_empty() && self.random.random_bool(0.4) {
            true => leaders,
            false => ensemble.running(),
        };
        choice.choose(&mut self.random).copied()
    }

    fn make(&mut self, ensemble: &mut Ensemble, class: FaultClass) {
        let Some(victim) = self.victim(ensemble) else {
            return;
        };
        // Destroy data only if no other server has lost any, so that everything a majority stored
        // survives on at least one server.
        let may_destroy = self.damaged.is_empty() && self.flipped.is_empty();
        let until = self.later();
        let ill = Ill::Server(victim);
        match class {
            FaultClass::Kill | FaultClass::PowerCut | FaultClass::PowerCutOfMany => {
                let victims = match class {
                    FaultClass::PowerCutOfMany => self.several(ensemble),
                    FaultClass::Kill if self.random.random_bool(0.25) => self.several(ensemble),
                    _ => vec![victim],
                };
                self.begin(class, victims.clone());
                for id in victims {
                    match class {
                        FaultClass::Kill => ensemble.kill(id),
                        _ => ensemble.cut_power(id),
                    }
                    let at = self.later();
                    self.until(at, Ill::Server(id), move |_, ensemble| ensemble.start(id));
                }
            }
            FaultClass::Freeze => {
                if !ensemble.is_frozen(victim) {
                    self.begin(class, vec![victim]);
                    ensemble.freeze(victim);
                    self.until(until, ill, move |_, ensemble| ensemble.thaw(victim));
                }
            }
            FaultClass::Restart => {
                // `look_after` notices the exit and restarts the server.
                self.begin_until_restart(class, victim);
                ensemble.stop(victim);
            }
            FaultClass::Partition => self.part(ensemble, victim, until),
            FaultClass::Reset => {
                self.begin(class, vec![victim]);
                let servers = ensemble.ids().into_iter().map(node);
                for other in servers.chain(self.client_nodes()) {
                    if self.random.random_bool(0.5) {
                        ensemble.network.reset(node(victim), other);
                    }
                }
                self.until(Instant::now(), Ill::Network, |_, _| {});
            }
            FaultClass::Slow => {
                let by = Duration::from_millis(self.random.random_range(20..800));
                let ways = ways_of(ensemble, victim);
                // The fault names no server, because a slow leader affects all of them.
                self.begin(class, Vec::new());
                ensemble.network.slow_down(&ways, Some(by));
                self.until(until, Ill::Network, move |_, ensemble| {
                    ensemble.network.slow_down(&ways, None);
                });
            }
            FaultClass::Loss => {
                self.begin(class, Vec::new());
                let loss = self.random.random_range(0.01..0.4);
                ensemble.network.set_loss(loss);
                self.until(until, Ill::Network, |_, ensemble| {
                    ensemble.network.set_loss(0.0);
                });
            }
            FaultClass::DiskHangs => {
                self.begin(class, vec![victim]);
                ensemble.disk(victim).hang_until(until);
                self.until(until, ill, move |_, ensemble| {
                    ensemble.disk(victim).hang_until(Instant::now());
                });
            }
            FaultClass::DiskFull => {
                self.begin(class, vec![victim]);
                let disk = ensemble.disk(victim).memory();
                let free = self.random.random_range(0..64 << 10);
                disk.set_capacity(Some(disk.used() + free));
                self.until(until, ill, move |_, ensemble| {
                    ensemble.disk(victim).memory().set_capacity(None);
                });
            }
            FaultClass::SyncFails => {
                self.begin_until_restart(class, victim);
                let nth = self.random.random_range(1..4);
                ensemble.disk(victim).memory().fail_sync(nth);
            }
            FaultClass::WriteFails => {
                self.begin_until_restart(class, victim);
                let (nth, kind) = (self.random.random_range(1..4), std::io::ErrorKind::Other);
                ensemble.disk(victim).memory().fail_write(nth, kind);
            }
            FaultClass::BitFlip => {
                if may_destroy {
                    self.begin(class, vec![victim]);
                    ensemble.kill(victim);
                    self.flipped.insert(victim);
                    self.flip_a_bit(ensemble, victim);
                    self.until(until, ill, move |_, ensemble| ensemble.start(victim));
                }
            }
            FaultClass::DiskLost => {
                if may_destroy {
                    self.begin(class, vec![victim]);
                    ensemble.kill(victim);
                    self.damaged.insert(victim, None);
                    self.until(until, ill, replace_disk(victim));
                }
            }
            FaultClass::ClockJump => {
                self.begin(class, vec![victim]);
                let day = 24 * 3600 * 1000;
                let jumps = [-day, -3_600_000, -5_000, 5_000, 3_600_000, day];
                let by = jumps[self.random.random_range(0..jumps.len())];
                ensemble.clock(victim).set_wrong_by(by);
                self.trace
                    .note(&format!("clock of {victim} jumps by {by} ms"));
                self.until(until, ill, move |_, ensemble| {
                    ensemble.clock(victim).set_wrong_by(0);
                });
            }
            FaultClass::ClientsCutOff => {
                let ways = ways_between(node(victim), self.client_nodes());
                self.block(ensemble, class, vec![victim], ways, until);
            }
        }
    }

    fn begin_until_restart(&mut self, class: FaultClass, victim: u64) {
        self.until_restart.push((victim, self.faults.len()));
        self.begin(class, vec![victim]);
    }

    /// Picks some or all of the running servers.
    fn several(&mut self, ensemble: &Ensemble) -> Vec<u64> {
        let mut running = ensemble.running();
        running.shuffle(&mut self.random);
        if self.random.random_bool(0.5) {
            running.truncate(self.random.random_range(1..=running.len()));
        }
        running
    }

    fn part(&mut self, ensemble: &mut Ensemble, victim: u64, until: Instant) {
        let ids = ensemble.ids();
        let mut order: Vec<Node> = ids.iter().copied().map(node).collect();
        order.shuffle(&mut self.random);
        let here = node(victim);
        let mut ways = ways_of(ensemble, victim);
        match self.random.random_range(0..7) {
            // Isolate the victim, which is often the leader.
            0 | 1 => {}
            // The victim cannot receive.
            2 => ways.retain(|(_, to)| *to == here),
            // The victim cannot send.
            3 => ways.retain(|(from, _)| *from == here),
            // Two groups, optionally with the victim as a bridge between them.
            shape @ (4 | 5) => {
                order.retain(|id| shape == 4 || *id != here);
                let (one, other) = order.split_at(order.len() / 2);
                let other = || other.iter().copied();
                ways = one
                    .iter()
                    .flat_map(|one| ways_between(*one, other()))
                    .collect();
            }
            // A chain, sometimes with only a random subset of the one-way links blocked.
            _ => {
                let far = |at: usize| order.iter().skip(at + 2).copied();
                let all = order.iter().enumerate();
                ways = all
                    .flat_map(|(at, one)| ways_between(*one, far(at)))
                    .collect();
                if self.random.random_bool(0.3) {
                    ways.retain(|_| self.random.random_bool(0.5));
                }
            }
        }
        let mut hit = ids;
        hit.retain(|id| {
            ways.iter()
                .any(|way| way.0 == node(*id) || way.1 == node(*id))
        });
        self.block(ensemble, FaultClass::Partition, hit, ways, until);
    }

    fn block(
        &mut self,
        ensemble: &mut Ensemble,
        class: FaultClass,
        servers: Vec<u64>,
        ways: Vec<Way>,
        until: Instant,
    ) {
        if !ways.is_empty() {
            self.trace.note(&format!("{} {ways:?}", class.name()));
            self.begin(class, servers);
            ensemble.network.block(&ways);
            self.until(until, Ill::Ways, move |_, ensemble| {
                ensemble.network.unblock(|way| ways.contains(way));
            });
        }
    }

    fn flip_a_bit(&mut self, ensemble: &Ensemble, id: u64) {
        let disk = ensemble.disk(id).memory();
        let mut files: Vec<_> = disk.image().into_iter().collect();
        files.retain(|(_, bytes)| !bytes.is_empty());
        let Some((path, contents)) = files.choose_mut(&mut self.random) else {
            return;
        };
        let at = self.random.random_range(0..contents.len());
        let bit = self.random.random_range(0..8);
        let what = format!("bit {bit} of byte {at} of {} flips", path.display());
        self.trace.note(&what);
        contents[at] ^= 1 << bit;
        disk.plant(path, contents);
    }
}

/// Returns a repair that restarts a server with an empty disk, so that it has to catch up.
fn replace_disk(id: u64) -> impl FnOnce(&mut Nemesis, &mut Ensemble) {
    move |nemesis, ensemble| {
        ensemble.kill(id);
        ensemble.replace_disk(id);
        nemesis.flipped.remove(&id);
        let newest = ensemble.applied().values().map(|zxid| zxid.0).max();
        nemesis.damaged.insert(id, Some(newest.unwrap_or(0)));
        ensemble.start(id);
    }
}

/// Returns the links between a server and its peers, in both directions.
fn ways_of(ensemble: &Ensemble, id: u64) -> Vec<Way> {
    ways_between(node(id), ensemble.ids().into_iter().map(node))
}

/// Returns true if a server exited because it rejected its disk's contents, not because of an I/O
/// failure.
fn is_refusal(why: &str) -> bool {
    let a_disk_failed = [
        "injected",
        "the power went out",
        "other error",
        "no storage space",
    ];
    !a_disk_failed.iter().any(|text| why.contains(text))
}

/// Draws the time between two faults.
fn pause(random: &mut SmallRng, mean_ms: u64) -> Duration {
    let share: f64 = random.random_range(0.05..1.0);
    #[expect(clippy::cast_precision_loss, reason = "it is a random span")]
    let ms = mean_ms as f64 * -share.ln();
    Duration::from_secs_f64((ms / 1000.0).clamp(0.05, 600.0))
}
