//! Writes the first snapshot of a history into an empty data directory.

use std::io;

use quorate_protocol::Zxid;
use quorate_state::{Configuration, State, StateView};

use crate::membership::configuration;
use crate::raft::snapshot_io::Abandonable;
use crate::raft::types::{CommittedLeaderId, LogId, Membership, StoredMembership};
use crate::storage::log::{EntryId, LogOptions};
use crate::storage::snapshots::{SnapshotFile, SnapshotInfo, SnapshotStore};
use crate::storage::{DataDir, Identity, StorageError};

/// The entry that the first snapshot covers. No leader has this term, so no entry contradicts it.
const FIRST: EntryId = EntryId { term: 0, index: 0 };

/// An empty state at `zxid` with these members, as if an entry had set them. All founders start
/// with equal states.
pub(crate) fn first_state(zxid: Zxid, membership: &Membership) -> State {
    let mut state = State::new();
    match configuration(membership) {
        Some(configuration) => {
            state.configure(zxid, &configuration);
        }
        None => state.skip(zxid),
    }
    state
}

/// An older state, as the beginning of a new history with these members.
pub(crate) fn continue_state(mut state: State, zxid: Zxid, membership: &Membership) -> State {
    state.begin_configuration();
    // No server is expected to have its old data any more.
    state.configure(zxid, &Configuration::default());
    if let Some(configuration) = configuration(membership) {
        state.configure(zxid, &configuration);
    }
    state
}

/// Initialises a data directory with `state` and these members as the beginning of a history.
///
/// Until it is complete the directory belongs to nobody, and another attempt can start over.
///
/// # Errors
///
/// [`StorageError`]: the directory belongs to a server, holds data, or cannot be written.
pub fn begin(
    data_dir: &mut DataDir,
    identity: Identity,
    options: &LogOptions,
    state: State,
    membership: Membership,
) -> Result<(), StorageError> {
    data_dir.initialize_after(identity, options, FIRST, |snapshots| {
        write_first_snapshot(snapshots, state, membership).map(drop)
    })
}

/// Writes `state` and these members as the snapshot that a history begins with.
pub(crate) fn write_first_snapshot(
    snapshots: &SnapshotStore,
    state: State,
    membership: Membership,
) -> Result<SnapshotFile, StorageError> {
    let first = LogId {
        leader_id: CommittedLeaderId::from(FIRST.term),
        index: FIRST.index,
    };
    let membership = StoredMembership::new(Some(first), membership);
    let view = state.view();
    // Frees its memory before the snapshot takes as much.
    drop(state);
    write_snapshot(snapshots, FIRST, &view, &membership, &|| false)
}

/// Writes a snapshot that covers the entries up to `last`. Fails when `is_abandoned` returns true.
pub(crate) fn write_snapshot(
    snapshots: &SnapshotStore,
    last: EntryId,
    state: &StateView,
    membership: &StoredMembership,
    is_abandoned: &dyn Fn() -> bool,
) -> Result<SnapshotFile, StorageError> {
    let failed = |error| StorageError::io("write a snapshot to", snapshots.folder(), error);
    let info = SnapshotInfo {
        last: Some(last),
        membership: rmp_serde::to_vec(membership)
            .map_err(|error| failed(io::Error::other(error)))?,
    };
    let mut writer = snapshots.begin(info)?;
    if let Err(error) = state.write(&mut Abandonable(&mut writer, is_abandoned)) {
        // The disk's own error, if it has one.
        let refused = writer.failure().cloned();
        return Err(refused.unwrap_or_else(|| failed(io::Error::other(error))));
    }
    writer.finish()
}
