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
/// Sticky and world-writable: a directory that all users share, such as `/tmp`.
const SHARED: u32 = 0o1002;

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
        Err(_) if path.is_dir() || path == Path::new("") => Ok(()),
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
    {
        change_owner(file, path, &user).ok();
    }
}

/// Gives a new file of root the user and group of `model`.
///
/// # Errors
///
/// The operating system's, also if root lacks the capabilities to keep working with the file. It is still root's then.
pub fn change_owner(file: &File, path: &Path, model: &Metadata) -> io::Result<()> {
    let before = file.metadata()?;
    fchown(file, Some(model.uid()), Some(model.gid()))?;
    // These need CAP_FOWNER and CAP_DAC_OVERRIDE.
    file.set_permissions(before.permissions())
        .and_then(|()| Ok(access(path, Access::READ_OK | Access::WRITE_OK)?))
        .inspect_err(|_| drop(fchown(file, Some(before.uid()), Some(before.gid()))))
}

/// A server can use another user's directory through its group. Its lock file then shows which user it runs as.
fn user_of(directory: &Path) -> Option<Metadata> {
    let own = fs::metadata(directory.join(".")).ok();
    let own = own.filter(|it| it.mode() & SHARED != SHARED)?;
    let lock = fs::symlink_metadata(directory.join(LOCK)).ok();
    let lock = lock.filter(Metadata::is_file);
    lock.into_iter().chain([own]).find(|it| it.uid() != 0)
}
