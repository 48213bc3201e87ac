//! Ranges, puts, deletes, and transactions of them.
//!
//! All comparisons are made first, nested ones too, and all that could fail in the branches that they choose is looked
//! at. Only then is anything done, and all of it at one revision.

use std::cmp::Ordering;

use super::versions::Version;
use super::{
    Access, Answer, Caller, Compare, Delete, Done, Error, Found, Keys, Op, Pair, Put, Range,
    Relation, Sort, SortBy, Store, TXN_OPS_LIMIT, Target, Txn,
};

/// How much more than the store holds the ranges of one transaction may return. Every replica makes the answer to a
/// write, and again at each start, so all have to agree on this.
pub(super) const REPEATED_BYTES_MAX: u64 = 256 << 20;

/// The keys that a delete copies at a time, so that its memory does not grow with its range.
const DELETE_BATCH_KEYS: usize = 256;
/// A batch also ends once its keys have this size.
const DELETE_BATCH_BYTES: usize = 64 << 10;

/// Whether the answer to a write has the keys that its ranges find and its deletes remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pairs {
    Listed,
    Omitted,
}

/// An operation with its comparisons made.
enum Chosen<'a> {
    Range(&'a Range),
    Put(&'a Put),
    Delete(&'a Delete),
    Txn(bool, Vec<Chosen<'a>>),
}

impl<'a> Chosen<'a> {
    /// Those that return keys.
    fn add_ranges(&self, ranges: &mut Vec<&'a Range>) {
        match self {
            Self::Txn(_, ops) => {
                for op in ops {
                    match op {
                        Self::Range(range) if !range.count_only => ranges.push(range),
                        other => other.add_ranges(ranges),
                    }
                }
            }
            Self::Range(_) | Self::Put(_) | Self::Delete(_) => {}
        }
    }
}

impl Store {
    /// Whether it is well-formed, and the caller may do all of it, whichever branches are taken.
    pub(super) fn check(&self, caller: &Caller, op: &Op) -> Result<(), Error> {
        op.validate_with(TXN_OPS_LIMIT)?;
        let Some(rights) = self.auth().rights_of(caller)? else {
            return Ok(());
        };
        let write = |keys: &Keys, wants_previous| match wants_previous {
            true => rights.check(keys, Access::Both),
            false => rights.check(keys, Access::Write),
        };
        let mut ops = vec![op];
        while let Some(op) = ops.pop() {
            match op {
                Op::Range(range) => rights.check(&range.keys, Access::Read)?,
                Op::Put(put) => {
                    write(&Keys::one(put.key.clone()), put.wants_previous)?;
                    self.check_lease(caller, put.lease.unwrap_or(0), Access::Write)?;
                }
                Op::Delete(delete) => write(&delete.keys, delete.wants_previous)?,
                Op::Txn(txn) => {
                    let mut compared = txn.compare.iter();
                    compared.try_for_each(|compare| rights.check(&compare.keys, Access::Read))?;
                    ops.extend(txn.ops());
                }
            }
        }
        Ok(())
    }

    pub(super) fn look(&self, op: &Op) -> Result<Done, Error> {
        let chosen = self.choose(op)?;
        self.check_answer(op, &chosen)?;
        Ok(self.run_reads(&chosen))
    }

    pub(super) fn write(&mut self, op: &Op, pairs: Pairs) -> Result<Done, Error> {
        let chosen = self.choose(op)?;
        self.check_answer(op, &chosen)?;
        Ok(self.run(&chosen, self.revision() + 1, pairs))
    }

    fn check_answer(&self, op: &Op, chosen: &Chosen<'_>) -> Result<(), Error> {
        let mut ranges = Vec::new();
        chosen.add_ranges(&mut ranges);
        if ranges.len() < 2 {
            return Ok(());
        }
        // Each may find all that is put before it.
        let put_bytes = op.bytes_put() * ranges.len() as u64;
        let found = ranges.iter().flat_map(|range| {
            let at_most = usize::try_from(range.limit).ok().filter(|limit| *limit > 0);
            let revision = if range.revision > 0 {
                range.revision
            } else {
                self.revision()
            };
            let all = self.versions.at(&range.keys, revision);
            all.take(at_most.unwrap_or(usize::MAX))
                .map(|version| version().bytes())
        });
        let room = self.versions.bytes() + REPEATED_BYTES_MAX;
        let left = found.chain([put_bytes]).try_fold(room, u64::checked_sub);
        left.map(drop).ok_or(Error::AnswerTooLarge)
    }

    fn choose<'a>(&self, op: &'a Op) -> Result<Chosen<'a>, Error> {
        match op {
            Op::Range(range) if range.revision > self.revision() => Err(Error::FutureRevision),
            Op::Range(range) if (1..self.compacted()).contains(&range.revision) => {
                Err(Error::Compacted)
            }
            Op::Range(range) => Ok(Chosen::Range(range)),
            Op::Put(put) => {
                let keeps = put.value.is_none() || put.lease.is_none();
                match put.lease {
                    Some(id) if id != 0 && !self.leases.contains_key(&id) => {
                        Err(Error::LeaseNotFound)
                    }
                    _ if keeps && self.versions.get(&put.key).is_none() => Err(Error::KeyNotFound),
                    _ => Ok(Chosen::Put(put)),
                }
            }
            Op::Delete(delete) => Ok(Chosen::Delete(delete)),
            Op::Txn(Txn {
                compare,
                success,
                failure,
            }) => {
                let succeeded = compare.iter().all(|compare| self.holds(compare));
                let ops = if succeeded { success } else { failure };
                let chosen = ops.iter().map(|op| self.choose(op));
                Ok(Chosen::Txn(succeeded, chosen.collect::<Result<_, _>>()?))
            }
        }
    }

    fn holds(&self, compare: &Compare) -> bool {
        let holds_for = |found: Option<&Version>| {
            let number = |of: fn(&Version) -> i64, target| found.map_or(0, of).cmp(target);
            let ordering = match (&compare.target, found) {
                (Target::Version(target), _) => number(|found| found.version, target),
                (Target::Create(target), _) => number(|found| found.create_revision, target),
                (Target::Mod(target), _) => number(|found| found.mod_revision, target),
                (Target::Lease(target), _) => number(|found| found.lease, target),
                (Target::Value(target), Some(found)) => found.value().cmp(target),
                (Target::Value(_), None) => return false,
            };
            match compare.relation {
                Relation::Equal => ordering == Ordering::Equal,
                Relation::Greater => ordering == Ordering::Greater,
                Relation::Less => ordering == Ordering::Less,
                Relation::NotEqual => ordering != Ordering::Equal,
            }
        };
        let mut found = self.versions.at(&compare.keys, self.revision()).peekable();
        match found.peek() {
            None => holds_for(None),
            Some(_) => found.all(|version| holds_for(Some(version()))),
        }
    }

    fn run_reads(&self, chosen: &Chosen<'_>) -> Done {
        match chosen {
            Chosen::Range(range) => Done::Range(self.range(range)),
            Chosen::Put(_) | Chosen::Delete(_) => Done::Nothing,
            Chosen::Txn(succeeded, ops) => Done::Txn {
                succeeded: *succeeded,
                answers: ops
                    .iter()
                    .map(|op| self.answer(self.run_reads(op)))
                    .collect(),
            },
        }
    }

    fn run(&mut self, chosen: &Chosen<'_>, revision: i64, pairs: Pairs) -> Done {
        match chosen {
            Chosen::Range(_) if pairs == Pairs::Omitted => Done::Range(Found::default()),
            Chosen::Range(_) => self.run_reads(chosen),
            Chosen::Put(put) => self.put(put, revision),
            Chosen::Delete(delete) => self.delete(delete, revision, pairs),
            Chosen::Txn(succeeded, ops) => {
                let answer = |op| -> Answer {
                    let done = self.run(op, revision, pairs);
                    self.answer(done)
                };
                Done::Txn {
                    succeeded: *succeeded,
                    answers: ops.iter().map(answer).collect(),
                }
            }
        }
    }

    fn put(&mut self, put: &Put, revision: i64) -> Done {
        let old = self.versions.get(&put.key);
        let old_lease = old.map_or(0, |old| old.lease);
        let previous = old.filter(|_| put.wants_previous || put.value.is_none());
        let previous = previous.map(Version::pair);
        let value = put
            .value
            .as_ref()
            .or(previous.as_ref().map(|old| &old.value));
        let lease = put.lease.unwrap_or(old_lease);
        self.versions
            .put(&put.key, value.map_or(&[], |value| value), lease, revision);
        self.move_key(&put.key, old_lease, lease);
        let previous = previous.filter(|_| put.wants_previous);
        Done::Put { previous }
    }

    fn delete(&mut self, delete: &Delete, revision: i64, pairs: Pairs) -> Done {
        let wanted = (delete.wants_previous && pairs == Pairs::Listed)
            .then(|| self.versions.at(&delete.keys, revision));
        let previous = wanted.into_iter().flatten().map(|version| version().pair());
        let previous: Vec<Pair> = previous.collect();
        let (mut rest, mut deleted) = (delete.keys.clone(), 0);
        loop {
            let (mut batch, mut bytes, mut has_more) = (Vec::new(), 0, false);
            for version in self.versions.at(&rest, revision) {
                let version = version();
                has_more = batch.len() >= DELETE_BATCH_KEYS || bytes >= DELETE_BATCH_BYTES;
                if has_more {
                    rest.key = version.key().to_vec().into();
                    break;
                }
                bytes += version.key().len();
                batch.push((version.key().to_vec(), version.lease));
            }
            for (key, lease) in batch {
                self.versions.delete(&key, revision);
                self.move_key(&key, lease, 0);
                deleted += 1;
            }
            if !has_more {
                return Done::Delete { deleted, previous };
            }
        }
    }

    fn range(&self, range: &Range) -> Found {
        let revision = match range.revision {
            ..=0 => self.revision(),
            revision => revision,
        };
        let limit = usize::try_from(range.limit).ok().filter(|limit| *limit > 0);
        let limit = limit.unwrap_or(usize::MAX);
        let needed = match range.sort == Sort::default() {
            _ if range.count_only => 0,
            true => limit.saturating_add(1),
            false => usize::MAX,
        };
        let is_within =
            |(min, max), revision| (min == 0 || revision >= min) && (max == 0 || revision <= max);
        let (mut found, mut count) = (Vec::new(), 0);
        for version in self.versions.at(&range.keys, revision) {
            if found.len() >= needed {
                let all = self.versions.count_at(&range.keys, revision);
                count = i64::try_from(all).unwrap_or(i64::MAX);
                break;
            }
            count += 1;
            let version = version();
            if is_within(range.mod_revisions, version.mod_revision)
                && is_within(range.create_revisions, version.create_revision)
            {
                found.push(version);
            }
        }
        found.sort_by(|one, other| range.sort.order(one, other));
        let pairs = found.iter().take(limit).map(|version| {
            let mut pair = version.pair();
            if range.keys_only {
                pair.value.clear();
            }
            pair
        });
        Found {
            pairs: pairs.collect(),
            more: found.len() > limit,
            count,
        }
    }
}

impl Sort {
    fn order(self, one: &Version, other: &Version) -> Ordering {
        let ascending = match self.by {
            SortBy::Key => one.key().cmp(other.key()),
            SortBy::Version => one.version.cmp(&other.version),
            SortBy::Create => one.create_revision.cmp(&other.create_revision),
            SortBy::Mod => one.mod_revision.cmp(&other.mod_revision),
            SortBy::Value => one.value().cmp(other.value()),
        };
        match self.descends {
            true => ascending.reverse(),
            false => ascending,
        }
    }
}
