//! Jobs that are done once for each period, on whichever of several processes.
//!
//! [`rules`] decides what comes next, and is pure. [`call`] applies it to the record in the [`store`], with the host's time
//! [`zone`]. [`periodic_job`] runs the work under a lock, and [`run`] is what the work sees.

pub(crate) mod call;
pub(crate) mod every;
pub(crate) mod periodic_job;
pub(crate) mod rules;
pub(crate) mod run;
mod store;
mod zone;
