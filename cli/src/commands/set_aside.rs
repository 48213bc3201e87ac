//! `quorate set-aside`: empties a stopped server without deleting anything, also where there is no `mv`.
//!
//! It moves files by name and reads none, so it works on corrupt data. From before the first move until after the last, the
//! file `unusable` keeps a server from starting.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_protocol::internal::shell_word;
use quorate_server::repair::bootstrap::zookeeper_fence::move_zookeeper_files;
use quorate_server::storage::DataDir;
use quorate_server::storage::file::{replace, sync_name};
use quorate_server::storage::set_aside::is_stored_file;
use quorate_server::system::ownership::{create_directories, ensure_file};
use quorate_zookeeper_files::SUBFOLDER;

use crate::shared::backups::RECEIVED;
use crate::shared::files::Place;
use crate::{Failure, print};

/// A server uses this prefix too, for the data that it replaces.
const PREFIX: &str = "set-aside-";
const LOCK: &str = "lock";
const UNUSABLE: &str = "unusable";
/// Precedes the name of the directory, so that a second run continues in it.
const UNFINISHED: &str = "`quorate set-aside` did not finish: run it again, to complete ";
/// What a server stores besides its identity, snapshots and log, and the data that it has migrated from.
const DATA: [&str; 10] = [
    "capacity.json",
    "founding",
    "initialize",
    "lock-history.json",
    "member-versions.json",
    "members.cfg",
    "taken-over-from-zookeeper",
    SUBFOLDER,
    "member",
    RECEIVED,
];

/// Empty a stopped server by moving its data into a subdirectory
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate set-aside /etc/quorate/zoo.cfg\n  \
    quorate set-aside /var/lib/quorate --purge --yes\n\n\
    The data moves into set-aside-TIMESTAMP, inside the data directory and the log directory. At its next start, the server \
    rejoins its ensemble, unless you restore a backup first. Only the server's data moves, including any that it \
    migrated from ZooKeeper or etcd: myid and all other files stay. Empty only one server at a time, except for a restore or a recovery.\n\n\
    --purge lists the set-aside directories of this command, of a recovery and of the server itself, and with --yes deletes \
    them. Rename a directory to keep it. The server can keep running.\n\n\
    Exit codes:\n  \
    0  success, also if there was nothing to move\n  \
    2  invalid arguments or configuration\n  \
    3  a server is using the directory, it is not a data directory, its log is elsewhere, or a file cannot be moved")]
pub(crate) struct SetAside {
    #[command(flatten)]
    place: Place,
    /// Continue although the server's log is lost
    #[arg(long, conflicts_with = "purge")]
    ignore_missing_log: bool,
    /// Leave the current data alone, and list the data that was set aside earlier
    #[arg(long)]
    purge: bool,
    /// With --purge, delete that data permanently
    #[arg(long, requires = "purge")]
    yes: bool,
}

pub(crate) fn run(given: &SetAside) -> Result<(), Failure> {
    let places = given.place.find()?;
    places.check()?;
    let real = |path: &Path| fs::canonicalize(path).map_err(failed(path));
    let mut directories = vec![real(&places.data)?, real(&places.log)?];
    directories.dedup();
    if given.purge {
        return purge(&directories, given.yes);
    }
    let data = &directories[0];
    let is_servers = |directory: &PathBuf| {
        directory.join(LOCK).is_file() || DataDir::is_used(directory) || DataDir::has_log(directory)
    };
    let mut locks = Vec::new();
    for directory in &directories {
        if is_servers(directory) {
            locks.push(lock(directory)?);
        } else if !movable(directory)?.is_empty() {
            bail!(DataDirectory: "no Quorate server has used {}, so nothing was moved: check the path", directory.display());
        }
    }
    let moves = directories.iter().map(|it| movable(it));
    let moves = moves.collect::<Result<Vec<_>, _>>()?;
    let mark = data.join(UNUSABLE);
    if moves.iter().all(Vec::is_empty) && !mark.exists() {
        return print::out(|out| {
            writeln!(out, "{} has no data: nothing was moved", data.display())
        });
    }
    let earlier = fs::read_to_string(&mark).unwrap_or_default();
    // The second line names the log directory, which a second run must not leave out.
    let (earlier, earlier_log) = earlier
        .trim()
        .split_once('\n')
        .unwrap_or((earlier.trim(), ""));
    let earlier = earlier.strip_prefix(UNFINISHED);
    let log = directories[directories.len() - 1].display().to_string();
    if earlier.is_some() && !earlier_log.is_empty() && earlier_log != log {
        bail!(DataDirectory: "an earlier run did not finish, and had another log directory: run it again with --log-dir {}",
            shell_word(earlier_log));
    }
    if earlier.is_none() {
        check_pair(
            given,
            data,
            &directories[directories.len() - 1],
            places.config.is_some(),
        )?;
    }
    let name = earlier.map_or_else(|| free_name(&directories), str::to_owned);
    replace(&mark, format!("{UNFINISHED}{name}\n{log}\n").as_bytes()).map_err(failed(&mark))?;
    for (directory, files) in directories.iter().zip(&moves) {
        let aside = directory.join(&name);
        move_into(&aside, files).map_err(failed(&aside))?;
    }
    fs::remove_file(&mark)
        .and_then(|()| sync_name(&mark))
        .map_err(failed(&mark))?;
    print::out(|out| {
        let mut all = directories.iter();
        all.try_for_each(|it| writeln!(out, "the old files are in {}", it.join(&name).display()))
    })
}

/// Refuses directories that hold only half of a server's data, which would keep that server from starting afterwards.
fn check_pair(
    given: &SetAside,
    data: &Path,
    log: &Path,
    is_configured: bool,
) -> Result<(), Failure> {
    let is_log_named = is_configured || given.place.log_dir.is_some();
    if log != data && DataDir::is_used(log) {
        bail!(DataDirectory: "{} is a data directory, not a log directory, so nothing was moved: check --log-dir", log.display());
    }
    if DataDir::is_used(data) && !DataDir::has_log(log) && !given.ignore_missing_log {
        bail!(DataDirectory: "{} has no log, so nothing was moved: name the log directory with --log-dir, and check that its \
            volume is mounted; if the log is lost, pass --ignore-missing-log", log.display());
    }
    // A data directory that has lost its identity still has a snapshot, or the files of an interrupted move.
    let is_of_data =
        |name: &str| is_stored_file(name) && !name.contains(".log") && !name.contains("reserve");
    let has_data = entries(data)?.iter().any(|(_, name)| is_of_data(name));
    if !is_log_named && !has_data && DataDir::has_log(data) {
        bail!(DataDirectory: "{} has only a log, so nothing was moved: name the data directory, with --log-dir {}; if it is \
            the data directory too, pass it as both", data.display(), shell_word(data.display()));
    }
    Ok(())
}

fn entries(directory: &Path) -> Result<Vec<(PathBuf, String)>, Failure> {
    let entry = |entry: io::Result<fs::DirEntry>| {
        entry.map(|it| (it.path(), it.file_name().to_string_lossy().into_owned()))
    };
    let entries = fs::read_dir(directory).and_then(|all| all.map(entry).collect());
    let mut entries: Vec<_> = entries.map_err(failed(directory))?;
    entries.sort();
    Ok(entries)
}

fn movable(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = entries(directory)?.into_iter();
    let is_data = |path: &Path, name: &str| match name {
        // The file that keeps etcd from starting after a migration. A directory of that name is the operator's.
        "proxy" => path.is_file(),
        _ => is_stored_file(name) || DATA.contains(&name),
    };
    let moved = entries.filter(|(path, name)| is_data(path, name));
    Ok(moved.map(|(path, _)| path).collect())
}

/// Takes the lock that a server holds.
fn lock(directory: &Path) -> Result<File, Failure> {
    let path = directory.join(LOCK);
    ensure_file(&path, 0o600);
    let file = File::options().append(true).create(true).open(&path);
    let file = file.map_err(failed(&path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            bail!(DataDirectory: "{} is in use, so nothing was moved: stop the server first; with the Helm chart, list its pod \
                in maintenance.pods and delete the pod", directory.display())
        }
        Err(TryLockError::Error(error)) => Err(failed(&path)(error)),
    }
}

fn free_name(directories: &[PathBuf]) -> String {
    let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let first = format!("{PREFIX}{}", time.replace(['-', ':'], ""));
    let numbered = (2_u64..).map(|number| format!("{first}-{number}"));
    let mut names = std::iter::once(first.clone()).chain(numbered);
    let free = names.find(|name| directories.iter().all(|it| !it.join(name).exists()));
    free.unwrap_or_default()
}

/// Returns true for a name such as `set-aside-20261220T100838Z` or `set-aside-20261220T100838Z-2`.
pub(super) fn is_aside(name: &str) -> bool {
    let shape = name.replace(|letter: char| letter.is_ascii_digit(), "0");
    let suffix = shape
        .strip_prefix(PREFIX)
        .and_then(|it| it.strip_prefix("00000000T000000Z"));
    suffix.is_some_and(|it| it.is_empty() || it.trim_end_matches('0') == "-")
}

fn move_into(aside: &Path, files: &[PathBuf]) -> io::Result<()> {
    create_directories(aside, 0o700)?;
    for file in files {
        let to = aside.join(file.file_name().unwrap_or_default());
        match file.parent().filter(|_| file.ends_with(SUBFOLDER)) {
            Some(directory) => move_zookeeper_files(directory, &to).map(drop)?,
            None => fs::rename(file, to)?,
        }
    }
    File::open(aside)?.sync_all()?;
    sync_name(aside)
}

fn purge(directories: &[PathBuf], deletes: bool) -> Result<(), Failure> {
    // The name of the directory that an interrupted move is filling is in the mark, or in the name of the old identity.
    let mut unfinished = fs::read_to_string(directories[0].join(UNUSABLE)).unwrap_or_default();
    let names = entries(&directories[0])?.into_iter().map(|(_, name)| name);
    unfinished.extend(names.filter(|name| is_stored_file(name)));
    if unfinished.contains(PREFIX) {
        bail!(DataDirectory: "data is still being set aside in {}, so nothing was deleted: run the command without --purge, \
            or wait for the server to start", directories[0].display());
    }
    for directory in directories {
        let found = entries(directory)?.into_iter();
        for (path, _) in found.filter(|(path, name)| is_aside(name) && path.is_dir()) {
            if deletes {
                fs::remove_dir_all(&path).map_err(failed(&path))?;
            }
            let verb = if deletes {
                "deleted"
            } else {
                "--yes would delete"
            };
            print::out(|out| writeln!(out, "{verb} {}", path.display()))?;
        }
    }
    Ok(())
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> Failure {
    move |error| failure!(DataDirectory: "{}: {error}: check its permissions and the disk, and run the command again", path.display())
}
