//! Applies the plan for a subtree in bounded transactions.
//!
//! A version is restored by setting the data that often, and a counter as in [`counters`]. Every transaction leaves each
//! znode with its right data.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_client::Transaction;
use quorate_state::ZnodeKind;

use super::tree::{Old, Plan, Restore, is_same_acl};
use super::{Action, RACED, Step};
use crate::commands::progress;
use crate::online::counters::{self, OPERATION_BYTES, TRANSACTION_BYTES};
use crate::online::verb::*;

/// Operations on one znode that must be in one transaction.
#[derive(Clone, Copy)]
enum Unit<'a> {
    /// Creates the znode if `version` is `None`, and then sets its data `sets` times.
    Write {
        old: &'a Old,
        version: Option<i32>,
        sets: u64,
    },
    Advance {
        path: &'a str,
        steps: u64,
    },
    Delete {
        path: &'a str,
        version: i32,
    },
}

impl<'a> Unit<'a> {
    fn all_of(restore: &'a Restore) -> impl Iterator<Item = Self> {
        let (old, path) = (&restore.old, &*restore.old.path);
        let at_once = counters::steps_per_transaction(path);
        let writes = restore
            .sets
            .div_ceil(at_once)
            .max(u64::from(restore.live.is_none()));
        let writes = (0..writes).map(move |number| {
            let done = number * at_once;
            let first = restore
                .live
                .map(|(version, _)| version)
                .or(Some(0).filter(|_| number > 0));
            let version = first.map(|first| first.wrapping_add(i32::try_from(done).unwrap_or(0)));
            Self::Write {
                old,
                version,
                sets: at_once.min(restore.sets - done),
            }
        });
        let advances =
            (0..restore.counter_steps.div_ceil(at_once)).map(move |number| Self::Advance {
                path,
                steps: at_once.min(restore.counter_steps - number * at_once),
            });
        writes.chain(advances)
    }

    fn path(self) -> &'a str {
        match self {
            Self::Write { old, .. } => &old.path,
            Self::Advance { path, .. } | Self::Delete { path, .. } => path,
        }
    }

    fn bytes(self) -> usize {
        let (operations, more) = match self {
            Self::Write { old, sets, .. } => {
                let acl = old
                    .acl
                    .iter()
                    .map(|entry| OPERATION_BYTES + entry.grantee().1.len());
                (sets + 1, old.data.len() + acl.sum::<usize>())
            }
            Self::Advance { steps, .. } => (2 * steps, 0),
            Self::Delete { .. } => (1, 0),
        };
        usize::try_from(operations).unwrap_or(0) * (self.path().len() + OPERATION_BYTES) + more
    }

    fn add_to(self, mut transaction: Transaction) -> Transaction {
        let (old, version, sets) = match self {
            Self::Advance { path, steps } => return counters::advance(transaction, path, steps),
            Self::Delete { path, version } => return transaction.delete(path).if_version(version),
            Self::Write { old, version, sets } => (old, version, sets),
        };
        // Only the last operation carries the data.
        let data = |sets_left: u64| if sets_left == 0 { &old.data[..] } else { &[] };
        if version.is_none() {
            transaction = transaction
                .create(&old.path, data(sets))
                .acl(old.acl.to_vec());
            transaction = match old.kind {
                ZnodeKind::Container => transaction.container(),
                ZnodeKind::Ttl(ms) => transaction.ttl(Duration::from_millis(ms.unsigned_abs())),
                ZnodeKind::Persistent | ZnodeKind::Ephemeral(_) => transaction,
            };
        }
        let mut expected = version;
        for sets_left in (0..sets).rev() {
            transaction = transaction
                .set(&old.path, data(sets_left))
                .if_version(expected.take().unwrap_or(-1));
        }
        transaction
    }
}

/// Adds a conflict to `rejected` for each znode that the servers refuse to write.
pub(super) async fn apply(
    client: &Client,
    plan: Plan,
    rejected: &mut Vec<Step>,
) -> Result<(), Error> {
    let deletes = plan.deletes.iter().map(|(path, version)| Unit::Delete {
        path,
        version: *version,
    });
    let mut units = plan
        .restores
        .iter()
        .flat_map(Unit::all_of)
        .chain(deletes)
        .peekable();
    let (mut failed, mut line) = (BTreeSet::new(), progress::Line::new());
    while let Some(first) = units.next() {
        let (mut batch, mut bytes) = (vec![first], first.bytes());
        while let Some(unit) = units.next_if(|unit| bytes + unit.bytes() <= TRANSACTION_BYTES) {
            bytes += unit.bytes();
            batch.push(unit);
        }
        line.show(|| format!("restoring {}", escaped(first.path())));
        let paths = batch
            .iter()
            .map(|unit| unit.path())
            .filter(|path| !failed.contains(path));
        for path in replaced(client, &plan, paths.collect()).await? {
            failed.insert(path);
            rejected.push(Step::new(Action::Conflict, path, RACED));
        }
        batch.retain(|unit| !failed.contains(unit.path()));
        match batch
            .iter()
            .fold(client.transaction(), |transaction, unit| {
                unit.add_to(transaction)
            })
            .await
        {
            Ok(_) => continue,
            Err(error) if error.reason().is_none() => return Err(error),
            Err(_) => {}
        }
        // One at a time, to find the znodes that are in the way.
        for unit in batch {
            if !failed.contains(unit.path())
                && let Err(error) = unit.add_to(client.transaction()).await
            {
                failed.insert(unit.path());
                let mut step = conflict(unit.path(), &error)?;
                // A znode that we may create but not write gets its data, at version 0.
                if let (
                    Unit::Write {
                        old,
                        version: None,
                        sets: 1..,
                    },
                    true,
                ) = (unit, error.is(Reason::NoAuth))
                    && (Unit::Write {
                        old,
                        version: None,
                        sets: 0,
                    })
                    .add_to(client.transaction())
                    .await
                    .is_ok()
                {
                    step.detail = "restored at version 0: run the command again as the superuser to advance it".to_owned();
                }
                rejected.push(step);
            }
        }
    }
    for restore in plan
        .restores
        .iter()
        .filter(|it| !failed.contains(&*it.old.path))
    {
        let path = &*restore.old.path;
        if restore.acl_sets > 0
            && !replaced(client, &plan, BTreeSet::from([path]))
                .await?
                .is_empty()
        {
            rejected.push(Step::new(Action::Conflict, path, RACED));
        } else if let Err(error) = restore_acl(client, restore).await {
            rejected.push(conflict(path, &error)?);
        }
    }
    Ok(())
}

/// Returns those of `paths` that have been deleted, or created again, since the plan saw them.
async fn replaced<'a>(
    client: &Client,
    plan: &Plan,
    paths: BTreeSet<&'a str>,
) -> Result<Vec<&'a str>, Error> {
    let look = |path| Some((path, *plan.czxids.get(path)?, client.exists(path).send()));
    let mut replaced = Vec::new();
    for (path, czxid, stat) in paths.into_iter().filter_map(look).collect::<Vec<_>>() {
        match stat.await {
            Ok(Some(stat)) if stat.czxid == czxid => {}
            Err(error) if error.reason().is_none() => return Err(error),
            _ => replaced.push(path),
        }
    }
    Ok(replaced)
}

/// Turns a refusal into a conflict. Other errors end the restore.
fn conflict(path: &str, error: &Error) -> Result<Step, Error> {
    let detail = match error.reason() {
        None => return Err(error.clone()),
        Some(Reason::NodeExists | Reason::BadVersion | Reason::NotEmpty) => RACED.to_owned(),
        Some(Reason::NoNode) => "its parent is missing".to_owned(),
        Some(Reason::NoAuth) => {
            format!("{error}: run the command again as the superuser, with --auth")
        }
        Some(_) => error.to_string(),
    };
    Ok(Step::new(Action::Conflict, path, detail))
}

async fn restore_acl(client: &Client, restore: &Restore) -> Result<(), Error> {
    let old = &restore.old;
    let mut sets = restore.acl_sets;
    if sets == 0 && restore.checks_acl {
        sets = u64::from(!is_same_acl(&old.acl, &client.acl(&old.path).await?.0));
    }
    let mut version = restore.live.map_or(0, |(_, aversion)| aversion);
    for _ in 0..sets {
        version = client
            .set_acl(&old.path, old.acl.to_vec())
            .if_version(version)
            .await?
            .aversion;
    }
    Ok(())
}
