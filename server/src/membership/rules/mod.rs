//! The membership decisions, as pure functions: no I/O, no clock and no dependency but `std` and `serde`.
//!
//! The rule behind all of them: a voter is one data directory, named in the replicated log. Only a quorum of those
//! voters, or an explicit one-time command, changes who they are.
//!
//! `tests/simulation/model` compiles this directory into its model checker, so nothing here may refer to the rest of the crate.

pub(crate) mod history;
pub(crate) mod reconcile;
pub(crate) mod voting;

/// Returns true if `count` servers are a majority of `of`.
pub(crate) fn is_majority(count: usize, of: usize) -> bool {
    count > of / 2
}
