//! Storage errors. Each message is one line that states the problem and the remedy.
//!
//! Errors can be cloned, because one failure is returned to every waiting caller. A
//! [`StorageError`] stops the server or prevents startup, and never reaches a client.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;

#[derive(Clone, Debug, Error)]
pub enum StorageError {
    /// The path is not a directory.
    #[error("{path} is not a directory; specify a directory, or move the file away")]
    NotAFolder { path: PathBuf },
    /// The directory is not writable.
    #[error("cannot write to {path} ({source}); {}", advice(source))]
    NotWritable {
        path: PathBuf,
        source: Arc<io::Error>,
    },
    /// Another process uses the directory.
    #[error(
        "{path} is in use by {holder}: a server is already running there and is unaffected; use another \
         directory, or stop that server if you need its files"
    )]
    Locked {
        path: PathBuf,
        /// The process that holds the lock, if known.
        holder: String,
    },
    /// The file was written by a later release.
    #[error(
        "{path} has format version {found}, but this release reads up to {supported}; run the release that wrote \
         it, or a later one"
    )]
    NewerFormat {
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest version that this release reads.
        supported: u32,
    },
    /// The file is corrupt.
    #[error(
        "{path} is damaged at byte {offset}: {what}; nothing was changed. Keep the files, \
         and rebuild this server from its peers or restore a backup"
    )]
    Damaged {
        path: PathBuf,
        /// The byte offset of the damage.
        offset: u64,
        /// The kind of damage.
        what: String,
    },
    /// A required file is missing.
    #[error(
        "{path} is missing: {what}; nothing was changed. Put it back, or rebuild this server \
         from its peers or a backup"
    )]
    Missing {
        path: PathBuf,
        /// The evidence that the file should exist.
        what: String,
    },
    /// The file belongs to another server or ensemble.
    #[error(
        "{path} belongs to server {found_server} of ensemble {found_cluster:016x}, not to server {server} of \
         {cluster:016x}; check the configured directories and server id"
    )]
    Foreign {
        path: PathBuf,
        /// Ensemble id in the file.
        found_cluster: u64,
        /// Server id in the file.
        found_server: u64,
        /// Ensemble id of this server.
        cluster: u64,
        /// Id of this server.
        server: u64,
    },
    /// The snapshot belongs to another ensemble.
    #[error(
        "{path} belongs to ensemble {found_cluster:016x}, not to {cluster:016x}; check the configured directory, \
         and move the file away only if the directory is correct"
    )]
    ForeignSnapshot {
        path: PathBuf,
        /// Ensemble id in the file.
        found_cluster: u64,
        /// Ensemble id of this server.
        cluster: u64,
    },
    /// A file that the server has open was deleted, moved or replaced.
    #[error(
        "{path} is no longer the file that this server has open: its directory was deleted, moved or replaced, \
         or its volume was unmounted; writing has stopped because a restart would not find the data. Put it \
         back, or rebuild this server from its peers or a backup"
    )]
    Gone {
        /// The path at which the file was opened.
        path: PathBuf,
    },
    /// An I/O operation failed. A failed write or sync of the log is fatal, because the page cache
    /// may differ from the disk.
    #[error("cannot {operation} {path} ({source}); {}", advice(source))]
    Io {
        operation: &'static str,
        path: PathBuf,
        source: Arc<io::Error>,
    },
    /// An appended entry does not directly follow the last one, which is a bug in the caller.
    #[error(
        "the log continues at index {expected}, but index {found} was appended; report this bug"
    )]
    Gap {
        /// The next index.
        expected: u64,
        /// The index of the entry.
        found: u64,
    },
    /// The entry is longer than the limit.
    #[error("an entry of {length} bytes exceeds the limit of {limit}; lower the request limit")]
    EntryTooLarge {
        /// The payload length in bytes.
        length: usize,
        /// The maximum payload length in bytes.
        limit: usize,
    },
    /// The log was closed.
    #[error("the log is closed; restart the server")]
    Closed,
}

/// See [`StorageError::refused`].
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
struct Refusal {
    reason: String,
    advice: &'static str,
}

impl StorageError {
    pub(crate) fn io(operation: &'static str, path: &Path, source: io::Error) -> StorageError {
        StorageError::Io {
            operation,
            path: path.to_owned(),
            source: Arc::new(source),
        }
    }

    /// An operation that is refused for a reason other than the disk.
    pub(crate) fn refused(
        operation: &'static str,
        path: &Path,
        reason: &dyn ToString,
        advice: &'static str,
    ) -> StorageError {
        let reason = reason.to_string();
        StorageError::io(
            operation,
            path,
            io::Error::other(Refusal { reason, advice }),
        )
    }

    /// Returns a closure that calls [`StorageError::io`], for `map_err`.
    pub(crate) fn during(
        operation: &'static str,
        path: &Path,
    ) -> impl FnOnce(io::Error) -> StorageError {
        move |source| StorageError::io(operation, path, source)
    }

    pub(crate) fn damaged(path: &Path, offset: u64, what: impl Into<String>) -> StorageError {
        StorageError::Damaged {
            path: path.to_owned(),
            offset,
            what: what.into(),
        }
    }

    /// Fails if the file at `path` has a later format version than this release supports.
    pub(crate) fn check_format(
        path: &Path,
        found: u32,
        supported: u32,
    ) -> Result<(), StorageError> {
        if found <= supported {
            return Ok(());
        }
        Err(StorageError::NewerFormat {
            path: path.to_owned(),
            found,
            supported,
        })
    }

    /// Returns true if the disk is full or the quota is exceeded, which may be temporary.
    pub(crate) fn is_no_space(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if is_no_space(source))
    }

    /// Returns true if file descriptors are exhausted, which may be temporary.
    pub(crate) fn is_out_of_descriptors(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if is_out_of_descriptors(source))
    }
}

/// Whether the disk or the quota is full.
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Returns the operator advice for an I/O error.
fn advice(error: &io::Error) -> &'static str {
    if let Some(Refusal { advice, .. }) = error.get_ref().and_then(|it| it.downcast_ref()) {
        return advice;
    }
    match error.kind() {
        // No restart is needed: a running server resumes automatically.
        _ if is_no_space(error) => "free some space on the disk, or enlarge it",
        _ if is_out_of_descriptors(error) => {
            "raise the server's limit on open files (LimitNOFILE, ulimit -n)"
        }
        io::ErrorKind::NotFound => {
            "its directory was deleted or moved, or its volume was unmounted: put it back, or rebuild this \
             server from its peers or a backup"
        }
        io::ErrorKind::PermissionDenied => {
            "this is a permission problem, not a disk fault: give the server's user access (chown, chmod), then \
             restart the server"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "the file system is mounted read-only: check the kernel log for the cause, remount it read-write, \
             then restart the server"
        }
        io::ErrorKind::StaleNetworkFileHandle => {
            "the file server reports a stale file handle: remount the file system, then restart the server"
        }
        _ => "check the disk, then restart the server",
    }
}

/// Whether the process or the system has too many open files.
pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    use rustix::io::Errno;

    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::MFILE | Errno::NFILE))
}

impl From<StorageError> for io::Error {
    fn from(error: StorageError) -> io::Error {
        let kind = match &error {
            StorageError::Io { source, .. } => source.kind(),
            StorageError::Damaged { .. } | StorageError::Missing { .. } => {
                io::ErrorKind::InvalidData
            }
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}
