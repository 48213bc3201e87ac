//! `quorate rm`

use crate::commands::progress;
use crate::online::verb::*;

/// What servers need for themselves.
const SYSTEM: [&str; 3] = ["/zookeeper", "/zookeeper/quota", "/zookeeper/config"];

/// Delete znodes
#[derive(clap::Args)]
#[command(
    alias = "delete",
    after_help = "In scripts, pass --yes to skip the confirmation of --recursive. / and /zookeeper are never \
        deleted.\n\n\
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
        ask(cli, &trees)?;
        delete_trees(cli, client, &trees).await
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

/// A line for each that failed, as `rm` has it; the rest is done.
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

pub(crate) fn refuse_system(client: &Client, path: &str) -> Result<(), Failure> {
    let absolute = client.chroot().absolute(path);
    let why = match path {
        "/" => "it is the root",
        _ if SYSTEM.contains(&&*absolute) => "it is a system znode",
        _ => return Ok(()),
    };
    Err(failure!(Usage: "cannot delete {path}: {why}"))
}

/// Each with the number of znodes below it.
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
                // They were to be deleted, not counted.
                failure.message = failure.message.replacen("count below", "delete", 1);
                return Err(failure);
            }
            Err(error) => return Err(explained(client, error).await),
        }
    }
    Ok(trees)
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

async fn delete_trees(cli: &Cli, client: &Client, trees: &[(&str, usize)]) -> Vec<Failure> {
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
            Ok(Err(error)) => failures.push(error.into()),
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
