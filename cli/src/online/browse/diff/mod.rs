//! `quorate diff`

mod changes;
mod side;
mod unified;

use std::cmp::Ordering;

use self::changes::Change;
use self::side::{Item, Side};
use super::denied::Denied;
use super::lines::Lines;
use super::servers::Sessions;
use super::walk::in_order;
use crate::online::contexts::unless_empty;
use crate::online::verb::*;
use crate::shared::past::When;

/// Compare two subtrees or key prefixes, from ensembles, export files or a past moment
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate diff /app/blue /app/green\n  \
    quorate diff /app /app --to-server staging --names-only\n  \
    quorate diff yesterday.jsonl:/app /app\n  \
    quorate diff zoo.cfg:/app /app --at '1h ago'\n  \
    quorate diff zoo.cfg:etcd:/app/ etcd:/app/ --before 0x1cfd894926019\n\n\
    An argument that begins with a slash is a znode path. Any other argument is a file, and - is standard input. \
    Prefix an absolute file path with @. FILE:PATH selects a subtree within a file. A file may also be a backup, an \
    archive directory, or a server's data directory or zoo.cfg; --at and --before select the moment of the first such \
    argument. etcd:PREFIX selects keys instead of znodes.\n\n\
    Data, ACLs and znode types are compared; versions, timestamps and sessions are not.\n\n\
    Exit codes:\n  \
    0  no differences\n  \
    1  the subtrees differ\n  \
    9  some znodes could not be read\n\
    Other failures use the common exit codes.")]
pub(crate) struct Diff {
    /// Znode path, or a file written by 'quorate export --format jsonl'
    #[arg(id = "A")]
    a: String,
    /// Znode path or file to compare with A
    #[arg(id = "B")]
    b: String,
    /// Ensemble that holds A: a context name or connect string
    #[arg(long, value_name = "NAME|HOST:PORT")]
    from_server: Option<String>,
    /// Ensemble that holds B: a context name or connect string
    #[arg(long, value_name = "NAME|HOST:PORT")]
    to_server: Option<String>,
    /// List the znodes that differ, without the differences
    #[arg(long)]
    names_only: bool,
    /// Ignore ephemeral znodes
    #[arg(long)]
    no_ephemerals: bool,
    #[command(flatten)]
    when: When,
    /// For etcd:PREFIX, the etcd API endpoints [default: the hosts of --server, port 2379]
    #[arg(long, value_name = "URL,..", env = unless_empty("QUORATE_ENDPOINT"), hide_env_values = true)]
    endpoint: Option<String>,
}

pub(crate) async fn run(cli: &Cli, given: &Diff) -> Result<Exit, Failure> {
    let (a, b) = (side::parse(&given.a)?, side::parse(&given.b)?);
    if given.when.moment().is_some() && !a.has_history() && !b.has_history() {
        bail!(Usage: "--at and --before need an argument with a history, such as zoo.cfg:/app; prefix an absolute file \
            path with @");
    }
    let moments = (
        given.when.moment(),
        given.when.moment().filter(|_| !a.has_history()),
    );
    let etcd = (cli, given.endpoint.as_deref());
    let (from, to) = (given.from_server.as_deref(), given.to_server.as_deref());
    // Two files need no server.
    let sessions = match a.is_live() || b.is_live() {
        true => Some(Sessions::connect(cli, from, to).await?),
        false => None,
    };
    let clients = sessions
        .as_ref()
        .map(|sessions| (&sessions.from, &sessions.to));
    let done = async {
        let a = a
            .open(clients.map(|(from, _)| from), etcd, moments.0)
            .await?;
        let b = b.open(clients.map(|(_, to)| to), etcd, moments.1).await?;
        compare(cli, given, a, b).await
    };
    let done = done.await;
    if let Some(sessions) = sessions {
        sessions.close().await;
    }
    done
}

async fn compare(cli: &Cli, given: &Diff, mut a: Side, mut b: Side) -> Result<Exit, Failure> {
    let is_listed = !matches!(cli.output.format, Format::Table | Format::Raw);
    let skips = |item: &Item| given.no_ephemerals && item.kind.is_ephemeral();
    let (mut lines, mut denied, mut all) = (Lines::new(), Denied::default(), Vec::new());
    let mut differs = false;
    let (mut left, mut right) = (a.next().await?, b.next().await?);
    while left.is_some() || right.is_some() {
        let order = match (&left, &right) {
            (Some(left), Some(right)) => in_order(&left.relative, &right.relative),
            (Some(_), None) => Ordering::Less,
            _ => Ordering::Greater,
        };
        let old = match order {
            Ordering::Greater => None,
            _ => std::mem::replace(&mut left, a.next().await?),
        };
        let new = match order {
            Ordering::Less => None,
            _ => std::mem::replace(&mut right, b.next().await?),
        };
        for item in old.iter().chain(&new).filter(|item| item.denied) {
            denied.add(&item.path);
        }
        let (old, new) = (
            old.filter(|item| !skips(item)),
            new.filter(|item| !skips(item)),
        );
        let Some(change) = Change::between(old, new) else {
            continue;
        };
        differs = true;
        match is_listed {
            true => all.push(change.entry(given.names_only)),
            false => lines.add(change.text(given.names_only, &cli.output)),
        }
        lines.go_on()?;
    }
    match is_listed {
        true => cli.output.rows(&all)?,
        false => lines.print()?,
    }
    Ok(denied.tell(if differs { Exit::Other } else { Exit::Graceful }))
}
