//! Checks linearizability by searching for an order of the operations in which each takes effect
//! between its request and its response, and which produces the observed responses.
//!
//! The search trusts no zxid, no log and no version except those in responses, so it detects a
//! server that is consistently wrong. Zxids only determine which order is tried first (`witness`).
//!
//! The search covers writes, and reads that must not be stale: those that follow a sync or a write
//! on the same connection. Such a read may show any state since that sync or write was sent. An
//! unanswered write may take effect at any later time, or never. If there is a log, it only
//! determines whether the write took effect, and by when.
//!
//! Paths are split into independent groups (`groups`); the history is linearizable if every group
//! is. A search that takes too long is reported as undecided, never as a pass.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::ErrorCode;

use crate::history::{Moment, Operation, Outcome, PartResult, Reply, Request};
use crate::judge::Judge;
use crate::oracle::Oracle;
use crate::promise::Promise;
use crate::proofs::Proofs;
use crate::replay::Effect;

mod groups;
mod model;
pub mod search;
mod shown;
mod witness;

use groups::Groups;
use model::{Step, Trees};
use search::{Candidate, Claim, Interval, Verdict, search};
use shown::Shown;
use witness::explains;

/// Maximum model steps per group: up to half a minute and 100 MB. Histories from a real server need
/// about one step per operation.
const STEPS_MAX: u64 = 1_000_000;

/// The errors that the model can produce.
const REFUSALS: [ErrorCode; 5] = [
    ErrorCode::NoNode,
    ErrorCode::NodeExists,
    ErrorCode::BadVersion,
    ErrorCode::NotEmpty,
    ErrorCode::NoChildrenForEphemerals,
];

pub(crate) fn judge(judge: &Judge<'_>, oracle: Option<&Oracle<'_>>) {
    let known = Known {
        judge,
        oracle,
        proofs: Proofs::of(judge.history),
        shown: match oracle {
            Some(_) => Shown::default(),
            None => Shown::of(judge.history),
        },
    };
    let candidates = known.candidates();
    let groups = Groups::of(&candidates);
    let mut parts: BTreeMap<&str, Vec<Candidate<Step<'_>>>> = BTreeMap::new();
    for candidate in candidates {
        let operation = candidate.operation.operation();
        if let Some(group) = operation.and_then(|it| groups.of_request(&it.request)) {
            parts.entry(group).or_default().push(candidate);
        }
    }
    // Groups that unrecorded clients wrote to cannot be explained, and are skipped.
    let strange = oracle.into_iter();
    let strange: BTreeSet<&str> = strange
        .flat_map(|oracle| oracle.changed_by_strangers(judge))
        .flat_map(|path| groups.that_see(path))
        .collect();
    for (group, mut candidates) in parts {
        let count = candidates.len() as u64;
        if groups.is_reaped(group) || strange.contains(group) {
            judge.count(|tally| tally.not_searched += count);
            continue;
        }
        let writes = candidates.iter().filter_map(|it| it.operation.operation());
        let writes = writes.filter(|it| it.request.creates_ephemerals());
        let owners: BTreeSet<i64> = writes.map(|it| it.session).collect();
        candidates.extend(owners.into_iter().filter_map(|owner| known.end_of(owner)));
        // One tree is enough: a separate check verifies that the replicas agree.
        if let Some(tree) = judge.history.last_tree() {
            candidates.extend(groups.paths(group).map(|path| {
                let seen = tree.znodes.get(path);
                let interval = Interval::closed(Moment::MAX - 1, Moment::MAX - 1);
                Candidate::new(Step::Final { path, seen }, interval).claimed(i64::MAX, true)
            }));
        }
        let model = Trees::new(&groups, group);
        let verdict = match explains(&model, &candidates) {
            true => Verdict::Linearizable,
            false => search(&model, &candidates, STEPS_MAX),
        };
        let name = groups.name(group);
        match verdict {
            Verdict::Linearizable => judge.count(|tally| tally.linearized += count),
            Verdict::Undecided => judge.undecided(format!(
                "whether {count} operations on {name} are linearizable: too many possible orders"
            )),
            Verdict::Not { stuck } => {
                let stuck = stuck.map(|index| candidates[index].operation);
                let culprit = stuck.and_then(|step| step.operation());
                let promise = match (stuck, culprit.map(|it| &it.request)) {
                    // A write is missing from the final state.
                    (_, None) => Promise::AcknowledgedWritesSurvive,
                    (Some(Step::Read { behind_sync, .. }), _) if behind_sync => {
                        Promise::SyncIsABarrier
                    }
                    (_, Some(Request::Multi(_))) => Promise::MultiIsAtomic,
                    _ => Promise::WritesAreLinearizable,
                };
                judge.violation(promise, || {
                    let culprit = culprit.map_or_else(
                        || "what the servers had in the end".to_owned(),
                        ToString::to_string,
                    );
                    format!(
                        "no order explains the {count} operations on {name}; the longest one found ends \
                         before {culprit}"
                    )
                });
            }
        }
    }
}

/// All evidence of when operations took effect.
struct Known<'a, 'h> {
    judge: &'a Judge<'h>,
    oracle: Option<&'a Oracle<'h>>,
    proofs: Proofs,
    /// Empty if there is a log.
    shown: Shown<'h>,
}

impl<'h> Known<'_, 'h> {
    /// Returns the operations that must or may appear in the linearization.
    fn candidates(&self) -> Vec<Candidate<Step<'h>>> {
        let syncs_count = self.judge.history.header.promises.sync_is_a_barrier;
        let mut candidates = Vec::new();
        // Extended writes depend on whole subtrees and on ACLs. Operations under the same top-level
        // znode are left to the log-based checks.
        let parts = self
            .judge
            .history
            .operations
            .iter()
            .flat_map(|it| it.request.parts());
        let extended = parts.filter_map(|part| match part {
            Request::ExtendedWrite(write) => Some(top_of(write.path())),
            _ => None,
        });
        let extended: BTreeSet<&str> = extended.collect();
        let is_near = |part: &Request| {
            matches!(part, Request::ExtendedWrite(_))
                || part
                    .path()
                    .is_some_and(|path| extended.contains(top_of(path)))
        };
        for connection in self.judge.index.connections.values() {
            // The time from which this connection's reads are fresh, and whether that is due to a
            // sync.
            let mut since: Option<(Moment, bool)> = None;
            for (index, operation) in &connection.operations {
                let (request, invoked) = (&operation.request, operation.invoked);
                let is_done = operation.outcome.is_done();
                if let Request::Sync { .. } = request
                    && is_done
                    && syncs_count
                {
                    since = Some((invoked, true));
                }
                let is_write = request.is_write() && *request != Request::CloseSession;
                if operation.outcome == Outcome::NotSent || !is_write && !request.is_read() {
                    continue;
                }
                if !is_searchable(operation) || request.parts().iter().any(is_near) {
                    self.judge.count(|tally| tally.not_searched += 1);
                    continue;
                }
                let answered = operation.returned.zip(operation.outcome.zxid());
                candidates.extend(match (answered, since) {
                    (None, _) if is_write => self.unanswered(*index, operation),
                    (Some((back, zxid)), _) if is_write => {
                        let interval = Interval::closed(invoked, back);
                        let write = Candidate::new(Step::Write(operation), interval);
                        Some(write.claimed(zxid, !is_done))
                    }
                    (Some((back, zxid)), Some((since, behind_sync))) => {
                        let step = Step::Read {
                            operation,
                            behind_sync,
                        };
                        let read = Candidate::new(step, Interval::closed(since, back));
                        Some(read.claimed(zxid, true))
                    }
                    _ => None,
                });
                if is_write && is_done {
                    since = Some((invoked, false));
                }
            }
        }
        candidates
    }

    /// Returns the candidate for an unanswered write, or `None` if the log shows that it had no
    /// effect.
    fn unanswered(&self, index: usize, operation: &'h Operation) -> Option<Candidate<Step<'h>>> {
        let candidate = Candidate::new(Step::Write(operation), Interval::open(operation.invoked));
        let Some(oracle) = self.oracle else {
            let sights = self.shown.sights_of(&operation.request);
            return Some(Candidate {
                claim: sights.first().map(|sight| Claim::write(sight.zxid)),
                shown: sights.iter().map(|sight| sight.step).collect(),
                ..candidate
            });
        };
        let (zxid, effect) = oracle.entry_of(index)?;
        let is_failed = |result: &PartResult| matches!(result, PartResult::Failed(_));
        let is_done = match effect {
            Effect::Written(Ok(Reply::Results(results))) => !results.iter().any(is_failed),
            Effect::Written(Ok(_)) => true,
            _ => false,
        };
        let mut candidate = candidate.claimed(zxid, false);
        // The first response with this or a later zxid bounds when the write took effect.
        if let Some(proof) = self.proofs.first_at_or_after(zxid) {
            candidate.interval = Interval::closed(operation.invoked, proof);
        }
        is_done.then_some(candidate)
    }

    /// Returns the candidate for the end of a session, which deletes its ephemerals, with the
    /// interval in which it may or must occur. Returns `None` if the session outlived the final
    /// read of the tree.
    fn end_of(&self, session: i64) -> Option<Candidate<Step<'h>>> {
        let mut interval = Interval::open(0);
        let mut closed = None;
        for (_, operation) in self.judge.index.operations_of(session) {
            let is_done = operation.outcome.is_done();
            if operation.request == Request::CloseSession {
                closed = closed.or(operation.outcome.zxid());
                if let (true, Some(back)) = (is_done, operation.returned) {
                    interval = Interval::closed(operation.invoked, back);
                }
            } else if operation.request.is_write() && is_done {
                // Its writes come before its end, so it ends after the last one was sent.
                interval.call = interval.call.max(operation.invoked);
            }
        }
        if let Some(oracle) = self.oracle {
            let (zxid, _) = oracle.end_of(session)?;
            closed = Some(zxid);
            let tree = self.judge.history.last_tree();
            if let Some(tree) = tree.filter(|tree| zxid > tree.zxid) {
                // An end after the final read does not show in the tree, unless that read was not
                // atomic.
                interval = Interval::open(0);
                if tree.exact {
                    return None;
                }
            } else if let Some(proof) = self.proofs.first_at_or_after(zxid) {
                let back = interval.back.unwrap_or(proof).min(proof);
                interval = Interval::closed(interval.call, back);
            }
        }
        let must = interval.back.is_some();
        Some(Candidate {
            claim: closed.map(Claim::write),
            ..Candidate::new(Step::End { session, must }, interval)
        })
    }
}

/// Returns the first component of a path.
fn top_of(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}

/// Returns true if the model covers the operation's request and any error in its response.
fn is_searchable(operation: &Operation) -> bool {
    let is_known = matches!(
        operation.request,
        Request::Create { .. }
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::Multi(_)
            | Request::GetData { .. }
            | Request::Exists { .. }
            | Request::GetChildren { .. }
    );
    let mut paths = operation.request.parts().iter().filter_map(Request::path);
    let errors = operation.answers().filter_map(|(_, answer)| answer?.err());
    // Code 0 marks parts that were only rolled back.
    let error = errors.into_iter().find(|code| *code != 0);
    is_known
        && !paths.any(|path| path.starts_with("/zookeeper"))
        && error.is_none_or(|code| {
            ErrorCode::from_code(code).is_some_and(|code| REFUSALS.contains(&code))
        })
}
