//! Backups: one file in the format of a server's own files, made while it runs.
//!
//! A [`Source`] is either a new snapshot with an empty log, or the server's snapshots and log as far as they will not
//! change any more. [`save()`] copies it into an [`Archive`], which can be read like a data directory, without unpacking it.
//! [`restore`] makes a new ensemble of it in an empty directory. `schedule` has a running server make backups, and deletes
//! old ones.
//!
//! Whoever can read the data directory can make either kind, also of a server that has stopped or lost the others.

mod archive;
pub(crate) mod current;
mod manifest;
pub(crate) mod name;
mod reader;
pub mod save;
pub(crate) mod schedule;
mod source;
mod temporary;
#[cfg(test)]
mod tests;

pub use self::archive::{Archive, ArchiveError};
pub use self::manifest::Manifest;
pub use self::reader::Progress;
pub use self::save::{SaveError, SaveOptions, receive, save, stream};
pub use self::source::Source;
pub use crate::repair::bootstrap::restore::{
    Continuation, RestoreError, Restored, Sessions, begin_with, migrate_etcd_snapshot, restore,
    restore_at, restore_etcd_snapshot,
};
