//! Marks a server that has joined an ensemble but has not caught up yet.
//!
//! The first data that the server receives may be old, and list it as the only voter. It must not act on that data,
//! even after a restart: it would become leader with almost no data, and its peers would follow. A marker file
//! therefore exists from before the first data arrives until the log admits this data directory as a member. Until then
//! the server does not stand for election, and `membership::rules::voting` restricts its vote.

use std::path::PathBuf;
use std::sync::Arc;

use super::file::Disk;
use super::{StorageError, small_file};

/// The file is empty, or holds the index of [`Joining::set_rolled_back`], or `TERM INDEX` of [`Joining::begin`], in decimal.
/// Releases up to 0.3.0 read the last form like an empty file.
pub(super) const JOINING_FILE: &str = "joining";

/// The marker file in a server's data directory.
#[derive(Clone, Debug)]
pub struct Joining {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
}

impl Joining {
    pub(super) fn new(disk: Arc<dyn Disk>, folder: PathBuf) -> Self {
        Self { disk, folder }
    }

    /// Whether the server is joining.
    ///
    /// # Errors
    ///
    /// The directory cannot be read.
    pub(crate) fn is_so(&self) -> Result<bool, StorageError> {
        let names = self.disk.list(&self.folder);
        let names = names.map_err(StorageError::during("read", &self.folder))?;
        Ok(names.iter().any(|name| name == JOINING_FILE))
    }

    /// Sets the marker for a new directory. `joined_at` is the term and index of the last entry of the ensemble's only voter.
    pub(crate) fn begin(&self, joined_at: Option<(u64, u64)>) -> Result<(), StorageError> {
        let text = joined_at.map(|(term, index)| format!("{term} {index}"));
        self.write(&text.unwrap_or_default())
    }

    /// Returns the position passed to [`Joining::begin`], while the marker is set.
    pub(crate) fn joined_at(&self) -> Result<Option<(u64, u64)>, StorageError> {
        let text = self.read()?;
        let words = text.split_once(' ');
        Ok(words.and_then(|(term, index)| term.parse().ok().zip(index.parse().ok())))
    }

    /// Sets the marker for a directory that has acknowledged the entries up to `index`, and lost some in a rollback.
    pub(crate) fn set_rolled_back(&self, index: u64) -> Result<(), StorageError> {
        self.write(&index.max(self.lost_up_to()?.unwrap_or(0)).to_string())
    }

    /// Returns the index passed to [`Joining::set_rolled_back`], while the marker is set.
    pub(crate) fn lost_up_to(&self) -> Result<Option<u64>, StorageError> {
        Ok(self.read()?.parse().ok())
    }

    fn read(&self) -> Result<String, StorageError> {
        let bytes = small_file::read(&*self.disk, &self.folder.join(JOINING_FILE))?;
        Ok(String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default())
    }

    fn write(&self, text: &str) -> Result<(), StorageError> {
        small_file::write(
            &*self.disk,
            &self.folder.join(JOINING_FILE),
            text.as_bytes(),
        )
    }

    /// Sets or removes the marker. The change is durable on return.
    ///
    /// # Errors
    ///
    /// The directory cannot be written.
    pub fn set(&self, is_so: bool) -> Result<(), StorageError> {
        if self.is_so()? == is_so {
            return Ok(());
        }
        let path = self.folder.join(JOINING_FILE);
        if is_so {
            let created = self.disk.create(&path).and_then(|file| file.sync_all());
            created.map_err(StorageError::during("create", &path))?;
        } else {
            let removed = self.disk.remove(&path);
            removed.map_err(StorageError::during("remove", &path))?;
        }
        let synced = self.disk.sync_folder(&self.folder);
        synced.map_err(StorageError::during("sync", &self.folder))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::file::RealDisk;

    #[test]
    fn each_stored_form_of_the_marker_has_one_meaning() {
        let directory = tempfile::tempdir().unwrap();
        let joining = Joining::new(Arc::new(RealDisk), directory.path().to_owned());
        let file = directory.path().join(JOINING_FILE);
        let read = || (joining.joined_at().unwrap(), joining.lost_up_to().unwrap());
        for (text, expected) in [
            ("", (None, None)),
            ("17", (None, Some(17))),
            ("2 17", (Some((2, 17)), None)),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(read(), expected);
        }
        joining.begin(None).unwrap();
        assert!(joining.is_so().unwrap() && read() == (None, None));
        joining.begin(Some((3, 4))).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "3 4");
    }
}
