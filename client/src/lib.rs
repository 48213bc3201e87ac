//! An asynchronous client for Quorate and Apache ZooKeeper.
//!
//! Start with [`Client`], which has a method for every operation. [`ClientBuilder`] sets timeouts,
//! authentication and TLS; [`Client::tree`] caches a subtree; [`Error::outcome`] tells whether a
//! failed write was applied. Locks, leader election and queues are in the `quorate-recipes` crate.
//!
//! # Quick start: watch a configuration
//!
//! Create a crate next to a clone of the repository (`--git` also accepts the URL you cloned from):
//!
//! ```sh
//! cargo add tokio --features macros,rt-multi-thread
//! cargo add quorate-client --git "file://$(realpath ../quorate)"
//! ```
//!
//! Run `quorate dev`, which listens on `localhost:2181`, or use Apache ZooKeeper 3.6 or later. Then
//! put this in `main.rs`:
//!
//! ```no_run
//! use quorate_client::{Client, OnExpiry, tree::Change};
//!
//! #[tokio::main]
//! async fn main() {
//!     if let Err(error) = follow().await {
//!         eprintln!("{error}");
//!         std::process::exit(1);
//!     }
//! }
//!
//! async fn follow() -> Result<(), Box<dyn std::error::Error>> {
//!     // The client reconnects automatically to any host in the connect string.
//!     let client = Client::builder("localhost:2181/my-service")
//!         .create_chroot(true)
//!         // Start a new session if this one expires.
//!         .on_expiry(OnExpiry::NewSession)
//!         .connect()
//!         .await?;
//!
//!     // All paths are now relative to /my-service.
//!     client.ensure_path("/config/color").await?;
//!     client.set("/config/color", b"green").await?;
//!
//!     // Read the whole configuration, then follow its changes.
//!     let mut config = client.tree("/config").await?;
//!     for (path, node) in config.nodes() {
//!         println!("{path} = {}", String::from_utf8_lossy(&node.data));
//!     }
//!     while let Some(change) = config.next().await {
//!         match change? {
//!             Change::Put { path, new, .. } => {
//!                 println!("{path} = {}", String::from_utf8_lossy(&new.data));
//!             }
//!             Change::Removed { path, .. } => println!("{path} is gone"),
//!             other => println!("after a lost connection: {other:?}"),
//!         }
//!         if config.get("/config/color").is_some_and(|color| color.data == "black") {
//!             break;
//!         }
//!     }
//!     client.close().await;
//!     Ok(())
//! }
//! ```
//!
//! Change the znode from another terminal, with `zkCli.sh set /my-service/config/color red` or any
//! other client, and the program prints the new value. It keeps running across a server restart.
//! Setting the value to `black` makes it close its session and exit.
//!
//! # Behavior
//!
//! - **Ordering.** Requests execute in the order they are issued. A request is issued when
//!   `.send()` is called or `.await` begins. See [`operation`].
//! - **Connection loss.** Requests wait for a reconnect for up to the session timeout;
//!   `wait_for_reconnect` changes the limit and `fail_fast` disables waiting. In-flight reads are
//!   retried. An in-flight write fails, because it may have been applied; [`Error::outcome`]
//!   reports this. Use [`idempotent`](operation::Set::idempotent) for a write that is safe to
//!   repeat, [`protected`](operation::Create::protected) to create a znode exactly once, and
//!   [`guaranteed`](operation::Delete::guaranteed) to retry a delete until it succeeds.
//! - **Sessions.** [`Client::states`] reports session state changes. When the session expires, its
//!   ephemeral znodes are deleted, and the client starts a new session only with
//!   [`OnExpiry::NewSession`]. [`Client::lease_deadline`] is the time until which the session is
//!   guaranteed to be alive; locks and leaders rely on it.
//! - **Watches.** Set a [one-shot watch](operation::Get::watch) with a read, open a [persistent
//!   watch](Client::watch) as a stream, track a znode's [children](Client::follow_children), or
//!   cache a [subtree](Client::tree). After a reconnect, watches [catch up](Client::changes); a
//!   [gap](watch::Gap) reports that events may have been missed.
//! - **Cancellation.** Dropping a future is always safe. An unsent request is cancelled; for a
//!   request already sent, only the response is discarded. Dropping a watch removes it, and
//!   dropping the last [`Client`] closes the session.
//! - **Authentication.** [`sasl`](ClientBuilder::sasl) logs in on every connection, and
//!   [`authenticate`](ClientBuilder::authenticate) adds credentials for other ACL schemes, such as
//!   `digest`. A rejected login is reported as a [`LoginFault`].
//! - **Backpressure.** In-flight requests are bounded by [`Limits`]. At the limit, callers wait in
//!   FIFO order.
//!
//! # Features
//!
//! No feature is enabled by default.
//!
//! - `tls`: TLS through rustls, with PEM files that are reloaded when they change.
//! - `kerberos`: Kerberos (SASL GSSAPI) logins, from a credential cache or a keytab. It needs no
//!   system libraries.
//! - `blocking`: a blocking client for code without `async`.
//! - `metrics`: reports client metrics to the `metrics` crate, which can export to Prometheus.
//!
//! Each request is a `tracing` span at DEBUG level. `docs/recipes/observability.md` in the
//! repository shows how to export the spans to OpenTelemetry.
//!
//! # Platform support
//!
//! Tested on Linux. This crate and `quorate-recipes` also compile for macOS and Windows, but have
//! not been run there. Both require Rust 1.100.
//!
//! To test a service against servers with injected faults, see the `quorate-testing` crate.

#![warn(missing_docs)]
// Shows in the documentation which feature each item requires.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "blocking")]
pub mod blocking;
mod builder;
mod chroot;
mod client;
mod connect_string;
mod dial;
pub mod environment;
mod error;
mod follow_children;
mod four_letter;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod metrics;
pub mod operation;
mod pages;
mod platform;
mod read_many;
mod recursive;
mod sasl;
mod session;
#[cfg(feature = "tls")]
mod tls;
mod transaction;
pub mod tree;
#[cfg(test)]
mod vectors;
pub mod watch;

pub use builder::{ClientBuilder, ConnectError};
/// The byte buffer type in which znode data is returned.
pub use bytes::Bytes;
pub use chroot::Chroot;
pub use client::{Client, LeaseKeeper, Unfinished};
pub use connect_string::{ConnectString, ConnectStringError, Host};
pub use dial::{DialError, Step, Stranger, TlsFault};
pub use error::{Error, Outcome, Reason, Target};
pub use follow_children::{ChildrenChange, FollowChildren, FollowedChildren};
pub use four_letter::FourLetterWords;
pub use pages::ChildPages;
#[cfg(feature = "kerberos")]
pub use quorate_kerberos::{KerberosLogin, TicketError as KerberosError};
pub use quorate_protocol::types::PathError;
pub use quorate_protocol::{AclEntry, EventType, Perms, SessionId, Stat, Zxid, digest_id};
pub use read_many::{Read, ReadMany};
pub use sasl::{LoginFault, SaslLogin};
pub use session::keeper::SessionKeeper;
pub use session::lease::LeaseInstant;
pub use session::request_queue::Limits;
pub use session::state::{SessionState, SessionStates};
pub use session::task::OnExpiry;
pub use session::ticket::{InvalidTicket, SessionTicket};
#[cfg(unix)]
pub use session::ticket_file::{TicketFile, TicketFileError};
#[cfg(feature = "tls")]
pub use tls::{
    PemFault, PemRole, PemSource, PemText, TlsOptions, TlsOptionsBuilder, TlsOptionsError,
};
pub use transaction::{Committed, Done, Transaction};

/// Items for the sibling crates. They have no stable API.
#[doc(hidden)]
pub mod internal {
    pub use quorate_protocol::internal::shell_word;

    pub use crate::session::keeper::{Dependent, poll_siblings};
    pub use crate::session::lock_use::LockUse;
    #[cfg(unix)]
    pub use crate::session::ticket_file::job_ticket_path;
    #[cfg(unix)]
    pub use crate::session::ticket_lock::TicketLock;
}
