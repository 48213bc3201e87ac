//! The names and data of a lock's znodes.

pub(crate) mod cause;
pub(crate) mod companion;
pub(crate) mod latch_key;
pub(crate) mod mark;
pub(crate) mod naming;
pub(crate) mod penalty;
pub(crate) mod rank;
pub(crate) mod record;
pub(crate) mod request;
pub(crate) mod stop_reason;
pub(crate) mod token;
