//! The order of answers, by their zxids: within a session, and across all clients by the clock.
//!
//! It needs no log. A reply's zxid is that of the state it shows, so it never goes back within a
//! session; a write's own is higher than whatever was answered to anyone before the write was asked
//! for; a sync's is not lower.

use std::collections::BTreeMap;

use crate::history::{Moment, Operation, Outcome, Request};
use crate::index::Connection;
use crate::judge::Judge;
use crate::promise::Promise;

pub(crate) fn judge(judge: &Judge<'_>) {
    for numbers in judge.index.sessions.values() {
        let mut answered = Vec::new();
        for number in numbers {
            judge_connection(judge, &judge.index.connections[number], &mut answered);
        }
    }
    judge_by_the_clock(judge);
}

/// Whether the zxid in the answer is that of a state. Proofs of identity are answered with 0, and
/// what the server does not offer with -1.
fn is_state(zxid: &i64) -> bool {
    *zxid > 0
}

/// `answered` has what the session was told before, and when.
fn judge_connection(
    judge: &Judge<'_>,
    connection: &Connection<'_>,
    answered: &mut Vec<(Moment, i64)>,
) {
    // The connection before may have gone on for a while, unseen by this one.
    let before = answered
        .iter()
        .filter(|(returned, _)| *returned < connection.from);
    let before = before.map(|(_, zxid)| *zxid).chain(connection.seen);
    let mut seen = before.max().unwrap_or(i64::MIN);
    let mut events = connection.events.iter().peekable();
    let mut unanswered = None;
    let mut arrival = 0;
    let mut last_write = i64::MIN;
    for (_, operation) in &connection.operations {
        let Some(zxid) = operation.outcome.zxid() else {
            if operation.outcome == Outcome::Unknown {
                unanswered.get_or_insert(operation);
            }
            continue;
        };
        if let Some(earlier) = unanswered.take() {
            judge.violation(Promise::SessionOrder, || {
                format!("{operation} was answered, and before it this was not: {earlier}")
            });
        }
        if operation.arrival != 0 {
            if operation.arrival <= arrival {
                judge.violation(Promise::SessionOrder, || {
                    format!("answered out of order: {operation}")
                });
            }
            arrival = operation.arrival;
        }
        while let Some(event) = events.next_if(|event| event.arrival < operation.arrival) {
            // Those made up for a watch that is set again have none.
            let Some(zxid) = event.zxid.filter(is_state) else {
                continue;
            };
            if zxid < seen {
                judge.violation(Promise::NoGoingBack, || {
                    format!("an event at {zxid:#x} after {seen:#x}, before {operation}")
                });
            }
            seen = seen.max(zxid);
        }
        if !is_state(&zxid) {
            continue;
        }
        if zxid < seen {
            judge.violation(Promise::NoGoingBack, || {
                format!("after {seen:#x} had been seen, {operation}")
            });
        }
        seen = seen.max(zxid);
        answered.extend(operation.returned.map(|returned| (returned, zxid)));
        if operation.request.is_write() && operation.outcome.is_done() {
            if zxid <= last_write {
                judge.violation(Promise::SessionOrder, || {
                    format!("a write at {last_write:#x}, then {operation}")
                });
            }
            last_write = zxid;
        }
    }
}

fn judge_by_the_clock(judge: &Judge<'_>) {
    let promises = judge.history.header.promises;
    // Answers by when they came; questions by when they were sent.
    let mut answers: Vec<(Moment, i64)> = Vec::new();
    let mut questions: Vec<(Moment, usize, i64)> = Vec::new();
    for (index, operation) in judge.history.operations.iter().enumerate() {
        let Some(zxid) = operation.outcome.zxid().filter(is_state) else {
            continue;
        };
        let is_done = operation.outcome.is_done();
        let is_write = operation.request.is_write() && is_done;
        // What servers that name other zxids in read replies say about them counts for nothing.
        if promises.replies_name_their_state || is_write {
            answers.extend(operation.returned.map(|returned| (returned, zxid)));
        }
        let is_sync = matches!(operation.request, Request::Sync { .. }) && is_done;
        if is_write || is_sync && promises.sync_is_a_barrier {
            questions.push((operation.invoked, index, zxid));
        }
    }
    answers.sort_unstable();
    questions.sort_unstable();
    let mut answers = answers.into_iter().peekable();
    let mut highest = 0;
    let mut writes: BTreeMap<i64, &Operation> = BTreeMap::new();
    for (invoked, index, zxid) in questions {
        while let Some((_, zxid)) = answers.next_if(|(returned, _)| *returned < invoked) {
            highest = highest.max(zxid);
        }
        let operation = &judge.history.operations[index];
        let is_write = operation.request.is_write();
        if zxid < highest || is_write && zxid == highest {
            let promise = match is_write {
                true => Promise::WritesAreLinearizable,
                false => Promise::SyncIsABarrier,
            };
            judge.violation(promise, || {
                format!("{highest:#x} had been answered before it was sent: {operation}")
            });
        }
        if is_write && let Some(other) = writes.insert(zxid, operation) {
            judge.violation(Promise::NothingIsDoneTwice, || {
                format!("one zxid for two writes: {operation}; {other}")
            });
        }
    }
}

/// Of the writes that were under way when a connection ended, a first part is done. `is_done` says so of
/// those of which it is known.
pub(crate) fn judge_first_parts(
    judge: &Judge<'_>,
    connection: &Connection<'_>,
    is_done: impl Fn(usize, &Operation) -> Option<bool>,
) {
    let mut skipped = None;
    for (index, operation) in &connection.operations {
        if operation.outcome != Outcome::Unknown {
            continue;
        }
        match (is_done(*index, operation), skipped) {
            // A server refuses extended writes until it has heard that all others know them.
            (Some(false), None)
                if !judge.may_have_met_a_full_disk(operation)
                    && !operation.request.is_extended() =>
            {
                skipped = Some(operation);
            }
            (Some(true), Some(before)) => {
                judge.violation(Promise::SessionOrder, || {
                    format!("this was done: {operation}; but not what was sent before it: {before}")
                });
                skipped = None;
            }
            _ => {}
        }
    }
}
