//! The decisions of a lock. They are synchronous, do no I/O, and take the time as an argument.
//!
//! Each module uses only those before it.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `position` | Which contender each one waits for. |
//! | `latch_order` | Which latch key a candidate needs. |
//! | `challengers` | To which higher-ranked candidate a leader hands over. |
//! | `policy` | The policies for a lost session and for an overrun. |
//! | `timing` | Divides a session timeout into the phases of a lease. |
//! | `progress` | The progress deadline. |
//! | `tracker` | Which parts of the work exist, and how they ended. |
//! | `lease_state` | When a lease stops and ends. |
//! | `grace` | When work under an ended lease is overdue. |

pub(crate) mod challengers;
pub(crate) mod grace;
pub(crate) mod latch_order;
pub(crate) mod lease_state;
pub(crate) mod policy;
pub(crate) mod position;
pub(crate) mod progress;
pub(crate) mod timing;
pub(crate) mod tracker;
