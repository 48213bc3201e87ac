//! The order of contenders, and which one each must wait for.

use crate::lock::layout::naming::{self, Parsed, Role};
use crate::shared::sequence::Number;

/// Selects the predecessors that a contender must wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// All predecessors.
    All,
    /// All predecessors except readers.
    Writers,
    /// Up to N contenders may request permits concurrently, if all their predecessors support it.
    Ahead(usize),
}

/// A contender, as described by its znode name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) name: String,
    pub(crate) parsed: Parsed,
    pub(crate) has_companion: bool,
}

impl Candidate {
    pub(crate) fn new(name: &str, parsed: Parsed) -> Self {
        Self {
            name: name.to_owned(),
            parsed,
            has_companion: false,
        }
    }

    #[cfg(test)]
    pub(crate) fn of(name: &str) -> Option<Self> {
        Some(Self::new(name, Parsed::of(name)?))
    }

    pub(crate) fn number(&self) -> Number {
        self.parsed.number
    }

    /// A candidate that takes over shares its leader's sequence number, as can any candidate that
    /// was asked to take over earlier. Only one of them may lead, so names break the tie.
    fn comes_before(&self, other: &Self) -> bool {
        match self.number() == other.number() {
            true => self.name < other.name,
            false => self.number().comes_before(other.number()),
        }
    }
}

/// A contender's position in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// No predecessor blocks the contender.
    First,
    /// The contender must wait for the named predecessor.
    After(String),
    /// The contender is not in the queue.
    Missing,
}

/// Returns the position of the contender named `me`.
pub(crate) fn position(candidates: &[Candidate], me: &str, rule: Rule) -> Position {
    let Some(own) = candidates.iter().find(|candidate| candidate.name == me) else {
        return Position::Missing;
    };
    let nearest = in_the_way(candidates, own, rule).into_iter().next();
    nearest.map_or(Position::First, |other| Position::After(other.name.clone()))
}

/// Returns the predecessors that `own` must wait for, nearest first.
pub(crate) fn in_the_way<'a>(
    candidates: &'a [Candidate],
    own: &Candidate,
    rule: Rule,
) -> Vec<&'a Candidate> {
    let before = candidates.iter().filter(|other| other.comes_before(own));
    let mut before: Vec<&Candidate> = before.collect();
    before.sort_unstable_by(|one, other| {
        let distance = |other: &Candidate| own.number().distance_from(other.number());
        let by_name = || other.name.cmp(&one.name);
        distance(one).cmp(&distance(other)).then_with(by_name)
    });
    let mut places = 0;
    before.retain(|other| {
        places += 1;
        match rule {
            Rule::All => true,
            Rule::Writers => other.parsed.role != Role::Shared,
            Rule::Ahead(at_once) => places >= at_once || !naming::goes_ahead(&other.name),
        }
    });
    before
}

/// Sorts contenders into arrival order.
pub(crate) fn in_order(mut candidates: Vec<Candidate>) -> Vec<Candidate> {
    let Some(pivot) = candidates.first().map(Candidate::number) else {
        return candidates;
    };
    candidates.sort_by_key(|candidate| candidate.number().distance_from(pivot));
    candidates
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    fn candidate(name: &str) -> Candidate {
        Candidate::of(name).unwrap_or_else(|| panic!("{name} is a contender"))
    }

    fn line(numbers: &[i64]) -> Vec<Candidate> {
        let names = numbers
            .iter()
            .map(|number| format!("_c_x-lock-{number:010}"));
        names.map(|name| candidate(&name)).collect()
    }

    #[test]
    fn contender_waits_for_its_nearest_predecessor() {
        let line = line(&[30, 10, 20]);
        let after = |me: usize| position(&line, &line[me].name, Rule::All);
        assert_eq!(after(1), Position::First);
        assert_eq!(after(2), Position::After(line[1].name.clone()));
        assert_eq!(after(0), Position::After(line[2].name.clone()));
        assert_eq!(
            position(&line, "_c_y-lock-0000000001", Rule::All),
            Position::Missing
        );
    }

    #[test]
    fn contenders_of_all_libraries_share_one_queue() {
        let names = [
            "_c_a-lock-0000000003",
            "b__lock__0000000001",
            "x-77-0000000002",
            "_c_d-lock-0000000004",
        ];
        let line: Vec<_> = names.iter().map(|name| candidate(name)).collect();
        let ordered = in_order(line.clone());
        let ordered: Vec<_> = ordered
            .iter()
            .map(|candidate| candidate.name.as_str())
            .collect();
        assert_eq!(ordered, [names[1], names[2], names[0], names[3]]);
        assert_eq!(
            position(&line, names[3], Rule::All),
            Position::After(names[0].to_owned())
        );
    }

    #[test]
    fn readers_wait_for_writers_only() {
        let names = [
            "_c_a-__READ__0000000001",
            "_c_b-__WRIT__0000000002",
            "_c_c-__READ__0000000003",
            "_c_d-__READ__0000000004",
        ];
        let line: Vec<_> = names.iter().map(|name| candidate(name)).collect();
        assert_eq!(position(&line, names[0], Rule::Writers), Position::First);
        for reader in [names[2], names[3]] {
            assert_eq!(
                position(&line, reader, Rule::Writers),
                Position::After(names[1].to_owned())
            );
        }
        assert_eq!(
            position(&line, names[1], Rule::All),
            Position::After(names[0].to_owned())
        );
    }

    #[test]
    fn ahead_rule_admits_n_contenders_unless_a_predecessor_lacks_support() {
        let ahead = |number: u32| format!("_c_{number:032x}-ahead-lock-{number:010}");
        let earlier = format!("_c_{:032x}-lock-{:010}", 4, 4);
        let names = [ahead(1), ahead(2), ahead(3), earlier, ahead(5), ahead(6)];
        let line: Vec<_> = names.iter().map(|name| candidate(name)).collect();
        let of = |line: &[Candidate], me: usize, at_once| {
            position(line, &names[me], Rule::Ahead(at_once))
        };
        let after = |other: usize| Position::After(names[other].clone());
        assert_eq!(
            [0, 1, 2].map(|me| of(&line, me, 3)),
            [const { Position::First }; 3]
        );
        assert_eq!(of(&line, 2, 2), after(0));
        assert_eq!(of(&line, 1, 1), after(0));
        // A contender from an earlier version blocks all behind it, whatever the limit.
        assert_eq!([4, 5].map(|me| of(&line, me, 9)), [after(3), after(3)]);
        let mut line = line;
        line.remove(3);
        assert_eq!(of(&line, 4, 3), after(0));
        assert_eq!(of(&line, 4, 4), Position::First);
    }

    #[test]
    fn names_break_ties_between_equal_sequence_numbers() {
        let names = ["b", "a", "c"].map(|mark| format!("_c_{mark}-latch-0000000005"));
        let mut line: Vec<_> = names.iter().map(|name| candidate(name)).collect();
        line.push(candidate("_c_0-latch-0000000009"));
        let after = |me: usize| position(&line, &line[me].name, Rule::All);
        assert_eq!(after(1), Position::First);
        assert_eq!(after(0), Position::After(names[1].clone()));
        assert_eq!(after(2), Position::After(names[0].clone()));
        assert_eq!(after(3), Position::After(names[2].clone()));
    }

    proptest! {
        #[test]
        fn contenders_form_a_single_chain_across_wraparound(
            start in any::<u32>(),
            steps in prop::collection::vec(1_u32..1000, 1..20),
            is_quorate in any::<bool>(),
        ) {
            let mut number = start;
            let mut numbers = Vec::new();
            for step in steps {
                numbers.push(match is_quorate {
                    true => i64::from(number),
                    false => i64::from(number.cast_signed()),
                });
                number = number.wrapping_add(step);
            }
            let line = line(&numbers);
            let mut waited_for = HashSet::new();
            for (index, own) in line.iter().enumerate() {
                match position(&line, &own.name, Rule::All) {
                    Position::First => prop_assert_eq!(index, 0),
                    Position::After(other) => {
                        prop_assert_eq!(&other, &line[index - 1].name);
                        prop_assert!(waited_for.insert(other), "two wait for one");
                    }
                    Position::Missing => prop_assert!(false, "it is there"),
                }
            }
            let mut shuffled = line.clone();
            shuffled.reverse();
            prop_assert_eq!(in_order(shuffled), line);
        }
    }
}
