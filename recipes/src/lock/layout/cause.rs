//! Why a tenure ended, as a code in the lock's record.

use quorate_client::{Client, Reason};

use crate::Error;
use crate::lock::layout::record::Record;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::revocation::is_ours;
use crate::shared::directory::{self, Kind};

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

/// Marks the locks and elections that the client's session holds as [`Cause::Killed`], for their history.
///
/// A supervisor calls this after resuming a dead process's session from its ticket, and before closing it. Locks whose ACL
/// does not allow the write are skipped.
///
/// # Errors
///
/// Client errors.
pub async fn report_killed(client: &Client) -> Result<(), Error> {
    let client = client.at_root();
    for node in client.ephemerals("/").await? {
        let Some((path, name)) = node.rsplit_once('/') else {
            continue;
        };
        if path.is_empty() || !is_ours(name) {
            continue;
        }
        match mark_killed(&client, path, &node, name).await {
            Err(error) if error.is(Reason::NoAuth) => {}
            marked => marked?,
        }
    }
    Ok(())
}

async fn mark_killed(client: &Client, path: &str, node: &str, name: &str) -> Result<(), Error> {
    let (data, _) = client.get(path).await?;
    let Some(kind @ (Kind::Lock | Kind::ReadWriteLock | Kind::Election)) = directory::owner(&data)
    else {
        return Ok(());
    };
    let holds = |record: &Record| record.is_taken() && record.node == name;
    if holds(&Record::parse(kind, &data)) {
        let mark = |record: &mut Record| {
            if holds(record) {
                record.tenure_mut().cause = Some(Cause::Killed.code().to_owned());
            }
        };
        let line = Contenders::new(client, path, kind);
        line.write_record(node, |_| false, mark).await?;
    }
    Ok(())
}
