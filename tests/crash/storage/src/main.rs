//! `quorate-proof`: each subcommand runs one storage proof, prints a one-line result and exits with
//! 0 if the proof holds.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, Subcommand};
use quorate_canaries::{Canary, HAS_SITES};
use quorate_checker::{Figure, Progress};
use quorate_proof::points::{self, Plan};
use quorate_proof::{flips, host};

/// The limit on reported violations, because one bug can cause many.
const VIOLATIONS_MAX: usize = 20;

#[derive(Parser)]
#[command(
    name = "quorate-proof",
    version,
    about = "Proves that storage loses nothing: power cuts at every change, every bit flipped"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    #[arg(long, global = true, default_value_t = 1)]
    seed: u64,
    /// Append the result to this file, as a line of JSON
    #[arg(long, global = true, value_name = "FILE")]
    record: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Cut the power at every change that a workload makes to the disk, and start from what is left
    CrashPoints {
        /// How many operations the workload has
        #[arg(long, default_value_t = 2000)]
        operations: u64,
        /// How many disks to start from
        #[arg(long, default_value_t = 100_000)]
        states: u64,
        /// How long the workloads are of which every sync fails once
        #[arg(long, default_value_t = 300)]
        fault_operations: u64,
    },
    /// Flip every bit of a sample data directory, one at a time, and start from it
    BitFlips {
        /// How many operations have made the sample
        #[arg(long, default_value_t = 400)]
        operations: u64,
        /// Try one bit in so many
        #[arg(long, default_value_t = 1)]
        one_in: usize,
        /// Start no further case after this many seconds, and skip those that earlier runs with `--seconds` have recorded
        #[arg(long)]
        seconds: Option<u64>,
    },
    /// Plant bugs, one at a time, and see that they are noticed
    Canaries {
        /// Their names, as in `AckBeforeSync`; all, if none is given
        names: Vec<String>,
        /// Start no further mutation after this many seconds, and skip those that earlier runs with `--seconds` have recorded
        #[arg(long)]
        seconds: Option<u64>,
    },
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let began = Instant::now();
    let record = cli.record.as_deref();
    let proven = match cli.command {
        Command::CrashPoints {
            operations,
            states,
            fault_operations,
        } => crash_points(cli.seed, operations, states, fault_operations),
        Command::BitFlips {
            operations,
            one_in,
            seconds,
        } => bit_flips(cli.seed, operations, one_in, seconds, record),
        Command::Canaries { names, seconds } => canaries(cli.seed, &names, seconds, record),
    };
    let (mut figure, violations) = match proven {
        Ok(proven) => proven,
        Err(error) => {
            complain(&error);
            return ExitCode::FAILURE;
        }
    };
    figure.seconds += began.elapsed().as_secs_f64();
    for violation in &violations {
        complain(violation);
    }
    // A closed standard output leaves nowhere to report the error.
    let _ = writeln!(std::io::stdout(), "{figure}");
    if let Some(file) = cli.record
        && let Err(error) = figure.record(&file)
    {
        complain(&format!("{}: {error}", file.display()));
        return ExitCode::FAILURE;
    }
    if violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn complain(what: &str) {
    let _ = writeln!(std::io::stderr(), "{what}");
}

type Proven = (Figure, Vec<String>);

fn crash_points(
    seed: u64,
    operations: u64,
    states: u64,
    fault_operations: u64,
) -> Result<Proven, String> {
    let plan = Plan {
        seed,
        operations,
        states,
        failing_syncs: None,
        violations_max: VIOLATIONS_MAX,
    };
    let outcome = host::run(seed, async move {
        let mut outcome = points::run(plan).await;
        let plan = Plan {
            operations: fault_operations,
            ..plan
        };
        points::run_faults(plan, &mut outcome).await;
        outcome
    })?;
    let figure = Figure {
        command: format!(
            "quorate-proof crash-points --seed {seed} --operations {operations} --states {states} \
             --fault-operations {fault_operations}"
        ),
        seeds: seed.to_string(),
        violations: outcome.violations.len() as u64,
        note: format!(
            "all {} changes of {operations} operations cut at; {} states after a cut in a start; {} \
             refused with a sector torn, never wrong; {} failing syncs and wrong writes; {:?}",
            outcome.points, outcome.nested, outcome.refused_beyond, outcome.faults, outcome.tally
        ),
        ..Figure::new(
            "storage-crash-points",
            number(outcome.states),
            "post-crash disk states",
        )
    };
    Ok((figure, outcome.violations))
}

fn bit_flips(
    seed: u64,
    operations: u64,
    one_in: usize,
    seconds: Option<u64>,
    record: Option<&Path>,
) -> Result<Proven, String> {
    let sample = flips::Sample {
        seed,
        operations,
        one_in: one_in.max(1),
        violations_max: VIOLATIONS_MAX,
    };
    let command = format!(
        "quorate-proof bit-flips --seed {seed} --operations {operations} --one-in {one_in}"
    );
    let progress =
        Progress::resume(&command, seconds, record).map_err(|error| error.to_string())?;
    let limits = progress.clone();
    let is_wanted = move |case| case >= limits.units_done() && limits.has_time();
    let outcome = host::run(seed, flips::run_part(sample, is_wanted))?;
    let figure = Figure {
        command,
        seeds: seed.to_string(),
        violations: outcome.violations.len() as u64,
        note: format!(
            "{} files of {} bytes; {} cuts and {} lost sectors, too; {} starts refused with the file's \
             name, {} found all as it was, {} without the last batch after a lost sector of it",
            outcome.files,
            outcome.bytes,
            outcome.cuts,
            outcome.lost_sectors,
            outcome.refused,
            outcome.harmless,
            outcome.without_last_batch
        ),
        ..Figure::new("storage-bit-flips", number(outcome.flips), "flipped bits")
    };
    let figure = progress.total(figure, outcome.tried, outcome.cases);
    Ok((figure, outcome.violations))
}

fn canaries(
    seed: u64,
    names: &[String],
    seconds: Option<u64>,
    record: Option<&Path>,
) -> Result<Proven, String> {
    if !HAS_SITES {
        return Err(
            "no mistake can be planted in this build: `just proof canaries` makes one".to_owned(),
        );
    }
    let all = Canary::STORAGE.map(|canary| (format!("{canary:?}"), canary));
    let is_known = |name: &&String| all.iter().any(|(known, _)| known == *name);
    if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
        let all = all.map(|(name, _)| name).join(", ");
        return Err(format!("there is no {unknown}; there are {all}"));
    }
    let command = format!("quorate-proof canaries --seed {seed} {}", names.join(" "));
    let command = command.trim_end().to_owned();
    let progress =
        Progress::resume(&command, seconds, record).map_err(|error| error.to_string())?;
    let mut chosen = all.to_vec();
    chosen.retain(|(name, _)| names.is_empty() || names.contains(name));
    let mut missed = Vec::new();
    let mut took = Vec::new();
    let remaining = chosen.iter().skip(progress.units_done());
    for (name, canary) in remaining.take_while(|_| progress.has_time()) {
        let began = Instant::now();
        let noticed = quorate_proof::canaries::notice(*canary, seed);
        let seconds = began.elapsed().as_secs_f64();
        took.push(seconds);
        if let Some((proof, what)) = noticed {
            complain(&format!("{name}: {proof} in {seconds:.1} s: {what}"));
        } else {
            complain(&format!("{name}: NOT NOTICED in {seconds:.1} s"));
            missed.push(format!("{name} was planted, and nobody noticed"));
        }
    }
    let (planted, slowest) = (took.len(), took.into_iter().fold(0.0, f64::max));
    let figure = Figure {
        command,
        seeds: seed.to_string(),
        violations: missed.len() as u64,
        note: format!("of {planted} planted in the storage; the slowest took {slowest:.0} s"),
        ..Figure::new(
            "storage-canaries",
            number((planted - missed.len()) as u64),
            "planted bugs caught",
        )
    };
    Ok((progress.total(figure, planted, chosen.len()), missed))
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
fn number(count: u64) -> f64 {
    count as f64
}
