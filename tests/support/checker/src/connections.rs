//! Connections: whose were lost for no reason, and answers that made no sense.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Fault, Moment, Outcome, Request, SessionRecord, SessionStep};
use crate::judge::Judge;
use crate::promise::Promise;

pub(crate) fn judge(judge: &Judge<'_>) {
    let history = judge.history;
    let mut records: Vec<&SessionRecord> = history.sessions.iter().collect();
    records.sort_by_key(|record| (record.at, record.connection));
    // Of these the server ends the connection itself.
    let refused = records.iter();
    let refused = refused.filter(|it| matches!(it.step, SessionStep::Refused { .. }));
    let closed = history.operations.iter();
    let closed =
        closed.filter(|it| it.request == Request::CloseSession && it.outcome != Outcome::NotSent);
    let ended = refused
        .map(|it| it.session)
        .chain(closed.map(|it| it.session));
    let ended: BTreeSet<i64> = ended.collect();
    // Resumptions without an answer, by session: each may take one connection away.
    let mut attempts: BTreeMap<i64, u32> = BTreeMap::new();
    for record in records {
        let SessionRecord {
            client,
            server,
            session,
            from,
            at,
            step,
            ..
        } = record;
        match step {
            SessionStep::Broken { what } => judge.violation(Promise::AnswersMakeSense, || {
                format!("client {client}, session {session:#x}, server {server}: {what}")
            }),
            SessionStep::Unanswered { resuming: true } => {
                *attempts.entry(*session).or_default() += 1;
            }
            SessionStep::Lost if history.header.promises.survivors_keep_their_clients => {
                if is_disturbed(judge, record) || ended.contains(session) {
                    continue;
                }
                let attempts = attempts.entry(*session).or_default();
                if *attempts > 0 {
                    *attempts -= 1;
                    continue;
                }
                judge.violation(Promise::SurvivorsKeepTheirClients, || {
                    format!(
                        "client {client} ({session:#x}) lost server {server} between {from} ns and \
                         {at} ns"
                    )
                });
            }
            _ => {}
        }
    }
}

/// Whether something had happened to the server of a connection that was lost, or to so many that
/// no majority was left to serve with.
fn is_disturbed(judge: &Judge<'_>, lost: &SessionRecord) -> bool {
    let (faults, header) = (&judge.history.faults, &judge.history.header);
    // What a fault did is noticed later, and not made good before somebody leads again.
    let settled = header.election;
    let disturbed = |from: Moment, to: Moment| -> BTreeSet<u64> {
        let is_on = |fault: &&Fault| {
            let over = fault.to.map(|over| over.saturating_add(settled));
            fault.from <= to && over.is_none_or(|over| over >= from)
        };
        // One that names no server concerns them all.
        let servers =
            faults
                .iter()
                .filter(is_on)
                .flat_map(|fault| match fault.servers.is_empty() {
                    true => &header.servers,
                    false => &fault.servers,
                });
        servers.copied().collect()
    };
    let all = header.servers.len();
    let is_no_majority_left = |disturbed: &BTreeSet<u64>| all > 0 && disturbed.len() * 2 >= all;
    let then = disturbed(lost.from, lost.at);
    // Where there was none a while ago, the next leader may come too late for those who have waited. More
    // servers are disturbed only when something happens.
    let since = lost.from.saturating_sub(settled);
    let mut moments = faults.iter().map(|fault| fault.from.max(since));
    then.contains(&lost.server)
        || is_no_majority_left(&then)
        || moments.any(|it| it <= lost.at && is_no_majority_left(&disturbed(it, it)))
}
