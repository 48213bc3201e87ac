//! Lets a server keep large reads out of its critical sections: it can estimate an operation, freeze the keys, and split a
//! range.
//!
//! Nothing here takes part in applying a command, so replicas need not agree on any of it.

use bytes::Bytes;

use super::{Answer, Caller, Error, Keys, Op, Range, Sort, SortBy, Store};

/// Counting this many keys in the index takes about as long as looking up one version.
pub(super) const KEYS_PER_STEP: usize = 16;
/// How many more steps than the store has keys one operation may take. A single range never reaches this limit.
const REPEATED_STEPS_MAX: usize = 1 << 20;
/// The sizes of up to this many keys are looked up; a longer range is assumed to be large.
const MEASURED_KEYS_MAX: usize = 8;

/// An upper estimate of what an operation takes, with both branches of each transaction counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cost {
    /// Work, in lookups of one version.
    pub steps: usize,
    /// The keys in its response.
    pub pairs: usize,
    /// The size of those keys and their values, or `usize::MAX` if there are too many to measure.
    pub bytes: usize,
    /// Whether it sorts by value, where one comparison may take much longer than a step.
    pub sorts_values: bool,
}

/// The keys of a store at one moment, readable without the store. Later writes and compactions do not affect it.
#[derive(Debug)]
pub struct Frozen(Store);

impl Frozen {
    /// Returns what [`Store::read`] would have returned when the store was frozen.
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn read(&self, caller: &Caller, op: &Op) -> Result<Answer, Error> {
        self.0.read(caller, op)
    }
}

impl Store {
    /// Freezes the keys. This costs one reference count per page of versions and per run of the index.
    pub fn freeze(&self) -> Frozen {
        Frozen(Self {
            versions: self.versions.without_history(),
            leases: Default::default(),
            lease_keys: Default::default(),
            settings: self.settings.clone(),
            ..*self
        })
    }

    /// Estimates an operation without running it.
    ///
    /// # Errors
    ///
    /// [`Error::AnswerTooLarge`] if a transaction visits the same keys too many times, unless the operation fails for an
    /// earlier reason, such as a missing permission.
    pub fn cost(&self, caller: &Caller, op: &Op) -> Result<Cost, Error> {
        let mut estimate = Estimate {
            store: self,
            puts: puts_of(op),
            steps_max: self.versions.indexed() + REPEATED_STEPS_MAX,
            cost: Cost::default(),
        };
        if let Err(error) = estimate.add(op) {
            self.check_served()?;
            self.check(caller, op)?;
            return Err(error);
        }
        Ok(estimate.cost)
    }

    /// Splits a range after at most `count` keys, at any revision. The second part is `None` if no keys follow.
    pub fn split(&self, keys: &Keys, count: usize) -> (Keys, Option<Keys>) {
        let Some(next) = self.versions.nth_key(keys, count.max(1)) else {
            return (keys.clone(), None);
        };
        let next = Bytes::copy_from_slice(next);
        let (mut first, mut rest) = (keys.clone(), keys.clone());
        (first.end, rest.key) = (next.clone(), next);
        (first, Some(rest))
    }
}

fn puts_of(op: &Op) -> usize {
    match op {
        Op::Put(_) => 1,
        Op::Range(_) | Op::Delete(_) => 0,
        Op::Txn(txn) => txn.ops().map(puts_of).sum(),
    }
}

struct Estimate<'a> {
    store: &'a Store,
    /// Each range may also find the keys that its own transaction puts.
    puts: usize,
    steps_max: usize,
    cost: Cost,
}

impl Estimate<'_> {
    fn add(&mut self, op: &Op) -> Result<(), Error> {
        match op {
            Op::Range(range) => self.add_range(range),
            Op::Put(put) => {
                if put.wants_previous {
                    self.add_pairs(&Keys::one(put.key.clone()), 1, 1);
                }
                self.add_steps(1)
            }
            // Only the first delete of a key looks up its version.
            Op::Delete(delete) => {
                let span = self.span(&delete.keys);
                if delete.wants_previous {
                    self.add_pairs(&delete.keys, span, span);
                }
                self.add_steps(span.div_ceil(KEYS_PER_STEP))
            }
            Op::Txn(txn) => {
                for compare in &txn.compare {
                    self.add_steps(self.span(&compare.keys))?;
                }
                txn.ops().try_for_each(|op| self.add(op))
            }
        }
    }

    fn add_range(&mut self, range: &Range) -> Result<(), Error> {
        let span = self.span(&range.keys);
        let pairs = match usize::try_from(range.limit) {
            _ if range.count_only => 0,
            Ok(limit @ 1..) => span.min(limit),
            _ => span,
        };
        self.add_pairs(&range.keys, span, pairs);
        self.cost.sorts_values |= range.sort.by == SortBy::Value && span > 1;
        let stops_at_limit = range.sort == Sort::default()
            && (range.mod_revisions, range.create_revisions) == ((0, 0), (0, 0));
        let looked_up = if stops_at_limit { pairs } else { span };
        self.add_steps(looked_up + (span - looked_up).div_ceil(KEYS_PER_STEP))
    }

    /// The most keys that a range can have, at any revision.
    fn span(&self, keys: &Keys) -> usize {
        match keys.end.is_empty() {
            true => 1,
            false => self.store.versions.span(keys) + self.puts,
        }
    }

    fn add_pairs(&mut self, keys: &Keys, span: usize, pairs: usize) {
        let bytes = match span {
            _ if pairs == 0 => 0,
            ..=MEASURED_KEYS_MAX => {
                let found = self.store.versions.at(keys, self.store.revision());
                let bytes = found.map(|version| version().bytes()).sum::<u64>();
                usize::try_from(bytes).unwrap_or(usize::MAX)
            }
            _ => usize::MAX,
        };
        self.cost.pairs += pairs;
        self.cost.bytes = self.cost.bytes.saturating_add(bytes);
    }

    fn add_steps(&mut self, steps: usize) -> Result<(), Error> {
        self.cost.steps += steps;
        match self.cost.steps > self.steps_max {
            true => Err(Error::AnswerTooLarge),
            false => Ok(()),
        }
    }
}
