//! The requests that join, watch and leave the queue of contenders.

pub(crate) mod contenders;
pub(crate) mod fast_path;
pub(crate) mod grant;
pub(crate) mod killed;
pub(crate) mod permits;
pub(crate) mod place;
pub(crate) mod revocation;
pub(crate) mod succession;
pub(crate) mod successor;
pub(crate) mod take_over;
pub(crate) mod view;
pub(crate) mod wait;
pub(crate) mod wait_limit;
