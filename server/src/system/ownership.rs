//! Gives the files that root creates to the user of their directory, so that a server can use them after `sudo quorate ...`.
//!
//! A file changes its owner when it is created, so an interrupted command leaves usable files too. Existing files never do.
//! The directory's user can replace any part of a path with a link at any time, so the owner comes from the open directory in
//! which the file is found. If the file system or a missing capability prevents the change, the file stays root's.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;

use rustix::fs::{Access, AtFlags, FileType, Mode, OFlags, Stat, access, fstat, open, statat};
use rustix::process::geteuid;

/// The file that a server locks in each of its directories.
pub(crate) const LOCK: &str = "lock";
/// Sticky and world-writable: a directory that all users share, such as `/tmp`.
const SHARED: Mode = Mode::SVTX.union(Mode::WOTH);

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
    if let Ok(directory) = open(path, flags, Mode::empty()) {
        inherit_owner(&directory.into(), path);
    }
    Ok(())
}

/// If this process is root's, gives `file`, which it has just created at `path`, to the user of that directory.
pub fn inherit_owner(file: &File, path: &Path) {
    if geteuid().is_root()
        && let Some(user) = user_of(file, path)
    {
        change_owner(file, path, user.st_uid, user.st_gid).ok();
    }
}

/// Gives a new file of root another user and group.
///
/// # Errors
///
/// The operating system's, also if root lacks the capabilities to keep working with the file. It is still root's then.
pub fn change_owner(file: &File, path: &Path, uid: u32, gid: u32) -> io::Result<()> {
    let before = file.metadata()?;
    fchown(file, Some(uid), Some(gid))?;
    // These need CAP_FOWNER and CAP_DAC_OVERRIDE.
    file.set_permissions(before.permissions())
        .and_then(|()| Ok(access(path, Access::READ_OK | Access::WRITE_OK)?))
        .inspect_err(|_| drop(fchown(file, Some(before.uid()), Some(before.gid()))))
}

/// Returns an entry of the user of the directory that has `file`, or `None` if `path` no longer leads to `file`.
///
/// A server can use another user's directory through its group. Its lock file then shows which user it runs as.
fn user_of(file: &File, path: &Path) -> Option<Stat> {
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let directory = open(path.parent()?.join("."), flags, Mode::empty()).ok()?;
    let entry = |name: &Path| statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW).ok();
    let is_file = |it: &Stat| FileType::from_raw_mode(it.st_mode).is_file();
    let (created, found) = (fstat(file).ok()?, entry(path.file_name()?.as_ref())?);
    let is_same = (created.st_dev, created.st_ino) == (found.st_dev, found.st_ino);
    let own = fstat(&directory).ok()?;
    if !is_same
        || (is_file(&found) && found.st_nlink > 1)
        || Mode::from_raw_mode(own.st_mode).contains(SHARED)
    {
        return None;
    }
    let lock = entry(LOCK.as_ref()).filter(is_file);
    lock.into_iter().chain([own]).find(|it| it.st_uid != 0)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_that_was_created_through_a_link_does_not_belong_to_the_links_replacement() {
        let root = tempfile::tempdir().unwrap();
        let [elsewhere, own] = ["elsewhere", "own"].map(|it| root.path().join(it));
        fs::create_dir(&elsewhere).unwrap();
        std::os::unix::fs::symlink(&elsewhere, &own).unwrap();
        let path = own.join("new");
        let file = File::create_new(&path).unwrap();
        fs::remove_file(&own).unwrap();
        fs::create_dir(&own).unwrap();
        if geteuid().is_root() {
            std::os::unix::fs::chown(&own, Some(54_321), None).unwrap();
        }
        assert!(user_of(&file, &path).is_none());
        fs::hard_link(elsewhere.join("new"), &path).unwrap();
        assert!(user_of(&file, &path).is_none());
        fs::remove_file(elsewhere.join("new")).unwrap();
        assert!(user_of(&file, &path).is_some());
    }
}
