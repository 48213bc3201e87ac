//! The Quorate server as a library: client and peer ports, Raft replication and storage.
//!
//! Embedding a server takes four steps:
//!
//! 1. **Configure:** [`FullConfig::load`](config::FullConfig::load) reads a `zoo.cfg`, overrides, or both.
//! 2. **Start:** call [`Server::start_with`], and wait for [`Server::ready`]. While the server runs, watch [`Server::failed`]
//!    and [`Server::gives_way`].
//! 3. **Stop:** [`Server::shutdown`] transfers leadership, disconnects the clients and closes the log.
//! 4. **Back up:** [`backup::save()`] writes a running or stopped server's data to one file, which [`backup::restore()`] reads.
//!
//! ```no_run
//! use std::ops::ControlFlow;
//! use std::path::Path;
//!
//! use quorate_server::Server;
//! use quorate_server::backup::{self, SaveOptions, Source};
//! use quorate_server::clock::{Clock, SystemClock};
//! use quorate_server::config::FullConfig;
//! use quorate_server::environment::Environment;
//! use quorate_server::offline::Folders;
//! use quorate_server::peers::Links;
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let (full, warnings) = FullConfig::load(Some(Path::new("zoo.cfg")), &[])?;
//! for warning in warnings {
//!     eprintln!("{warning}");
//! }
//! let (data_dir, log_dir) = (full.config.data_dir.clone(), full.config.log_dir.clone());
//!
//! let server = Server::start_with(Environment::system(), full, Links::default()).await?;
//! tokio::select! {
//!     () = server.ready() => eprintln!("serving clients at {}", server.client_address()),
//!     reason = server.failed() => return Err(reason.into()),
//! }
//!
//! server.shutdown().await?;
//!
//! // These calls block. For a server that is still running, use `Folders::beside_a_server`.
//! let folders = Folders::lock(&data_dir, &log_dir)?;
//! let source = Source::open(&folders)?;
//! let options = SaveOptions { time_ms: SystemClock::new().wall_ms(), force: false };
//! backup::save(&source, Path::new("backup.tar.zst"), options, &mut |_| ControlFlow::Continue(()))?;
//! # Ok(())
//! # }
//! ```
//!
//! [`repair`] has further operations on a server's files. To run servers in tests, use the `quorate-testing` crate instead.
//! The other modules are the parts that a [`Server`] is built from, and most programs do not need them.

pub mod admin;
mod archive;
pub mod backup;
mod bootstrap;
pub mod clients;
mod compat;
pub mod config;
pub mod consensus;
pub mod health;
mod leadership;
pub mod locks;
mod membership;
#[path = "metrics/mod.rs"]
mod metrics_layer;
pub mod peers;
mod raft;
pub mod repair;
pub mod replica;
pub mod security;
mod server;
pub mod serving;
pub mod storage;
pub mod system;
mod traffic;

/// Counters and histograms of a server.
// Assembled here, because its deprecated names depend on layers that `metrics/` must not use.
pub mod metrics {
    pub use crate::compat::metrics::*;
    pub use crate::metrics_layer::*;
}

/// The items that Quorate's own crates share. They have no stable API and may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::bootstrap::files::etcd::verify_etcd_data;
    pub use crate::bootstrap::files::force::{FORCE_MARKER, entered_with_force_flag};
    pub use crate::bootstrap::files::zookeeper::note_exported;
    pub use crate::bootstrap::files::zookeeper_fence::{
        UNFINISHED_EXPORT, move_zookeeper_files, name_for_old_files,
    };
    pub use crate::compat::configured::{check_access, required_tls_files};
    #[cfg(feature = "fuzzing")]
    pub use crate::config::lookup::disable_name_lookups;
    pub use crate::locks::keys::{KeyLock, NODE_ELECTIONS, PYTHON_LOCKS, key_lock, queue_of};
    pub use crate::repair::history::remote::receive_values;
    pub use crate::repair::history::sequel::value_digest;
    pub use crate::repair::offline::access::{AccessError, check_data_access};
    pub use crate::repair::offline::contents::{Contents, read as read_entry};
    pub use crate::storage::set_aside::is_stored_file;
    pub use crate::system::cgroup::{cgroup_memory, memory_limit_bytes};
    pub use crate::system::memory::{
        ignore_process_memory, release_free_pages_with, reserve_bytes,
    };
    pub use crate::system::ownership::{
        change_owner, create_directories, create_file, ensure_file, inherit_owner,
    };
    pub use crate::system::rotating_file::RotatingFile;
    pub use crate::system::text::{printable, printable_except};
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
pub use self::repair::{founding, offline, takeover};
pub use self::replica::{budget, outbox, session_tracker};
pub use self::security::{audit, authentication, tls};
pub use self::server::environment;
pub use self::serving::{drain, room, services, session_throttle};
pub use self::system::{build, clock, network, random, tasks};
pub use self::{clients as client_port, peers as peer_port};
