//! Records the responses that services receive, and which service is working under which lock.
//!
//! A paused holder does nothing, and its lock may pass to another service: that is the purpose of leases.
//! However, no service may take a step under a lock that has since been granted to another.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_checker::history::{Grant, GuardedWrite};
use quorate_client::Outcome;
use quorate_workload::Recorder;

use super::GRANTED_MEANWHILE;
use super::jobs::Jobs;
use crate::trace::Trace;

/// The record of lock grants, counter increments and jobs. Clones share their state.
#[derive(Clone)]
pub(super) struct Ledger {
    recorder: Recorder,
    trace: Trace,
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    locks: BTreeMap<&'static str, Lock>,
    /// The number of increments that were applied. `unknown` counts those with an unknown outcome.
    counted: i64,
    unknown: i64,
    jobs: Jobs,
}

#[derive(Default)]
struct Lock {
    /// The current holders, by service.
    at_work: BTreeMap<usize, Holder>,
    /// The highest token of an exclusive holder. `newest` is the highest token of any holder.
    newest_alone: i64,
    newest: i64,
}

#[derive(Clone, Copy)]
struct Holder {
    token: i64,
    share: Share,
    /// The holder was paused and has taken no step since.
    stands_still: bool,
}

/// How a holder shares a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Share {
    Alone,
    /// Shared with other readers.
    Readers,
    /// Shared among at most this many holders.
    Permits(usize),
}

impl Lock {
    /// Returns the reason why a service may not work with this token now, if any.
    fn objection(&self, service: usize, token: i64, share: Share) -> Option<String> {
        let newest = match share {
            Share::Alone => self.newest,
            Share::Readers => self.newest_alone,
            Share::Permits(_) => 0,
        };
        if token < newest {
            return Some(format!("after one with {newest:#x}"));
        }
        let others = self.at_work.iter();
        let others = others.filter(|(other, holder)| **other != service && !holder.stands_still);
        let mut others = others.filter(|(_, holder)| match share {
            Share::Readers => holder.share != Share::Readers,
            Share::Alone | Share::Permits(_) => true,
        });
        let allowed = match share {
            Share::Permits(permits) => permits - 1,
            Share::Alone | Share::Readers => 0,
        };
        let (other, holder) = others.nth(allowed)?;
        let its = holder.token;
        Some(format!("while service {other} still does with {its:#x}"))
    }
}

/// A guard that marks a service as working under a lock until it is dropped.
pub(super) struct AtWork {
    ledger: Ledger,
    lock: &'static str,
    service: usize,
    grant: usize,
}

impl AtWork {
    /// Records a step by the holder, and checks that it still holds the lock.
    pub(super) fn step(&self) {
        let mut inner = self.ledger.inner.lock();
        let Some(lock) = inner.locks.get_mut(self.lock) else {
            return;
        };
        let Some(holder) = lock.at_work.get_mut(&self.service) else {
            return;
        };
        holder.stands_still = false;
        let Holder { token, share, .. } = *holder;
        let objection = lock.objection(self.service, token, share);
        drop(inner);
        if let Some(objection) = objection {
            self.ledger
                .overlap(self.service, self.lock, token, &objection);
        }
    }
}

impl Drop for AtWork {
    fn drop(&mut self) {
        let now = self.ledger.recorder.now();
        if let Some(lock) = self.ledger.inner.lock().locks.get_mut(self.lock) {
            lock.at_work.remove(&self.service);
        }
        self.ledger.recorder.update(|history| {
            if let Some(grant) = history.grants.get_mut(self.grant) {
                grant.to = Some(now);
            }
        });
    }
}

impl Ledger {
    pub(super) fn new(recorder: Recorder, trace: Trace) -> Self {
        Self {
            recorder,
            trace,
            inner: Arc::default(),
        }
    }

    pub(super) fn violation(&self, what: String) {
        self.trace.violation(what);
    }

    fn overlap(&self, service: usize, lock: &str, token: i64, objection: &str) {
        self.violation(format!(
            "service {service} works under {lock} with token {token:#x} {objection}"
        ));
    }

    /// Records that a rare event occurred.
    pub(super) fn mark(&self, what: &str) {
        self.trace.note(what);
        self.recorder.mark(what);
    }

    /// Records that a service is paused.
    pub(super) fn froze(&self, service: usize) {
        self.mark("service frozen");
        for lock in self.inner.lock().locks.values_mut() {
            if let Some(holder) = lock.at_work.get_mut(&service) {
                holder.stands_still = true;
            }
        }
    }

    /// Records that a service starts to work under a lock.
    pub(super) fn enter(
        &self,
        lock: &'static str,
        share: Share,
        service: usize,
        session: i64,
        token: i64,
    ) -> AtWork {
        let mut inner = self.inner.lock();
        let there = inner.locks.entry(lock).or_default();
        let is_known = there.newest == token;
        let objection = there.objection(service, token, share);
        // Two services now believe that they hold the lock.
        let has_two = share == Share::Alone && !there.at_work.is_empty();
        there.newest = there.newest.max(token);
        if share == Share::Alone {
            there.newest_alone = there.newest_alone.max(token);
        }
        let holder = Holder {
            token,
            share,
            stands_still: false,
        };
        there.at_work.insert(service, holder);
        drop(inner);
        if is_known {
            self.violation(format!("{lock}: the token {token:#x} was granted twice"));
        }
        if let Some(objection) = objection {
            self.overlap(service, lock, token, &objection);
        }
        self.mark(&format!("granted {lock}"));
        if has_two {
            self.mark(GRANTED_MEANWHILE);
        }
        let from = self.recorder.now();
        let grant = self.recorder.update(|history| {
            history.grants.push(Grant {
                lock: lock.to_owned(),
                client: u32::try_from(service).unwrap_or(u32::MAX),
                session,
                token,
                from,
                to: None,
            });
            history.grants.len() - 1
        });
        AtWork {
            ledger: self.clone(),
            lock,
            service,
            grant,
        }
    }

    /// Records a successful write that only the lock's holder can make.
    pub(super) fn guarded(&self, lock: &str, token: i64, zxid: i64) {
        self.recorder.update(|history| {
            history.guarded.push(GuardedWrite {
                lock: lock.to_owned(),
                token,
                zxid,
                done: true,
            });
        });
    }

    /// Records an increment request, whose outcome is unknown until `counted` is called.
    pub(super) fn asked_to_count(&self) {
        self.inner.lock().unknown += 1;
    }

    /// Records the outcome of an increment.
    pub(super) fn counted(&self, outcome: Outcome) {
        let mut inner = self.inner.lock();
        match outcome {
            Outcome::Applied => {
                inner.unknown -= 1;
                inner.counted += 1;
            }
            Outcome::NotApplied => inner.unknown -= 1,
            Outcome::Unknown => {}
        }
    }

    /// Checks the counter's final value.
    pub(super) fn judge_count(&self, value: i64) {
        let (counted, unknown) = {
            let inner = self.inner.lock();
            (inner.counted, inner.unknown)
        };
        if !(counted..=counted + unknown).contains(&value) {
            self.violation(format!(
                "the counter shows {value} after {counted} acknowledged counts and {unknown} of \
                 which nobody knows"
            ));
        }
    }

    /// Records the outcome of a job.
    pub(super) fn jobs(&self, note: impl FnOnce(&mut Jobs)) {
        note(&mut self.inner.lock().jobs);
    }

    /// Checks the jobs that remain in the queue at the end.
    pub(super) fn judge_jobs(&self, left: &[String]) {
        let wrong = self.inner.lock().jobs.judge(left);
        wrong.into_iter().for_each(|what| self.violation(what));
    }

    /// Adds the totals of increments and jobs to the history.
    pub(super) fn end(&self) {
        let inner = self.inner.lock();
        let counts = [
            ("recipes counted", inner.counted.unsigned_abs()),
            ("jobs done", inner.jobs.count() as u64),
        ];
        let counts = counts.map(|(what, times)| (what.to_owned(), times));
        self.recorder.update(|history| history.marks.extend(counts));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCK: &str = "/lock";

    fn ledger() -> Ledger {
        Ledger::new(Recorder::new(), Trace::new(false))
    }

    #[tokio::test(start_paused = true)]
    async fn lost_or_duplicated_increments_are_detected() {
        for (value, is_right) in [(1, false), (2, true), (3, true), (4, false)] {
            let ledger = ledger();
            for outcome in [
                Outcome::Applied,
                Outcome::Unknown,
                Outcome::NotApplied,
                Outcome::Applied,
            ] {
                ledger.asked_to_count();
                ledger.counted(outcome);
            }
            ledger.judge_count(value);
            assert_eq!(ledger.trace.violations().is_empty(), is_right, "{value}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_holders_are_detected_and_sequential_holders_are_accepted() {
        let ledger = ledger();
        drop(ledger.enter(LOCK, Share::Alone, 0, 1, 5));
        let _first = ledger.enter(LOCK, Share::Alone, 1, 1, 6);
        assert_eq!(ledger.trace.violations(), [""; 0]);
        let _second = ledger.enter(LOCK, Share::Alone, 0, 1, 7);
        assert_eq!(ledger.trace.violations().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn non_increasing_tokens_are_detected() {
        let ledger = ledger();
        drop(ledger.enter(LOCK, Share::Alone, 0, 1, 6));
        drop(ledger.enter(LOCK, Share::Alone, 1, 1, 6));
        assert_eq!(ledger.trace.violations().len(), 1);
        drop(ledger.enter(LOCK, Share::Alone, 1, 1, 5));
        assert_eq!(ledger.trace.violations().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn paused_holder_may_be_replaced_but_must_not_resume() {
        let ledger = ledger();
        let sleeper = ledger.enter(LOCK, Share::Alone, 0, 1, 5);
        ledger.froze(0);
        drop(ledger.enter(LOCK, Share::Alone, 1, 1, 6));
        assert_eq!(ledger.trace.violations(), [""; 0]);
        sleeper.step();
        assert_eq!(ledger.trace.violations().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn readers_and_permits_are_shared_up_to_their_limits() {
        let ledger = ledger();
        let each = [(0, 6), (1, 5)];
        let readers = each.map(|(at, token)| ledger.enter(LOCK, Share::Readers, at, 1, token));
        let two = Share::Permits(2);
        let permits = each.map(|(at, token)| ledger.enter("/permits", two, at, 1, token));
        readers[0].step();
        permits[0].step();
        assert_eq!(ledger.trace.violations(), [""; 0]);
        drop(ledger.enter(LOCK, Share::Alone, 2, 1, 7));
        assert_eq!(
            ledger.trace.violations().len(),
            1,
            "a writer beside readers"
        );
        drop(ledger.enter("/permits", two, 2, 1, 7));
        assert_eq!(ledger.trace.violations().len(), 2, "a third permit");
    }
}
