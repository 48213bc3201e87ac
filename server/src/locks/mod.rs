//! Locks and elections, as clients build them from ephemeral znodes and etcd keys.
//!
//! The server does not grant locks; it only recognizes how libraries lay them out. [`lock_of`] classifies a path, and
//! [`Lock::new`] decides which contenders hold a lock. Both are pure, and the command line, the console and the metrics
//! all use them. [`Locks`] follows the applied log to keep an index of all locks, a history of their holders and
//! contention statistics.

mod file;
mod history;
mod identity;
pub mod keys;
mod layout;
pub(crate) mod names;
pub(crate) mod observe;
mod query;
mod tracker;

pub(crate) use self::file::HistoryFile;
pub use self::history::{Cause, Tenure};
pub(crate) use self::history::{TENURES_LISTED_MAX, merged};
pub use self::keys::{ETCD_PREFIX, KUBERNETES_LEASES};
pub use self::layout::{Contender, Lock, Record, Revocation};
pub use self::names::{KAZOO_GATE_SUFFIX, Kind, is_companion, lock_of};
pub use self::observe::describe as describe_client;
pub use self::query::HistoryQuery;
pub use self::tracker::Locks;
pub(crate) use self::tracker::contention::{Contention, WAIT_BOUNDS_MS};

#[cfg(test)]
mod tests;
