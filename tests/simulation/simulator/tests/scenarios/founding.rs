//! The short form of `quorate-sim operators --founding`: every entry point, and a fault at every event of a founding.

use quorate_sim::operators::founding::Founding;
use quorate_sim::operators::triggers::Fault;
use quorate_sim::operators::{Act, Beginning, Kin, Moment, Plan, Seen, run_plan};
use quorate_sim::verdict::Verdict;

/// A life that ends after its founding.
fn plan(seed: u64, beginning: Beginning) -> Plan {
    let mut plan = Plan {
        beginning,
        acts: 0,
        ballast: 0,
        trouble_ms: 0,
        neighbours: None,
        ..Plan::draw(seed)
    };
    // etcd's clients take most of the time. The beginnings that need them have them anyway.
    plan.habits.has_etcd = false;
    plan
}

fn survive(plan: Plan) -> Verdict<Seen> {
    let verdict = run_plan(plan);
    let story = verdict.seen.story.join("\n");
    assert_eq!(verdict.violations, Vec::<String>::new(), "{story}");
    verdict
}

#[test]
#[ignore = "release check: too slow for CI"]
fn every_entry_point_founds_one_ensemble_with_the_data_of_its_source() {
    for (beginning, seed) in Beginning::ENTRY_POINTS.iter().zip(1..) {
        let mut plan = plan(seed, *beginning);
        plan.founding.servers = 3;
        let seen = survive(plan).seen;
        assert!(seen.acknowledged > 0, "{beginning:?} has served no client");
    }
}

#[test]
#[ignore = "release check: too slow for CI"]
fn a_fault_at_any_event_leaves_a_founding_that_a_majority_finishes() {
    for (moment, seed) in Moment::OF_FOUNDING.into_iter().zip(1..) {
        let mut plan = plan(seed, Beginning::FromZooKeeper);
        plan.founding = Founding {
            servers: 5,
            has_latecomers: true,
            faults: vec![(moment, Fault::SwapMajority)],
        };
        let fired = survive(plan).seen.fired;
        assert!(fired.contains_key(&moment), "no fault fired at {moment:?}");
    }
}

#[test]
fn a_member_is_replaced_by_etcds_calls_and_the_same_seed_gives_the_same_life() {
    let live = || {
        let mut plan = plan(1, Beginning::EtcdBootstrap);
        (plan.acts, plan.kinds) = (1, vec![Act::MemberReplace]);
        plan.founding.servers = 3;
        survive(plan)
    };
    let (once, again) = (live(), live());
    assert_eq!(once.seen.acts.get(&Act::MemberReplace), Some(&1));
    assert_eq!(once.seen.story, again.seen.story);
    assert_eq!(once.hash, again.hash);
}

#[test]
#[ignore = "release check: too slow for CI"]
fn emptied_members_with_their_original_flags_found_no_second_ensemble() {
    let mut plan = plan(1, Beginning::EtcdBootstrap);
    (plan.acts, plan.kinds) = (1, vec![Act::OriginalLines]);
    plan.founding.servers = 3;
    assert_eq!(survive(plan).seen.acts.get(&Act::OriginalLines), Some(&1));
}

#[test]
fn strangers_that_answer_for_late_voters_and_call_do_not_keep_a_majority_from_founding() {
    let mut plan = plan(1, Beginning::Marker);
    plan.neighbours = Some(Kin::Unrelated);
    (plan.founding.servers, plan.founding.has_latecomers) = (3, true);
    let met = survive(plan).seen.strangers;
    assert!(met.answers > 0 && met.calls > 0, "{met:?}");
}
