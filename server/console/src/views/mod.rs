//! The views: each is a function from a [`Visit`](crate::visit::Visit) to markup.

pub(crate) mod changes;
pub(crate) mod charts;
pub(crate) mod ensemble;
mod graph;
pub(crate) mod keys;
pub(crate) mod lock_history;
pub(crate) mod locks;
pub(crate) mod search;
pub(crate) mod sessions;
mod timeline;
pub(crate) mod tree;
pub(crate) mod usage;
