//! The names and data of a lock's znodes, as `docs/reference/lock-layout.md` specifies them. No I/O.
//!
//! Each module uses only those before it.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `token` | The fencing token. |
//! | `stop_reason` | Why a holder must stop. |
//! | `cause` | Why a tenure ended, as a code in the record. |
//! | `mark` | The unique start of a contender's name. |
//! | `companion` | The name of a contender's second znode, for kazoo. |
//! | `latch_key` | The part of a candidate's name by which Curator's `LeaderLatch` sorts. |
//! | `naming` | The names of all known libraries' contenders. |
//! | `request` | Requests to release or to hand over. |
//! | `rank` | A candidate's rank. |
//! | `penalty` | The penalties of ranked candidates that have failed. |
//! | `record` | The record of the holder, in the lock's znode. |

pub(crate) mod cause;
pub(crate) mod companion;
pub(crate) mod latch_key;
pub(crate) mod mark;
pub(crate) mod naming;
pub(crate) mod penalty;
pub(crate) mod rank;
pub(crate) mod record;
pub(crate) mod request;
pub(crate) mod stop_reason;
pub(crate) mod token;
