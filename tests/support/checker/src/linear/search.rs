//! The linearizability search of Wing and Gong, with Lowe's memoization.
//!
//! The search does not branch on operations that change nothing: each is placed as soon as it is valid.
//! Only the orders of concurrent changes remain to be explored.

use std::collections::{BTreeSet, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound;

/// A sequential specification against which operations are checked.
pub trait Model {
    type State: Clone + Hash;
    type Operation;

    fn initial(&self) -> Self::State;

    /// Applies an operation if its recorded outcome is possible in `state`. Otherwise `state` is left
    /// unspecified.
    fn apply(&self, state: &mut Self::State, operation: &Self::Operation) -> Next;

    /// Returns the state after an operation, if its recorded outcome is possible in `state`.
    fn after(&self, state: &Self::State, operation: &Self::Operation) -> Option<Self::State> {
        let mut after = state.clone();
        (self.apply(&mut after, operation) != Next::Impossible).then_some(after)
    }
}

/// The effect of an operation on a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The operation would have had a different outcome.
    Impossible,
    /// The operation has its recorded outcome and changes nothing.
    Same,
    Changed,
}

impl Next {
    /// The result for an operation that changes nothing.
    #[must_use]
    pub fn same_if(has_this_outcome: bool) -> Self {
        match has_this_outcome {
            true => Self::Same,
            false => Self::Impossible,
        }
    }
}

/// The period in which an operation may take effect.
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

/// The position that an operation claims in the order.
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

/// An operation to be placed in the order, with what is known about it.
#[derive(Clone, Debug)]
pub struct Candidate<O> {
    pub operation: O,
    pub interval: Interval,
    /// A hint, which is not trusted.
    pub claim: Option<Claim>,
    /// For an unanswered operation, the reads that observed its effect.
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
    /// No valid order exists. `stuck` is the operation at which the longest attempt ended.
    Not {
        stuck: Option<usize>,
    },
    /// The search reached its step limit.
    Undecided,
}

/// A call or a return: its time, whether it is a return, and the operation's index. Calls sort first at
/// equal times, so intervals that touch count as overlapping.
type Entry = (u64, bool, usize);

/// Searches for a linearization in at most `steps_max` steps.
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
    // The calls and returns of all unplaced operations.
    let mut timeline: BTreeSet<Entry> = (0..candidates.len()).filter_map(back_of).collect();
    let mut left = timeline.len();
    timeline.extend((0..candidates.len()).map(call_of));
    let mut state = model.initial();
    // Each placed operation with its preceding state. `None` means no change, so there is no need to branch
    // there.
    let mut placed: Vec<(usize, Option<M::State>)> = Vec::new();
    // Visited configurations: the XOR of the placed operations' hashes, and the hash of the resulting
    // state.
    let mut tried: HashSet<(u128, u128)> = HashSet::new();
    let mut sum: u128 = 0;
    let mut steps = 0;
    let mut longest = (0, None);
    let mut at = timeline.first().copied();
    while left > 0 {
        let Some(call @ (_, false, index)) = at else {
            // An unplaced operation has returned, so an earlier choice was wrong. Backtrack.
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
            // An unanswered operation without effect need not be placed.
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

/// A 128-bit hash, wide enough that collisions are negligible.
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
