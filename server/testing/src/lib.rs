//! In-process ZooKeeper-compatible servers with fault injection, for testing your service.
//!
//! Start with [`TestServer`] for one server or [`Ensemble`] for several; [`Server`] has the methods
//! that inject faults. These are real Quorate servers, with on-disk logs and leader elections, each
//! on its own thread. They start on a local port in a fraction of a second and need no Java or
//! container.
//!
//! ```sh
//! cargo add --dev quorate-testing --no-default-features --git "file://$(realpath ../quorate)"
//! ```
//!
//! This adds the crate from a clone of the repository next to yours; `--git` also accepts the URL
//! you cloned from. The crate runs on Linux.
//!
//! The first build compiles the whole server and takes a few minutes. This setting in your
//! `Cargo.toml` saves some of that time and most of the disk space:
//!
//! ```toml
//! # Omit debug information for dependencies.
//! [profile.dev.package."*"]
//! debug = false
//! ```
//!
//! | Feature (enabled by default) | Required by tests that set |
//! | --- | --- |
//! | `http` | `metricsProvider.httpPort` |
//! | `tls` | `secureClientPort`, `sslQuorum` or other TLS keys |
//!
//! ```
//! use quorate_testing::TestServer;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let server = TestServer::start().await?;
//! let service = my_service::connect(&server.connect_string()).await?;
//! // ... test the service.
//! # Ok(())
//! # }
//! # mod my_service {
//! #     pub async fn connect(address: &str) -> std::io::Result<tokio::net::TcpStream> {
//! #         tokio::net::TcpStream::connect(address).await
//! #     }
//! # }
//! ```
//!
//! Dropping the handle, including in a failing test, releases all threads, ports and files.
//! Ensembles share nothing, so tests can run in parallel. The servers do not run on your runtime,
//! so any runtime and any `#[tokio::test]` flavor works, except `start_paused = true` (see [Testing
//! long timers](#testing-long-timers)).
//!
//! # Server failures and partitions
//!
//! ```
//! use quorate_testing::Ensemble;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), quorate_testing::Error> {
//! let ensemble = Ensemble::start(3).await?;
//! println!("connect to {}", ensemble.connect_string());
//!
//! // The leader crashes and restarts.
//! let leader = ensemble.wait_for_leader().await?;
//! ensemble.server(leader).kill().await?;
//! assert_ne!(ensemble.wait_for_leader().await?, leader);
//! ensemble.server(leader).start().await?;
//!
//! // Partition one server from its peers. Clients can reach it, but it has no quorum.
//! ensemble.partition(&[1], &[2, 3]);
//! assert_ne!(ensemble.wait_for_leader().await?, 1);
//! ensemble.heal();
//! # Ok(())
//! # }
//! ```
//!
//! # Connection faults
//!
//! A protocol-aware proxy sits in front of each server, so a fault can target a specific request.
//! This example shows two failures that every client must handle and cannot tell apart: a request
//! that never arrived, and one whose response was lost.
//!
//! ```
//! use quorate_testing::{OpCode, TestServer};
//! # use std::{io, net::SocketAddr, time::Duration};
//! # use bytes::{Bytes, BytesMut};
//! # use quorate_protocol::{AclEntry, Request, RequestHeader, Xid, Zxid, jute};
//! # use quorate_protocol::{frame::write_frame, handshake::ConnectRequest, request};
//! # use tokio::io::{AsyncReadExt, AsyncWriteExt};
//! #
//! # /// Opens a session, creates a znode, and waits for both answers.
//! # async fn create(address: SocketAddr, path: &str) -> io::Result<()> {
//! #     let connect = ConnectRequest {
//! #         protocol_version: 0,
//! #         last_zxid_seen: Zxid::ZERO,
//! #         timeout_ms: 10_000,
//! #         session_id: None,
//! #         password: None,
//! #         read_only: Some(false),
//! #     };
//! #     let create = Request::Create(request::Create {
//! #         path: path.to_owned(),
//! #         data: Some(Bytes::new()),
//! #         acl: vec![AclEntry::open()],
//! #         flags: 0,
//! #     });
//! #     let header = RequestHeader { xid: Xid(1), op: create.op().code() };
//! #     let mut frames = BytesMut::new();
//! #     write_frame(&mut frames, |out| connect.encode(out)).unwrap();
//! #     write_frame(&mut frames, |out| {
//! #         jute::encode(&header, out)?;
//! #         create.encode(out)
//! #     })
//! #     .unwrap();
//! #     let mut stream = tokio::net::TcpStream::connect(address).await?;
//! #     stream.write_all(&frames).await?;
//! #     // The answer to the handshake, and the header of the reply.
//! #     stream.read_exact(&mut [0; 4 + 37 + 4 + 16]).await?;
//! #     Ok(())
//! # }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let server = TestServer::start().await?;
//!
//! let fault = server.cut_before_next(OpCode::Create);
//! assert!(create(server.address(), "/order").await.is_err());
//! fault.happened().await?; // There is no /order.
//!
//! let fault = server.cut_after_commit(OpCode::Create);
//! assert!(create(server.address(), "/order").await.is_err());
//! fault.happened().await?; // Now there is.
//!
//! assert!(create(server.address(), "/another").await.is_ok());
//! # Ok(())
//! # }
//! ```
//!
//! | To test that your service | Use |
//! | --- | --- |
//! | recovers from a broken connection | [`Server::cut_connections`] |
//! | neither repeats nor skips a write | [`Server::cut_before_next`], [`Server::cut_after_commit`] |
//! | waits for an unavailable server, with a timeout | [`Server::refuse_connections`], [`Server::stop`] and [`Server::start`] |
//! | detects an unresponsive server | [`Server::hang`], [`Server::withhold_reply`] |
//! | keeps its session on a slow network | [`Server::delay`] |
//! | rejects a corrupt response | [`Server::corrupt_reply`] |
//! | stops using its locks when its session expires | [`Ensemble::expire`] |
//! | survives the loss of any one server | [`Server::kill`], [`Server::freeze`], [`Ensemble::partition`] |
//!
//! # Fidelity
//!
//! - A killed server stops abruptly, as with `SIGKILL`, and on restart finds everything it had
//!   handed to the operating system. Power loss, which discards unsynced data, is not simulated.
//! - A partition closes connections between servers immediately; on a real network they would time
//!   out.
//! - Server startup syncs to disk a few times. If that is slow, point `TMPDIR` at an in-memory file
//!   system.
//! - Time is real. Sessions expire after their timeout, or immediately with [`Ensemble::expire`].
//!
//! # Testing long timers
//!
//! Do not use `start_paused = true` in a test with a client. Tokio then advances its clock whenever
//! all tasks are idle, including while they wait for a server, so every client timeout fires
//! immediately. Instead, leave the clock running and skip ahead explicitly:
//!
//! ```
//! use std::time::Duration;
//!
//! # use quorate_client::Client;
//! # use quorate_recipes::{Error, Lease, Mutex};
//! # use quorate_testing::TestServer;
//! # use tokio::sync::watch;
//! /// Needs a single-threaded runtime, as in `tokio::test`, and Tokio's `test-util` feature.
//! async fn skip(span: Duration) {
//!     tokio::time::pause();
//!     tokio::time::advance(span).await;
//!     tokio::time::resume();
//! }
//!
//! // The code under test: hourly work that runs while a lock is held.
//! async fn work(lease: Lease, done: watch::Sender<u32>) {
//!     let mut hours = tokio::time::interval(Duration::from_secs(3600));
//!     while lease.idle(hours.tick()).await.is_some() {
//!         done.send_modify(|count| *count += 1);
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let server = TestServer::start().await?;
//! let client = Client::connect(&server.connect_string()).await?;
//! let (done, mut count) = watch::channel(0);
//! tokio::spawn(async move { Mutex::new(&client, "/lock").run(async |lease| work(lease, done).await).await });
//! for hour in 1..=24 {
//!     count.wait_for(|count| *count == hour).await?;
//!     skip(Duration::from_secs(3600)).await;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Sessions and locks survive the jump, because servers and leases do not use Tokio's clock,
//! although the client may reconnect. All timers on the test's runtime that fall due fire together,
//! so skip only as far as the next expected event and wait for it.

#![warn(missing_docs)]

mod builder;
mod ensemble;
mod ensemble_state;
mod error;
mod host;
mod port;
mod proxy;
mod runtime;
mod server;

pub use quorate_protocol::{OpCode, SessionId};

pub use self::builder::Builder;
pub use self::ensemble::{Ensemble, TestServer};
pub use self::error::Error;
pub use self::proxy::{Corruption, Fault, Which};
pub use self::server::Server;

/// For `quorate dev`. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::port::Port;
    pub use crate::proxy::{Link, LinkState};
}
