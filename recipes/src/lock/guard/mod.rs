//! Guards, and the task that watches over each until the release.
//!
//! Each module uses only those before it.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `hand_over` | What happens between the end of the work and the next holder. |
//! | `watch` | The task's state. |
//! | `monitor` | Watches the lease clock, the session and the holder's znode. |
//! | `phases` | The task's steps, from holding to releasing. |
//! | `watch_task` | Keeps the task running. |
//! | `release` | Waits for a release. |
//! | `handle` | The `Guard` type. |
//! | `run` | Runs work under guards, and decides the result. |

pub(crate) mod hand_over;
pub(crate) mod handle;
pub(crate) mod monitor;
pub(crate) mod phases;
pub(crate) mod release;
pub(crate) mod run;
pub(crate) mod watch;
pub(crate) mod watch_task;
