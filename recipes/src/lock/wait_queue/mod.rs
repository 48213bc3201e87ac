//! The requests that join, watch and leave the queue of contenders. Most are methods of [`Contenders`](contenders::Contenders).
//!
//! Each module uses only those before it.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `wait_limit` | When a request gives up. |
//! | `place` | One contender's znodes. |
//! | `contenders` | Joins the queue, and reads it. |
//! | `successor` | The next contender, to which a release grants the lock. |
//! | `grant` | Writes the record: grants and releases. |
//! | `fast_path` | Takes a free lock in one round trip. |
//! | `revocation` | Delivers requests to a holder, and breaks its lock. |
//! | `killed` | Records that a dead process's holders were killed. |
//! | `view` | Reads the holders and waiters. |
//! | `take_over` | Moves a candidate to the front of the queue. |
//! | `succession` | Lets the best-ranked candidate lead first. |
//! | `wait` | Waits until a contender is first. |
//! | `permits` | The permits of a semaphore. |

pub(crate) mod contenders;
pub(crate) mod fast_path;
pub(crate) mod grant;
pub(crate) mod killed;
pub(crate) mod permits;
pub(crate) mod place;
pub(crate) mod revocation;
pub(crate) mod succession;
pub(crate) mod successor;
pub(crate) mod take_over;
pub(crate) mod view;
pub(crate) mod wait;
pub(crate) mod wait_limit;
