//! The past of an ensemble: its state at any moment that a server, a backup or an archive retains.
//!
//! A [`Timeline`] has snapshots and the log entries between them. It finds the entry of a [`Moment`], loads the newest
//! snapshot before it, and replays the rest. A running server extends its history beyond its own disk by copying committed
//! entries and snapshots to an archive directory.

pub(crate) mod archive;
pub(crate) mod chunk;
mod entries;
mod incidents;
mod moment;
pub mod remote;
mod replaying;
pub mod sequel;
#[cfg(test)]
mod tests;
pub(crate) mod timeline;

use std::path::PathBuf;

use quorate_protocol::Zxid;

pub use self::archive::is_archive;
pub use self::incidents::Incident;
pub use self::moment::Candidate;
pub use self::remote::{Excerpt, Overview};
pub use self::sequel::{Record, Sequel};
pub use self::timeline::{Chain, Past, Timeline};
use crate::repair::backup::SaveError;
use crate::repair::offline::contents::Unreadable;
use crate::storage::StorageError;

/// A point in an ensemble's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Moment {
    /// Just before the first entry whose timestamp is later than this, in milliseconds since 1970. A time that a wrong
    /// clock has made ambiguous is an error.
    At(i64),
    /// Just before the entry with this zxid.
    Before(Zxid),
    /// After the last entry.
    Newest,
}

/// The zxid and the timestamp of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Stamp {
    pub zxid: i64,
    /// Milliseconds since 1970, by the clock of the leader.
    pub time_ms: i64,
}

/// Why a moment cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    #[error("the moment is older than the retained history")]
    TooOld {
        /// The oldest retained command, if there is any.
        oldest: Option<Stamp>,
    },
    #[error("the moment is later than the newest record")]
    TooNew {
        /// The newest retained command, if there is any.
        newest: Option<Stamp>,
    },
    #[error("the history has a gap after zxid {:#x}, and the moment is in it: use another server's history", after.0)]
    Gap { after: Zxid },
    #[error("the time is ambiguous, because a leader's clock was wrong")]
    #[non_exhaustive]
    Ambiguous {
        /// The places that the time may mean, in the order of the log.
        candidates: Vec<Candidate>,
    },
    #[error("{path} holds the archives of several ensembles: name one of its subdirectories")]
    SeveralEnsembles { path: PathBuf },
    #[error(
        "reading this path needs more than the {} MiB that the server can spare: name a smaller subtree or prefix, or save \
         a backup with `quorate snapshot save --with-history` and pass that to --from",
        bytes_max >> 20
    )]
    #[non_exhaustive]
    TooLarge { bytes_max: u64 },
    #[error("the server cannot read its history: {reason}")]
    #[non_exhaustive]
    Remote { reason: String },
    #[error("the server's response is incomplete ({reason}): try again, or use another server")]
    #[non_exhaustive]
    Transfer { reason: String },
    #[error(transparent)]
    Source(#[from] SaveError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}
