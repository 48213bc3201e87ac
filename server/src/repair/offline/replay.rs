//! Replays log entries as startup does, to check snapshots against the log.
//!
//! Applying the entries between two snapshots to the older one must produce the newer one, and every intermediate state
//! must be consistent.

use quorate_state::State;

use super::ZxidBase;
use super::contents;
use super::contents::Unreadable;
use crate::raft::snapshot_io;
use crate::storage::log::{EntryId, LogEntry, LogState};

/// Returns the index of the first entry that conflicts with a snapshot up to `applied`. Startup discards that entry and
/// all later ones.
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

/// Applies an entry to a state, as a server does.
///
/// # Errors
///
/// [`Unreadable`].
pub fn apply(state: &mut State, zxids: ZxidBase, entry: &LogEntry) -> Result<(), Unreadable> {
    let zxid = zxids.zxid(entry.id.index);
    match contents::read(entry)? {
        contents::Contents::Command(command) => {
            state.apply(zxid, *command);
        }
        contents::Contents::Membership {
            configuration: Some(configuration),
            ..
        } => {
            state.configure(zxid, &configuration);
        }
        contents::Contents::Blank | contents::Contents::Membership { .. } => state.skip(zxid),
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
