//! Errors from loading ZooKeeper's files, with advice on recovery.

use std::io;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;
use quorate_protocol::internal::shell_word;

use crate::input::InputError;

/// Why ZooKeeper's files cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// A file or directory cannot be read.
    #[error("cannot read {}: {source}: give this user access to it, or check the disk", file.display())]
    Io {
        /// The file or directory.
        file: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file is corrupt.
    #[error(
        "{} is damaged at byte {offset}: {what}: copy ZooKeeper's data from another server of the ensemble, \
         or from a backup",
        file.display()
    )]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The byte offset of the damage. For a compressed file, it refers to the decompressed
        /// data.
        offset: u64,
        /// A description of the damage.
        what: String,
    },
    /// A log has intact records after a damaged one.
    #[error(
        "{} is damaged at byte {offset}, and complete transactions follow at byte {next}: copy ZooKeeper's data \
         from another server of the ensemble, or from a backup; or discard the later transactions: truncate \
         --size={offset} {}",
        file.display(), shell_word(file.display())
    )]
    DamagedWithin {
        /// The log.
        file: PathBuf,
        /// The byte offset of the damaged record.
        offset: u64,
        /// The byte offset of the next intact record.
        next: u64,
    },
    /// A file contains data that no known ZooKeeper version writes.
    #[error(
        "{} contains {what} at byte {offset}, which ZooKeeper 3.4 to 3.9 does not write: run a newer Quorate, or \
         take a snapshot with ZooKeeper 3.9",
        file.display()
    )]
    Unknown {
        /// The file.
        file: PathBuf,
        /// The byte offset of the unknown data.
        offset: u64,
        /// The version, type or length that is unknown.
        what: String,
    },
    /// Transactions are missing between two files.
    #[error(
        "transactions are missing: {} begins with {next}, but the preceding data ends with {last}: put the \
         missing files back, or copy ZooKeeper's data from another server of the ensemble",
        file.display()
    )]
    Gap {
        /// The log after the gap.
        file: PathBuf,
        /// The last transaction before the gap.
        last: Zxid,
        /// The first transaction after the gap.
        next: Zxid,
    },
    /// There are logs, but no snapshot to start from.
    #[error(
        "{} contains no snapshot, and {} does not begin with the first transaction: put the snapshots back; if \
         there never was one, start ZooKeeper once with -Dzookeeper.snapshot.trust.empty=true to write one",
        folder.display(), log.display()
    )]
    NoSnapshot {
        /// The directory that was searched for snapshots.
        folder: PathBuf,
        /// The first log.
        log: PathBuf,
    },
    /// A snapshot is damaged, and the logs do not cover its contents. This can happen on a server
    /// that fell far behind, because the leader then sends a snapshot instead of transactions.
    #[error(
        "{} is damaged at byte {offset} ({what}), and the transaction logs do not cover its changes after \
         {last}: copy ZooKeeper's data from another server of the ensemble, or from a backup",
        file.display()
    )]
    SnapshotLost {
        /// The snapshot.
        file: PathBuf,
        /// The byte offset at which the damage begins.
        offset: u64,
        /// A description of the damage.
        what: String,
        /// The last available transaction before the snapshot.
        last: Zxid,
    },
    /// A fuzzy snapshot contains parts of transactions that are missing from the logs.
    #[error(
        "{} is a fuzzy snapshot with parts of transactions up to {newest}, but the transaction logs end with \
         {last}: put the missing logs back, or copy ZooKeeper's data from another server; or start and stop \
         ZooKeeper on it once, which accepts the partial transactions",
        file.display()
    )]
    LogsTooShort {
        /// The snapshot.
        file: PathBuf,
        /// The highest zxid in any of the snapshot's znodes.
        newest: Zxid,
        /// The last available transaction.
        last: Zxid,
    },
    /// With `dataLogDir` set, a snapshot is in the log directory or a log is in the snapshot
    /// directory. ZooKeeper also refuses to start in this case.
    #[error(
        "{} is in the wrong directory: snapshots belong in dataDir and transaction logs in dataLogDir: set both \
         as they were for ZooKeeper, and move leftover files away",
        file.display()
    )]
    Misplaced {
        /// One of the misplaced files.
        file: PathBuf,
    },
}

impl LoadError {
    pub(crate) fn io(file: &Path) -> impl FnOnce(io::Error) -> Self {
        let file = file.to_owned();
        move |source| Self::Io { file, source }
    }

    /// Converts an error from reading `file` at `offset`.
    pub(crate) fn input(file: &Path, offset: u64, error: InputError) -> Self {
        let file = file.to_owned();
        match error {
            // Operating system errors have an error code. Decompression errors do not.
            InputError::Io(source) if source.raw_os_error().is_some() => Self::Io { file, source },
            error => Self::Damaged {
                file,
                offset,
                what: error.to_string(),
            },
        }
    }
}
