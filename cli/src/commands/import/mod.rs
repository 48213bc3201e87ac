//! `quorate import`: lines of `quorate export --format jsonl` become a tree again, in a new data directory
//! or in an ensemble that runs.

mod directory;
mod ensemble;

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;

pub(crate) use self::ensemble::import_text;
use super::lines::{LineError, Reader};
use crate::Failure;
use crate::online::{etcd, names_servers, with_session};

/// Make a tree of the lines of 'quorate export --format jsonl', or take over an etcd's keys
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate import tree.jsonl /srv/copy\n  \
    quorate import app.jsonl --server zk1:2181 --path /restored\n  \
    quorate import --from-etcd http://etcd1:2379 --endpoint http://zk1:2379\n\n\
    A new directory gets everything but ephemerals, whose sessions are not there: data, ACLs, every \
    field of Stat, and the numbers of sequential znodes. A running ensemble numbers its writes itself: \
    there znodes get their data, ACL and kind, and /zookeeper is left alone. It is safe to repeat.\n\n\
    Without a directory, the ensemble is that of --server, QUORATE_SERVER or the context.\n\n\
    An etcd is copied with its revisions and leases, and followed until Ctrl-C, which finishes the import: stop \
    its clients before. Its exit codes are those of 'quorate kv'.\n\n\
    Exit codes:\n  \
    0  imported\n  \
    1  the ensemble cannot be reached, or refuses a write\n  \
    2  bad arguments or configuration, or a line that makes no sense\n  \
    3  the folder has data, or cannot be written")]
pub(crate) struct Import {
    /// The lines; - is standard input
    #[arg(id = "FILE", required_unless_present = "from_etcd")]
    file: Option<PathBuf>,
    /// Instead of lines: the keys and leases of a running etcd, by its URLs or the name of a context
    #[arg(long, value_name = "URL,..", conflicts_with_all = ["FILE", "log_dir", "server_id", "path", "overwrite", "auth_file"])]
    from_etcd: Option<String>,
    /// Where those go [default: the hosts of --server, at port 2379]
    #[arg(
        long,
        value_name = "URL,..",
        requires = "from_etcd",
        conflicts_with = "FILE"
    )]
    endpoint: Option<String>,
    /// An empty data directory to fill, or the zoo.cfg that names it
    #[arg(id = "DIR")]
    dir: Option<PathBuf>,
    /// Where the log is, if not with the snapshots
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Which server the directory is to be [default: what myid or zoo.cfg says, or 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=254))]
    server_id: Option<u8>,
    /// In an ensemble: where the first znode of the lines is to be [default: where it was]
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// In an ensemble: give znodes that exist the data and ACL of their lines, instead of leaving them alone
    #[arg(long)]
    overwrite: bool,
    /// Holds user:password, as --auth digest:user:password has it
    #[arg(long, value_name = "FILE")]
    auth_file: Option<PathBuf>,
}

/// `matches` say where the servers are.
pub(crate) fn run(given: &Import, matches: &ArgMatches) -> Result<(), Failure> {
    let Some(path) = &given.file else {
        let from = given.from_etcd.as_deref().unwrap_or_default();
        return with_session(matches, async |cli| {
            etcd::import::run(cli, from, given.endpoint.as_deref()).await
        });
    };
    let named = |error: &dyn std::fmt::Display| failure!(Usage: "{}: {error}", path.display());
    let goes_to_ensemble = goes_to_ensemble(given, matches)?;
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

/// Whether the lines go to servers that run: where no directory is named.
fn goes_to_ensemble(given: &Import, matches: &ArgMatches) -> Result<bool, Failure> {
    if given.dir.is_none() {
        return match names_servers(matches)? {
            true => Ok(true),
            false => {
                bail!(Usage: "where to? Name an empty data directory, or a running ensemble by --server")
            }
        };
    }
    let is_flag = |name: &&str| matches.value_source(name) == Some(ValueSource::CommandLine);
    let for_servers = ["server", "path", "overwrite", "auth_file"];
    match for_servers.into_iter().find(is_flag) {
        None => Ok(false),
        Some(name) => {
            bail!(Usage: "--{} is for a running ensemble, and a data directory is named: leave one of them out",
            name.replace('_', "-"))
        }
    }
}

/// A path whose parents the lines do not have: that of the top, or one below it if the top has no line.
fn missing_upto(top: &str, has_line: bool) -> String {
    match has_line {
        true => top.to_owned(),
        false => format!("{}/", top.trim_end_matches('/')),
    }
}

/// Why nothing, or not everything, was imported.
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
