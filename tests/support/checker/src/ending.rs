//! Checks the final tree without a log: each znode was requested by a client and created once.
//!
//! The server chooses the path of a sequential znode, so only the data identifies its request. If
//! clients use unique data, the tree shows which of their unanswered creates were applied.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Data, Outcome, Request};
use crate::judge::Judge;
use crate::order::judge_first_parts;
use crate::promise::Promise;
use crate::tree::parent_of;

/// Length of the sequence number that the server appends to the requested path.
const DIGITS: usize = 10;

pub(crate) fn judge(judge: &Judge<'_>) {
    judge_owners(judge);
    let Some(tree) = judge.history.last_tree() else {
        return;
    };
    // By path prefix and data: the number of creates, and how many of them may have been applied.
    let mut asked: BTreeMap<&str, BTreeMap<&Data, (usize, usize)>> = BTreeMap::new();
    // Parents whose children are deleted or updated. There, a missing znode may have existed, and
    // data may come from another request.
    let mut changed: BTreeSet<&str> = BTreeSet::new();
    for operation in &judge.history.operations {
        let may_be_done = matches!(operation.outcome, Outcome::Done { .. } | Outcome::Unknown);
        for part in operation.request.parts() {
            if let Some((stem, data)) = numbered(part) {
                let (all, possible) = asked.entry(stem).or_default().entry(data).or_default();
                *all += 1;
                *possible += usize::from(may_be_done);
            } else if let Request::Delete { path, .. } | Request::SetData { path, .. } = part {
                changed.extend(parent_of(path));
            }
        }
    }
    let mut there: BTreeMap<(&str, &Data), usize> = BTreeMap::new();
    for (path, znode) in &tree.znodes {
        let stem = stem_of(path).filter(|stem| asked.contains_key(stem));
        // Later versions hold data from another request.
        if let Some(stem) = stem.filter(|_| znode.stat.version == 0) {
            *there.entry((stem, &znode.data)).or_default() += 1;
        }
    }
    for ((stem, data), count) in &there {
        let possible = asked[stem].get(data).map_or(0, |(_, possible)| *possible);
        if *count > possible {
            judge.violation(Promise::NothingIsDoneTwice, || {
                format!(
                    "{count} znodes {stem}... have {data:?} in the end, and {possible} creates of one \
                     may have been done"
                )
            });
        }
    }
    for connection in judge.index.connections.values() {
        judge_first_parts(judge, connection, |_, operation| {
            let (stem, data) = numbered(&operation.request)?;
            let is_kept = !operation.request.creates_ephemerals();
            let is_certain =
                is_kept && !changed.contains(parent_of(stem)?) && asked[stem][data].0 == 1;
            is_certain.then(|| there.contains_key(&(stem, data)))
        });
    }
}

/// Checks that each ephemeral owned by a recorded session was requested by that session.
fn judge_owners(judge: &Judge<'_>) {
    let mut asked: BTreeSet<(i64, &str)> = BTreeSet::new();
    for operation in &judge.history.operations {
        for part in operation.request.parts() {
            if let Request::Create { path, .. } = part {
                asked.insert((operation.session, path));
            }
        }
    }
    for tree in &judge.history.trees {
        for (path, znode) in &tree.znodes {
            let owner = znode.stat.ephemeral_owner;
            let is_asked_for = asked.contains(&(owner, path))
                || stem_of(path).is_some_and(|stem| asked.contains(&(owner, stem)));
            if judge.index.sessions.contains_key(&owner) && !is_asked_for {
                judge.violation(Promise::EphemeralsLiveWithTheirSession, || {
                    let server = tree.server;
                    format!("{path} on server {server} is of {owner:#x}, which never asked for it")
                });
            }
        }
    }
}

/// Returns the path prefix and data of a sequential create.
fn numbered(request: &Request) -> Option<(&str, &Data)> {
    match request {
        Request::Create {
            path, data, kind, ..
        } if kind.is_sequential() => Some((path, data)),
        _ => None,
    }
}

/// Strips the sequence number from a path.
fn stem_of(path: &str) -> Option<&str> {
    path.get(..path.len().checked_sub(DIGITS)?)
}
