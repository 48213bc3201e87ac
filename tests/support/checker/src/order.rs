//! Checks the zxids of responses: within each session, and across all clients in real time.
//!
//! These checks need no log. A response carries the zxid of the state that it shows, so zxids never
//! decrease within a session. A write's zxid is higher than that of any response received by any
//! client before the write was sent, and a sync's zxid is at least as high.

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

/// Returns true if a response's zxid identifies a state. Auth responses carry 0, and responses to
/// unsupported requests carry -1.
fn is_state(zxid: &i64) -> bool {
    *zxid > 0
}

/// Checks one connection. `answered` holds the times and zxids of the session's earlier responses.
fn judge_connection(
    judge: &Judge<'_>,
    connection: &Connection<'_>,
    answered: &mut Vec<(Moment, i64)>,
) {
    // The previous connection may have overlapped with this one, so ignore its later responses.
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
            // Events synthesized for a re-registered watch have no zxid.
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
    // Responses are ordered by arrival time, requests by send time.
    let mut answers: Vec<(Moment, i64)> = Vec::new();
    let mut questions: Vec<(Moment, usize, i64)> = Vec::new();
    for (index, operation) in judge.history.operations.iter().enumerate() {
        let Some(zxid) = operation.outcome.zxid().filter(is_state) else {
            continue;
        };
        let is_done = operation.outcome.is_done();
        let is_write = operation.request.is_write() && is_done;
        // Ignore non-write responses from servers whose zxids there do not identify the state
        // shown.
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

/// Checks that the applied writes form a prefix of those in flight when a connection ended.
/// `is_done` returns whether a write was applied, or `None` if that is unknown.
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
            // A server rejects extended writes until it knows that all peers support them.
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
