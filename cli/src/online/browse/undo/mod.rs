//! `quorate undo`: puts a subtree or a key prefix back as it was at a past moment.
//!
//! The plan is the difference between that moment and the live data, and every write is conditional on what the plan saw. So
//! no state is kept between runs: running the command again resumes it.

mod keys;
mod recent;
mod tree;
mod tree_writes;

use std::path::PathBuf;

use quorate_console::text::shell_word;
use quorate_server::locks::ETCD_PREFIX;

use super::arguments::path_of;
use crate::commands::past::{self, When};
use crate::online::contexts::unless_empty;
use crate::online::counters::Budget;
use crate::online::verb::*;

/// So many paths of each kind are named before the confirmation.
const NAMED_MAX: usize = 10;

/// Restore a subtree or a key prefix to a past moment, in a running ensemble
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate undo /brokers --from /etc/quorate/zoo.cfg    list recent deletes and changes, with their zxids\n  \
    quorate undo /brokers --from /etc/quorate/zoo.cfg --before 0x1cfd894926019\n  \
    quorate undo etcd:/registry/configmaps/ --from /archive --at '20m ago' --dry-run\n\n\
    The command shows its plan and asks before it writes. It recreates what is missing, with the data, ACLs, versions and \
    sequence counters of that moment. What has been changed or recreated since is a conflict, and is left alone unless you \
    pass --overwrite. What has been added since is kept unless you pass --delete.\n\n\
    Ephemeral znodes and leased keys belong to their clients: they are never restored, overwritten or deleted. Neither is a \
    znode with ephemeral children, such as a held lock, overwritten or deleted.\n\n\
    The restore is a series of transactions. If it is interrupted, run the same command again.\n\n\
    Exit codes:\n  \
    0  restored, or nothing to do\n  \
    3  the history cannot be read\n  \
    6  the moment is not retained, or PATH did not exist then\n  \
    7  conflicts remain; everything else was restored\n\
    Other failures use the common exit codes.")]
pub(crate) struct Undo {
    /// Znode path, or etcd:PREFIX for keys
    #[arg(id = "PATH")]
    path: String,
    /// Where the history is: a server's zoo.cfg or data directory, an archive directory, or a backup
    #[arg(long, value_name = "PLACE")]
    from: PathBuf,
    /// Log directory, if separate from the data directory
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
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
    /// Print the whole plan without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    budget: Budget,
    /// For etcd:PREFIX, the etcd API endpoints [default: the hosts of --server, port 2379]
    #[arg(long, value_name = "URL,..", env = unless_empty("QUORATE_ENDPOINT"), hide_env_values = true)]
    endpoint: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Create,
    Overwrite,
    Delete,
    /// Only its version or its sequence counter is behind.
    Advance,
    Keep,
    Skip,
    Conflict,
}

impl Action {
    const ALL: [Self; 7] = [
        Self::Create,
        Self::Overwrite,
        Self::Delete,
        Self::Advance,
        Self::Keep,
        Self::Skip,
        Self::Conflict,
    ];

    fn word(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn writes(self) -> bool {
        matches!(
            self,
            Self::Create | Self::Overwrite | Self::Delete | Self::Advance
        )
    }
}

/// One line of a plan.
#[derive(Clone, Debug, Serialize)]
struct Step {
    action: Action,
    path: String,
    detail: String,
}

columns!(Step: |it| "ACTION" => it.action.word(), "PATH" => it.path, "DETAIL" => it.detail);

impl Step {
    fn new(action: Action, path: &str, detail: impl Into<String>) -> Self {
        Self {
            action,
            path: path.to_owned(),
            detail: detail.into(),
        }
    }
}

const CHANGED: &str = "changed since; --overwrite restores it";
const RACED: &str = "another client wrote it after the plan was made";
const ADDED: &str = "added since; --delete removes it";

enum Work {
    Tree(tree::Plan),
    Keys(Box<keys::Plan>),
}

#[derive(Serialize)]
struct Outcome {
    zxid: String,
    created: usize,
    overwritten: usize,
    deleted: usize,
    conflicts: Vec<Step>,
}

pub(crate) async fn run(cli: &Cli, given: &Undo) -> Result<Exit, Failure> {
    let prefix = given.path.strip_prefix(ETCD_PREFIX);
    let top = match prefix {
        Some(_) => given.path.clone(),
        None => path_of(&given.path)?,
    };
    let timeline = past::open(&given.from, given.log_dir.as_deref())?;
    if given.when.moment().is_none() && !given.latest {
        let absolute = match prefix {
            Some(_) => top,
            None => cli.client().await?.chroot().absolute(&top).to_string(),
        };
        let from = given.from.to_string_lossy();
        let command = format!(
            "quorate undo {} --from {}",
            shell_word(&given.path),
            shell_word(&from)
        );
        return recent::list(cli, &timeline, &absolute, &command).map(|()| Exit::Graceful);
    }
    let past = past::read(&timeline, given.when.moment())?;
    let zxid = format!("{:#x}", past.state.last_zxid().0);
    drop(timeline);
    let (steps, work) = match prefix {
        Some(prefix) => keys::plan(cli, given, &past.state, prefix)
            .await
            .map(|(steps, plan)| (steps, Work::Keys(Box::new(plan))))?,
        None => tree::plan(cli, given, &past.state, &top)
            .await
            .map(|(steps, plan)| (steps, Work::Tree(plan)))?,
    };
    let time = past
        .time_ms
        .map(|ms| format!(", last written {}", past::time_text(ms)))
        .unwrap_or_default();
    drop(past);
    let target = given
        .endpoint
        .as_ref()
        .filter(|_| prefix.is_some())
        .unwrap_or(&cli.options.server);
    say(&format!(
        "plan to restore {top} on {target} to zxid {zxid}{time}:"
    ));
    summarize(&steps, if given.dry_run { 0 } else { NAMED_MAX });
    if given.dry_run {
        return cli.output.rows(&steps).map(|()| Exit::Graceful);
    }
    let mut rejected = Vec::new();
    if steps.iter().any(|step| step.action.writes()) {
        cli.confirm("Apply this plan?")?;
        let applied = async {
            match work {
                Work::Tree(plan) => tree_writes::apply(cli.client().await?, plan, &mut rejected)
                    .await
                    .map_err(Failure::from),
                Work::Keys(plan) => plan.apply(&mut rejected).await,
            }
        };
        let applied = tokio::select! {
            applied = applied => applied,
            exit = cli.ending.told() => Err(Failure::new(exit, "interrupted")),
        };
        applied.map_err(|mut failure| {
            failure.message +=
                "; the restore is incomplete: run the same command again to resume it";
            failure
        })?;
        summarize(&rejected, NAMED_MAX);
    }
    report(cli, zxid, steps, rejected)
}

fn summarize(steps: &[Step], named_max: usize) {
    for action in Action::ALL {
        let of_action: Vec<&Step> = steps.iter().filter(|step| step.action == action).collect();
        if of_action.is_empty() {
            continue;
        }
        say!(err: "  {}: {}", action.word(), of_action.len());
        for step in of_action.iter().take(named_max) {
            say!(err: "{}", format!("    {}  {}", escaped(&step.path), escaped(&step.detail)).trim_end());
        }
        if (1..of_action.len()).contains(&named_max) {
            say!(err: "    and {} more; --dry-run lists all", of_action.len() - named_max);
        }
    }
}

/// `rejected` has the writes of the plan that the servers refused.
fn report(cli: &Cli, zxid: String, steps: Vec<Step>, rejected: Vec<Step>) -> Result<Exit, Failure> {
    let failed: std::collections::BTreeSet<&str> =
        rejected.iter().map(|step| &*step.path).collect();
    let count = |action| {
        steps
            .iter()
            .filter(|step| step.action == action && !failed.contains(&*step.path))
            .count()
    };
    let (created, overwritten, deleted) = (
        count(Action::Create),
        count(Action::Overwrite),
        count(Action::Delete),
    );
    let conflicts = steps
        .into_iter()
        .filter(|step| step.action == Action::Conflict)
        .chain(rejected);
    let outcome = Outcome {
        zxid,
        created,
        overwritten,
        deleted,
        conflicts: conflicts.collect(),
    };
    let conflicts = outcome.conflicts.len();
    cli.output.done(
        &outcome,
        &format!(
            "created {created}, overwritten {overwritten}, deleted {deleted}, conflicts {conflicts}"
        ),
    )?;
    Ok(if conflicts == 0 {
        Exit::Graceful
    } else {
        Exit::Conflict
    })
}
