//! Shared by all families: ownership of znodes, retries, and waiting for a change.

pub(crate) mod directory;
pub(crate) mod mark;
pub(crate) mod retry;
pub(crate) mod sequence;
#[cfg(test)]
pub(crate) mod vectors;
pub(crate) mod waiting;
