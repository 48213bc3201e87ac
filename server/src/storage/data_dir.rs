//! A server's data directories: their locks and their identity.
//!
//! [`DataDir::open`] locks both directories, so that no second process can use them. The `identity`
//! file records the ensemble and server IDs. Every other file repeats them, so a misplaced file is
//! detected. A missing log is an error once a directory has an identity, because the server may
//! have lost votes and acknowledged entries.

use std::fs;
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::Zxid;
use serde::{Deserialize, Serialize};

use super::StorageError;
use super::error::is_no_space;
use super::file::{Disk, File as DiskFile, RealDisk, read_exact_at};
use super::joining::Joining;
use super::log::{EntryId, FatalHook, Log, LogOptions, inspect};
use super::set_aside;
use super::small_file;
use super::snapshots::{self, SnapshotStore};
pub(crate) use crate::system::ownership::LOCK;
use crate::system::ownership::ensure_file;

pub(crate) const IDENTITY_FILE: &str = "identity";
pub(super) const IDENTITY_FILE_TEMPORARY: &str = "identity.tmp";
/// The newest identity format this program reads, and the one it writes.
const FORMAT_VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"QuorumId";
const LENGTH: usize = 64;

/// The server and the ensemble that files belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The ensemble ID, chosen at random by the server that proposes the ensemble.
    pub cluster: u64,
    /// The server ID.
    pub server: u64,
    /// Chosen at random when the directory is initialised, to distinguish this data from any that
    /// the server had before.
    pub incarnation: u64,
}

impl Identity {
    /// Rejects a file that belongs to another server or ensemble.
    pub(crate) fn check(
        &self,
        path: &Path,
        found_cluster: u64,
        found_server: u64,
    ) -> Result<(), StorageError> {
        if (found_cluster, found_server) == (self.cluster, self.server) {
            return Ok(());
        }
        Err(StorageError::Foreign {
            path: path.to_owned(),
            found_cluster,
            found_server,
            cluster: self.cluster,
            server: self.server,
        })
    }
}

/// The predecessors of an ensemble that was created from existing data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Continued {
    /// IDs of the replaced ensembles, most recent first; 0 for none.
    pub(crate) ensembles: [u64; 4],
    /// The first zxid of the present ensemble.
    pub(crate) since: i64,
    /// Bit N is set if the server left `ensembles[N]` through a standalone configuration instead of
    /// a command, so that ensemble may still be in use. Earlier releases neither write nor read
    /// this field.
    pub(crate) forks: u8,
    /// Bit N is set if a backup was restored between `ensembles[N]` and the ensemble that these data were made from. Release
    /// 0.3.0 neither writes nor reads it.
    #[serde(default)]
    pub(crate) copies: u8,
    /// The present ensemble is known to have had a single voter, so all its other seats were added later. Release 0.3.0
    /// neither writes nor reads it.
    #[serde(default)]
    pub(crate) was_single: bool,
}

/// The placeholder ID of an Apache ZooKeeper ensemble that data was migrated from, since ZooKeeper
/// ensembles have no ID.
const ZOOKEEPER: u64 = u64::from_be_bytes(*b"ZooKeepr");

impl Continued {
    /// Returns the history of data that was migrated from ZooKeeper.
    pub(crate) fn of_zookeeper(since: Zxid) -> Self {
        Self::default().and(ZOOKEEPER, since.0)
    }

    pub(crate) fn is_of_zookeeper(&self) -> bool {
        self.ensembles[0] == ZOOKEEPER
    }

    /// Whether there may be servers with the old ensemble's data.
    pub(crate) fn has_other_servers(&self) -> bool {
        self.is_some() && !self.is_of_zookeeper()
    }

    /// Ids of the ensembles that an operator's command has replaced. Their servers must not serve.
    pub(crate) fn fenced(&self) -> impl Iterator<Item = u64> + use<> {
        let (ancestors, forks) = (self.ancestors(), self.forks);
        ancestors.filter_map(move |(id, bit)| (forks & bit == 0).then_some(id))
    }

    /// Returns true if an earlier release forked this data from another ensemble's, for a server
    /// that listed only itself.
    pub(crate) fn is_fork(&self) -> bool {
        self.forks & 1 == 1
    }

    /// Returns the IDs of the preceding Quorate ensembles, each with the mask of its bit in `forks`
    /// and `copies`.
    pub(crate) fn ancestors(&self) -> impl Iterator<Item = (u64, u8)> + use<> {
        let ancestors = self.ensembles.into_iter().zip([1, 2, 4, 8]);
        ancestors.filter(|(id, _)| *id != 0 && *id != ZOOKEEPER)
    }

    /// Adds an ensemble that a command has replaced. The command replaces its ancestors too.
    pub(crate) fn and(self, given_up: u64, since: i64) -> Self {
        let [last, before, earlier, _] = self.ensembles;
        Self {
            ensembles: [given_up, last, before, earlier],
            since,
            forks: 0,
            copies: (self.copies << 1) & 0b1111,
            was_single: false,
        }
    }

    pub(crate) fn is_some(&self) -> bool {
        self.ensembles[0] != 0
    }
}

/// The origin of the ensemble's first data, which `bootstrap` interprets.
pub(crate) type StoredOrigin = [u64; 6];

/// The locked directories of this server.
#[derive(Debug)]
pub struct DataDir {
    disk: Arc<dyn Disk>,
    data: PathBuf,
    log: PathBuf,
    identity: Option<Identity>,
    continued: Continued,
    origin: Option<StoredOrigin>,
    /// Closing a file releases its lock.
    _locks: Vec<fs::File>,
}

impl DataDir {
    /// Returns true if a server has initialised `data` as its snapshot directory.
    pub fn is_used(data: &Path) -> bool {
        data.join(IDENTITY_FILE).exists()
    }

    /// Like [`DataDir::is_used`], on any disk.
    pub(crate) fn is_used_on(disk: &dyn Disk, data: &Path) -> bool {
        let names = disk.list(data).unwrap_or_default();
        names.iter().any(|name| name == IDENTITY_FILE)
    }

    /// Returns the ID of the server that has used a data directory, if that can be read.
    pub fn owner(data: &Path) -> Option<u8> {
        let (identity, ..) = split(read_identity(&RealDisk, data).ok()?);
        u8::try_from(identity?.server).ok()
    }

    /// Returns true if a server was ever started with `folder` as its log or snapshot directory,
    /// even if that startup did not complete.
    pub(crate) fn was_opened(folder: &Path) -> bool {
        folder.join(LOCK).exists() || Self::is_used(folder) || Self::has_log(folder)
    }

    /// Returns true if `folder` contains log segments.
    pub fn has_log(folder: &Path) -> bool {
        inspect::sequences(&RealDisk, folder).is_ok_and(|segments| !segments.is_empty())
    }

    /// Opens the directories for snapshots and for the log, and creates them if needed. They may be
    /// the same.
    pub fn open(data: &Path, log: &Path) -> Result<DataDir, StorageError> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let mut locks = Vec::new();
        for folder in [data, log] {
            create_folder(&*disk, folder)?;
            // The same directory may have two paths.
            if locks.is_empty() || !is_same_folder(data, folder) {
                locks.push(lock(folder)?);
            }
        }
        set_aside::finish(&*disk, data, log)?;
        Self::with_disk(disk, data, log, locks)
    }

    /// Opens the directories on `disk` without locking them, for tests and simulation.
    pub fn open_on(disk: Arc<dyn Disk>, data: &Path, log: &Path) -> Result<DataDir, StorageError> {
        for folder in [data, log] {
            create_folder(&*disk, folder)?;
        }
        set_aside::finish(&*disk, data, log)?;
        Self::with_disk(disk, data, log, Vec::new())
    }

    /// Opens the directories for reading only, without locking them. Fails if a crash interrupted a
    /// move of their files.
    pub(crate) fn look(
        disk: Arc<dyn Disk>,
        data: &Path,
        log: &Path,
    ) -> Result<DataDir, StorageError> {
        for folder in [data, log] {
            create_folder(&*disk, folder)?;
        }
        if set_aside::is_unfinished(&*disk, data)? {
            let what = "the move was interrupted, and this command opens the directory read-only";
            let error = io::Error::new(io::ErrorKind::Interrupted, what);
            return Err(StorageError::io("finish moving the files of", data, error));
        }
        Self::with_disk(disk, data, log, Vec::new())
    }

    fn with_disk(
        disk: Arc<dyn Disk>,
        data: &Path,
        log: &Path,
        locks: Vec<fs::File>,
    ) -> Result<DataDir, StorageError> {
        let (identity, continued, origin) = split(read_identity(&*disk, data)?);
        if identity.is_some() {
            // After a failed sync and a process restart, directory entries may exist only in the
            // page cache.
            for folder in [data, log] {
                disk.sync_folder(folder)
                    .map_err(StorageError::during("sync", folder))?;
            }
        }
        Ok(DataDir {
            disk,
            data: data.into(),
            log: log.into(),
            identity,
            continued,
            origin,
            _locks: locks,
        })
    }

    /// The disk, the snapshot directory and the log directory.
    pub(crate) fn places(&self) -> (&Arc<dyn Disk>, &Path, &Path) {
        (&self.disk, &self.data, &self.log)
    }

    /// Rereads the identity after the files were replaced.
    pub(super) fn read_again(&mut self) -> Result<(), StorageError> {
        (self.identity, self.continued, self.origin) =
            split(read_identity(&*self.disk, &self.data)?);
        Ok(())
    }

    /// The identity of the directories; `None` before [`DataDir::initialize`].
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// Returns the predecessor ensembles of this data.
    pub(crate) fn continued(&self) -> Continued {
        self.continued
    }

    /// Sets the predecessor ensembles for directories that are about to be
    /// [initialised](DataDir::initialize).
    pub(crate) fn set_continued(&mut self, continued: Continued) {
        self.continued = continued;
    }

    /// Returns the ensemble's origin, or `None` if an earlier release or `quorate recover`
    /// initialised the directories.
    pub(crate) fn origin(&self) -> Option<StoredOrigin> {
        self.origin
    }

    /// Sets the origin for directories that are about to be [initialised](DataDir::initialize).
    pub(crate) fn set_origin(&mut self, origin: Option<StoredOrigin>) {
        self.origin = origin;
    }

    /// Returns the marker that records whether the server is still joining its ensemble.
    pub fn joining(&self) -> Joining {
        Joining::new(Arc::clone(&self.disk), self.data.clone())
    }

    /// Fails if the directories belong to a server other than `server`.
    pub fn check_server(&self, server: u64) -> Result<(), StorageError> {
        let Some(found) = self.identity else {
            return Ok(());
        };
        let ours = Identity { server, ..found };
        ours.check(&self.data.join(IDENTITY_FILE), found.cluster, found.server)
    }

    /// Fails if the directories contain data but no identity.
    pub(crate) fn check_new(&self) -> Result<(), StorageError> {
        if let Some(path) = snapshots::first_with_contents(&*self.disk, &self.data)? {
            let what = "this snapshot holds data, but the directory's identity file is missing";
            return Err(StorageError::damaged(&path, 0, what));
        }
        Log::check_absent(&*self.disk, &self.log)
    }

    /// Initialises new directories for this server: creates an empty log, then writes the identity.
    pub fn initialize(
        &mut self,
        identity: Identity,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        self.make_ours(identity, options, None, |_| Ok(()))
    }

    /// Like [`DataDir::initialize`], with an initial snapshot produced by `write`. The log begins
    /// as if all entries up to `covered` had been purged, so it requires that snapshot.
    pub(crate) fn initialize_after(
        &mut self,
        identity: Identity,
        options: &LogOptions,
        covered: EntryId,
        write: impl FnOnce(&SnapshotStore) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.make_ours(identity, options, Some(covered), write)
    }

    /// Initialises the directories. The identity is written last, because its presence implies that
    /// all other files exist. After an earlier crash, the directories still count as new.
    fn make_ours(
        &mut self,
        identity: Identity,
        options: &LogOptions,
        covered: Option<EntryId>,
        write: impl FnOnce(&SnapshotStore) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let path = self.data.join(IDENTITY_FILE);
        if let Some(found) = self.identity {
            return identity.check(&path, found.cluster, found.server);
        }
        self.check_new()?;
        Log::create_after(&*self.disk, &self.log, identity, options, covered)?;
        snapshots::remove_first(&*self.disk, &self.data)?;
        write(&SnapshotStore::open(
            self.disk.clone(),
            &self.data,
            identity.cluster,
        )?)?;
        self.write_identity(identity)
    }

    /// Restores a lost identity file.
    pub(crate) fn adopt(&mut self, identity: Identity) -> Result<(), StorageError> {
        match self.identity {
            Some(_) => Ok(()),
            None => self.write_identity(identity),
        }
    }

    fn write_identity(&mut self, identity: Identity) -> Result<(), StorageError> {
        let mut bytes = encode(identity).to_vec();
        if self.continued.is_some() || self.origin.is_some() {
            bytes.extend(encode_continued(&self.continued));
        }
        bytes.extend(self.origin.iter().flat_map(encode_origin));
        small_file::write(&*self.disk, &self.data.join(IDENTITY_FILE), &bytes)?;
        self.identity = Some(identity);
        Ok(())
    }

    /// Recovers the log and starts its threads.
    pub fn open_log(&self, options: LogOptions, on_fatal: FatalHook) -> Result<Log, StorageError> {
        let (log, ()) = self.open_log_after(options, on_fatal, |_| Ok(()))?;
        Ok(log)
    }

    /// As [`DataDir::open_log`], with a last check before anything is changed: see
    /// `Log::open_after`.
    pub fn open_log_after<T>(
        &self,
        options: LogOptions,
        on_fatal: FatalHook,
        check: impl FnOnce(Option<EntryId>) -> Result<T, StorageError>,
    ) -> Result<(Log, T), StorageError> {
        let (log, checked) = Log::open_after(
            self.disk.clone(),
            &self.log,
            self.known_identity()?,
            options,
            on_fatal,
            check,
        )?;
        // The log is unusable without the data directory, so it also fails if the identity file
        // disappears.
        let path = self.data.join(IDENTITY_FILE);
        let file = self.disk.open(&path);
        log.watch(
            path.clone(),
            file.map_err(StorageError::during("open", &path))?,
        );
        Ok((log, checked))
    }

    /// Opens the snapshots.
    pub fn open_snapshots(&self) -> Result<SnapshotStore, StorageError> {
        SnapshotStore::open(
            self.disk.clone(),
            &self.data,
            self.known_identity()?.cluster,
        )
    }

    /// Returns the identity, or an error if the directories are not initialised.
    pub(crate) fn known_identity(&self) -> Result<Identity, StorageError> {
        self.identity.ok_or_else(|| StorageError::Missing {
            path: self.data.join(IDENTITY_FILE),
            what: "the directory was never initialized".to_owned(),
        })
    }
}

fn create_folder(disk: &dyn Disk, folder: &Path) -> Result<(), StorageError> {
    let created = disk.create_folder(folder).and_then(|()| disk.list(folder));
    match created {
        Ok(_) => Ok(()),
        Err(error) if fs::metadata(folder).is_ok_and(|found| !found.is_dir()) => {
            tracing::debug!(%error, "not a directory");
            Err(StorageError::NotAFolder {
                path: folder.to_owned(),
            })
        }
        Err(error) => Err(StorageError::NotWritable {
            path: folder.to_owned(),
            source: Arc::new(error),
        }),
    }
}

fn is_same_folder(first: &Path, second: &Path) -> bool {
    match (fs::canonicalize(first), fs::canonicalize(second)) {
        (Ok(first), Ok(second)) => first == second,
        _ => false,
    }
}

/// Writes this process's ID to the lock file. Overwrites in place, so that no additional disk space
/// is needed.
fn write_holder(file: &mut fs::File) -> io::Result<()> {
    let holder = std::process::id().to_string();
    file.write_all(holder.as_bytes())?;
    file.set_len(holder.len() as u64)
}

/// Locks a directory and writes this process's id into the lock file, for the error message of
/// another process.
fn lock(folder: &Path) -> Result<fs::File, StorageError> {
    let not_writable = |error| StorageError::NotWritable {
        path: folder.to_owned(),
        source: Arc::new(error),
    };
    let mut options = fs::OpenOptions::new();
    options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600);
    ensure_file(&folder.join(LOCK), 0o600);
    let mut file = options.open(folder.join(LOCK)).map_err(not_writable)?;
    match file.try_lock() {
        Ok(()) => {
            match write_holder(&mut file) {
                // A server must start even on a full disk: its log has reserved space, and it may
                // be needed for a majority.
                Err(error) if !is_no_space(&error) => Err(not_writable(error)),
                _ => Ok(file),
            }
        }
        Err(fs::TryLockError::WouldBlock) => {
            let mut holder = String::new();
            let read = file
                .rewind()
                .and_then(|()| file.take(20).read_to_string(&mut holder));
            let holder = match read {
                Ok(1..) => format!("process {}", holder.trim()),
                _ => "another process".to_owned(),
            };
            Err(StorageError::Locked {
                path: folder.to_owned(),
                holder,
            })
        }
        Err(fs::TryLockError::Error(error)) => Err(not_writable(error)),
    }
}

/// The three blocks of the identity file.
type Blocks<I> = (I, Continued, Option<StoredOrigin>);

fn split(found: Option<Blocks<Identity>>) -> Blocks<Option<Identity>> {
    match found {
        Some((identity, continued, origin)) => (Some(identity), continued, origin),
        None => (None, Continued::default(), None),
    }
}

/// `magic | version u32 | zero u32 | cluster u64 | server u64 | incarnation u64 | zeros | checksum u32`
fn encode(identity: Identity) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    bytes[0..8].copy_from_slice(MAGIC);
    bytes[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes[16..24].copy_from_slice(&identity.cluster.to_le_bytes());
    bytes[24..32].copy_from_slice(&identity.server.to_le_bytes());
    bytes[32..40].copy_from_slice(&identity.incarnation.to_le_bytes());
    with_checksum(bytes)
}

/// Encodes the predecessor ensembles, in the optional block after the identity. The first release
/// ignores this block.
///
/// `ensembles 4 * u64 | since i64 | forks u8 | copies u8 | was_single u8 | zeros | checksum u32`
fn encode_continued(continued: &Continued) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    for (place, ensemble) in bytes
        .as_chunks_mut::<8>()
        .0
        .iter_mut()
        .zip(continued.ensembles)
    {
        place.copy_from_slice(&ensemble.to_le_bytes());
    }
    bytes[32..40].copy_from_slice(&continued.since.to_le_bytes());
    bytes[40] = continued.forks;
    bytes[41] = continued.copies;
    bytes[42] = continued.was_single.into();
    with_checksum(bytes)
}

/// Encodes the origin, in the block after the predecessor ensembles:
/// `origin 6 * u64 | zeros | checksum u32`. Releases up to 0.2.0 ignore this block.
fn encode_origin(origin: &StoredOrigin) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    for (place, word) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(origin) {
        place.copy_from_slice(&word.to_le_bytes());
    }
    with_checksum(bytes)
}

fn with_checksum(mut bytes: [u8; LENGTH]) -> [u8; LENGTH] {
    let checksum = crc32c::crc32c(&bytes[..LENGTH - 4]);
    bytes[LENGTH - 4..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Reads and checks one of the optional blocks that follow the identity.
fn read_block(
    file: &dyn DiskFile,
    path: &Path,
    (number, what): (u64, &str),
) -> Result<Option<[u8; LENGTH]>, StorageError> {
    let (mut bytes, offset) = ([0; LENGTH], number * LENGTH as u64);
    match read_exact_at(file, &mut bytes, offset) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(StorageError::io("read", path, error)),
    }
    if crc32c::crc32c(&bytes[..LENGTH - 4]) != super::log::u32_at(&bytes, LENGTH - 4) {
        let what = format!("the record of {what} has an invalid checksum");
        return Err(StorageError::damaged(path, offset, what));
    }
    Ok(Some(bytes))
}

fn read_origin(file: &dyn DiskFile, path: &Path) -> Result<Option<StoredOrigin>, StorageError> {
    let block = read_block(file, path, (2, "the ensemble's origin"))?;
    Ok(block.map(|bytes| std::array::from_fn(|word| super::log::u64_at(&bytes, word * 8))))
}

fn read_continued(file: &dyn DiskFile, path: &Path) -> Result<Continued, StorageError> {
    use super::log::u64_at;
    let Some(bytes) = read_block(file, path, (1, "predecessor ensembles"))? else {
        return Ok(Continued::default());
    };
    Ok(Continued {
        ensembles: [0, 8, 16, 24].map(|at| u64_at(&bytes, at)),
        since: u64_at(&bytes, 32).cast_signed(),
        forks: bytes[40],
        copies: bytes[41],
        was_single: bytes[42] != 0,
    })
}

fn read_identity(disk: &dyn Disk, folder: &Path) -> Result<Option<Blocks<Identity>>, StorageError> {
    use super::log::{u32_at, u64_at};
    let path = folder.join(IDENTITY_FILE);
    let file = match disk.open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::io("open", &path, error)),
    };
    let mut bytes = [0; LENGTH];
    match read_exact_at(&*file, &mut bytes, 0) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Err(StorageError::damaged(&path, 0, "the file is truncated"));
        }
        Err(error) => return Err(StorageError::io("read", &path, error)),
    }
    if &bytes[0..8] != MAGIC || crc32c::crc32c(&bytes[..LENGTH - 4]) != u32_at(&bytes, LENGTH - 4) {
        return Err(StorageError::damaged(&path, 0, "not a valid identity file"));
    }
    StorageError::check_format(&path, u32_at(&bytes, 8), FORMAT_VERSION)?;
    let identity = Identity {
        cluster: u64_at(&bytes, 16),
        server: u64_at(&bytes, 24),
        incarnation: u64_at(&bytes, 32),
    };
    let continued = read_continued(&*file, &path)?;
    Ok(Some((identity, continued, read_origin(&*file, &path)?)))
}

#[cfg(test)]
mod tests;
