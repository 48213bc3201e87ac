//! Operations on a server's files: past states and offline checks.

pub mod history;
pub mod offline;

pub use crate::backup;
pub use crate::bootstrap::files as founding;

/// Migration from Apache ZooKeeper, and the return to it.
pub mod takeover {
    pub use crate::bootstrap::files::zookeeper::{TakeoverError, gone_on, ignore, note_given_back};
}
