//! Decides when the work under an ended lease is overdue. No clock, no I/O.

use std::time::Duration;

use quorate_client::LeaseInstant;

use crate::lock::rules::timing::Schedule;

/// The time that work gets to stop, counted from the moment at which its stop signal was seen to be raised.
#[derive(Debug)]
pub(crate) struct Grace {
    length: Duration,
    /// The time for destructors after the end of the lease. The other half of the margin is for ending the process.
    half_margin: Duration,
    signalled_at: Option<LeaseInstant>,
    observed_at: Option<LeaseInstant>,
}

impl Grace {
    pub(crate) fn new(schedule: &Schedule) -> Self {
        let half_margin = schedule.margin / 2;
        // A `Timing` that signals later must not let the work outlive the session.
        let available = schedule.grace.saturating_sub(half_margin);
        Self {
            length: available.min(schedule.session_timeout / 4),
            half_margin,
            signalled_at: None,
            observed_at: None,
        }
    }

    /// Records a check. A gap between checks that is longer than the grace is a pause of the process, and does not count.
    pub(crate) fn observe(&mut self, now: LeaseInstant, is_signalled: bool) {
        let gap = now.since(self.observed_at.replace(now).unwrap_or(now));
        self.signalled_at = match self.signalled_at {
            Some(at) if gap > self.length => Some(at.after(gap)),
            at => at.or(is_signalled.then_some(now)),
        };
    }

    /// Returns the time by which the work must have ended, if its lock is certain until `certain_until`.
    pub(crate) fn limit(&self, certain_until: LeaseInstant, now: LeaseInstant) -> LeaseInstant {
        let after_signal = self.signalled_at.unwrap_or(now).after(self.length);
        certain_until.after(self.half_margin).max(after_signal)
    }

    /// Returns true if code that has been running `since` then is overdue, once `limit` has passed.
    ///
    /// A future that its owner polls or drops only after the limit still gets the time for its destructors.
    pub(crate) fn is_overdue(
        &self,
        since: LeaseInstant,
        limit: LeaseInstant,
        now: LeaseInstant,
    ) -> bool {
        since < limit || now.since(since) >= self.half_margin
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock::layout::stop_reason::StopReason;
    use crate::lock::rules::lease_state::{LeaseState, Observation};
    use crate::lock::rules::timing::{Phase, Timing};
    use crate::shared::vectors::{list, load, millis};

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the limit for a session of 24 s after these checks. All times are seconds since the last confirmation.
    fn limit(timing: Timing, checks: &[(u32, bool)], certain_until: u32) -> u64 {
        let start = LeaseInstant::now();
        let at = |second: u32| start.after(SECOND * second);
        let mut grace = Grace::new(&timing.of(SECOND * 24).unwrap());
        for (second, is_signalled) in checks {
            grace.observe(at(*second), *is_signalled);
        }
        let now = at(checks.last().unwrap().0);
        grace.limit(at(certain_until), now).since(start).as_secs()
    }

    #[test]
    fn in_a_partition_the_limit_comes_before_the_session_can_expire() {
        let checks = [(15, false), (16, true), (19, true), (22, true)];
        assert_eq!(limit(Timing::default(), &checks, 22), 23);
        let late = Timing::default().renew_deadline(SECOND * 20);
        assert_eq!(limit(late, &[(19, false), (20, true), (22, true)], 22), 23);
    }

    #[test]
    fn the_signal_the_loss_and_the_overrun_match_the_shared_vectors() {
        let start = LeaseInstant::now();
        for trace in load("stop") {
            let timeout = millis(&trace["timeout"]);
            let schedule = Timing::default().of(timeout).unwrap();
            let (mut end, mut lost_at) = (start.after(timeout), None);
            let mut lease = LeaseState::new(schedule, end, None, start);
            let mut grace = Grace::new(&schedule);
            for check in list(&trace["checks"]) {
                let now = start.after(millis(&check["at"]));
                if let Some(confirmed) = check.get("confirmed") {
                    end = start.after(millis(confirmed) + timeout);
                }
                if check["event"] == "stop" {
                    lease.stop(StopReason::ShutDown);
                }
                let seen = Observation {
                    now,
                    session_end: (check["event"] != "session-ended").then_some(end),
                    is_closing: false,
                };
                if lease.check(seen, false) == Phase::Over {
                    lost_at.get_or_insert(now.min(end.before(schedule.margin)));
                }
                grace.observe(now, lease.stop_reason().is_some());
                let state = match (lost_at, lease.stop_reason()) {
                    (Some(lost_at), _) if now >= grace.limit(lost_at, now) => "overrun",
                    (Some(_), _) => "lost",
                    (None, Some(_)) => "stopping",
                    (None, None) => "held",
                };
                assert_eq!(check["state"], state, "{}: {check}", trace["name"]);
            }
        }
    }

    #[test]
    fn a_destructor_that_begins_after_the_limit_gets_half_of_the_margin() {
        let grace = Grace::new(&Timing::default().of(SECOND * 24).unwrap());
        let limit = LeaseInstant::now();
        let late = limit.after(SECOND * 60);
        assert!(!grace.is_overdue(late, limit, late.after(SECOND / 2)));
        assert!(grace.is_overdue(late, limit, late.after(SECOND)));
        assert!(grace.is_overdue(limit.before(SECOND / 2), limit, limit));
    }
}
