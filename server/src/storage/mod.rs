//! Everything on this server's disks: the log, the snapshots, and the identity of the data
//! directory.
//!
//! This module handles ids and bytes, and knows neither znodes nor the Raft library. A completion is
//! called only when data *and* directory entries are on stable storage. Recovery drops nothing that
//! was acknowledged. Anything that cannot be explained stops the server, with the path, the offset
//! and advice. Files that it does not understand are never deleted.

pub mod data_dir;
pub mod error;
pub mod file;
mod forecast;
mod joining;
pub mod log;
pub mod memory;
pub(crate) mod retention;
pub mod set_aside;
pub(crate) mod small_file;
pub mod snapshots;
pub(crate) mod unusable;

pub use data_dir::{DataDir, Identity};
pub use error::StorageError;
pub use joining::Joining;
pub use set_aside::SetAside;
pub(crate) use set_aside::utc;
