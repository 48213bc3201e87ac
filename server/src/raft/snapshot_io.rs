//! Reads and writes snapshot files of the state.
//!
//! The I/O runs on blocking threads, and writes use a view that later entries do not change. A file
//! holds the state and the MessagePack-encoded membership.

use std::cell::Cell;
use std::error::Error;
use std::io;

use quorate_state::{State, StateView};

use super::loading_limit::{LimitedReader, Margin};
use super::log_store::{to_entry_id, to_log_id};
use super::types::{LogId, Snapshot, SnapshotData, SnapshotMeta, StoredMembership};
use crate::storage::StorageError;
use crate::storage::log::{EntryId, Log, LogState};
use crate::storage::snapshots::{SnapshotFile, SnapshotInfo, SnapshotStore};
use crate::system::log_limit::log_retry;
use crate::system::memory::{DoesNotFit, release_free_pages};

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
    tracing::info!(path = %file.path().display(), "loading a snapshot");
    Ok(Loaded {
        state: read_state(&file)?,
        last_applied: file.info().last.map(to_log_id),
        membership: decode_membership(&file)?,
    })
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

/// Frees `old`, and then loads the state of a snapshot. The caller holds the lock of `old`.
///
/// A failure ends the process: peers must never see an empty state, which they would mistake for
/// that of an unused server. Startup reads the same file and reports the error again.
pub(super) fn load_instead_of(old: &mut State, file: &SnapshotFile) -> State {
    tracing::warn!(
        "too little memory for two states: pausing to replace this server's state with the leader's snapshot"
    );
    *old = State::new();
    release_free_pages();
    read_state(file).unwrap_or_else(|error| {
        // Write directly to stderr, because log output is written by another thread.
        let reason = format!("error: cannot install the leader's snapshot: {error}\n");
        io::Write::write_all(&mut io::stderr(), reason.as_bytes()).ok();
        std::process::exit(1)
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
                log_retry!(warn, %error, "cannot open a snapshot: out of file descriptors; retrying");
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
    #[error("abandoned a snapshot, because the old values that it keeps no longer fit into memory")]
    Abandoned,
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
    write_unless(source, snapshots, || false).await
}

/// Fails as soon as its function returns true.
pub(crate) struct Abandonable<W, F>(pub(crate) W, pub(crate) F);

impl<W: io::Write, F: Fn() -> bool> io::Write for Abandonable<W, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.1() {
            true => Err(io::Error::other(WriteError::Abandoned)),
            false => self.0.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Like [`write()`], but gives up when `is_abandoned` returns true.
pub(super) async fn write_unless(
    source: Source,
    snapshots: SnapshotStore,
    is_abandoned: impl Fn() -> bool + Send + 'static,
) -> Result<(), WriteError> {
    let write = move || -> Result<(), Box<dyn Error + Send + Sync>> {
        let info = SnapshotInfo {
            last: source.last_applied.map(to_entry_id),
            membership: rmp_serde::to_vec(&source.membership)?,
        };
        let (mut writer, has_given_up) = (snapshots.begin(info)?, Cell::new(false));
        let gives_up = || {
            has_given_up.set(has_given_up.get() || is_abandoned());
            has_given_up.get()
        };
        let written = source.view.write(&mut Abandonable(&mut writer, gives_up));
        // Syncing and verifying the file takes long, and needs no old values.
        drop(source);
        written.map_err(|error| match writer.failure() {
            // The writer's own error distinguishes a full disk from a permanent failure.
            Some(failure) => failure.clone().into(),
            None if has_given_up.get() => WriteError::Abandoned.into(),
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
        _ if error.is::<WriteError>() => WriteError::Abandoned,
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
    read_within_limit(file, Margin::Minimal)?
        .map_err(|reason| StorageError::refused("load", file.path(), &reason, DoesNotFit::ADVICE))
}

pub(super) fn read_within_limit(
    file: &SnapshotFile,
    margin: Margin,
) -> Result<Result<State, DoesNotFit>, StorageError> {
    let mut reader = LimitedReader::new(file.read()?, margin);
    match (State::load(&mut reader), reader.failure) {
        (Ok(state), _) => Ok(Ok(state)),
        (Err(_), Some(reason)) => Ok(Err(reason)),
        (Err(error), None) => Err(damaged(file, &error)),
    }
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
