//! Carries sequence counters to the copy of a tree, so that sequential creates continue where the original left off.
//!
//! A counter counts the children that a znode ever had. Quorate raises it in one write for a client with the ADMIN
//! permission. ZooKeeper's protocol cannot, so otherwise it is stepped by transactions that create and delete a filler
//! child. That works on every server, and no reader ever sees the filler.

use std::collections::BTreeMap;

use quorate_client::{Stat, Transaction};
use quorate_recipes::FILLER;
use quorate_state::Numbers;

use super::below;
use super::ensemble::Ensemble;
use super::throttle::unthrottled;
use super::verb::*;
use super::writes::UNDER_WAY;

const STEPS_PER_TRANSACTION: u64 = 500;
/// Well below the default of `jute.maxbuffer`.
pub(super) const TRANSACTION_BYTES: usize = 256 << 10;
/// An upper estimate of an operation's size without its path, data and ACL.
pub(super) const OPERATION_BYTES: usize = 80;

#[derive(Clone, Copy, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Budget {
    /// Where the servers cannot set a sequence counter or version, advance it by small writes, at most N in total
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

/// A stat shows a higher counter only modulo 2^31.
pub(super) const COUNTER_VISIBLE_MAX: u64 = (1 << 31) - 1;

/// The number of the next sequential child. `cversion` counts creates and deletes, and is -1 on a new root.
pub(super) fn counter_of(stat: &Stat) -> u64 {
    u64::from(
        stat.cversion
            .wrapping_add(stat.num_children)
            .cast_unsigned()
            / 2,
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

/// Adds the operation that raises the numbers of `path`. Only for an ensemble that [advances](Ensemble::advances).
pub(super) fn raise(transaction: Transaction, path: &str, numbers: Numbers) -> Transaction {
    let request = numbers.request(path);
    transaction
        .set(&request.path, request.data.unwrap_or_default())
        .if_version(request.version)
}

/// Adds the operations that step the counter of `parent`.
pub(super) fn step(transaction: Transaction, parent: &str, steps: u64) -> Transaction {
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
        let advances =
            !due.is_empty() && Ensemble::read(client).await?.is_some_and(|it| it.advances);
        if advances {
            due = raise_all(client, due).await?;
        }
        for (path, parent) in due {
            let advanced = advance(client, &path, parent.counter, advances, &mut self.budget);
            let why = match advanced.await {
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

/// Raises counters with pipelined requests, so that the writes share log syncs. Returns those for which a request was refused.
async fn raise_all(
    client: &Client,
    due: Vec<(String, Parent)>,
) -> Result<Vec<(String, Parent)>, Error> {
    let (mut due, mut refused) = (due.into_iter().peekable(), Vec::new());
    while due.peek().is_some() {
        let batch = due.by_ref().take(UNDER_WAY);
        let reads = Vec::from_iter(batch.map(|it| (client.exists(&it.0).send(), it)));
        let mut writes = Vec::new();
        for (read, (path, parent)) in reads {
            match read.await {
                Ok(stat) if stat.is_none_or(|it| counter_of(&it) >= parent.counter) => {}
                Ok(_) => {
                    let write = raise(
                        client.transaction(),
                        &path,
                        Numbers::new(0, 0, parent.counter),
                    );
                    writes.push((write.send(), (path, parent)));
                }
                Err(error) if error.reason().is_some() => refused.push((path, parent)),
                Err(error) => return Err(error),
            }
        }
        for (write, counter) in writes {
            match write.await {
                Ok(_) => {}
                Err(error) if error.reason().is_some() => refused.push(counter),
                Err(error) => return Err(error),
            }
        }
    }
    Ok(refused)
}

/// Advances a counter to at least `wanted`. Returns false if the budget does not cover that.
async fn advance(
    client: &Client,
    path: &str,
    wanted: u64,
    in_one_write: bool,
    budget: &mut Budget,
) -> Result<bool, Error> {
    let stat = unthrottled(|| client.exists(path)).await?;
    let mut left = stat.map_or(0, |stat| wanted.saturating_sub(counter_of(&stat)));
    if left > 0 && in_one_write {
        let numbers = Numbers::new(0, 0, wanted);
        match unthrottled(|| raise(client.transaction(), path, numbers)).await {
            Ok(_) => return Ok(true),
            // Steps need other permissions.
            Err(error) if error.reason().is_some() => {}
            Err(error) => return Err(error),
        }
    }
    if !budget.take(left) {
        return Ok(false);
    }
    while left > 0 {
        let steps = left.min(steps_per_transaction(path));
        unthrottled(|| step(client.transaction(), path, steps)).await?;
        left -= steps;
    }
    Ok(true)
}
