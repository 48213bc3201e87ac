//! The search against all orders there are.

use super::*;
use crate::tests::random::Dice;

/// What is read of a register, what is written, and what is swapped if it is as expected.
#[derive(Clone, Copy, Debug)]
pub(in crate::linear) enum Ask {
    Read(u8),
    ReadParity(u8),
    Write(u8),
    Add(u8),
    Double,
    Swap(u8, u8),
}

pub(in crate::linear) struct Register;

impl Model for Register {
    type State = u8;
    type Operation = Ask;

    fn initial(&self) -> u8 {
        0
    }

    fn apply(&self, state: &mut u8, ask: &Ask) -> Next {
        *state = match *ask {
            Ask::Read(seen) => return Next::same_if(seen == *state),
            Ask::ReadParity(seen) => return Next::same_if(seen == *state % 2),
            Ask::Add(value) => *state + value,
            Ask::Double => *state * 2,
            Ask::Swap(from, _) if from != *state => return Next::Impossible,
            Ask::Swap(_, value) | Ask::Write(value) => value,
        };
        Next::Changed
    }
}

fn verdict(asks: &[(Ask, Interval)]) -> Verdict {
    verdict_within(asks, 1_000_000)
}

fn verdict_within(asks: &[(Ask, Interval)], steps_max: u64) -> Verdict {
    let candidates = asks.iter();
    let candidates = candidates.map(|(ask, interval)| Candidate::new(*ask, *interval));
    search(&Register, &candidates.collect::<Vec<_>>(), steps_max)
}

/// Tries every order.
fn brute(asks: &[(Ask, Interval)], placed: &mut Vec<bool>, state: u8) -> bool {
    let must = |index: &usize| asks[*index].1.back.is_some();
    let left: Vec<usize> = (0..asks.len()).filter(|index| !placed[*index]).collect();
    if !left.iter().any(must) {
        return true;
    }
    let first_back = left.iter().filter_map(|index| asks[*index].1.back).min();
    left.iter().any(|index| {
        let (ask, interval) = &asks[*index];
        if first_back.is_some_and(|back| interval.call > back) {
            return false;
        }
        let Some(after) = Register.after(&state, ask) else {
            return false;
        };
        placed[*index] = true;
        let found = brute(asks, placed, after);
        placed[*index] = false;
        found
    })
}

#[test]
fn a_read_of_what_was_overwritten_before_it_began_is_noticed() {
    let asks = [
        (Ask::Write(1), Interval::closed(0, 1)),
        (Ask::Write(2), Interval::closed(2, 3)),
        (Ask::Read(1), Interval::closed(4, 5)),
    ];
    assert_eq!(verdict(&asks), Verdict::Not { stuck: Some(2) });
    let mut overlapping = asks;
    overlapping[2].1.call = 3;
    assert_eq!(verdict(&overlapping), Verdict::Linearizable);
}

#[test]
fn what_nobody_answered_may_come_late_or_never() {
    let mut asks = vec![
        (Ask::Write(1), Interval::open(0)),
        (Ask::Write(2), Interval::closed(1, 2)),
        (Ask::Read(1), Interval::closed(10, 11)),
    ];
    assert_eq!(verdict(&asks), Verdict::Linearizable);
    asks.push((Ask::Read(2), Interval::closed(12, 13)));
    assert!(matches!(verdict(&asks), Verdict::Not { .. }));
    asks.remove(2);
    assert_eq!(verdict(&asks), Verdict::Linearizable);
}

#[test]
fn a_search_that_is_cut_short_decides_nothing() {
    let asks: Vec<(Ask, Interval)> = (0..12)
        .map(|value| (Ask::Write(value), Interval::closed(0, 100)))
        .chain([(Ask::Read(77), Interval::closed(200, 201))])
        .collect();
    assert_eq!(verdict_within(&asks, 100), Verdict::Undecided);
}

#[test]
fn the_search_finds_what_trying_all_orders_finds() {
    let mut dice = Dice::new(1);
    let mut below = |bound: u64| dice.below(bound);
    let mut verdicts = [0; 2];
    for _ in 0..4_000 {
        let count = 2 + below(5);
        let asks: Vec<(Ask, Interval)> = (0..count)
            .map(|_| {
                let value = u8::try_from(below(3)).unwrap();
                let other = u8::try_from(below(3)).unwrap();
                let ask = match below(5) {
                    0 | 1 => Ask::Read(value),
                    2 => Ask::Swap(value, other),
                    _ => Ask::Write(value),
                };
                let call = below(10);
                let interval = match below(4) {
                    0 => Interval::open(call),
                    _ => Interval::closed(call, call + below(6)),
                };
                (ask, interval)
            })
            .collect();
        let expected = brute(&asks, &mut vec![false; asks.len()], 0);
        let found = verdict(&asks) == Verdict::Linearizable;
        assert_eq!(found, expected, "{asks:?}");
        verdicts[usize::from(found)] += 1;
    }
    assert!(verdicts[0] > 500 && verdicts[1] > 500, "{verdicts:?}");
}
