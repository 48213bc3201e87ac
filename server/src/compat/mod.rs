//! The released API that the server itself no longer uses: frozen views of internal types, and thin wrappers.
//!
//! Lower layers re-export these items at their released paths, and use them in no other way.

mod commands;
pub(crate) mod config;
pub(crate) mod configured;
mod consensus;
pub(crate) mod metrics;
mod new_server;
pub(crate) mod served;
mod server;
pub(crate) mod services;
