//! Offline inspection of a server's files: their contents, their integrity, and how startup would
//! use them.
//!
//! This module never writes. It predicts startup behaviour with the real startup code.
//! [`Folders::lock`] prevents a server from starting during the inspection, and fails if one is
//! running.

pub mod access;
pub mod check;
pub mod configuration;
pub mod contents;
mod disk;
#[cfg(test)]
pub(crate) mod maker;
pub mod merge;
pub mod replay;
mod sasl_acls;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use self::disk::Part;
use self::disk::ReadOnly;
use crate::raft::snapshot_io;
pub use crate::raft::zxids::ZxidBase;
use crate::storage::data_dir::{Continued, StoredOrigin};
use crate::storage::file::Disk;
use crate::storage::log::inspect::{self, Batch, Outlook, Scanned};
use crate::storage::log::{LogState, StoredLog};
use crate::storage::snapshots::{self, SnapshotStore};
use crate::storage::{DataDir, Identity, StorageError};

/// The directories of one server.
#[derive(Debug)]
pub struct Folders {
    dir: DataDir,
    identity: Option<Identity>,
    /// Closing a file releases its lock.
    _locks: Vec<fs::File>,
}

impl Folders {
    /// Opens the snapshot and log directories, which may be the same, and holds a shared lock on
    /// them until the result is dropped. Other readers are allowed, but no server can start.
    ///
    /// # Errors
    ///
    /// [`StorageError`]: a directory is missing, a server uses it, or its identity is damaged.
    pub fn lock(data: &Path, log: &Path) -> Result<Self, StorageError> {
        let mut locks = Vec::new();
        for folder in [data, log] {
            check_folder(folder)?;
            locks.extend(lock_shared(folder)?);
        }
        let folders = Self::open(Arc::new(ReadOnly::Real), data, log)?;
        Ok(Self {
            _locks: locks,
            ..folders
        })
    }

    /// Opens the directories without locking them. A server may be running, so callers must expect
    /// files to change or disappear at any time, as [`Source`](crate::repair::backup::Source) does.
    ///
    /// # Errors
    ///
    /// As for [`Folders::lock`], except for lock errors.
    pub fn beside_a_server(data: &Path, log: &Path) -> Result<Self, StorageError> {
        for folder in [data, log] {
            check_folder(folder)?;
        }
        Self::open(Arc::new(ReadOnly::Real), data, log)
    }

    /// Opens the directories on `disk` without locking them, for tests and verification.
    ///
    /// # Errors
    ///
    /// As [`Folders::lock`].
    pub fn on(disk: Arc<dyn Disk>, data: &Path, log: &Path) -> Result<Self, StorageError> {
        Self::open(Arc::new(ReadOnly::Of(disk)), data, log)
    }

    /// Opens a virtual directory whose files are byte ranges of other files.
    pub(crate) fn of_parts(
        folder: &Path,
        parts: BTreeMap<String, Part>,
    ) -> Result<Self, StorageError> {
        let disk = ReadOnly::Parts(folder.to_owned(), parts);
        Self::open(Arc::new(disk), folder, folder)
    }

    /// Opens a read-only view of directories that a server has already locked.
    pub(crate) fn of(taken: &DataDir) -> Result<Self, StorageError> {
        let (disk, data, log) = taken.places();
        Self::on(Arc::clone(disk), data, log)
    }

    fn open(disk: Arc<dyn Disk>, data: &Path, log: &Path) -> Result<Self, StorageError> {
        let dir = DataDir::look(disk, data, log)?;
        Ok(Self {
            identity: dir.identity(),
            dir,
            _locks: Vec::new(),
        })
    }

    /// The directory of the snapshots.
    pub fn data(&self) -> &Path {
        self.dir.places().1
    }

    /// The directory of the log.
    pub fn log(&self) -> &Path {
        self.dir.places().2
    }

    /// Returns the server that owns the directories, or `None` if no server has initialised them.
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// Returns the predecessor ensembles of this data.
    pub(crate) fn continued(&self) -> Continued {
        self.dir.continued()
    }

    pub(crate) fn origin(&self) -> Option<StoredOrigin> {
        self.dir.origin()
    }

    /// Returns the read-only disk.
    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        self.dir.places().0
    }

    /// Returns true if the server has yet to catch up with the ensemble that it is joining.
    pub(crate) fn is_joining(&self) -> Result<bool, StorageError> {
        self.dir.joining().is_so()
    }

    /// Opens the snapshot store.
    ///
    /// # Errors
    ///
    /// The directory cannot be read.
    pub fn snapshots(&self) -> Result<SnapshotStore, StorageError> {
        self.snapshots_of(self.identity.map_or(0, |identity| identity.cluster))
    }

    /// Opens a read-only snapshot store in a directory that belongs to no server.
    pub(crate) fn snapshots_in(folder: &Path, cluster: u64) -> Result<SnapshotStore, StorageError> {
        SnapshotStore::open(Arc::new(ReadOnly::Real), folder, cluster)
    }

    fn snapshots_of(&self, cluster: u64) -> Result<SnapshotStore, StorageError> {
        SnapshotStore::open(Arc::clone(self.disk()), self.data(), cluster)
    }

    /// Returns the log as startup would find it, or `None` if there is no log.
    ///
    /// # Errors
    ///
    /// Fails if log recovery at startup would fail.
    pub fn outlook(&self) -> Result<Option<Outlook>, StorageError> {
        match self.identity {
            Some(identity) => inspect::outlook(&**self.disk(), self.log(), identity),
            None => Ok(None),
        }
    }

    /// Returns the log as startup would find it, treating a missing log as an error.
    ///
    /// # Errors
    ///
    /// Fails if log recovery at startup would fail.
    pub(crate) fn whole_log(&self) -> Result<Outlook, StorageError> {
        self.outlook()?.ok_or_else(|| self.no_log())
    }

    /// Like `Folders::whole_log`, but entries are read on demand instead of being loaded into memory.
    ///
    /// # Errors
    ///
    /// Fails if the log is missing, or if log recovery at startup would fail.
    pub fn stored_log(&self) -> Result<StoredLog, StorageError> {
        let identity = self.identity.ok_or_else(|| self.no_log())?;
        Ok(inspect::written(&**self.disk(), self.log(), identity)?.log)
    }

    fn no_log(&self) -> StorageError {
        StorageError::Missing {
            path: self.log().to_owned(),
            what: "this directory contains no log".to_owned(),
        }
    }

    /// Scans all segments of the log, continuing past damage.
    ///
    /// # Errors
    ///
    /// The directory cannot be read.
    pub fn scan(&self, visit: impl FnMut(&Batch)) -> Result<Vec<Scanned>, StorageError> {
        match self.identity {
            Some(identity) => inspect::scan(&**self.disk(), self.log(), identity, visit),
            None => Ok(Vec::new()),
        }
    }

    /// The first segment with contents, for directories without an identity.
    fn stray_segment(&self) -> Result<Option<PathBuf>, StorageError> {
        inspect::first_with_contents(&**self.disk(), self.log())
    }

    /// The first snapshot with contents, for directories without an identity.
    fn stray_snapshot(&self) -> Result<Option<PathBuf>, StorageError> {
        snapshots::first_with_contents(&**self.disk(), self.data())
    }

    /// Reopens directories whose identity file is lost, with an identity inferred from their other
    /// files. Returns `None` if they are empty. A snapshot does not record its server, so without a
    /// log the first voter is assumed.
    pub(crate) fn presumed(&self) -> Result<Option<Self>, StorageError> {
        let nobody = Identity {
            cluster: 0,
            server: 0,
            incarnation: 0,
        };
        let mut identity = None;
        if self.stray_segment()?.is_some() {
            let scanned = inspect::scan(&**self.disk(), self.log(), nobody, |_| {})?;
            identity = scanned
                .iter()
                .flat_map(|segment| &segment.damage)
                .find_map(|error| match error {
                    StorageError::Foreign {
                        found_cluster,
                        found_server,
                        ..
                    } => Some(Identity {
                        cluster: *found_cluster,
                        server: *found_server,
                        ..nobody
                    }),
                    _ => None,
                });
        }
        if identity.is_none() {
            let found = self.snapshots_of(0)?.list()?;
            let cluster = found.iter().find_map(|found| match found {
                Err(StorageError::ForeignSnapshot { found_cluster, .. }) => Some(*found_cluster),
                _ => None,
            });
            identity = cluster.map(|cluster| Identity { cluster, ..nobody });
        }
        let Some(mut identity) = identity else {
            return Ok(None);
        };
        if identity.server == 0 {
            let found = self.snapshots_of(identity.cluster)?.list()?;
            let newest = found.into_iter().flatten().next();
            let members = newest.and_then(|file| snapshot_io::decode_membership(&file).ok());
            let voter = members.and_then(|members| members.membership().voter_ids().next());
            identity.server = voter.unwrap_or(0);
        }
        let folders = Self::open(Arc::clone(self.disk()), self.data(), self.log())?;
        Ok(Some(Self {
            identity: Some(identity),
            ..folders
        }))
    }

    /// Returns the mapping from log indexes to zxids, or `None` if the start of the log was purged
    /// and no snapshot is readable.
    ///
    /// # Errors
    ///
    /// The directory cannot be read.
    pub fn zxids(&self, log: &LogState) -> Result<Option<ZxidBase>, StorageError> {
        for snapshot in self.snapshots()?.list()?.into_iter().flatten() {
            if let Some(base) = ZxidBase::of_snapshot(&snapshot) {
                return Ok(Some(base));
            }
        }
        Ok(log.purged.is_none().then_some(ZxidBase::new(0)))
    }
}

fn check_folder(folder: &Path) -> Result<(), StorageError> {
    match fs::metadata(folder) {
        Ok(found) if found.is_dir() => Ok(()),
        Ok(_) => Err(StorageError::NotAFolder {
            path: folder.to_owned(),
        }),
        Err(error) => Err(StorageError::io("read", folder, error)),
    }
}

/// Takes a shared lock that prevents a server from starting in `folder`. Returns `None` if no
/// server has ever used it.
fn lock_shared(folder: &Path) -> Result<Option<fs::File>, StorageError> {
    let path = folder.join(crate::storage::data_dir::LOCK);
    let failed = |error| StorageError::io("lock", &path, error);
    let file = match fs::File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(fs::TryLockError::WouldBlock) => {
            let mut holder = String::new();
            let holder = match file.take(20).read_to_string(&mut holder) {
                Ok(1..) => format!("process {}", holder.trim()),
                _ => "a server".to_owned(),
            };
            Err(StorageError::Locked {
                path: folder.to_owned(),
                holder,
            })
        }
        Err(fs::TryLockError::Error(error)) => Err(failed(error)),
    }
}
