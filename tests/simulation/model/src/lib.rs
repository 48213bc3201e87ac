//! Checks the server's membership and founding rules against the invariants, in bounded scenarios. See `README.md`.

#[allow(dead_code, reason = "the models need not use every item that the server does")]
#[path = "../../../../server/src/membership/bootstrap/rules/mod.rs"]
#[rustfmt::skip]
mod bootstrap;
mod founding;
mod log;
mod ownership;
mod raft;
mod reconciler;
#[allow(dead_code, reason = "the models need not use every item that the server does")]
#[path = "../../../../server/src/membership/rules/mod.rs"]
#[rustfmt::skip]
mod rules;
mod scenarios;
mod search;

/// The path by which the bootstrap rules refer to the membership rules.
mod membership {
    pub(crate) use crate::rules;
}

pub use scenarios::{Scenario, scenarios};
pub use search::Report;
