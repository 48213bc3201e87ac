//! The port clients connect to: accepting, reading requests, sending replies and events.
//!
//! Nothing here touches the tree. A request goes from its `connection` either to the replica (reads) or into
//! the log (writes), as [`dispatch`] says; what a client is to be sent comes back through its
//! [`Outbox`](crate::replica::outbox::Outbox) only.

mod behind_warning;
mod connection;
pub mod dispatch;
mod entry_points;
pub mod greeting;
pub(crate) mod listener;
mod relocation;
mod settings;
mod shared;
pub mod socket;
pub(crate) mod startup_port;
