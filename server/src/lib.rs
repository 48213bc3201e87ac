//! Internal to Quorate: the server, with its client and peer ports, Raft replication and storage.
//!
//! Only the names on this page are stable. Embedding a server takes four steps:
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
//! To run servers in tests, use the `quorate-testing` crate instead. The other modules are public for Quorate's own crates, and
//! change in any release.

#![cfg_attr(
    not(all(feature = "http", feature = "tls")),
    allow(
        dead_code,
        unused_imports,
        unreachable_pub,
        reason = "shared code has items that only these features use"
    )
)]

pub mod admin;
mod archive;
pub mod clients;
pub mod config;
pub mod consensus;
pub mod health;
pub mod leadership;
pub mod locks;
pub mod membership;
pub mod metrics;
pub mod peers;
pub mod raft;
pub mod repair;
pub mod replica;
pub mod security;
mod server;
pub mod serving;
pub mod storage;
pub mod system;
pub mod traffic;

pub use self::repair::{backup, offline};
pub use self::server::start::StartError;
pub use self::server::{Server, environment};
pub use self::system::clock;
