//! `quorate cp`

mod acl;
mod follow;
mod writes;

use std::pin::{Pin, pin};

pub(in crate::online) use self::acl::is_masked;
use self::writes::Copies;
use super::arguments::path_of;
use super::contents::Contents;
use super::denied::Denied;
use super::servers::Sessions;
use super::walk::{Walk, below, relative};
use super::words;
use crate::online::counters::Budget;
use crate::online::verb::*;
use crate::online::writes::Written;
use crate::shared::progress;

/// Copy a subtree, within an ensemble or to another one
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate cp /app/config /backup/config\n  \
    quorate cp /app /app --to-server staging --dry-run\n  \
    quorate cp /app /app --to-server standby --follow\n\n\
    Copies data, ACLs and the sequence counters of queues. Ephemeral znodes are skipped. Container and TTL znodes become persistent znodes, because \
    servers do not report these types to clients; 'quorate export --format jsonl' and 'quorate import' preserve \
    them.\n\n\
    Each znode is read atomically and reflects every write acknowledged before the command started. A znode modified \
    during the copy may be copied in its old or new state. Znodes created during the copy are not copied.\n\n\
    If TO exists, the command fails with exit code 7 unless you pass --overwrite or --missing.\n\n\
    With --follow, TO becomes a mirror of FROM: znodes that FROM lacks are deleted from TO, including those already \
    there when you start with --overwrite, except held locks. The mirror is asynchronous, does not apply transactions atomically, and \
    picks up an ACL change with the next change to that znode. It resumes after connection loss. Ctrl-C stops it with \
    exit code 0.")]
pub(crate) struct Cp {
    /// Source znode
    #[arg(id = "FROM")]
    from: String,
    /// Destination path; missing parents are created
    #[arg(id = "TO")]
    to: String,
    /// Ensemble to copy from: a context name or connect string
    #[arg(long, value_name = "NAME|HOST:PORT")]
    from_server: Option<String>,
    /// Ensemble to copy to: a context name or connect string
    #[arg(long, value_name = "NAME|HOST:PORT")]
    to_server: Option<String>,
    /// Overwrite existing znodes; znodes that exist only under TO are kept
    #[arg(long)]
    overwrite: bool,
    /// Create only the missing znodes and leave existing ones unchanged
    #[arg(long, conflicts_with = "overwrite")]
    missing: bool,
    /// Print the action for each znode without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Keep running and mirror changes from FROM to TO
    #[arg(long, conflicts_with_all = ["missing", "dry_run"])]
    follow: bool,
    #[command(flatten)]
    budget: Budget,
}

/// The number of znodes with each outcome.
#[derive(Debug, Default, Serialize)]
struct Counts {
    #[serde(flatten)]
    written: Written,
    /// Skipped because they are ephemeral.
    ephemeral: u64,
    /// Skipped because they, or an ancestor, could not be read.
    unreadable: u64,
}

pub(crate) async fn run(cli: &Cli, given: &Cp) -> Result<Exit, Failure> {
    let from = path_of(&given.from)?;
    let to = path_of(&given.to)?;
    let (from_server, to_server) = (given.from_server.as_deref(), given.to_server.as_deref());
    let sessions = match given.follow {
        true => Sessions::lasting(cli, from_server, to_server).await?,
        false => Sessions::connect(cli, from_server, to_server).await?,
    };
    let done = async {
        refuse(given, &sessions, &from, &to).await?;
        match given.follow {
            true => follow::run(cli, given, &sessions, &from, &to).await,
            false => copy(cli, given, &sessions, &from, &to).await,
        }
    };
    let done = done.await;
    sessions.close().await;
    done
}

/// Rejects a copy into the source itself, of an ephemeral znode, or onto an existing target without
/// `--overwrite` or `--missing`.
async fn refuse(given: &Cp, sessions: &Sessions, from: &str, to: &str) -> Result<(), Failure> {
    let (source, target) = (&sessions.from, &sessions.to);
    if source.session() == target.session() {
        refuse_nested(from, to)?;
    }
    // Sync, so that the following reads include every write acknowledged so far.
    source.sync("/").await?;
    let (_, stat) = asked(source, source.get(from)).await?;
    if stat.ephemeral_owner != 0 {
        bail!(Usage: "cannot copy {}: it is ephemeral and belongs to its session", escaped(from));
    }
    if !given.overwrite && !given.missing {
        let children = match to {
            // A mirror would delete every other child of the target's root, so check them all.
            "/" if given.follow => target.children(to).await?.0,
            "/" => source.children(from).await?.0,
            _ => Vec::new(),
        };
        match refuse_existing(target, to, &children).await {
            Err(failure) if given.follow && failure.exit == Exit::Conflict => {
                bail!(Conflict: "{} already exists: --overwrite turns it into a mirror and deletes the znodes that {} \
                    lacks",
                    escaped(to), escaped(from));
            }
            refused => refused?,
        }
    }
    Ok(())
}

async fn copy(
    cli: &Cli,
    given: &Cp,
    sessions: &Sessions,
    from: &str,
    to: &str,
) -> Result<Exit, Failure> {
    let (source, target) = (&sessions.from, &sessions.to);
    let walk = Walk::new(source, from)
        .born_by(source.last_zxid())
        .without_system();
    let mut contents = Contents::new(source, walk).with_acls().written_with(target);
    let is_dry = given.dry_run;
    if !is_dry
        && let Some((parent, _)) = to.rsplit_once('/').filter(|(parent, _)| !parent.is_empty())
    {
        target.ensure_path(parent).await?;
    }
    let overwrites = given.overwrite || given.follow;
    let mut copies = Copies::new(
        target,
        (overwrites, given.budget),
        is_dry.then_some(cli.output),
    );
    let mut counts = Counts::default();
    let mut denied = Denied::default();
    let copying = async {
        let told = pin!(cli.ending.told());
        let paths = (from, to);
        let written = write_all(
            told,
            &mut contents,
            &mut copies,
            &mut counts,
            &mut denied,
            paths,
        )
        .await;
        // Even after a failure, finish the in-flight writes and give parents their final ACLs.
        let ended = copies.end().await;
        written.and(ended)?;
        copies.advance_counters().await
    };
    let copied = tokio::select! {
        copied = copying => copied,
        exit = cli.ending.told_for_long() => Err(Failure::new(exit, "interrupted while no server was responding")),
    };
    counts.written = copies.written();
    if let Err(failure) = copied {
        return Err(match is_dry {
            true => failure,
            false => interrupted(failure, &counts),
        });
    }
    cli.output.done(&counts, &summary(&counts, to, is_dry))?;
    Ok(denied.tell(Exit::Graceful))
}

/// Copies `contents` from below `from` to below `to`. Stops with an error when `told` resolves.
async fn write_all(
    mut told: Pin<&mut impl Future<Output = Exit>>,
    contents: &mut Contents,
    copies: &mut Copies,
    counts: &mut Counts,
    denied: &mut Denied,
    (from, to): (&str, &str),
) -> Result<(), Failure> {
    let mut line = progress::Line::new();
    // The root of the subtree that is being skipped.
    let mut without: Option<String> = None;
    loop {
        let content = tokio::select! {
            biased;
            exit = &mut told => return Err(Failure::new(exit, "interrupted")),
            content = contents.next() => content?,
        };
        let Some(content) = content else {
            return Ok(());
        };
        let path = &content.znode.path;
        if without
            .as_ref()
            .is_some_and(|top| relative(top, path).is_some())
        {
            counts.unreadable += 1;
            continue;
        }
        if content.znode.is_ephemeral() {
            counts.ephemeral += 1;
            continue;
        }
        if content.znode.denied || is_masked(&content.acl) {
            match content.znode.denied {
                true => denied.add(path),
                false => denied.add(&format!("the password hashes in the ACL of {path}")),
            }
            counts.unreadable += 1;
            without = Some(path.to_string());
            continue;
        }
        line.show(|| format!("{} copied", words::znodes(copies.written().created)));
        let to = below(to, relative(from, path).unwrap_or_default());
        copies.add(to, content).await?;
    }
}

fn refuse_nested(from: &str, to: &str) -> Result<(), Failure> {
    let what = match relative(from, to) {
        None => return Ok(()),
        Some("") => "is the same znode".to_owned(),
        Some(_) => format!(
            "is inside {}, which cannot hold a copy of itself",
            escaped(from)
        ),
    };
    Err(failure!(Usage: "{} {what}", escaped(to)))
}

/// Fails if `to` exists. The root always exists, so for the root `children` are checked instead.
async fn refuse_existing(target: &Client, to: &str, children: &[String]) -> Result<(), Failure> {
    let paths: Vec<String> = match to {
        "/" => {
            let names = children.iter().filter(|name| *name != "zookeeper");
            names.map(|name| below("/", name)).collect()
        }
        to => vec![to.to_owned()],
    };
    let looks: Vec<_> = paths
        .iter()
        .map(|path| target.exists(path).send())
        .collect();
    for (path, look) in paths.iter().zip(looks) {
        if look.await?.is_some() {
            bail!(Conflict: "{} already exists: use --overwrite to replace it, or --missing to create only the missing \
                znodes", escaped(path));
        }
    }
    Ok(())
}

/// Adds the progress so far to the error of a copy that stopped early.
fn interrupted(failure: Failure, counts: &Counts) -> Failure {
    match counts.written.changed() {
        0 => failure,
        written => Failure::new(
            failure.exit,
            format!(
                "{}; {} copied before the failure: resume with --missing, as the superuser if a read-only znode is incomplete",
                failure.message,
                words::znodes(written)
            ),
        ),
    }
}

fn summary(counts: &Counts, to: &str, is_dry: bool) -> String {
    let would = if is_dry { "would be " } else { "" };
    let mut parts = vec![format!(
        "{} {would}created at {to}",
        words::znodes(counts.written.created)
    )];
    for (count, what) in [
        (counts.written.overwritten, format!("{would}overwritten")),
        (
            counts.written.existing,
            "already existed, unchanged".to_owned(),
        ),
        (counts.ephemeral, "ephemeral, skipped".to_owned()),
        (counts.unreadable, "not readable, skipped".to_owned()),
    ] {
        if count > 0 {
            parts.push(format!("{} {what}", words::count(count)));
        }
    }
    parts.join("; ")
}
