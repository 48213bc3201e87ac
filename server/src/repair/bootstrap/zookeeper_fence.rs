//! Keeps Apache ZooKeeper from starting on files that this server's data have superseded.
//!
//! ZooKeeper's directory `version-2` is renamed, and a link that leads to no directory takes its place. ZooKeeper then exits at
//! startup, whatever its `dataLogDir` holds. Readers still find the files through [`subfolder`]. `quorate export` removes the link.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_zookeeper_files::{FENCED_SUBFOLDER, SUBFOLDER, subfolder};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::storage::file::sync_name;

/// The directory in `dataDir` that holds an export until it is complete.
pub const UNFINISHED_EXPORT: &str = "zookeeper-export.tmp";

/// Fences `data_dir`, unless it is fenced already. Returns true if that has changed anything.
pub(super) fn raise(data_dir: &Path, wall_ms: i64) -> io::Result<bool> {
    let (theirs, kept) = (data_dir.join(SUBFOLDER), data_dir.join(FENCED_SUBFOLDER));
    let has_directory = theirs.is_dir();
    if !has_directory && theirs.symlink_metadata().is_ok() {
        return Ok(false);
    }
    // An export or a `set-aside` of an earlier release leaves this behind, and it must not count as ZooKeeper's latest data.
    if kept.is_dir() {
        fs::rename(&kept, name_for_old_files(data_dir, wall_ms / 1000))?;
    } else if kept.symlink_metadata().is_ok() {
        fs::remove_file(&kept)?;
    }
    if has_directory {
        // With an exchange, no crash leaves a directory in which ZooKeeper would start empty. Not every file system has one.
        create(&kept)?;
        if renameat_with(CWD, &theirs, CWD, &kept, RenameFlags::EXCHANGE).is_err() {
            fs::remove_file(&kept)?;
            fs::rename(&theirs, &kept)?;
            create(&theirs)?;
        }
    } else {
        create(&theirs)?;
    }
    sync_name(&theirs)?;
    Ok(true)
}

/// The export of release 0.5.1 gives its files to the owner of `version-2` unless that is root, and cannot replace a link without a
/// target. A plain file would belong to this server's user, so the link names a file that the export itself creates first.
fn create(path: &Path) -> io::Result<()> {
    let target = PathBuf::from_iter([UNFINISHED_EXPORT, SUBFOLDER, "currentEpoch"]);
    symlink(target, path).or_else(|_| fs::File::create_new(path).map(drop))
}

/// Moves ZooKeeper's files in `directory` to `to`, and removes any fence. Without such files, it moves whatever has their name,
/// and returns false.
///
/// # Errors
///
/// The operating system's.
pub fn move_zookeeper_files(directory: &Path, to: &Path) -> io::Result<bool> {
    let (theirs, files) = (directory.join(SUBFOLDER), subfolder(directory));
    let has_files = files.is_dir();
    if has_files && files != theirs {
        fs::remove_file(&theirs)?;
    }
    match fs::rename(if has_files { files } else { theirs }, to) {
        Err(error) if has_files || error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(has_files),
    }
}

/// Returns an unused path `version-2-before-TIMESTAMP` in `directory`.
pub fn name_for_old_files(directory: &Path, since_1970_s: i64) -> PathBuf {
    let mut paths = (since_1970_s..).map(|it| directory.join(format!("{SUBFOLDER}-before-{it}")));
    let unused = paths.find(|path| path.symlink_metadata().is_err());
    unused.unwrap_or_default()
}
