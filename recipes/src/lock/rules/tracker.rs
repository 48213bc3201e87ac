//! The accounting of the work under one lease: which parts exist, which are executing, and how they ended. No clock, no I/O.
//!
//! A lock is released only when its tracker has no parts. The result of `run` and the watchdog of
//! [`Overrun`](crate::Overrun) read their facts here.

use std::collections::BTreeMap;
use std::thread::ThreadId;

use quorate_client::LeaseInstant;

use crate::lock::layout::stop_reason::StopReason;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartId(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A future in `idle`, which leaves nothing running. It ends at the stop signal.
    Wait,
    /// A future in `until_stopping`. It ends at the stop signal.
    Step,
    /// The closure of a `run` method, or a spawned task. It is dropped when the lease ends.
    Task,
    /// Blocking code, which cannot be dropped.
    Thread,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Returned,
    /// The library dropped the part, or did not start it.
    Interrupted,
    /// The program dropped the future or aborted the task.
    Dropped,
    Panicked,
}

/// The task that polls a future or, outside a task, the thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Poller {
    Task(tokio::task::Id),
    Thread(ThreadId),
}

/// A poll, a destructor or blocking code that is executing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Running {
    pub(crate) thread: ThreadId,
    pub(crate) since: LeaseInstant,
}

#[derive(Debug)]
struct Part {
    kind: Kind,
    poller: Option<Poller>,
    running: Option<Running>,
}

/// The state of the lease at the moment when a part ends.
#[derive(Clone, Debug)]
pub(crate) struct Moment {
    pub(crate) now: LeaseInstant,
    /// Why the lease has ended. After a missed progress deadline, the lock is still taken.
    pub(crate) over: Option<StopReason>,
    /// Why another client may hold the lock.
    pub(crate) loss: Option<StopReason>,
}

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    parts: BTreeMap<PartId, Part>,
    last_id: u64,
    /// A part outlived the lock, or a task was interrupted, for this reason.
    incomplete: Option<StopReason>,
    /// A task was dropped, or a thread not started, because the lease had ended.
    was_interrupted: bool,
    /// The work has returned, so it can no longer learn from a `JoinHandle` that a task has panicked.
    has_returned: bool,
    has_panicked: bool,
    /// When a future that may have left something running was last dropped.
    cancelled_at: Option<LeaseInstant>,
    /// The lock may be handed on, so parts that end later concern no holder.
    is_settled: bool,
}

impl Tracker {
    pub(crate) fn add(&mut self, kind: Kind) -> PartId {
        self.last_id += 1;
        let (id, poller, running) = (PartId(self.last_id), None, None);
        let part = Part {
            kind,
            poller,
            running,
        };
        self.parts.insert(id, part);
        id
    }

    /// Marks a part as executing. Returns false if it was abandoned: then its work must not be polled.
    pub(crate) fn enter(&mut self, id: PartId, poller: Poller, running: Running) -> bool {
        let Some(part) = self.parts.get_mut(&id) else {
            return false;
        };
        part.poller = Some(poller);
        part.running.get_or_insert(running);
        true
    }

    pub(crate) fn leave(&mut self, id: PartId) {
        if let Some(part) = self.parts.get_mut(&id) {
            part.running = None;
        }
    }

    /// Removes a part and records its outcome.
    pub(crate) fn end(&mut self, id: PartId, ending: Ending, at: &Moment) {
        let Some(Part { kind, .. }) = self.parts.remove(&id).filter(|_| !self.is_settled) else {
            return;
        };
        // The work sees that its own wait or step has ended early, and decides what that means.
        let is_unobserved = matches!(kind, Kind::Task | Kind::Thread);
        let is_interrupted = is_unobserved && ending == Ending::Interrupted;
        let interruption = at.over.as_ref().filter(|_| is_interrupted);
        self.was_interrupted |= interruption.is_some();
        let earlier = self.incomplete.take();
        self.incomplete = at.loss.clone().or(earlier).or(interruption.cloned());
        self.has_panicked |= self.has_returned && is_unobserved && ending == Ending::Panicked;
        if matches!(kind, Kind::Step | Kind::Task) && ending != Ending::Returned {
            self.cancelled_at = Some(at.now);
        }
    }

    /// Returns the suspended futures that end at their next poll, given that the stop signal has come.
    pub(crate) fn due(&self, is_over: bool, poller: Option<Poller>) -> Vec<PartId> {
        self.select(|part| {
            let is_due = match part.kind {
                Kind::Wait | Kind::Step => true,
                Kind::Task => is_over,
                Kind::Thread => false,
            };
            is_due && part.running.is_none() && (poller.is_none() || part.poller == poller)
        })
    }

    pub(crate) fn running_on(&self, thread: ThreadId) -> Vec<PartId> {
        self.select(|part| part.running.is_some_and(|it| it.thread == thread))
    }

    fn select(&self, is_wanted: impl Fn(&Part) -> bool) -> Vec<PartId> {
        let wanted = self.parts.iter().filter(|(_, part)| is_wanted(part));
        wanted.map(|(id, _)| *id).collect()
    }

    /// Returns the time since which a part has been executing without a pause.
    pub(crate) fn running_since(&self) -> Option<LeaseInstant> {
        let running = self.parts.values().filter_map(|part| part.running);
        running.map(|it| it.since).min()
    }

    pub(crate) fn has_parts_except(&self, own: &[PartId]) -> bool {
        self.parts.keys().any(|id| !own.contains(id))
    }

    pub(crate) fn incomplete(&self) -> Option<StopReason> {
        self.incomplete.clone()
    }

    /// Returns true if every part has run to its end, although that may have been after the lock was lost.
    pub(crate) fn is_finished(&self) -> bool {
        !self.was_interrupted && !self.has_panicked
    }

    pub(crate) fn on_returned(&mut self) {
        self.has_returned = true;
    }

    /// Returns true if a task or thread has panicked after the work had returned.
    pub(crate) fn has_panicked(&self) -> bool {
        self.has_panicked
    }

    pub(crate) fn cancelled_at(&self) -> Option<LeaseInstant> {
        self.cancelled_at
    }

    /// Ends the accounting, and returns the time of the last cancellation.
    pub(crate) fn settle(&mut self) -> Option<LeaseInstant> {
        self.is_settled = true;
        self.cancelled_at
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const STALLED: StopReason = StopReason::Stalled {
        deadline: Duration::from_secs(1),
    };

    fn moment(over: Option<StopReason>) -> Moment {
        let loss = over.clone().filter(StopReason::is_loss);
        let now = LeaseInstant::now();
        Moment { now, over, loss }
    }

    #[test]
    fn work_is_incomplete_if_it_outlives_the_lock_or_the_library_drops_a_task() {
        let deleted = Some(StopReason::NodeDeleted);
        for (kind, ending, over, is_incomplete) in [
            (Kind::Task, Ending::Interrupted, Some(STALLED), true),
            (Kind::Thread, Ending::Interrupted, Some(STALLED), true),
            (Kind::Thread, Ending::Returned, Some(STALLED), false),
            (Kind::Step, Ending::Interrupted, Some(STALLED), false),
            (Kind::Task, Ending::Dropped, None, false),
            (Kind::Thread, Ending::Returned, deleted.clone(), true),
            (Kind::Wait, Ending::Interrupted, deleted, true),
        ] {
            let mut tracker = Tracker::default();
            let id = tracker.add(kind);
            tracker.end(id, ending, &moment(over.clone()));
            let expected = over.filter(|_| is_incomplete);
            assert_eq!(tracker.incomplete(), expected, "{kind:?} {ending:?}");
        }
    }

    #[test]
    fn only_suspended_futures_that_must_end_are_due_and_an_abandoned_one_is_not_polled() {
        let mut tracker = Tracker::default();
        let [step, task, thread] = [Kind::Step, Kind::Task, Kind::Thread].map(|it| tracker.add(it));
        let here = std::thread::current().id();
        let (poller, since) = (Poller::Thread(here), LeaseInstant::now());
        let running = Running {
            thread: here,
            since,
        };
        assert_eq!(tracker.due(false, None), [step]);
        assert_eq!(tracker.due(true, None), [step, task]);
        assert_eq!(tracker.due(true, Some(poller)), []);

        assert!(tracker.enter(task, poller, running));
        assert_eq!(tracker.due(true, None), [step]);
        assert_eq!(tracker.running_since(), Some(since));
        tracker.leave(task);
        assert_eq!(tracker.due(true, Some(poller)), [task]);
        assert_eq!(tracker.running_since(), None);

        tracker.end(task, Ending::Interrupted, &moment(Some(STALLED)));
        assert!(tracker.cancelled_at().is_some());
        assert!(!tracker.enter(task, poller, running));
        assert!(!tracker.has_parts_except(&[step, thread]));
    }

    #[test]
    fn a_part_that_ends_after_the_release_changes_nothing() {
        let mut tracker = Tracker::default();
        tracker.settle();
        let late = tracker.add(Kind::Task);
        tracker.end(late, Ending::Interrupted, &moment(Some(STALLED)));
        assert_eq!((tracker.incomplete(), tracker.cancelled_at()), (None, None));
    }
}
