//! Waits for the release of a guard's lock.

use tokio::sync::oneshot;

use crate::Error;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;

/// A release that has been ordered. It continues in the background if this is dropped.
pub(crate) struct Release {
    pub(super) lease: Lease,
    pub(super) done: oneshot::Receiver<Result<(), Error>>,
}

impl Release {
    /// Waits until another client can acquire the lock, unless that depends on the caller.
    pub(crate) async fn wait(self) -> Result<(), Error> {
        let lease = &self.lease;
        if !lease.callers_parts().await.is_empty() {
            tracing::warn!(
                path = lease.path(),
                "not waiting for the release, because the caller is part of the work or has a pinned `until_stopping` or `idle` \
                 future; the lock stays taken until that has ended or is dropped"
            );
            let loss = lease.over().filter(StopReason::is_loss);
            return loss.map_or(Ok(()), |reason| Err(lease.lost_error(reason)));
        }
        // Without a response, the task has released the lock earlier, or its runtime has shut down.
        self.done.await.unwrap_or_else(|_| match lease.over() {
            Some(reason) if !reason.is_loss() => Ok(()),
            reason => Err(lease.lost_error(reason.unwrap_or(StopReason::SessionOver))),
        })
    }
}
