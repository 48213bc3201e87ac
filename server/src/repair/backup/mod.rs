//! Backups: one file that holds a server's own files, made while it runs.
//!
//! [`Source`] finds the newest snapshot and the log that belongs to it, as far as both will not
//! change any more. [`save`] copies them into an [`Archive`], which can be read like a data
//! directory, without unpacking it. [`restore`] makes a new ensemble of it in an empty directory.
//! `schedule` has a running server make backups, and deletes old ones.
//!
//! Files are copied, and no server is asked for its state: so whoever can read the data directory can make a backup,
//! also of a server that has stopped or lost the others, and of millions of znodes without the memory for a second tree
//! beside the first. Nothing is changed in the server's directories.

mod archive;
mod manifest;
mod name;
mod reader;
mod restore;
mod save;
pub(crate) mod schedule;
mod source;
mod temporary;
#[cfg(test)]
mod tests;

pub use self::archive::{Archive, ArchiveError};
pub use self::manifest::{FORMAT_VERSION, Manifest, StoredFile};
pub use self::reader::Progress;
pub use self::restore::{RestoreError, Restored, Sessions, begin_with, restore};
pub use self::save::{SaveError, SaveOptions, save, stream};
pub use self::source::Source;
