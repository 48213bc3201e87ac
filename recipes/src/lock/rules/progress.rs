//! The progress deadline: work that stops reporting progress is signalled to stop, and later dropped.

use std::time::Duration;

use quorate_client::LeaseInstant;

use crate::lock::rules::timing::{Phase, Schedule};

/// When a holder's work has to report progress next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) deadline: Duration,
    /// How long stalled work may take to stop.
    grace: Duration,
    due: LeaseInstant,
    /// A recipe is waiting on behalf of the work, which has not begun.
    is_suspended: bool,
}

impl Progress {
    /// Stalled work gets as long to stop as work whose session is in doubt, but no longer than the deadline itself.
    pub(crate) fn new(deadline: Duration, schedule: &Schedule, now: LeaseInstant) -> Self {
        Self {
            deadline,
            grace: deadline.min(schedule.grace.saturating_sub(schedule.margin)),
            due: now.after(deadline),
            is_suspended: false,
        }
    }

    /// A report that comes too late has no effect, so a stop signal is never taken back.
    pub(crate) fn report(&mut self, now: LeaseInstant) {
        if now < self.due {
            self.due = now.after(self.deadline);
        }
    }

    /// Suspends the deadline, or restarts it after a suspension. A deadline that has passed stays so.
    pub(crate) fn set_suspended(&mut self, is_suspended: bool, now: LeaseInstant) {
        if self.is_suspended || now < self.due {
            (self.is_suspended, self.due) = (is_suspended, now.after(self.deadline));
        }
    }

    pub(crate) fn phase(&self, now: LeaseInstant) -> Phase {
        if self.is_suspended {
            return Phase::Held {
                left: self.deadline,
            };
        }
        let dropped = self.due.after(self.grace);
        if now < self.due {
            Phase::Held {
                left: self.due.since(now),
            }
        } else if now < dropped {
            Phase::Stopping {
                left: dropped.since(now),
            }
        } else {
            Phase::Over
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock::rules::timing::Timing;

    #[test]
    fn a_report_moves_the_deadline_unless_it_has_passed() {
        let seconds = Duration::from_secs;
        let schedule = Timing::default().of(seconds(12)).unwrap();
        let start = LeaseInstant::now();
        let at = |second| start.after(seconds(second));
        let mut progress = Progress::new(seconds(10), &schedule, start);
        progress.report(at(9));
        assert_eq!(progress.phase(at(18)), Phase::Held { left: seconds(1) });
        progress.report(at(19));
        assert_eq!(progress.phase(at(20)), Phase::Stopping { left: seconds(2) });
        progress.set_suspended(true, at(21));
        assert_eq!(progress.phase(at(22)), Phase::Over);

        let mut waiting = Progress::new(seconds(10), &schedule, start);
        waiting.set_suspended(true, at(1));
        assert_eq!(waiting.phase(at(99)), Phase::Held { left: seconds(10) });
        waiting.set_suspended(false, at(100));
        assert_eq!(waiting.phase(at(109)), Phase::Held { left: seconds(1) });
    }
}
