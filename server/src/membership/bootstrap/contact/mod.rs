//! What a server publishes to servers that share no ensemble with it, and what it observes of them.
//!
//! These modules gather the inputs of `rules`, before the server has an ensemble and while it runs.

pub mod discovery;
pub(crate) mod etcd_history;
pub(crate) mod evidence;
pub(crate) mod exchange;
pub(crate) mod explain;
pub(crate) mod formation;
pub(crate) mod rivals;
pub(crate) mod rollback;
mod standalone;
pub(crate) mod survey;
pub(crate) mod usage;
pub(crate) mod wait_log;
