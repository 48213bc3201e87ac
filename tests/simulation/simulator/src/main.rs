//! The simulation's command line.

mod canaries;
mod distances;
mod gray_runs;
mod lives;
mod replay;
mod seeds;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate_sim::sweep;
use tracing_subscriber::EnvFilter;

/// The servers' own allocator, which is faster than the system's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs whole ensembles in deterministic simulation: one seed again (`--seed N`), or many.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    replay: Option<replay::Arguments>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs many seeds and prints one line; fails if a promise was broken or nothing was proved.
    Run(sweep::Sweep),
    /// Lives whole lives of ensembles with operators among the faults; one of them to read with `--seed`.
    Operators(lives::Arguments),
    /// Runs many seeds with slow disks and slow or faulty links; fails if an ensemble recovers too slowly.
    Gray(sweep::Sweep),
    /// Plants one mistake after the other; fails if one of them goes unnoticed.
    Canaries(canaries::Arguments),
    /// Says how long writes wait where servers are far from each other.
    Distance,
}

fn main() -> ExitCode {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("off"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .without_time()
        .with_ansi(false)
        .init();
    let line = CommandLine::parse();
    match (line.command, line.replay) {
        (Some(Command::Run(arguments)), _) => seeds::run(&arguments),
        (Some(Command::Operators(arguments)), _) => lives::run(&arguments),
        (Some(Command::Gray(arguments)), _) => gray_runs::run(&arguments),
        (Some(Command::Canaries(arguments)), _) => canaries::run(&arguments),
        (Some(Command::Distance), _) => distances::run(),
        (None, Some(arguments)) => replay::run(&arguments),
        // Not reached: without a command, a seed is required.
        (None, None) => ExitCode::FAILURE,
    }
}
