//! Why a tenure ended, as a code in the lock's record.

use crate::lock::layout::stop_reason::StopReason;

/// Why a holder gave up a lock or leadership. It appears in the lock's history, and a [failure](Cause::is_failure)
/// penalizes a [ranked](crate::Election::rank) candidate. See [`Lease::relinquish_as`](crate::Lease::relinquish_as).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// The work was done.
    Released,
    /// Another client requested a release, a step-down or a transfer.
    Requested,
    /// The leader handed over to a candidate with a higher rank.
    Outranked,
    /// The process is shutting down.
    ShutDown,
    /// The holder could not confirm that it still had the lock.
    Unconfirmed,
    /// The holder called [`Lease::relinquish`](crate::Lease::relinquish).
    Relinquished,
    /// The work missed its progress deadline.
    NoProgress,
    /// The work returned an error, or its command exited with one.
    Failed,
    /// The work panicked.
    Panicked,
    /// The holder's process or command was killed.
    Killed,
    /// The holder's health check failed.
    CheckFailed,
}

impl Cause {
    /// Returns true if the holder itself was at fault.
    pub fn is_failure(self) -> bool {
        !matches!(
            self,
            Self::Released | Self::Requested | Self::Outranked | Self::ShutDown | Self::Unconfirmed
        )
    }

    /// Servers read these codes, so a released one never changes.
    pub(crate) fn code(self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::Requested => "requested",
            Self::Outranked => "outranked",
            Self::ShutDown => "shut_down",
            Self::Unconfirmed => "unconfirmed",
            Self::Relinquished => "relinquished",
            Self::NoProgress => "no_progress",
            Self::Failed => "failed",
            Self::Panicked => "panicked",
            Self::Killed => "killed",
            Self::CheckFailed => "check_failed",
        }
    }

    pub(crate) fn of(reason: &StopReason) -> Self {
        match reason {
            StopReason::Released => Self::Released,
            StopReason::Revoked { .. } | StopReason::Transferred { .. } => Self::Requested,
            StopReason::ShutDown => Self::ShutDown,
            StopReason::Stalled { .. } => Self::NoProgress,
            StopReason::Relinquished { .. } => Self::Relinquished,
            StopReason::Unproven
            | StopReason::SessionOver
            | StopReason::NodeDeleted
            | StopReason::NoAccess => Self::Unconfirmed,
        }
    }
}
