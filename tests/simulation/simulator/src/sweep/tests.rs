//! The exit code of a sweep, and its list of failed seeds.

use clap::Parser;

use super::*;
use crate::verdict::play;

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    sweep: Sweep,
}

/// Seed 1 passes, and all others are late. Seed 3 also loses a write, 4 panics, and 50 is not deterministic.
fn sweep(seeds: &str) -> (ExitCode, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let arguments = [
        "sim",
        "--threads=1",
        "--seeds",
        seeds,
        "--failed-seeds",
        path,
    ];
    let sweep = CommandLine::parse_from(arguments).sweep;
    let runs = AtomicU64::new(0);
    let run = |seed| {
        play(seed, false, async |trace| {
            if seed != 1 {
                trace.missed_bound("late".to_owned());
            }
            match seed {
                3 => trace.violation("lost".to_owned()),
                4 => panic!("as planned"),
                _ => trace.note(&runs.fetch_add(1, Relaxed).to_string()),
            }
        })
    };
    let swept = sweep.sweep("gray", run, |(): &mut (), _| {});
    (
        sweep.finish(&swept, "gray", &[], true),
        std::fs::read_to_string(path).unwrap(),
    )
}

#[test]
fn the_exit_code_is_that_of_the_worst_seed_and_each_failure_is_listed() {
    for (seeds, code, listed) in [
        ("1..1", 0, ""),
        ("1..2", 3, "gray 2 open\n"),
        ("2..3", 1, "gray 2 open\ngray 3\n"),
        ("4..5", 1, "gray 4\ngray 5 open\n"),
        ("50..50", 1, "gray 50\n"),
    ] {
        assert_eq!(
            sweep(seeds),
            (ExitCode::from(code), listed.to_owned()),
            "{seeds}"
        );
    }
}

#[test]
fn coverage_is_required_of_ranges_and_of_long_searches_only() {
    let is_required = |arguments: &str, seeds| {
        CommandLine::parse_from(arguments.split(' '))
            .sweep
            .requires_coverage(seeds)
    };
    assert!(!is_required("sim --seeds 7..7", 1));
    assert!(is_required("sim --seeds 7..8", 2));
    assert!(!is_required("sim --fresh --seconds 1", 2));
    assert!(is_required("sim --fresh --seconds 1", 100));
}

#[test]
fn too_little_coverage_is_inconclusive_but_hides_no_failure() {
    let sweep = CommandLine::parse_from(["sim"]).sweep;
    for (failed, code) in [(0, EXIT_INCONCLUSIVE), (1, 1)] {
        let swept = Swept::<()> {
            seeds: 2,
            failed,
            ..Swept::default()
        };
        let status = sweep.finish(&swept, "run", &[], false);
        assert_eq!(status, ExitCode::from(code));
    }
}
