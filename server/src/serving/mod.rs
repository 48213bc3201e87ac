//! Whether this server serves clients, how well, and how it stops doing so.

pub(crate) mod admission;
pub mod capacity;
pub(crate) mod conditions;
pub(crate) mod drain;
pub(crate) mod expiry;
pub mod health;
mod history;
pub(crate) mod inside;
pub(crate) mod isolation;
pub mod kv;
pub mod kv_client;
pub(crate) mod kv_maintenance;
pub mod kv_members;
pub(crate) mod limits;
pub mod locks;
pub mod memory;
pub mod node;
pub(crate) mod peer_traffic;
mod read;
pub mod room;
pub(crate) mod session_throttle;
mod shared_wait;
pub(crate) mod slots;
pub(crate) mod submit;
