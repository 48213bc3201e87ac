//! Errors of a test's ensemble itself, as opposed to the faults that a test asks for.

use std::io;
use std::time::Duration;

use quorate_server::StartError;
use quorate_server::config::ConfigError;

/// An error from starting or controlling a test ensemble.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No local port could be reserved.
    #[error(
        "cannot reserve a port on 127.0.0.1 ({0}): check the open file limit and the number of \
         ports in use"
    )]
    Port(#[source] io::Error),
    /// The temporary data directory could not be created.
    #[error("cannot create a temporary data directory ({0}): check TMPDIR")]
    Folder(#[source] io::Error),
    /// A server thread could not be started.
    #[error("cannot start a server thread ({0})")]
    Thread(#[source] io::Error),
    /// The requested number of servers is out of range.
    #[error("an ensemble needs 1 to {max} servers, not {asked}", max = crate::builder::SERVERS_MAX)]
    Size {
        /// The requested number of servers.
        asked: usize,
    },
    /// The configuration key is managed by the ensemble and cannot be set.
    #[error("{key} is set by the ensemble itself: remove it")]
    OwnKey {
        /// The key, as it was given.
        key: String,
    },
    /// The configuration key is unknown.
    #[error("unknown configuration key {key}: correct its name, or remove it")]
    UnknownKey {
        /// The key, as it was given.
        key: String,
    },
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A server failed to start.
    #[error("server {server} failed to start: {source}")]
    Start {
        /// The server's id.
        server: u64,
        /// The startup error.
        source: StartError,
    },
    /// A server exited unexpectedly, after a panic or a disk failure.
    #[error("server {server} exited unexpectedly; see its log for the reason")]
    Ended {
        /// The server's id.
        server: u64,
    },
    /// The server is already running.
    #[error("server {server} is already running: stop or kill it first")]
    Running {
        /// The server's id.
        server: u64,
    },
    /// The server is not running.
    #[error("server {server} is not running: start it first")]
    NotRunning {
        /// The server's id.
        server: u64,
    },
    /// The session id was 0, which means no session.
    #[error("0 is not a valid session id: open a session first")]
    NoSession,
    /// A wait timed out.
    #[error("timed out after {patience:?} waiting for {what}")]
    Late {
        /// The condition that was awaited.
        what: String,
        /// The timeout, set by [`Builder::patience`](crate::Builder::patience).
        patience: Duration,
    },
}
