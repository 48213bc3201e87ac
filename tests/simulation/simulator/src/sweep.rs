//! Runs many seeds on several threads and records the resulting figures.

use std::fs::OpenOptions;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_checker::Figure;

use crate::verdict::{Grade, Verdict};

/// Limits on the violations printed per run: their number, and the length of each.
const SHOWN: usize = 8;
const SHOWN_CHARS: usize = 600;

/// A run takes seconds. One that takes longer than this is in a busy loop, so its virtual time does not advance.
const STUCK: Duration = Duration::from_secs(300);
/// The exit code if all seeds that failed are [`Grade::Open`].
const EXIT_OPEN: u8 = 3;
/// The exit code if no seed blocks a release, but the runs missed the coverage thresholds.
const EXIT_INCONCLUSIVE: u8 = 4;
/// Fewer fresh seeds than this can miss the coverage thresholds by chance.
const FRESH_SEEDS_FOR_COVERAGE: u64 = 16;

/// Which seeds.
#[derive(Debug, clap::Args)]
pub struct Sweep {
    /// The first and the last seed, as in 1..1000.
    #[arg(long, default_value = "1..20", value_parser = parse_range)]
    seeds: (u64, u64),
    /// Run consecutive seeds from a random one until `--seconds` have passed.
    #[arg(long, conflicts_with = "seeds", requires = "seconds")]
    fresh: bool,
    /// How many at a time.
    #[arg(long, default_value_t = 2)]
    threads: u64,
    /// Run one seed in so many twice, and fail if the traces differ.
    #[arg(long, default_value_t = 50)]
    twice: u64,
    /// Begin no further seed after so many seconds.
    #[arg(long)]
    seconds: Option<u64>,
    /// Append the figures there, as JSON lines.
    #[arg(long)]
    record: Option<PathBuf>,
    /// Append each failing seed to FILE as `COMMAND SEED`, or as `COMMAND SEED open` if it only missed time bounds and
    /// recovered with nothing lost. The exit code is 3 if all failing seeds are open, and 1 if any other seed fails.
    #[arg(long, value_name = "FILE")]
    failed_seeds: Option<PathBuf>,
}

fn parse_range(text: &str) -> Result<(u64, u64), String> {
    let (first, last) = text
        .split_once("..")
        .ok_or("expected FIRST..LAST, as in 1..1000")?;
    let number = |text: &str| text.parse().map_err(|_| format!("{text:?} is no number"));
    let range = (number(first)?, number(last)?);
    match range.0 <= range.1 {
        true => Ok(range),
        false => Err("the first seed comes after the last".to_owned()),
    }
}

/// Totals over all runs of a sweep.
#[derive(Default)]
pub struct Swept<S> {
    pub sum: S,
    pub seeds: u64,
    pub twice: u64,
    pub simulated: Duration,
    /// Number of seeds with a blocking failure.
    pub failed: u64,
    pub violations: u64,
    /// Seeds that only missed time bounds. They count neither as failed nor as violations.
    pub open: u64,
    pub range: String,
    /// A failing seed could not be written to `--failed-seeds`.
    has_unlisted: bool,
    pub seconds: f64,
}

impl Sweep {
    /// Runs the seeds in order, repeating some to check determinism, and sums the results with
    /// `add`.
    pub fn sweep<T, S: Default + Send>(
        &self,
        command: &str,
        play: impl Fn(u64) -> Verdict<T> + Sync,
        add: impl Fn(&mut S, &Verdict<T>) + Sync,
    ) -> Swept<S> {
        let begun = Instant::now();
        let (mut first, mut last) = self.seeds;
        if self.fresh {
            (first, last) = (RandomState::new().hash_one(()) >> 24, u64::MAX);
            eprintln!("fresh seeds from {first}");
        }
        let next = AtomicU64::new(first);
        let is_late = || {
            self.seconds
                .is_some_and(|limit| begun.elapsed().as_secs() >= limit)
        };
        let swept = Mutex::new(Swept::default());
        let play_one = |seed: u64| {
            let is_twice = self.twice > 0 && seed.is_multiple_of(self.twice);
            let verdict = catch_unwind(AssertUnwindSafe(|| {
                let play = || self.watched(command, seed, &play);
                let mut verdict = play();
                if is_twice && play().hash != verdict.hash {
                    let what = "two runs of the seed differ".to_owned();
                    verdict.violations.push(what);
                }
                verdict
            }));
            let mut swept = swept.lock().unwrap_or_else(PoisonError::into_inner);
            let (grade, violations) = match verdict {
                Ok(verdict) => {
                    add(&mut swept.sum, &verdict);
                    swept.simulated += verdict.simulated;
                    (verdict.grade(), verdict.violations)
                }
                Err(_) => (Grade::Blocking, vec!["the run panicked".to_owned()]),
            };
            for what in violations.iter().take(SHOWN) {
                let what: String = what.chars().take(SHOWN_CHARS).collect();
                eprintln!("seed {seed}: {what}");
            }
            swept.seeds += 1;
            swept.twice += u64::from(is_twice);
            match grade {
                Grade::Passed => return,
                Grade::Open => swept.open += 1,
                Grade::Blocking => {
                    swept.failed += 1;
                    swept.violations += violations.len() as u64;
                }
            }
            swept.has_unlisted |= !self.list_failure(command, seed, grade);
        };
        std::thread::scope(|scope| {
            for _ in 0..self.threads.max(1) {
                scope.spawn(|| {
                    while !is_late() {
                        match next.fetch_add(1, Relaxed) {
                            seed if seed <= last => play_one(seed),
                            _ => return,
                        }
                    }
                });
            }
        });
        let mut swept = swept.into_inner().unwrap_or_else(PoisonError::into_inner);
        swept.range = format!("{first}..{}", first + swept.seeds.max(1) - 1);
        swept.seconds = begun.elapsed().as_secs_f64();
        swept
    }

    /// Runs a seed. If it hangs, lists the seed and exits the process, because a thread cannot be
    /// stopped.
    fn watched<T>(&self, command: &str, seed: u64, play: impl Fn(u64) -> T) -> T {
        std::thread::scope(|scope| {
            let (_running, done) = sync_channel::<()>(0);
            scope.spawn(move || {
                if let Err(RecvTimeoutError::Timeout) = done.recv_timeout(STUCK) {
                    eprintln!("seed {seed}: still running after {STUCK:?}; look for a busy loop");
                    self.list_failure(command, seed, Grade::Blocking);
                    std::process::exit(1);
                }
            });
            play(seed)
        })
    }

    /// Prints a failing seed and appends it to `--failed-seeds`. Returns false if that file cannot be written.
    fn list_failure(&self, command: &str, seed: u64, grade: Grade) -> bool {
        let mark = if grade == Grade::Open { " open" } else { "" };
        let line = format!("{command} {seed}{mark}\n");
        eprintln!("add `{}` to tests/failed-seeds.txt", line.trim_end());
        self.failed_seeds.as_ref().is_none_or(|path| {
            let file = OpenOptions::new().create(true).append(true).open(path);
            file.and_then(|mut file| file.write_all(line.as_bytes()))
                .inspect_err(|error| eprintln!("cannot write {}: {error}", path.display()))
                .is_ok()
        })
    }

    /// Whether a sweep that has run this many seeds must reach the coverage thresholds, which are averages. The replay of a
    /// single seed need not.
    pub fn requires_coverage(&self, seeds: u64) -> bool {
        match self.fresh {
            true => seeds >= FRESH_SEEDS_FOR_COVERAGE,
            false => self.seeds.0 < self.seeds.1,
        }
    }

    /// Records `figures`, each a name, a count and a unit. The returned exit code indicates whether
    /// the sweep passed and had enough coverage.
    pub fn finish<S>(
        &self,
        swept: &Swept<S>,
        command: &str,
        figures: &[(&str, f64, &str)],
        is_enough: bool,
    ) -> ExitCode {
        let figures = figures.iter().map(|(name, count, unit)| Figure {
            command: format!("quorate-sim {command} --seeds {}", swept.range),
            seeds: swept.range.clone(),
            violations: swept.violations,
            seconds: swept.seconds,
            ..Figure::new(name, *count, unit)
        });
        let is_recorded = record(figures, self.record.as_deref()) && !swept.has_unlisted;
        if swept.seeds == 0 {
            eprintln!("the time ran out before the first seed: raise --seconds");
        }
        match is_recorded && swept.failed == 0 {
            true if !is_enough || swept.seeds == 0 => ExitCode::from(EXIT_INCONCLUSIVE),
            true if swept.open > 0 => ExitCode::from(EXIT_OPEN),
            is_well => exit_code(is_well),
        }
    }
}

pub fn exit_code(is_well: bool) -> ExitCode {
    match is_well {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// Appends figures to `file`, if given. Prints an error and returns `false` on failure.
pub fn record(figures: impl IntoIterator<Item = Figure>, file: Option<&Path>) -> bool {
    let Some(path) = file else {
        return true;
    };
    let mut recorded = figures.into_iter().map(|figure| figure.record(path));
    let error = recorded.find_map(Result::err);
    if let Some(error) = &error {
        eprintln!("cannot write {}: {error}", path.display());
    }
    error.is_none()
}

#[cfg(test)]
mod tests;
