//! The context of one term of leadership.

use std::fmt;
use std::time::Duration;

use quorate_client::{LeaseInstant, Transaction};

use crate::Error;
use crate::lock::election::transfer;
use crate::lock::layout::record::Record;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::token::FencingToken;
use crate::lock::lease::handle::Lease;
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::grant::wall_time;

/// The context passed to a leader's work for one term. Cheap to clone.
///
/// A term dereferences to its [`Lease`], so every method of a lease is available, such as [`Lease::idle`] and
/// [`Lease::spawn_blocking`].
#[derive(Clone)]
pub struct Term {
    pub(super) lease: Lease,
    pub(super) line: Contenders,
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Term").field(&self.lease).finish()
    }
}

impl std::ops::Deref for Term {
    type Target = Lease;

    fn deref(&self) -> &Lease {
        &self.lease
    }
}

impl AsRef<Lease> for Term {
    fn as_ref(&self) -> &Lease {
        &self.lease
    }
}

impl Term {
    /// Returns the term's lease, which offers everything available to a lock holder.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns the fencing token, which is greater than that of every earlier term. See
    /// [`Lease::token`].
    pub fn token(&self) -> FencingToken {
        self.lease.token()
    }

    /// Returns the leader's identity, as other clients see it.
    pub fn identity(&self) -> &str {
        self.lease.identity()
    }

    /// Returns the time at which the leader's work is dropped. See [`Lease::deadline`].
    pub fn deadline(&self) -> LeaseInstant {
        self.lease.deadline()
    }

    /// Returns true if this candidate still leads, as far as it can tell. See [`Lease::is_held`].
    pub fn is_held(&self) -> bool {
        self.lease.is_held()
    }

    /// Waits for the stop signal and returns its reason. Cancel safe.
    pub async fn stopping(&self) -> StopReason {
        self.lease.stopping().await
    }

    /// Reports that the work has advanced. See [`Lease::report_progress`].
    pub fn report_progress(&self) {
        self.lease.report_progress();
    }

    /// Runs `work` until it completes or the stop signal arrives. See [`Lease::until_stopping`].
    pub async fn until_stopping<F: Future>(&self, work: F) -> Option<F::Output> {
        self.lease.until_stopping(work).await
    }

    /// Spawns a task that is dropped if leadership is lost. See [`Lease::spawn`].
    pub fn spawn<F>(&self, work: F) -> tokio::task::JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.lease.spawn(work)
    }

    /// Starts a transaction that is applied only during this term. See [`Lease::transaction`].
    pub fn transaction(&self) -> Transaction {
        self.lease.transaction()
    }

    /// Publishes a value for observers, such as an address. The server rejects the write once
    /// another candidate leads.
    ///
    /// # Errors
    ///
    /// [`Error::Displaced`] if this candidate no longer leads; client errors.
    pub async fn proclaim(&self, value: impl Into<String>) -> Result<(), Error> {
        let value = Some(value.into());
        let name = self.name().to_owned();
        let is_done = |record: &Record| record.node == name && record.value == value;
        let change = |record: &mut Record| {
            record.value.clone_from(&value);
            record.renew_time = Some(wall_time(&self.line.client));
        };
        self.line
            .write_record(self.lease.node(), is_done, change)
            .await?;
        Ok(())
    }

    /// Signals the work to stop; leadership is released once it has. [`Election::run`](crate::Election::run)
    /// then waits for `hold_off` before campaigning again.
    pub fn step_down(&self, hold_off: Duration) {
        self.lease.set_hold_off(hold_off);
        self.lease.stop(StopReason::Released);
    }

    /// Transfers leadership to the candidate with the identity `candidate`.
    ///
    /// The candidate moves to the front of the queue, and then the leader's work is signalled to
    /// stop ([`StopReason::Transferred`]), at which point this method returns. The candidate leads
    /// once the work has ended. If it dies first, the next queued candidate leads. If several
    /// candidates share the identity, one of them is chosen.
    ///
    /// If the future is dropped, the request is withdrawn and the leader continues. A candidate
    /// that had already moved to the front stays there.
    ///
    /// # Errors
    ///
    /// - [`Error::NoSuccessor`]: the leader continues, unless it is stopping for another reason.
    /// - [`Error::Displaced`]: this candidate no longer leads.
    /// - Client errors: the leader continues.
    pub async fn transfer_to(&self, candidate: &str) -> Result<(), Error> {
        transfer::hand_over(&self.line, &self.lease, candidate, None).await
    }

    pub(super) fn line(&self) -> &Contenders {
        &self.line
    }

    pub(super) fn name(&self) -> &str {
        self.lease.node().rsplit('/').next().unwrap_or_default()
    }
}
