use futures_util::FutureExt as _;

use super::*;
use crate::membership::capacity::Source;

const MIB: u64 = 1 << 20;

/// With 800 MiB, the reserve has 100.
fn limit(mib: u64) -> Limit {
    let capacity = (mib * MIB, Source::Memory).into();
    Limit {
        server: 1,
        capacity,
    }
}

fn admits(rule: Rule, stored: u64, bytes: u64, purpose: Purpose) -> bool {
    rule.admits((stored, bytes), &Allowance::default(), || purpose)
}

/// Returns the size at which one connection's writes of 200 bytes are rejected.
fn flood(rule: Rule, mut stored: u64, purpose: Purpose) -> u64 {
    let allowance = Allowance::default();
    while rule.admits((stored, 200), &allowance, || purpose) {
        stored += 200;
    }
    stored
}

#[test]
fn data_is_rejected_exactly_at_the_capacity_or_if_it_would_take_the_reserve() {
    let rule = Rule::new(limit(800), 0, None);
    assert!(admits(rule, 800 * MIB - 1, MIB, Purpose::Data));
    assert!(!admits(rule, 800 * MIB, 1, Purpose::Data));
    assert!(!admits(rule, 790 * MIB, 50 * MIB, Purpose::Data));
    assert!(admits(rule, 2_000 * MIB, MIB, Purpose::Overwrite));
}

#[test]
fn a_flood_of_one_connection_leaves_room_for_the_locks_of_others() {
    let rule = Rule::new(limit(800), 0, None);
    for (purpose, end_mib) in [
        (Purpose::Directory, 800),
        (Purpose::Coordination, 850),
        (Purpose::Renewal, 875),
    ] {
        let stored = flood(rule, 800 * MIB, purpose);
        assert_eq!(stored / MIB, end_mib, "{purpose:?}");
        assert!(admits(rule, stored, 200, Purpose::Directory));
    }
}

#[test]
fn directories_of_many_connections_leave_room_for_the_contenders_of_existing_locks() {
    let rule = Rule::new(limit(800), 0, None);
    let stored = (0..1_000).fold(800 * MIB, |it, _| flood(rule, it, Purpose::Directory));
    assert_eq!(stored / MIB, 893);
    assert!(admits(rule, stored, 200, Purpose::Coordination));
}

#[test]
fn a_capacity_that_falls_below_the_data_leaves_a_reserve_that_does_not_creep() {
    let lowered = Rule::new(limit(400), 700 * MIB, Some(Rule::new(limit(800), 0, None)));
    assert!(!admits(lowered, 700 * MIB, 200, Purpose::Data));
    assert!(admits(lowered, 700 * MIB, 200, Purpose::Directory));
    let later = Rule::new(limit(400), 750 * MIB, Some(lowered));
    assert!(!admits(later, 750 * MIB, 200, Purpose::Coordination));
    let emptied = Rule::new(limit(400), 100 * MIB, Some(later));
    assert_eq!(emptied.reserve_start, 400 * MIB);
}

#[test]
fn bulk_and_small_writes_wait_for_separate_windows_and_overwrites_for_neither() {
    let guard = CapacityGuard::default();
    guard.set(Some(limit(800)), 0, 5);
    let shares = Vec::from_iter(std::iter::from_fn(|| {
        guard.try_enter((0, MIB - 16), || Purpose::Data)
    }));
    assert_eq!(shares.len(), 10);
    assert!(guard.try_enter((0, 10_000), || Purpose::Renewal).is_none());
    let in_reserve = guard.try_enter((800 * MIB, 10_000), || Purpose::Renewal);
    assert!(in_reserve.flatten().is_some());
    let small = std::iter::from_fn(|| guard.try_enter((0, 1_000), || Purpose::Coordination));
    assert_eq!(Vec::from_iter(small.take(10_000)).len(), 2_621);
    assert!(guard.try_enter((0, MIB), || Purpose::Overwrite).is_some());
    let mut oversized = Box::pin(guard.enter((0, 100 * MIB)));
    assert!(oversized.as_mut().now_or_never().is_none());
    drop(shares);
    assert!(oversized.now_or_never().is_some());
}
