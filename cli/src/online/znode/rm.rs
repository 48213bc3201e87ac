//! `quorate rm`

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::online::lock::scan::{Scan, scan};
use crate::online::verb::*;
use crate::shared::progress;

/// The system znodes, which cannot be deleted.
const SYSTEM: [&str; 3] = ["/zookeeper", "/zookeeper/quota", "/zookeeper/config"];

/// Znodes of each subtree that are remembered, to report what a failed delete has deleted.
const INSPECTED_MAX: usize = 20_000;
/// The maximum number of paths listed in a warning or an error.
const NAMED_MAX: usize = 5;

/// Delete znodes
#[derive(clap::Args)]
#[command(
    alias = "delete",
    after_help = "In scripts, pass --yes to skip the confirmation of --recursive. / and /zookeeper are never \
        deleted. A recursive delete first warns of ephemeral znodes. If it finds a held lock or an election with a leader, it \
        deletes nothing and exits with 7, unless --break-locks is given.\n\n\
        Examples:\n  \
        quorate rm /app/old\n  \
        quorate rm --recursive --yes --if-exists /tmp/run-17\n  \
        quorate ls /jobs --full-path | xargs quorate rm"
)]
pub(crate) struct Rm {
    /// Znodes to delete
    #[arg(id = "PATH", required = true)]
    paths: Vec<String>,
    /// Also delete all descendants, after counting them and prompting for confirmation
    #[arg(long, short, conflicts_with = "if_version")]
    recursive: bool,
    /// Delete only if the znode's version is N
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    if_version: Option<i32>,
    /// Succeed if the znode does not exist
    #[arg(long, short = 'f')]
    if_exists: bool,
    /// Also delete locks and elections that are held; a new holder can then overlap with the current one
    #[arg(long, requires = "recursive")]
    break_locks: bool,
}

pub(crate) async fn run(cli: &Cli, given: &Rm) -> Result<(), Failure> {
    let Rm {
        paths, if_exists, ..
    } = given;
    if given.if_version.is_some() && paths.len() > 1 {
        bail!(Usage: "--if-version applies to a single znode: use 'quorate txn' to delete several atomically");
    }
    let client = cli.client().await?;
    for path in paths {
        refuse_system(client, path)?;
    }
    let failures = if given.recursive {
        let trees = count(client, paths, *if_exists).await?;
        let mut before = BTreeSet::new();
        for (path, _) in &trees {
            let found = inspect(client, path, given.break_locks, &mut before).await?;
            warn_of_owners(path, &found);
        }
        ask(cli, &trees)?;
        // A lock may have been acquired during the prompt.
        for (path, _) in trees.iter().filter(|_| !cli.yes && !given.break_locks) {
            inspect(client, path, false, &mut before).await?;
        }
        delete_trees(cli, client, &trees, &before).await
    } else {
        let deletes: Vec<_> = paths
            .iter()
            .map(|path| {
                let delete = client.delete(path);
                match given.if_version {
                    Some(version) => delete.if_version(version).send(),
                    None => delete.send(),
                }
            })
            .collect();
        let mut failures = Vec::new();
        for delete in deletes {
            match delete.await {
                Err(error) if !(*if_exists && error.is(Reason::NoNode)) => {
                    failures.push(explained(client, error).await);
                }
                _ => {}
            }
        }
        failures
    };
    conclude(failures)
}

/// Reports one line per failed path, like `rm`, with the exit code of the first failure.
fn conclude(mut failures: Vec<Failure>) -> Result<(), Failure> {
    let Some(mut last) = failures.pop() else {
        return Ok(());
    };
    if let Some(first) = failures.first() {
        last.exit = first.exit;
    }
    for failure in failures {
        say!(err: "quorate: {}", failure.message);
    }
    Err(last)
}

pub(in crate::online) fn refuse_system(client: &Client, path: &str) -> Result<(), Failure> {
    let absolute = client.chroot().absolute(path);
    let why = match path {
        "/" => "it is the root",
        _ if SYSTEM.contains(&&*absolute) => "it is a system znode",
        _ => return Ok(()),
    };
    Err(failure!(Usage: "cannot delete {path}: {why}"))
}

/// Returns each path with its number of descendants.
async fn count<'a>(
    client: &Client,
    paths: &'a [String],
    if_exists: bool,
) -> Result<Vec<(&'a str, usize)>, Failure> {
    let mut trees = Vec::new();
    for path in paths {
        match client.count_descendants(path).await {
            Ok(below) => trees.push((path.as_str(), usize::try_from(below).unwrap_or(0))),
            Err(error) if if_exists && error.is(Reason::NoNode) => {}
            Err(error) if error.is(Reason::NoNode) => {
                let mut failure = explained(client, error).await;
                // Name the operation that the user requested, not the count that precedes it.
                failure.message = failure.message.replacen("count below", "delete", 1);
                return Err(failure);
            }
            Err(error) => return Err(explained(client, error).await),
        }
    }
    Ok(trees)
}

/// Looks for the znodes that clients own in a subtree, and adds its first paths to `seen`. Unless it may `break_locks`, it
/// reads the whole subtree, and fails if a lock is held or if that cannot be checked.
async fn inspect(
    client: &Client,
    path: &str,
    break_locks: bool,
    seen: &mut BTreeSet<Arc<str>>,
) -> Result<Scan, Failure> {
    let znodes_max = if break_locks {
        INSPECTED_MAX
    } else {
        usize::MAX
    };
    let mut places = 0..INSPECTED_MAX;
    let found = scan(client, path, znodes_max, |path| {
        seen.extend(places.next().map(|_| Arc::clone(path)));
    });
    match found.await {
        Ok(found) if break_locks || found.locks.is_empty() => Ok(found),
        Ok(found) => Err(
            failure!(Conflict: "nothing was deleted, because these locks or elections are held, and a new holder \
            could overlap with the current one: {}; stop their clients first, or pass --break-locks",
            escaped(&some_of(found.locks.iter().map(String::as_str)))),
        ),
        // The delete itself will report the error.
        Err(error) if break_locks || error.is(Reason::NoNode) => Ok(Scan::default()),
        Err(error) => {
            let mut failure = Failure::from(error);
            failure.message += "; nothing was deleted, because the check for held locks failed: retry, or pass --break-locks";
            Err(failure)
        }
    }
}

fn warn_of_owners(path: &str, found: &Scan) {
    let at_least = if found.is_partial { "at least " } else { "" };
    if found.ephemerals > 0 {
        say(&format!(
            "warning: {path} has {at_least}{} ephemeral znodes of live sessions",
            found.ephemerals
        ));
    }
    if !found.locks.is_empty() {
        say(&format!(
            "warning: these locks or elections are held; their waiters create them again, and a new holder could overlap \
             with the current one: {}",
            some_of(found.locks.iter().map(String::as_str))
        ));
    }
}

fn some_of<'a>(paths: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = paths.len().saturating_sub(NAMED_MAX);
    let named = paths.take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    match more {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Describes what a recursive delete that has failed did delete. `before` has paths that existed before it.
async fn damage(
    client: &Client,
    (path, below): (&str, usize),
    before: &BTreeSet<Arc<str>>,
) -> Result<String, Error> {
    let left = usize::try_from(client.count_descendants(path).await?).unwrap_or(0);
    let deleted = below.saturating_sub(left);
    if deleted == 0 {
        return Ok("nothing was deleted".to_owned());
    }
    let mut gone: BTreeSet<&str> = before.iter().map(|it| &**it).collect();
    gone.retain(|it| crate::online::relative(path, it).is_some());
    scan(client, path, INSPECTED_MAX, |path| {
        gone.remove(&**path);
    })
    .await?;
    let is_top = |it: &&str| {
        it.rsplit_once('/')
            .is_none_or(|(parent, _)| !gone.contains(parent))
    };
    let tops: Vec<&str> = gone.iter().copied().filter(is_top).collect();
    let among = match tops.is_empty() {
        true => String::new(),
        false => format!(", among them {}", some_of(tops.into_iter())),
    };
    Ok(format!(
        "{deleted} of the {below} znodes below {path} were already deleted{among}"
    ))
}

fn ask(cli: &Cli, trees: &[(&str, usize)]) -> Result<(), Failure> {
    let question = match trees {
        _ if trees.iter().all(|(_, below)| *below == 0) => return Ok(()),
        [(path, 1)] => format!("Delete {} and the znode below it?", escaped(path)),
        [(path, below)] => format!("Delete {} and the {below} znodes below it?", escaped(path)),
        _ => {
            let below: usize = trees.iter().map(|(_, below)| below).sum();
            let paths: Vec<_> = trees.iter().map(|(path, _)| escaped(path)).collect();
            format!("Delete {} and their {below} descendants?", paths.join(", "))
        }
    };
    cli.confirm(&question)
}

async fn delete_trees(
    cli: &Cli,
    client: &Client,
    trees: &[(&str, usize)],
    before: &BTreeSet<Arc<str>>,
) -> Vec<Failure> {
    let mut failures = Vec::new();
    for (path, below) in trees {
        let mut line = progress::Line::new();
        let (mut done, total) = (0, below + 1);
        let deleted = client.delete_recursive_with(path, |more| {
            done = total.min(done + more);
            line.show(|| format!("deleted {done} of {total}"));
        });
        let deleted = tokio::select! {
            biased;
            exit = cli.ending.told() => Err(exit),
            deleted = deleted => Ok(deleted),
        };
        drop(line);
        match deleted {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                // Without a connection, only the progress so far is known.
                let damage = match error.reason() {
                    Some(_) => damage(client, (path, *below), before).await.ok(),
                    None => None,
                };
                let damage = damage
                    .unwrap_or_else(|| format!("at least {done} of {total} znodes were deleted"));
                let mut failure = Failure::from(error);
                failure.message = format!("{}; {}", failure.message, escaped(&damage));
                failures.push(failure);
            }
            Err(exit) => {
                let path = escaped(path);
                let message = match done {
                    0 => format!(
                        "interrupted while deleting {path}: some znodes may have been deleted"
                    ),
                    _ => format!(
                        "interrupted: of {total} znodes in {path}, at least {done} were deleted"
                    ),
                };
                failures.push(Failure::new(exit, message));
                break;
            }
        }
    }
    failures
}
