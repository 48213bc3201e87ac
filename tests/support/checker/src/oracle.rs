//! Uses the log as an oracle: replays it and compares every response with the result.
//!
//! A write's response must match the result of its entry. A read's response must match the state at exactly
//! the zxid in the reply. An unanswered write either is in the log or is not, so later checks know its
//! outcome ([`Oracle::entry_of`]). If the log has entries that cannot be interpreted, the oracle checks
//! nothing.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::{Acl, ErrorCode, Id, Perms, Stat, Zxid};

use crate::history::{
    FinalTree, LogCommand, LogEntry, Operation, Origin, Outcome, PartResult, Path, Reply, Request,
};
use crate::index::is_same_write;
use crate::judge::Judge;
use crate::order::judge_first_parts;
use crate::promise::Promise;
use crate::proposers;
use crate::replay::{Effect, Replay};
use crate::tree::{Change, Tree, Znode, permits};

/// A failed create of this path replaces an extended write in the log, unless all members are known to support those.
pub(crate) const REJECTED_PATH: &str = "/zookeeper/rejected-extended-write";

/// Errors that a server may return before a request reaches the log.
const LOCAL_REFUSALS: [ErrorCode; 10] = [
    ErrorCode::SystemError,
    ErrorCode::MarshallingError,
    ErrorCode::Unimplemented,
    ErrorCode::BadArguments,
    ErrorCode::AuthFailed,
    ErrorCode::NotReadOnly,
    ErrorCode::ReconfigDisabled,
    ErrorCode::SessionClosedRequireSaslAuth,
    ErrorCode::SessionExpired,
    ErrorCode::ThrottledOp,
];

/// The result of replaying the log.
pub(crate) struct Oracle<'h> {
    log: &'h [LogEntry],
    /// The effect of each entry.
    effects: Vec<Effect>,
    /// All changes with their zxids, in log order.
    pub(crate) changes: Vec<(i64, Change)>,
    /// The log position of each operation in the history.
    places: Vec<Option<usize>>,
    pub(crate) sessions: BTreeMap<i64, Life>,
    /// For each `SetWatches` request, the watched znodes at its zxid, in the order of its lists.
    pub(crate) rearmed: BTreeMap<usize, Vec<Option<Znode>>>,
}

/// A session's lifecycle according to the log.
#[derive(Default)]
pub(crate) struct Life {
    /// How many times the session was opened.
    pub(crate) opened: usize,
    /// The connections that were granted the session, in order.
    pub(crate) granted: Vec<Origin>,
    /// The zxid at which the session ended, and whether it expired.
    pub(crate) end: Option<(i64, bool)>,
}

/// An observation to compare with the state at one zxid.
enum Sight<'h> {
    Answer(usize, &'h Operation),
    Tree(&'h FinalTree),
}

impl<'h> Oracle<'h> {
    /// Replays the log and runs the checks. Returns `None` if the log is missing or cannot be replayed.
    pub(crate) fn of(judge: &Judge<'h>) -> Option<Self> {
        let log = &judge.history.log.as_ref()?.entries;
        judge_order(judge, log);
        let mut oracle = Self {
            log,
            effects: Vec::with_capacity(log.len()),
            changes: Vec::new(),
            places: vec![None; judge.history.operations.len()],
            sessions: BTreeMap::new(),
            rearmed: BTreeMap::new(),
        };
        let mut sights = sights_of(judge).into_iter().peekable();
        let mut replay = Replay::default();
        for entry in log {
            while let Some((_, sight)) = sights.next_if(|(zxid, _)| *zxid < entry.zxid) {
                oracle.compare(judge, &replay.tree, &sight);
            }
            let effect = replay.apply(entry);
            if let Some(obstacle) = oracle.obstacle(entry, &effect, &replay.tree) {
                judge.undecided(obstacle);
                return None;
            }
            oracle.note(judge, entry, &effect);
            oracle.effects.push(effect);
            let changes = replay.tree.changes.drain(..);
            let changes = changes.map(|change| (entry.zxid, change));
            oracle.changes.extend(changes);
        }
        for (_, sight) in sights {
            oracle.compare(judge, &replay.tree, &sight);
        }
        // These trees were read znode by znode while the ensemble was quiescent.
        for seen in judge.history.trees.iter().filter(|tree| !tree.exact) {
            oracle.judge_tree(judge, &replay.tree, seen);
        }
        oracle.judge_answered(judge);
        oracle.judge_unanswered(judge);
        Some(oracle)
    }

    /// Returns a reason if this entry makes the log unusable as an oracle.
    fn obstacle(&self, entry: &LogEntry, effect: &Effect, tree: &Tree) -> Option<String> {
        let zxid = entry.zxid;
        if let LogCommand::Write { session, .. } | LogCommand::Close { session } = &entry.command
            && !self.sessions.contains_key(session)
        {
            return Some(format!(
                "the log has {zxid:#x} of session {session:#x}, and does not open it: it has to begin \
                 where the ensemble began",
            ));
        }
        match &entry.command {
            command if *effect == Effect::Unknown => Some(format!(
                "the log cannot be applied from {zxid:#x} on: {command:?}"
            )),
            LogCommand::Write { rules, .. } if rules.enforce_quota && tree.has_quotas() => {
                Some("hard quotas are enforced, which cannot be judged".to_owned())
            }
            _ => None,
        }
    }

    fn note(&mut self, judge: &Judge<'_>, entry: &LogEntry, effect: &Effect) {
        let (Effect::Opened { session }
        | Effect::Attached { session }
        | Effect::Ended { session, .. }) = effect
        else {
            return;
        };
        let life = self.sessions.entry(*session).or_default();
        if let Effect::Ended { expired, .. } = *effect {
            life.end = Some((entry.zxid, expired));
            judge.count(|tally| match expired {
                true => tally.sessions_expired += 1,
                false => tally.sessions_closed += 1,
            });
        } else {
            life.opened += usize::from(matches!(effect, Effect::Opened { .. }));
            life.granted.push(entry.origin);
        }
    }

    fn place_of(&self, zxid: i64) -> Option<usize> {
        self.log
            .binary_search_by_key(&zxid, |entry| entry.zxid)
            .ok()
    }

    fn command_at(&self, zxid: i64) -> Option<&'h LogCommand> {
        self.place_of(zxid).map(|place| &self.log[place].command)
    }

    /// The zxid and effect of an operation, or `None` if it is not in the log.
    pub(crate) fn entry_of(&self, operation: usize) -> Option<(i64, &Effect)> {
        let place = self.places[operation]?;
        Some((self.log[place].zxid, &self.effects[place]))
    }

    /// The zxid at which a session ended, and whether it expired.
    pub(crate) fn end_of(&self, session: i64) -> Option<(i64, bool)> {
        self.sessions.get(&session)?.end
    }

    /// The paths changed by sessions that have no recorded requests.
    pub(crate) fn changed_by_strangers(&self, judge: &Judge<'_>) -> impl Iterator<Item = &Path> {
        let by_stranger = |zxid: &i64| match self.command_at(*zxid) {
            Some(
                LogCommand::Write { session, .. }
                | LogCommand::Close { session }
                | LogCommand::Expire { session, .. },
            ) => judge.index.operations_of(*session).next().is_none(),
            _ => false,
        };
        let changes = self.changes.iter();
        let changes = changes.filter(move |(zxid, _)| by_stranger(zxid));
        changes.map(|(_, change)| &change.path)
    }

    /// Checks the answered writes against their log entries.
    fn judge_answered(&mut self, judge: &Judge<'h>) {
        let is_named = judge.history.header.promises.replies_name_their_state;
        let mut taken: BTreeMap<usize, &Operation> = BTreeMap::new();
        for (index, operation) in judge.history.operations.iter().enumerate() {
            let Some(zxid) = operation.outcome.zxid() else {
                continue;
            };
            if !operation.request.is_write() {
                continue;
            }
            let is_local = operation.outcome.error().is_some_and(is_local);
            let place = self.place_of(zxid).filter(|place| {
                // A local rejection carries the last applied zxid, which may belong to an identical write.
                let may_be_local = !taken.contains_key(place)
                    && matches!(self.effects[*place], Effect::Written(Err(_)));
                asks_for(&self.log[*place].command, operation) && (!is_local || may_be_local)
            });
            let Some(place) = place else {
                if operation.outcome.is_done() {
                    judge.violation(Promise::AcknowledgedWritesSurvive, || {
                        let there = self.command_at(zxid);
                        format!("the log has {there:?} there: {operation}")
                    });
                } else if is_named && !is_local {
                    judge.violation(Promise::WritesAnswerTruly, || {
                        format!("the log does not have it: {operation}")
                    });
                }
                continue;
            };
            if let Some(other) = taken.insert(place, operation) {
                judge.violation(Promise::AcknowledgedWritesSurvive, || {
                    format!("one entry for two writes: {operation}; {other}")
                });
                continue;
            }
            self.places[index] = Some(place);
            judge_answer(judge, operation, &self.effects[place], is_local);
        }
    }

    /// Matches unanswered writes to entries, and reports entries that no client requested.
    fn judge_unanswered(&mut self, judge: &Judge<'h>) {
        let answered: BTreeSet<usize> = self.places.iter().flatten().copied().collect();
        // The entries that took effect, by session.
        let mut done: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        for (place, (entry, effect)) in self.log.iter().zip(&self.effects).enumerate() {
            match (&entry.command, effect) {
                // An entry of an ended session changes nothing, so its sender does not matter.
                (_, Effect::Written(Err(ErrorCode::SessionExpired)))
                    if !answered.contains(&place) => {}
                (LogCommand::Write { session, .. }, Effect::Written(_))
                | (LogCommand::Close { session }, Effect::Ended { .. }) => {
                    done.entry(*session).or_default().push(place);
                }
                _ => {}
            }
        }
        for (session, places) in done {
            let Some(connections) = judge.index.sessions.get(&session) else {
                continue;
            };
            let writes = judge.index.operations_of(session);
            let writes: Vec<_> = writes.filter(|(_, it)| it.request.is_write()).collect();
            if writes.is_empty() && places.iter().all(|place| !answered.contains(place)) {
                // A client whose requests were not recorded.
                continue;
            }
            self.find_unanswered(judge, session, &places, &writes);
            for connection in connections {
                let connection = &judge.index.connections[connection];
                judge_first_parts(judge, connection, |index, operation| {
                    let is_write = operation.request.is_write();
                    is_write.then(|| self.places[index].is_some())
                });
            }
        }
    }

    /// Matches a session's remaining entries to its unanswered writes. Both are ordered, so an unmatched
    /// entry must belong to a write between those of its matched neighbours.
    fn find_unanswered(
        &mut self,
        judge: &Judge<'h>,
        session: i64,
        places: &[usize],
        writes: &[(usize, &Operation)],
    ) {
        let known = writes.iter().enumerate();
        let known: BTreeMap<usize, usize> = known
            .filter_map(|(nth, (index, _))| Some((self.places[*index]?, nth)))
            .collect();
        let granted = &self.sessions[&session].granted;
        let mut proposers = proposers::of_session(judge.history, session, granted);
        for (place, nth) in &known {
            proposers.insert(writes[*nth].1.connection, self.log[*place].origin);
        }
        let mut next = 0;
        for (at, place) in places.iter().enumerate() {
            if let Some(nth) = known.get(place) {
                next = next.max(nth + 1);
                continue;
            }
            let entry = &self.log[*place];
            let is_proposer = |it: &Origin| it.connection() == entry.origin.connection();
            let may_be_it = |operation: &Operation| {
                let may_be_of = match proposers.get(&operation.connection) {
                    Some(proposer) => is_proposer(proposer),
                    None => {
                        operation.server == entry.origin.server
                            && !proposers.values().any(is_proposer)
                    }
                };
                may_be_of
                    && operation.outcome == Outcome::Unknown
                    && asks_for(&entry.command, operation)
            };
            let bound = places[at + 1..].iter().find_map(|later| known.get(later));
            let bound = bound.copied().unwrap_or(writes.len());
            if let Some(found) = (next..bound).find(|nth| may_be_it(writes[*nth].1)) {
                let (index, operation) = writes[found];
                proposers.insert(operation.connection, entry.origin);
                self.places[index] = Some(*place);
                next = found + 1;
            } else {
                judge.violation(Promise::NothingIsDoneTwice, || {
                    let LogEntry { zxid, command, .. } = entry;
                    format!(
                        "session {session:#x} has sent nothing that could be the entry at {zxid:#x}: \
                         {command:?}"
                    )
                });
            }
        }
    }

    fn compare(&mut self, judge: &Judge<'_>, tree: &Tree, sight: &Sight<'_>) {
        let (index, operation) = match sight {
            Sight::Answer(index, operation) => (*index, *operation),
            Sight::Tree(seen) => return self.judge_tree(judge, tree, seen),
        };
        let last = self.log.last().map_or(0, |entry| entry.zxid);
        if operation.outcome.zxid() > Some(last) {
            judge.violation(Promise::ReadsShowTheirZxid, || {
                format!("the log ends at {last:#x}: {operation}")
            });
        } else if let Request::SetWatches {
            data, exist, child, ..
        } = &operation.request
        {
            let paths = data.iter().chain(exist).chain(child);
            let found = paths.map(|path| tree.znode(path).cloned()).collect();
            self.rearmed.insert(index, found);
        } else {
            judge.count(|tally| tally.reads_checked += 1);
            self.judge_read(judge, tree, operation);
        }
    }

    fn judge_read(&self, judge: &Judge<'_>, tree: &Tree, operation: &Operation) {
        let is_for_the_log = |error| error == ErrorCode::BadArguments || !is_local(error);
        if !operation.outcome.error().is_none_or(is_for_the_log) {
            return;
        }
        if let Outcome::Done { reply, .. } = &operation.outcome
            && let Reply::Results(results) = reply
            && results.len() != operation.request.parts().len()
        {
            judge.violation(Promise::ReadsShowTheirZxid, || {
                format!("it has other parts: {operation}")
            });
        }
        let identities = judge.index.identities_at(operation);
        for (part, answer) in operation.answers() {
            let expected = match (part, answer) {
                (Request::ExtendedRead(read), answer) => {
                    // Each server decides how much change history it retains.
                    let oldest = match answer {
                        Some(Ok(Reply::Changes(changes))) => changes.oldest,
                        _ => Zxid::ZERO,
                    };
                    let now = Zxid(operation.outcome.zxid().unwrap_or_default());
                    tree.read_extended(read, &identities, (&self.changes, oldest, now))
                }
                _ => tree.read(operation.session, part),
            };
            let znode = part.path().and_then(|path| tree.znode(path));
            let wanted = match part {
                Request::GetAcl { .. } => Perms::READ.union(Perms::ADMIN),
                _ => Perms::READ,
            };
            let acl = znode.and_then(|znode| znode.acl.as_deref());
            let no_auth = Some(Err(ErrorCode::NoAuth.code()));
            let is_same = match (may_read(acl, wanted, &identities), &expected, answer) {
                (Some(false), ..) => answer == no_auth,
                (None, ..) if answer == no_auth => true,
                (_, Ok(expected), Some(Ok(reply))) => expected.is_told_by(reply, Stat::eq),
                (_, Err(expected), Some(Err(code))) => expected.code() == code,
                _ => false,
            };
            if is_same {
                continue;
            }
            let znode = match &expected {
                Ok(Reply::Children { names, stat: None }) => {
                    names.first().and_then(|path| tree.znode(path))
                }
                _ => znode,
            };
            let seen = answer.and_then(Result::ok).and_then(Reply::stat);
            judge.violation(self.promise_of_sight(znode, seen), || {
                format!("the log makes it {expected:?}, of {acl:?}: {operation}")
            });
            return;
        }
    }

    /// The guarantee that is violated when a response misreports a znode.
    fn promise_of_sight(&self, expected: Option<&Znode>, seen: Option<Stat>) -> Promise {
        let stats = expected.map(|znode| znode.stat).into_iter().chain(seen);
        let mut zxids = stats.clone().flat_map(|stat| [stat.czxid.0, stat.mzxid.0]);
        let is_multi = |zxid| match self.command_at(zxid) {
            Some(LogCommand::Write { write, .. }) => matches!(write, Request::Multi(_)),
            _ => false,
        };
        if zxids.any(is_multi) {
            Promise::MultiIsAtomic
        } else if stats.into_iter().any(|stat| stat.ephemeral_owner != 0) {
            Promise::EphemeralsLiveWithTheirSession
        } else {
            Promise::ReadsShowTheirZxid
        }
    }

    fn judge_tree(&self, judge: &Judge<'_>, tree: &Tree, seen: &FinalTree) {
        judge.count(|tally| tally.trees_compared += 1);
        let server = seen.server;
        for (path, znode) in tree.znodes() {
            let found = seen.znodes.get(path);
            // The system znodes may be missing from the tree that was read.
            let is_same = match found {
                Some(found) => found.data == znode.data && found.stat == znode.stat,
                None => &**path == "/" || path.starts_with("/zookeeper"),
            };
            if is_same {
                continue;
            }
            let promise = match self.promise_of_sight(Some(znode), None) {
                Promise::ReadsShowTheirZxid => Promise::AcknowledgedWritesSurvive,
                other => other,
            };
            judge.violation(promise, || {
                format!(
                    "{path}: the log makes it {znode:?}, server {server} has {found:?} in the end"
                )
            });
        }
        for (path, found) in &seen.znodes {
            if tree.znode(path).is_none() {
                let promise = match found.stat.ephemeral_owner {
                    0 => Promise::NothingIsDoneTwice,
                    _ => Promise::EphemeralsLiveWithTheirSession,
                };
                judge.violation(promise, || {
                    format!("{path}: the log has no such znode, server {server} has {found:?}")
                });
            }
        }
    }
}

/// Checks the order of zxids and terms, which needs no replay.
fn judge_order(judge: &Judge<'_>, log: &[LogEntry]) {
    for pair in log.windows(2) {
        let (before, after) = (&pair[0], &pair[1]);
        if after.zxid <= before.zxid || after.term < before.term {
            judge.violation(Promise::OneOrder, || {
                format!(
                    "{:#x} in term {} stands behind {:#x} in term {}",
                    after.zxid, after.term, before.zxid, before.term
                )
            });
        }
    }
}

/// The answered reads and exact trees, sorted by zxid.
fn sights_of<'h>(judge: &Judge<'h>) -> Vec<(i64, Sight<'h>)> {
    let history = judge.history;
    if !history.header.promises.replies_name_their_state {
        return Vec::new();
    }
    let answers = history.operations.iter().enumerate();
    let answers = answers.filter_map(|(index, it)| {
        let sets_watches = matches!(it.request, Request::SetWatches { .. }) && it.outcome.is_done();
        let is_seen = it.request.is_read() || sets_watches;
        Some((
            it.outcome.zxid().filter(|_| is_seen)?,
            Sight::Answer(index, it),
        ))
    });
    let trees = history.trees.iter().filter(|tree| tree.exact);
    let trees = trees.map(|tree| (tree.zxid, Sight::Tree(tree)));
    let mut sights: Vec<_> = answers.chain(trees).collect();
    sights.sort_by_key(|(zxid, _)| *zxid);
    sights
}

/// Whether a server may return this error before a request reaches the log.
fn is_local(error: ErrorCode) -> bool {
    LOCAL_REFUSALS.contains(&error)
}

/// Whether an entry's command matches an operation's request.
fn asks_for(command: &LogCommand, operation: &Operation) -> bool {
    match command {
        LogCommand::Write { session, write, .. } => {
            let is_replaced = operation.request.is_extended()
                && matches!(write, Request::Create { path, .. } if &**path == REJECTED_PATH);
            *session == operation.session
                && (is_replaced || is_same_write(&operation.request, write))
        }
        LogCommand::Close { session } => {
            *session == operation.session && operation.request == Request::CloseSession
        }
        _ => false,
    }
}

/// Checks a write's response against the effect of its entry.
fn judge_answer(judge: &Judge<'_>, operation: &Operation, effect: &Effect, is_local: bool) {
    let is_true = match (effect, &operation.outcome) {
        (Effect::Written(Ok(expected)), Outcome::Done { reply, .. }) => {
            expected.is_told_by(reply, Stat::eq)
        }
        (Effect::Written(Err(expected)), Outcome::Refused { code, .. }) => expected.code() == *code,
        (Effect::Ended { .. }, Outcome::Done { .. }) => true,
        (Effect::Void | Effect::Moved, Outcome::Refused { .. }) => is_local,
        _ => false,
    };
    if is_true {
        return;
    }
    let is_numbered =
        matches!(&operation.request, Request::Create { kind, .. } if kind.is_sequential());
    let promise = match (effect, &operation.outcome) {
        (Effect::Written(Err(ErrorCode::SessionExpired)) | Effect::Moved, Outcome::Done { .. }) => {
            Promise::EndedIsEnded
        }
        (Effect::Void, Outcome::Done { .. }) => Promise::SessionOrder,
        (_, Outcome::Done { reply, .. }) if is_partial(reply) => Promise::MultiIsAtomic,
        (Effect::Written(Ok(Reply::Results(_))), _) => Promise::MultiIsAtomic,
        _ if is_numbered => Promise::NumbersNeverRepeat,
        _ => Promise::WritesAnswerTruly,
    };
    judge.violation(promise, || {
        format!("the log makes {effect:?} of it: {operation}")
    });
}

/// Whether a multi was only partly applied.
fn is_partial(reply: &Reply) -> bool {
    let Reply::Results(results) = reply else {
        return false;
    };
    let is_done = |result: &PartResult| matches!(result, PartResult::Done(_));
    results.iter().any(is_done) && !results.iter().all(is_done)
}

/// Whether `identities` have a `wanted` permission, or `None` if the recorded identities cannot decide
/// that.
pub(crate) fn may_read(acl: Option<&[Acl]>, wanted: Perms, identities: &[Id]) -> Option<bool> {
    let mut schemes = acl.into_iter().flatten().map(|entry| entry.grantee().0);
    match permits(acl, wanted, identities) {
        true => Some(true),
        false => schemes.all(|scheme| scheme == "digest").then_some(false),
    }
}
