//! Judges a history by all promises, and says how much there was to judge.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::history::{Fault, History, Moment, Operation};
use crate::index::Index;
use crate::oracle::Oracle;
use crate::promise::{Promise, Violation};
use crate::tally::Tally;
use crate::{
    connections, ending, fencing, linear, numbers, order, replicas, sessions, sightings, versions,
    watches,
};

/// How many violations of one promise are told; the rest of them are only counted. The first few
/// say what is wrong, and a history can be long.
const TOLD_PER_PROMISE_MAX: usize = 8;

/// The outcome.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// At most a few of each promise.
    pub violations: Vec<Violation>,
    /// How often each promise was broken.
    pub broken: BTreeMap<Promise, u64>,
    /// Checks that could not be finished: never a pass.
    pub undecided: Vec<String>,
    pub tally: Tally,
}

impl Report {
    /// Whether everything was judged, and nothing broken.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.broken.is_empty() && self.undecided.is_empty()
    }
}

/// Judges a history.
#[must_use]
pub fn check(history: &History) -> Report {
    let judge = &Judge::new(history);
    order::judge(judge);
    let oracle = Oracle::of(judge);
    sessions::judge(judge, oracle.as_ref());
    match &oracle {
        Some(oracle) => watches::judge(judge, oracle),
        None => {
            numbers::judge(judge);
            sightings::judge(judge);
            versions::judge(judge);
            ending::judge(judge);
        }
    }
    connections::judge(judge);
    fencing::judge(judge);
    replicas::judge(judge);
    linear::judge(judge, oracle.as_ref());
    judge.report.take()
}

/// A server whose disk was full looks for room once a second, and refuses writes until it has made a
/// segment of its log there. In nanoseconds.
pub(crate) const ROOM_NOTICED_IN: Moment = 3_000_000_000;

/// A history under judgement.
pub(crate) struct Judge<'h> {
    pub(crate) history: &'h History,
    pub(crate) index: Index<'h>,
    report: RefCell<Report>,
}

impl<'h> Judge<'h> {
    fn new(history: &'h History) -> Self {
        Self {
            history,
            index: Index::of(history),
            report: RefCell::new(Report {
                tally: Tally::of(history),
                ..Report::default()
            }),
        }
    }

    /// The description is made only if it is told.
    pub(crate) fn violation(&self, promise: Promise, what: impl FnOnce() -> String) {
        let mut report = self.report.borrow_mut();
        let count = report.broken.entry(promise).or_default();
        *count += 1;
        if *count <= TOLD_PER_PROMISE_MAX as u64 {
            let what = what();
            report.violations.push(Violation { promise, what });
        }
    }

    pub(crate) fn undecided(&self, what: String) {
        let undecided = &mut self.report.borrow_mut().undecided;
        if undecided.len() < TOLD_PER_PROMISE_MAX {
            undecided.push(what);
        }
    }

    pub(crate) fn count(&self, count: impl FnOnce(&mut Tally)) {
        count(&mut self.report.borrow_mut().tally);
    }

    /// Whether a write that was not answered may have been refused by a server that has no room for any.
    pub(crate) fn may_have_met_a_full_disk(&self, write: &Operation) -> bool {
        let connection = self.index.connections.get(&write.connection);
        let lost = connection.and_then(|it| it.to).unwrap_or(Moment::MAX);
        self.history.faults.iter().any(|fault| {
            let over = fault.to.map(|to| to.saturating_add(ROOM_NOTICED_IN));
            fault.what == Fault::DISK_FULL
                && fault.servers.contains(&write.server)
                && fault.from <= lost
                && over.is_none_or(|over| over >= write.invoked)
        })
    }
}
