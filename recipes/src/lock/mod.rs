//! Locks and leader election.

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
