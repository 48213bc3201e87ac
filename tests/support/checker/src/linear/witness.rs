//! A fast path for the linearizability check, which tries the order that the responses claim.
//!
//! Every response carries a zxid, and the log supplies one for unanswered operations. The resulting order
//! is not trusted: it is validated by the same rules as in the [search](super::search). If it is invalid,
//! that proves nothing, and the full search runs.

use std::collections::HashSet;

use super::search::{Candidate, Model, Next, word};

/// The most states that are examined to fill all gaps. A lost connection may leave a few unanswered writes,
/// and a power cut many. Larger cases are left to the search.
const STATES_MAX: usize = 100_000;

/// The most alternatives that are tried for one gap.
const WAYS_MAX: usize = 16;

/// How many later operations are examined to rank the alternatives, since often only later responses reveal
/// the right one.
const LOOK_AHEAD: usize = 32;

/// Whether the claimed order explains all operations, each within its interval.
pub(super) fn explains<M: Model>(model: &M, candidates: &[Candidate<M::Operation>]) -> bool {
    // An operation that may never have been applied is placed only when a response requires it.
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
    // A backtracking stack of alternatives, with the latest choice on top.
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
                // Continue with the best alternative, which is last.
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
    /// Candidate indices in the claimed order.
    order: Vec<usize>,
    /// For each position in the order, the earliest return time of any operation from there on.
    latest: Vec<u64>,
    states_left: usize,
}

/// A prefix of the order that explains the responses so far.
#[derive(Clone)]
struct Way<S> {
    /// How many claimed operations have been placed.
    at: usize,
    state: S,
    /// The earliest time at which the next operation can take effect.
    now: u64,
    waiting: Vec<usize>,
}

impl<M: Model> Witness<'_, M> {
    /// Places the next claimed operation. Returns false if it cannot take effect here.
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
        // An unanswered operation that cannot take effect here was never applied.
        if let Some(after) = self.model.after(&way.state, operation) {
            way.state = after;
        }
        true
    }

    /// Whether an operation can take effect here, given all that clients observed of its outcome.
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

    /// How many consecutive operations fit from position `at`, up to `LOOK_AHEAD`.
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

    /// Fills a gap where the prefix cannot explain the next operation, by placing as few waiting operations
    /// as possible. Returns the alternatives, with those that explain the most last.
    fn fill(&mut self, way: &Way<M::State>) -> Vec<Way<M::State>> {
        // If two writes lead to the same state, it rarely matters which one was applied.
        let mut seen = HashSet::from([word(&way.state)]);
        let mut ways = vec![way.clone()];
        while !ways.is_empty() {
            let mut filled = Vec::new();
            let mut longer = Vec::new();
            for way in ways {
                for (nth, index) in way.waiting.iter().enumerate() {
                    let candidate = &self.candidates[*index];
                    // An operation placed here must be invoked before any later one returns.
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
    fn claimed_order_must_match_responses_and_intervals() {
        let steps = [Ask::Write(1), Ask::Write(2), Ask::Read(1)];
        let all_at_once = [Interval::closed(0, 9); 3];
        let claims = [claim(1, false), claim(2, false), claim(1, true)];
        assert!(explains(&steps, &all_at_once, &claims));

        // In this order the read would have returned a different value.
        let late = [claim(1, false), claim(2, false), claim(2, true)];
        assert!(!explains(&steps, &all_at_once, &late));

        // The read was invoked after the second write had returned.
        let apart = [
            Interval::closed(0, 1),
            Interval::closed(2, 3),
            Interval::closed(4, 5),
        ];
        assert!(!explains(&steps, &apart, &claims));
    }

    #[test]
    fn only_unanswered_operations_may_lack_a_claim() {
        let steps = [Ask::Write(1), Ask::Read(0)];
        let claims = [None, claim(1, true)];
        let open = [Interval::open(0), Interval::closed(1, 2)];
        assert!(explains(&steps, &open, &claims));
        let closed = [Interval::closed(0, 1), Interval::closed(0, 2)];
        assert!(!explains(&steps, &closed, &claims));
    }

    #[test]
    fn unanswered_write_is_placed_where_observed_but_not_before_its_invocation() {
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
    fn gap_is_filled_with_the_write_that_also_explains_later_responses() {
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
    fn gap_before_an_unanswered_write_is_filled_from_reads_that_observed_it() {
        let steps = [Ask::Add(1), Ask::Double, Ask::Read(2)];
        let intervals = [Interval::open(0), Interval::open(0), Interval::closed(1, 2)];
        let claims = [None, claim(1, false), claim(2, true)];
        assert!(!explains(&steps, &intervals, &claims));
        let mut candidates = candidates(&steps, &intervals, &claims);
        candidates[1].shown = vec![Ask::Read(2)];
        assert!(super::explains(&Register, &candidates));
    }
}
