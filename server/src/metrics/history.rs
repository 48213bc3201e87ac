//! The state of the retained history and of the archive, for `quorate health`.

use crate::storage::retention::Remainder;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HistoryStatus {
    /// Set when the server's own history was last shortened for lack of space.
    pub(crate) shortened: Option<Remainder>,
    /// Set when the archive was.
    pub(crate) archive_shortened: Option<Remainder>,
    /// The archiver's last round failed, or its current round hangs.
    pub(crate) archive_fails: bool,
    /// As far as this server could see, the archive has no snapshot, and so no moment.
    pub(crate) archive_is_empty: bool,
}
