//! `quorate undo`: puts a subtree or a key prefix back as it was at a past moment.
//!
//! The plan is the difference between that moment and the live data, and every write is conditional on what the plan saw. So
//! no state is kept between runs: running the command again for the same zxid resumes it. After the writes, the same comparison runs
//! again, and only a comparison without differences leads to exit code 0.

mod capacity;
mod key_writes;
mod keys;
mod own_memory;
mod recent;
mod report;
mod rights;
mod tree;
mod tree_plan;
mod tree_writes;
mod unseen;
mod values;

use quorate_client::Zxid;
use quorate_server::locks::ETCD_PREFIX;
use quorate_server::repair::history::{Moment, Record, Sequel};

use self::report::{NAMED_MAX, Outcome, Progress, Step, summarize};
use self::values::Loader;
use super::browse::path_of;
use crate::online::contexts::unless_empty;
use crate::online::counters::Budget;
use crate::online::verb::*;
use crate::shared::history_source::HistorySource;
use crate::shared::past::{self, When};

/// Restore a subtree or a key prefix to a past moment, in a running ensemble
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate undo /brokers --from /etc/quorate/zoo.cfg    list recent deletes and changes, with their zxids\n  \
    quorate undo /brokers --from /etc/quorate/zoo.cfg --before 0x1cfd894926019\n  \
    quorate undo /brokers --server zk1 --from http://zk1:8080 --auth digest:super:password\n  \
    quorate undo etcd:/registry/configmaps/ --from /archive --at '20m ago' --dry-run\n\n\
    The command shows its plan and asks before it writes. It recreates what is missing, with the data and ACLs of that \
    moment, and the highest versions and sequence counters that the history has. What has been changed or recreated since is a \
    conflict, and is left alone unless you pass --overwrite. What has been added since is kept unless you pass --delete.\n\n\
    Ephemeral znodes, lock keys and keys whose lease has ended belong to their clients: they are never restored, overwritten \
    or deleted. Neither is the data of a znode with ephemeral children, such as a held lock. A restore that would \
    exceed a quota, a limit or the servers' memory adds nothing, and its plan says why.\n\n\
    The restore is a series of transactions. If it is interrupted, run it again with the zxid that the plan shows. It ends by comparing the live \
    data with the moment, and lists every difference that remains, including what it kept, skipped or could not read.\n\n\
    Exit codes:\n  \
    0  the live data equals the moment; or the list or --dry-run was printed\n  \
    2  the time is ambiguous, or the history is from another ensemble\n  \
    3  the history cannot be read\n  \
    6  the moment is not retained, or PATH did not exist then\n  \
    7  the listed differences remain; everything else equals the moment\n\
    Other failures use the common exit codes.")]
pub(crate) struct Undo {
    /// Znode path, or etcd:PREFIX for keys
    #[arg(id = "PATH")]
    path: String,
    #[command(flatten)]
    source: HistorySource,
    #[command(flatten)]
    when: When,
    /// Use the newest state in PLACE, such as that of a backup
    #[arg(long, conflicts_with_all = ["at", "before"])]
    latest: bool,
    /// Also restore what has been changed since
    #[arg(long)]
    overwrite: bool,
    /// Also delete what has been added since
    #[arg(long)]
    delete: bool,
    /// Restore only the data of the znode at PATH, and leave its ACL and its descendants alone
    #[arg(long, conflicts_with = "delete")]
    data_only: bool,
    /// Accept a history from another ensemble, such as one from before a restore or a recovery
    #[arg(long)]
    other_ensemble: bool,
    /// Print the whole plan without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    budget: Budget,
    /// For etcd:PREFIX, the etcd API endpoints [default: the hosts of --server, port 2379]
    #[arg(long, value_name = "URL,..", env = unless_empty("QUORATE_ENDPOINT"), hide_env_values = true)]
    endpoint: Option<String>,
}

/// The data to restore, with its past and a connection to its servers.
enum Work {
    Tree(Box<tree::Tree>),
    Prefix(Box<keys::Prefix>),
}

impl Work {
    fn ensemble(&self) -> Option<u64> {
        match self {
            Self::Tree(tree) => tree.ensemble,
            Self::Prefix(prefix) => prefix.ensemble,
        }
    }

    /// Returns a step for each difference between the moment and the live data.
    async fn compare(&mut self, progress: &Progress) -> Result<Vec<Step>, Failure> {
        match self {
            Self::Tree(tree) => tree.compare(progress).await,
            Self::Prefix(prefix) => prefix.compare().await,
        }
    }

    /// Makes the writes of the last comparison, if they still fit the shared limits.
    async fn apply(
        &mut self,
        cli: &Cli,
        loader: &Loader<'_>,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        match self {
            Self::Tree(tree) => tree.apply(cli, loader, progress).await,
            Self::Prefix(prefix) => prefix.apply(loader, progress).await,
        }
    }

    /// Removes the temporary ACL entries that [`Work::apply`] has written.
    async fn close(&mut self) -> Result<(), Failure> {
        match self {
            Self::Tree(tree) => tree.parents.close().await,
            Self::Prefix(_) => Ok(()),
        }
    }
}

pub(crate) async fn run(cli: &Cli, given: &Undo) -> Result<Exit, Failure> {
    own_memory::watch();
    let prefix = given.path.strip_prefix(ETCD_PREFIX);
    let top = match prefix {
        Some(_) if given.data_only => {
            bail!(Usage: "--data-only applies to a znode, not to a key prefix: omit it")
        }
        Some(_) => given.path.clone(),
        None => path_of(&given.path)?,
    };
    let absolute = match prefix {
        Some(_) => top.clone(),
        None => cli.client().await?.chroot().absolute(&top).to_string(),
    };
    let latest = given.latest.then_some(Moment::Newest);
    let Some(moment) = given.when.moment().or(latest) else {
        let overview = given.source.overview(&absolute, &*cli.options)?;
        let incidents = (overview.chain, overview.incidents);
        return recent::list(cli, incidents, &absolute).map(|()| Exit::Graceful);
    };
    // Before the history is read, so that a running server's history reaches it.
    let live_zxid = match prefix {
        Some(_) => 0,
        None => unseen::live_zxid(cli.client().await?).await?,
    };
    let excerpt = given.source.excerpt(moment, &absolute, &*cli.options)?;
    let zxid = format!("{:#x}", excerpt.state.last_zxid().0);
    // An age or `--latest` would select a later moment in the next run.
    let next = excerpt.state.last_zxid().0.saturating_add(1);
    let resume = format!("to resume, run the command again with --before {next:#x} as the moment");
    let mut work = match prefix {
        Some(prefix) => Work::Prefix(
            keys::Prefix::open(cli, given, &excerpt, prefix)
                .await?
                .into(),
        ),
        None => Work::Tree(tree::Tree::open(cli, given, &excerpt, &top).await?.into()),
    };
    let (sequel, source) = (excerpt.sequel, excerpt.cluster);
    drop(excerpt.state);
    let endpoint = given.endpoint.as_ref().filter(|_| prefix.is_some());
    let target = endpoint.unwrap_or(&cli.options.server);
    check_ensemble(given, source, (target, work.ensemble()))?;
    if let Work::Tree(tree) = &mut work
        && sequel.complete_to < live_zxid
    {
        tree.find_unseen(sequel.complete_to).await?;
    }
    let plan = work.compare(&Progress::default()).await?;
    say(&format!(
        "plan to restore {}{} on {target} to zxid {zxid}:",
        if given.data_only { "the data of " } else { "" },
        escaped(&top)
    ));
    describe_moment(&sequel, prefix.is_none());
    say(&format!("  if interrupted: {resume}"));
    summarize(&plan, if given.dry_run { 0 } else { NAMED_MAX });
    warn_of_earlier_deletes(&sequel);
    if let Work::Tree(tree) = &work
        && let outdated @ [first, ..] = &tree.outdated()[..]
    {
        say(&format!(
            "warning: {} of the znodes to create, such as {}, changed between this moment and their deletion; the plan \
             restores their earlier data",
            outdated.len(),
            escaped(first)
        ));
    }
    if given.dry_run {
        return cli.output.rows(&plan).map(|()| Exit::Graceful);
    }
    let loader = Loader {
        source: &given.source,
        past: (Moment::Before(Zxid(next)), &absolute),
        login: &*cli.options,
        found: std::sync::OnceLock::new(),
    };
    let restored = restore(cli, (work, loader), &plan, zxid, &resume).await;
    // Again, because "verified" says nothing about the choice of the moment.
    warn_of_earlier_deletes(&sequel);
    restored
}

fn warn_of_earlier_deletes(sequel: &Sequel) {
    if let Some(deletes) = &sequel.earlier_deletes {
        say(&format!(
            "warning: this moment may be in the middle of the mistake: the same client had already deleted entries, last below \
             {} at {}; to restore those too, pass --before {:#x}, or an earlier zxid from the list",
            escaped(&deletes.path),
            past::time_text(deletes.last_ms),
            deletes.run
        ));
    }
}

fn check_ensemble(
    given: &Undo,
    source: u64,
    (target, live): (&str, Option<u64>),
) -> Result<(), Failure> {
    match live {
        Some(live) if live != source && !given.other_ensemble => {
            bail!(Usage: "the history in {} is from ensemble {source:016x}, but {target} is ensemble {live:016x}: check --from and \
                the server, or pass --other-ensemble if that is intended, as after a restore or a recovery", given.source.from.display())
        }
        Some(_) => {}
        None => say(&format!(
            "warning: {target} does not report its ensemble, so the plan cannot check permissions, or that the history is its own"
        )),
    }
    Ok(())
}

fn describe_moment(sequel: &Sequel, has_numbers: bool) {
    let text = |record: Option<&Record>, otherwise: &str| {
        record.map_or(otherwise.to_owned(), |it| {
            format!("{}  {}", past::stamp_text(it.stamp), escaped(&it.summary))
        })
    };
    say!(err: "  last kept:    {}", text(sequel.last_kept.as_ref(), "not in this history"));
    say!(err: "  first undone: {}", text(sequel.first_undone.as_ref(), "after the end of this history"));
    if has_numbers {
        say!(err: "  versions and counters: the highest up to zxid {:#x}", sequel.complete_to);
    }
}

/// Applies the plan, compares again, and reports what still differs, however the writes have ended.
async fn restore(
    cli: &Cli,
    (mut work, loader): (Work, Loader<'_>),
    plan: &[Step],
    zxid: String,
    resume: &str,
) -> Result<Exit, Failure> {
    let (mut progress, mut remaining) = (Progress::default(), None);
    let (mut result, incomplete) = (Ok(()), format!("; the restore is incomplete: {resume}"));
    if plan.iter().any(|step| step.action.writes()) {
        cli.confirm("Apply this plan?")?;
        own_memory::IF_INCOMPLETE.get_or_init(|| incomplete.clone());
        let applied_and_compared = async {
            let applied = work.apply(cli, &loader, &mut progress).await;
            let applied = applied.and(work.close().await);
            let compared = work.compare(&progress).await;
            applied.and(compared.map(|steps| remaining = Some(steps)))
        };
        result = tokio::select! {
            // Signals are handled from the first poll of `told` on, which must precede the first write.
            biased;
            exit = cli.ending.told() => Err(Failure::new(exit, "interrupted")),
            result = applied_and_compared => result,
        };
        // After an interruption.
        if let Ok(Err(left)) = tokio::time::timeout(cli.options.timeout, work.close()).await {
            say(&left.message);
        }
    } else {
        remaining = Some(plan.to_vec());
    }
    let outcome = Outcome::new(zxid, plan, &progress, remaining);
    outcome.print(&cli.output)?;
    match result {
        _ if outcome.is_verified() => Ok(Exit::Graceful),
        Ok(()) => Ok(Exit::Conflict),
        Err(mut failure) => {
            failure.message += &incomplete;
            Err(failure)
        }
    }
}
