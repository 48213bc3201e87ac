//! Guards, and the task that watches over each.

pub(crate) mod hand_over;
pub(crate) mod handle;
pub(crate) mod monitor;
pub(crate) mod phases;
pub(crate) mod release;
pub(crate) mod run;
pub(crate) mod watch;
pub(crate) mod watch_task;
