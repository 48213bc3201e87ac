//! Locks and leader election: all recipes that admit one, or so many, at a time.
//!
//! [`mutex`], [`read_write_lock`], [`semaphore`], [`multi_lock`] and [`election`] are the recipes.
//! The other modules are what they share: acquiring, holding and releasing.

pub(crate) mod acquire;
pub(crate) mod cause;
pub(crate) mod companion;
pub(crate) mod contenders;
pub mod election;
pub(crate) mod fast_path;
pub(crate) mod grant;
pub(crate) mod guard;
pub(crate) mod hand_over;
pub(crate) mod held_here;
pub(crate) mod latch_key;
pub(crate) mod lease;
pub(crate) mod methods;
pub(crate) mod metrics;
pub(crate) mod multi_lock;
pub(crate) mod mutex;
pub(crate) mod naming;
pub(crate) mod nesting;
pub(crate) mod options;
pub(crate) mod progress;
pub(crate) mod read_write_lock;
pub(crate) mod record;
pub(crate) mod release;
pub(crate) mod revocation;
pub(crate) mod semaphore;
pub(crate) mod successor;
pub(crate) mod timing;
pub(crate) mod tracker;
pub(crate) mod view;
pub(crate) mod wait_limit;
pub(crate) mod watchdog;
pub(crate) mod work;
