//! Operations on a server's data files: backups, the first data of an ensemble, past states and offline checks.

pub mod backup;
pub mod bootstrap;
pub mod history;
pub mod offline;
