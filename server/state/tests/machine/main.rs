//! Tests of the state machine from outside its crate. They share one binary, so that they compile once and run concurrently.

mod advances;
mod command_codec;
mod defragmentation;
mod extensions;
mod golden;
mod partial;
mod quotas;
mod snapshots;
