//! Real processes under faults: whole runs drawn from seeds, each in a network of its own with disks of
//! its own, recorded and judged.
//!
//! `just faults --runs 100` for a long form; without arguments, one short
//! run. Seeds start at 1 unless `--seed` is given, and a missing prerequisite is a failure.
//!
//! The last line is a figure, and the exit code is not 0 if
//! anything was violated or a run said nothing. What failed is kept: `target/faults/<seed>` has the
//! plan, the history, and the servers' logs and data.

mod conductor;
mod holders;
mod plan;
mod run;

use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use quorate_checker::{Figure, History, check};
use quorate_tests::faults::{in_own_namespaces, require_namespaces};
use quorate_tests::loop_disk::{FileSystem, LoopDisk, build_power_cutter};
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::process::{run as run_program, succeed};
use quorate_tests::server::quorate_binary;

use crate::run::Report;

/// A run takes 15 to 40 seconds; on a busy machine a multiple of that.
const RUN_LIMIT: Duration = Duration::from_secs(180);
/// Used unless `--seed` is given.
const FIRST_SEED: u64 = 1;
/// The exit code if nothing failed, but too many runs were vacuous or undecided.
const EXIT_INCONCLUSIVE: u8 = 4;
/// Of the short form.
const SHORT_RUNS: u64 = 1;
/// Enough for a file system with a journal.
const PROBE_MIB: u64 = 16;
/// As a test runner has it.
const NAME: &str = "runs_under_faults";
/// Before the report of a run, on a line of its own.
const REPORT: &str = "report: ";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    // What it starts itself as, beside whole runs.
    let part = match words.split_first() {
        Some((first, rest)) if first == "--holder" => Some(holders::hold(rest)),
        Some((first, rest)) if first == "--probe" => Some(match rest {
            [folder] => probe(Path::new(folder)),
            _ => Err(io::Error::other("a folder is wanted")),
        }),
        _ => None,
    };
    if let Some(done) = part {
        return end(done.map(|()| true));
    }
    end(match Options::parse(&words) {
        Err(what) => Err(io::Error::other(what)),
        // The test runner's own questions.
        Ok(options) if options.is_unwanted => Ok(true),
        Ok(options) => match (&options.inside, &options.judge) {
            (Some(seed), _) => inside(*seed, &options),
            (None, Some(file)) => judge_again(file),
            (None, None) => return all(&options).unwrap_or_else(|error| end(Err(error))),
        },
    })
}

fn end(result: io::Result<bool>) -> ExitCode {
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            say(&format!("faults: {error}"));
            ExitCode::FAILURE
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Options {
    runs: u64,
    first: Option<u64>,
    jobs: u64,
    /// By what all limits of time are multiplied: for machines that have other things to do.
    patience: u32,
    is_short: bool,
    keep: bool,
    record: Option<PathBuf>,
    folder: PathBuf,
    inside: Option<u64>,
    judge: Option<PathBuf>,
    /// A test runner asks for other tests, or which there are.
    is_unwanted: bool,
}

impl Options {
    fn parse(words: &[String]) -> Result<Self, String> {
        let mut options = Self {
            runs: 1,
            jobs: 1,
            patience: 1,
            is_short: true,
            folder: Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/faults"),
            ..Self::default()
        };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("{word} wants a value"));
            match word.as_str() {
                "--runs" => {
                    options.runs = number(value()?)?;
                    options.is_short = false;
                }
                "--seed" => {
                    options.first = Some(number(value()?)?);
                    options.is_short = false;
                }
                "--jobs" => options.jobs = number(value()?)?,
                "--patience" => options.patience = number(value()?)?,
                "--short" => options.is_short = true,
                "--keep" => options.keep = true,
                "--record" => options.record = Some(value()?.into()),
                "--folder" => options.folder = value()?.into(),
                "--judge" => options.judge = Some(value()?.into()),
                "--inside" => options.inside = Some(number(value()?)?),
                "--list" => options.is_unwanted = true,
                "--skip" | "--test-threads" | "--format" | "--color" => drop(value()?),
                // What else a test runner is told is not for this one, but for which tests are wanted.
                other if other.starts_with('-') => {}
                filter => options.is_unwanted |= !NAME.contains(filter),
            }
        }
        if options.is_short && options.inside.is_none() {
            options.runs = SHORT_RUNS;
        }
        Ok(options)
    }
}

fn number<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text} is no number"))
}

/// A line for whoever runs this.
fn say(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// A history that was kept, judged once more.
fn judge_again(file: &Path) -> io::Result<bool> {
    let history = History::read_from(BufReader::new(File::open(file)?));
    let report = check(&history.map_err(io::Error::other)?);
    let violations = report.violations.iter().map(ToString::to_string);
    for what in violations.chain(report.undecided.clone()) {
        say(&what);
    }
    say(&format!("{:?}", report.tally));
    Ok(report.is_clean())
}

/// One run, in its namespaces already.
fn inside(seed: u64, options: &Options) -> io::Result<bool> {
    let report = run::run(seed, options.is_short, options.patience, &options.folder)?;
    let text = serde_json::to_string(&report)?;
    writeln!(io::stdout(), "{REPORT}{text}")?;
    Ok(report.violations.is_empty())
}

/// All runs, so many at a time.
fn all(options: &Options) -> io::Result<ExitCode> {
    require_namespaces()?;
    require(&[Need::Strace]);
    FileSystem::Xfs.require()?;
    require_loop_disks(&options.folder)?;
    let binary = quorate_binary()?;
    let begun = Instant::now();
    let first = options.first.unwrap_or(FIRST_SEED);
    let next = AtomicU64::new(first);
    let mut total = Total::default();
    thread::scope(|scope| {
        let (to, results) = channel();
        for _ in 0..options.jobs.max(1) {
            let to = to.clone();
            scope.spawn(|| {
                let to = to;
                let seeds = || Some(next.fetch_add(1, Ordering::SeqCst));
                let seeds =
                    std::iter::from_fn(seeds).take_while(|seed| *seed < first + options.runs);
                // Whoever adds them up is there until all have ended.
                seeds.for_each(|seed| drop(to.send((seed, one(seed, options, &binary)))));
            });
        }
        drop(to);
        results
            .iter()
            .for_each(|(seed, result)| total.add(seed, result));
    });
    total.finish(options, first, begun.elapsed())
}

/// Makes a disk, and cuts its power.
fn require_loop_disks(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let folder = tempfile::Builder::new()
        .prefix("probe-")
        .tempdir_in(folder)?;
    let mut command = in_own_namespaces();
    let probe = command.arg(std::env::current_exe()?).arg("--probe");
    succeed(probe.arg(folder.path())).map(drop)
}

/// What [`require_loop_disks`] does inside of its namespaces.
fn probe(folder: &Path) -> io::Result<()> {
    let cutter = build_power_cutter(folder)?;
    let disk = LoopDisk::mount(FileSystem::Ext4, PROBE_MIB, &folder.join("disk"), &cutter)?;
    disk.cut_power()?;
    disk.restore_power()
}

/// Starts this program again in namespaces of its own, for one run.
fn one(seed: u64, options: &Options, binary: &Path) -> io::Result<Report> {
    let folder = options.folder.join(seed.to_string());
    // What is left of an earlier run of the same seed.
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder)?;
    let mut command = in_own_namespaces();
    command
        .env("QUORATE_BIN", binary)
        .arg(std::env::current_exe()?)
        .args(["--inside", &seed.to_string(), "--folder"])
        .arg(&folder)
        .args(["--patience", &options.patience.to_string()]);
    match options.is_short {
        true => command.arg("--short"),
        false => command.args(["--runs", "1"]),
    };
    let done = run_program(command, "", RUN_LIMIT * options.patience)?;
    let output = done.stdout.clone() + &done.stderr;
    fs::write(folder.join("output.txt"), output)?;
    let mut lines = done.stdout.lines();
    let line = lines.find_map(|line| line.strip_prefix(REPORT));
    let unfinished = || io::Error::other(format!("it did not come to its end:\n{}", done.stderr));
    let line = line.ok_or_else(unfinished)?;
    let report: Report = serde_json::from_str(line)?;
    fs::write(folder.join("report.json"), line)?;
    if report.violations.is_empty() && report.vacuous.is_none() && !options.keep {
        fs::remove_dir_all(&folder)?;
    }
    Ok(report)
}

/// All runs so far.
#[derive(Default)]
struct Total {
    /// What they add up to: the slowest recovery, of times; `vacuous` and `note` are not used.
    sum: Report,
    runs: u64,
    vacuous: u64,
    failed: u64,
    /// Runs that say something: decided, and not vacuous.
    telling: u64,
}

impl Total {
    fn add(&mut self, seed: u64, result: io::Result<Report>) {
        self.runs += 1;
        let report = match result {
            Ok(report) => report,
            Err(error) => {
                self.failed += 1;
                return say(&format!("seed {seed}: FAILED: {error}"));
            }
        };
        let (servers, note) = (report.servers, &report.note);
        say(&format!("seed {seed}: {servers} servers, {report}; {note}"));
        self.telling += u64::from(report.vacuous.is_none() && report.undecided.is_empty());
        self.vacuous += u64::from(report.vacuous.is_some());
        let undecided = report
            .undecided
            .iter()
            .map(|what| format!("undecided: {what}"));
        let vacuous = report
            .vacuous
            .iter()
            .map(|why| format!("says nothing: {why}"));
        let violations = report
            .violations
            .iter()
            .map(|what| format!("VIOLATION: {what}"));
        for what in undecided.chain(vacuous).chain(violations.take(20)) {
            say(&format!("seed {seed}: {what}"));
        }
        self.sum.add(report);
    }

    fn finish(&self, options: &Options, first: u64, took: Duration) -> io::Result<ExitCode> {
        let seeds = format!("{first}..{}", first + self.runs.saturating_sub(1));
        let Self {
            sum,
            runs,
            vacuous,
            failed,
            ..
        } = self;
        let minutes = sum.fault_seconds / 60.0;
        say(&format!(
            "faults: {runs} runs, seeds {seeds}, {minutes:.1} fault-minutes, {sum}, vacuous {vacuous}, failed \
             {failed}; {:.0} s",
            took.as_secs_f64()
        ));
        if let Some(path) = &options.record {
            let tally = &sum.tally;
            let figure = Figure {
                command: format!("just faults --runs {runs} --seed {first}"),
                seeds,
                violations: sum.violations.len() as u64,
                seconds: took.as_secs_f64(),
                note: format!(
                    "{minutes:.1} fault-minutes, {} operations, {} reads and {} events compared with the log, \
                     {} leader changes, {} grants of locks, {} sessions expired, slowest recovery of a majority \
                     {:.1} s",
                    sum.operations,
                    tally.reads_checked,
                    tally.events_checked,
                    sum.leader_changes,
                    tally.grants,
                    tally.sessions_expired,
                    sum.recovery_seconds
                ),
                ..Figure::new("fault-runs", count(self.telling), "runs")
            };
            figure.record(path)?;
        }
        Ok(match sum.violations.is_empty() && *failed == 0 {
            true if self.telling * 10 >= runs * 9 => ExitCode::SUCCESS,
            true => ExitCode::from(EXIT_INCONCLUSIVE),
            false => ExitCode::FAILURE,
        })
    }
}

#[expect(clippy::cast_precision_loss, reason = "there are no 2^52 runs")]
fn count(runs: u64) -> f64 {
    runs as f64
}
