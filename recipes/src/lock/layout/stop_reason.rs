//! The reasons for a stop signal and for the end of a lease.

use std::time::Duration;

/// Why a holder must stop, or why it lost its lock, permit or leadership.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// The renew deadline passed without a server confirming the session, which may expire soon.
    #[error("the session was not confirmed by its renew deadline")]
    Unproven,
    /// The session has ended or may have ended; another client may hold the lock.
    #[error("the session has ended, or was not confirmed within its timeout")]
    SessionOver,
    /// The holder's znode was deleted.
    #[error("the holder's znode was deleted")]
    NodeDeleted,
    /// The holder may no longer read its own znode: its ACL was changed.
    #[error("the ACL of the holder's znode was changed")]
    NoAccess,
    /// A client asked the holder to release the lock.
    #[error("revoked: {reason}")]
    Revoked {
        /// The reason that the revoking client gave; may be empty.
        reason: String,
    },
    /// Leadership is being transferred to another candidate.
    #[error("leadership is being transferred to {to}")]
    Transferred {
        /// The candidate's identity.
        to: String,
    },
    /// The holder released the lock voluntarily.
    #[error("released by the holder")]
    Released,
    /// A shutdown was requested.
    #[error("the process is shutting down")]
    ShutDown,
    /// The work did not call [`Lease::report_progress`](crate::Lease::report_progress) within its progress deadline.
    // Servers of release 0.2.0 recognize the first two words in the lock's record, for its history.
    #[error("no progress for {deadline:?}")]
    Stalled {
        /// The progress deadline.
        deadline: Duration,
    },
    /// The holder called [`Lease::relinquish`](crate::Lease::relinquish).
    #[error("{reason}")]
    Relinquished {
        /// The reason that the holder gave.
        reason: String,
    },
}

impl StopReason {
    /// Returns true if the lock is already lost; another client may hold it.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::SessionOver | Self::NodeDeleted)
    }
}
