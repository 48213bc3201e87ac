//! Runs work under guards, releases them, and decides the result.

use crate::Error;
use crate::lock::guard::handle::Guard;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;

impl Guard {
    /// Runs `work` while the lock is held, then releases it. The lease signals the work to stop;
    /// work that does not stop in time is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if the work, or a task that it spawned through the lease, was dropped or outlived the lock;
    /// [`Error::TaskPanicked`].
    pub async fn run<F, W, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(Lease) -> W,
        W: Future<Output = T>,
    {
        let lease = self.lease().clone();
        let done = lease.run(|| work(lease.clone())).await;
        conclude(vec![self], done).await
    }
}

/// Releases `guards` concurrently, and decides the result of every `run` method and of the CLI's commands. `done` is `None`
/// if the closure was dropped. `guards` must not be empty.
///
/// The result is a success only if all of the work ran to its end while the locks were held. A failure that is known
/// without a server is returned without waiting for the release, unless closing the client has caused it.
pub(crate) async fn conclude<T>(guards: Vec<Guard>, done: Option<T>) -> Result<T, Error> {
    let leases = Vec::from_iter(guards.iter().map(|guard| guard.lease().clone()));
    let ended = |lease: &Lease| Some(lease.lost_error(lease.over()?));
    let dropped = done.ok_or_else(|| {
        let first = gravest(leases.iter().filter_map(ended));
        first.unwrap_or_else(|| leases[0].lost_error(StopReason::SessionOver))
    });
    let releases = Vec::from_iter(guards.into_iter().rev().map(Guard::begin_release));
    for lease in &leases {
        lease.join().await;
    }
    // A program may exit as soon as `run` returns, so a close that has ended the work must release the locks first.
    for lease in &leases {
        if lease.is_kept() && !lease.has_work() {
            lease.close_delay_ended().cancelled().await;
        }
    }
    let done = dropped?;
    if let Some(failure) = gravest(leases.iter().filter_map(|it| check_work(it).err())) {
        return Err(failure);
    }
    for release in releases {
        let lease = release.lease.clone();
        check_release(&lease, release.wait().await)?;
    }
    Ok(done)
}

/// Fails unless all work that has ended under `lease` ran to its end while the lock was held.
pub(crate) fn check_work(lease: &Lease) -> Result<(), Error> {
    let tracker = lease.tracker();
    match tracker.incomplete() {
        Some(reason) => Err(lease.lost_error(reason)),
        None if tracker.has_panicked() => Err(Error::TaskPanicked {
            path: lease.path().to_owned(),
        }),
        None => Ok(()),
    }
}

/// Fails if the release shows that the lock was lost at an unknown time, which may have been before the work ended.
fn check_release(lease: &Lease, released: Result<(), Error>) -> Result<(), Error> {
    let Err(error) = released else {
        return Ok(());
    };
    let is_unnoticed_loss = match &error {
        Error::Lost { reason, .. } => match reason {
            StopReason::NodeDeleted => true,
            // The session cannot have expired yet, so another client has ended it.
            StopReason::SessionOver => {
                !lease.deadline().remaining().is_zero() && !lease.client().is_closing()
            }
            _ => false,
        },
        _ => false,
    };
    if is_unnoticed_loss {
        return Err(error);
    }
    tracing::warn!(path = lease.path(), %error, "release failed");
    Ok(())
}

/// Of several locks, returns the error of the one that was lost, and not of those that were given up because of it.
fn gravest(errors: impl Iterator<Item = Error>) -> Option<Error> {
    errors.min_by_key(|error| match error {
        Error::Lost { reason, .. } if reason.is_loss() => 0,
        Error::Lost { reason, .. } if *reason != StopReason::Released => 1,
        _ => 2,
    })
}
