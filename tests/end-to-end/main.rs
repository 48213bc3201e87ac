//! Tests of the `quorate` binary with real processes, sockets and disks.
//!
//! A test that needs root or a program other than Rust and a C compiler is marked `#[ignore = "CI tier: ..."]`.
//! `.ci/run` runs all of those.

mod diagnostics;
mod ensemble;
mod entry_points;
mod etcd;
mod examples;
mod holders;
mod limits;
mod memory;
mod metrics;
mod single_server;
mod traces;
#[path = "../upgrade/mod.rs"]
mod upgrade;
