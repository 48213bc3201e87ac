//! `quorate export`: the data of a server that does not run, for Apache ZooKeeper; or of any, as lines.

mod jsonl;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_protocol::Zxid;
use quorate_server::founding::Legacy;
use quorate_server::storage::file::sync_name;
use quorate_server::takeover;
use quorate_zookeeper_files::{Exported, SUBFOLDER, export};

use super::files::{self, Place, Places};
use crate::print;
use crate::{Exit, Failure};

/// The new files, until they are complete.
const UNFINISHED: &str = "zookeeper-export.tmp";

/// Give a server's data back to Apache ZooKeeper, or print them as lines
#[derive(clap::Args)]
#[command(mut_arg("DIR", |dir| dir.help("The data directory, or the zoo.cfg that names it; for jsonl also a backup")), after_help = "Examples:\n  \
    quorate export zoo.cfg\n  \
    quorate export /var/lib/quorate --to /var/lib/zookeeper\n  \
    quorate export zoo.cfg --format jsonl --path /app | diff yesterday.jsonl -\n\n\
    For ZooKeeper: Stop all servers first, and export the data of each of them, as the user that ZooKeeper runs as. \
    Then start ZooKeeper with the same zoo.cfg: clients go on with their sessions. What ZooKeeper had in version-2 \
    before is kept beside it. `quorate serve zoo.cfg` takes over again, with all that ZooKeeper has written \
    meanwhile.\n\n\
    As lines, data can be exported while the server runs. Each has the path, data, ACL and Stat of a znode; data \
    that are no text are in base64. `quorate import` reads them.\n\n\
    Exit codes:\n  \
    0  done\n  \
    2  bad arguments or configuration\n  \
    3  the files cannot be used, or a server uses them")]
pub(crate) struct Export {
    #[command(flatten)]
    place: Place,
    /// An empty folder that is to be ZooKeeper's dataDir, instead of the present one; for jsonl a new file, instead of
    /// standard output
    #[arg(long, value_name = "PLACE")]
    to: Option<PathBuf>,
    /// A snapshot that ZooKeeper 3.5 to 3.9 starts from, or a line of JSON for each znode
    #[arg(long, value_name = "FORMAT", value_parser = ["zookeeper", "jsonl"], default_value = "zookeeper")]
    format: String,
    /// For jsonl: only this znode and all below it
    #[arg(long, value_name = "PATH", default_value = "/")]
    path: String,
}

pub(crate) fn run(given: &Export) -> Result<(), Failure> {
    if given.format == "jsonl" {
        return jsonl::run(given);
    }
    let unusable = |error: &dyn std::fmt::Display| Failure::new(Exit::DataDirectory, error);
    let places = given.place.find()?;
    let folders = places.lock()?;
    let legacy = Legacy::read(&folders).map_err(|error| unusable(&error))?;
    files::refuse_old(&places, Some(Zxid(legacy.holdings().zxid)))?;
    let state = legacy.into_zookeeper_state();
    let keys = state
        .kv()
        .filter(|store| !store.is_unused())
        .map(quorate_state::kv::Store::key_count);
    let state = { state }.view();
    let (exported, replaced) = match &given.to {
        Some(to) => {
            let is_new = !to.exists();
            let exported = export(&state, to, &|_, _| {}).map_err(|error| unusable(&error))?;
            let theirs = to.join(SUBFOLDER);
            for folder in [Some(&theirs), is_new.then_some(to)].into_iter().flatten() {
                sync_name(folder).map_err(|error| unmoved(folder, &error))?;
            }
            (exported, Vec::new())
        }
        None => {
            let unfinished = places.data.join(UNFINISHED);
            forget(&unfinished)?;
            let exported = export(&state, &unfinished, &|_, _| {});
            let exported = exported.map_err(|error| unusable(&error))?;
            // So that the next start finds out whether ZooKeeper has written. First, as ZooKeeper's files are old
            // until then.
            takeover::note_given_back(&places.data, exported.last_zxid).map_err(files::unusable)?;
            let replaced = replace(&places, &unfinished)?;
            let name = exported.file.file_name().unwrap_or_default();
            let file = places.data.join(SUBFOLDER).join(name);
            (Exported { file, ..exported }, replaced)
        }
    };
    if let Some(keys) = keys {
        say!(err: "quorate: {keys} keys of etcd's clients are not exported, nor their users and roles. Once ZooKeeper has \
            written, etcd's API would open empty, at revision 1, and to everybody: 'quorate snapshot save' keeps them");
    }
    print::out(|out| print(&exported, &replaced, out))
}

/// Removes what an export has left behind that was interrupted.
fn forget(folder: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unmoved(folder, &error)),
        _ => Ok(()),
    }
}

/// Puts the new files where ZooKeeper looks for them. Returns where its old ones are now.
fn replace(places: &Places, unfinished: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut replaced = Vec::new();
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let seconds = since_1970.map_or(0, |time| time.as_secs());
    for folder in [&places.data, &places.log] {
        let theirs = folder.join(SUBFOLDER);
        // Both may be the same.
        if theirs.exists() {
            let names = (seconds..).map(|name| folder.join(format!("{SUBFOLDER}-before-{name}")));
            let aside = names
                .into_iter()
                .find(|name| !name.exists())
                .unwrap_or_default();
            fs::rename(&theirs, &aside).map_err(|error| unmoved(&theirs, &error))?;
            replaced.push(aside);
        }
    }
    let new = unfinished.join(SUBFOLDER);
    let theirs = places.data.join(SUBFOLDER);
    fs::rename(&new, &theirs).map_err(|error| unmoved(&new, &error))?;
    // Or a power cut might bring the old ones back, after ZooKeeper was said to have the new ones.
    for folder in [&places.data, &places.log] {
        sync_name(&folder.join(SUBFOLDER)).map_err(|error| unmoved(folder, &error))?;
    }
    forget(unfinished)?;
    Ok(replaced)
}

/// A file or folder cannot be moved for good.
fn unmoved(path: &Path, error: &io::Error) -> Failure {
    failure!(DataDirectory: "cannot move, sync or delete {} ({error}): do not start ZooKeeper yet, and export again",
        path.display())
}

fn print(exported: &Exported, replaced: &[PathBuf], out: &mut dyn Write) -> io::Result<()> {
    say!(out: "{} znodes and {} sessions, up to zxid {}, are in {}", exported.znodes, exported.sessions,
        exported.last_zxid, exported.file.display());
    for folder in replaced {
        say!(out: "ZooKeeper's former files are in {}", folder.display());
    }
    if exported.lost_sessions > 0 {
        say!(out: "{} sessions were opened with Quorate, and ZooKeeper does not know their passwords: their clients \
            get new ones", exported.lost_sessions);
    }
    if exported.ttl_znodes > 0 {
        say!(out: "{} TTL znodes: ZooKeeper keeps them only with -Dzookeeper.extendedTypesEnabled=true",
            exported.ttl_znodes);
    }
    Ok(())
}
