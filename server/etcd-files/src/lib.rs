//! Internal to Quorate: reads etcd's data directories, and reads and writes its snapshot files.
//!
//! Start with [`StoppedMember`] for a data directory, [`load_snapshot`] for a snapshot file, and [`Snapshot`] to write one.
//! The formats are those of etcd 3.4 to 3.7. Nothing here modifies etcd's files, and everything blocks.
//!
//! A load either has the same keys, history, revisions, leases and users as etcd would have, or fails with an [`Error`].

mod auth;
mod bolt;
mod census;
mod database;
mod error;
mod member;
mod membership;
mod messages;
mod proto;
mod replay;
mod snapshot;
#[cfg(test)]
mod tests;
mod wal;

pub use self::census::Census;
pub use self::error::Error;
pub use self::member::{StoppedMember, find_wal_dir, is_data_dir};
pub use self::membership::Member;
pub use self::snapshot::{Snapshot, is_snapshot, load_snapshot};
