//! Gives the files that root creates to the user of their directory, so that a server can use them after `sudo quorate ...`.
//!
//! A file changes its owner when it is created, so an interrupted command leaves usable files too. Existing files never do, and
//! no link is followed, because the directory's user could point one anywhere. If the file system or a missing capability
//! prevents the change, the file stays root's.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;

use rustix::fs::{Access, Mode, OFlags, access};
use rustix::process::geteuid;

/// The file that a server locks in each of its directories.
pub(crate) const LOCK: &str = "lock";
/// Marks a directory that many users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Creates a file that must not exist, and opens it to read and write.
///
/// # Errors
///
/// The operating system's.
pub fn create_file(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(mode);
    let file = options.open(path)?;
    inherit_owner(&file, path);
    Ok(file)
}

/// Creates a file if it is missing. The caller opens it next, and gets any error there.
pub fn ensure_file(path: &Path, mode: u32) {
    create_file(path, mode).ok();
}

/// Creates a directory and its parents, unless they exist.
///
/// # Errors
///
/// The operating system's.
pub fn create_directories(path: &Path, mode: u32) -> io::Result<()> {
    let is_missing = |it: &&Path| *it != Path::new("") && !it.exists();
    if let Some(parent) = path.parent().filter(is_missing) {
        create_directories(parent, mode)?;
    }
    match create_directory(path, mode) {
        Err(_) if path.join(".").is_dir() => Ok(()),
        created => created,
    }
}

/// Creates one directory, which must not exist.
pub(crate) fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new().mode(mode).create(path)?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if let Ok(directory) = rustix::fs::open(path, flags, Mode::empty()) {
        inherit_owner(&directory.into(), path);
    }
    Ok(())
}

/// If this process is root's, gives `file`, which it has just created at `path`, to the user of that directory.
pub fn inherit_owner(file: &File, path: &Path) {
    if geteuid().is_root()
        && let Some(user) = path.parent().and_then(user_of)
        && fchown(file, Some(user.uid()), Some(user.gid())).is_ok()
        // Without CAP_DAC_OVERRIDE, root has just lost its access.
        && access(path, Access::READ_OK | Access::WRITE_OK).is_err()
    {
        fchown(file, Some(0), None).ok();
    }
}

/// A server can use another user's directory through its group. Its lock file then shows which user it runs as.
fn user_of(directory: &Path) -> Option<Metadata> {
    let own = fs::metadata(directory.join(".")).ok();
    let own = own.filter(|it| it.mode() & STICKY == 0)?;
    let lock = fs::symlink_metadata(directory.join(LOCK)).ok();
    let lock = lock.filter(Metadata::is_file);
    lock.into_iter().chain([own]).find(|it| it.uid() != 0)
}
