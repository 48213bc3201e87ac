//! The decisions of a lock, without I/O or clocks.

pub(crate) mod challengers;
pub(crate) mod grace;
pub(crate) mod latch_order;
pub(crate) mod lease_state;
pub(crate) mod policy;
pub(crate) mod position;
pub(crate) mod progress;
pub(crate) mod timing;
pub(crate) mod tracker;
