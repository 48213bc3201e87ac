//! Cross-checks the responses about each znode, without a log.
//!
//! Znodes at the same path are distinguished by their creation zxid. All observations of a version
//! must agree, later versions have later zxids, and a response shows the version that was current
//! at its zxid. A znode exists continuously from its creation to its last observation. An ephemeral
//! exists while its session is known to be alive, and not after the session is known to be closed.

use std::collections::BTreeMap;
use std::fmt::Display;

use quorate_protocol::{ErrorCode, Stat};

use crate::history::{Data, History, Operation, Reply, Request};
use crate::judge::Judge;
use crate::promise::Promise;
use crate::sessions;

/// An observation of a znode, in a response or in a server's final tree.
struct Sight<'h> {
    stat: Stat,
    data: Option<&'h Data>,
    /// The zxid of the observed state, if known.
    at: Option<i64>,
    /// A zxid at which the znode certainly existed.
    there_at: i64,
    by: &'h dyn Display,
}

/// All observations of one path.
#[derive(Default)]
struct Seen<'h> {
    sights: Vec<Sight<'h>>,
    /// Responses that report `NoNode`, with their zxids.
    absences: Vec<(i64, &'h Operation)>,
    /// Ephemeral creates: the session and the zxid.
    created: Vec<(i64, i64)>,
    may_be_deleted: bool,
}

pub(crate) fn judge(judge: &Judge<'_>) {
    let history = judge.history;
    let closes = history.operations.iter().filter(|it| it.outcome.is_done());
    let closes = closes.filter(|it| it.request == Request::CloseSession);
    let closed: BTreeMap<i64, Option<i64>> =
        closes.map(|it| (it.session, it.outcome.zxid())).collect();
    let lived = sessions::lived_until(history);
    for (path, seen) in &seen_of(history) {
        judge_versions(judge, path, seen);
        judge_absences(judge, path, seen);
        for sight in &seen.sights {
            let (owner, by) = (sight.stat.ephemeral_owner, sight.by);
            let end = closed.get(&owner).copied().flatten();
            if let Some(end) = end.filter(|end| sight.there_at >= *end) {
                judge.violation(Promise::EphemeralsLiveWithTheirSession, || {
                    format!("{path}: {owner:#x} was closed at {end:#x}: {by}")
                });
            }
        }
        let created = seen.created.iter().filter(|_| !seen.may_be_deleted);
        for (session, created) in created {
            let Some((touched, expires)) = lived.get(session) else {
                continue;
            };
            let gone = seen.absences.iter().find(|(at, operation)| {
                at >= created && operation.returned.is_some_and(|back| back < *touched)
            });
            if let Some((_, operation)) = gone {
                judge.violation(Promise::EphemeralsLiveWithTheirSession, || {
                    format!(
                        "created at {created:#x} by {session:#x}, which lived at {touched} ns: \
                         {operation}"
                    )
                });
            }
            // If the session cannot have ended before the history did, the final trees must have
            // its ephemeral.
            if history.header.duration == 0 || *expires < history.header.duration {
                continue;
            }
            let trees = history.trees.iter().filter(|tree| tree.zxid >= *created);
            for tree in trees.filter(|tree| !tree.znodes.contains_key(*path)) {
                judge.violation(Promise::EphemeralsLiveWithTheirSession, || {
                    format!(
                        "{path}, created at {created:#x}, is gone from {tree}, and its session lives \
                         until {expires} ns"
                    )
                });
            }
        }
    }
}

fn judge_versions(judge: &Judge<'_>, path: &str, seen: &Seen<'_>) {
    let mut versions: BTreeMap<(i64, i32), &Sight<'_>> = BTreeMap::new();
    for sight in &seen.sights {
        let Stat { czxid, version, .. } = sight.stat;
        let known = versions.entry((czxid.0, version)).or_insert(sight);
        let is_other_data =
            matches!((known.data, sight.data), (Some(one), Some(other)) if one != other);
        if known.stat.mzxid != sight.stat.mzxid || is_other_data {
            judge.violation(Promise::ReadsShowTheirZxid, || {
                let (one, other) = (known.by, sight.by);
                format!("{path}: two things are version {version}: {one}; {other}")
            });
        }
        if known.data.is_none() {
            *known = sight;
        }
    }
    let pairs = versions.iter().zip(versions.iter().skip(1));
    for (((created, _), before), ((other, _), after)) in pairs {
        if created == other && before.stat.mzxid > after.stat.mzxid {
            judge.violation(Promise::ReadsShowTheirZxid, || {
                let (one, other) = (before.by, after.by);
                format!("{path}: the later version has the earlier zxid: {one}; {other}")
            });
        }
    }
    for sight in &seen.sights {
        let Some(at) = sight.at else { continue };
        let Stat { czxid, version, .. } = sight.stat;
        let mut later = versions.range((czxid.0, version.saturating_add(1))..=(czxid.0, i32::MAX));
        let later = later.next().map(|(_, later)| later.stat.mzxid.0);
        if sight.stat.mzxid.0 > at || later.is_some_and(|later| later <= at) {
            judge.violation(Promise::ReadsShowTheirZxid, || {
                let by = sight.by;
                format!("{path}: the next version known is of {later:x?}: {by}")
            });
        }
    }
}

/// Checks that no read missed a znode between its creation and a later observation.
fn judge_absences(judge: &Judge<'_>, path: &str, seen: &Seen<'_>) {
    let mut lives: BTreeMap<i64, &Sight<'_>> = BTreeMap::new();
    for sight in &seen.sights {
        let last = lives.entry(sight.stat.czxid.0).or_insert(sight);
        if sight.there_at > last.there_at {
            *last = sight;
        }
    }
    for (at, operation) in &seen.absences {
        let before = lives.range(..=at).next_back();
        if let Some((_, sight)) = before.filter(|(_, sight)| sight.there_at > *at) {
            let promise = match sight.stat.ephemeral_owner {
                0 => Promise::ReadsShowTheirZxid,
                _ => Promise::EphemeralsLiveWithTheirSession,
            };
            judge.violation(promise, || {
                format!("{path} was gone, and there: {operation}; {}", sight.by)
            });
        }
    }
}

fn seen_of(history: &History) -> BTreeMap<&str, Seen<'_>> {
    let mut seen: BTreeMap<&str, Seen<'_>> = BTreeMap::new();
    let names_state = history.header.promises.replies_name_their_state;
    for operation in &history.operations {
        let zxid = operation.outcome.zxid().unwrap_or_default();
        // The result of one part of a multi does not reflect the later parts.
        let is_whole = !matches!(operation.request, Request::Multi(_));
        let at = (names_state && is_whole).then_some(zxid);
        for (part, answer) in operation.answers() {
            let created = answer.and_then(Result::ok).and_then(Reply::created);
            let Some(path) = part.path().map(|path| created.unwrap_or(path)) else {
                continue;
            };
            let seen = seen.entry(path).or_default();
            seen.may_be_deleted |= matches!(part, Request::Delete { .. });
            let reply = match (answer, at) {
                (Some(Ok(reply)), _) => reply,
                (Some(Err(code)), Some(at)) if part.is_read() => {
                    if code == ErrorCode::NoNode.code() {
                        seen.absences.push((at, operation));
                    }
                    continue;
                }
                _ => continue,
            };
            if let Request::Create { kind, .. } = part
                && kind.is_ephemeral()
            {
                seen.created.push((operation.session, zxid));
            }
            let data = match (part, reply) {
                (Request::Create { data, .. } | Request::SetData { data, .. }, _)
                | (_, Reply::Data { data, .. }) => Some(data),
                _ => None,
            };
            seen.sights.extend(reply.stat().map(|stat| Sight {
                stat,
                data,
                at,
                there_at: at.unwrap_or(stat.mzxid.0),
                by: operation,
            }));
        }
    }
    for tree in &history.trees {
        for (path, znode) in &tree.znodes {
            seen.entry(path).or_default().sights.push(Sight {
                stat: znode.stat,
                data: Some(&znode.data),
                at: tree.exact.then_some(tree.zxid),
                // The tree may include writes that were applied while it was being read.
                there_at: tree.zxid.max(znode.stat.mzxid.0),
                by: tree,
            });
        }
    }
    // System znodes follow different version rules.
    seen.retain(|path, _| *path != "/" && !path.starts_with("/zookeeper"));
    seen
}
