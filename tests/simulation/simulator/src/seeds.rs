//! `quorate-sim run`: many seeds, one line.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use quorate_checker::{Tally, Thresholds};
use quorate_sim::etcd::Counts;
use quorate_sim::plan::FaultClass;
use quorate_sim::recipes::{GRANTED_MEANWHILE, LOCK_LOST, OUTRANKED, WORK_STALLED};
use quorate_sim::run::{self, Seen};
use quorate_sim::sweep::Sweep;
use quorate_sim::verdict::Verdict;

/// Where histories of seeds that failed are kept.
const KEPT: &str = "target/sim";
/// Runs from which on there have to be some with services, that were granted locks and have lost some.
const SEEDS_FOR_LOCKS: u64 = 40;
/// Runs from which on every class of faults, and every rare state, has to have come up.
const SEEDS_FOR_ALL: u64 = 200;

/// The sum of all runs.
#[derive(Default)]
struct Sum {
    tally: Tally,
    faulty: Duration,
    digests: u64,
    etcd: Counts,
}

pub(crate) fn run(arguments: &Sweep) -> ExitCode {
    let play = |seed| run::run(seed, false);
    let swept = arguments.sweep("run", play, |sum: &mut Sum, verdict| {
        if !verdict.violations.is_empty() {
            keep(verdict);
        }
        sum.tally.add(&verdict.seen.report.tally);
        sum.faulty += verdict.seen.faulty;
        sum.digests += verdict.seen.digests;
        sum.etcd += verdict.seen.etcd;
    });
    let (sum, tally) = (&swept.sum, &swept.sum.tally);
    let shortfalls = match arguments.requires_coverage(swept.seeds) {
        true => thresholds(swept.seeds).shortfalls(tally),
        false => Vec::new(),
    };
    for shortfall in &shortfalls {
        println!("too little to prove anything: {shortfall}");
    }
    let hours = sum.faulty.as_secs_f64() / 3600.0;
    println!(
        "sim: {} seeds ({}), {} twice, {hours:.2} cluster-hours under faults ({:.2} in \
         all), {} operations, {} linearized, {} reads and {} events compared with the log, {} sessions, \
         {} locks granted and {} lost, {} digests compared, {} leader changes, {} faults; violations {}; {:.0} s",
        swept.seeds,
        swept.range,
        swept.twice,
        swept.simulated.as_secs_f64() / 3600.0,
        tally.operations,
        tally.linearized,
        tally.reads_checked,
        tally.events_checked,
        tally.sessions_opened,
        tally.grants,
        tally.marks.get(LOCK_LOST).copied().unwrap_or_default(),
        sum.digests,
        tally.leader_changes,
        tally.faults.values().sum::<u64>(),
        swept.violations,
        swept.seconds,
    );
    println!("{}", sum.etcd);
    #[expect(clippy::cast_precision_loss, reason = "counts of what was done")]
    let figures = [
        ("sim-hours", hours, "cluster-hours"),
        ("sim-seeds", swept.seeds as f64, "seeds"),
        ("sim-twice", swept.twice as f64, "seeds"),
        ("operations", tally.linearized as f64, "operations"),
        ("watch-deliveries", tally.events_checked as f64, "events"),
        ("sessions", tally.sessions_opened as f64, "sessions"),
        ("digests", sum.digests as f64, "comparisons"),
        ("etcd-answers", sum.etcd.answers as f64, "answers"),
        ("etcd-events", sum.etcd.events as f64, "events"),
        ("grants", tally.grants as f64, "grants"),
    ];
    let is_enough = shortfalls.is_empty() && (swept.seeds < SEEDS_FOR_LOCKS || sum.etcd.has_all());
    arguments.finish(&swept, "run", &figures, is_enough)
}

fn keep(verdict: &Verdict<Seen>) {
    let path = Path::new(KEPT).join(format!("{}.jsonl", verdict.seed));
    let written = fs::create_dir_all(KEPT)
        .and_then(|()| File::create(&path))
        .and_then(|file| verdict.seen.history.write_to(BufWriter::new(file)));
    match written {
        Ok(()) => eprintln!(
            "seed {}: the history is in {}",
            verdict.seed,
            path.display()
        ),
        Err(error) => eprintln!("cannot write {}: {error}", path.display()),
    }
}

/// The least that a set of runs has to hold before it proves anything.
fn thresholds(seeds: u64) -> Thresholds {
    let mut least = Tally {
        operations: seeds * 200,
        linearized: seeds * 50,
        reads_checked: seeds * 30,
        leader_changes: seeds / 2,
        ..Tally::default()
    };
    if seeds >= SEEDS_FOR_LOCKS {
        least.grants = seeds;
        let marks = [LOCK_LOST, GRANTED_MEANWHILE, OUTRANKED, WORK_STALLED];
        least.marks = marks.map(|mark| (mark.to_owned(), 1)).into();
    }
    if seeds >= SEEDS_FOR_ALL {
        least.events_checked = seeds * 5;
        least.sessions_expired = seeds / 10;
        least.sessions_resumed = seeds;
        let faults = FaultClass::ALL.map(|class| (class.name().to_owned(), seeds / 100));
        least.faults = faults.into();
        least.marks.insert("snapshot installed".to_owned(), 1);
    }
    Thresholds {
        least,
        answered: 0.6,
        done_during_faults: 0.4,
    }
}
