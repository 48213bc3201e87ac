//! What is asked of the store. All of this is stored in the log, by the names of variants and the order of fields.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use quorate_protocol::Zxid;
use serde::{Deserialize, Serialize};

use super::versions::VERSION_BYTES;
use super::{AuthChange, Caller, Error, Import, Keys, Secret};

/// Comparisons, and operations of each branch, that a transaction may have with those that it is nested in.
const OPS_MAX: usize = 128;
/// The highest limit that a server can set in its place. Replicas apply any transaction within it.
pub const TXN_OPS_LIMIT: usize = 32_768;

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub caller: Caller,
    /// That of the proposing server: replicas must not decide by their own.
    pub quota_bytes: u64,
    pub request: Request,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Op(Op),
    /// With `id` 0 the store picks one.
    Grant {
        id: i64,
        ttl_s: i64,
    },
    Renew {
        id: i64,
    },
    Revoke {
        id: i64,
    },
    /// Revisions before this one can no longer be read.
    Compact {
        revision: i64,
    },
    Auth(AuthChange),
    Alarm {
        is_full: bool,
    },
    /// A server has found that all members know the store.
    Open {
        secret: Secret,
    },
    /// A server says where it has the API.
    Announce {
        server: u64,
        url: String,
    },
    /// The leader has found that nobody has kept the lease alive since that command, for its time to live.
    Expire {
        id: i64,
        renewed_at: Zxid,
    },
    /// The leader has some of the memory freed that a compaction has left. All of it at once would hold up everybody.
    Sweep,
    Import(Import),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    Range(Range),
    Put(Put),
    Delete(Delete),
    Txn(Txn),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub keys: Keys,
    /// Now, unless it is positive.
    pub revision: i64,
    /// None, unless it is positive.
    pub limit: i64,
    pub sort: Sort,
    pub keys_only: bool,
    pub count_only: bool,
    /// The least and the greatest; 0 is no bound.
    pub mod_revisions: (i64, i64),
    pub create_revisions: (i64, i64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sort {
    pub by: SortBy,
    pub descends: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortBy {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    pub key: Bytes,
    /// `None` keeps that of the key, which has to exist.
    pub value: Option<Bytes>,
    /// The same; 0 is no lease.
    pub lease: Option<i64>,
    pub wants_previous: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub keys: Keys,
    pub wants_previous: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<Op>,
    pub failure: Vec<Op>,
}

/// Holds if what each of the keys has stands in this relation to the target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    pub keys: Keys,
    pub relation: Relation,
    pub target: Target,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    Equal,
    Greater,
    Less,
    NotEqual,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    Version(i64),
    Create(i64),
    Mod(i64),
    Value(Bytes),
    Lease(i64),
}

impl Command {
    /// One that no client has asked for, and that adds nothing.
    pub fn of_server(request: Request) -> Box<Self> {
        Box::new(Self {
            caller: Caller::Server,
            quota_bytes: 0,
            request,
        })
    }
}

impl Request {
    /// Returns true if this request needs version 4 of the command format, which releases before 0.2 cannot apply.
    pub fn is_extended(&self) -> bool {
        match self {
            Self::Op(op) => op.validate_within(OPS_MAX) == Err(Error::TooManyOps),
            Self::Import(import) => import.step.compacts_to().is_some(),
            _ => false,
        }
    }

    /// The most that it adds to the store by puts.
    pub fn bytes_put(&self) -> u64 {
        match self {
            Self::Op(op) => op.bytes_put(),
            Self::Import(import) => import.step.bytes_put(),
            _ => 0,
        }
    }
}

impl Txn {
    /// Those of both branches.
    pub(super) fn ops(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure)
    }
}

/// What a run of operations may write.
#[derive(Default)]
struct Written<'a> {
    puts: Vec<&'a [u8]>,
    deletes: Vec<&'a Keys>,
}

impl<'a> Written<'a> {
    fn add(&mut self, op: &'a Op) -> Result<(), Error> {
        match op {
            Op::Range(_) => {}
            Op::Put(put) => self.puts.push(&put.key),
            Op::Delete(delete) => self.deletes.push(&delete.keys),
            Op::Txn(txn) => {
                self.add_branch(&txn.success)?;
                self.add_branch(&txn.failure)?;
            }
        }
        Ok(())
    }

    /// Two operations of one branch must not write the same key, unless both delete it.
    fn add_branch(&mut self, ops: &'a [Op]) -> Result<(), Error> {
        if let [op] = ops {
            return self.add(op);
        }
        let (mut putter, mut deletes) = (BTreeMap::new(), Vec::new());
        for (index, op) in ops.iter().enumerate() {
            let mut own = Self::default();
            own.add(op)?;
            for key in own.puts {
                if *putter.entry(key).or_insert(index) != index {
                    return Err(Error::DuplicateKey);
                }
            }
            deletes.extend(own.deletes.into_iter().map(|keys| (keys, index)));
        }
        // Two lookups per delete: visiting the puts that it covers would take quadratic time.
        let pairs = putter.iter().zip(putter.iter().skip(1));
        let changes = pairs.filter(|((_, before), (_, index))| before != index);
        let putter_changes_at: BTreeSet<&[u8]> = changes.map(|(_, (key, _))| *key).collect();
        for (keys, deleter) in deletes {
            if let Some((first, index)) = putter.range::<[u8], _>(keys.bounds()).next() {
                let later = (Bound::Excluded(*first), Bound::Unbounded);
                let change = putter_changes_at.range::<[u8], _>(later).next();
                if *index != deleter || change.is_some_and(|key| keys.contains(key)) {
                    return Err(Error::DuplicateKey);
                }
            }
            self.deletes.push(keys);
        }
        self.puts.extend(putter.into_keys());
        Ok(())
    }
}

impl Op {
    /// Whether it changes nothing, whatever it finds.
    pub fn is_read(&self) -> bool {
        match self {
            Self::Range(_) => true,
            Self::Put(_) | Self::Delete(_) => false,
            Self::Txn(txn) => txn.ops().all(Self::is_read),
        }
    }

    /// Refuses what is wrong whatever the store has.
    ///
    /// # Errors
    ///
    /// A key is empty or written twice, or there are too many operations.
    pub fn validate(&self) -> Result<(), Error> {
        self.validate_with(OPS_MAX)
    }

    /// Like [`Op::validate`], with a limit of `ops_max` operations instead of 128.
    ///
    /// # Errors
    ///
    /// As [`Op::validate`].
    pub fn validate_with(&self, ops_max: usize) -> Result<(), Error> {
        self.validate_within(ops_max.min(TXN_OPS_LIMIT))?;
        match self {
            Self::Txn(_) => Written::default().add(self),
            _ => Ok(()),
        }
    }

    fn validate_within(&self, ops_max: usize) -> Result<(), Error> {
        let given = |key: &Bytes| match key.is_empty() {
            true => Err(Error::EmptyKey),
            false => Ok(()),
        };
        match self {
            Self::Range(Range { keys, .. }) | Self::Delete(Delete { keys, .. }) => given(&keys.key),
            Self::Put(put) => given(&put.key),
            Self::Txn(txn) => {
                let ops = txn
                    .compare
                    .len()
                    .max(txn.success.len())
                    .max(txn.failure.len());
                let left = ops_max.checked_sub(ops).ok_or(Error::TooManyOps)?;
                let mut compared = txn.compare.iter();
                compared.try_for_each(|compare| given(&compare.keys.key))?;
                txn.ops().try_for_each(|op| op.validate_within(left))
            }
        }
    }

    /// The most that it adds to the store by puts.
    pub(super) fn bytes_put(&self) -> u64 {
        match self {
            Self::Range(_) | Self::Delete(_) => 0,
            Self::Put(put) => {
                (put.key.len() + put.value.as_ref().map_or(0, Bytes::len)) as u64 + VERSION_BYTES
            }
            Self::Txn(txn) => {
                let of = |ops: &[Self]| ops.iter().map(Self::bytes_put).sum::<u64>();
                of(&txn.success).max(of(&txn.failure))
            }
        }
    }
}
