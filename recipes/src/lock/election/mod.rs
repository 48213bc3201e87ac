//! Leader election.

// Each module uses only those before it.
//
// | Module | Purpose |
// | --- | --- |
// | `run_error` | The error of the `run` methods. |
// | `health` | The liveness of a candidate. |
// | `observe` | Follows the leaders without campaigning. |
// | `transfer` | Hands leadership to a named candidate. |
// | `term` | The `Term` type. |
// | `transfer_task` | Serves the requests to a leader. |
// | `leadership` | The `Leadership` type. |
// | `handle` | The `Election` type. |
// | `run` | The `run` methods. |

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
