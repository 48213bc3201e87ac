//! The Quorate server as a library: client and peer ports, Raft replication and storage.
//!
//! To embed a server, start with [`config::FullConfig::load`] and [`Server::start_with`], then use [`Server::ready`],
//! [`Server::failed`] and [`Server::shutdown`]. [`repair`] works on the files of a stopped server. To run servers in
//! tests, use the `quorate-testing` crate instead.
//!
//! The other modules are the parts that a [`Server`] is built from; most programs do not need them. Calls go from
//! [`clients`] to [`consensus`] to [`storage`], and come back only through [`replica`] and the outboxes.

pub mod admin;
pub mod clients;
mod cluster;
mod compat;
pub mod config;
#[path = "consensus/mod.rs"]
mod consensus_layer;
mod ensemble;
pub mod locks;
#[path = "metrics/mod.rs"]
mod metrics_layer;
pub mod peers;
pub mod repair;
pub mod replica;
pub mod security;
mod server;
pub mod serving;
pub mod storage;
pub mod system;
mod traffic;

/// Raft replication and cluster membership. [`Consensus`](consensus::Consensus) is a running server's part in its ensemble.
// Assembled here from three layers. `consensus/` and `cluster/` must not use this module, because it includes `ensemble/`.
pub mod consensus {
    pub use crate::cluster::{formation, peer_admission, server_lines};
    pub use crate::consensus_layer::*;
    pub use crate::ensemble::*;
}

/// Counters and histograms of a server.
// Assembled here, because its deprecated names depend on layers that `metrics/` must not use.
pub mod metrics {
    pub use crate::compat::metrics::*;
    pub use crate::metrics_layer::*;
}

/// The items that Quorate's own crates share. They have no stable API and may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::repair::offline::contents::{Contents, read as read_entry};
}

pub use self::compat::configured::{discover_members, discover_members_with};
pub use self::repair::takeover::TakeoverError;
pub use self::server::Server;
pub use self::server::start_up::StartError;
pub use self::serving::memory::{LowMemory, MemoryClaim};
pub use self::traffic::{ClientUsage, LimitExceeded, NamespaceUsage, Rates, Usage};

// The names that version 0.1.0 had.
#[cfg(feature = "http")]
pub use self::admin::http;
pub use self::repair::{backup, founding, offline, takeover};
pub use self::replica::{budget, outbox, session_tracker};
pub use self::security::{audit, authentication, tls};
pub use self::server::environment;
pub use self::serving::{drain, health, room, services, session_throttle};
pub use self::system::{build, clock, network, random, tasks};
pub use self::{clients as client_port, peers as peer_port};
