//! Creates a new ensemble from a backup, in a directory without data.
//!
//! Clients have moved on since the backup: they may have released a lock that they hold in it, and
//! their watches cannot report a rollback. All sessions therefore end, unless nothing was written
//! after the backup: clients see their session expire, and create a new one. Even for that they
//! must be able to connect, so zxids continue above any that they can have seen. Likewise, etcd
//! leases cannot be renewed: each expires after its TTL, with its keys.

use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;
use quorate_state::State;

use crate::repair::backup::Archive;
use crate::repair::bootstrap as files;
use crate::repair::bootstrap::ledger::LedgerDir;
use crate::repair::bootstrap::used_zxids::first_after_backups;
use crate::repair::bootstrap::{Holdings, RecoveredData, RenewError, Terms};
use crate::repair::history::{Past, Timeline};
use crate::storage::data_dir::Continued;
use crate::storage::{DataDir, Identity, StorageError};

/// How far a clock may be behind that of the machine that made the backup.
const CLOCK_SLACK_MS: i64 = 60_000;

const INTERRUPTED: &str =
    "a restore into it did not finish: empty the directory, and restore again";

/// Why nothing was restored. The directory is unchanged, or [marked as
/// unusable](DataDir::mark_unusable).
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(
        "{data_dir} already holds the data of server {server} of ensemble {ensemble:016x}: restore into an empty \
         directory, or empty this one with `quorate set-aside`"
    )]
    Occupied {
        data_dir: PathBuf,
        server: u64,
        ensemble: u64,
    },
    #[error(
        "this machine's clock is {behind_ms} ms behind the time of the backup: correct the clock first, because \
         new zxids are derived from it and clients reject zxids lower than those they have seen"
    )]
    Clock { behind_ms: i64 },
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Renew(#[from] RenewError),
}

/// How to treat the sessions in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sessions {
    /// Sessions end, their ephemeral nodes are deleted, and leases cannot be renewed.
    End,
    /// Sessions continue, because nothing was written after the backup.
    GoOn,
}

/// A restored ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The ensemble's only server.
    pub identity: Identity,
    /// Higher than any zxid that clients have seen.
    pub first_zxid: Zxid,
    /// A summary of the backup's contents.
    pub found: Holdings,
}

/// Creates a new single-server ensemble from a backup.
///
/// # Errors
///
/// [`RestoreError`].
pub fn restore(
    archive: &Archive,
    data_dir: &mut DataDir,
    sessions: Sessions,
    terms: &Terms<'_>,
) -> Result<Restored, RestoreError> {
    refuse_occupied(data_dir)?;
    let folders = archive.folders()?;
    let copied_ms = archive.manifest().time_ms;
    let copied = (
        folders.continued(),
        Continuation {
            copied_ms,
            ..Continuation::default()
        },
    );
    begin(
        RecoveredData::read(&folders)?,
        copied,
        data_dir,
        sessions,
        terms,
    )
}

/// How a new ensemble continues from a past moment.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Continuation {
    /// A time until which the state has all writes, in milliseconds since 1970.
    pub copied_ms: i64,
    /// Revisions of the etcd API continue above this one.
    pub revision_min: i64,
    /// Zxids, and therefore fencing tokens, continue above this one.
    pub zxid_min: i64,
    /// With [`Sessions::End`], revoke all leases immediately, instead of letting them expire.
    pub ends_all_leases: bool,
}

/// Creates a new single-server ensemble from a point in time that was [read](Timeline::read) from
/// `timeline`.
///
/// # Errors
///
/// [`RestoreError`].
pub fn restore_at(
    (timeline, past): (&Timeline, Past),
    continuation: Continuation,
    data_dir: &mut DataDir,
    sessions: Sessions,
    terms: &Terms<'_>,
) -> Result<Restored, RestoreError> {
    refuse_occupied(data_dir)?;
    let recovered = RecoveredData::of_past(timeline, past);
    begin(
        recovered,
        (timeline.continued, continuation),
        data_dir,
        sessions,
        terms,
    )
}

/// Creates a new single-server ensemble from an etcd snapshot, whose `state` was loaded from
/// `file`. As for any backup, revisions continue above those that clients can have seen.
///
/// # Errors
///
/// [`RestoreError`].
pub fn restore_etcd_snapshot(
    (file, state): (&Path, State),
    continuation: Continuation,
    data_dir: &mut DataDir,
    sessions: Sessions,
    terms: &Terms<'_>,
) -> Result<Restored, RestoreError> {
    refuse_occupied(data_dir)?;
    let recovered = RecoveredData::of_foreign(state, file);
    let copied = (Continued::default(), continuation);
    begin(recovered, copied, data_dir, sessions, terms)
}

/// Like [`restore_etcd_snapshot`], but keeps the revisions, the history and all leases. This is safe only if nothing was written
/// to etcd after the snapshot.
///
/// # Errors
///
/// [`RestoreError`].
pub fn migrate_etcd_snapshot(
    (file, state): (&Path, State),
    data_dir: &mut DataDir,
    terms: &Terms<'_>,
) -> Result<Restored, RestoreError> {
    refuse_occupied(data_dir)?;
    let recovered = RecoveredData::of_foreign(state, file);
    let found = recovered.holdings().clone();
    data_dir.set_origin(Some(recovered.backup_origin()));
    let (identity, first_zxid) = fill(data_dir, |dir| Ok(recovered.move_to(dir, terms)?))?;
    Ok(Restored {
        identity,
        first_zxid,
        found,
    })
}

fn begin(
    mut recovered: RecoveredData,
    (continued, continuation): (Continued, Continuation),
    data_dir: &mut DataDir,
    sessions: Sessions,
    terms: &Terms<'_>,
) -> Result<Restored, RestoreError> {
    let copied_ms = continuation.copied_ms;
    let behind_ms = copied_ms.saturating_sub(terms.clock.wall_ms());
    if behind_ms > CLOCK_SLACK_MS {
        return Err(RestoreError::Clock { behind_ms });
    }
    let found = recovered.holdings().clone();
    data_dir.set_origin(Some(recovered.backup_origin()));
    recovered.raise_revision(continuation.revision_min);
    if sessions == Sessions::End {
        recovered.end_sessions(terms.clock.wall_ms(), continuation.ends_all_leases);
    }
    let zxid_min = first_after_backups(&found.data_dir, terms.clock.wall_ms());
    let zxid_min = zxid_min.max(Zxid(continuation.zxid_min));
    let (identity, first_zxid) = fill(data_dir, |dir| {
        Ok(recovered.begin_in(dir, continued, copied_ms, zxid_min, terms)?)
    })?;
    Ok(Restored {
        identity,
        first_zxid,
        found,
    })
}

/// Creates a new single-server ensemble from a state that no Quorate server has written.
///
/// # Errors
///
/// [`RestoreError`].
pub fn begin_with(
    state: State,
    data_dir: &mut DataDir,
    terms: &Terms<'_>,
) -> Result<(Identity, Zxid), RestoreError> {
    refuse_occupied(data_dir)?;
    fill(data_dir, |dir| Ok(files::begin_with(state, dir, terms)?))
}

/// Runs `write` with the directory marked as unusable, unless the caller has marked it and will remove the mark.
fn fill<T>(
    data_dir: &mut DataDir,
    write: impl FnOnce(&mut DataDir) -> Result<T, RestoreError>,
) -> Result<T, RestoreError> {
    let is_ours = data_dir
        .why_unusable()?
        .is_none_or(|why| why == INTERRUPTED);
    if is_ours {
        data_dir.mark_unusable(INTERRUPTED)?;
    }
    let written = write(data_dir)?;
    if is_ours {
        data_dir.mark_usable()?;
    }
    Ok(written)
}

fn refuse_occupied(data_dir: &DataDir) -> Result<(), RestoreError> {
    match data_dir.identity() {
        None => Ok(LedgerDir::of(data_dir).refuse_accepted()?),
        Some(owner) => Err(RestoreError::Occupied {
            data_dir: data_dir.places().1.to_owned(),
            server: owner.server,
            ensemble: owner.cluster,
        }),
    }
}
