//! Why etcd's files were not loaded.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

/// Why etcd's files were not loaded. They are unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file is missing or unreadable.
    #[error("cannot read {path}: {error}; check that it exists and that this user may read it")]
    #[non_exhaustive]
    Io { path: PathBuf, error: io::Error },
    /// etcd is running.
    #[error("cannot read {path}: a running etcd has locked it; stop etcd first")]
    #[non_exhaustive]
    InUse { path: PathBuf },
    /// A file is truncated or corrupt.
    #[error(
        "{path} is damaged: {why}; use another member's data, or a new snapshot from `etcdctl snapshot save`"
    )]
    #[non_exhaustive]
    Damaged { path: PathBuf, why: String },
    /// The database and the WAL do not belong together.
    #[error(
        "the database {path} does not match the WAL: {why}, so writes may be missing; use another member's data, or \
         restore a snapshot with `quorate snapshot restore`"
    )]
    #[non_exhaustive]
    Gap { path: PathBuf, why: String },
    /// etcd has found that its members' data differ.
    #[error(
        "cannot load {path}: etcd has raised a CORRUPT alarm for member {member:x}; replace that member in etcd and run \
         `etcdctl alarm disarm`, or use an earlier snapshot"
    )]
    #[non_exhaustive]
    CorruptAlarm { path: PathBuf, member: u64 },
    /// The outcome of an entry that is only in the WAL cannot be determined.
    #[error(
        "cannot replay entry {index} of {path}: {why}; start etcd once, write any key and stop it cleanly, or use a \
         snapshot from `etcdctl snapshot save`"
    )]
    #[non_exhaustive]
    Unreplayable {
        path: PathBuf,
        index: u64,
        why: String,
    },
    /// The files are from a later etcd.
    #[error(
        "cannot load {path}: it was written by etcd {version}, and only versions up to 3.7 are supported; upgrade Quorate, \
         or copy the keys from the running etcd with `quorate import --from-etcd`"
    )]
    #[non_exhaustive]
    TooNew { path: PathBuf, version: String },
}

impl Error {
    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::Io {
            path: path.to_owned(),
            error,
        }
    }

    pub(crate) fn damaged(path: &Path, why: impl Display) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }
}
