//! Internal to Quorate: the replicated tree, its sessions and the rules of both, as synchronous functions.
//!
//! Start with [`State`] and [`Command`].
//! [`State::apply`] is the only way to change a [`State`]; [`State::read`] is the only way to look
//! into one. A [`StateBuilder`] makes one of what another program has stored. [`WatchTable`] turns
//! the [`Change`]s of an apply into events for the connections of one server, and [`ExpiryQueue`]
//! tells the leader which sessions are overdue. Nothing here knows a clock, a random number, a file,
//! a socket or Raft: times and numbers arrive as arguments.

mod advance;
mod applied;
mod apply;
mod audit;
mod builder;
mod command;
mod configure;
mod connection_map;
mod defragment;
mod digest;
mod error;
mod expiry;
mod footprint;
mod history;
pub mod kv;
mod lists;
mod pages;
mod partial;
mod patches;
mod read;
mod runs;
mod sessions;
mod snapshot;
mod state;
mod tree;
mod walk;
mod watches;
mod work;

pub use advance::Numbers;
pub use applied::{Applied, Change, ChangeKind, Reply, SessionEvent, SessionGrant};
pub use audit::Flaw;
pub use builder::{BuildError, StateBuilder, StoredCreate, StoredZnode};
pub use command::{Action, Command, CommandDecoder, ImportCompaction, version};
pub use command::{CommandError, Connection, Origin, Rules, SentPassword, Write};
pub use configure::Configuration;
pub use connection_map::ConnectionMap;
pub use defragment::{Defragmentation, Defragmented};
pub use error::OpError;
pub use expiry::ExpiryQueue;
pub use footprint::Footprint;
pub use footprint::LEASE_MEMORY_BYTES;
pub use kv::sizes::{ETCD_VERSION_BYTES, KEY_LIST_BYTES, LEASED_KEY_BYTES};
pub use kv::versions::{TOMBSTONE_BYTES, VERSION_BYTES};
pub use partial::digests::{Digest, Digester, digest_in_stub};
pub use partial::{OutOfScope, PartialState, Scope};
pub use read::{Query, Reader, answer_bytes};
pub use sessions::Session;
pub use snapshot::{SnapshotError, StateView, last_zxid_of_snapshot};
pub use state::State;
pub use tree::acl::{AclId, permits};
pub use tree::znode::Kind as ZnodeKind;
pub use watches::{Event, WatchKind, WatchSummary, WatchTable, WatcherType, rearm};
