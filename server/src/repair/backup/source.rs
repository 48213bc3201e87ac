//! Collects the files for a backup from a server that may be running.
//!
//! Snapshots never change once they have their name, and the log is append-only, but both are
//! removed when newer snapshots exist. All files are therefore opened first, and then stay readable
//! for as long as the backup takes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::save::SaveError;
use crate::repair::offline::{Folders, Part, ZxidBase};
use crate::storage::data_dir::IDENTITY_FILE;
use crate::storage::file::File;
use crate::storage::log::{StoredLog, inspect};
use crate::storage::{Identity, StorageError};

/// A server removes files once for each snapshot that it takes, and writes no faster than its log is read, so one more
/// attempt is nearly always enough.
const ATTEMPTS: usize = 10;

/// The files of one server at one moment.
#[derive(Debug)]
pub struct Source {
    data_dir: PathBuf,
    pub(super) identity: Identity,
    /// The last entry's zxid.
    pub(super) zxid: i64,
    pub(super) files: Vec<SourceFile>,
}

/// Which snapshots a source includes besides the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Older {
    None,
    /// The one at the beginning of the log.
    Oldest,
    All,
}

/// The immutable prefix of a file.
#[derive(Debug)]
pub(super) struct SourceFile {
    pub(super) path: PathBuf,
    pub(super) part: Part,
}

impl SourceFile {
    fn new(path: &Path, file: Arc<dyn File>, length: u64, written: u64) -> Self {
        let part = Part {
            file,
            start: 0,
            stored: written,
            length,
        };
        let path = path.to_owned();
        Self { path, part }
    }

    pub(super) fn name(&self) -> String {
        let name = self.path.file_name().and_then(|name| name.to_str());
        name.expect("a server's files have plain names").to_owned()
    }
}

impl Source {
    /// Finds the files in these directories, locked or not.
    ///
    /// # Errors
    ///
    /// [`SaveError`]: they belong to no server, to one that has not joined its ensemble yet, or are
    /// damaged.
    pub fn open(folders: &Folders) -> Result<Self, SaveError> {
        Ok(Self::open_with(folders, Older::None)?.0)
    }

    /// Like [`Source::open`], with the snapshot from which every moment of the log can be replayed.
    ///
    /// # Errors
    ///
    /// As [`Source::open`].
    pub fn with_history(folders: &Folders) -> Result<Self, SaveError> {
        Ok(Self::open_with(folders, Older::Oldest)?.0)
    }

    pub(crate) fn with_all_snapshots(folders: &Folders) -> Result<(Self, StoredLog), SaveError> {
        Self::open_with(folders, Older::All)
    }

    fn open_with(folders: &Folders, older: Older) -> Result<(Self, StoredLog), SaveError> {
        let mut before = String::new();
        for _ in 1..ATTEMPTS {
            match Self::find(folders, older) {
                // Concurrent writes and removals may look like damage. Real damage gives the same
                // error twice.
                Err(SaveError::Storage(error)) if error.to_string() != before => {
                    tracing::debug!(%error, "cannot read the data, possibly because the server is writing; retrying");
                    before = error.to_string();
                }
                found => return found,
            }
        }
        Self::find(folders, older)
    }

    fn find(folders: &Folders, older: Older) -> Result<(Self, StoredLog), SaveError> {
        let data_dir = folders.data().to_owned();
        let Some(identity) = folders.identity() else {
            return Err(SaveError::Nobodys { data_dir });
        };
        if folders.is_joining()? {
            return Err(SaveError::Joining { data_dir });
        }
        // Read the log first: snapshots that are listed later cover at least what it has purged.
        let written = inspect::written(&**folders.disk(), folders.log(), identity)?;
        let log = written.log.state();
        let purged = log.purged.map(|purged| purged.index);
        let snapshot = folders
            .snapshots()?
            .open_latest(|last| last.map(|last| last.index) >= purged)?;
        let base = match &snapshot {
            Some(snapshot) => ZxidBase::of_snapshot(snapshot).ok_or_else(|| {
                let what = "the snapshot does not record its base zxid";
                StorageError::damaged(snapshot.path(), 0, what)
            })?,
            None if purged.is_none() => ZxidBase::new(0),
            None => {
                return Err(SaveError::Storage(StorageError::Missing {
                    path: data_dir,
                    what: "a snapshot that covers the purged log entries".to_owned(),
                }));
            }
        };
        let covered = snapshot.as_ref().and_then(|snapshot| snapshot.info().last);
        let last = log.last.max(covered).map_or(0, |last| last.index);
        let mut files = vec![identity_file(folders)?];
        let mut snapshots = Vec::new();
        if older != Older::None {
            let store = folders.snapshots()?;
            let usable = store.list()?.into_iter().flatten().rev().filter(|found| {
                let last = found.info().last;
                last.map(|last| last.index) >= purged && last < covered
            });
            snapshots = match older {
                Older::All => usable.collect(),
                _ => usable
                    .filter(|found| store.verify(found).is_ok())
                    .take(1)
                    .collect(),
            };
        }
        files.extend(snapshots.into_iter().chain(snapshot).map(|found| {
            let length = found.length();
            SourceFile::new(found.path(), found.file(), length, length)
        }));
        let segments = written.segments.into_iter();
        files
            .extend(segments.map(|found| {
                SourceFile::new(&found.path, found.file, found.length, found.written)
            }));
        let source = Self {
            data_dir,
            identity,
            zxid: base.zxid(last).0,
            files,
        };
        Ok((source, written.log))
    }

    /// The identity of the server that owns the files.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// How many bytes are to be copied.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.part.stored).sum()
    }

    /// Presents the files as the directories of a stopped server, to be read without copying.
    ///
    /// # Errors
    ///
    /// [`StorageError`]: the identity cannot be read.
    pub fn folders(&self) -> Result<Folders, StorageError> {
        let parts = self.files.iter();
        let parts = parts.map(|file| (file.name(), file.part.clone()));
        Folders::of_parts(&self.data_dir, parts.collect())
    }
}

fn identity_file(folders: &Folders) -> Result<SourceFile, StorageError> {
    let path = folders.data().join(IDENTITY_FILE);
    let failed = |operation| StorageError::during(operation, &path);
    let file = folders.disk().open(&path).map_err(failed("open"))?;
    let length = file.length().map_err(failed("read"))?;
    Ok(SourceFile::new(&path, file, length, length))
}
