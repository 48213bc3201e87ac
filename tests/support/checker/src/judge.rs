//! Checks a history against all guarantees and reports how much was checked.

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

/// How many violations of one guarantee are described; the rest are only counted. The first few
/// show the problem, and a history can be long.
const TOLD_PER_PROMISE_MAX: usize = 8;

/// The result of checking a history.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The first few violations of each guarantee.
    pub violations: Vec<Violation>,
    /// The number of violations of each guarantee.
    pub broken: BTreeMap<Promise, u64>,
    /// Checks that could not be completed. These never count as a pass.
    pub undecided: Vec<String>,
    pub tally: Tally,
}

impl Report {
    /// Returns true if all checks completed and found no violation.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.broken.is_empty() && self.undecided.is_empty()
    }
}

/// Checks a history against all guarantees.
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

/// How long a server may keep rejecting writes after its full disk has space again, in nanoseconds.
/// It checks for free space once a second, and must first create a log segment.
pub(crate) const ROOM_NOTICED_IN: Moment = 3_000_000_000;

/// A history being checked, and the report so far.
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

    /// Counts a violation. Calls `what` only if the description is included in the report.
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

    /// Returns true if an unanswered write may have been rejected because its server's disk was
    /// full.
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
