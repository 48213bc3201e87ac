//! Carries sequence counters to the copy of a tree, so that sequential creates continue where the original left off.
//!
//! ZooKeeper's protocol cannot set a counter, which counts the children that a znode ever had. So it is advanced by
//! transactions that create and delete a filler child. That works on every server, and no reader ever sees the filler.

use std::collections::BTreeMap;

use quorate_client::{Stat, Transaction};
use quorate_console::FILLER;

use super::below;
use super::verb::*;

const STEPS_PER_TRANSACTION: u64 = 500;
/// Well below the default of `jute.maxbuffer`.
pub(super) const TRANSACTION_BYTES: usize = 256 << 10;
/// An upper estimate of an operation's size without its path, data and ACL.
pub(super) const OPERATION_BYTES: usize = 80;

#[derive(Clone, Copy, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Budget {
    /// Advance sequence counters and versions by at most this many steps in total; each step is a small write
    #[arg(long, value_name = "N", default_value_t = Budget::DEFAULT.max_steps)]
    max_steps: u64,
}

impl Budget {
    pub(crate) const DEFAULT: Self = Self {
        max_steps: 1_000_000,
    };

    /// Takes all of `steps`, or none.
    pub(super) fn take(&mut self, steps: u64) -> bool {
        self.max_steps
            .checked_sub(steps)
            .map(|left| self.max_steps = left)
            .is_some()
    }
}

/// The number of the next sequential child. `cversion` counts creates and deletes.
pub(super) fn counter_of(stat: &Stat) -> u64 {
    u64::midpoint(
        stat.cversion.cast_unsigned().into(),
        stat.num_children.cast_unsigned().into(),
    )
}

/// Returns true if the name ends like that of a sequential znode.
pub(super) fn is_numbered(path: &str) -> bool {
    path.bytes().rev().take_while(u8::is_ascii_digit).count() >= 10
}

pub(super) fn parent_of(path: &str) -> Option<&str> {
    let (parent, name) = path.rsplit_once('/')?;
    (!name.is_empty()).then_some(if parent.is_empty() { "/" } else { parent })
}

/// How many steps of two operations on `path` fit one transaction.
pub(super) fn steps_per_transaction(path: &str) -> u64 {
    let fitting = TRANSACTION_BYTES / (2 * (path.len() + OPERATION_BYTES));
    (fitting as u64).clamp(1, STEPS_PER_TRANSACTION)
}

/// Adds the operations that advance the counter of `parent`.
pub(super) fn advance(transaction: Transaction, parent: &str, steps: u64) -> Transaction {
    let filler = below(parent, FILLER);
    (0..steps).fold(transaction, |transaction, _| {
        transaction.create(&filler, b"").delete(&filler)
    })
}

/// A znode of the copy whose original has had children.
#[derive(Debug, Default)]
struct Parent {
    counter: u64,
    children: u64,
    has_numbered_child: bool,
}

/// Collects the counters of a copy that is being written, parents first.
#[derive(Debug)]
pub(crate) struct Counters {
    parents: BTreeMap<String, Parent>,
    budget: Budget,
}

impl Counters {
    pub(crate) fn new(budget: Budget) -> Self {
        Self {
            parents: BTreeMap::new(),
            budget,
        }
    }

    /// The znode at `path` was copied, and its original has this counter.
    pub(crate) fn note(&mut self, path: &str, counter: u64) {
        if let Some(parent) = parent_of(path).and_then(|parent| self.parents.get_mut(parent)) {
            parent.children += 1;
            parent.has_numbered_child |= is_numbered(path);
        }
        if counter > 0 {
            self.parents.insert(
                path.to_owned(),
                Parent {
                    counter,
                    ..Parent::default()
                },
            );
        }
    }

    /// The counter of `path` is to be at least this.
    pub(super) fn note_queue(&mut self, path: String, counter: u64) {
        self.parents.insert(
            path,
            Parent {
                counter,
                children: 0,
                has_numbered_child: true,
            },
        );
    }

    /// Advances the counters of queues, and then those of znodes without children, which may be drained queues. Returns a
    /// warning for those that stay behind.
    pub(crate) async fn apply(&mut self, client: &Client) -> Result<Option<String>, Error> {
        let is_due = |parent: &Parent| {
            parent.counter > parent.children && (parent.has_numbered_child || parent.children == 0)
        };
        let mut due: Vec<_> = std::mem::take(&mut self.parents)
            .into_iter()
            .filter(|(_, parent)| is_due(parent))
            .collect();
        due.sort_by_key(|(_, parent)| (!parent.has_numbered_child, parent.counter));
        let (mut first_failure, mut failures) = (None, 0);
        for (path, parent) in due {
            let why = match raise(client, &path, parent.counter, &mut self.budget).await {
                Ok(true) => continue,
                Ok(false) => "that takes more than --max-steps".to_owned(),
                Err(error) if error.reason().is_some() => error.to_string(),
                Err(error) => return Err(error),
            };
            failures += 1;
            first_failure.get_or_insert(format!("{} to {}: {why}", escaped(&path), parent.counter));
        }
        Ok(first_failure.map(|first| {
            format!("warning: sequence counters that were not advanced: {failures}. Sequential creates there may fail with \
                NodeExists, or reuse numbers. The first is {first}")
        }))
    }
}

/// Advances a counter to at least `wanted`. Returns false if the budget does not cover that.
async fn raise(
    client: &Client,
    path: &str,
    wanted: u64,
    budget: &mut Budget,
) -> Result<bool, Error> {
    let stat = client.exists(path).await?;
    let mut left = stat.map_or(0, |stat| wanted.saturating_sub(counter_of(&stat)));
    if !budget.take(left) {
        return Ok(false);
    }
    while left > 0 {
        let steps = left.min(steps_per_transaction(path));
        advance(client.transaction(), path, steps).await?;
        left -= steps;
    }
    Ok(true)
}
