//! Why ZooKeeper's files cannot be loaded, and what to do.

use std::io;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;
use quorate_protocol::internal::shell_word;

use crate::input::InputError;

/// Why ZooKeeper's files cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// The system does not let a file or folder be read.
    #[error("cannot read {}: {source}: give this user access to it, or check the disk", file.display())]
    Io {
        /// The file or folder.
        file: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// A file does not hold what ZooKeeper has written.
    #[error(
        "{} is damaged at byte {offset}: {what}: copy ZooKeeper's data from another server of the ensemble, \
         or from a backup",
        file.display()
    )]
    Damaged {
        /// The file.
        file: PathBuf,
        /// Where the damage begins; in a compressed file, in what it decompresses to.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// A log goes on behind a damaged record.
    #[error(
        "{} is damaged at byte {offset}, and complete transactions follow at byte {next}: copy ZooKeeper's data \
         from another server of the ensemble, or from a backup; or discard the later transactions: truncate \
         --size={offset} {}",
        file.display(), shell_word(file.display())
    )]
    DamagedWithin {
        /// The log.
        file: PathBuf,
        /// The damaged record.
        offset: u64,
        /// The next whole one.
        next: u64,
    },
    /// A file holds something that no known version writes.
    #[error(
        "{} contains {what} at byte {offset}, which ZooKeeper 3.4 to 3.9 does not write: run a newer Quorate, or \
         take a snapshot with ZooKeeper 3.9",
        file.display()
    )]
    Unknown {
        /// The file.
        file: PathBuf,
        /// Where.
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
        /// The log behind the gap.
        file: PathBuf,
        /// The last transaction before the gap.
        last: Zxid,
        /// The first one behind it.
        next: Zxid,
    },
    /// There are logs, and no snapshot to begin with.
    #[error(
        "{} contains no snapshot, and {} does not begin with the first transaction: put the snapshots back; if \
         there never was one, start ZooKeeper once with -Dzookeeper.snapshot.trust.empty=true to write one",
        folder.display(), log.display()
    )]
    NoSnapshot {
        /// Where snapshots are looked for.
        folder: PathBuf,
        /// The first log.
        log: PathBuf,
    },
    /// A snapshot is not whole, and the logs do not have all that it had. A server that was far behind its
    /// leader gets a snapshot, and not the transactions.
    #[error(
        "{} is damaged at byte {offset} ({what}), and the transaction logs do not cover its changes after \
         {last}: copy ZooKeeper's data from another server of the ensemble, or from a backup",
        file.display()
    )]
    SnapshotLost {
        /// The snapshot.
        file: PathBuf,
        /// Where the damage begins.
        offset: u64,
        /// What is wrong.
        what: String,
        /// The last transaction before it that is there.
        last: Zxid,
    },
    /// The snapshot was written while transactions came in, and the logs do not have them all.
    #[error(
        "{} is a fuzzy snapshot with parts of transactions up to {newest}, but the transaction logs end with \
         {last}: put the missing logs back, or copy ZooKeeper's data from another server; or start and stop \
         ZooKeeper on it once, which accepts the partial transactions",
        file.display()
    )]
    LogsTooShort {
        /// The snapshot.
        file: PathBuf,
        /// The latest transaction that a znode in it names.
        newest: Zxid,
        /// The last transaction that is there.
        last: Zxid,
    },
    /// With `dataLogDir` set, snapshots belong into one folder and logs into the other. ZooKeeper does
    /// not start either.
    #[error(
        "{} is in the wrong directory: snapshots belong in dataDir and transaction logs in dataLogDir: set both \
         as they were for ZooKeeper, and move leftover files away",
        file.display()
    )]
    Misplaced {
        /// One of the files.
        file: PathBuf,
    },
}

impl LoadError {
    pub(crate) fn io(file: &Path) -> impl FnOnce(io::Error) -> Self {
        let file = file.to_owned();
        move |source| Self::Io { file, source }
    }

    /// What is wrong with the contents, as seen at `offset`.
    pub(crate) fn input(file: &Path, offset: u64, error: InputError) -> Self {
        let file = file.to_owned();
        match error {
            // What the system says has a number; what a decompressor says has none.
            InputError::Io(source) if source.raw_os_error().is_some() => Self::Io { file, source },
            error => Self::Damaged {
                file,
                offset,
                what: error.to_string(),
            },
        }
    }
}
