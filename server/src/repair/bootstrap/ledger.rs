//! The directory `founding` in a data directory: the ballots of an undecided server, and the snapshot that it has accepted.
//!
//! The file `ledger` is replaced atomically, and refers to a snapshot only once that is durable. The directory is removed when
//! the server belongs to an ensemble.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::membership::bootstrap::rules::ballot::Ledger;
use crate::storage::data_dir::Continued;
use crate::storage::file::Disk;
use crate::storage::snapshots::{SnapshotFile, SnapshotStore};
use crate::storage::{DataDir, StorageError, small_file};

pub(crate) const DIRECTORY: &str = "founding";
const FILE: &str = "ledger";
/// The file is `magic | version u32 | MessagePack with field names | checksum u32`.
const MAGIC: &[u8; 8] = b"QuLedger";
const FORMAT_VERSION: u32 = 1;

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) ledger: Ledger,
    /// The ensembles that the accepted record replaces.
    pub(crate) continued: Continued,
    /// Files beside this directory may be left from an interrupted installation.
    pub(crate) is_installing: bool,
    /// Set once this server has belonged to an ensemble, to the `server.N` lines of any members that it has learned of.
    pub(crate) former_members: Option<Vec<String>>,
}

/// See the module's header.
#[derive(Clone, Debug)]
pub(crate) struct LedgerDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl LedgerDir {
    pub(crate) fn of(dir: &DataDir) -> Self {
        let (disk, data, _) = dir.places();
        Self::on(Arc::clone(disk), data)
    }

    pub(crate) fn on(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        let path = data_dir.join(DIRECTORY);
        Self { disk, path }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns `None` if nothing was stored.
    pub(crate) fn load(&self) -> Result<Option<Stored>, StorageError> {
        let path = self.path.join(FILE);
        let bytes = small_file::read(&*self.disk, &path)?;
        bytes.map(|bytes| decode(&bytes, &path)).transpose()
    }

    /// Refuses a directory that has accepted a record, which it would install in place of any other data.
    pub(crate) fn refuse_accepted(&self) -> Result<(), StorageError> {
        const REASON: &str = "this server has begun to bootstrap an ensemble with other data";
        const ADVICE: &str =
            "to abandon that ensemble, stop all of its servers and delete this directory on each";
        match self.load()?.and_then(|it| it.ledger.accepted) {
            None => Ok(()),
            Some(_) => Err(StorageError::refused(
                "use new data beside",
                &self.path,
                &REASON,
                ADVICE,
            )),
        }
    }

    pub(crate) fn store(&self, stored: &Stored) -> Result<(), StorageError> {
        let path = self.path.join(FILE);
        let mut bytes = [&MAGIC[..], &FORMAT_VERSION.to_le_bytes()].concat();
        rmp_serde::encode::write_named(&mut bytes, stored)
            .map_err(|error| StorageError::io("encode", &path, io::Error::other(error)))?;
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        self.create()?;
        small_file::write(&*self.disk, &path, &bytes)
    }

    /// A store to write or receive one snapshot of `ensemble` in. Pass the result to [`LedgerDir::keep`].
    pub(crate) fn staging(&self, ensemble: u64) -> Result<SnapshotStore, StorageError> {
        self.create()?;
        SnapshotStore::open(Arc::clone(&self.disk), &self.path, ensemble)
    }

    /// Gives a staged snapshot a name that no other ensemble's can replace.
    pub(crate) fn keep(
        &self,
        ensemble: u64,
        staged: &SnapshotFile,
    ) -> Result<SnapshotFile, StorageError> {
        let renamed = self.disk.rename(staged.path(), &self.path_of(ensemble));
        renamed.map_err(StorageError::during("rename", staged.path()))?;
        self.sync()?;
        self.snapshot(ensemble)
    }

    /// Opens the snapshot that was kept for `ensemble`.
    pub(crate) fn snapshot(&self, ensemble: u64) -> Result<SnapshotFile, StorageError> {
        self.staging(ensemble)?.open_file(self.path_of(ensemble))
    }

    /// Removes the directory, if it exists.
    pub(crate) fn remove(&self) -> Result<(), StorageError> {
        let mut names = match self.disk.list(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            listed => listed.map_err(StorageError::during("list", &self.path))?,
        };
        // The ledger must never outlive its snapshot.
        names.sort_by_key(|name| name != FILE);
        for name in names {
            let path = self.path.join(name);
            let removed = self.disk.remove(&path);
            removed.map_err(StorageError::during("remove", &path))?;
            self.sync()?;
        }
        let removed = self.disk.remove_folder(&self.path);
        removed.map_err(StorageError::during("remove", &self.path))
    }

    fn path_of(&self, ensemble: u64) -> PathBuf {
        self.path.join(format!("{ensemble:016x}.snap"))
    }

    fn create(&self) -> Result<(), StorageError> {
        let created = self.disk.create_folder(&self.path);
        created.map_err(StorageError::during("create", &self.path))
    }

    fn sync(&self) -> Result<(), StorageError> {
        let synced = self.disk.sync_folder(&self.path);
        synced.map_err(StorageError::during("sync", &self.path))
    }
}

fn decode(bytes: &[u8], path: &Path) -> Result<Stored, StorageError> {
    let damaged = || StorageError::damaged(path, 0, "not a valid bootstrap ledger");
    let (checked, checksum) = bytes.split_last_chunk().ok_or_else(damaged)?;
    let rest = checked.strip_prefix(MAGIC).ok_or_else(damaged)?;
    let (version, body) = rest.split_first_chunk().ok_or_else(damaged)?;
    if crc32c::crc32c(checked) != u32::from_le_bytes(*checksum) {
        return Err(damaged());
    }
    StorageError::check_format(path, u32::from_le_bytes(*version), FORMAT_VERSION)?;
    rmp_serde::from_slice(body).map_err(|_| damaged())
}
