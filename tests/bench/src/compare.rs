//! Compares Quorate with other systems on this machine: standalone servers against Apache ZooKeeper
//! and the floor (a minimal durable server), or three-server ensembles against Apache ZooKeeper and
//! etcd.
//!
//! All systems run concurrently on the same disk, but only one is under load at a time, and only
//! once the others are idle. The systems alternate cell by cell, and their order is reversed after
//! each round. Every start uses fresh servers with empty directories and warms them up with every
//! operation, because a JVM is slow until its JIT compiler has run.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use tokio::time::sleep;

use crate::error::WrongAnswer;
use crate::load::{Job, Outcome, Stop};
use crate::machine::{self, Memory, said};
use crate::run::{self, RunConfig};
use crate::samples::SampleFile;
use crate::servers::{Programs, Servers, System};
use crate::table::{At, Cell, Samples, compared, markdown, show};
use crate::tree::fill;
use crate::workload::Op;
use crate::{crowd, etcd, free_lock, lock, parse_seconds, report_progress};

/// A server counts as idle if it uses at most one CPU tick (10 ms) in this interval.
const QUIET_SPAN: Duration = Duration::from_millis(100);
const QUIET_TICK: Duration = Duration::from_millis(10);
const QUIET_PATIENCE: Duration = Duration::from_secs(5);
/// ZooKeeper's warm-up time per server. On two cores, its throughput triples after the first ten
/// seconds of load.
pub(crate) const JVM_WARMUP: Duration = Duration::from_secs(50);
const JVM_WARMUP_SHORT: Duration = Duration::from_secs(4);
/// A JVM compiles again when it meets a new operation, so the warm-up repeats all of them.
const JVM_WARMUP_PASSES: usize = 5;
/// Gives the server time to write a snapshot.
const PAUSE_BEFORE_RESTART: Duration = Duration::from_secs(3);
/// With more requests in flight, etcd rejects some or lets them time out.
const ETCD_UNDER_WAY_MAX: usize = 5_000;
/// How often one run may be repeated after outages.
const REPETITIONS_MAX: usize = 3;

/// What both comparisons are told.
#[derive(Args, Debug)]
pub(crate) struct CompareArgs {
    /// A first look, in a few minutes: shorter runs, and fewer of them; fewer znodes
    #[arg(long)]
    short: bool,
    /// Only the rows whose operation or clients contain this, such as `lock` or `1 x 1`; may be repeated
    #[arg(long, default_value = "")]
    only: Vec<String>,
    /// Only these, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    systems: Vec<System>,
    /// How often to start all servers afresh
    #[arg(long)]
    starts: Option<usize>,
    /// How often to go through the matrix after each start
    #[arg(long)]
    rounds: Option<usize>,
    /// Seconds to measure per cell and round
    #[arg(long, value_parser = parse_seconds)]
    seconds: Option<f64>,
    /// Also measure writes with 3 to 900 in flight, for a plot of latency against throughput
    #[arg(long)]
    curve: bool,
    #[command(flatten)]
    samples: SampleFile,
    #[command(flatten)]
    programs: Programs,
}

/// Compares the installed systems, each with `servers` servers: one standalone, or an ensemble of
/// three. Prints progress and returns the report in Markdown.
pub(crate) async fn compare(args: &CompareArgs, servers: usize) -> Result<String> {
    let programs = &args.programs;
    let (starts, rounds, seconds) = match (servers, args.short) {
        (1, true) => (1, 2, 0.6),
        (1, false) => (2, 2, 1.0),
        (_, true) => (1, 2, 1.0),
        (_, false) => (2, 3, 2.0),
    };
    let (starts, rounds) = (args.starts.unwrap_or(starts), args.rounds.unwrap_or(rounds));
    let span = Duration::from_secs_f64(args.seconds.unwrap_or(seconds));
    let systems = systems(args, servers)?;
    let mut cells = cells(servers);
    let is_asked = |row: &str| args.only.iter().any(|part| row.contains(part));
    cells.retain(|cell| is_asked(&cell.title()));
    if args.curve {
        let curve = curve();
        cells.retain(|cell| !curve.contains(cell));
        cells.extend(curve);
    }

    let has_memory = servers == 1 && !programs.etcd_api && is_asked("memory and start");
    ensure!(
        has_memory || !cells.is_empty(),
        "no workload matches --only"
    );

    let mut report = heading(programs, &systems, servers)?;
    let seconds = span.as_secs_f64();
    report +=
        &format!("{starts} fresh starts, each with {rounds} runs of {seconds:.2} s per cell.\n\n");
    let cells = cells.into_iter().map(|cell| (cell, Samples::new()));
    let mut cells: Vec<(Cell, Samples)> = cells.collect();
    let mut warm = cells.clone();
    warm.retain(|(cell, _)| cell.run.clients > 1);
    let jvm_warmup = match args.short {
        true => JVM_WARMUP_SHORT,
        false => JVM_WARMUP,
    };
    let mut outages = 0;
    for start in 1..=starts {
        report_progress(&format!("start {start} of {starts}"));
        let mut all = Vec::new();
        for system in &systems {
            all.push(Servers::start(programs, *system, servers).await?);
            report_progress(&format!("{system} runs"));
        }
        for jvm in all.iter_mut().filter(|it| it.system == System::Zookeeper) {
            warm_up_jvms(jvm, warm.iter().map(|(cell, _)| cell), jvm_warmup).await?;
        }
        run_matrix(&mut all, &mut warm, span).await?;
        for _ in 0..rounds {
            run_matrix(&mut all, &mut cells, span).await?;
            all.reverse();
        }
        for servers in all {
            outages += servers.outages;
            servers.stop().await?;
        }
    }
    if outages > 0 {
        report += "Runs repeated because the servers did not serve throughout: ";
        report += &format!("{outages}.\n\n");
    }
    for (cell, samples) in &cells {
        for (system, runs) in samples {
            for run in runs {
                args.samples.add_run(*system, &cell.title(), run)?;
            }
        }
    }
    report += &(compared(&cells, &systems) + "\n");
    if has_memory {
        let znodes = if args.short { 100_000 } else { 1_000_000 };
        report += &(compare_memory(args, &systems, znodes).await? + "\n");
    }
    Ok(report)
}

/// Warms up the JVMs by cycling through the cells. The total time is `per_server` times the number
/// of servers, because their JIT compilers share the cores.
pub(crate) async fn warm_up_jvms<'a>(
    servers: &mut Servers,
    cells: impl Iterator<Item = &'a Cell> + Clone,
    per_server: Duration,
) -> Result<()> {
    let runs = JVM_WARMUP_PASSES * cells.clone().count();
    let total = per_server * u32::try_from(servers.addresses.len())?;
    for cell in cells.cycle().take(runs) {
        measure_in_the_end(servers, cell, total / u32::try_from(runs)?).await?;
    }
    Ok(())
}

/// Returns the installed systems, limited to `--systems` if given. Fails if there are none.
fn systems(args: &CompareArgs, servers: usize) -> Result<Vec<System>> {
    use System::{Before, Etcd, Floor, Quorate, Zookeeper};
    let programs = &args.programs;
    let mut systems = match servers {
        _ if programs.etcd_api => vec![Etcd, Before, Quorate],
        1 => vec![Zookeeper, Before, Quorate, Floor],
        _ => vec![Zookeeper, Etcd, Before, Quorate],
    };
    for system in args.systems.iter().filter(|it| !systems.contains(it)) {
        report_progress(&format!("skipped: {system} is not part of this comparison"));
    }
    systems.retain(|system| match args.systems.is_empty() {
        true => *system != Before || programs.has(Before),
        false => args.systems.contains(system),
    });
    systems.retain(|system| {
        programs
            .require(&[*system])
            .inspect_err(|error| report_progress(&format!("skipped: {error}")))
            .is_ok()
    });
    ensure!(
        !systems.is_empty(),
        "no system of this comparison is both selected and installed: check --systems and the paths of the programs"
    );
    Ok(systems)
}

/// Returns the report's heading, which describes the machine and the compared systems.
pub(crate) fn heading(programs: &Programs, systems: &[System], servers: usize) -> Result<String> {
    let names: Vec<String> = systems.iter().map(System::to_string).collect();
    let (machine, names) = (machine::describe(&programs.dir)?, names.join(", "));
    let mut heading = format!("{machine}\nServers: {servers} each of {names}.\n");
    for (system, program, question) in [
        (System::Zookeeper, &programs.java, "-version"),
        (System::Etcd, &programs.etcd, "--version"),
    ] {
        if systems.contains(&system) {
            let version = said(program, &[question]);
            heading += &format!("{}.\n", version.lines().next().unwrap_or_default());
        }
    }
    Ok(heading)
}

/// Measures every cell once.
pub(crate) async fn run_matrix(
    all: &mut [Servers],
    cells: &mut [(Cell, Samples)],
    span: Duration,
) -> Result<()> {
    for (cell, samples) in cells {
        for turn in 0..all.len() {
            // The floor supports neither watches nor children.
            if all[turn].system == System::Floor && matches!(cell.run.op, Op::Lock | Op::Tell) {
                continue;
            }
            let under_way = cell.run.clients * cell.run.outstanding;
            if all[turn].system == System::Etcd && under_way > ETCD_UNDER_WAY_MAX {
                continue;
            }
            wait_until_quiet(all).await?;
            let outcome = measure_in_the_end(&mut all[turn], cell, span).await?;
            samples.entry(all[turn].system).or_default().push(outcome);
        }
    }
    Ok(())
}

/// Waits until all servers are idle, so that one system's garbage collection or snapshots do not
/// slow down the next measurement.
pub(crate) async fn wait_until_quiet(all: &[Servers]) -> Result<()> {
    let used = || -> Result<Vec<Duration>> {
        let pids = all.iter().flat_map(Servers::pids);
        pids.map(machine::cpu).collect()
    };
    let since = Instant::now();
    let mut before = used()?;
    while since.elapsed() < QUIET_PATIENCE {
        sleep(QUIET_SPAN).await;
        let after = used()?;
        let quiet = |(before, after): (&Duration, &Duration)| *after - *before <= QUIET_TICK;
        if before.iter().zip(&after).all(quiet) {
            return Ok(());
        }
        before = after;
    }
    report_progress("the servers did not become idle; measuring anyway");
    Ok(())
}

/// Measures a cell, and repeats the run if the servers were unavailable during it. The report
/// counts these repetitions.
pub(crate) async fn measure_in_the_end(
    servers: &mut Servers,
    cell: &Cell,
    span: Duration,
) -> Result<Outcome> {
    let (system, shape) = (servers.system, cell.shape());
    let name = format!("{system}, {}, {shape}", cell.name);
    for repetition in 0.. {
        match measure(servers, cell, span).await {
            Ok(outcome) => {
                report_progress(&format!("{name}: {:.0} ops/s", outcome.ops_per_second()));
                return Ok(outcome);
            }
            Err(error) if repetition == REPETITIONS_MAX || error.is::<WrongAnswer>() => {
                return Err(error.context(name));
            }
            Err(error) => report_progress(&format!("{name}: {error:#}; once more")),
        }
        servers.outages += 1;
        servers.wait_until_ready().await?;
    }
    unreachable!("it ends with the last repetition")
}

async fn measure(servers: &Servers, cell: &Cell, span: Duration) -> Result<Outcome> {
    let mut addresses = servers.addresses.clone();
    if cell.at != At::All {
        let leader = addresses.swap_remove(servers.leader().await?);
        addresses = match cell.at {
            At::Leader => vec![leader],
            _ => vec![addresses[0]],
        };
    }
    let job = Job {
        servers: &addresses,
        config: cell.run,
        warmup: span / 4,
        stop: Stop::After(span),
        pids: &servers.pids(),
    };
    let is_etcd = servers.speaks_etcd;
    match cell.run.op {
        Op::Lock => lock::measure(&job, is_etcd).await,
        Op::FreeLock => free_lock::measure(&job, servers).await,
        Op::Tell => crowd::tell(&job, is_etcd).await,
        Op::Visit => crowd::visits(&job, is_etcd).await,
        _ if is_etcd => etcd::measure(&job).await,
        _ => run::measure_afresh(&job).await,
    }
}

/// Returns the workloads to compare. Single-client writes are measured at the leader and at a
/// follower, where they take longer.
pub(crate) fn cells(servers: usize) -> Vec<Cell> {
    let (create, set, get) = ("create, 1 KiB", "set, 1 KiB", "get, 1 KiB");
    let alone = match servers {
        1 => vec![At::All],
        _ => vec![At::Leader, At::Follower],
    };
    let alone = [(create, Op::Create), (set, Op::Set)]
        .into_iter()
        .flat_map(|(name, op)| alone.iter().map(move |at| (name, op, 1, 1, *at)));
    let crowds = [
        (create, Op::Create, 30, 10),
        (set, Op::Set, 30, 10),
        (set, Op::Set, 200, 100),
        (get, Op::Get, 30, 10),
        ("90% reads, 1 KiB", Op::Mixed, 30, 10),
        ("sync and get, 1 KiB", Op::SyncedGet, 30, 10),
        ("a lock changes hands", Op::Lock, 10, 1),
        ("all are told of one change", Op::Tell, 5_000, 1),
        ("connect, make an ephemeral, close", Op::Visit, 30, 1),
    ];
    let crowds =
        crowds.map(|(name, op, clients, outstanding)| (name, op, clients, outstanding, At::All));
    let cells = alone.chain(crowds);
    let cells = cells.map(|(name, op, clients, outstanding, at)| Cell {
        name,
        run: RunConfig::new(op, clients, outstanding),
        at,
    });
    cells.collect()
}

/// Returns write workloads of increasing concurrency. The clients divide evenly among three
/// servers.
fn curve() -> [Cell; 6] {
    let loads = [(3, 1), (9, 1), (30, 1), (30, 3), (30, 10), (30, 30)];
    loads.map(|(clients, outstanding)| Cell {
        name: "set, 1 KiB",
        run: RunConfig::new(Op::Set, clients, outstanding),
        at: At::All,
    })
}

/// Measures a tree's memory usage and the time until a restarted server serves it again.
async fn compare_memory(args: &CompareArgs, systems: &[System], znodes: u32) -> Result<String> {
    let programs = &args.programs;
    let mib = |memory: Memory| format!("{} ({})", memory.rss_kib >> 10, memory.rss_peak_kib >> 10);
    let mut rows = Vec::new();
    // The floor keeps no tree.
    for system in systems.iter().filter(|system| **system != System::Floor) {
        let mut servers = Servers::start(programs, *system, 1).await?;
        let pid = servers.pids()[0];
        let filled = fill(servers.addresses[0], znodes, 100, Some(pid)).await?;
        report_progress(&format!("{system}: {}", filled.line));
        let collected = match system {
            System::Zookeeper => collect_garbage(&programs.java, pid)?,
            _ => None,
        };
        let collected = collected.map(|memory| (memory.rss_kib >> 10) as f64);
        let mut starts = Vec::new();
        for pause in [Duration::ZERO, PAUSE_BEFORE_RESTART] {
            if !pause.is_zero() {
                sleep(pause).await;
                wait_until_quiet(std::slice::from_ref(&servers)).await?;
            }
            servers.restart().await?;
            starts.push(format!("{:.0}", servers.ready_after.as_secs_f64() * 1e3));
        }
        let figures = [
            ("MiB after loading", (filled.memory.rss_kib >> 10) as f64),
            (
                "MiB after a restart",
                (servers.memory()?.rss_kib >> 10) as f64,
            ),
            ("startup s", servers.ready_after.as_secs_f64()),
        ];
        args.samples
            .add(*system, &format!("{znodes} znodes"), &figures)?;
        rows.push(vec![
            system.to_string(),
            format!("{:.1}", filled.elapsed.as_secs_f64()),
            mib(filled.memory),
            show(collected, 0),
            filled.bytes_per_znode.to_string(),
            starts.join(", "),
            mib(servers.memory()?),
        ]);
        servers.stop().await?;
    }
    let heading = format!(
        "{znodes} znodes of 100 B | loaded in s | resident MiB (peak) | after a forced collection MiB \
         | added B per znode | start until first read ms: at once, after a pause | resident MiB after restart (peak)"
    );
    Ok(markdown(&heading, &rows))
}

/// Forces a garbage collection and returns the JVM's memory usage. Requires the JDK's `jcmd`.
///
/// A JVM keeps memory that it once allocated, so its usage overstates what it needs. The result is
/// the lowest usage that an operator could achieve.
fn collect_garbage(java: &Path, pid: u32) -> Result<Option<Memory>> {
    let jcmd = java.with_file_name("jcmd");
    let has_collected = !said(&jcmd, &[&pid.to_string(), "GC.run"]).is_empty();
    has_collected.then(|| machine::memory(pid)).transpose()
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    fn selected(flags: &str) -> Option<Vec<System>> {
        let line = format!("compare --java /missing --etcd /bin/sh {flags}");
        let command = CompareArgs::augment_args(clap::Command::new("compare"));
        let args = CompareArgs::from_arg_matches(&command.get_matches_from(line.split(' ')));
        systems(&args.unwrap(), 3).ok()
    }

    #[test]
    fn unavailable_systems_are_skipped_unless_none_is_left() {
        assert_eq!(
            selected("--quorate /bin/sh"),
            Some(vec![System::Etcd, System::Quorate])
        );
        assert_eq!(
            selected("--systems zookeeper,etcd,floor"),
            Some(vec![System::Etcd])
        );
        for flags in [
            "--systems quorate --quorate /missing",
            "--systems zookeeper",
            "--systems floor",
        ] {
            assert_eq!(selected(flags), None, "{flags}");
        }
    }
}
