//! A holder's lease, and the work that runs under it. [`LeaseState`](super::rules::lease_state::LeaseState) makes its decisions.
//!
//! Each module uses only those before it.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `handle` | The `Lease` type. |
//! | `lifecycle` | Passes events to the state machine, and wakes those that wait. |
//! | `api` | The public methods that observe a lease. |
//! | `leadership` | What only elections use. |
//! | `activity` | What may still be running under a lease. |
//! | `nesting` | Locks that are acquired inside the work of other locks. |
//! | `work` | Polls tracked work, and waits for it to end. |
//! | `tasks` | The public methods that run work. |
//! | `watchdog` | Ends the process on an overrun. |

pub(crate) mod activity;
pub(crate) mod api;
pub(crate) mod handle;
pub(crate) mod leadership;
pub(crate) mod lifecycle;
pub(crate) mod nesting;
pub(crate) mod tasks;
pub(crate) mod watchdog;
pub(crate) mod work;
