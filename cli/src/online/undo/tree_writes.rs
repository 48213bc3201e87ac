//! Applies the plan for a subtree in bounded transactions.
//!
//! A znode's numbers are raised in the transaction that creates it. Where the servers cannot do that, a version is restored
//! by setting the data that often, and a counter as in [`counters`]. Every transaction leaves each znode with its right
//! data, except a znode that is created empty because its data fits no transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_client::{Stat, Transaction, Zxid};
use quorate_state::{Numbers, ZnodeKind};

use super::report::{Progress, RACED};
use super::tree_plan::{Assumption, Carry, Plan, Restore, is_same_acl};
use super::values::{Loader, Value};
use crate::online::counters::{self, OPERATION_BYTES, TRANSACTION_BYTES};
use crate::online::throttle::unthrottled;
use crate::online::verb::*;
use crate::shared::progress::Line;

/// A stat that matches any znode.
const ANY: Stat = Stat {
    czxid: Zxid(-1),
    mzxid: Zxid(-1),
    ctime: -1,
    mtime: -1,
    version: -1,
    cversion: -1,
    aversion: -1,
    ephemeral_owner: -1,
    data_length: -1,
    num_children: -1,
    pzxid: Zxid(-1),
};

/// Creates a znode if `version` is `None`, then sets its data `sets` times, and then raises its numbers.
#[derive(Clone, Copy)]
struct Write<'a> {
    restore: &'a Restore,
    version: Option<i32>,
    sets: u64,
    raise: Option<Numbers>,
}

/// Operations on one znode that must be in one request.
#[derive(Clone, Copy)]
enum Unit<'a> {
    Write(Write<'a>),
    /// Creates the znode if `version` is `None`, or sets its data, outside a transaction.
    Alone {
        restore: &'a Restore,
        version: Option<i32>,
    },
    Step {
        path: &'a str,
        steps: u64,
    },
    Delete {
        path: &'a str,
        stat: &'a Stat,
    },
}

impl<'a> Write<'a> {
    fn data(self) -> &'a [u8] {
        let is_written = self.version.is_none() || self.sets > 0;
        match is_written && self.restore.carry == Carry::InTransaction {
            true => self.restore.old.data.bytes(),
            false => &[],
        }
    }

    fn add_to(self, mut transaction: Transaction) -> Transaction {
        let old = &self.restore.old;
        // Only the last operation carries the data.
        let data = |sets_left: u64| if sets_left == 0 { self.data() } else { &[] };
        if self.version.is_none() {
            transaction = transaction
                .create(&old.path, data(self.sets))
                .acl(self.restore.first_acl());
            transaction = match old.kind {
                ZnodeKind::Container => transaction.container(),
                ZnodeKind::Ttl(ms) => transaction.ttl(Duration::from_millis(ms.unsigned_abs())),
                ZnodeKind::Persistent | ZnodeKind::Ephemeral(_) => transaction,
            };
        }
        let mut expected = self.version;
        for sets_left in (0..self.sets).rev() {
            transaction = transaction
                .set(&old.path, data(sets_left))
                .if_version(expected.take().unwrap_or(-1));
        }
        transaction
    }
}

impl<'a> Unit<'a> {
    fn all_of(restore: &'a Restore) -> impl Iterator<Item = Self> {
        let path = &*restore.old.path;
        let (mut version, mut sets, raise) = (
            restore.live.map(|it| it.version),
            restore.sets,
            restore.raise,
        );
        let (mut first, mut last) = (None, None);
        match restore.carry {
            Carry::InTransaction => {}
            Carry::Alone => {
                first = (version.is_none() || sets > 0).then_some(Self::Alone { restore, version });
                (version, sets) = (version.or(Some(0)), 0);
            }
            Carry::AfterCreate => {
                // The write of the data is the last step of the version.
                sets = sets.saturating_sub(1);
                let mut reached = u32::try_from(sets).unwrap_or(0);
                // The empty znode must not have a version that stood for other data either.
                if let Some(numbers) = &raise {
                    reached = numbers.version;
                }
                let version = Some(reached.cast_signed());
                last = Some(Self::Alone { restore, version });
            }
        }
        let at_once = counters::steps_per_transaction(path);
        let is_due = version.is_none() || raise.is_some();
        let writes = (0..sets.div_ceil(at_once).max(is_due.into())).map(move |number| {
            let done = number * at_once;
            let first = version.or((number > 0).then_some(0));
            Self::Write(Write {
                restore,
                version: first.map(|first| first.wrapping_add(i32::try_from(done).unwrap_or(0))),
                sets: at_once.min(sets - done),
                raise,
            })
        });
        let steps = (0..restore.counter_steps.div_ceil(at_once)).map(move |number| Self::Step {
            path,
            steps: at_once.min(restore.counter_steps - number * at_once),
        });
        first.into_iter().chain(writes).chain(last).chain(steps)
    }

    /// Splits a unit of several steps.
    fn halves(self) -> Option<(Self, Self)> {
        match self {
            Self::Step { path, steps } if steps > 1 => {
                let part = |steps| Self::Step { path, steps };
                Some((part(steps / 2), part(steps - steps / 2)))
            }
            Self::Write(write) if write.sets > 1 => {
                let sets = write.sets / 2;
                let version = write
                    .version
                    .unwrap_or(0)
                    .wrapping_add(i32::try_from(sets).ok()?);
                let second = Write {
                    version: Some(version),
                    sets: write.sets - sets,
                    ..write
                };
                Some((Self::Write(Write { sets, ..write }), Self::Write(second)))
            }
            _ => None,
        }
    }

    /// Returns what the plan assumes about the znode, if this is the first write to an existing one.
    fn assumption(self) -> Option<Assumption> {
        match self {
            Self::Write(Write {
                restore, version, ..
            }) => {
                let live = restore.live.filter(|live| Some(live.version) == version)?;
                // After `Alone`, the data has been written already.
                let overwrites = restore.overwrites && restore.carry == Carry::InTransaction;
                Some(Assumption::of(&live, overwrites))
            }
            Self::Delete { stat, .. } => Some(Assumption::of(stat, false)),
            Self::Alone { .. } | Self::Step { .. } => None,
        }
    }

    fn path(self) -> &'a str {
        match self {
            Self::Write(write) => &write.restore.old.path,
            Self::Alone { restore, .. } => &restore.old.path,
            Self::Step { path, .. } | Self::Delete { path, .. } => path,
        }
    }

    fn bytes(self) -> usize {
        let (operations, more) = match self {
            Self::Write(write) => (
                write.sets
                    + 1
                    + u64::from(write.raise.is_some())
                    + u64::from(write.restore.live.is_some()),
                write.data().len() + write.restore.old.acl_bytes(),
            ),
            // More than fits beside any other unit.
            Self::Alone { .. } => (1, TRANSACTION_BYTES),
            Self::Step { steps, .. } => (2 * steps, 0),
            Self::Delete { .. } => (2, 0),
        };
        usize::try_from(operations).unwrap_or(0) * (self.path().len() + OPERATION_BYTES) + more
    }
}

/// Sends the units in one request.
async fn send(client: &Client, plan: &Plan, units: &[Unit<'_>]) -> Result<(), Error> {
    let mut transaction = client.transaction();
    // First, because this transaction may create children itself.
    for unit in units.iter().filter(|_| plan.checks_stats) {
        if let Some(assumed) = unit.assumption() {
            let unchanged = Stat {
                czxid: assumed.czxid,
                aversion: assumed.aversion,
                pzxid: assumed.pzxid.unwrap_or(ANY.pzxid),
                ..ANY
            };
            transaction = transaction.check_stat(unit.path(), unchanged);
        }
    }
    for unit in units {
        transaction = match *unit {
            Unit::Write(write) => write.add_to(transaction),
            Unit::Step { path, steps } => counters::step(transaction, path, steps),
            Unit::Delete { path, stat } => transaction.delete(path).if_version(stat.version),
            Unit::Alone { restore, version } => return send_alone(client, restore, version).await,
        };
    }
    // Last, so that the children that this transaction creates do not add to their parent's counter.
    for unit in units {
        if let Unit::Write(Write {
            raise: Some(numbers),
            ..
        }) = unit
        {
            transaction = counters::raise(transaction, unit.path(), *numbers);
        }
    }
    transaction.await.map(drop)
}

async fn send_alone(client: &Client, restore: &Restore, version: Option<i32>) -> Result<(), Error> {
    let old = &restore.old;
    if let Some(version) = version {
        let set = client.set(&old.path, old.data.bytes()).if_version(version);
        return set.await.map(drop);
    }
    let create = client
        .create(&old.path, old.data.bytes())
        .acl(restore.first_acl());
    let create = match old.kind {
        ZnodeKind::Container => create.container(),
        ZnodeKind::Ttl(ms) => create.ttl(Duration::from_millis(ms.unsigned_abs())),
        ZnodeKind::Persistent | ZnodeKind::Ephemeral(_) => create,
    };
    create.await.map(drop)
}

/// Continues after a znode that the servers refuse to write. Fails if they cannot be reached.
pub(super) async fn apply(
    client: &Client,
    plan: &mut Plan,
    loader: &Loader<'_>,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (mut start, mut deletes_at) = (0, Some(plan.deletes_at));
    while start < plan.restores.len() || deletes_at.is_some() {
        let end = start + loader.load_piece(&mut plan.restores[start..], Restore::written_value)?;
        let split = deletes_at.take_if(|at| *at <= end);
        let deletes = plan.deletes.iter().filter(|_| split.is_some());
        let deletes = deletes.map(|(path, stat)| Unit::Delete { path, stat });
        let (before, after) = plan.restores[start..end].split_at(split.unwrap_or(end) - start);
        let [before, after] = [before, after].map(|it| it.iter().flat_map(Unit::all_of));
        write(client, plan, before.chain(deletes).chain(after), progress).await?;
        let written = plan.restores[start..end].iter_mut();
        written
            .filter_map(Restore::written_value)
            .for_each(Value::release);
        start = end;
    }
    // Last, because an ACL can forbid the writes above.
    for restore in plan
        .restores
        .iter()
        .filter(|it| it.acl_sets > 0 || it.checks_acl)
    {
        let path = &*restore.old.path;
        refuse_changed(client, plan, BTreeSet::from([path]), progress).await?;
        if !progress.refused.contains_key(path) {
            note(progress, path, restore_acl(client, restore).await)?;
        }
    }
    Ok(())
}

async fn write(
    client: &Client,
    plan: &Plan,
    units: impl Iterator<Item = Unit<'_>>,
    progress: &mut Progress,
) -> Result<(), Error> {
    let mut units = units.peekable();
    let mut line = Line::new();
    while let Some(first) = units.next() {
        let (mut batch, mut bytes) = (vec![first], first.bytes());
        while let Some(unit) = units.next_if(|unit| bytes + unit.bytes() <= TRANSACTION_BYTES) {
            bytes += unit.bytes();
            batch.push(unit);
        }
        line.show(|| format!("restoring {}", escaped(first.path())));
        // A request that is refused, or is too large for a rate limit, is split until the znodes in the way are found.
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            refuse_changed(
                client,
                plan,
                part.iter().map(|it| it.path()).collect(),
                progress,
            )
            .await?;
            part.retain(|unit| !progress.refused.contains_key(unit.path()));
            if part.is_empty() {
                continue;
            }
            let Err(error) = send(client, plan, &part).await else {
                part.iter()
                    .for_each(|unit| progress.note_written(unit.path().to_owned()));
                continue;
            };
            // The plan has checked the quotas, so the reason is probably memory.
            if error.is(Reason::QuotaExceeded)
                && part.len() == 1
                && progress.wait_for_memory().await
            {
                parts.push(part);
                continue;
            }
            let is_throttled = error.is(Reason::Throttled);
            if !is_throttled {
                refusal(&error)?;
            }
            match part[..] {
                [unit] => match unit.halves().filter(|_| is_throttled) {
                    Some((first, second)) => parts.extend([vec![second], vec![first]]),
                    None => finish_unit(client, plan, unit, error, progress).await?,
                },
                _ => parts.extend([part.split_off(part.len() / 2), part]),
            }
        }
    }
    Ok(())
}

/// Handles the refusal of a unit that cannot be split.
async fn finish_unit(
    client: &Client,
    plan: &Plan,
    unit: Unit<'_>,
    error: Error,
    progress: &mut Progress,
) -> Result<(), Error> {
    let units = [unit];
    let result = match error.is(Reason::Throttled) {
        true => unthrottled(|| send(client, plan, &units)).await,
        false => Err(error),
    };
    // A znode that may be created but not written still gets its data, at version 0.
    if let (Unit::Write(write), Err(error)) = (unit, &result)
        && error.is(Reason::NoAuth)
        && (write.version, write.restore.carry) == (None, Carry::InTransaction)
        && write.sets > 0
    {
        let units = [Unit::Write(Write { sets: 0, ..write })];
        note(
            progress,
            unit.path(),
            unthrottled(|| send(client, plan, &units)).await,
        )?;
    }
    note(progress, unit.path(), result)
}

fn note(progress: &mut Progress, path: &str, result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Ok(()) => progress.note_written(path.to_owned()),
        Err(error) if error.is(Reason::Throttled) && progress.note_starved(path.to_owned()) => {}
        Err(error) => drop(progress.refused.insert(path.to_owned(), refusal(&error)?)),
    }
    Ok(())
}

/// Refuses those of `paths` of which the assumptions no longer hold. Not every write can check them itself.
async fn refuse_changed(
    client: &Client,
    plan: &Plan,
    paths: BTreeSet<&str>,
    progress: &mut Progress,
) -> Result<(), Error> {
    let look = |path| Some((path, *plan.assumed.get(path)?, client.exists(path).send()));
    for (path, assumed, stat) in paths.into_iter().filter_map(look).collect::<Vec<_>>() {
        let stat = match stat.await {
            Err(error) if error.is(Reason::Throttled) => unthrottled(|| client.exists(path)).await,
            stat => stat,
        };
        let why = match stat {
            Ok(Some(stat)) if assumed.holds(&stat) => continue,
            // The restore itself raises ACL versions and creates children.
            Ok(Some(stat)) if stat.czxid == assumed.czxid && progress.written.contains(path) => {
                continue;
            }
            Ok(_) => RACED.to_owned(),
            Err(error) => refusal(&error)?,
        };
        progress.refused.entry(path.to_owned()).or_insert(why);
    }
    Ok(())
}

/// Explains an error that concerns one znode. Other errors end the restore.
fn refusal(error: &Error) -> Result<String, Error> {
    Ok(match error.reason() {
        None if matches!(error, Error::TooLarge { .. }) => error.to_string(),
        None | Some(Reason::Throttled | Reason::NotReadOnly | Reason::ServerFault) => {
            return Err(error.clone());
        }
        Some(Reason::NodeExists | Reason::BadVersion | Reason::NotEmpty) => RACED.to_owned(),
        Some(Reason::NoNode) => "it or its parent is missing".to_owned(),
        Some(Reason::NoAuth) => {
            "an ACL forbids it: run the command as the superuser, with --auth".to_owned()
        }
        Some(_) => error.to_string(),
    })
}

async fn restore_acl(client: &Client, restore: &Restore) -> Result<(), Error> {
    let old = &restore.old;
    let mut sets = restore.acl_sets;
    if sets == 0 {
        let (acl, _) = unthrottled(|| client.acl(&old.path)).await?;
        sets = u64::from(!is_same_acl(&old.acl, &acl));
    }
    let live = restore.live.map_or(0, |it| it.aversion.cast_unsigned());
    let raised = restore.raise.map_or(0, |it| it.acl_version);
    let mut version = live.max(raised).cast_signed();
    for _ in 0..sets {
        let set = || {
            client
                .set_acl(&old.path, old.acl.to_vec())
                .if_version(version)
        };
        version = unthrottled(set).await?.aversion;
    }
    Ok(())
}
