//! Whether the files of an open log are still where a later start will look for them.
//!
//! A file that was deleted can be written to for as long as it is open, and nothing fails: all that
//! is acknowledged then is lost with the process. The same goes for a folder that was moved or
//! replaced, and for a volume that was unmounted lazily or mounted again. So from time to time the
//! open files are compared with those at their paths.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::super::StorageError;
use super::super::file::File;
use super::{Shared, segment};

impl Shared {
    /// The path of a file that is no longer there, if there is one.
    pub(super) fn find_lost(&self) -> Option<PathBuf> {
        let open: Vec<_> = {
            let inner = self.inner.lock();
            let path = |sequence: &u64| self.folder.join(segment::name(*sequence));
            let segments = inner.files.iter();
            let segments = segments.map(|(sequence, file)| (path(sequence), file.clone()));
            segments.chain(inner.watched.iter().cloned()).collect()
        };
        let is_lost = |file: &dyn File, path: &PathBuf| match file.is_at(path) {
            Ok(is_there) => !is_there,
            // Whoever may not look, or cannot at the moment, knows nothing.
            Err(error) => {
                tracing::debug!(%error, path = %path.display(), "cannot check that a file still exists");
                false
            }
        };
        let mut lost = open
            .into_iter()
            .filter(|(path, file)| is_lost(&**file, path));
        lost.next().map(|(path, _)| path)
    }

    /// The folder of the log, and those of the other files that it looks after.
    pub(super) fn folders(&self) -> BTreeSet<PathBuf> {
        let inner = self.inner.lock();
        let others = inner.watched.iter().filter_map(|(path, _)| path.parent());
        let others = others.map(Path::to_owned);
        others.chain([self.folder.clone()]).collect()
    }

    /// Refuses a file system that takes no writes any more: without any to do nobody would notice.
    pub(super) fn check_writable(&self) -> Result<(), StorageError> {
        let room = self.disk.room(&self.folder);
        match room.is_some_and(|room| room.is_read_only) {
            true => {
                let error = std::io::ErrorKind::ReadOnlyFilesystem.into();
                Err(StorageError::io("write to", &self.folder, error))
            }
            false => Ok(()),
        }
    }
}
