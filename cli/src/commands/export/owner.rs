//! Gives exported files to ZooKeeper's user, who need not own the data directory any more.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use quorate_server::internal::change_owner;
use quorate_zookeeper_files::SUBFOLDER;
use rustix::fs::{Mode, OFlags, open};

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
    let newest_first = paths.iter().rev().map(PathBuf::as_path).chain([data]);
    let mut found = newest_first.filter_map(|path| fs::metadata(path).ok());
    found.find(|it| it.uid() != 0)
}

/// Gives a new directory and its files the owner and the read access of `previous`, whatever the umask is.
pub(super) fn hand_over(directory: &Path, previous: &Metadata) -> io::Result<()> {
    let give = |path: &Path, mode| {
        let file = File::from(open(
            path,
            OFlags::NOFOLLOW | OFlags::CLOEXEC,
            Mode::empty(),
        )?);
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        change_owner(&file, path, previous)
    };
    for entry in fs::read_dir(directory)? {
        give(&entry?.path(), previous.mode() & 0o044 | 0o600)?;
    }
    give(directory, previous.mode() & 0o2775 | 0o700)
}
