//! The released form of `contents.rs`. It is not in `compat/`, because this layer exports it.

use quorate_state::{Command, Configuration};

use crate::repair::offline::contents::{self, Unreadable};
use crate::storage::log::LogEntry;

/// The contents of an entry.
#[derive(Clone, Debug)]
pub enum Contents {
    /// Empty: the first entry of a leader.
    Blank,
    /// A request or a decision of the leader.
    Command(Box<Command>),
    /// The members and voters.
    Membership {
        /// All servers that the log is replicated to.
        servers: Vec<u64>,
        /// The sets of voters: more than one during a change.
        voters: Vec<Vec<u64>>,
        /// The configuration that clients read; `None` during a change.
        configuration: Option<Configuration>,
    },
}

/// Decodes an entry.
///
/// # Errors
///
/// [`Unreadable`], also for a command that [`Command`] cannot represent.
pub fn read(entry: &LogEntry) -> Result<Contents, Unreadable> {
    Ok(match contents::read(entry)? {
        contents::Contents::Blank => Contents::Blank,
        contents::Contents::Command(command) => match Command::try_from(*command) {
            Ok(command) => Contents::Command(Box::new(command)),
            Err(error) => return Err(contents::unreadable(entry, &error)),
        },
        contents::Contents::Membership {
            servers,
            voters,
            configuration,
        } => Contents::Membership {
            servers,
            voters,
            configuration,
        },
    })
}
