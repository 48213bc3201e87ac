//! The file that a backup is written to until it is complete.
//!
//! A lock on it tells one that is being written from one that a killed process has left behind.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::name;
use super::save::SaveError;
use crate::storage::Identity;
use crate::system::ownership;

/// Removed unless it is [renamed](Temporary::rename).
pub(super) struct Temporary {
    pub(super) path: PathBuf,
    pub(super) file: File,
    is_done: bool,
}

impl Temporary {
    /// Takes over what a killed process has left, but nothing that another one writes to.
    pub(super) fn create(target: &Path) -> Result<Self, SaveError> {
        let mut path = target.as_os_str().to_owned();
        path.push(name::TEMPORARY_SUFFIX);
        let path = PathBuf::from(path);
        let failed = |source| SaveError::Write {
            path: path.clone(),
            source,
        };
        let mut options = OpenOptions::new();
        // It has what ACLs keep from others, and digests of passwords.
        options.read(true).write(true).create(true).mode(0o600);
        ownership::ensure_file(&path, 0o600);
        let file = options.truncate(false).open(&path).map_err(failed)?;
        if !is_ours(&file, &path).map_err(failed)? {
            return Err(SaveError::Busy { path });
        }
        file.set_len(0).map_err(failed)?;
        Ok(Self {
            path,
            file,
            is_done: false,
        })
    }

    pub(super) fn rename(mut self, path: &Path) -> io::Result<()> {
        fs::rename(&self.path, path)?;
        self.is_done = true;
        Ok(())
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.is_done
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove a temporary file");
        }
    }
}

/// Locks the file, unless another process is writing to it, or has just given it its name: then it is a
/// complete backup.
fn is_ours(file: &File, path: &Path) -> io::Result<bool> {
    // Some network file systems have no locks.
    if let Err(fs::TryLockError::WouldBlock) = file.try_lock() {
        return Ok(false);
    }
    let ours = file.metadata()?;
    let is_same = |found: fs::Metadata| (found.dev(), found.ino()) == (ours.dev(), ours.ino());
    Ok(fs::metadata(path).is_ok_and(is_same))
}

/// Removes what is left in a folder of backups during which a process was killed.
pub(super) fn remove_abandoned(folder: &Path, identity: Identity) {
    for path in name::all_of(identity, folder) {
        if !path.to_string_lossy().ends_with(name::TEMPORARY_SUFFIX) {
            continue;
        }
        let is_abandoned = File::open(&path).and_then(|file| is_ours(&file, &path));
        if is_abandoned.unwrap_or(false)
            && let Err(error) = fs::remove_file(&path)
        {
            tracing::warn!(%error, path = %path.display(), "cannot delete an unfinished backup");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whoever has opened it before it was renamed must not write to it after.
    #[test]
    fn a_file_that_was_finished_meanwhile_is_nobodys_to_write_to() {
        let folder = tempfile::TempDir::new().unwrap();
        let target = folder.path().join("one.tar");
        let first = Temporary::create(&target).unwrap();
        let second = File::open(&first.path).unwrap();
        let path = first.path.clone();
        assert!(!is_ours(&second, &path).unwrap(), "it is locked");
        first.rename(&target).unwrap();
        assert!(!is_ours(&second, &path).unwrap(), "it has its name");
    }
}
