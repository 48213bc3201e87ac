//! Replays entries on states, as a start does, to check snapshots against the log.
//!
//! The entries between two snapshots must lead from the one's state to the other's, and every state
//! on the way must be sound.

use std::fmt::Display;

use quorate_state::{Command, Configuration, State};

use super::ZxidBase;
use crate::cluster::configuration;
use crate::consensus::log_store::to_entry;
use crate::consensus::snapshot_io;
use crate::consensus::types::{EntryPayload, Membership};
use crate::storage::log::{EntryId, LogEntry, LogState};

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

fn unreadable(entry: &LogEntry, error: &dyn Display) -> Unreadable {
    Unreadable {
        index: entry.id.index,
        what: error.to_string(),
    }
}

/// The first entry of a log that a snapshot up to `applied` has overruled: a start drops it and those after it.
pub(crate) fn overruled_from(
    log: &LogState,
    entries: &[LogEntry],
    applied: Option<EntryId>,
) -> Option<u64> {
    let applied = applied?;
    let mut ids = entries.iter().map(|entry| entry.id).chain(log.purged);
    let found = ids.find(|id| id.index == applied.index);
    let keep = snapshot_io::contradicted(log, found, applied)?;
    Some(keep.map_or(0, |keep| keep.index + 1))
}

/// The sets of voters, each of which needs a majority.
pub(crate) fn voters(membership: &Membership) -> Vec<Vec<u64>> {
    let joint = membership.get_joint_config().iter();
    joint.map(|set| set.iter().copied().collect()).collect()
}

/// Applies an entry to a state, as a server does.
///
/// # Errors
///
/// [`Unreadable`].
pub fn apply(state: &mut State, zxids: ZxidBase, entry: &LogEntry) -> Result<(), Unreadable> {
    let zxid = zxids.zxid(entry.id.index);
    match read(entry)? {
        Contents::Command(command) => {
            state.apply(zxid, *command);
        }
        Contents::Membership {
            configuration: Some(configuration),
            ..
        } => {
            state.configure(zxid, &configuration);
        }
        Contents::Blank | Contents::Membership { .. } => state.skip(zxid),
    }
    Ok(())
}

/// Applies the entries after `from` and up to `upto`. `entries` is in order.
///
/// # Errors
///
/// [`Unreadable`].
pub fn apply_range(
    state: &mut State,
    zxids: ZxidBase,
    entries: &[LogEntry],
    from: Option<u64>,
    upto: u64,
) -> Result<(), Unreadable> {
    let start = entries.partition_point(|entry| Some(entry.id.index) <= from);
    for entry in &entries[start..] {
        if entry.id.index > upto {
            break;
        }
        apply(state, zxids, entry)?;
    }
    Ok(())
}
