//! The decisions of a lock, without I/O or clocks.

pub(crate) mod grace;
pub(crate) mod progress;
pub(crate) mod timing;
pub(crate) mod tracker;
