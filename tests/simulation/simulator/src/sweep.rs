//! Many seeds on several threads, and where their figures go.

use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_checker::Figure;
use quorate_sim::verdict::Verdict;

/// Of what was broken in one run, so many lines of that length are shown.
const SHOWN: usize = 8;
const SHOWN_CHARS: usize = 600;

/// The seeds that have ever failed.
const FAILED_SEEDS: &str = include_str!("../failed-seeds.txt");

/// The seeds that have ever failed under `command`.
fn failed_seeds(command: &str) -> Vec<u64> {
    let lines = FAILED_SEEDS.lines().filter_map(|line| line.split_once(' '));
    lines
        .filter(|(name, _)| *name == command)
        .map(|(_, seed)| seed.parse().expect("a test checks the file"))
        .collect()
}

/// Which seeds.
#[derive(Debug, clap::Args)]
pub(crate) struct Sweep {
    /// The first and the last seed, as in 1..1000.
    #[arg(long, default_value = "1..20", value_parser = parse_range)]
    seeds: (u64, u64),
    /// Run the seeds that have ever failed, then consecutive seeds from a random one until `--seconds` have passed.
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

/// All runs together.
#[derive(Default)]
pub(crate) struct Swept<S> {
    pub(crate) sum: S,
    pub(crate) seeds: u64,
    pub(crate) twice: u64,
    pub(crate) simulated: Duration,
    /// Seeds that broke something.
    pub(crate) failed: u64,
    pub(crate) violations: u64,
    pub(crate) range: String,
    /// False if the time ran out before the first seed of the range.
    has_searched: bool,
    pub(crate) seconds: f64,
}

impl Sweep {
    /// Plays each seed once, in order, some of them twice, and adds them up.
    pub(crate) fn sweep<T, S: Default + Send>(
        &self,
        command: &str,
        play: impl Fn(u64) -> Verdict<T> + Sync,
        add: impl Fn(&mut S, &Verdict<T>) + Sync,
    ) -> Swept<S> {
        let begun = Instant::now();
        let (mut first, mut last) = self.seeds;
        let mut failed_before = Vec::new();
        if self.fresh {
            (first, last) = (RandomState::new().hash_one(()) >> 24, u64::MAX);
            failed_before = failed_seeds(command);
            eprintln!("seeds that failed before: {failed_before:?}; then fresh seeds from {first}");
        }
        let failed_count = failed_before.len() as u64;
        let failed_before = Mutex::new(failed_before);
        let next_failed = || {
            failed_before
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .pop()
        };
        let next = AtomicU64::new(first);
        let is_late = || {
            self.seconds
                .is_some_and(|limit| begun.elapsed().as_secs() >= limit)
        };
        let swept = Mutex::new(Swept::default());
        let play_one = |seed: u64| {
            let mut verdict = play(seed);
            let is_twice = self.twice > 0 && seed.is_multiple_of(self.twice);
            if is_twice && play(seed).hash != verdict.hash {
                let what = "two runs of the seed differ".to_owned();
                verdict.violations.push(what);
            }
            for what in verdict.violations.iter().take(SHOWN) {
                let what: String = what.chars().take(SHOWN_CHARS).collect();
                eprintln!("seed {seed}: {what}");
            }
            let violations = verdict.violations.len() as u64;
            if violations > 0 {
                eprintln!("add `{command} {seed}` to tests/simulation/simulator/failed-seeds.txt");
            }
            let mut swept = swept.lock().unwrap_or_else(PoisonError::into_inner);
            add(&mut swept.sum, &verdict);
            swept.simulated += verdict.simulated;
            swept.seeds += 1;
            swept.twice += u64::from(is_twice);
            swept.failed += u64::from(violations > 0);
            swept.violations += violations;
        };
        std::thread::scope(|scope| {
            for _ in 0..self.threads.max(1) {
                scope.spawn(|| {
                    while let Some(seed) = next_failed() {
                        play_one(seed);
                    }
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
        let in_range = swept.seeds - failed_count;
        swept.range = format!("{first}..{}", first + in_range.max(1) - 1);
        swept.has_searched = in_range > 0;
        swept.seconds = begun.elapsed().as_secs_f64();
        swept
    }

    /// Records figures: what was counted, how much of it there was, and in which unit. The exit code says
    /// whether all went well and proves something.
    pub(crate) fn finish<S>(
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
        let is_recorded = record(figures, self.record.as_deref());
        if !swept.has_searched {
            eprintln!("the time ran out before the first new seed: raise --seconds");
        }
        exit_code(is_recorded && swept.violations == 0 && is_enough && swept.has_searched)
    }
}

pub(crate) fn exit_code(is_well: bool) -> ExitCode {
    match is_well {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// Appends figures to a file, if there is to be one. Says so and returns `false` if that fails.
pub(crate) fn record(figures: impl IntoIterator<Item = Figure>, file: Option<&Path>) -> bool {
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
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_failed_seeds_is_run_by_a_command() {
        let lines = FAILED_SEEDS.lines().filter(|line| !line.starts_with('#'));
        let seeds = ["run", "operators", "gray"].map(failed_seeds).concat();
        assert_eq!(seeds.len(), lines.count());
    }
}
