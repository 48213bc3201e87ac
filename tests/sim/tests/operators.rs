//! The short form of what `quorate-sim operators` does at length.

use quorate_sim::operators::{Act, Beginning, Plan, Seen, run_plan};
use quorate_sim::verdict::Verdict;

/// Two acts of these kinds, on three servers.
fn live(seed: u64, kinds: &[Act]) -> Verdict<Seen> {
    let mut plan = Plan {
        acts: 2,
        kinds: kinds.to_vec(),
        ..Plan::draw(seed)
    };
    plan.begin_with(Beginning::Three);
    run_plan(plan)
}

#[test]
fn an_ensemble_that_is_restarted_in_any_order_keeps_all_and_serves_again() {
    for seed in 1..=3 {
        let verdict = live(seed, &[Act::RollingRestart, Act::StopAll]);
        assert_eq!(verdict.violations, Vec::<String>::new(), "seed {seed}");
        assert!(
            verdict.seen.acknowledged > 50,
            "hardly anything was written"
        );
    }
}

#[test]
fn the_same_seed_gives_the_same_life() {
    let (once, again) = (live(7, &Act::ALL), live(7, &Act::ALL));
    assert_eq!(once.seen.story, again.seen.story);
    assert_eq!(once.hash, again.hash);
    assert_eq!(once.violations, Vec::<String>::new());
    assert!(once.seen.etcd.answers > 50, "{}", once.seen.etcd);
    assert_ne!(once.hash, live(8, &Act::ALL).hash, "another seed");
}
