//! Locks and leader election: the recipes that admit one holder, or a limited number, at a time.
//!
//! The modules are ordered from the znode layout and the pure rules up to the public recipes. Each uses only those before it, and so
//! do the modules within each directory. `tests/project/lock_layers.rs` reads the order from these tables and enforces it. It checks
//! imports, so import an item from the module that defines it, and add a method to a shared type only after the methods that it calls.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `layout` | The names and data of a lock's znodes. No I/O. |
//! | `rules` | The decisions: who is first, when work must stop, and when it is overdue. No I/O or clocks. |
//! | `held_here` | The locks that this process holds, for messages about deadlocks. |
//! | `metrics` | The events that a service can count. |
//! | `metrics_emitter` | Reports those events to the `metrics` crate. |
//! | `lease` | A holder's lease, and the work that runs under it. |
//! | `wait_queue` | The requests that join, watch and leave the queue of contenders, and that grant and release. |
//! | `options` | The options that all recipes share. |
//! | `methods` | Macros for the public methods that several recipes share. |
//! | `guard` | Guards, and the task that watches over each until the release. |
//! | `acquire` | Turns a request for a lock, permit or term into a guard. |
//! | `mutex` | An exclusive lock. |
//! | `read_write_lock` | A lock for many readers or one writer. |
//! | `semaphore` | A limited number of permits. |
//! | `multi_lock` | Several locks at once. |
//! | `election` | Leader election. |

pub(crate) mod acquire;
pub mod election;
pub(crate) mod guard;
pub(crate) mod held_here;
pub(crate) mod layout;
pub(crate) mod lease;
pub(crate) mod methods;
pub(crate) mod metrics;
#[cfg(feature = "metrics")]
pub(crate) mod metrics_emitter;
pub(crate) mod multi_lock;
pub(crate) mod mutex;
pub(crate) mod options;
pub(crate) mod read_write_lock;
pub(crate) mod rules;
pub(crate) mod semaphore;
pub(crate) mod wait_queue;
