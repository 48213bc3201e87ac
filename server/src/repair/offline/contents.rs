//! Decodes log entries for the tools that read a server's files.

use std::fmt::Display;

use quorate_state::{Command, Configuration};

use crate::membership::configuration;
use crate::raft::log_store::to_entry;
use crate::raft::types::{EntryPayload, Membership};
use crate::storage::log::LogEntry;

/// An entry that cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot apply log entry {index}: {what}; a later release may have written it")]
pub struct Unreadable {
    /// Its index.
    pub index: u64,
    /// The reason.
    pub what: String,
}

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
/// [`Unreadable`].
pub fn read(entry: &LogEntry) -> Result<Contents, Unreadable> {
    match payload(entry)? {
        EntryPayload::Blank => Ok(Contents::Blank),
        EntryPayload::Normal(proposal) => Command::decode(&proposal.0)
            .map(|command| Contents::Command(Box::new(command)))
            .map_err(|error| unreadable(entry, &error)),
        EntryPayload::Membership(membership) => Ok(Contents::Membership {
            servers: membership.nodes().map(|(id, _)| *id).collect(),
            voters: voters(&membership),
            configuration: configuration(&membership),
        }),
    }
}

/// The membership in an entry, if it has one.
pub(crate) fn membership(entry: &LogEntry) -> Result<Option<Membership>, Unreadable> {
    match payload(entry)? {
        EntryPayload::Membership(membership) => Ok(Some(membership)),
        EntryPayload::Blank | EntryPayload::Normal(_) => Ok(None),
    }
}

fn payload(entry: &LogEntry) -> Result<EntryPayload, Unreadable> {
    let read = to_entry(entry.clone()).map_err(|error| unreadable(entry, &error))?;
    Ok(read.payload)
}

pub(super) fn unreadable(entry: &LogEntry, error: &dyn Display) -> Unreadable {
    Unreadable {
        index: entry.id.index,
        what: error.to_string(),
    }
}

/// The sets of voters, each of which needs a majority.
pub(crate) fn voters(membership: &Membership) -> Vec<Vec<u64>> {
    let joint = membership.get_joint_config().iter();
    joint.map(|set| set.iter().copied().collect()).collect()
}
