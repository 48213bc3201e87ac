//! Lets a server keep large reads out of its critical sections: it can estimate an operation, freeze the keys, and split a
//! range.
//!
//! Nothing here takes part in applying a command, so replicas need not agree on any of it.

use bytes::Bytes;

use super::versions::TOMBSTONE_BYTES;
use super::{Answer, Caller, Error, Keys, Op, Range, Sort, SortBy, Store};

/// Counting this many keys in the index takes about as long as looking up one version.
pub(super) const KEYS_PER_STEP: usize = 16;
/// How many more steps than the store has keys one operation may take. A single range never reaches this limit.
const REPEATED_STEPS_MAX: usize = 1 << 20;
/// The sizes of up to this many keys of a range are looked up.
const MEASURED_KEYS_MAX: usize = 8;

/// An upper estimate of what an operation takes, with both branches of each transaction counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cost {
    /// Work, in lookups of one version.
    pub steps: usize,
    /// The keys in its response.
    pub pairs: usize,
    /// The size of the first few keys and values of each range. The others are not measured.
    pub bytes: usize,
    /// Whether it sorts by value, where one comparison may take much longer than a step.
    pub sorts_values: bool,
    /// The memory of the tombstones that its deletes leave until the next compaction.
    pub tombstone_bytes: u64,
    /// The size of the values that its puts copy from the current versions of their keys.
    pub copied_bytes: u64,
}

/// The keys of a store at one moment, readable without the store. Later writes and compactions do not affect it.
#[derive(Debug)]
pub struct Frozen {
    store: Store,
    steps_max: usize,
}

impl Frozen {
    /// Returns what [`Store::read`] would have returned when the store was frozen.
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn read(&self, caller: &Caller, op: &Op) -> Result<Answer, Error> {
        self.store.read(caller, op)
    }

    /// Returns what [`Store::cost`] would have returned when the store was frozen.
    ///
    /// # Errors
    ///
    /// As [`Store::cost`].
    pub fn cost(&self, caller: &Caller, op: &Op) -> Result<Cost, Error> {
        let cost = self.store.cost_within(caller, op, self.steps_max)?;
        cost.ok_or(Error::AnswerTooLarge)
    }
}

impl Store {
    /// Freezes the keys. This costs one reference count per page of versions and per run of the index.
    pub fn freeze(&self) -> Frozen {
        let store = Self {
            versions: self.versions.without_history(),
            leases: Default::default(),
            lease_keys: Default::default(),
            settings: self.settings.clone(),
            ..*self
        };
        Frozen {
            store,
            steps_max: self.steps_max(),
        }
    }

    /// Estimates an operation without running it.
    ///
    /// # Errors
    ///
    /// [`Error::AnswerTooLarge`] if a transaction visits the same keys too many times, unless the operation fails for an
    /// earlier reason, such as a missing permission.
    pub fn cost(&self, caller: &Caller, op: &Op) -> Result<Cost, Error> {
        let cost = self.cost_within(caller, op, self.steps_max())?;
        cost.ok_or(Error::AnswerTooLarge)
    }

    /// Estimates an operation in about `steps_max` steps. Returns `None` if the operation takes more.
    ///
    /// # Errors
    ///
    /// The operation takes more steps, or is a read that sorts by value, and the store would refuse it anyway, for example
    /// for a missing permission.
    pub fn cost_within(
        &self,
        caller: &Caller,
        op: &Op,
        steps_max: usize,
    ) -> Result<Option<Cost>, Error> {
        let mut estimate = Estimate {
            store: self,
            puts: puts_of(op),
            is_read: op.is_read(),
            steps_max,
            cost: Cost::default(),
        };
        let is_within = estimate.add(op).is_ok();
        // A write is checked when it is applied: this replica may not have a new permission yet.
        if !is_within || estimate.cost.sorts_values && estimate.is_read {
            self.check_served()?;
            self.check(caller, op)?;
        }
        Ok(is_within.then_some(estimate.cost))
    }

    fn steps_max(&self) -> usize {
        self.versions.indexed() + REPEATED_STEPS_MAX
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
    /// A write can invalidate the index's counts before a range of the same transaction uses them.
    is_read: bool,
    steps_max: usize,
    cost: Cost,
}

impl Estimate<'_> {
    fn add(&mut self, op: &Op) -> Result<(), Error> {
        match op {
            Op::Range(range) => self.add_range(range),
            Op::Put(put) => {
                if put.wants_previous {
                    self.add_pairs(&Keys::one(put.key.clone()), self.store.revision(), 1);
                }
                let kept = put
                    .value
                    .is_none()
                    .then(|| self.store.versions.get(&put.key));
                self.cost.copied_bytes += kept.flatten().map_or(0, |it| it.value().len() as u64);
                self.add_steps(1)
            }
            // Only the first delete of a key looks up its version.
            Op::Delete(delete) => {
                let span = self.span(&delete.keys);
                self.add_steps(span.div_ceil(KEYS_PER_STEP))?;
                let keys = match span {
                    0 | 1 => span,
                    _ => self
                        .store
                        .versions
                        .count_at(&delete.keys, self.store.revision()),
                };
                let bytes = self.cost.tombstone_bytes + keys as u64 * TOMBSTONE_BYTES;
                self.cost.tombstone_bytes = bytes.min(self.store.key_count() * TOMBSTONE_BYTES);
                if delete.wants_previous {
                    self.add_pairs(&delete.keys, self.store.revision(), span);
                }
                Ok(())
            }
            Op::Txn(txn) => {
                self.add_steps(1)?;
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
        self.cost.sorts_values |= range.sort.by == SortBy::Value && span > 1;
        let stops_at_limit = range.sort == Sort::default()
            && (range.mod_revisions, range.create_revisions) == ((0, 0), (0, 0));
        // A range at a compacted or future revision fails without reading.
        let (versions, newest) = (&self.store.versions, self.store.revision());
        let is_old = (self.store.compacted().max(1)..newest).contains(&range.revision);
        let revision = if is_old { range.revision } else { newest };
        if self.is_read && stops_at_limit && pairs < span {
            // The read passes two more keys before it counts the rest.
            let steps_left = self.steps_max - self.cost.steps;
            let steps = versions.page_steps(&range.keys, revision, pairs + 2, steps_left);
            self.add_steps(steps.saturating_add(pairs))?;
        } else {
            self.add_steps(span)?;
            let links_max = (self.steps_max - self.cost.steps).saturating_add(1);
            let links = is_old.then(|| versions.links(&range.keys, revision, links_max));
            if let Some(links @ 1..) = links {
                self.add_steps(links)?;
            }
        }
        self.add_pairs(&range.keys, revision, pairs);
        Ok(())
    }

    /// The most keys that a range can have, at any revision.
    fn span(&self, keys: &Keys) -> usize {
        match keys.end.is_empty() {
            true => 1,
            false => self.store.versions.span(keys) + self.puts,
        }
    }

    /// Counts the live keys of a range. This visits the range, so its steps must have been added before.
    fn add_pairs(&mut self, keys: &Keys, revision: i64, pairs_max: usize) {
        let mut found = self.store.versions.at(keys, revision).take(pairs_max);
        let mut pairs = self.puts;
        for version in found.by_ref().take(MEASURED_KEYS_MAX) {
            let bytes = usize::try_from(version().bytes()).unwrap_or(usize::MAX);
            self.cost.bytes = self.cost.bytes.saturating_add(bytes);
            pairs += 1;
        }
        self.cost.pairs += pairs_max.min(pairs + found.count());
    }

    /// Even an empty range takes a step.
    fn add_steps(&mut self, steps: usize) -> Result<(), Error> {
        self.cost.steps += steps.max(1);
        match self.cost.steps > self.steps_max {
            true => Err(Error::AnswerTooLarge),
            false => Ok(()),
        }
    }
}
