//! Moves a lease from held to stopping to over, by the lease clock or on request. A lease never moves back.

use std::time::Duration;

use quorate_client::LeaseInstant;
use tokio_util::sync::CancellationToken;

use crate::Error;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;
use crate::lock::rules::timing::Phase;

impl Lease {
    /// Why it is held no more.
    pub(crate) fn over(&self) -> Option<StopReason> {
        self.inner.state.lock().over.clone()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.inner.over.is_cancelled()
    }

    pub(super) fn end(&self) -> LeaseInstant {
        let mut state = self.inner.state.lock();
        // The end moves back if the session is resumed with a shorter timeout, which ZooKeeper may grant.
        if let Some(proven) = self.inner.client.lease_of(self.inner.session)
            && (!state.frozen || proven < state.end)
        {
            state.end = proven;
        }
        state.end
    }

    /// Checks the lease clock, and wakes those who wait for what it shows.
    pub(crate) fn look(&self) -> Phase {
        if self.is_over() {
            return Phase::Over;
        }
        if self
            .inner
            .shutdown
            .as_ref()
            .is_some_and(CancellationToken::is_cancelled)
        {
            self.stop(StopReason::ShutDown);
        }
        // The session may have ended and a new one begun: that proves nothing for the old.
        let is_known = self.inner.client.lease_of(self.inner.session).is_some()
            && !self.inner.client.is_closing();
        let now = self.inner.client.clock().lease_now();
        let phase = match self.inner.schedule.phase(now, self.end()) {
            Phase::Over => {
                self.end_it(StopReason::SessionOver);
                Phase::Over
            }
            _ if !is_known => {
                self.end_it(StopReason::SessionOver);
                Phase::Over
            }
            Phase::Stopping { left } => {
                self.stop(StopReason::Unproven);
                Phase::Stopping { left }
            }
            held @ Phase::Held { .. } => held,
        };
        let Some(progress) = self.inner.state.lock().progress else {
            return phase;
        };
        let (stalled, deadline) = (progress.phase(now), progress.deadline);
        match stalled {
            Phase::Held { .. } => {}
            Phase::Stopping { .. } => self.stop(StopReason::Stalled { deadline }),
            // The lease is not frozen: the lock stays taken for as long as the work, or its guard, exists.
            Phase::Over => self.end_it(StopReason::Stalled { deadline }),
        }
        phase.earlier(stalled)
    }

    /// Tells the work to stop. The first reason counts.
    pub(crate) fn stop(&self, reason: StopReason) {
        self.stop_as(Cause::of(&reason), reason);
    }

    pub(crate) fn stop_as(&self, cause: Cause, reason: StopReason) {
        let mut state = self.inner.state.lock();
        if state.stop.is_none() {
            (state.cause, state.stop) = (Some(cause), Some(reason));
        }
        drop(state);
        self.inner.stopping.cancel();
        self.inner.changed.notify_all();
    }

    /// Returns the cause of the stop signal, if there has been one.
    pub(crate) fn cause(&self) -> Option<Cause> {
        let state = self.inner.state.lock();
        state.cause.or(state.stop.as_ref().map(Cause::of))
    }

    /// It is of no use any more, and is given back after the work. A guard that is there keeps it for as long as the
    /// session is certain to live now.
    pub(crate) fn give_up(&self) {
        self.freeze();
        self.end_it(StopReason::Released);
    }

    /// The end that is known now is final: the znode may be another's from now on.
    pub(crate) fn freeze(&self) {
        self.end();
        self.inner.state.lock().frozen = true;
    }

    /// It is held no more. The first reason counts.
    pub(crate) fn end_it(&self, reason: StopReason) {
        let is_closed = reason == StopReason::SessionOver
            && self.client().is_closing()
            && !self.deadline().remaining().is_zero();
        {
            let mut state = self.inner.state.lock();
            state.is_closed |= is_closed && state.over.is_none();
            // What proves the session from now on does not prolong what is lost.
            state.frozen |= reason.is_loss();
            state.stop.get_or_insert_with(|| reason.clone());
            state.over.get_or_insert(reason);
        }
        self.inner.stopping.cancel();
        self.inner.over.cancel();
        self.inner.changed.notify_all();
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
        let end = self.client().lease_of(self.session());
        end.map(|end| end.before(self.inner.schedule.margin))
    }

    /// If closing the client has ended the lease, returns the time until which its session keeps the lock for the work.
    pub(crate) fn kept_until(&self) -> Option<LeaseInstant> {
        let is_closed = self.inner.state.lock().is_closed;
        self.session_deadline().filter(|_| is_closed)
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
        let path = self.path().to_owned();
        Error::Lost { path, reason }
    }

    /// Keeps a recipe's own waiting from counting against the progress deadline.
    pub(crate) fn suspend_progress(&self, is_suspended: bool) {
        if let Some(progress) = &mut self.inner.state.lock().progress {
            progress.set_suspended(is_suspended, self.inner.client.clock().lease_now());
        }
    }

    pub(crate) fn gone(&self) -> &CancellationToken {
        &self.inner.gone
    }

    pub(crate) fn close_delay_ended(&self) -> &CancellationToken {
        &self.inner.close_delay_ended
    }
}
