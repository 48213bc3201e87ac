//! The lease of a holder, and the work that runs under it.

pub(crate) mod activity;
pub(crate) mod api;
pub(crate) mod handle;
pub(crate) mod leadership;
pub(crate) mod lifecycle;
pub(crate) mod nesting;
pub(crate) mod tasks;
pub(crate) mod watchdog;
pub(crate) mod work;
