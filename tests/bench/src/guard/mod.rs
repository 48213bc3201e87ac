//! The regression guard: compares a build with an earlier one on fixed workloads, in pairs of adjacent runs.
//!
//! A first pass screens all workloads. A workload whose median is beyond the threshold is measured again, with three
//! times as many pairs and on fresh servers. Only those new pairs decide, so the noise that made a workload suspect
//! cannot also fail it.

mod verdict;

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, value_parser};

use self::verdict::{SIGN_SIGNIFICANCE, SIGNIFICANCE, Verdict, judge};
use crate::compare::run_matrix;
use crate::load::Outcome;
use crate::run::RunConfig;
use crate::servers::{Programs, Servers, System};
use crate::table::{At, Cell, Samples, markdown, median, show};
use crate::workload::Op;
use crate::{machine, parse_positive_seconds, print, report_progress};

/// A process can be slower for its whole life, for example through its memory layout. Several starts average that out.
const CONFIRMATION_STARTS: usize = 3;
/// Fewer than `compare` uses, because every run loads its own keys.
const KEYS: u32 = 1_000;
const COLUMNS: &str = "Workload | Pairs | Ops/s before | Ops/s now | Time per operation, now / before \
                       | CPU before (µs/op) | CPU now (µs/op) | CPU, now / before | Result";

#[derive(Args, Debug)]
pub(crate) struct GuardArgs {
    /// Tolerated increase in time or server CPU per operation, in percent
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(0..=1_000))]
    threshold_percent: u32,
    /// Pairs of runs per workload each time the servers are started, from 3 to 100
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u32).range(3..=100))]
    rounds: u32,
    /// Seconds to measure per run
    #[arg(long, default_value_t = 0.5, value_parser = parse_positive_seconds)]
    seconds: f64,
    /// Only the workloads whose name contains this, such as `etcd API` or `1 x 1`; may be repeated
    #[arg(long, default_value = "")]
    only: Vec<String>,
    #[command(flatten)]
    programs: Programs,
}

/// The servers that a group of workloads runs on.
#[derive(Clone, Copy, Debug)]
struct Setup {
    etcd_api: bool,
    servers: usize,
}

impl Setup {
    const ALL: [Self; 4] = [
        Self {
            etcd_api: false,
            servers: 1,
        },
        Self {
            etcd_api: false,
            servers: 3,
        },
        Self {
            etcd_api: true,
            servers: 1,
        },
        Self {
            etcd_api: true,
            servers: 3,
        },
    ];

    fn cells(self) -> Vec<Cell> {
        let workloads: &[_] = match self.etcd_api {
            false => &[
                ("set", Op::Set, 1, 1),
                ("set", Op::Set, 30, 10),
                ("create", Op::Create, 30, 10),
                ("get", Op::Get, 30, 10),
                ("lock handover", Op::Lock, 10, 1),
            ],
            true => &[
                ("put", Op::Set, 1, 1),
                ("put", Op::Set, 30, 10),
                ("linearizable range", Op::SyncedGet, 30, 10),
                ("watch notification", Op::Tell, 500, 1),
            ],
        };
        let cell = |&(name, op, clients, outstanding)| {
            let mut run = RunConfig::new(op, clients, outstanding);
            run.shape.keys = KEYS;
            let at = if clients < self.servers {
                At::Leader
            } else {
                At::All
            };
            Cell { name, run, at }
        };
        workloads.iter().map(cell).collect()
    }

    fn name(self, cell: &Cell) -> String {
        let protocol = if self.etcd_api {
            "etcd API"
        } else {
            "ZooKeeper protocol"
        };
        let servers = if self.servers == 1 {
            "one server"
        } else {
            "three servers"
        };
        format!("{protocol}, {servers}: {}, {}", cell.name, cell.shape())
    }
}

/// Prints the report in Markdown, and fails if a workload has regressed.
pub(crate) async fn guard(args: &GuardArgs) -> Result<()> {
    args.programs.require(&[System::Before, System::Quorate])?;
    let machine = machine::describe(&args.programs.dir)?;
    let threshold = f64::from(args.threshold_percent) / 100.0;
    let (mut rows, mut regressions) = (Vec::new(), Vec::new());
    let mut names = Vec::new();
    for setup in Setup::ALL {
        let mut cells = setup.cells();
        names.extend(cells.iter().map(|cell| setup.name(cell)));
        cells.retain(|cell| args.only.iter().any(|part| setup.name(cell).contains(part)));
        let screened = measure(args, setup, cells, 1).await?;
        let is_suspect = |samples| verdict(samples, threshold) != Verdict::Ok;
        let suspects = screened.iter().filter(|(_, samples)| is_suspect(samples));
        let suspects = suspects.map(|(cell, _)| cell.clone()).collect();
        let repeated = measure(args, setup, suspects, CONFIRMATION_STARTS).await?;
        for first in &screened {
            let (cell, samples) = repeated
                .iter()
                .find(|(cell, _)| *cell == first.0)
                .unwrap_or(first);
            let mut runs = samples.values().flatten();
            ensure!(
                runs.any(|run| run.ops_per_second() > 0.0),
                "{}: no run completed an operation; increase --seconds",
                setup.name(cell)
            );
            let verdict = verdict(samples, threshold);
            rows.push(row(setup.name(cell), samples, verdict));
            regressions.extend((verdict == Verdict::Regression).then(|| setup.name(cell)));
        }
    }
    ensure!(
        !rows.is_empty(),
        "no workload matches --only; the workloads are:\n{}",
        names.join("\n")
    );
    let (percent, table) = (args.threshold_percent, markdown(COLUMNS, &rows));
    print(&format!(
        "{machine}\nRatios are medians over pairs of runs. A regression is a ratio more than {percent}% above 1 that a Wilcoxon signed-rank test (p <= {SIGNIFICANCE}) or a sign test (p <= {SIGN_SIGNIFICANCE}) confirms.\n\n{table}"
    ))?;
    ensure!(
        regressions.is_empty(),
        "slower than the build in --before: {}. Repeat a workload with --only",
        regressions.join("; ")
    );
    Ok(())
}

/// Runs both builds in turn on each cell, and reverses their order in every round.
async fn measure(
    args: &GuardArgs,
    setup: Setup,
    cells: Vec<Cell>,
    starts: usize,
) -> Result<Vec<(Cell, Samples)>> {
    let mut cells: Vec<_> = cells
        .into_iter()
        .map(|cell| (cell, Samples::new()))
        .collect();
    let programs = args.programs.with_etcd_api(setup.etcd_api);
    let span = Duration::from_secs_f64(args.seconds);
    let Some(first) = cells.first().cloned() else {
        return Ok(cells);
    };
    for start in 0..starts {
        let names: Vec<String> = cells.iter().map(|(cell, _)| setup.name(cell)).collect();
        report_progress(&format!(
            "start {} of {starts}: {}",
            start + 1,
            names.join("; ")
        ));
        let mut systems = [System::Before, System::Quorate];
        systems.rotate_left(start % 2);
        let mut all = Vec::new();
        for system in systems {
            all.push(Servers::start(&programs, system, setup.servers).await?);
        }
        // A warm-up, which absorbs the work that follows a first start.
        run_matrix(&mut all, &mut [first.clone()], span).await?;
        for _ in 0..args.rounds {
            run_matrix(&mut all, &mut cells, span).await?;
            all.reverse();
        }
        // A failed run is repeated, so its samples would not show it.
        ensure!(
            all.iter()
                .all(|servers| servers.system == System::Before || servers.outages == 0),
            "a run against the build in --quorate failed: see the errors above"
        );
    }
    Ok(cells)
}

fn seconds_per_op(outcome: &Outcome) -> f64 {
    outcome.ops_per_second().recip()
}

fn cpu_us_per_op(outcome: &Outcome) -> f64 {
    outcome.server_us_per_op().unwrap_or(f64::NAN)
}

/// Returns the new build's cost divided by the old build's, for each pair of runs.
fn ratios(samples: &Samples, cost: fn(&Outcome) -> f64) -> Vec<f64> {
    let pairs = samples[&System::Quorate]
        .iter()
        .zip(&samples[&System::Before]);
    pairs
        .map(|(now, before)| cost(now) / cost(before))
        .collect()
}

/// Judges both costs, because added waiting shows only in the throughput, and added work may show only in the CPU time.
fn verdict(samples: &Samples, threshold: f64) -> Verdict {
    let by = |cost| judge(&ratios(samples, cost), threshold);
    by(seconds_per_op).max(by(cpu_us_per_op))
}

fn row(name: String, samples: &Samples, verdict: Verdict) -> Vec<String> {
    let of = |system, value: fn(&Outcome) -> f64, decimals| {
        let mut values: Vec<f64> = samples[&system].iter().map(value).collect();
        show(median(&mut values), decimals)
    };
    let ratio = |cost| show(median(&mut ratios(samples, cost)), 2);
    let result = match verdict {
        Verdict::Ok => "ok",
        Verdict::Inconclusive => "inconclusive",
        Verdict::Regression => "REGRESSION",
    };
    vec![
        name,
        samples[&System::Quorate].len().to_string(),
        of(System::Before, Outcome::ops_per_second, 0),
        of(System::Quorate, Outcome::ops_per_second, 0),
        ratio(seconds_per_op),
        of(System::Before, cpu_us_per_op, 1),
        of(System::Quorate, cpu_us_per_op, 1),
        ratio(cpu_us_per_op),
        result.to_owned(),
    ]
}
