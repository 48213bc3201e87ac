//! The short form of what `quorate-sim operators` does at length.

use quorate_sim::operators::{Act, Beginning, Moment, Plan, Seen, run_plan};
use quorate_sim::verdict::Verdict;

/// Two acts of these kinds, on three servers.
fn live(seed: u64, kinds: &[Act]) -> Verdict<Seen> {
    let mut plan = Plan {
        acts: 2,
        ballast: 0,
        neighbours: None,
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
fn a_copy_of_the_leader_that_restarts_without_data_reports_the_duplicate() {
    let mut plan = Plan::draw(3355);
    // The seed draws its acts from those that existed when it failed.
    plan.kinds.retain(|act| *act <= Act::MemberReplace);
    plan.begin_with(Beginning::Three);
    plan.neighbours = None;
    let verdict = run_plan(plan);
    assert_eq!(verdict.violations, Vec::<String>::new());
    assert!(verdict.seen.acts.contains_key(&Act::Twin));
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

/// One act on three servers with a long log, and no faults but those of the act. Fails on any violation.
fn survive(seed: u64, act: Act) -> Seen {
    let mut plan = Plan {
        acts: 1,
        kinds: vec![act],
        ballast: 4,
        trouble_ms: 0,
        neighbours: None,
        ..Plan::draw(seed)
    };
    plan.habits.snapshot_entries = 1_000_000;
    plan.habits.has_etcd = false;
    plan.begin_with(Beginning::Three);
    plan.habits.reconfig_enabled &=
        ![Act::Shrink, Act::LoseMajority, Act::BeginAgain].contains(&act);
    let verdict = run_plan(plan);
    assert_eq!(verdict.violations, Vec::<String>::new(), "seed {seed}");
    assert_eq!(verdict.seen.acts.get(&act), Some(&1), "seed {seed}");
    verdict.seen
}

/// Runs seeds from `first` on until a fault has fired at `moment`.
fn survive_fault_at(moment: Moment, act: Act, first: u64) {
    let mut seeds = first..first + 20;
    let has_fired = seeds.any(|seed| survive(seed, act).fired.contains_key(&moment));
    assert!(has_fired, "no fault fired at {moment:?}");
}

#[test]
fn a_fault_while_a_wiped_server_replays_the_log_elects_no_stale_server() {
    survive_fault_at(Moment::LogReplay, Act::ChangeWhileDown, 1);
}

#[test]
fn a_change_that_is_interrupted_while_learners_catch_up_converges() {
    survive_fault_at(Moment::LearnerCatchUp, Act::AddUnderFaults, 1);
}

#[test]
fn a_removal_during_a_joint_configuration_converges() {
    survive_fault_at(Moment::JointConfiguration, Act::RemoveDuringJoint, 1);
}

#[test]
fn a_partitioned_member_that_lists_only_itself_does_not_serve_and_rejoins() {
    survive(1, Act::StandaloneBehindPartition);
}

#[test]
fn an_ensemble_survives_the_acts_that_empty_or_drop_most_of_its_servers() {
    for act in [Act::Shrink, Act::LoseMajority, Act::BeginAgain] {
        (1..=2).for_each(|seed| drop(survive(seed, act)));
    }
}

#[test]
fn a_restored_copy_at_the_members_addresses_does_not_stop_a_quorum() {
    let has_met = |seed| {
        let story = survive(seed, Act::Strangers).story.concat();
        story.contains("the strangers are Restored")
    };
    assert!((1..20).any(has_met), "no strangers were restored");
}

#[test]
fn a_server_that_was_away_while_it_joined_a_single_one_stands_in_for_that_one() {
    let has_stood_in = |seed: &u64| {
        let mut plan = Plan {
            beginning: Beginning::One,
            acts: 1,
            kinds: vec![Act::GrowWithoutThird],
            ballast: 0,
            trouble_ms: 0,
            neighbours: None,
            ..Plan::draw(*seed)
        };
        (plan.habits.has_etcd, plan.habits.autocreate) = (false, true);
        let verdict = run_plan(plan);
        assert_eq!(verdict.violations, Vec::<String>::new(), "seed {seed}");
        !verdict.seen.acts.is_empty()
    };
    assert_eq!((1..20).filter(has_stood_in).take(3).count(), 3);
}
