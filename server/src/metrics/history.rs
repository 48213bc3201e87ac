//! The state of the retained history, the archive and the backups, for `quorate health`.

use crate::storage::retention::Remainder;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HistoryStatus {
    /// Set when the server's own history was last shortened for lack of space.
    pub(crate) shortened: Option<Remainder>,
    /// That has left fewer snapshots than `autopurge.snapRetainCount`, and they have not all fitted since.
    pub(crate) lacks_snapshots: bool,
    /// Set when the archive was shortened.
    pub(crate) archive_shortened: Option<Remainder>,
    /// The archiver's last round failed, or its current round hangs.
    pub(crate) archive_fails: bool,
    /// As far as this server could see, the archive has no snapshot, and so no moment.
    pub(crate) archive_is_empty: bool,
}

/// The state of the scheduled backups.
#[derive(Debug, Default)]
pub(crate) struct BackupStatus {
    /// When this server's newest backup was made, in milliseconds since 1970.
    pub(crate) newest_ms: Option<i64>,
    /// Why the last attempt failed.
    pub(crate) failure: Option<String>,
}
