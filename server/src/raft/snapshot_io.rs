//! Reads and writes snapshot files of the state.
//!
//! The I/O runs on blocking threads, and writes use a view that later entries do not change. A file
//! holds the state and the MessagePack-encoded membership.

use std::error::Error;
use std::io;

use quorate_state::{State, StateView};

use super::loading_limit::{self, DoesNotFit, Failure, LimitedReader};
use super::log_store::{to_entry_id, to_log_id};
use super::types::{LogId, Snapshot, SnapshotData, SnapshotMeta, StoredMembership};
use crate::storage::StorageError;
use crate::storage::log::{EntryId, Log, LogState};
use crate::storage::snapshots::{SnapshotFile, SnapshotInfo, SnapshotStore};

/// The state that a server starts from.
pub struct Loaded {
    pub state: State,
    /// `None` without a snapshot: the whole log has to be applied.
    pub last_applied: Option<LogId>,
    pub membership: StoredMembership,
}

/// Loads the newest snapshot that covers the log's entries up to `purged`. Without a snapshot, the
/// state is empty.
///
/// # Errors
///
/// [`StorageError`]: the newest snapshot is damaged and the log does not reach back far enough to
/// replace it, or the snapshot has an unsupported format version.
pub fn load_newest(
    snapshots: &SnapshotStore,
    purged: Option<EntryId>,
) -> Result<Loaded, StorageError> {
    let Some(file) = open_newest(snapshots, purged)? else {
        return Ok(Loaded::empty());
    };
    Loaded::read(&file)?.map_err(|reason| too_large(&file, reason))
}

/// Like [`load_newest`], but an ensemble member skips snapshots that do not fit into memory, as it
/// skips damaged ones. It may have received the newest snapshot without loading it, and its leader
/// may have a smaller one by now.
pub(crate) fn load_newest_that_fits(
    snapshots: &SnapshotStore,
    purged: Option<EntryId>,
) -> Result<Loaded, StorageError> {
    let Some(newest) = open_newest(snapshots, purged)? else {
        return Ok(Loaded::empty());
    };
    let error = match Loaded::read(&newest)? {
        Ok(loaded) => return Ok(loaded),
        Err(reason) => too_large(&newest, reason),
    };
    let index = |file: &SnapshotFile| file.info().last.map(|last| last.index);
    if decode_membership(&newest)?.nodes().count() < 2 || index(&newest) <= Some(0) {
        return Err(error);
    }
    tracing::warn!(%error, "looking for an older snapshot that fits");
    let continued = purged.map(|id| id.index)..index(&newest);
    for older in snapshots.list()?.into_iter().flatten() {
        crate::system::memory::release_free_pages();
        if continued.contains(&index(&older))
            && snapshots.verify(&older).is_ok()
            && let Ok(loaded) = Loaded::read(&older)?
        {
            return Ok(loaded);
        }
    }
    purged.map_or(Ok(Loaded::empty()), |_| Err(error))
}

/// Returns `None` if the log is complete without a snapshot.
fn open_newest(
    snapshots: &SnapshotStore,
    purged: Option<EntryId>,
) -> Result<Option<SnapshotFile>, StorageError> {
    let purged = purged.map(|id| id.index);
    let newest = snapshots.open_latest(|last| last.map(|id| id.index) >= purged)?;
    match (newest, purged) {
        (None, Some(purged)) => Err(StorageError::Missing {
            path: snapshots.folder().to_owned(),
            what: format!("the log begins after entry {purged}, but no snapshot covers it"),
        }),
        (newest, _) => Ok(newest),
    }
}

impl Loaded {
    fn empty() -> Self {
        Self {
            state: State::new(),
            last_applied: None,
            membership: StoredMembership::default(),
        }
    }

    fn read(file: &SnapshotFile) -> Result<Result<Self, DoesNotFit>, StorageError> {
        tracing::info!(path = %file.path().display(), "loading a snapshot");
        let state = read_within_limit(file, Failure::Exits)?;
        let membership = decode_membership(file)?;
        Ok(state.map(|state| Self {
            state,
            last_applied: file.info().last.map(to_log_id),
            membership,
        }))
    }
}

/// Drops log entries that conflict with the snapshot ending at `applied`. A snapshot from the
/// leader is renamed into place before such entries are deleted, so a crash in between leaves both.
///
/// Everything in a snapshot is committed, so neither a conflicting entry nor any entry after it was
/// ever committed.
///
/// # Errors
///
/// Fails if the log has failed or is closed.
pub fn drop_contradicted(log: &Log, applied: Option<LogId>) -> Result<(), StorageError> {
    let Some(applied) = applied.map(to_entry_id) else {
        return Ok(());
    };
    let Some(keep) = contradicted(&log.state(), log.id_at(applied.index), applied) else {
        return Ok(());
    };
    tracing::info!(
        index = applied.index,
        "dropping log entries that the newest snapshot supersedes"
    );
    log.truncate_after(keep)
}

/// Checks whether the snapshot ending at `applied` conflicts with a log that has `found` at that
/// index. If so, returns the last entry to keep.
pub(crate) fn contradicted(
    state: &LogState,
    found: Option<EntryId>,
    applied: EntryId,
) -> Option<Option<EntryId>> {
    let keep = state.committed.max(state.purged);
    let contradicted = match found {
        Some(found) => found.term != applied.term,
        // The log is shorter but ends in a later term, so its tail was superseded.
        None => state.last.is_some_and(|last| last.term > applied.term),
    };
    // A conflict with committed entries means corruption, which the Raft library reports.
    let may_go = keep.is_none_or(|keep| keep.index < applied.index);
    (contradicted && may_go).then_some(keep)
}

/// Loads the state of one snapshot.
///
/// # Errors
///
/// Errors are converted to the Raft library's type, and stop the server.
pub async fn load(file: SnapshotData) -> Result<State, io::Error> {
    crate::system::tasks::blocking(move || read_state(&file))
        .await
        .and_then(|read| read.map_err(Into::into))
}

/// Frees `old`, and then loads the state of a snapshot. The caller holds the lock of `old`. If the snapshot does not fit, the
/// old state is loaded again from `saved`.
///
/// Any other failure aborts the process: peers must never see an empty state, which they would
/// mistake for that of an unused server. Startup reads the same file and reports the error
/// normally.
pub(super) fn load_instead_of(
    old: &mut State,
    file: &SnapshotFile,
    saved: Option<&SnapshotFile>,
) -> (State, Result<(), DoesNotFit>) {
    tracing::warn!(
        "too little memory for two states: pausing to replace this server's state with the leader's snapshot"
    );
    // If a backup shares the old state, dropping it would free no memory.
    let kept = Some(std::mem::replace(old, State::new())).filter(State::is_shared);
    let loaded =
        read_within_limit(file, Failure::Stops).and_then(|loaded| match (loaded, kept, saved) {
            (Ok(state), ..) => Ok((state, Ok(()))),
            (Err(reason), Some(kept), _) => Ok((kept, Err(reason))),
            // No memory limit applies, because this state fitted before.
            (Err(reason), None, Some(saved)) => {
                crate::system::memory::release_free_pages();
                State::load(&mut saved.read()?)
                    .map(|state| (state, Err(reason)))
                    .map_err(|error| damaged(saved, &error))
            }
            (Err(reason), None, None) => Err(too_large(file, reason)),
        });
    loaded.unwrap_or_else(|error| {
        // Write directly to stderr, because log output is written by another thread.
        let reason = format!(
            "cannot load the leader's snapshot after freeing the old state; aborting: {error}\n"
        );
        io::Write::write_all(&mut io::stderr(), reason.as_bytes()).ok();
        std::process::abort()
    })
}

/// Returns the newest undamaged snapshot, for the Raft library. A damaged snapshot was already
/// reported and skipped at startup, and must not reappear as the newest.
///
/// # Errors
///
/// Fails if the directory cannot be read.
pub fn newest(snapshots: &SnapshotStore) -> Result<Option<Snapshot>, io::Error> {
    snapshots.newest_verified()?.map(describe).transpose()
}

/// Returns the newest undamaged snapshot that ends at or before `index`. Retries while file
/// descriptors are exhausted, because any error would stop the Raft library.
pub(crate) async fn newest_up_to(
    snapshots: &SnapshotStore,
    index: u64,
) -> Result<Option<Snapshot>, io::Error> {
    loop {
        match snapshots.newest_verified_up_to(index) {
            Err(error) if error.is_out_of_descriptors() => {
                tracing::warn!(%error, "cannot open a snapshot: out of file descriptors; retrying");
                tokio::time::sleep(super::timings::NO_SPACE_PAUSE).await;
            }
            newest => return newest?.map(describe).transpose(),
        }
    }
}

/// Why no snapshot was written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The disk is full, or no file descriptor is free. A later attempt may succeed.
    #[error("cannot write a snapshot now: {0}")]
    Later(StorageError),
    /// The disk can no longer be trusted.
    #[error("cannot write a snapshot: {0}")]
    Failed(String),
}

/// The contents of a snapshot: the state after the entry `last_applied`, and the membership at that
/// point.
pub struct Source {
    pub view: StateView,
    pub last_applied: Option<LogId>,
    pub membership: StoredMembership,
}

/// Writes a snapshot and verifies it by reading it back. The snapshot is valid once this returns.
///
/// # Errors
///
/// [`WriteError`].
pub async fn write(source: Source, snapshots: SnapshotStore) -> Result<(), WriteError> {
    let write = move || -> Result<(), Box<dyn Error + Send + Sync>> {
        let info = SnapshotInfo {
            last: source.last_applied.map(to_entry_id),
            membership: rmp_serde::to_vec(&source.membership)?,
        };
        let mut writer = snapshots.begin(info)?;
        source
            .view
            .write(&mut writer)
            .map_err(|error| match writer.failure() {
                // The writer's own error distinguishes a full disk from a permanent failure.
                Some(failure) => failure.clone().into(),
                None => Box::<dyn Error + Send + Sync>::from(error),
            })?;
        writer.finish()?;
        Ok(())
    };
    let written = crate::system::tasks::blocking(write)
        .await
        .unwrap_or_else(|error| Err(error.into()));
    written.map_err(|error| match error.downcast_ref::<StorageError>() {
        Some(error) if error.is_no_space() || error.is_out_of_descriptors() => {
            WriteError::Later(error.clone())
        }
        _ => WriteError::Failed(error.to_string()),
    })
}

/// Converts a snapshot file to the Raft library's type.
pub(super) fn describe(file: SnapshotFile) -> Result<Snapshot, io::Error> {
    Ok(Snapshot {
        meta: SnapshotMeta {
            last_log_id: file.info().last.map(to_log_id),
            last_membership: decode_membership(&file)?,
        },
        snapshot: file,
    })
}

pub(crate) fn read_state(file: &SnapshotFile) -> Result<State, StorageError> {
    read_within_limit(file, Failure::Exits)?.map_err(|reason| too_large(file, reason))
}

pub(super) fn read_within_limit(
    file: &SnapshotFile,
    on_failure: Failure,
) -> Result<Result<State, DoesNotFit>, StorageError> {
    let mut reader = LimitedReader::new(file.read()?, on_failure);
    match (State::load(&mut reader), reader.failure) {
        (Ok(state), _) => Ok(Ok(state)),
        (Err(_), Some(reason)) => Ok(Err(reason)),
        (Err(error), None) => Err(damaged(file, &error)),
    }
}

fn too_large(file: &SnapshotFile, reason: DoesNotFit) -> StorageError {
    StorageError::refused("load", file.path(), &reason, loading_limit::ADVICE)
}

pub(crate) fn decode_membership(file: &SnapshotFile) -> Result<StoredMembership, StorageError> {
    rmp_serde::from_slice(&file.info().membership).map_err(|error| damaged(file, &error))
}

pub(crate) fn damaged(file: &SnapshotFile, error: &dyn std::fmt::Display) -> StorageError {
    StorageError::Damaged {
        path: file.path().to_owned(),
        offset: 0,
        what: format!("its contents cannot be decoded ({error})"),
    }
}

/// Returns the last zxid in the newest snapshot on disk, and the file's modification time in Unix
/// seconds.
pub(crate) fn newest_zxid_and_time(
    snapshots: &SnapshotStore,
) -> Option<(quorate_protocol::Zxid, i64)> {
    let newest = snapshots.list().ok()?.into_iter().flatten().next()?;
    let written = std::fs::metadata(newest.path()).ok()?.modified().ok()?;
    let since_1970 = written.duration_since(std::time::UNIX_EPOCH).ok()?;
    let zxid = quorate_state::last_zxid_of_snapshot(&mut newest.read().ok()?).ok()?;
    Some((zxid, i64::try_from(since_1970.as_secs()).ok()?))
}
