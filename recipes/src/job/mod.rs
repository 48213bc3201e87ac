//! Jobs that are done once for each period, on whichever of several processes.
//!
//! [`periods`] names the periods, [`status`] is the record and decides what comes next: both are pure.
//! [`calendar`] counts days and months in the record's time [`zone`].
//! [`periodic_job`] runs the work under a lock, and [`run`] is what the work sees.

pub(crate) mod calendar;
pub(crate) mod periodic_job;
pub(crate) mod periods;
pub(crate) mod run;
pub(crate) mod status;
#[cfg(test)]
mod tests;
mod zone;
