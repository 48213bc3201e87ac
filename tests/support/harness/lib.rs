//! The harness of the tests that cross crates: real processes, real clients.
//!
//! It starts servers as child processes ([`server`]), runs client programs ([`process`]), stands
//! between the two where connections have to break ([`proxy`]), and compares what was seen
//! ([`transcript`]). Everything it starts is ended by its process id when dropped, everything it
//! waits for has a deadline, and what a process printed is shown when a test fails. Of the protocol
//! only [`client`] knows more than the four-letter words; the interop tests do without it, as they
//! are a second opinion on that.

pub mod certificates;
pub mod cgroup;
pub mod client;
pub mod client_scene;
pub mod disk;
pub mod ensemble;
pub mod environment;
pub mod etcd;
pub mod faults;
pub mod http;
pub mod loop_disk;
pub mod prerequisites;
pub mod process;
pub mod program;
pub mod proxy;
pub mod recording;
pub mod scene;
pub mod server;
pub mod shim;
pub mod subjects;
pub mod this_test;
pub mod transcript;
pub mod tree;

/// Compiles this page's code examples as doctests. It is here so that `cargo test` does not build OpenTelemetry.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/recipes/observability.md")]
mod observability {}

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Also after another thread has failed with it: what is started has to be ended all the same.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
