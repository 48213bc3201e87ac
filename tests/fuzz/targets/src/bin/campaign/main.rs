//! Runs the fuzz targets for a time budget, one target per core, with a fresh seed.
//!
//! A finding stops its target but not the others, and makes the exit code nonzero.

mod binaries;
mod outcome;
mod schedule;

use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_checker::Figure;
use quorate_fuzz_targets::{ALL, Target};

use crate::outcome::Outcome;
use crate::schedule::Tally;

const USAGE: &str = "\
usage: campaign [options] [target...]
  --build             build the fuzzer's binaries first
  --jobs N            run N targets at a time (default: one per core)
  --minutes N         the time budget, not counting the build (default: 10)
  --minimum N         after the budget, continue until N inputs of each target have got past the header
  --seed N            the seed of each target's first slice (default: a fresh one)
  --record FILE       append a line for each target to FILE
  --unpack            only extract the packed seeds into the corpus
  --pack DIRECTORY    only pack DIRECTORY/<target>, the output of -merge=1, as seeds
";

/// How long one fuzzer process runs.
const SLICE_SECONDS: u64 = 10;

#[derive(Default)]
struct Options {
    build: bool,
    jobs: Option<NonZeroUsize>,
    budget: Duration,
    minimum: u64,
    seed: u64,
    record: Option<PathBuf>,
    unpack: bool,
    pack: Option<PathBuf>,
    targets: Vec<Target>,
}

fn main() -> ExitCode {
    if std::env::var_os(binaries::AS_COMPILER).is_some() {
        return binaries::compile();
    }
    let options = match parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(what) => {
            say(&format!("{what}\n{USAGE}"));
            return ExitCode::from(2);
        }
    };
    match run(&options) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            say(&format!("the campaign cannot continue: {error}\n"));
            ExitCode::from(2)
        }
    }
}

fn say(text: &str) {
    // Nobody may be there to read it.
    io::stdout().write_all(text.as_bytes()).ok();
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut options = Options {
        budget: Duration::from_secs(600),
        // libFuzzer takes 32 bits, and 0 would make it choose a seed itself.
        seed: RandomState::new().hash_one(()) % 1_000_000_000 + 1,
        ..Options::default()
    };
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        match word.as_str() {
            "--build" => options.build = true,
            "--seed" => {
                let seed = value()?.parse::<NonZeroU32>();
                let seed = seed.map_err(|_| format!("{word} needs a number above 0"))?;
                options.seed = seed.get().into();
            }
            "--unpack" => options.unpack = true,
            "--pack" => options.pack = Some(value()?.into()),
            "--record" => options.record = Some(value()?.into()),
            "--jobs" => {
                let jobs = value()?.parse();
                options.jobs = Some(jobs.map_err(|_| format!("{word} needs a number above 0"))?);
            }
            "--minimum" => {
                let minimum = value()?.parse();
                options.minimum = minimum.map_err(|_| format!("{word} needs a number"))?;
            }
            "--minutes" => {
                let minutes: Result<u32, _> = value()?.parse();
                let minutes = minutes.map_err(|_| format!("{word} needs a number"))?;
                options.budget = Duration::from_secs(60) * minutes;
            }
            name => {
                let target = ALL.into_iter().find(|target| target.name == name);
                let target = target.ok_or(format!("there is no option or target {name:?}"))?;
                // Two jobs on one target would overwrite each other's log.
                if options.targets.iter().all(|other| other.name != name) {
                    options.targets.push(target);
                }
            }
        }
    }
    if options.targets.is_empty() {
        options.targets = ALL.to_vec();
    }
    Ok(options)
}

/// Returns true if every target has run and reached the minimum, none has a finding, and the campaign was not interrupted.
fn run(options: &Options) -> io::Result<bool> {
    if let Some(folder) = &options.pack {
        for target in &options.targets {
            pack_seeds(target, &folder.join(target.name))?;
        }
        return Ok(true);
    }
    for target in &options.targets {
        unpack_seeds(target)?;
    }
    if options.unpack {
        return Ok(true);
    }
    let _lock = lock_checkout()?;
    if options.build {
        binaries::build()?;
    }
    say(&format!("seed {}\n", options.seed));
    let progress = Mutex::new(Progress {
        tallies: vec![Tally::default(); options.targets.len()],
        is_stopped: false,
    });
    run_jobs(options, &progress)?;
    let progress = progress.into_inner();
    let mut has_passed = !progress.is_stopped;
    for (target, tally) in options.targets.iter().zip(&progress.tallies) {
        has_passed &= tally.runs > 0 && tally.counted >= options.minimum && !tally.has_finding;
        report(target, tally, options)?;
    }
    Ok(has_passed)
}

/// The state that the jobs of a campaign share.
struct Progress {
    /// In the order of the targets.
    tallies: Vec<Tally>,
    /// Set when a fuzzer is interrupted or a job fails: no job starts another fuzzer.
    is_stopped: bool,
}

fn run_jobs(options: &Options, progress: &Mutex<Progress>) -> io::Result<()> {
    let count = options
        .jobs
        .map_or_else(thread::available_parallelism, Ok)?;
    let begun = Instant::now();
    let job = || {
        let result = run_job(options, begun, progress);
        progress.lock().is_stopped |= result.is_err();
        result
    };
    thread::scope(|scope| {
        let jobs: Vec<_> = (0..count.get()).map(|_| scope.spawn(job)).collect();
        jobs.into_iter()
            .try_for_each(|job| job.join().map_err(|_| io::Error::other("a job panicked"))?)
    })
}

/// Runs slices until no target is left for this job.
fn run_job(options: &Options, begun: Instant, progress: &Mutex<Progress>) -> io::Result<()> {
    loop {
        let (index, seed) = {
            let mut progress = progress.lock();
            let is_spent = begun.elapsed() >= options.budget;
            let next = schedule::next(&progress.tallies, is_spent, options.minimum);
            let Some(index) = next.filter(|_| !progress.is_stopped) else {
                return Ok(());
            };
            let tally = &mut progress.tallies[index];
            tally.is_running = true;
            (index, options.seed + u64::from(tally.slices))
        };
        let started = Instant::now();
        let outcome = run_slice(&options.targets[index], seed)?;
        let mut progress = progress.lock();
        progress.is_stopped |= outcome.is_interrupted;
        let tally = &mut progress.tallies[index];
        tally.is_running = false;
        tally.has_finding = outcome.is_finding;
        tally.runs += outcome.runs;
        tally.counted += outcome.counted;
        tally.seconds += started.elapsed().as_secs_f64();
        tally.add_slice(outcome.new_edges);
    }
}

/// Excludes a second campaign, which could replace the binaries or overwrite the logs.
fn lock_checkout() -> io::Result<File> {
    fs::create_dir_all(root().join("target"))?;
    let lock = File::create(root().join("target/fuzz-campaign.lock"))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(io::Error::other(
            "another campaign is running in this checkout: stop it or wait for it",
        )),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn pack_file(target: &Target) -> PathBuf {
    root().join(format!("tests/fuzz/seeds/{}.pack", target.name))
}

fn pack_seeds(target: &Target, folder: &Path) -> io::Result<()> {
    let Ok(found) = fs::read_dir(folder) else {
        return Ok(());
    };
    let inputs: io::Result<Vec<Vec<u8>>> = found.map(|entry| fs::read(entry?.path())).collect();
    let mut inputs = inputs?;
    inputs.sort();
    let packed = quorate_fuzz_targets::pack(&inputs).ok_or(io::ErrorKind::FileTooLarge)?;
    fs::write(pack_file(target), packed)
}

/// Into the folder that the fuzzer sets out from, unless they are there.
fn unpack_seeds(target: &Target) -> io::Result<()> {
    // Not every target has one.
    let packed = read_if_there(&pack_file(target))?;
    let inputs = quorate_fuzz_targets::unpack(&packed).ok_or(io::ErrorKind::InvalidData)?;
    let corpus = root().join("tests/fuzz/corpus").join(target.name);
    fs::create_dir_all(&corpus)?;
    for (number, input) in inputs.into_iter().enumerate() {
        let file = corpus.join(format!("pack-{number}"));
        if !file.exists() {
            fs::write(file, input)?;
        }
    }
    Ok(())
}

/// The folder with the workspace.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Nothing, if there is no such file.
fn read_if_there(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}

/// Runs one fuzzer process.
fn run_slice(target: &Target, seed: u64) -> io::Result<Outcome> {
    let fuzz = root().join("tests/fuzz");
    let [corpus, seeds] = ["corpus", "seeds"].map(|folder| fuzz.join(folder).join(target.name));
    let logs = root().join("target/fuzz-logs");
    for folder in [&corpus, &seeds, &logs] {
        fs::create_dir_all(folder)?;
    }
    let log = logs.join(format!("{}.log", target.name));
    let ended = Command::new(binaries::path(target.name)?)
        .arg(format!("-max_total_time={SLICE_SECONDS}"))
        .arg(format!("-max_len={}", target.input_bytes_max))
        .arg(format!("-seed={seed}"))
        // A failing input becomes a seed, which every later campaign and the `replay` test run.
        .arg(format!("-artifact_prefix={}/", seeds.display()))
        // By the wall clock, and a campaign gives way to whatever else runs: not what an input takes.
        .args(["-timeout=600", "-rss_limit_mb=2048", "-print_final_stats=1"])
        // Large buffers come and go with every input: asking the system for each takes a quarter of
        // the time. Of GNU's allocator; others do not look.
        .env("MALLOC_MMAP_THRESHOLD_", "268435456")
        .env("MALLOC_TRIM_THRESHOLD_", "536870912")
        .env("MALLOC_TOP_PAD_", "16777216")
        .arg(&corpus)
        .arg(&seeds)
        .stdout(Stdio::null())
        .stderr(File::create(&log)?)
        .status()?;
    let outcome = Outcome::of(ended, &String::from_utf8_lossy(&fs::read(&log)?));
    let outcome = outcome.ok_or_else(|| {
        let (name, log) = (target.name, log.display());
        io::Error::other(format!(
            "{name} ended without statistics ({ended}): see {log}"
        ))
    })?;
    if outcome.is_finding {
        let kept = log.with_extension("found.log");
        fs::rename(&log, &kept)?;
        say(&format!(
            "{} failed with seed {seed} ({ended}): see {}\n",
            target.name,
            kept.display()
        ));
    }
    Ok(outcome)
}

/// The line of one target: for people, and for the record.
fn report(target: &Target, tally: &Tally, options: &Options) -> io::Result<()> {
    // As the page of figures tells them apart.
    let name = match target.is_open_to_all {
        true => format!("fuzz-client-{}", target.name),
        false => format!("fuzz-{}", target.name),
    };
    let last_seed = options.seed + u64::from(tally.slices.max(1)) - 1;
    let seeds = format!("{}..{last_seed}", options.seed);
    let violations = u64::from(tally.has_finding);
    say(&format!(
        "{name}: {} of {} executions past the header in {:.0} s, {} new edges, seeds {seeds}, {violations} violations\n",
        tally.counted, tally.runs, tally.seconds, tally.new_edges,
    ));
    // Nothing run proves nothing, and is no figure.
    let Some(record) = options.record.as_ref().filter(|_| tally.runs > 0) else {
        return Ok(());
    };
    let figure = Figure {
        command: format!(
            "cargo run -p quorate-fuzz-targets --bin campaign -- --build --minutes {} --minimum {} {}",
            options.budget.as_secs() / 60,
            options.minimum,
            target.name
        ),
        seeds,
        violations,
        seconds: tally.seconds.round(),
        note: format!(
            "past the header, of {} executions; {} new edges",
            tally.runs, tally.new_edges
        ),
        ..Figure::new(&name, tally.counted as f64, "executions")
    };
    figure.record(record)
}
