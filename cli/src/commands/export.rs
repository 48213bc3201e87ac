//! `quorate export`: exports a stopped server's data for Apache ZooKeeper, or any server's data as
//! JSON Lines.

mod jsonl;
mod keys;
mod owner;

use std::convert::Infallible;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;
use quorate_server::repair::bootstrap::zookeeper::note_exported;
use quorate_server::repair::bootstrap::zookeeper_fence::{
    UNFINISHED_EXPORT, move_zookeeper_files, name_for_old_files,
};
use quorate_server::repair::bootstrap::{End, RecoveredData};
use quorate_server::repair::offline::Folders;
use quorate_server::storage::file::sync_name;
use quorate_server::system::clock::{Clock as _, SystemClock};
use quorate_server::system::ownership::create_directories;
use quorate_zookeeper_files::{Exported, SUBFOLDER, export};
use rustix::process::geteuid;

use crate::shared::files::{self, Place, Places};
use crate::shared::past::When;
use crate::shared::users::name_of;
use crate::{Exit, Failure, print};

/// Export a server's data for Apache ZooKeeper or as JSON Lines
#[derive(clap::Args)]
#[command(mut_arg("DIR", |dir| dir.help("Data directory, or the zoo.cfg that names it; with --format jsonl, also a \
    backup file or an archive directory")), after_help = "Examples:\n  \
    quorate export zoo.cfg\n  \
    quorate export /var/lib/quorate --to /tmp/standalone-copy\n  \
    quorate export zoo.cfg --format jsonl --path /app | diff yesterday.jsonl -\n  \
    quorate export zoo.cfg --format jsonl --path etcd:/app/ --at '1h ago'\n\n\
    After a migration, ZooKeeper cannot start until you export. To roll back to it, stop all servers, then export each server's data as root and without --to, which gives the new \
    version-2 the owner of the previous one, or else of the directory. \
    Start ZooKeeper with the same zoo.cfg; clients resume their sessions. The previous contents of version-2 are kept \
    next to it. Running 'quorate serve zoo.cfg' later migrates the data again, including everything ZooKeeper has \
    written since.\n\n\
    --format jsonl also works while the server is running. Each line holds the path, data, ACL and stat of one znode; \
    binary data is base64-encoded. 'quorate import' reads this format.\n\n\
    Exit codes:\n  \
    0  success\n  \
    2  invalid arguments or configuration\n  \
    3  the data files are unusable, a server is using them, or a restored member has not run yet\n  \
    6  the moment is not retained")]
pub(crate) struct Export {
    #[command(flatten)]
    place: Place,
    /// Empty directory to use as ZooKeeper's dataDir instead of the current one; with --format jsonl, a new file to
    /// write instead of standard output
    #[arg(long, value_name = "PLACE")]
    to: Option<PathBuf>,
    /// zookeeper writes a snapshot for ZooKeeper 3.5 to 3.9; jsonl writes one JSON object per znode
    #[arg(long, value_name = "FORMAT", value_parser = ["zookeeper", "jsonl"], default_value = "zookeeper")]
    format: String,
    /// With --format jsonl, export only this subtree, or the keys with a prefix for etcd:PREFIX
    #[arg(long, value_name = "PATH", default_value = "/")]
    path: String,
    #[command(flatten)]
    when: When,
}

pub(crate) fn run(given: &Export) -> Result<(), Failure> {
    if given.format == "jsonl" {
        return jsonl::run(given);
    }
    if given.when.moment().is_some() {
        bail!(Usage: "--at and --before require --format jsonl; for ZooKeeper's format, run 'quorate snapshot restore' with them \
            first, and export the result");
    }
    let unusable = |error: &dyn std::fmt::Display| Failure::new(Exit::DataDirectory, error);
    let places = given.place.find()?;
    let folders = places.lock()?;
    let recovered = RecoveredData::read(&folders).map_err(|error| unusable(&error))?;
    files::refuse_old(&places, Some(Zxid(recovered.holdings().zxid)))?;
    // A bare snapshot file never had a log, so a missing log is not damage.
    if let End::Damaged { why, .. } = &recovered.holdings().end
        && folders.identity().is_some()
    {
        bail!(DataDirectory: "nothing was exported, because writes would be missing: {why}; pass --log-dir if the log is \
            elsewhere, or export another server; to accept the loss, run `quorate recover` first");
    }
    let last = recovered.last_change();
    refuse_unstarted_member(&recovered, &folders, &places)?;
    let state = recovered.into_zookeeper_state();
    let keys = state
        .kv()
        .filter(|store| !store.is_unused())
        .map(quorate_state::kv::Store::key_count);
    let state = { state }.view();
    let (exported, replaced) = match &given.to {
        Some(to) => {
            let is_new = !to.exists();
            create_directories(to, 0o777).map_err(|error| unmoved(to, &error))?;
            let previous = owner::previous(to);
            let exported = export(&state, to, &|_, _| {}).map_err(|error| unusable(&error))?;
            let theirs = to.join(SUBFOLDER);
            hand_over(&theirs, previous.as_ref());
            for folder in [Some(&theirs), is_new.then_some(to)].into_iter().flatten() {
                sync_name(folder).map_err(|error| unmoved(folder, &error))?;
            }
            (exported, Vec::new())
        }
        None => {
            let unfinished = places.data.join(UNFINISHED_EXPORT);
            forget(&unfinished)?;
            create_directories(&unfinished.join(SUBFOLDER), 0o777)
                .map_err(|error| unmoved(&unfinished, &error))?;
            let exported = export(&state, &unfinished, &|_, _| {});
            let exported = exported.map_err(|error| unusable(&error))?;
            // Record the export so that the next startup can detect whether ZooKeeper has written.
            // This must come first, because ZooKeeper's files count as stale until then.
            note_exported(&places.data, last, exported.last_zxid).map_err(files::unusable)?;
            let replaced = replace(&places, &unfinished)?;
            let name = exported.file.file_name().unwrap_or_default();
            let file = places.data.join(SUBFOLDER).join(name);
            (Exported { file, ..exported }, replaced)
        }
    };
    if let Some(keys) = keys {
        say!(err: "quorate: {keys} etcd keys are not exported, nor are etcd users and roles. If you return to Quorate \
            after ZooKeeper has written, the etcd API starts empty, at revision 1, with authentication disabled: run \
            'quorate snapshot save' to keep them");
    }
    let Ok(()) = state.for_each_znode(|path, znode| {
        if i32::try_from(znode.children_created).is_err() {
            say!(err: "warning: the sequence counter of {path} is {}, but ZooKeeper's ends at {}, so locks and queues there \
                will not work: delete {path} and create it again before clients use it", znode.children_created, i32::MAX);
        }
        Ok::<_, Infallible>(())
    });
    print::out(|out| print(&exported, &replaced, out))
}

/// Rejects an ensemble member that has not run since its restore. No zxid ranks a restored backup
/// both above the servers that it replaces and below those that have continued from it.
fn refuse_unstarted_member(
    recovered: &RecoveredData,
    folders: &Folders,
    places: &Places,
) -> Result<(), Failure> {
    // ZooKeeper cannot be a member without `myid`.
    let may_have_peers = match &places.config {
        Some(config) => config.is_ensemble(),
        None => places.server_id().is_some(),
    };
    if may_have_peers
        && recovered
            .is_unstarted_member(folders)
            .map_err(files::unusable)?
    {
        bail!(DataDirectory: "nothing was exported, because this server has not run since its restore, so ZooKeeper could elect \
            the wrong data: start Quorate on all servers to finish the restore, then stop them and export; if the peers have \
            already served the restored data, you can instead empty this server with `quorate set-aside`");
    }
    Ok(())
}

/// Gives `directory` to its previous owner, which only root can do. The output names the resulting
/// owner, so a failure is only a warning.
fn hand_over(directory: &Path, previous: Option<&fs::Metadata>) {
    if let Some(previous) = previous.filter(|_| geteuid().is_root())
        && let Err(error) = owner::hand_over(directory, previous)
    {
        say!(err: "warning: cannot give {SUBFOLDER} to user {}: {error}", name_of(previous.uid()));
    }
}

/// Removes the leftovers of an interrupted export.
fn forget(folder: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unmoved(folder, &error)),
        _ => Ok(()),
    }
}

/// Moves the new files to where ZooKeeper reads them. Returns the new locations of its old files.
fn replace(places: &Places, unfinished: &Path) -> Result<Vec<PathBuf>, Failure> {
    let (new, previous) = (unfinished.join(SUBFOLDER), owner::previous(&places.data));
    hand_over(&new, previous.as_ref());
    let mut replaced = Vec::new();
    let seconds = SystemClock::new().wall_ms() / 1000;
    // The data and log directories may be the same.
    for folder in [&places.data, &places.log] {
        let aside = name_for_old_files(folder, seconds);
        let moved = move_zookeeper_files(folder, &aside);
        if moved.map_err(|error| unmoved(&folder.join(SUBFOLDER), &error))? {
            replaced.push(aside);
        }
    }
    let theirs = places.data.join(SUBFOLDER);
    fs::rename(&new, &theirs).map_err(|error| unmoved(&new, &error))?;
    // ZooKeeper's user may lack permission to create the log subdirectory.
    let logs = places.log.join(SUBFOLDER);
    if geteuid().is_root() && previous.is_some() && fs::create_dir(&logs).is_ok() {
        hand_over(&logs, previous.as_ref());
    }
    // Without a sync, a power loss could restore the old files after success was reported.
    for folder in [&places.data, &places.log] {
        sync_name(&folder.join(SUBFOLDER)).map_err(|error| unmoved(folder, &error))?;
    }
    forget(unfinished)?;
    Ok(replaced)
}

/// Returns the failure for a file or directory that cannot be created, moved, synced or deleted.
fn unmoved(path: &Path, error: &io::Error) -> Failure {
    failure!(DataDirectory: "cannot create, move, sync or delete {} ({error}): run the export again before you start ZooKeeper",
        path.display())
}

fn print(exported: &Exported, replaced: &[PathBuf], out: &mut dyn Write) -> io::Result<()> {
    say!(out: "exported {} znodes and {} sessions, up to zxid {}, to {}", exported.znodes, exported.sessions,
        exported.last_zxid, exported.file.display());
    if let Ok(file) = fs::metadata(&exported.file) {
        say!(out: "the files belong to user {}: if ZooKeeper runs as another user, give that user {SUBFOLDER} in dataDir and \
            dataLogDir with `chown -R`", name_of(file.uid()));
    }
    for folder in replaced {
        say!(out: "ZooKeeper's previous files are in {}", folder.display());
    }
    if exported.lost_sessions > 0 {
        say!(out: "{} sessions were opened on Quorate and cannot be resumed, because ZooKeeper does not know their \
            passwords: their clients need new sessions", exported.lost_sessions);
    }
    if exported.ttl_znodes > 0 {
        say!(out: "{} TTL znodes: ZooKeeper keeps them only with -Dzookeeper.extendedTypesEnabled=true",
            exported.ttl_znodes);
    }
    Ok(())
}
