//! Keeps blocking work from starting under an inner lock after an outer one was lost.
//!
//! Asynchronous work needs no such rule: it is dropped with its lease, together with any inner request.

use std::cell::RefCell;

use quorate_client::Client;

use crate::Error;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;
use crate::shared::waiting::first_of;

thread_local! {
    /// The leases whose work this thread is executing, outermost first.
    static ENCLOSING: RefCell<Vec<Lease>> = const { RefCell::new(Vec::new()) };
}

/// Restores the stack to this depth, also after a panic.
struct Restore(usize);

impl Drop for Restore {
    fn drop(&mut self) {
        ENCLOSING.with_borrow_mut(|leases| leases.truncate(self.0));
    }
}

/// Executes `work` as part of the work under `leases`.
pub(crate) fn enclose<'a, T>(
    leases: impl Iterator<Item = &'a Lease>,
    work: impl FnOnce() -> T,
) -> T {
    let _restore = Restore(ENCLOSING.with_borrow(Vec::len));
    ENCLOSING.with_borrow_mut(|stack| stack.extend(leases.cloned()));
    work()
}

/// Awaits `request`, but fails once a lease that encloses the calling thread is lost.
pub(crate) async fn acquire<G, E: From<Error>>(
    request: impl IntoFuture<Output = Result<G, E>>,
) -> Result<G, E> {
    let outer = ENCLOSING.with_borrow(Vec::clone);
    let guard = tokio::select! {
        biased;
        (_, error) = first_of(outer.iter().map(loss)) => return Err(error.into()),
        guard = request.into_future() => guard?,
    };
    // After a pause of the process, only the lease clock shows the loss.
    for lease in outer.iter().filter(|lease| !lease.is_held()) {
        if let Some(reason) = lease.over().filter(StopReason::is_loss) {
            return Err(lease.lost_error(reason).into());
        }
    }
    Ok(guard)
}

/// Fails if the calling thread is executing work under the lock at `path`, which is released only after that work.
pub(crate) fn refuse_reentry(client: &Client, path: &str) -> Result<(), Error> {
    let is_same = |lease: &Lease| {
        (lease.path(), lease.client().chroot()) == (path, client.chroot())
            && client.session() == Some(lease.session())
    };
    match ENCLOSING.with_borrow(|leases| leases.iter().any(is_same)) {
        true => Err(Error::InvalidArgument(format!(
            "cannot wait for {path} inside its own work, because locks are not re-entrant: pass the lease on instead"
        ))),
        false => Ok(()),
    }
}

async fn loss(lease: &Lease) -> Error {
    match lease.lost().await {
        reason if reason.is_loss() => lease.lost_error(reason),
        _ => std::future::pending().await,
    }
}
