//! Three servers as if in three availability zones: 1 ms round trips between them, and 2 ms syncs.
//!
//! `tests/bench/zones/run` starts this command in a network namespace and delays the syncs. The workloads are those of
//! [`crate::compare`]. Each run is compared with the delays that were measured during it.

mod delays;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;

use self::delays::{DelaySamples, Delays};
use crate::compare::{JVM_WARMUP, heading, measure_in_the_end, wait_until_quiet, warm_up_jvms};
use crate::load::Outcome;
use crate::parse_positive_seconds;
use crate::run::RunConfig;
use crate::samples::SampleFile;
use crate::servers::{Programs, Servers, System};
use crate::table::{At, Cell, markdown, median};
use crate::workload::{DATA_BYTES, Op, Shape};

const SERVERS: usize = 3;
/// Long enough for the previous holder to queue again, so that the release finds an idle log.
const HOLD: Duration = Duration::from_millis(10);
const WARMUP: Duration = Duration::from_millis(400);

#[derive(Args, Debug)]
pub(crate) struct ZonesArgs {
    /// Run only the workloads whose name contains this, such as `lock` or `leader`; repeatable
    #[arg(long, default_value = "")]
    only: Vec<String>,
    /// Run only these systems, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    systems: Vec<System>,
    /// Use only the ZooKeeper protocol; by default, both APIs are measured
    #[arg(long, conflicts_with = "etcd_api")]
    zookeeper_api: bool,
    /// Runs of each workload on each system
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Seconds to measure in each run
    #[arg(long, default_value_t = 1.0, value_parser = parse_positive_seconds)]
    seconds: f64,
    #[command(flatten)]
    samples: SampleFile,
    #[command(flatten)]
    programs: Programs,
}

struct Run {
    outcome: Outcome,
    delays: Delays,
    /// The fraction of one core that the relay used.
    relay_load: f64,
}

/// The runs of one workload. The n-th runs of all systems were adjacent.
type Runs = BTreeMap<System, Vec<Run>>;

/// Returns the report, in Markdown.
pub(crate) async fn zones(args: &ZonesArgs) -> Result<String> {
    let mut cells = cells();
    cells.retain(|cell| args.only.iter().any(|part| cell.title().contains(part)));
    ensure!(!cells.is_empty(), "no workload matches --only");
    let mut systems = vec![
        System::Zookeeper,
        System::Etcd,
        System::Before,
        System::Quorate,
    ];
    systems.retain(|system| match args.systems.is_empty() {
        true => *system != System::Before || args.programs.has(System::Before),
        false => args.systems.contains(system),
    });
    ensure!(!systems.is_empty(), "--systems names no replicated system");
    args.programs.require(&systems)?;

    let probe = delays::start(&args.programs.dir).await?;
    let mut report = heading(&args.programs, &systems, SERVERS)?;
    let (rounds, seconds) = (args.rounds, args.seconds);
    report += &format!("Medians and ranges of {rounds} runs of {seconds:.2} s.\n");
    for (protocol, etcd_api, excluded) in [
        ("ZooKeeper protocol", false, System::Etcd),
        ("etcd API", true, System::Zookeeper),
    ] {
        if (args.programs.etcd_api && !etcd_api) || (args.zookeeper_api && etcd_api) {
            continue;
        }
        let mut programs = args.programs.with_etcd_api(etcd_api);
        programs.peer_host = delays::PEER_HOST;
        let mut all = Vec::new();
        for system in systems.iter().filter(|system| **system != excluded) {
            all.push(start_warm(&programs, *system, &cells).await?);
        }
        if all.is_empty() {
            continue;
        }
        let results = measure_all(args, &mut all, &cells, &probe).await?;
        report += &format!("\n## {protocol}\n\n{}", table(&cells, &results));
        for servers in all {
            if servers.outages > 0 {
                let (system, count) = (servers.system, servers.outages);
                report += &format!("\nRuns repeated because {system} stopped serving: {count}.\n");
            }
            servers.stop().await?;
        }
    }
    Ok(report)
}

fn cell(name: &'static str, op: Op, clients: usize, outstanding: usize, at: At) -> Cell {
    let mut run = RunConfig::new(op, clients, outstanding);
    // With these delays, loading the default tree would take longer than a run.
    run.shape = Shape::new(20, 1_000, DATA_BYTES);
    Cell { name, run, at }
}

fn writes(clients: usize, outstanding: usize, at: At) -> Cell {
    cell("set, 1 KiB", Op::Set, clients, outstanding, at)
}

fn cells() -> Vec<Cell> {
    let held_lock = |at| {
        let mut cell = cell("lock held for 10 ms", Op::Lock, 10, 1, at);
        cell.run.hold = HOLD;
        cell
    };
    let reads = |clients, outstanding, at| {
        cell(
            "sync and get, 1 KiB",
            Op::SyncedGet,
            clients,
            outstanding,
            at,
        )
    };
    vec![
        writes(1, 1, At::Leader),
        writes(1, 1, At::Follower),
        reads(1, 1, At::Leader),
        reads(1, 1, At::Follower),
        reads(30, 10, At::All),
        held_lock(At::Leader),
        held_lock(At::Follower),
        cell("lock released immediately", Op::Lock, 10, 1, At::All),
        writes(30, 10, At::All),
        cell("free lock", Op::FreeLock, 1, 1, At::Leader),
        cell("free lock", Op::FreeLock, 1, 1, At::Follower),
        cell("free lock", Op::FreeLock, 30, 10, At::All),
    ]
}

async fn start_warm(programs: &Programs, system: System, cells: &[Cell]) -> Result<Servers> {
    let mut servers = Servers::start(programs, system, SERVERS).await?;
    if system == System::Zookeeper {
        let busy = [
            writes(30, 10, At::All),
            cell("lock", Op::Lock, 10, 1, At::All),
        ];
        warm_up_jvms(&mut servers, busy.iter(), JVM_WARMUP).await?;
    }
    for cell in cells {
        measure_in_the_end(&mut servers, cell, WARMUP).await?;
    }
    Ok(servers)
}

/// Returns the runs of each cell. The systems take turns, in reverse order in every other round.
async fn measure_all(
    args: &ZonesArgs,
    all: &mut [Servers],
    cells: &[Cell],
    probe: &DelaySamples,
) -> Result<Vec<Runs>> {
    let span = Duration::from_secs_f64(args.seconds);
    let mut results: Vec<Runs> = cells.iter().map(|_| Runs::new()).collect();
    for _ in 0..args.rounds {
        for (cell, runs) in cells.iter().zip(&mut results) {
            for turn in 0..all.len() {
                wait_until_quiet(all).await?;
                probe.reset();
                let (begun, cpu_before) = (Instant::now(), delays::relay_cpu()?);
                let outcome = measure_in_the_end(&mut all[turn], cell, span).await?;
                let cpu = delays::relay_cpu()?.saturating_sub(cpu_before);
                args.samples
                    .add_run(all[turn].system, &cell.title(), &outcome)?;
                runs.entry(all[turn].system).or_default().push(Run {
                    outcome,
                    delays: probe.medians()?,
                    relay_load: cpu.div_duration_f64(begun.elapsed()),
                });
            }
        }
        all.reverse();
    }
    Ok(results)
}

/// Returns the time that the delays alone add to one operation, if all clients are at one server.
///
/// For a write, the leader needs a round trip to a follower and that follower's sync. A follower adds a round trip: it forwards the
/// write, and is notified of the commit. An up-to-date read needs one round trip, because any two servers are a quorum.
fn bound(cell: &Cell, delays: Delays) -> Option<Duration> {
    match cell.at {
        At::Leader | At::Follower if cell.run.op == Op::SyncedGet => Some(delays.round_trip),
        At::Leader => Some(delays.round_trip + delays.sync),
        At::Follower => Some(2 * delays.round_trip + delays.sync),
        At::All => None,
    }
}

fn table(cells: &[Cell], results: &[Runs]) -> String {
    let ms = |span: Duration| span.as_secs_f64() * 1e3;
    let rate = |run: &Run| run.outcome.ops_per_second();
    let p50 = |run: &Run| run.outcome.latency_us(0.5) / 1e3;
    let p99 = |run: &Run| run.outcome.latency_us(0.99) / 1e3;
    let mut rows = Vec::new();
    for (cell, systems) in cells.iter().zip(results) {
        for (system, runs) in systems {
            let quorate = systems.get(&System::Quorate);
            let quorate = quorate.filter(|_| *system != System::Quorate);
            let pairs = || quorate.into_iter().flatten().zip(runs);
            let over_bound = |run: &Run| Some(p50(run) / ms(bound(cell, run.delays)?));
            rows.push(vec![
                cell.title(),
                system.to_string(),
                spread(runs.iter().map(rate), 0),
                spread(runs.iter().map(p50), 2),
                spread(runs.iter().map(p99), 1),
                spread(runs.iter().filter_map(over_bound), 2),
                spread(pairs().map(|(own, other)| rate(own) / rate(other)), 2),
                spread(pairs().map(|(own, other)| p50(own) / p50(other)), 2),
                spread(runs.iter().map(|run| ms(run.delays.round_trip)), 2),
                spread(runs.iter().map(|run| ms(run.delays.sync)), 2),
                spread(runs.iter().map(|run| run.relay_load * 100.0), 0),
            ]);
        }
    }
    let heading = "workload | system | ops/s | p50 ms | p99 ms | p50 / bound | Quorate / system, ops/s \
                   | Quorate / system, p50 | round trip ms | sync ms | relay, % of a core";
    markdown(heading, &rows)
}

/// Formats the median of the values, with their range.
fn spread(values: impl Iterator<Item = f64>, decimals: usize) -> String {
    let mut values: Vec<f64> = values.filter(|value| value.is_finite()).collect();
    match (median(&mut values), values.first(), values.last()) {
        (Some(median), Some(min), Some(max)) => {
            format!("{median:.decimals$} ({min:.decimals$} to {max:.decimals$})")
        }
        _ => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::{Stop, Tally};

    /// Returns a run with one write, 1 ms round trips and 2 ms syncs.
    fn run(latency_ms: u64) -> Run {
        let mut tally = Tally::new(Duration::ZERO, Stop::Count(1));
        let begun = Instant::now();
        tally.record(begun, begun + Duration::from_millis(latency_ms));
        Run {
            outcome: tally.outcome,
            delays: Delays {
                round_trip: Duration::from_millis(1),
                sync: Duration::from_millis(2),
            },
            relay_load: 0.0,
        }
    }

    #[test]
    fn latency_is_compared_with_the_bound_for_the_clients_server() {
        for (op, at, expected) in [
            (Op::Set, At::Leader, "2.00 (1.00 to 3.00)"),
            (Op::Set, At::Follower, "1.50 (0.75 to 2.25)"),
            (Op::Set, At::All, "-"),
            (Op::SyncedGet, At::Follower, "6.00 (3.00 to 9.00)"),
        ] {
            let runs = Runs::from([(System::Quorate, vec![run(9), run(3), run(6)])]);
            let table = table(&[cell("", op, 1, 1, at)], &[runs]);
            let row = table.lines().nth(2).unwrap();
            assert_eq!(row.split(" | ").nth(5), Some(expected), "{row}");
        }
    }
}
