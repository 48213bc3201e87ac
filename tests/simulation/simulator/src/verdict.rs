//! Runs on one thread, in virtual time, from one seed: what all of them have in common.

use std::time::{Duration, Instant as Stopwatch};

use tokio::runtime::{Builder, RngSeed};
use tokio::time::Instant;

use crate::trace::Trace;

/// The outcome of a run.
#[derive(Debug)]
pub struct Verdict<T> {
    pub seed: u64,
    pub violations: Vec<String>,
    /// How many of the violations are missed time bounds.
    missed_bounds: usize,
    /// Equal for equal runs.
    pub hash: u64,
    pub events: u64,
    pub simulated: Duration,
    pub took: Duration,
    pub seen: T,
}

/// What a run means for a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grade {
    Passed,
    /// The run missed time bounds, but recovered with nothing lost and passed all other checks.
    Open,
    Blocking,
}

impl<T> Verdict<T> {
    pub fn grade(&self) -> Grade {
        match self.violations.len() {
            0 => Grade::Passed,
            count if count == self.missed_bounds => Grade::Open,
            _ => Grade::Blocking,
        }
    }
}

/// Runs something where no time passes but what is waited for, and all chance comes from the seed.
/// `prints`: every event is shown.
pub fn play<T>(seed: u64, prints: bool, life: impl AsyncFnOnce(Trace) -> T) -> Verdict<T> {
    let stopwatch = Stopwatch::now();
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build();
    runtime.expect("a runtime without I/O").block_on(async {
        let (begun, trace) = (Instant::now(), Trace::new(prints));
        let seen = life(trace.clone()).await;
        let (hash, events) = trace.hash();
        Verdict {
            seed,
            violations: [trace.violations(), trace.missed_bounds()].concat(),
            missed_bounds: trace.missed_bounds().len(),
            hash,
            events,
            simulated: begun.elapsed(),
            took: stopwatch.elapsed(),
            seen,
        }
    })
}
