//! Tests that compare Quorate with Apache ZooKeeper and etcd, or that use third-party clients and tools.
//!
//! This binary belongs to the CI tier: `cargo test --workspace` does not run it, and a missing program is a failure.

mod cli;
mod client;
mod etcd;
mod interop;
mod kerberos;
mod migration;
mod monitoring;
mod recipes;
mod zookeeper_files;
