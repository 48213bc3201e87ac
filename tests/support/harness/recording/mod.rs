//! The workload's clients on an ensemble of real processes, and the history that `quorate-checker` judges.
//!
//! A test starts servers and [`Clients`], and tells these to which servers something happens. In the end
//! what all servers have committed is read from their folders. Nothing in here judges.

mod clients;
mod clock;
mod offline;

pub use clients::{Behaviour, Clients};
pub use clock::Clock;
