//! Interprets the exit status and the log of one fuzzer process.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use quorate_fuzz_targets::COUNTED;
use rustix::process::Signal;

/// libFuzzer's exit code after SIGINT or SIGTERM.
const INTERRUPTED: i32 = 72;

/// Signals that a process causes itself. After a stack overflow, libFuzzer cannot handle them or print anything.
const CRASHES: [Signal; 5] = [
    Signal::SEGV,
    Signal::BUS,
    Signal::ILL,
    Signal::ABORT,
    Signal::FPE,
];

#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) runs: u64,
    /// A lower bound on the runs that got past the header, without those that loaded the corpus.
    pub(crate) counted: u64,
    /// Edges that the corpus did not cover when the process started.
    pub(crate) new_edges: u64,
    pub(crate) is_finding: bool,
    pub(crate) is_interrupted: bool,
}

impl Outcome {
    /// Returns `None` if the fuzzer neither crashed nor reported its runs: it was killed, or could not start.
    pub(crate) fn of(status: ExitStatus, log: &str) -> Option<Self> {
        let runs = log
            .lines()
            .find_map(|line| line.strip_prefix("stat::number_of_executed_units:"))
            .and_then(|count| count.trim().parse().ok());
        let has_crashed = CRASHES
            .iter()
            .any(|it| status.signal() == Some(it.as_raw()));
        let is_interrupted = status.code() == Some(INTERRUPTED);
        Some(Self {
            new_edges: growth(log, " cov: "),
            counted: growth(log, COUNTED),
            runs: runs.or(has_crashed.then_some(0))?,
            is_finding: !is_interrupted && !status.success(),
            is_interrupted,
        })
    }
}

/// Returns how much the number after `label` has grown since the corpus was loaded.
fn growth(log: &str, label: &str) -> u64 {
    let mut numbers = log
        .lines()
        .skip_while(|line| !line.contains("INITED"))
        .filter_map(|line| line.split_once(label)?.1.split(' ').next()?.parse().ok());
    let (before, after): (Option<u64>, _) = (numbers.next(), numbers.last());
    after
        .zip(before)
        .map_or(0, |(after, before)| after.saturating_sub(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_a_finding_and_an_interruption_is_not() {
        let exited = |code: i32| {
            let log = "#2 INITED\nstat::number_of_executed_units: 42\n";
            let outcome = Outcome::of(ExitStatus::from_raw(code << 8), log).unwrap();
            (outcome.runs, outcome.is_finding, outcome.is_interrupted)
        };
        assert_eq!(exited(0), (42, false, false));
        assert_eq!(exited(77), (42, true, false));
        assert_eq!(exited(INTERRUPTED), (42, false, true));
    }

    #[test]
    fn only_edges_beyond_the_loaded_corpus_are_new() {
        let log = "#64\tpulse  cov: 9 ft: 9\n#70\tINITED cov: 30 ft: 50\n#99\tNEW    cov: 32 ft: 60\n\
                   #200\tDONE   cov: 33 ft: 70\nstat::number_of_executed_units: 200\n";
        let outcome = Outcome::of(ExitStatus::from_raw(0), log).unwrap();
        assert_eq!(outcome.new_edges, 3);
    }

    #[test]
    fn loading_the_corpus_does_not_count() {
        let log = "counted: 100\n#150\tINITED\ncounted: 200\ncounted: 300\nstat::number_of_executed_units: 900\n";
        let outcome = Outcome::of(ExitStatus::from_raw(0), log).unwrap();
        assert_eq!((outcome.counted, outcome.runs), (100, 900));
    }

    #[test]
    fn a_crash_without_statistics_is_a_finding() {
        let killed = |signal: Signal| Outcome::of(ExitStatus::from_raw(signal.as_raw()), "");
        assert!(killed(Signal::SEGV).unwrap().is_finding);
        assert!(killed(Signal::KILL).is_none());
    }
}
