//! Many seeds on several threads, and where their figures go.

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

/// Which seeds.
#[derive(Debug, clap::Args)]
pub(crate) struct Sweep {
    /// The first and the last seed, as in 1..1000.
    #[arg(long, default_value = "1..20", value_parser = parse_range)]
    seeds: (u64, u64),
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
    pub(crate) seconds: f64,
}

impl Sweep {
    /// Plays each seed once, in order, some of them twice, and adds them up.
    pub(crate) fn sweep<T, S: Default + Send>(
        &self,
        play: impl Fn(u64) -> Verdict<T> + Sync,
        add: impl Fn(&mut S, &Verdict<T>) + Sync,
    ) -> Swept<S> {
        let begun = Instant::now();
        let (first, last) = self.seeds;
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
        exit_code(is_recorded && swept.violations == 0 && is_enough)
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
