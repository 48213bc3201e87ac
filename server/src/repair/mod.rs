//! Operations on a server's files: past states and offline checks.

pub mod history;
pub mod offline;
