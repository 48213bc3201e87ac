//! The short form of each proof, for every change; the long forms are commands.

use std::sync::Arc;

use quorate_proof::crash_disk::CrashDisk;
use quorate_proof::flips::{self, Sample};
use quorate_proof::host;
use quorate_proof::points::{self, Plan};
use quorate_proof::recording::{Op, RecordingDisk, Risk};
use quorate_proof::start::{judge, start};
use quorate_proof::workload::live;
use rand::SeedableRng;
use rand::rngs::SmallRng;

#[test]
fn whenever_the_power_goes_nothing_acknowledged_is_lost() {
    let plan = Plan {
        seed: 1,
        operations: 250,
        states: 2000,
        failing_syncs: None,
        violations_max: 20,
    };
    let outcome = host::run(plan.seed, points::run(plan)).expect("it runs");
    assert_eq!(outcome.violations, [""; 0]);
    assert!(
        outcome.states >= plan.states && outcome.nested > 0,
        "{outcome:?}"
    );
    assert!(outcome.points > 400, "{outcome:?}");
}

#[test]
fn after_a_sync_has_failed_nothing_more_is_acknowledged_and_nothing_is_lost() {
    let plan = Plan {
        seed: 2,
        operations: 100,
        states: 0,
        failing_syncs: Some(12),
        violations_max: 20,
    };
    let mut outcome = points::Outcome::new(&plan);
    let outcome = host::run(plan.seed, async move {
        points::run_faults(plan, &mut outcome).await;
        outcome
    });
    let outcome = outcome.expect("it runs");
    assert_eq!(outcome.violations, [""; 0]);
    assert!(outcome.faults >= 20, "{outcome:?}");
}

/// In this workload, the process is killed or ends before any call could return these failures.
#[test]
fn a_sync_that_fails_in_the_background_is_reported_to_the_fatal_hook() {
    let seed = 15_081_911;
    for number in [50, 283] {
        let life = host::run(seed, live(seed, 300, Some((Risk::Sync, number))));
        let life = life.expect("it runs").expect("nothing is lost");
        assert!(life.failure.is_some(), "sync {number}");
    }
}

#[test]
fn bit_flips_in_two_parts_add_up_to_one_run() {
    let sample = Sample {
        seed: 3,
        operations: 20,
        one_in: 401,
        violations_max: 20,
    };
    let part = |cases: std::ops::Range<usize>| {
        let part = flips::run_part(sample, move |case| cases.contains(&case));
        let it = host::run(sample.seed, part).expect("it runs");
        [it.tried as u64, it.flips, it.cuts, it.refused, it.harmless]
    };
    let (first, second) = (part(0..25), part(25..60));
    assert_eq!((first[0], second[0]), (25, 35));
    assert_eq!(
        part(0..60),
        std::array::from_fn(|index| first[index] + second[index])
    );
}

#[test]
fn a_flipped_bit_is_named_or_does_no_harm() {
    let sample = Sample {
        seed: 3,
        operations: 250,
        one_in: 401,
        violations_max: 20,
    };
    let outcome = host::run(sample.seed, flips::run(sample)).expect("it runs");
    assert_eq!(outcome.violations, [""; 0]);
    assert!(outcome.flips > 1000 && outcome.refused > 100, "{outcome:?}");
    assert!(outcome.harmless > 10 && outcome.cuts > 100, "{outcome:?}");
}

/// The last write of a life ends at any byte, and so does each write of the start that cuts it off.
#[test]
fn a_torn_write_may_be_cut_off_in_any_number_of_attempts() {
    let proof = async {
        let life = live(4, 40, None).await.expect("a life without faults");
        let mut random = SmallRng::seed_from_u64(4);
        let last = life
            .ops
            .iter()
            .rposition(|op| matches!(op, Op::Write { .. }));
        let last = last.expect("something is written");
        let mut crashed = CrashDisk::default();
        for op in &life.ops[..last] {
            crashed.apply(op);
        }
        let mut starts = 0;
        for torn in every_end(&crashed, &life.ops[last], 223) {
            let image = torn.cut(1, &mut random).image;
            let disk = RecordingDisk::new(&image, life.window, true);
            let mut started = start(Arc::new(disk.clone())).expect("a torn write is cut off");
            // What was acknowledged after it is not there to be lost.
            let mut window = life.window;
            window.first = 0;
            judge(&life.oracle, &window, &mut started).expect("it is as it was");
            drop(started);
            let mut again = CrashDisk::of(&image);
            for op in disk.take_ops() {
                for torn in every_end(&again, &op, 3) {
                    let image = torn.cut(1, &mut random).image;
                    let disk = RecordingDisk::new(&image, life.window, false);
                    let mut started = start(Arc::new(disk)).expect("it is cut off again");
                    judge(&life.oracle, &window, &mut started).expect("it is as it was");
                    starts += 1;
                }
                again.apply(&op);
            }
            tokio::task::yield_now().await;
        }
        starts
    };
    let starts = host::run(4, proof).expect("it runs");
    assert!(starts > 20, "{starts} starts");
}

/// The disk with so much of a write done, for one byte in so many.
fn every_end(crashed: &CrashDisk, op: &Op, one_in: usize) -> Vec<CrashDisk> {
    let Op::Write { inode, at, bytes } = op else {
        return Vec::new();
    };
    let ends = (1..bytes.len()).step_by(one_in).map(|end| {
        let mut crashed = crashed.clone();
        let (inode, at, bytes) = (*inode, *at, bytes.slice(..end));
        crashed.apply(&Op::Write { inode, at, bytes });
        crashed
    });
    ends.collect()
}
