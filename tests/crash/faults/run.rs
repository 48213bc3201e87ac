//! One run, from startup to the verdict, in its own network.
//!
//! First, faults overlap freely (safety). Then only a random majority is healed, and must make
//! progress despite servers that are frozen, partitioned or half dead. Finally all servers are
//! healed, and must converge.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_checker::{History, Tally, check};
use quorate_tests::ensemble::{Ensemble, copy_folder};
use quorate_tests::faults::Network;
use quorate_tests::loop_disk::{LoopDisk, build_power_cutter};
use quorate_tests::recording::{Behaviour, Clients, Clock};
use quorate_tests::server::Product;
use quorate_tests::shim::{self, WallClock};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use crate::conductor::Conductor;
use crate::holders::{HOLDERS, Holder};
use crate::plan::{Class, DESCRIPTORS, Plan};

/// The session timeout of clients that keep their session; longer than any fault.
const STEADY_MS: u64 = 40_000;
/// The session timeouts of clients that move and abandon sessions. They are short because the run
/// waits for those sessions to expire.
const RESTLESS_MS: [u64; 3] = [800, 1_500, 3_000];
const CLIENTS: usize = 8;
/// Writes that must be acknowledged before the first fault. Otherwise the machine is too busy for a
/// meaningful run.
const WRITES_BEFORE: u64 = 50;
/// The number of acknowledged writes that counts as progress.
const PROGRESS: u64 = 30;
/// The deadline for a healed majority to make progress on a busy machine. Killed servers must start
/// first, and an election takes 0.15 to 0.3 s.
const PROGRESS_WITHIN: Duration = Duration::from_secs(20);
/// The timeout for anything that must happen eventually.
const PATIENCE: Duration = Duration::from_secs(60);

/// The longest average gap between acknowledged writes. A run whose servers are always down proves
/// nothing.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The fewest faults in a meaningful run. A plan has about a dozen, and some find no target.
const FAULTS_MIN: u64 = 2;

/// The outcome of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) servers: u64,
    pub(crate) operations: usize,
    /// The acknowledged writes among those operations.
    pub(crate) writes: u64,
    pub(crate) leader_changes: u64,
    /// From the first fault to the end of the last.
    pub(crate) fault_seconds: f64,
    /// From the moment a majority was healed to its progress.
    pub(crate) recovery_seconds: f64,
    pub(crate) happened: BTreeMap<String, u64>,
    pub(crate) violations: Vec<String>,
    /// What the checker could not decide.
    pub(crate) undecided: Vec<String>,
    pub(crate) tally: Tally,
    pub(crate) note: String,
    /// The reason why the run proves nothing, if that is the case.
    pub(crate) vacuous: Option<String>,
}

impl Report {
    /// Merges `other` into this report, keeping the longer recovery time.
    pub(crate) fn add(&mut self, other: Self) {
        self.operations += other.operations;
        self.writes += other.writes;
        self.leader_changes += other.leader_changes;
        self.fault_seconds += other.fault_seconds;
        self.recovery_seconds = self.recovery_seconds.max(other.recovery_seconds);
        for (name, count) in other.happened {
            *self.happened.entry(name).or_default() += count;
        }
        self.violations.extend(other.violations);
        self.undecided.extend(other.undecided);
        self.tally.add(&other.tally);
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (operations, writes, changes) = (self.operations, self.writes, self.leader_changes);
        write!(
            f,
            "{operations} operations, {writes} writes, {changes} leader changes, "
        )?;
        write!(f, "slowest recovery {:.1} s, ", self.recovery_seconds)?;
        let (violations, undecided) = (self.violations.len(), self.undecided.len());
        write!(
            f,
            "violations {violations}, undecided {undecided}; {:?}",
            self.happened
        )
    }
}

/// Runs the plan for `seed`, and leaves its artifacts in `folder`.
pub(crate) fn run(seed: u64, is_short: bool, patience: u32, folder: &Path) -> io::Result<Report> {
    let entered = Instant::now();
    let plan = Plan::draw(seed, is_short);
    fs::create_dir_all(folder)?;
    fs::write(folder.join("plan.txt"), plan.to_string())?;
    let stage = Stage::new(&plan, folder)?;
    let mut ensemble = stage.ensemble;
    ensemble.start()?;
    let started = entered.elapsed();
    let clock = Clock::start();
    let ids = ensemble.ids();
    let addresses = ids.iter().map(|id| (*id, ensemble.client_address(*id)));
    let behaviours: Vec<_> = (0..CLIENTS)
        .map(|one| behaviour(one, &ids, &plan))
        .collect();
    let mut clients = Clients::start(Product::Quorate, addresses, &behaviours, seed, clock)?;
    let written_before = clients.recorder.writes();
    let mut conductor = Conductor::new(ensemble, stage.disks, stage.clocks, &clients, &plan);
    for number in 0..HOLDERS {
        let holder = Holder::start(number, &conductor.ensemble, clock, folder)?;
        conductor.holders.push(holder);
    }
    let mut report = Report {
        seed,
        servers: plan.servers,
        ..Report::default()
    };
    let played = play(&mut conductor, &mut clients, patience, &mut report);
    report.writes = clients.recorder.writes() - written_before;
    keep_logs(&conductor.ensemble, folder)?;
    let held = played?;
    report.violations.append(&mut conductor.wrong);
    let happened = conductor.happened.iter();
    report.happened = happened
        .map(|(name, count)| ((*name).to_owned(), *count))
        .collect();
    let stopped = Instant::now();
    let faults = std::mem::take(&mut conductor.faults);
    let (mut history, wrong) = clients.finish(&mut conductor.ensemble, faults, plan.keeps_log);
    let offline_took = stopped.elapsed();
    (history.grants, history.guarded) = (held.grants, held.guarded);
    "faults".clone_into(&mut history.header.name);
    report.violations.extend(wrong);
    report.operations = history.operations.len();
    report.leader_changes = leader_changes(&conductor.ensemble);
    let file = fs::File::create(folder.join("history.jsonl"))?;
    history.write_to(io::BufWriter::new(file))?;
    let judged = Instant::now();
    let verdict = check(&history);
    let violations = verdict.violations.iter().map(ToString::to_string);
    report.violations.extend(violations);
    report.undecided = verdict.undecided;
    report.tally = verdict.tally;
    report.note = format!(
        "{:.0} s, of these {:.1} for start, {:.1} with faults, {:.1} offline, {:.1} for judgement",
        entered.elapsed().as_secs_f64(),
        started.as_secs_f64(),
        report.fault_seconds,
        offline_took.as_secs_f64(),
        judged.elapsed().as_secs_f64()
    );
    let happened: u64 = report.happened.values().sum();
    let writes = u32::try_from(report.writes).unwrap_or(u32::MAX);
    if report.vacuous.is_none() && (PAUSE_MAX * writes < plan.faults_last || happened < FAULTS_MIN)
    {
        report.vacuous = Some(format!("{writes} writes and {happened} faults"));
    }
    if !report.violations.is_empty() {
        keep_data(&mut conductor.ensemble, folder)?;
    }
    Ok(report)
}

/// The servers, disks and clocks of a run.
struct Stage {
    ensemble: Ensemble,
    disks: BTreeMap<u64, LoopDisk>,
    clocks: BTreeMap<u64, WallClock>,
}

impl Stage {
    fn new(plan: &Plan, folder: &Path) -> io::Result<Self> {
        let network = Network::new(plan.servers)?;
        let mut ensemble = Ensemble::new(Product::Quorate, plan.servers, Some(network))?;
        for (key, value) in &plan.settings {
            ensemble.set(key, value);
        }
        let cutter = build_power_cutter(&ensemble.folder(1))?;
        let mut disks = BTreeMap::new();
        for id in ensemble.ids() {
            let mount_point = folder.join(format!("disk{id}"));
            let disk = LoopDisk::mount(plan.file_system, plan.disk_mib, &mount_point, &cutter)?;
            ensemble.set_data_dir(id, &disk.folder().join("data"))?;
            disk.sync()?;
            disks.insert(id, disk);
        }
        let mut clocks = BTreeMap::new();
        if plan.has(Class::Clocks) {
            let library = shim::build(&ensemble.folder(1))?;
            for id in ensemble.ids() {
                let clock = WallClock::new(&ensemble.folder(id).join("clock"))?;
                ensemble.launch(id).variables = clock.variables(&library);
                clocks.insert(id, clock);
            }
        }
        if plan.has(Class::Descriptors) {
            for id in ensemble.ids() {
                let limit = format!("--nofile={DESCRIPTORS}");
                ensemble.launch(id).wrapper = vec!["prlimit".to_owned(), limit];
            }
        }
        Ok(Self {
            ensemble,
            disks,
            clocks,
        })
    }
}

fn behaviour(number: usize, ids: &[u64], plan: &Plan) -> Behaviour {
    let is_restless = number >= CLIENTS / 2;
    Behaviour {
        home: ids[number % ids.len()],
        timeout: Duration::from_millis(match is_restless {
            true => RESTLESS_MS[number % RESTLESS_MS.len()],
            false => STEADY_MS,
        }),
        is_restless,
        window: 8,
        think: Duration::from_millis(if plan.keeps_log { 30 } else { 150 }),
    }
}

/// Runs the three phases, and returns the history that the lock holders recorded.
fn play(
    conductor: &mut Conductor<'_>,
    clients: &mut Clients,
    patience: u32,
    report: &mut Report,
) -> io::Result<History> {
    let mut held = History::default();
    let recorder = clients.recorder.clone();
    let writes = || recorder.writes();
    let (within, patience) = (PROGRESS_WITHIN * patience, PATIENCE * patience);
    let enough = writes() + WRITES_BEFORE;
    if wait(conductor, patience, || writes() >= enough)?.is_none() {
        report.vacuous = Some("hardly anything was written before the first fault".to_owned());
        return Ok(held);
    }
    let begun = Instant::now();
    conductor.play()?;
    let all = conductor.ensemble.ids();
    let mut rng = StdRng::seed_from_u64(report.seed ^ 0xc07e);
    let majority = all.len() / 2 + 1;
    let core: BTreeSet<u64> = all.sample(&mut rng, majority).copied().collect();
    conductor.heal(&core)?;
    let enough = writes() + PROGRESS;
    match wait(conductor, within, || writes() >= enough)? {
        Some(took) => report.recovery_seconds = took.as_secs_f64(),
        None => report.violations.push(format!(
            "liveness.majority-makes-progress: {core:?} were healed and {PROGRESS} writes were not \
             acknowledged within {within:?}; roles: {:?}",
            conductor.ensemble.roles(&conductor.ensemble.awake())
        )),
    }
    conductor.heal(&all.iter().copied().collect())?;
    report.fault_seconds = begun.elapsed().as_secs_f64();
    let deadline = Instant::now() + patience;
    while !conductor.is_settled() && Instant::now() < deadline {
        conductor.step()?;
    }
    let enough = writes() + PROGRESS + rng.random_range(0..PROGRESS);
    let served = wait(conductor, patience, || writes() >= enough)?;
    if served.is_none() || !conductor.is_settled() {
        report.violations.push(format!(
            "liveness.all-recover: after {patience:?} without any fault, roles: {:?}",
            conductor.ensemble.roles(&conductor.ensemble.awake())
        ));
    }
    for holder in std::mem::take(&mut conductor.holders) {
        holder.end(&mut held)?;
    }
    if let Err(what) = clients.settle(&conductor.ensemble, patience) {
        let what = format!("liveness.all-recover: the clients do not settle: {what}");
        report.violations.push(what);
    }
    Ok(held)
}

/// Steps the conductor until `is_so` holds. Returns the time taken, or `None` after `limit`.
fn wait(
    conductor: &mut Conductor<'_>,
    limit: Duration,
    is_so: impl Fn() -> bool,
) -> io::Result<Option<Duration>> {
    let begun = Instant::now();
    while !is_so() {
        if begun.elapsed() > limit {
            return Ok(None);
        }
        conductor.step()?;
    }
    Ok(Some(begun.elapsed()))
}

fn keep_logs(ensemble: &Ensemble, folder: &Path) -> io::Result<()> {
    for id in ensemble.ids() {
        fs::write(folder.join(format!("server{id}.log")), ensemble.log(id))?;
        let config = ensemble.folder(id).join("zoo.cfg");
        fs::copy(config, folder.join(format!("server{id}.cfg")))?;
    }
    Ok(())
}

fn keep_data(ensemble: &mut Ensemble, folder: &Path) -> io::Result<()> {
    for id in ensemble.ids() {
        ensemble.kill(id);
        copy_folder(&ensemble.data_dir(id), &folder.join(format!("data{id}")))?;
    }
    Ok(())
}

/// Counts the terms that had a leader, except the first.
fn leader_changes(ensemble: &Ensemble) -> u64 {
    let logs = ensemble.ids().into_iter().map(|id| ensemble.log(id));
    let logs: String = logs.collect();
    let lines = logs
        .lines()
        .filter(|line| line.contains("there is a leader"));
    let terms = lines.filter_map(|line| {
        let (_, rest) = line.split_once("term=")?;
        rest.split(|letter: char| !letter.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    });
    let terms: BTreeSet<u64> = terms.collect();
    terms.len().saturating_sub(1) as u64
}
