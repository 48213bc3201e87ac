//! Internal to Quorate: reads Apache ZooKeeper's data files into a [`State`](quorate_state::State), and writes them from one.
//!
//! Start with [`Folders`] and [`load()`] to read a data directory, or [`export()`] to write one.
//!
//! [`load()`] does what ZooKeeper does at startup: it reads the newest complete snapshot and
//! replays the transaction logs from there. It never writes, and supports versions 3.4 to 3.9.
//! Where ZooKeeper would continue with data missing, it fails with an error that names the file,
//! the offset and the remedy:
//!
//! - a gap between two log files, or between the snapshot and the logs;
//! - a damaged record followed by complete ones;
//! - a skipped snapshot, if the logs end before it;
//! - a snapshot that holds later writes than the logs;
//! - logs without a snapshot, if they do not start at the first transaction;
//! - records of a type or length that no known version writes.
//!
//! [`summarize`] reports how far the files reach without loading them, to compare servers.
//! [`export()`] writes a snapshot that ZooKeeper starts from, and [`export_for_restore`] one that it restores while it
//! runs.

mod epochs;
mod error;
mod export;
mod folders;
mod input;
mod load;
mod log;
mod owner;
mod progress;
mod records;
mod snapshot;

pub use error::LoadError;
pub use export::{ExportError, Exported, export, export_for_restore, is_unused_export};
pub use folders::{FENCED_SUBFOLDER, Folders, SUBFOLDER, subfolder};
pub use load::{PassedOver, Restored, Summary, load, log_is_elsewhere, newest_file, summarize};

/// The items that Quorate's own crates share. They have no stable API and may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::load::last_write_ms;
}
