//! How an ensemble begins, and how it tells its own servers from those of other ensembles.
//!
//! `rules` has the decisions, as pure functions, and [`contact`] gathers their inputs from peers. Higher layers do the rest:
//! `repair::bootstrap` reads and writes the files, and `server::start` executes the steps.

pub mod contact;
pub(crate) mod rules;
