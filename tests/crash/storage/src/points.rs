//! Simulates a power cut at every disk change of a workload, and checks the recovery.
//!
//! The workload runs once and is recorded. At each point of the recording, `crash_disk` builds
//! disks that a power cut could leave. The server's startup code runs on each, and the result is
//! checked. Some of these startups are themselves recorded, along with the server's first writes,
//! and cut again.

use std::collections::HashSet;
use std::sync::Arc;

use quorate_server::storage::StorageError;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::crash_disk::{CrashDisk, Cut};
use crate::oracle::{Oracle, Window};
use crate::recording::{Fault, Op, RecordingDisk};
use crate::start::{judge, start};
use crate::workload::{DEEDS, Life, Tally, Violation, go_on, live};

/// One in this many startups is itself recorded and cut.
const NESTED_ONE_IN: u32 = 8;
/// The number of power cuts for each recorded startup.
const NESTED_CUTS: usize = 3;
/// The maximum nesting depth of power cuts during recovery.
const DEPTH_MAX: u32 = 2;
/// The number of states tried at a point where nothing relevant is unsynced; more add nothing.
const DULL_STATES_MAX: usize = 3;
/// The maximum number of passes over the recording.
const ROUNDS_MAX: usize = 10_000;

/// The size of a proof.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    pub operations: u64,
    /// The minimum number of disk states to start from. Every change is cut regardless.
    pub states: u64,
    /// The number of runs for each kind of fault: a failed file sync, a failed directory sync and a
    /// corrupted snapshot write. `None` tries every occurrence.
    pub failing_syncs: Option<u64>,
    /// The proof stops after this many violations, because one bug can cause many.
    pub violations_max: usize,
}

/// The counts and violations of a proof.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The workload's disk changes, each of which was a crash point.
    pub points: u64,
    /// The disk states started from, including nested ones.
    pub states: u64,
    /// The states among those that come from a cut during or after a startup.
    pub nested: u64,
    /// Startups refused on disks with damage beyond what recovery guarantees to handle.
    pub refused_beyond: u64,
    /// Runs with a failed sync or a corrupted snapshot write.
    pub faults: u64,
    pub violations: Vec<Violation>,
    pub tally: Tally,
    violations_max: usize,
}

impl Outcome {
    /// Creates an empty outcome.
    pub fn new(plan: &Plan) -> Self {
        Self {
            violations_max: plan.violations_max,
            ..Self::default()
        }
    }

    fn violation(&mut self, what: Violation) {
        if self.violations.len() < self.violations_max {
            self.violations.push(what);
        }
    }

    pub fn is_hopeless(&self) -> bool {
        self.violations.len() >= self.violations_max
    }
}

/// Runs the workload and tries its crash points. Must run on a simulated host.
pub async fn run(plan: Plan) -> Outcome {
    let mut outcome = Outcome::new(&plan);
    let life = match live(plan.seed, plan.operations, None).await {
        Ok(life) => life,
        Err(what) => {
            outcome.violation(format!("seed {}: {what}", plan.seed));
            return outcome;
        }
    };
    for missing in DEEDS.iter().filter(|deed| !life.tally.contains_key(*deed)) {
        outcome.violation(format!("seed {}: this life had no {missing}", plan.seed));
    }
    outcome.tally.clone_from(&life.tally);
    outcome.points = life.ops.iter().filter(|op| op.is_change()).count() as u64;
    let mut cutter = Cutter {
        random: SmallRng::seed_from_u64(plan.seed ^ 0xc075),
        outcome: &mut outcome,
    };
    let mut seen: Vec<HashSet<Vec<u16>>> = Vec::new();
    for round in 0..ROUNDS_MAX {
        let before = cutter.outcome.states;
        cutter.cut_everywhere(&life, &plan, round, &mut seen).await;
        let states = cutter.outcome.states;
        let is_enough = round > 0 && states >= plan.states;
        if is_enough || cutter.outcome.is_hopeless() || states == before {
            break;
        }
    }
    if outcome.states < plan.states && !outcome.is_hopeless() {
        let (states, wanted) = (outcome.states, plan.states);
        outcome.violation(format!(
            "there are {states} states, not {wanted}: ask for fewer"
        ));
    }
    outcome
}

struct Cutter<'o> {
    random: SmallRng,
    outcome: &'o mut Outcome,
}

/// The position of a power cut.
struct Place {
    /// How the cut was reached, for violation messages.
    trail: String,
    window: Window,
    /// The number of enclosing startups that were cut.
    depth: u32,
}

impl Cutter<'_> {
    /// Makes one pass over the recording. The first pass tries the most revealing cases at each
    /// point: all unsynced data lost, all of it kept, and one mix.
    async fn cut_everywhere(
        &mut self,
        life: &Life,
        plan: &Plan,
        round: usize,
        seen: &mut Vec<HashSet<Vec<u16>>>,
    ) {
        let mut crashed = CrashDisk::default();
        let mut window = Window::default();
        let mut number = 0;
        for op in &life.ops {
            if op.is_change() {
                if seen.len() <= number {
                    seen.push(HashSet::new());
                }
                let is_dull = crashed.loose_ends() == 0 && seen[number].len() >= DULL_STATES_MAX;
                let is_done = crashed.is_clean() || self.outcome.states >= plan.states;
                let ways = match round {
                    _ if is_dull || round > 0 && is_done => 0..0,
                    0 => 0..3,
                    round => round + 2..round + 3,
                };
                for way in ways {
                    let cut = crashed.cut(way, &mut self.random);
                    if seen[number].insert(cut.choices.clone()) {
                        let (seed, name) = (plan.seed, name(op));
                        let trail = format!(
                            "seed {seed}, before change {number} ({name}), way {way} of round \
                             {round}"
                        );
                        let place = Place {
                            trail,
                            window,
                            depth: 0,
                        };
                        self.try_start(&cut, &life.oracle, &place).await;
                    }
                }
                number += 1;
            }
            play(op, &mut crashed, &mut window);
            if self.outcome.is_hopeless() {
                return;
            }
        }
    }

    /// Starts from the disk that a cut has left, and sometimes cuts that startup too.
    async fn try_start(&mut self, cut: &Cut, oracle: &Oracle, place: &Place) {
        let is_recorded =
            place.depth < DEPTH_MAX && self.random.random_range(0..NESTED_ONE_IN) == 0;
        let disk = RecordingDisk::new(&cut.image, place.window, is_recorded);
        self.outcome.nested += u64::from(place.depth > 0);
        let went_on = self.start(&disk, oracle, place, cut.is_torn, is_recorded);
        if let Some(oracle) = went_on.await {
            let ops = disk.take_ops();
            for _ in 0..NESTED_CUTS {
                let way = self.random.random_range(0..5);
                let crashed = CrashDisk::of(&cut.image);
                self.cut_start(crashed, &ops, &oracle, way, place).await;
            }
        }
    }

    /// Starts and checks the recovered state. If `goes_on`, also resumes writing and returns the
    /// updated oracle.
    async fn start(
        &mut self,
        disk: &RecordingDisk,
        oracle: &Oracle,
        place: &Place,
        may_refuse: bool,
        goes_on: bool,
    ) -> Option<Oracle> {
        self.outcome.states += 1;
        let started = start(Arc::new(disk.clone()));
        if let (Err(StorageError::Damaged { .. }), true) = (&started, may_refuse) {
            self.outcome.refused_beyond += 1;
            return None;
        }
        let went_on = async {
            let mut started = started.map_err(|error| format!("no start: {error}"))?;
            let found = judge(oracle, &place.window, &mut started)?;
            if !goes_on {
                return Ok(None);
            }
            let (oracle, _) = go_on(disk, oracle, started, found, &[10, 3000]).await?;
            Ok(Some(oracle))
        };
        went_on.await.unwrap_or_else(|what: Violation| {
            self.outcome.violation(format!("{}: {what}", place.trail));
            None
        })
    }

    /// Cuts a recorded startup at a random point.
    async fn cut_start(
        &mut self,
        mut crashed: CrashDisk,
        ops: &[Op],
        oracle: &Oracle,
        way: usize,
        started: &Place,
    ) {
        let changes = ops.iter().enumerate().filter(|(_, op)| op.is_change());
        let changes: Vec<usize> = changes.map(|(at, _)| at).collect();
        // The last point is after all changes.
        let number = self.random.random_range(0..=changes.len());
        let at = changes.get(number).copied().unwrap_or(ops.len());
        let mut window = started.window;
        for op in &ops[..at] {
            play(op, &mut crashed, &mut window);
        }
        let next = ops.get(at).map_or("the end", name);
        let cut = crashed.cut(way, &mut self.random);
        let place = Place {
            trail: format!(
                "{}; then before change {number} ({next}), way {way}",
                started.trail
            ),
            window,
            depth: started.depth + 1,
        };
        Box::pin(self.try_start(&cut, oracle, &place)).await;
    }
}

/// Runs workloads up to a failed sync or a corrupted snapshot write, then restarts from the page
/// cache and cuts the power.
pub async fn run_faults(plan: Plan, outcome: &mut Outcome) {
    let risks = match live(plan.seed, plan.operations, None).await {
        Ok(life) => life.risks,
        Err(what) => return outcome.violation(format!("seed {}: {what}", plan.seed)),
    };
    for (risk, count) in risks {
        let step = plan.failing_syncs.map_or(1, |wanted| count / wanted.max(1));
        let step = usize::try_from(step.max(1)).unwrap_or(1);
        for number in (1..=count).step_by(step) {
            if !outcome.is_hopeless() {
                run_fault(plan, (risk, number), outcome).await;
            }
        }
    }
}

async fn run_fault(plan: Plan, fault: Fault, outcome: &mut Outcome) {
    outcome.faults += 1;
    let trail = format!("seed {}, {fault:?} goes wrong", plan.seed);
    let life = match live(plan.seed, plan.operations, Some(fault)).await {
        Ok(life) => life,
        Err(what) => return outcome.violation(format!("{trail}: {what}")),
    };
    if life.failure.is_none() {
        return outcome.violation(format!("{trail}: nobody noticed"));
    }
    let mut cutter = Cutter {
        random: SmallRng::seed_from_u64(plan.seed ^ 0xfa17),
        outcome,
    };
    let mut crashed = CrashDisk::default();
    for op in &life.ops {
        crashed.apply(op);
    }
    let place = |then: &str, depth| Place {
        trail: format!("{trail}; then {then}"),
        window: life.window,
        depth,
    };
    // Either the power fails before any restart.
    let cut = crashed.cut(0, &mut cutter.random);
    let dark = place("the power goes", 0);
    cutter.try_start(&cut, &life.oracle, &dark).await;
    // Or the server restarts from the page cache, and the power fails after that.
    let disk = RecordingDisk::resumed(crashed.clone(), life.window, true);
    let again = place("it is started again", DEPTH_MAX);
    let went_on = cutter.start(&disk, &life.oracle, &again, false, true);
    if let Some(oracle) = went_on.await {
        let ops = disk.take_ops();
        cutter.cut_start(crashed, &ops, &oracle, 0, &again).await;
    }
}

fn play(op: &Op, crashed: &mut CrashDisk, window: &mut Window) {
    if let Op::Note(note) = op {
        window.note(*note);
    }
    crashed.apply(op);
}

fn name(op: &Op) -> &'static str {
    match op {
        Op::Create { .. } => "create",
        Op::Write { .. } => "write",
        Op::SetLength { .. } => "allocate",
        Op::Sync { .. } => "sync",
        Op::Rename { .. } => "rename",
        Op::Remove { .. } => "remove",
        Op::SyncFolder { .. } => "sync of the folder",
        Op::Note(_) => "note",
    }
}
