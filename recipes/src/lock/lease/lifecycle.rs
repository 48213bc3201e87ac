//! Passes the clock, the session and requests to the [`LeaseState`], and wakes the tasks and threads that wait for its decisions.

use std::time::Duration;

use quorate_client::LeaseInstant;
use tokio_util::sync::CancellationToken;

use crate::Error;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;
use crate::lock::rules::lease_state::{LeaseState, Observation};
use crate::lock::rules::timing::Phase;

impl Lease {
    /// Returns why the lease has ended, if it has.
    pub(crate) fn over(&self) -> Option<StopReason> {
        self.inner.state.lock().end_reason().cloned()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.inner.over.is_cancelled()
    }

    fn session_end(&self) -> Option<LeaseInstant> {
        self.inner.client.lease_of(self.inner.session)
    }

    /// Applies an event to the state, and then wakes everything that waits for the stop signal or for the end.
    ///
    /// The session is read under the state's lock, so that an older confirmation never replaces a newer one.
    pub(super) fn update<T>(&self, event: impl FnOnce(&mut LeaseState, Observation) -> T) -> T {
        let is_closing = self.inner.client.is_closing();
        let mut state = self.inner.state.lock();
        let seen = Observation {
            now: self.inner.client.clock().lease_now(),
            session_end: self.session_end(),
            is_closing,
        };
        let outcome = event(&mut state, seen);
        let (is_stopping, is_over) = (state.stop_reason().is_some(), state.end_reason().is_some());
        drop(state);
        if is_stopping {
            self.inner.stopping.cancel();
            if is_over {
                self.inner.over.cancel();
            }
            self.inner.changed.notify_all();
        }
        outcome
    }

    /// Returns the time until which no other client can be granted the lock.
    pub(super) fn end(&self) -> LeaseInstant {
        let mut state = self.inner.state.lock();
        state.on_confirmed(self.session_end())
    }

    /// Checks the lease clock, which raises the stop signal or ends the lease if that is due.
    pub(crate) fn look(&self) -> Phase {
        if self.is_over() {
            return Phase::Over;
        }
        let shutdown = self.inner.shutdown.as_ref();
        let is_shut_down = shutdown.is_some_and(CancellationToken::is_cancelled);
        self.update(|state, seen| state.check(seen, is_shut_down))
    }

    /// Signals the work to stop. The first reason counts.
    pub(crate) fn stop(&self, reason: StopReason) {
        self.update(|state, _| state.stop(reason));
    }

    pub(crate) fn stop_as(&self, cause: Cause, reason: StopReason) {
        self.update(|state, _| state.stop_as(cause, reason));
    }

    /// Returns the cause of the stop signal, if there has been one.
    pub(crate) fn cause(&self) -> Option<Cause> {
        self.inner.state.lock().cause()
    }

    /// See [`LeaseState::give_up`].
    pub(crate) fn give_up(&self) {
        self.update(LeaseState::give_up);
    }

    /// See [`LeaseState::freeze`].
    pub(crate) fn freeze(&self) {
        self.update(|state, seen| state.freeze(seen.session_end));
    }

    /// Ends the lease. The first reason counts.
    pub(crate) fn end_it(&self, reason: StopReason) {
        self.update(|state, seen| state.end(reason, seen));
    }

    /// Waits until the session may be over, with no proof of it having come meanwhile.
    pub(crate) async fn has_run_out(&self) {
        self.has_at_most_left(Duration::ZERO).await;
    }

    /// Waits until the session may be over within `span`.
    pub(crate) async fn has_at_most_left(&self, span: Duration) {
        loop {
            let left = self.end().before(span).remaining();
            if left.is_zero() {
                return;
            }
            // The runtime's timers stop while the machine sleeps.
            tokio::time::sleep(left.min(self.inner.schedule.session_timeout / 24)).await;
        }
    }

    /// Returns the time until which the session is certain, less the margin, unless it has ended. Unlike
    /// [`Lease::deadline`], that time advances even after the lease was given up.
    pub(crate) fn session_deadline(&self) -> Option<LeaseInstant> {
        let end = self.session_end();
        end.map(|end| end.before(self.inner.schedule.margin))
    }

    /// See [`LeaseState::kept_until`].
    pub(crate) fn kept_until(&self) -> Option<LeaseInstant> {
        let state = self.inner.state.lock();
        state.kept_until(self.session_end())
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.kept_until()
            .is_some_and(|it| !it.remaining().is_zero())
    }

    /// Waits for a shutdown that the work has not been signalled about.
    pub(crate) async fn shutdown(&self) {
        match &self.inner.shutdown {
            Some(shutdown) if !self.inner.stopping.is_cancelled() => shutdown.cancelled().await,
            _ => std::future::pending().await,
        }
    }

    pub(crate) fn lost_error(&self, reason: StopReason) -> Error {
        let path = self.inner.path.clone();
        Error::Lost { path, reason }
    }

    /// Keeps a recipe's own waiting from counting against the progress deadline.
    pub(crate) fn suspend_progress(&self, is_suspended: bool) {
        let mut state = self.inner.state.lock();
        state.suspend_progress(is_suspended, self.inner.client.clock().lease_now());
    }

    pub(crate) fn gone(&self) -> &CancellationToken {
        &self.inner.gone
    }

    pub(crate) fn close_delay_ended(&self) -> &CancellationToken {
        &self.inner.close_delay_ended
    }
}
