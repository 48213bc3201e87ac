//! Tests that compare Quorate with Apache ZooKeeper and etcd, or that use third-party clients and tools.
//!
//! `cargo test --workspace` does not run this binary, and a missing program is a failure. CI runs it, except for
//! `migration`, `monitoring` and `zookeeper_files`, which only the release check runs.

mod cli;
mod client;
mod etcd;
mod interop;
mod kerberos;
mod migration;
mod monitoring;
mod recipes;
mod zookeeper_files;
