//! Gives exported files to ZooKeeper's user, who need not own the data directory any more.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use quorate_server::system::ownership::change_owner;
use quorate_zookeeper_files::SUBFOLDER;
use rustix::fs::{Dir, Mode, OFlags, open, openat};

use crate::commands::set_aside::is_aside;

/// Returns ZooKeeper's last directory in `data`, even if it has been moved aside, or else `data` itself. Those of root are
/// skipped, because an earlier release's export may have created them.
pub(super) fn previous(data: &Path) -> Option<Metadata> {
    let entries = fs::read_dir(data).into_iter().flatten().flatten();
    let moved = entries.filter_map(|entry| match entry.file_name().to_str()? {
        name if is_aside(name) => Some(entry.path().join(SUBFOLDER)),
        name => name.starts_with(SUBFOLDER).then(|| entry.path()),
    });
    let mut paths: Vec<PathBuf> = moved.collect();
    paths.sort();
    paths.push(data.join(SUBFOLDER));
    // Not a fence, which belongs to the server.
    paths.retain(|path| path.is_dir());
    let newest_first = paths.iter().rev().map(PathBuf::as_path).chain([data]);
    let mut found = newest_first.filter_map(|path| fs::metadata(path).ok());
    found.find(|it| it.uid() != 0)
}

/// Gives a new directory and its files the owner and group of `previous`, and the directory its mode, whatever the umask is.
///
/// The server's user can replace the directory or its entries meanwhile, so this opens it once and follows no link.
pub(super) fn hand_over(path: &Path, previous: &Metadata) -> io::Result<()> {
    let give = |file: &File, path: &Path, mode| {
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        change_owner(file, path, previous.uid(), previous.gid())
    };
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let directory = File::from(open(path, flags | OFlags::DIRECTORY, Mode::empty())?);
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name == "." || name == ".." {
            continue;
        }
        let file = File::from(openat(&directory, name, flags, Mode::empty())?);
        let found = file.metadata()?;
        if found.is_file() && found.nlink() == 1 {
            give(&file, &path.join(name), 0o640)?;
        }
    }
    give(&directory, path, previous.mode() & 0o2775 | 0o700)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_handed_over_through_a_link() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        let mode = |name| fs::metadata(at(name)).unwrap().mode() & 0o777;
        for name in ["private", "exported"] {
            fs::create_dir(at(name)).unwrap();
            let file = File::create_new(at(name).join("file")).unwrap();
            file.set_permissions(fs::Permissions::from_mode(0o400))
                .unwrap();
        }
        let previous = fs::metadata(root.path()).unwrap();
        std::os::unix::fs::symlink(at("private"), at("link")).unwrap();
        hand_over(&at("link"), &previous).unwrap_err();
        fs::hard_link(at("private/file"), at("exported/linked")).unwrap();
        hand_over(&at("exported"), &previous).unwrap();
        assert_eq!(mode("private/file"), 0o400);
        assert_eq!(mode("exported/file"), 0o640);
    }
}
