//! The short form of what `quorate-sim run` does at length.

use quorate_sim::plan::{Plan, SERVICES};
use quorate_sim::run::{Seen, run_plan};
use quorate_sim::verdict::Verdict;

/// A minute under faults rather than three: what is checked here takes no more.
fn run(seed: u64) -> Verdict<Seen> {
    let plan = Plan {
        faulty_ms: 60_000,
        ..Plan::draw(seed)
    };
    run_plan(plan, false)
}

/// Seeds that have found something once. Plans change with the program, so that a seed need not find
/// the same again; what it found has a test of its own, where one was possible.
const REGRESSIONS: [u64; 2] = [
    // An engine that had ended was asked again and again without a pause.
    5,
    // A seal that was only in memory after a restart was followed by durable batches: a hole in the log
    // after the next power cut.
    52,
];

#[test]
fn a_seed_that_found_something_finds_nothing_any_more() {
    for seed in REGRESSIONS {
        let verdict = run(seed);
        assert_eq!(verdict.violations, Vec::<String>::new(), "seed {seed}");
        assert!(
            verdict.seen.report.tally.operations > 50,
            "seed {seed} did hardly anything"
        );
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let (once, again) = (run(18), run(18));
    assert!(once.events > 1000, "too little happened");
    assert_eq!((once.hash, once.events), (again.hash, again.events));
    assert_eq!(once.seen.history, again.seen.history);
    assert_ne!(once.hash, run(25).hash, "another seed");
}

/// A run with services, whatever its seed would have.
fn run_with_services(seed: u64) -> Verdict<Seen> {
    let plan = Plan {
        services: SERVICES,
        faulty_ms: 40_000,
        ..Plan::draw(seed)
    };
    run_plan(plan, false)
}

#[test]
fn services_are_given_what_they_were_promised_and_that_again_in_a_replay() {
    let verdict = run_with_services(2);
    assert_eq!(verdict.violations, Vec::<String>::new());
    let reached = |mark: &str| verdict.seen.history.marks.get(mark).copied().unwrap_or(0);
    for mark in [
        "granted /recipes/lock",
        "granted /recipes/election",
        "jobs done",
    ] {
        assert!(
            reached(mark) > 0,
            "{mark}: {:?}",
            verdict.seen.history.marks
        );
    }
    assert!(
        reached("recipes counted") > 0,
        "{:?}",
        verdict.seen.history.marks
    );
    let again = run_with_services(2);
    assert_eq!((verdict.hash, verdict.events), (again.hash, again.events));
    assert_eq!(verdict.seen.history, again.seen.history);
}

#[test]
fn etcds_clients_are_told_what_a_naive_model_says_and_that_again_in_a_replay() {
    let (once, again) = (run(3), run(3));
    assert_eq!(once.violations, Vec::<String>::new());
    let judged = once.seen.etcd;
    assert!(judged.answers > 100 && judged.events > 20, "{judged}");
    assert_eq!((once.hash, once.events), (again.hash, again.events));
}

#[test]
fn every_extension_is_used_among_faults_and_answered_as_the_naive_tree_does() {
    let mut marks = std::collections::BTreeSet::new();
    for seed in [2, 6] {
        let verdict = run(seed);
        assert_eq!(verdict.violations, Vec::<String>::new(), "seed {seed}");
        marks.extend(verdict.seen.history.marks.into_keys());
    }
    for op in quorate_protocol::OpCode::EXTENSIONS {
        assert!(marks.contains(&format!("{op:?} done")), "{op:?}");
    }
}
