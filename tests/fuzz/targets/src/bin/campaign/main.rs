//! Runs each fuzz target until it reaches its required number of executions, one target per core.
//!
//! The counts are saved, so an interrupted campaign resumes. A finding stops its target but not the
//! others, and makes the exit code nonzero.

mod binaries;
mod outcome;
mod tally;

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_checker::Figure;
use quorate_fuzz_targets::{ALL, Target};

use crate::outcome::Outcome;
use crate::tally::Tally;

const USAGE: &str = "\
usage: campaign [options] [target...]
  --build             build the fuzzer's binaries first
  --counts FILE       resume from FILE and save progress there (default: target/fuzz-counts.json)
  --jobs N            run N targets at a time (default: one per core)
  --minutes N         stop after N minutes (default: none)
  --record FILE       append a line for each target to FILE
  --unpack            only extract the packed seeds into the corpus
  --pack DIRECTORY    only pack DIRECTORY/<target>, the output of -merge=1, as seeds
";

/// One sitting of the fuzzer: short, so that little is lost when it is ended.
const SLICE: u64 = 20_000_000;
/// How long a sitting may be, whatever it has run by then.
const SLICE_SECONDS: u64 = 300;

#[derive(Default)]
struct Options {
    build: bool,
    counts: PathBuf,
    jobs: Option<NonZeroUsize>,
    deadline: Option<Instant>,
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
        counts: root().join("target/fuzz-counts.json"),
        ..Options::default()
    };
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        match word.as_str() {
            "--build" => options.build = true,
            "--counts" => options.counts = value()?.into(),
            "--unpack" => options.unpack = true,
            "--pack" => options.pack = Some(value()?.into()),
            "--record" => options.record = Some(value()?.into()),
            "--jobs" => {
                let jobs = value()?.parse();
                options.jobs = Some(jobs.map_err(|_| format!("{word} needs a number above 0"))?);
            }
            "--minutes" => {
                let minutes: Result<u64, _> = value()?.parse();
                let minutes = minutes.map_err(|_| format!("{word} needs a number"))?;
                options.deadline = Some(Instant::now() + Duration::from_secs(60 * minutes));
            }
            name => {
                let target = ALL.into_iter().find(|target| target.name == name);
                let target = target.ok_or(format!("there is no option or target {name:?}"))?;
                // Two jobs on one target would overwrite each other's count.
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

/// Whether all targets have been run as often as they are to be, and none has found anything.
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
    let mut tallies = read_counts(&options.counts).map_err(|error| {
        let path = options.counts.display();
        io::Error::other(format!("cannot read {path} ({error}): repair or delete it"))
    })?;
    if options.build {
        binaries::build()?;
    }
    for target in &options.targets {
        let tally = tallies.entry(target.name.to_owned()).or_default();
        tally.resume_with(binaries::fingerprint(target)?);
    }
    let progress = Mutex::new(Progress {
        waiting: options.targets.iter().collect(),
        tallies,
        is_stopped: false,
    });
    run_jobs(options, &progress)?;
    let tallies = progress.into_inner().tallies;
    let mut all_well = true;
    for target in &options.targets {
        let tally = tallies.get(target.name).cloned().unwrap_or_default();
        all_well &= tally.has_passed(target.runs);
        report(target, &tally, options)?;
    }
    Ok(all_well)
}

/// The state that the jobs of a campaign share.
struct Progress<'a> {
    /// The targets that no job has taken yet.
    waiting: VecDeque<&'a Target>,
    tallies: BTreeMap<String, Tally>,
    /// Set when a fuzzer is interrupted or a job fails: no job starts another fuzzer.
    is_stopped: bool,
}

fn run_jobs(options: &Options, progress: &Mutex<Progress<'_>>) -> io::Result<()> {
    let count = options
        .jobs
        .map_or_else(thread::available_parallelism, Ok)?;
    let count = count.get().min(options.targets.len());
    let commit = quorate_checker::commit();
    let job = || {
        let result = run_job(options, &commit, progress);
        progress.lock().is_stopped |= result.is_err();
        result
    };
    thread::scope(|scope| {
        let jobs: Vec<_> = (0..count).map(|_| scope.spawn(job)).collect();
        jobs.into_iter()
            .try_for_each(|job| job.join().map_err(|_| io::Error::other("a job panicked"))?)
    })
}

/// Takes waiting targets in turn, and runs each until it reaches its count or has a finding.
fn run_job(options: &Options, commit: &str, progress: &Mutex<Progress<'_>>) -> io::Result<()> {
    loop {
        let Some(target) = progress.lock().waiting.pop_front() else {
            return Ok(());
        };
        let saved = progress.lock().tallies.get(target.name).cloned();
        let mut tally = saved.unwrap_or_default();
        commit.clone_into(&mut tally.commit);
        while tally.needs_runs(target.runs) {
            let now = Instant::now();
            let left = options
                .deadline
                .map(|end| end.saturating_duration_since(now));
            let is_late = left.is_some_and(|left| left < Duration::from_secs(2));
            if is_late || progress.lock().is_stopped {
                return Ok(());
            }
            let is_interrupted = sitting(target, options, left, &mut tally)?;
            let mut progress = progress.lock();
            progress.is_stopped |= is_interrupted;
            let name = target.name.to_owned();
            progress.tallies.insert(name, tally.clone());
            let counts = serde_json::to_vec_pretty(&progress.tallies)?;
            replace(&options.counts, &counts)?;
        }
    }
}

/// Excludes a second campaign, which could replace the binaries or overwrite the logs and counts.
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

fn read_counts(path: &Path) -> io::Result<BTreeMap<String, Tally>> {
    match &read_if_there(path)?[..] {
        [] => Ok(BTreeMap::new()),
        counts => Ok(serde_json::from_slice(counts)?),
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

/// Never half of it: the count of many hours is in there.
fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let new = path.with_extension("new");
    fs::write(&new, contents)?;
    fs::rename(new, path)
}

/// Runs one target for a while, and adds up what it has run. Returns true if the fuzzer was interrupted.
fn sitting(
    target: &Target,
    options: &Options,
    left: Option<Duration>,
    tally: &mut Tally,
) -> io::Result<bool> {
    let fuzz = root().join("tests/fuzz");
    let [corpus, seeds] = ["corpus", "seeds"].map(|folder| fuzz.join(folder).join(target.name));
    // Beside the counts, so that both are committed together.
    let artifacts = options
        .counts
        .with_file_name("fuzz-findings")
        .join(target.name);
    let logs = root().join("target/fuzz-logs");
    for folder in [&corpus, &seeds, &artifacts, &logs] {
        fs::create_dir_all(folder)?;
    }
    let log = logs.join(format!("{}.log", target.name));
    tally.last_seed += 1;
    let runs = (target.runs - tally.runs).min(SLICE);
    let seconds = left.map_or(SLICE_SECONDS, |left| left.as_secs().min(SLICE_SECONDS));
    let begun = Instant::now();
    let ended = Command::new(binaries::path(target.name)?)
        .arg(format!("-runs={runs}"))
        .arg(format!("-max_total_time={}", seconds.max(1)))
        .arg(format!("-max_len={}", target.input_bytes_max))
        .arg(format!("-seed={}", tally.last_seed))
        .arg(format!("-artifact_prefix={}/", artifacts.display()))
        // By the wall clock, and a campaign gives way to whatever else runs: not what an input takes.
        .args(["-timeout=600", "-rss_limit_mb=2048", "-print_final_stats=1"])
        // Large buffers come and go with every input: asking the system for each takes a quarter of
        // the time. Of GNU's allocator; others do not look.
        .env("MALLOC_MMAP_THRESHOLD_", "268435456")
        .env("MALLOC_TRIM_THRESHOLD_", "536870912")
        .env("MALLOC_TOP_PAD_", "16777216")
        .arg(&corpus)
        .arg(seeds)
        // Earlier findings are replayed first, so a rebuild that does not fix them still fails.
        .arg(&artifacts)
        .stdout(Stdio::null())
        .stderr(File::create(&log)?)
        .status()?;
    tally.seconds += begun.elapsed().as_secs_f64().round();
    let outcome = Outcome::of(ended, &String::from_utf8_lossy(&fs::read(&log)?));
    let outcome = outcome.ok_or_else(|| {
        let (name, log) = (target.name, log.display());
        io::Error::other(format!(
            "{name} ended without statistics ({ended}): see {log}"
        ))
    })?;
    tally.runs += outcome.runs;
    if outcome.is_finding {
        tally.findings += 1;
        let kept = log.with_extension("found.log");
        fs::rename(&log, &kept)?;
        say(&format!(
            "{} failed ({ended}): see {}\n",
            target.name,
            kept.display()
        ));
    }
    Ok(outcome.is_interrupted)
}

/// The line of one target: for people, and for the record.
fn report(target: &Target, tally: &Tally, options: &Options) -> io::Result<()> {
    // As the page of figures tells them apart.
    let name = match target.is_open_to_all() {
        true => format!("fuzz-client-{}", target.name),
        false => format!("fuzz-{}", target.name),
    };
    let million = |runs: u64| runs as f64 / 1e6;
    say(&format!(
        "{name}: {:.1} of {:.1} million executions, seeds 1..{}, {} violations\n",
        million(tally.runs),
        million(target.runs),
        tally.last_seed,
        tally.findings,
    ));
    // Nothing run proves nothing, and is no figure.
    let Some(record) = options.record.as_ref().filter(|_| tally.runs > 0) else {
        return Ok(());
    };
    let note = match tally.runs < target.runs {
        true => format!("{} million wanted", million(target.runs)),
        false => String::new(),
    };
    let figure = Figure {
        commit: tally.commit.clone(),
        command: format!(
            "cargo run -p quorate-fuzz-targets --bin campaign -- --build {}",
            target.name
        ),
        seeds: format!("1..{}", tally.last_seed),
        violations: tally.findings,
        seconds: tally.seconds.round(),
        note,
        ..Figure::new(&name, tally.runs as f64, "executions")
    };
    figure.record(record)
}
