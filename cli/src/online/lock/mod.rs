//! Locks and elections for programs of any language, and who holds them.
//!
//! [`hold`] (`quorate lock`) and [`elect`] have a session of their own, [`turn`] waits for the turn and runs the command, and
//! [`guard`] ends it in time. [`who`] and [`ask`] are for everybody else.

pub(super) mod ask;
pub(super) mod elect;
mod guard;
mod health;
mod history;
pub(super) mod hold;
pub(super) mod limit;
mod line;
mod nested;
mod options;
pub(super) mod penalties;
mod period;
pub(super) mod scan;
mod turn;
pub(super) mod who;

use quorate_recipes::Error;

pub(crate) use self::guard::part_of_a_lock;
use crate::online::verb::*;

/// A recipe's error.
fn failure(error: Error) -> Failure {
    let exit = match error {
        Error::Client(error) => return error.into(),
        Error::OtherRecipe { .. }
        | Error::Foreign { .. }
        | Error::LimitMismatch { .. }
        | Error::NotRevocable { .. }
        | Error::Displaced { .. } => Exit::Conflict,
        Error::WouldBlock { .. } | Error::HeldByAnother { .. } | Error::TimedOut { .. } => {
            Exit::Late
        }
        Error::Unavailable { .. } => Exit::Unavailable,
        Error::InvalidArgument(_) | Error::Timing(_) => Exit::Usage,
        Error::NoSuccessor { .. } => Exit::NotFound,
        _ => Exit::Other,
    };
    Failure::new(exit, escaped(&error.to_string()))
}
