//! Decides when the work under a lease is signalled to stop, and when the lease ends. Synchronous, without I/O or clocks.
//!
//! ```text
//!           renew or progress deadline,                end of the grace period,
//!           shutdown, or a request                     or a release
//!   Held -----------------------------> Stopping -----------------------------> Over
//!     |                                    |                                      ^
//!     +------------------------------------+--- znode deleted, session ended, ----+
//!                                               or client closing
//! ```
//!
//! Invariants:
//!
//! - A lease never moves back. The first reason to stop and the first reason to end are final, and a lease that is `Over` has both.
//! - A check finds the lease `Over` from one margin before its session can expire, whether or not anything has reported a failure.
//! - A confirmation of the session extends the lease only while the znode is known to be the holder's. It can always shorten it.
//! - `Over` does not mean released. After a missed progress deadline, or while the client closes, the session still keeps the lock.

use std::time::Duration;

use quorate_client::LeaseInstant;

use crate::lock::layout::cause::Cause;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::rules::progress::Progress;
use crate::lock::rules::timing::{Phase, Schedule};
use crate::lock::rules::tracker::Moment;

/// What the client reports at one instant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation {
    pub(crate) now: LeaseInstant,
    /// The earliest time at which the holder's session can expire. `None` once it has ended, even if a new one has begun.
    pub(crate) session_end: Option<LeaseInstant>,
    pub(crate) is_closing: bool,
}

/// The stop signal.
#[derive(Clone, Debug)]
struct Signal {
    reason: StopReason,
    /// For the lock's history. It can be more specific than `reason`.
    cause: Cause,
}

#[derive(Clone, Debug)]
enum State {
    /// The work may run.
    Held,
    /// The work has been signalled to stop, and may still finish.
    Stopping(Signal),
    /// No future of the work is polled again.
    Over {
        signal: Signal,
        reason: StopReason,
        /// Closing the client has ended the lease while the lock was not in doubt.
        is_closed: bool,
    },
}

/// Who has the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The program, whose work cannot be seen and counts as running.
    Program { since: LeaseInstant },
    /// A recipe: a `run` method, whose work is tracked, or a `MultiLock` that is waiting for its other locks.
    Recipe,
    /// The guard was dropped or released.
    Gone,
}

/// The state of one grant of a lock, permit or term.
#[derive(Debug)]
pub(crate) struct LeaseState {
    state: State,
    schedule: Schedule,
    /// No server expires the session before this time.
    end: LeaseInstant,
    /// Confirmations no longer extend `end`, because the znode may not be the holder's any more.
    is_frozen: bool,
    progress: Option<Progress>,
    pub(crate) owner: Owner,
    has_reported_overrun: bool,
}

impl LeaseState {
    pub(crate) fn new(
        schedule: Schedule,
        session_end: LeaseInstant,
        progress_deadline: Option<Duration>,
        now: LeaseInstant,
    ) -> Self {
        Self {
            state: State::Held,
            schedule,
            end: session_end,
            is_frozen: false,
            progress: progress_deadline.map(|deadline| Progress::new(deadline, &schedule, now)),
            owner: Owner::Program { since: now },
            has_reported_overrun: false,
        }
    }

    fn signal(&self) -> Option<&Signal> {
        match &self.state {
            State::Held => None,
            State::Stopping(signal) | State::Over { signal, .. } => Some(signal),
        }
    }

    pub(crate) fn stop_reason(&self) -> Option<&StopReason> {
        self.signal().map(|signal| &signal.reason)
    }

    pub(crate) fn cause(&self) -> Option<Cause> {
        self.signal().map(|signal| signal.cause)
    }

    /// Returns why the lease has ended, if it has.
    pub(crate) fn end_reason(&self) -> Option<&StopReason> {
        match &self.state {
            State::Held | State::Stopping(_) => None,
            State::Over { reason, .. } => Some(reason),
        }
    }

    /// Applies the latest confirmation of the session. Returns the time until which no other client can be granted the lock.
    pub(crate) fn on_confirmed(&mut self, session_end: Option<LeaseInstant>) -> LeaseInstant {
        // The end moves back if the session is resumed with a shorter timeout, which ZooKeeper may grant.
        if let Some(end) = session_end.filter(|end| !self.is_frozen || *end < self.end) {
            self.end = end;
        }
        self.end
    }

    /// Returns true if more than the margin is left until the session can expire.
    fn is_certain(&mut self, seen: Observation) -> bool {
        let end = self.on_confirmed(seen.session_end);
        self.schedule.phase(seen.now, end) != Phase::Over
    }

    /// Applies a shutdown and the deadlines, and returns the phase by those deadlines. It is `Held` even after a request to stop.
    pub(crate) fn check(&mut self, seen: Observation, is_shut_down: bool) -> Phase {
        if self.end_reason().is_some() {
            return Phase::Over;
        }
        if is_shut_down {
            self.stop(StopReason::ShutDown);
        }
        let end = self.on_confirmed(seen.session_end);
        let phase = match seen.session_end.is_none() || seen.is_closing {
            true => Phase::Over,
            false => self.schedule.phase(seen.now, end),
        };
        match phase {
            Phase::Held { .. } => {}
            Phase::Stopping { .. } => self.stop(StopReason::Unproven),
            Phase::Over => self.end(StopReason::SessionOver, seen),
        }
        let Some(progress) = self.progress else {
            return phase;
        };
        let (stalled, deadline) = (progress.phase(seen.now), progress.deadline);
        match stalled {
            Phase::Held { .. } => {}
            Phase::Stopping { .. } => self.stop(StopReason::Stalled { deadline }),
            // This is not a loss: the lock stays taken for as long as the work, or its guard, exists.
            Phase::Over => self.end(StopReason::Stalled { deadline }, seen),
        }
        phase.earlier(stalled)
    }

    pub(crate) fn stop(&mut self, reason: StopReason) {
        self.stop_as(Cause::of(&reason), reason);
    }

    /// Signals the work to stop, unless it has been signalled.
    pub(crate) fn stop_as(&mut self, cause: Cause, reason: StopReason) {
        if matches!(self.state, State::Held) {
            self.state = State::Stopping(Signal { reason, cause });
        }
    }

    /// Ends the lease, unless it has ended. A loss freezes its end in either case.
    pub(crate) fn end(&mut self, reason: StopReason, seen: Observation) {
        let is_closed =
            reason == StopReason::SessionOver && seen.is_closing && self.is_certain(seen);
        self.is_frozen |= reason.is_loss();
        self.stop(reason.clone());
        if let State::Stopping(signal) = &self.state {
            self.state = State::Over {
                signal: signal.clone(),
                reason,
                is_closed,
            };
        }
    }

    /// The znode may belong to another client from now on, so no later confirmation extends the lease.
    pub(crate) fn freeze(&mut self, session_end: Option<LeaseInstant>) {
        self.on_confirmed(session_end);
        self.is_frozen = true;
    }

    /// Ends a lease that is of no further use. A guard that still exists keeps the lock only until the current end.
    pub(crate) fn give_up(&mut self, seen: Observation) {
        self.freeze(seen.session_end);
        self.end(StopReason::Released, seen);
    }

    pub(crate) fn on_progress(&mut self, now: LeaseInstant) {
        if let Some(progress) = &mut self.progress {
            progress.report(now);
        }
    }

    pub(crate) fn suspend_progress(&mut self, is_suspended: bool, now: LeaseInstant) {
        if let Some(progress) = &mut self.progress {
            progress.set_suspended(is_suspended, now);
        }
    }

    /// Returns what the tracker records about a part of the work that ends now. Call [`Self::check`] first.
    pub(crate) fn moment(&mut self, seen: Observation) -> Moment {
        // A lease that has ended for a missed progress deadline still has its lock, until its session is in doubt.
        let is_alive = seen.session_end.is_some() && self.is_certain(seen);
        let (now, over) = (seen.now, self.end_reason().cloned());
        let loss = over.clone().filter(StopReason::is_loss);
        let loss = loss.or((!is_alive).then_some(StopReason::SessionOver));
        Moment { now, over, loss }
    }

    /// If closing the client has ended the lease, returns the time until which its session keeps the lock for the work.
    pub(crate) fn kept_until(&self, session_end: Option<LeaseInstant>) -> Option<LeaseInstant> {
        match self.state {
            State::Over { is_closed, .. } if is_closed => {
                session_end.map(|end| end.before(self.schedule.margin))
            }
            _ => None,
        }
    }

    /// Work was seen running after the end of the lease. Returns the reason for that end, but only the first time.
    pub(crate) fn on_overrun(&mut self) -> Option<StopReason> {
        let is_first = !std::mem::replace(&mut self.has_reported_overrun, true);
        self.end_reason().filter(|_| is_first).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use proptest::prelude::*;

    use super::*;
    use crate::lock::rules::timing::Timing;

    const SECOND: Duration = Duration::from_secs(1);
    const STALLED: StopReason = StopReason::Stalled {
        deadline: Duration::from_secs(2),
    };

    fn at(second: u32) -> LeaseInstant {
        static START: LazyLock<LeaseInstant> = LazyLock::new(LeaseInstant::now);
        START.after(SECOND * second)
    }

    /// A lease granted at second 0 in a session of 12 s. Without a confirmation, it stops at second 8 and ends at second 11.
    fn granted(progress_deadline: Option<Duration>) -> LeaseState {
        let schedule = Timing::default().of(SECOND * 12).unwrap();
        LeaseState::new(schedule, at(12), progress_deadline, at(0))
    }

    fn seen(now: u32, session_end: impl Into<Option<u32>>) -> Observation {
        Observation {
            now: at(now),
            session_end: session_end.into().map(at),
            is_closing: false,
        }
    }

    fn closing(now: u32, session_end: u32) -> Observation {
        Observation {
            is_closing: true,
            ..seen(now, session_end)
        }
    }

    fn held(seconds: u32) -> Phase {
        let left = SECOND * seconds;
        Phase::Held { left }
    }

    fn stopping(seconds: u32) -> Phase {
        let left = SECOND * seconds;
        Phase::Stopping { left }
    }

    #[test]
    fn an_unconfirmed_lease_stops_at_the_renew_deadline_and_ends_a_margin_before_its_session() {
        let mut lease = granted(None);
        assert_eq!(lease.check(seen(7, 12), false), held(1));
        assert_eq!(lease.stop_reason(), None);
        assert_eq!(lease.check(seen(8, 12), false), stopping(3));
        assert_eq!(lease.end_reason(), None);
        assert_eq!(lease.check(seen(11, 12), false), Phase::Over);
        assert_eq!(lease.stop_reason(), Some(&StopReason::Unproven));
        assert_eq!(lease.end_reason(), Some(&StopReason::SessionOver));
        assert_eq!(lease.cause(), Some(Cause::Unconfirmed));
    }

    #[test]
    fn a_confirmation_extends_the_lease_but_does_not_withdraw_the_stop_signal() {
        let mut lease = granted(None);
        assert_eq!(lease.check(seen(9, 20), false), held(7));
        assert_eq!(lease.stop_reason(), None);
        assert_eq!(lease.check(seen(16, 20), false), stopping(3));
        assert_eq!(lease.check(seen(17, 28), false), held(7));
        assert_eq!(lease.stop_reason(), Some(&StopReason::Unproven));
    }

    #[test]
    fn a_confirmation_does_not_revive_a_lease_that_ended_during_a_pause() {
        let mut lease = granted(None);
        assert_eq!(lease.check(seen(60, 12), false), Phase::Over);
        assert_eq!(lease.stop_reason(), Some(&StopReason::SessionOver));
        assert_eq!(lease.check(seen(61, 73), false), Phase::Over);
        assert_eq!(lease.on_confirmed(Some(at(73))), at(12));
    }

    #[test]
    fn the_end_of_the_session_ends_the_lease_before_its_deadline() {
        let mut lease = granted(None);
        assert_eq!(lease.check(seen(1, None), false), Phase::Over);
        assert_eq!(lease.end_reason(), Some(&StopReason::SessionOver));
    }

    #[test]
    fn a_frozen_lease_can_shrink_but_not_grow() {
        let mut lease = granted(None);
        lease.freeze(Some(at(14)));
        assert_eq!(lease.check(seen(9, 21), false), held(1));
        assert_eq!(lease.check(seen(9, 11), false), stopping(1));
        assert_eq!(lease.check(seen(10, 22), false), Phase::Over);
    }

    #[test]
    fn a_loss_or_giving_up_freezes_the_end_and_a_release_does_not() {
        let [mut released, mut lost, mut given_up] = [None; 3].map(granted);
        released.end(StopReason::Released, seen(1, 13));
        lost.end(StopReason::NodeDeleted, seen(1, 13));
        given_up.give_up(seen(1, 13));
        assert_eq!(given_up.end_reason(), Some(&StopReason::Released));
        let ends = [released, lost, given_up].map(|mut it| it.on_confirmed(Some(at(20))));
        assert_eq!(ends, [20, 12, 13].map(at));
    }

    #[test]
    fn the_first_reason_to_stop_keeps_its_cause() {
        let mut lease = granted(None);
        let reason = StopReason::Transferred { to: "b".to_owned() };
        lease.stop_as(Cause::Outranked, reason.clone());
        lease.check(seen(11, 12), true);
        assert_eq!(lease.stop_reason(), Some(&reason));
        assert_eq!(lease.cause(), Some(Cause::Outranked));
    }

    #[test]
    fn a_shutdown_signals_the_work_and_takes_precedence_over_a_deadline() {
        for (now, phase) in [(1, held(7)), (8, stopping(3)), (11, Phase::Over)] {
            let mut lease = granted(None);
            assert_eq!(lease.check(seen(now, 12), true), phase);
            assert_eq!(lease.stop_reason(), Some(&StopReason::ShutDown));
        }
    }

    #[test]
    fn stalled_work_ends_the_lease_but_keeps_the_lock_while_the_session_is_confirmed() {
        let mut lease = granted(Some(SECOND * 2));
        lease.on_progress(at(1));
        assert_eq!(lease.check(seen(2, 12), false), held(1));
        assert_eq!(lease.check(seen(3, 12), false), stopping(2));
        assert_eq!(lease.stop_reason(), Some(&STALLED));
        assert_eq!(lease.check(seen(5, 12), false), Phase::Over);
        let confirmed = lease.moment(seen(30, 40));
        assert_eq!((confirmed.over, confirmed.loss), (Some(STALLED), None));
        for in_doubt in [seen(31, None), seen(39, 40)] {
            assert_eq!(lease.moment(in_doubt).loss, Some(StopReason::SessionOver));
        }
    }

    #[test]
    fn a_lost_session_takes_precedence_over_a_missed_progress_deadline() {
        let mut lease = granted(Some(SECOND * 2));
        lease.check(seen(11, 12), false);
        assert_eq!(lease.end_reason(), Some(&StopReason::SessionOver));
    }

    #[test]
    fn closing_the_client_keeps_only_a_lock_that_was_not_in_doubt() {
        let [mut in_time, mut late, mut lost] = [None; 3].map(granted);
        lost.end(StopReason::NodeDeleted, closing(1, 12));
        for (lease, now, kept_until) in [
            (&mut in_time, 10, Some(at(19))),
            (&mut late, 11, None),
            (&mut lost, 1, None),
        ] {
            assert_eq!(lease.check(closing(now, 12), false), Phase::Over);
            lease.end(StopReason::SessionOver, closing(now, 12));
            assert_eq!(lease.kept_until(Some(at(20))), kept_until);
            assert_eq!(lease.kept_until(None), None);
        }
    }

    #[test]
    fn an_overrun_is_reported_once() {
        let mut lease = granted(None);
        lease.end(StopReason::NodeDeleted, seen(1, 12));
        assert_eq!(lease.on_overrun(), Some(StopReason::NodeDeleted));
        assert_eq!(lease.on_overrun(), None);
    }

    proptest! {
        #[test]
        fn no_order_of_events_moves_a_lease_back_or_holds_it_within_the_margin(
            has_deadline in any::<bool>(),
            events in prop::collection::vec((0_u8..24, 0_u32..3, 0_u32..13), 1..40),
        ) {
            let (mut lease, mut now) = (granted(has_deadline.then_some(SECOND * 5)), 0);
            for (event, elapsed, left) in events {
                now += elapsed;
                let seen = seen(now, now + left);
                let (stop, end) = (lease.stop_reason().cloned(), lease.end_reason().cloned());
                match event {
                    0 => lease.end(StopReason::NodeDeleted, seen),
                    1 => lease.give_up(seen),
                    2 => lease.freeze(seen.session_end),
                    3 => lease.stop(StopReason::Released),
                    4..10 => lease.on_progress(seen.now),
                    _ => {
                        let is_over = lease.check(seen, event == 10) == Phase::Over;
                        prop_assert_eq!(is_over, lease.end_reason().is_some());
                        prop_assert!(left > 1 || is_over);
                        prop_assert!(left > 4 || lease.stop_reason().is_some());
                    }
                }
                prop_assert!(stop.is_none() || stop.as_ref() == lease.stop_reason());
                prop_assert!(end.is_none() || end.as_ref() == lease.end_reason());
            }
        }
    }
}
