//! The search of Wing and Gong, with Lowe's memory of what has been tried.
//!
//! Operations that change nothing are not branched on: where one can stand, it may as well stand at
//! once. What is left to try are orders of changes that overlap in time.

use std::collections::{BTreeSet, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound;

/// Something whose operations can be tried one after the other.
pub trait Model {
    type State: Clone + Hash;
    type Operation;

    fn initial(&self) -> Self::State;

    /// Does an operation, if it can stand here with the outcome that it had. If not, the state is of no more
    /// use.
    fn apply(&self, state: &mut Self::State, operation: &Self::Operation) -> Next;

    /// The state after an operation, if it can stand here.
    fn after(&self, state: &Self::State, operation: &Self::Operation) -> Option<Self::State> {
        let mut after = state.clone();
        (self.apply(&mut after, operation) != Next::Impossible).then_some(after)
    }
}

/// The effect of an operation on a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// It would have another outcome.
    Impossible,
    /// It has this outcome, and changes nothing.
    Same,
    Changed,
}

impl Next {
    /// Of what changes nothing.
    #[must_use]
    pub fn same_if(has_this_outcome: bool) -> Self {
        match has_this_outcome {
            true => Self::Same,
            false => Self::Impossible,
        }
    }
}

/// From when to when an operation may take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval {
    pub call: u64,
    /// `None`: at any time after the call, or never.
    pub back: Option<u64>,
}

impl Interval {
    #[must_use]
    pub fn closed(call: u64, back: u64) -> Self {
        Self {
            call,
            back: Some(back.max(call)),
        }
    }

    #[must_use]
    pub fn open(call: u64) -> Self {
        Self { call, back: None }
    }
}

/// Where an operation is said to stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    pub zxid: i64,
    /// Reads come after the write whose state they show.
    pub is_read: bool,
}

impl Claim {
    pub(super) fn write(zxid: i64) -> Self {
        let is_read = false;
        Self { zxid, is_read }
    }
}

/// An operation to find a place for, and what is known of it.
#[derive(Clone, Debug)]
pub struct Candidate<O> {
    pub operation: O,
    pub interval: Interval,
    /// Nothing is proved by it.
    pub claim: Option<Claim>,
    /// If it was not answered: reads that have shown what it did.
    pub shown: Vec<O>,
}

impl<O> Candidate<O> {
    pub fn new(operation: O, interval: Interval) -> Self {
        Self {
            operation,
            interval,
            claim: None,
            shown: Vec::new(),
        }
    }

    pub(super) fn claimed(self, zxid: i64, is_read: bool) -> Self {
        let claim = Some(Claim { zxid, is_read });
        Self { claim, ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    /// There is no order. `stuck` is the operation at which the longest attempt ended.
    Not {
        stuck: Option<usize>,
    },
    /// The search was given up.
    Undecided,
}

/// A call or a return: when, whether it is the return, and of which operation. At one moment calls come
/// first, as what touches may overlap.
type Entry = (u64, bool, usize);

/// Looks for an order. `steps_max` bounds the work.
pub fn search<M: Model>(
    model: &M,
    candidates: &[Candidate<M::Operation>],
    steps_max: u64,
) -> Verdict {
    let call_of = |index: usize| (candidates[index].interval.call, false, index);
    let back_of = |index: usize| Some((candidates[index].interval.back?, true, index));
    let following = |timeline: &BTreeSet<Entry>, entry: Entry| {
        let mut rest = timeline.range((Bound::Excluded(entry), Bound::Unbounded));
        rest.next().copied()
    };
    // Of all that has no place yet.
    let mut timeline: BTreeSet<Entry> = (0..candidates.len()).filter_map(back_of).collect();
    let mut left = timeline.len();
    timeline.extend((0..candidates.len()).map(call_of));
    let mut state = model.initial();
    // With the state before each; `None`: it did not change, so nothing else need be tried there.
    let mut placed: Vec<(usize, Option<M::State>)> = Vec::new();
    // Which operations have been placed, as a sum of random words, with one for the state they made.
    let mut tried: HashSet<(u128, u128)> = HashSet::new();
    let mut sum: u128 = 0;
    let mut steps = 0;
    let mut longest = (0, None);
    let mut at = timeline.first().copied();
    while left > 0 {
        let Some(call @ (_, false, index)) = at else {
            // An operation has returned that has no place yet: something before it was wrong.
            if let Some((.., index)) = at
                && placed.len() >= longest.0
            {
                longest = (placed.len(), Some(index));
            }
            loop {
                let Some((index, before)) = placed.pop() else {
                    return Verdict::Not { stuck: longest.1 };
                };
                timeline.insert(call_of(index));
                timeline.extend(back_of(index));
                left += usize::from(back_of(index).is_some());
                sum ^= word(&index);
                if let Some(before) = before {
                    state = before;
                    at = following(&timeline, call_of(index));
                    break;
                }
            }
            continue;
        };
        steps += 1;
        if steps > steps_max {
            return Verdict::Undecided;
        }
        let mut after = state.clone();
        let next = model.apply(&mut after, &candidates[index].operation);
        let is_placed = match next {
            Next::Impossible => false,
            // Without need and without effect: it may as well never be done.
            Next::Same => back_of(index).is_some(),
            Next::Changed => tried.insert((sum ^ word(&index), word(&after))),
        };
        if !is_placed {
            at = following(&timeline, call);
            continue;
        }
        sum ^= word(&index);
        timeline.remove(&call);
        if let Some(back) = back_of(index) {
            timeline.remove(&back);
            left -= 1;
        }
        let before = std::mem::replace(&mut state, after);
        placed.push((index, (next == Next::Changed).then_some(before)));
        at = timeline.first().copied();
    }
    Verdict::Linearizable
}

/// A random word for each value, so long that no two will ever have the same.
pub(super) fn word(value: &impl Hash) -> u128 {
    let half = |which: u8| {
        let mut hasher = DefaultHasher::new();
        (which, value).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    half(0) << 64 | half(1)
}

#[cfg(test)]
pub(super) mod tests;
