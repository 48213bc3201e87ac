//! Whether a server may start without data: `datadir.autocreate`, `db.autocreate` and the bootstrap marker.
//!
//! A server whose volume is not mounted, or whose path is wrong, finds nothing, and serving an empty tree in place of
//! the real one is worse than not serving. A first start is permitted by what `zkServer-initialize.sh` creates: the
//! directory `version-2`, and the file `initialize`, here called the bootstrap marker. The first start consumes it.
//!
//! A marker that begins with [`HEADER`] names the members that it was written for, and permits no others. Any other
//! file, such as ZooKeeper's empty one, permits any members.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use quorate_etcd_files::{find_wal_dir, is_data_dir};
use quorate_zookeeper_files::{SUBFOLDER, newest_file};

use crate::config::Config;
use crate::repair::bootstrap::{etcd, zookeeper};
use crate::storage::file::sync_name;
use crate::storage::{DataDir, StorageError};
use crate::system::ownership;

const MARKER: &str = "initialize";
/// The first line of a marker that names its members. `packaging/debian/postinst` also writes this format.
const HEADER: &str = "quorate bootstrap marker\n";

/// Why a server must not start without data.
#[derive(Debug, thiserror::Error)]
pub enum FirstStartError {
    /// `datadir.autocreate=false`, and no server has used the directory.
    #[error(
        "no server has ever used {}, and datadir.autocreate=false (ZOO_DATADIR_AUTOCREATE_DISABLE) forbids \
         initialising it: mount its volume or correct the path; to use it for a new server, create the directory {}",
        folder.display(), folder.join(SUBFOLDER).display()
    )]
    NewFolder {
        /// `dataDir` or `dataLogDir`.
        folder: PathBuf,
    },
    /// `db.autocreate=false`, and there are neither data nor a bootstrap marker for the configured members.
    #[error(
        "{} holds no data, and db.autocreate=false forbids creating an empty tree without a bootstrap marker ({}) for \
         the configured servers: mount the volume, correct the path, or list all members in the server.N lines \
         and start those that have the data; only for a new ensemble, run `quorate bootstrap`",
        data_dir.display(), data_dir.join(MARKER).display()
    )]
    NewTree {
        /// `dataDir`.
        data_dir: PathBuf,
    },
}

/// Why [`write_bootstrap_marker`] wrote no marker.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// The server already has data.
    #[error(
        "cannot bootstrap: the server with dataDir {} already has data; start it without bootstrapping, or see \
         `quorate recover --help` if its ensemble has permanently lost its quorum",
        .0.display()
    )]
    HasData(PathBuf),
    /// `datadir.autocreate=false` forbids using the directory.
    #[error(transparent)]
    Forbidden(#[from] FirstStartError),
    /// The marker could not be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Returns true if the server's directories hold data of Quorate, ZooKeeper or etcd.
pub fn has_data(config: &Config) -> bool {
    DataDir::is_used(&config.data_dir)
        || DataDir::has_log(&config.log_dir)
        || has_data_to_migrate(config)
}

/// Permits an empty server to bootstrap one ensemble of the configured members. Returns the marker's path.
pub fn write_bootstrap_marker(config: &Config) -> Result<PathBuf, BootstrapError> {
    // Otherwise an unreadable directory would be reported as having data.
    for directory in [&config.data_dir, &config.log_dir] {
        if let Err(error) = fs::read_dir(directory)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(StorageError::io("read", directory, error).into());
        }
    }
    if has_data(config) {
        return Err(BootstrapError::HasData(config.data_dir.clone()));
    }
    check_folders(config)?;
    let path = config.data_dir.join(MARKER);
    write_marker(&config.data_dir, &marker_text(config))
        .map_err(StorageError::during("write the bootstrap marker", &path))?;
    // A server that has joined an ensemble in the meantime may be past the point at which it consumes the marker.
    if DataDir::is_used(&config.data_dir) {
        end_permit(config)?;
    }
    Ok(path)
}

/// Writes atomically: a server would read a truncated marker as ZooKeeper's, which permits any members.
fn write_marker(data_dir: &Path, text: &str) -> io::Result<()> {
    ownership::create_directories(data_dir, 0o700)?;
    let path = data_dir.join(MARKER);
    let temporary = path.with_extension("tmp");
    // The caller may be root and the directory another user's: follow no link, and let that user read the file.
    remove(&temporary)?;
    let mut file = ownership::create_file(&temporary, 0o644)?;
    file.set_permissions(fs::Permissions::from_mode(0o644))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, &path)?;
    sync_name(&path)
}

/// Checks `datadir.autocreate`, before anything is created.
pub(crate) fn check_folders(config: &Config) -> Result<(), FirstStartError> {
    let is_known = |folder: &Path| {
        folder.join(SUBFOLDER).is_dir() || DataDir::was_opened(folder) || is_data_dir(folder)
    };
    let mut folders = [&config.data_dir, &config.log_dir].into_iter();
    match folders.find(|folder| !config.data_dir_autocreate && !is_known(folder)) {
        Some(folder) => Err(FirstStartError::NewFolder {
            folder: folder.clone(),
        }),
        None => Ok(()),
    }
}

/// Checks that a server without data may take part in a bootstrap, standalone or with peers.
///
/// Markers and data to migrate exist only on the operating system's disk.
pub(crate) fn check_data(config: &Config, is_real_disk: bool) -> Result<(), FirstStartError> {
    if config.db_autocreate || is_real_disk && (has_marker(config) || has_data_to_migrate(config)) {
        return Ok(());
    }
    Err(FirstStartError::NewTree {
        data_dir: config.data_dir.clone(),
    })
}

/// Returns true if an operator has declared that the ensemble is new, so that no absent voter can have its data.
pub(crate) fn is_declared_new(config: &Config, is_real_disk: bool) -> bool {
    config.etcd.is_new_cluster || is_real_disk && has_marker(config)
}

fn has_marker(config: &Config) -> bool {
    markers(config).any(|marker| permits(&marker, config))
}

/// Checks that no WAL of etcd is left without its database, as when only the volume of `--wal-dir` is mounted.
pub(crate) fn check_etcd_wal(config: &Config) -> Result<(), StorageError> {
    let (data_dir, log_dir) = (&config.data_dir, &config.log_dir);
    let wal_dir = find_wal_dir(data_dir, log_dir);
    let mut files = wal_dir.read_dir().into_iter().flatten().flatten();
    let has_wal = files.any(|file| file.path().extension().is_some_and(|it| it == "wal"));
    if !has_wal || is_data_dir(data_dir) || etcd::is_migrated(data_dir) {
        return Ok(());
    }
    Err(StorageError::refused(
        "bootstrap an empty ensemble in",
        data_dir,
        &format!(
            "{} holds etcd's WAL, but etcd's database member/snap/db is missing",
            wal_dir.display()
        ),
        "mount the data directory or correct its path; only to begin without etcd's data, move the .wal files away",
    ))
}

/// Durably removes the bootstrap marker, whichever members it names. The server must not serve if this fails.
pub(crate) fn end_permit(config: &Config) -> Result<(), StorageError> {
    for marker in markers(config) {
        match remove(&marker) {
            Ok(()) => {}
            // This configuration permits a bootstrap without the marker, too.
            Err(error) if config.db_autocreate => {
                tracing::warn!(file = %marker.display(), %error, "cannot remove the bootstrap marker; delete it");
            }
            Err(error) => {
                let operation = "remove the bootstrap marker";
                return Err(StorageError::io(operation, &marker, error));
            }
        }
    }
    Ok(())
}

/// Durably removes a file, if it exists.
fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Ok(()) => sync_name(file),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Files that cannot be read count as data.
fn has_data_to_migrate(config: &Config) -> bool {
    let folders = zookeeper::configured(config);
    !matches!(newest_file(&folders), Ok(None))
        || is_data_dir(&config.data_dir)
        || etcd::is_migrated(&config.data_dir)
}

/// ZooKeeper's script writes the marker into `dataDir`, and ZooKeeper looks for it in `dataLogDir`.
fn markers(config: &Config) -> impl Iterator<Item = PathBuf> {
    let folders = [&config.data_dir, &config.log_dir];
    folders.map(|folder| folder.join(MARKER)).into_iter()
}

/// Returns true if `marker` exists and permits the configured members.
fn permits(marker: &Path, config: &Config) -> bool {
    match fs::read(marker) {
        Ok(text) => !text.starts_with(HEADER.as_bytes()) || text == marker_text(config).as_bytes(),
        // An empty marker needs no read permission.
        Err(_) => fs::metadata(marker).is_ok_and(|found| found.len() == 0),
    }
}

/// [`HEADER`], followed by `standalone` or by the `server.N` lines.
fn marker_text(config: &Config) -> String {
    if !config.is_ensemble() {
        return format!("{HEADER}standalone\n");
    }
    let lines = config.members.iter().map(|member| format!("{member}\n"));
    HEADER.to_owned() + &lines.collect::<String>()
}
