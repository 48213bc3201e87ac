//! The bootstrap decisions, as pure functions: no I/O, no clock and no dependency but `std` and `serde`.
//!
//! `tests/simulation/model` compiles this directory into its model checker, so it may refer only to `membership::rules`.

pub(crate) mod ballot;
pub(crate) mod encounter;
mod entry;
pub(crate) mod origin;
pub(crate) mod startup;
