//! Leader election.

mod handle;
mod health;
mod leadership;
mod observe;
mod run;
mod run_error;
mod term;
mod transfer;
mod transfer_task;

pub use self::handle::{Compat, Election};
pub use self::health::{Health, HealthState};
pub use self::leadership::Leadership;
pub use self::observe::{Leader, LeaderEvent, LeaderEvents};
pub use self::run_error::RunError;
pub use self::term::Term;
pub use crate::lock::layout::rank::{InvalidRank, Rank};
