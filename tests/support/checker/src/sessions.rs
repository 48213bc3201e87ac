//! Checks that no session expires early, lives forever, or returns after it has ended.
//!
//! The commit time of an entry is unknown. However, a response with the same or a higher zxid
//! proves that the entry was committed, and so does a rejected resume. This gives an upper bound on
//! the time at which a session ended.

use std::collections::BTreeMap;

use crate::history::{History, Moment, Operation, Outcome, Request, SessionStep};
use crate::judge::Judge;
use crate::oracle::Oracle;
use crate::promise::Promise;
use crate::proofs::Proofs;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// A session as its client observed it.
#[derive(Default)]
struct Life {
    /// Successful handshakes: send time, response time and timeout, in nanoseconds.
    granted: Vec<(Moment, Moment, u64)>,
    /// Send times of the successful handshakes that resumed the session.
    resumed: Vec<Moment>,
    opened: u32,
    /// When each acknowledged touch was sent.
    touches: Vec<Moment>,
    /// When a server first reported that the session had ended.
    refused: Option<Moment>,
    abandoned: Option<Moment>,
    /// The client sent a close request, whatever its outcome.
    may_be_closed: bool,
}

pub(crate) fn judge(judge: &Judge<'_>, oracle: Option<&Oracle<'_>>) {
    let proofs = Proofs::of(judge.history);
    for (session, life) in &lives_of(judge.history) {
        let end = oracle.and_then(|oracle| oracle.end_of(*session));
        if let Some(oracle) = oracle {
            judge_by_log(judge, oracle, *session, life);
        }
        if life.opened > 1 {
            judge.violation(Promise::IdsAreUnique, || {
                format!("{session:#x} was opened {} times", life.opened)
            });
        }
        // The upper bound on when the session ended.
        let by_answers = end.and_then(|(zxid, _)| proofs.first_at_or_after(zxid));
        if let Some(ended_by) = by_answers.into_iter().chain(life.refused).min() {
            for resumed in life.resumed.iter().filter(|resumed| **resumed > ended_by) {
                judge.violation(Promise::EndedIsEnded, || {
                    format!(
                        "{session:#x} had ended by {ended_by} ns and was resumed at {resumed} ns"
                    )
                });
            }
            if judge.history.header.promises.acknowledged_touches_count {
                judge_touches_after(judge, *session, ended_by);
                if end.map_or(!life.may_be_closed, |(_, expired)| expired) {
                    judge_expiry(judge, *session, life, ended_by);
                }
            }
        }
        judge_immortality(judge, oracle, *session, life);
    }
}

/// Returns, for each session, the send time of its last acknowledged touch and the time until which
/// that touch guarantees it lives. Empty if the server makes no such guarantee.
pub(crate) fn lived_until(history: &History) -> BTreeMap<i64, (Moment, Moment)> {
    if !history.header.promises.acknowledged_touches_count {
        return BTreeMap::new();
    }
    let lives = lives_of(history).into_iter();
    let lived = lives.filter_map(|(session, life)| {
        let touched = *life.touches.last()?;
        let expires = match life.may_be_closed {
            true => touched,
            false => touched + life.shortest_timeout()?,
        };
        Some((session, (touched, expires)))
    });
    lived.collect()
}

impl Life {
    fn shortest_timeout(&self) -> Option<u64> {
        self.granted.iter().map(|(_, _, timeout)| *timeout).min()
    }
}

fn lives_of(history: &History) -> BTreeMap<i64, Life> {
    let mut lives: BTreeMap<i64, Life> = BTreeMap::new();
    for record in history.sessions.iter().filter(|it| it.session != 0) {
        let life = lives.entry(record.session).or_default();
        match record.step {
            SessionStep::Opened { timeout_ms } | SessionStep::Resumed { timeout_ms, .. } => {
                let timeout = u64::from(timeout_ms) * NANOS_PER_MILLI;
                life.granted.push((record.from, record.at, timeout));
                life.touches.push(record.from);
                match record.step {
                    SessionStep::Opened { .. } => life.opened += 1,
                    _ => life.resumed.push(record.from),
                }
            }
            SessionStep::Refused {
                wrong_password: false,
            } => {
                let first = life.refused.unwrap_or(record.at).min(record.at);
                life.refused = Some(first);
            }
            SessionStep::Touched => life.touches.push(record.from),
            SessionStep::Abandoned => life.abandoned = Some(record.at),
            _ => {}
        }
    }
    for operation in &history.operations {
        let Some(life) = lives.get_mut(&operation.session) else {
            continue;
        };
        if operation.request == Request::CloseSession {
            life.may_be_closed |= operation.outcome != Outcome::NotSent;
        } else if is_acknowledged_touch(operation) {
            life.touches.push(operation.invoked);
        }
    }
    for life in lives.values_mut() {
        life.granted.sort_unstable();
        life.touches.sort_unstable();
    }
    lives
}

/// Returns true if the response proves that the leader heard from the session. Reads do not,
/// because any server answers them.
fn is_acknowledged_touch(operation: &Operation) -> bool {
    let request = &operation.request;
    let is_heard = request.is_write() || matches!(request, Request::Ping | Request::Sync { .. });
    is_heard && operation.outcome.is_done()
}

/// Checks a session's handshake results against the log.
fn judge_by_log(judge: &Judge<'_>, oracle: &Oracle<'_>, session: i64, life: &Life) {
    let logged = oracle.sessions.get(&session);
    let (opened, granted) = logged.map_or((0, 0), |it| (it.opened, it.granted.len()));
    if life.opened > 0 && opened != 1 {
        judge.violation(Promise::IdsAreUnique, || {
            format!("{session:#x} was opened, and the log opens it {opened} times")
        });
    }
    let (resumed, attached) = (life.resumed.len(), granted - opened);
    if resumed > attached {
        judge.violation(Promise::IdsAreUnique, || {
            format!(
                "{session:#x} was resumed {resumed} times, and the log gives it away {attached} \
                 times"
            )
        });
    }
    if let (Some(refused), None) = (life.refused, oracle.end_of(session)) {
        judge.violation(Promise::NoEarlyExpiry, || {
            format!("{session:#x} was refused at {refused} ns, and in the log it lives")
        });
    }
}

fn judge_touches_after(judge: &Judge<'_>, session: i64, ended_by: Moment) {
    for (_, operation) in judge.index.operations_of(session) {
        if operation.invoked > ended_by && is_acknowledged_touch(operation) {
            judge.violation(Promise::EndedIsEnded, || {
                format!("it had ended by {ended_by} ns: {operation}")
            });
        }
    }
}

fn judge_expiry(judge: &Judge<'_>, session: i64, life: &Life, ended_by: Moment) {
    let mut touches = life.touches.iter().rev();
    let Some(touched) = touches.find(|touch| **touch <= ended_by) else {
        return;
    };
    // A touch that was sent before a timeout was agreed on may count for the old or the new one.
    let mut granted = life.granted.iter().rev();
    if let Some((_, _, timeout)) = granted.find(|(from, ..)| from <= touched)
        && ended_by < touched + timeout
    {
        judge.violation(Promise::NoEarlyExpiry, || {
            format!(
                "{session:#x}, touched at {touched} ns, had expired by {ended_by} ns; its timeout is \
                 {timeout} ns"
            )
        });
    }
    // A successful read is also a touch. The leader learns of it asynchronously, so it counts only
    // in the absence of faults, and only if the session had at least a tick left.
    let header = &judge.history.header;
    let (Some(calm), Some(timeout)) =
        (calm_since(judge.history, ended_by), life.shortest_timeout())
    else {
        return;
    };
    let mut expires = touched + timeout;
    let mut last = None;
    for (_, operation) in judge.index.operations_of(session) {
        let Some(returned) = operation.returned.filter(|_| operation.outcome.is_done()) else {
            continue;
        };
        let is_heard = operation.invoked >= calm && returned + header.tick <= expires;
        if is_heard && operation.invoked + timeout > expires {
            expires = operation.invoked + timeout;
            last = Some(operation);
        }
    }
    if let Some(read) = last
        && ended_by < expires
    {
        judge.violation(Promise::NoEarlyExpiry, || {
            format!(
                "{session:#x} had expired by {ended_by} ns; its timeout is {timeout} ns, and all was well \
                 when this was answered: {read}"
            )
        });
    }
}

/// Returns the time by which the ensemble has recovered, including an election, from the faults
/// that began by `moment`. Returns `None` if one of them never ends or the recovery time is
/// unknown.
fn calm_since(history: &History, moment: Moment) -> Option<Moment> {
    let header = &history.header;
    if header.election == 0 || header.tick == 0 {
        return None;
    }
    let mut faults = history.faults.iter().filter(|it| it.from <= moment);
    faults.try_fold(0, |calm: Moment, fault| {
        Some(calm.max(fault.to? + header.election))
    })
}

/// Checks that an abandoned session eventually expires.
fn judge_immortality(judge: &Judge<'_>, oracle: Option<&Oracle<'_>>, session: i64, life: &Life) {
    let history = judge.history;
    let header = &history.header;
    // Expiry is unbounded during faults, and a new leader restarts the timeout.
    let (Some(abandoned), Some((_, _, timeout)), Some(calm), None) = (
        life.abandoned,
        life.granted.last(),
        calm_since(history, Moment::MAX),
        life.refused,
    ) else {
        return;
    };
    let calm = calm.max(abandoned);
    if header.duration < calm + timeout + 2 * header.tick + header.election {
        return;
    }
    let lives_on = match oracle {
        Some(oracle) => oracle.end_of(session).is_none(),
        None => {
            let mut znodes = history.trees.iter().flat_map(|tree| tree.znodes.values());
            znodes.any(|znode| znode.stat.ephemeral_owner == session)
        }
    };
    if lives_on {
        judge.violation(Promise::NoImmortals, || {
            format!(
                "{session:#x} has been silent since {abandoned} ns, all was well from {calm} ns on, \
                 its timeout is {timeout} ns, and at {} ns it lives",
                header.duration
            )
        });
    }
}
