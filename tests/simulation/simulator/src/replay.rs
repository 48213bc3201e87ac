//! `quorate-sim --seed N`: one seed again, to look at.

use std::process::ExitCode;

use quorate_sim::run;
use quorate_sim::sweep::exit_code;

/// Which seed, and what of it to show. `RUST_LOG=nemesis=info` shows what was done to the ensemble, and
/// `RUST_LOG=quorate_server=info` what the servers say.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The seed to run again; prints the hash of its trace.
    #[arg(long)]
    seed: u64,
    /// Show every delivery, with the hash so far: to find where two runs part.
    #[arg(long)]
    trace: bool,
    /// Run it so many times, one after the other: to see whether the traces are the same.
    #[arg(long, default_value_t = 1)]
    times: u32,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let play = || run::run(arguments.seed, arguments.trace);
    for _ in 1..arguments.times {
        let verdict = play();
        println!("trace {:016x} of {} events", verdict.hash, verdict.events);
    }
    let verdict = play();
    for what in &verdict.violations {
        println!("{what}");
    }
    println!(
        "seed {}: trace {:016x} of {} events, {} operations, {:.1} s simulated in {:.2} s, {} violations",
        verdict.seed,
        verdict.hash,
        verdict.events,
        verdict.seen.report.tally.operations,
        verdict.simulated.as_secs_f64(),
        verdict.took.as_secs_f64(),
        verdict.violations.len()
    );
    exit_code(verdict.violations.is_empty())
}
