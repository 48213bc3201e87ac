//! A short way to the same proof: the order that the answers claim, tried as one attempt.
//!
//! Every answer names a zxid, and the log has one for what was not answered. Whether the operations can
//! stand in that order is checked as in the [search](super::search): it may be any order at all, and
//! nothing is proved by who proposed it. If they cannot, that proves nothing either, and the search begins.

use std::collections::HashSet;

use super::search::{Candidate, Model, Next, word};

/// How many states are looked at to fill all gaps. A connection that is lost may leave a few writes behind,
/// and a power cut many: with more of them it is for the search.
const STATES_MAX: usize = 100_000;

/// How many ways to fill a gap are tried.
const WAYS_MAX: usize = 16;

/// Which of them it was often shows only in later answers. So many are looked at.
const LOOK_AHEAD: usize = 32;

/// Whether the claimed order explains all operations, each within its interval.
pub(super) fn explains<M: Model>(model: &M, candidates: &[Candidate<M::Operation>]) -> bool {
    // What may never have been done is, when an answer cannot be explained without.
    let (waiting, mut order): (Vec<usize>, Vec<usize>) =
        (0..candidates.len()).partition(|index| candidates[*index].claim.is_none());
    let back = |index: &usize| candidates[*index].interval.back;
    if waiting.iter().any(|index| back(index).is_some()) {
        return false;
    }
    order.sort_by_key(|index| (candidates[*index].claim, candidates[*index].interval.call));
    let mut latest = vec![u64::MAX; order.len() + 1];
    for (at, index) in order.iter().enumerate().rev() {
        latest[at] = latest[at + 1].min(back(index).unwrap_or(u64::MAX));
    }
    let mut witness = Witness {
        model,
        candidates,
        order,
        latest,
        states_left: STATES_MAX,
    };
    // What could be tried instead, the latest choice first.
    let mut ways = vec![Way {
        at: 0,
        state: model.initial(),
        now: 0,
        waiting,
    }];
    while let Some(mut way) = ways.pop() {
        loop {
            let Some(index) = witness.order.get(way.at) else {
                return true;
            };
            if !way.waiting.is_empty() && !witness.fits(&way.state, *index) {
                let mut filled = witness.fill(&way);
                // The best is the last one, and goes on at once.
                if let Some(best) = filled.pop() {
                    ways.extend(filled);
                    way = best;
                }
            }
            if !witness.go_on(&mut way) {
                break;
            }
        }
    }
    false
}

struct Witness<'a, M: Model> {
    model: &'a M,
    candidates: &'a [Candidate<M::Operation>],
    /// As it is claimed.
    order: Vec<usize>,
    /// For each place in the order: by when all that stands from there on has returned at the earliest.
    latest: Vec<u64>,
    states_left: usize,
}

/// The order, as far as it explains the answers.
#[derive(Clone)]
struct Way<S> {
    /// How much of what was claimed is done.
    at: usize,
    state: S,
    /// The earliest moment that is left for what comes next.
    now: u64,
    waiting: Vec<usize>,
}

impl<M: Model> Witness<'_, M> {
    /// Does what comes next; `false` if it cannot stand here.
    fn go_on(&self, way: &mut Way<M::State>) -> bool {
        let Candidate {
            operation,
            interval,
            ..
        } = &self.candidates[self.order[way.at]];
        way.at += 1;
        way.now = way.now.max(interval.call);
        if let Some(back) = interval.back {
            return way.now <= back
                && self.model.apply(&mut way.state, operation) != Next::Impossible;
        }
        // Where it cannot stand, it was never done.
        if let Some(after) = self.model.after(&way.state, operation) {
            way.state = after;
        }
        true
    }

    /// Whether an operation may stand here, as far as anybody was told what came of it.
    fn fits(&self, state: &M::State, index: usize) -> bool {
        let candidate = &self.candidates[index];
        let mut after = state.clone();
        let next = self.model.apply(&mut after, &candidate.operation);
        if candidate.interval.back.is_some() {
            return next != Next::Impossible;
        }
        let mut reads = candidate.shown.iter();
        match next {
            Next::Changed => reads.all(|read| self.model.after(&after, read).is_some()),
            _ => reads.len() == 0,
        }
    }

    /// How many operations in a row fit from a place in the order on, of those that are looked at.
    fn run(&self, state: &M::State, at: usize) -> usize {
        let mut state = state.clone();
        let fits = |index: &&usize| {
            let fits = self.fits(&state, **index);
            if let Some(after) = self
                .model
                .after(&state, &self.candidates[**index].operation)
            {
                state = after;
            }
            fits
        };
        let ahead = self.order[at..].iter().take(LOOK_AHEAD);
        ahead.take_while(fits).count()
    }

    /// What was done so far does not explain what comes next: ways to go on after as few as possible of those
    /// that wait. The ways that explain most are last.
    fn fill(&mut self, way: &Way<M::State>) -> Vec<Way<M::State>> {
        // Which of two writes was done hardly ever matters if they leave the same.
        let mut seen = HashSet::from([word(&way.state)]);
        let mut ways = vec![way.clone()];
        while !ways.is_empty() {
            let mut filled = Vec::new();
            let mut longer = Vec::new();
            for way in ways {
                for (nth, index) in way.waiting.iter().enumerate() {
                    let candidate = &self.candidates[*index];
                    // Whatever is put here was asked for by then.
                    let call = candidate.interval.call;
                    if call > self.latest[way.at] || self.states_left == 0 {
                        continue;
                    }
                    let mut state = way.state.clone();
                    let next = self.model.apply(&mut state, &candidate.operation);
                    if next != Next::Changed || !seen.insert(word(&state)) {
                        continue;
                    }
                    self.states_left -= 1;
                    let run = self.run(&state, way.at);
                    let mut waiting = way.waiting.clone();
                    waiting.remove(nth);
                    let way = Way {
                        at: way.at,
                        state,
                        now: way.now.max(call),
                        waiting,
                    };
                    match run {
                        0 => longer.push(way),
                        run => filled.push((run, way)),
                    }
                }
            }
            if !filled.is_empty() {
                filled.sort_by_key(|(run, _)| *run);
                let best = filled.split_off(filled.len().saturating_sub(WAYS_MAX));
                return best.into_iter().map(|(_, way)| way).collect();
            }
            ways = longer;
        }
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::linear::search::tests::{Ask, Register};
    use crate::linear::search::{Claim, Interval};

    fn claim(zxid: i64, is_read: bool) -> Option<Claim> {
        Some(Claim { zxid, is_read })
    }

    fn explains(steps: &[Ask], intervals: &[Interval], claims: &[Option<Claim>]) -> bool {
        super::explains(&Register, &candidates(steps, intervals, claims))
    }

    fn candidates(
        steps: &[Ask],
        intervals: &[Interval],
        claims: &[Option<Claim>],
    ) -> Vec<Candidate<Ask>> {
        let candidates = steps.iter().zip(intervals).zip(claims);
        let candidates = candidates.map(|((step, interval), claim)| Candidate {
            claim: *claim,
            ..Candidate::new(*step, *interval)
        });
        candidates.collect()
    }

    #[test]
    fn an_order_is_taken_only_if_it_gives_the_answers_in_time() {
        let steps = [Ask::Write(1), Ask::Write(2), Ask::Read(1)];
        let all_at_once = [Interval::closed(0, 9); 3];
        let claims = [claim(1, false), claim(2, false), claim(1, true)];
        assert!(explains(&steps, &all_at_once, &claims));

        // The read would have to see what it did not.
        let late = [claim(1, false), claim(2, false), claim(2, true)];
        assert!(!explains(&steps, &all_at_once, &late));

        // It was asked for when the second write had been answered.
        let apart = [
            Interval::closed(0, 1),
            Interval::closed(2, 3),
            Interval::closed(4, 5),
        ];
        assert!(!explains(&steps, &apart, &claims));
    }

    #[test]
    fn only_what_need_not_be_done_may_have_no_place() {
        let steps = [Ask::Write(1), Ask::Read(0)];
        let claims = [None, claim(1, true)];
        let open = [Interval::open(0), Interval::closed(1, 2)];
        assert!(explains(&steps, &open, &claims));
        let closed = [Interval::closed(0, 1), Interval::closed(0, 2)];
        assert!(!explains(&steps, &closed, &claims));
    }

    #[test]
    fn what_was_not_answered_is_done_where_an_answer_shows_it_and_not_before_it_was_asked_for() {
        let steps = [Ask::Write(1), Ask::Read(0), Ask::Read(1)];
        let claims = [None, claim(1, true), claim(1, true)];
        let asked_for_at = |call| {
            let reads = [Interval::closed(1, 2), Interval::closed(3, 4)];
            [Interval::open(call), reads[0], reads[1]]
        };
        assert!(explains(&steps, &asked_for_at(0), &claims));
        assert!(explains(&steps, &asked_for_at(4), &claims));
        assert!(!explains(&steps, &asked_for_at(5), &claims));
    }

    #[test]
    fn of_those_that_would_explain_an_answer_the_one_is_done_that_explains_the_next_as_well() {
        let steps = [Ask::Add(1), Ask::Add(3), Ask::ReadParity(1), Ask::Read(3)];
        let intervals = [
            Interval::open(0),
            Interval::open(0),
            Interval::closed(1, 2),
            Interval::closed(3, 4),
        ];
        let claims = [None, None, claim(1, true), claim(1, true)];
        assert!(explains(&steps, &intervals, &claims));
    }

    #[test]
    fn what_is_missing_in_front_of_an_unanswered_write_is_found_by_what_was_shown_of_it() {
        let steps = [Ask::Add(1), Ask::Double, Ask::Read(2)];
        let intervals = [Interval::open(0), Interval::open(0), Interval::closed(1, 2)];
        let claims = [None, claim(1, false), claim(2, true)];
        assert!(!explains(&steps, &intervals, &claims));
        let mut candidates = candidates(&steps, &intervals, &claims);
        candidates[1].shown = vec![Ask::Read(2)];
        assert!(super::explains(&Register, &candidates));
    }
}
