//! Leader election.

mod handle;
mod health;
mod observe;
mod run;
mod run_error;
mod term;
pub(crate) mod transfer;
mod transfer_task;

pub use self::handle::{Compat, Election};
pub use self::health::{Health, HealthState};
pub use self::observe::{Leader, LeaderEvent, LeaderEvents};
pub use self::run_error::RunError;
pub use self::term::{Leadership, Term};
pub use crate::lock::layout::rank::{InvalidRank, Rank};
