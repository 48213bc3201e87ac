//! `quorate import`: loads the output of `quorate export --format jsonl` into a new data directory
//! or a running ensemble.

mod directory;
mod ensemble;

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;

pub(super) use self::ensemble::import_text;
use crate::Failure;
use crate::online::counters::Budget;
use crate::online::{etcd, names_servers, with_session};
use crate::shared::lines::{LineError, Reader};

/// Import a JSON Lines export, or migrate the keys of a running etcd
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate import tree.jsonl /srv/copy\n  \
    quorate import app.jsonl --server zk1:2181 --path /restored\n  \
    quorate import --from-etcd http://etcd1:2379 --endpoint http://zk1:2379 --stop-etcd ./stop-all-members\n\n\
    FILE is the output of 'quorate export --format jsonl'. Ephemeral znodes are skipped, because their sessions do \
    not exist in the target.\n\n\
    Importing into an empty data directory preserves data, ACLs, every stat field and sequence counters. Importing \
    into a running ensemble preserves data, ACLs, znode types and the sequence counters of queues, skips /zookeeper, and is safe to repeat. Without \
    DIR, the target is the ensemble given by --server, QUORATE_SERVER or the context.\n\n\
    --from-etcd copies keys with their revisions and leases, then replicates changes until you press Ctrl-C, which \
    completes the import. It needs either --stop-etcd or --leave-etcd-running. This mode uses the exit codes of 'quorate \
    kv'.\n\n\
    Exit codes:\n  \
    0  success\n  \
    1  the ensemble is unreachable or rejected a write\n  \
    2  invalid arguments or configuration, or a malformed line\n  \
    3  the data directory is not empty or not writable")]
pub(crate) struct Import {
    /// File to import, or - for standard input
    #[arg(id = "FILE", required_unless_present = "from_etcd")]
    file: Option<PathBuf>,
    /// Import keys and leases from a running etcd, given by its URLs or a context name
    #[arg(long, value_name = "URL,..", conflicts_with_all = ["FILE", "log_dir", "server_id", "path", "overwrite", "auth_file"])]
    from_etcd: Option<String>,
    /// Quorate's etcd endpoints, the target of --from-etcd [default: the hosts of --server, port 2379]
    #[arg(
        long,
        value_name = "URL,..",
        requires = "from_etcd",
        conflicts_with = "FILE"
    )]
    endpoint: Option<String>,
    /// With --from-etcd, switch over without stopping the clients first: Ctrl-C blocks writes to etcd, copies the rest, and
    /// runs this shell command, which must stop all etcd members
    #[arg(
        long,
        value_name = "COMMAND",
        requires = "from_etcd",
        conflicts_with = "FILE"
    )]
    stop_etcd: Option<String>,
    /// With --from-etcd, never block or stop etcd: stop its clients before Ctrl-C, because Quorate lacks whatever etcd accepts later
    #[arg(long, requires = "from_etcd", conflicts_with_all = ["FILE", "stop_etcd"])]
    leave_etcd_running: bool,
    /// Empty data directory to import into, or the zoo.cfg that names it
    #[arg(id = "DIR")]
    dir: Option<PathBuf>,
    /// Log directory, if separate from the data directory
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Server ID for the new data directory [default: from myid or zoo.cfg, otherwise 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=254))]
    server_id: Option<u8>,
    /// In a running ensemble, import the subtree at this path [default: its original path]
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// In a running ensemble, replace the data and ACL of existing znodes instead of skipping them
    #[arg(long)]
    overwrite: bool,
    /// File that contains user:password for digest authentication
    #[arg(long, value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    budget: Budget,
}

/// Runs the import. `matches` holds the connection options.
pub(crate) fn run(given: &Import, matches: &ArgMatches) -> Result<(), Failure> {
    let Some(path) = &given.file else {
        if given.stop_etcd.is_none() && !given.leave_etcd_running {
            bail!(Usage: "nothing was imported, because etcd would keep acknowledging writes that Quorate lacks: pass --stop-etcd \
                COMMAND to block and stop etcd at the switch, or --leave-etcd-running if you stop its clients yourself or only want a copy");
        }
        let from = given.from_etcd.as_deref().unwrap_or_default();
        return with_session(matches, async |cli| {
            let (to, stop) = (given.endpoint.as_deref(), given.stop_etcd.as_deref());
            etcd::import::run(cli, from, to, stop).await
        });
    };
    let named = |error: &dyn std::fmt::Display| failure!(Usage: "{}: {error}", path.display());
    let goes_to_ensemble = goes_to_ensemble(given, matches)?;
    // Detect truncation before anything is written. A pipe can be read only once, so its truncation
    // is detected only at its end.
    if goes_to_ensemble && path.is_file() {
        let file = BufReader::new(File::open(path).map_err(|error| named(&error))?);
        Reader::new(file)
            .and_then(Reader::check_end)
            .map_err(|error| named(&error))?;
    }
    let input: Box<dyn Read + Send> = match path.as_os_str() == "-" {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path).map_err(|error| named(&error))?),
    };
    let lines = Reader::new(BufReader::new(input)).map_err(|error| named(&error))?;
    match goes_to_ensemble {
        true => ensemble::import(lines, given, matches),
        false => directory::import(lines, given),
    }
    .map_err(|error| match error {
        ImportError::Line(error) => named(&error),
        ImportError::Failed(failure) => failure,
    })
}

/// Returns true if the target is a running ensemble, which is the case when no directory is given.
fn goes_to_ensemble(given: &Import, matches: &ArgMatches) -> Result<bool, Failure> {
    if given.dir.is_none() {
        return match names_servers(matches)? {
            true => Ok(true),
            false => {
                bail!(Usage: "no import target: give an empty data directory, or a running ensemble with --server")
            }
        };
    }
    let is_flag = |name: &&str| matches.value_source(name) == Some(ValueSource::CommandLine);
    let for_servers = ["server", "path", "overwrite", "auth_file"];
    match for_servers.into_iter().find(is_flag) {
        None => Ok(false),
        Some(name) => {
            bail!(Usage: "--{} applies to a running ensemble and cannot be combined with a data directory: remove one \
                of them",
            name.replace('_', "-"))
        }
    }
}

/// Returns a path whose ancestors are missing from the export: `top` itself, or a path below it if
/// `top` has no line.
fn missing_upto(top: &str, has_line: bool) -> String {
    match has_line {
        true => top.to_owned(),
        false => format!("{}/", top.trim_end_matches('/')),
    }
}

/// The reason for a failed or partial import.
enum ImportError {
    Line(LineError),
    Failed(Failure),
}

impl From<LineError> for ImportError {
    fn from(error: LineError) -> Self {
        Self::Line(error)
    }
}

impl From<Failure> for ImportError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}
