//! Applies the entries of the WAL that the database does not contain yet.
//!
//! The log also has the requests that failed, so each is checked as etcd checks it when it applies one. The files do not name
//! etcd's patch release. If releases disagree about a request, its outcome is unknown and the replay fails.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_state::State;
use quorate_state::kv::{self, Access, Builder, Keys, Relation, Target};

use crate::Error;
use crate::auth::Accounts;
use crate::database::MINOR_MAX;
use crate::proto::{
    AlarmMember, AlarmRequest, Compare, DeleteRangeRequest, Entry, Header, Proposal, PutRequest,
    RangeRequest, Request, RequestOp, TxnRequest,
};

/// Why the outcome of an entry cannot be determined.
pub(crate) type Unknown = &'static str;

pub(crate) const UNKNOWN_REQUEST: Unknown =
    "its request is of an unknown kind or nested too deeply";
const DISPUTED: Unknown = "its request succeeds in some etcd releases and fails in others";

/// etcd's state, apart from its members.
pub(crate) struct Machine {
    pub(crate) store: Builder,
    pub(crate) accounts: Accounts,
    /// The kind of each, and its member.
    pub(crate) alarms: BTreeSet<(i32, u64)>,
    /// The x of the oldest etcd 3.x that can have written the database.
    pub(crate) minor_min: u32,
    /// Whether other members can have served clients.
    pub(crate) has_peers: bool,
}

/// Whether a request passes a check.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    Passes,
    /// It depends on the release.
    Disputed,
    Fails,
}

impl Verdict {
    /// For a check that older releases do not make.
    fn if_checked(self) -> Self {
        self.min(Self::Disputed)
    }

    fn passes(self) -> Result<bool, Unknown> {
        match self {
            Self::Disputed => Err(DISPUTED),
            verdict => Ok(verdict == Self::Passes),
        }
    }
}

/// A key-value operation, on its own or within a transaction.
#[derive(Clone, Copy)]
enum Op<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Txn(&'a TxnRequest),
}

impl RequestOp {
    /// The fields are a `oneof`, so etcd writes at most one.
    fn op(&self) -> Option<Op<'_>> {
        let range = self.request_range.as_ref().map(Op::Range);
        range
            .or(self.request_put.as_ref().map(Op::Put))
            .or(self.request_delete_range.as_ref().map(Op::Delete))
            .or(self.request_txn.as_ref().map(Op::Txn))
    }
}

impl TxnRequest {
    fn ops(&self) -> impl Iterator<Item = Op<'_>> {
        let all = self.success.iter().chain(&self.failure);
        all.filter_map(RequestOp::op)
    }
}

impl Op<'_> {
    /// Returns true if the condition holds for this operation or one within it, in either branch.
    fn any(self, condition: fn(Self) -> bool) -> bool {
        condition(self) || matches!(self, Self::Txn(txn) if txn.ops().any(|op| op.any(condition)))
    }

    fn is_put(self) -> bool {
        matches!(self, Self::Put(_))
    }
}

impl Request {
    fn changes_accounts(&self) -> bool {
        matches!(
            self,
            Self::EnableAuth(_)
                | Self::DisableAuth(_)
                | Self::AddUser(_)
                | Self::DeleteUser(_)
                | Self::ChangePassword(_)
                | Self::GrantRole(_)
                | Self::RevokeRole(_)
                | Self::AddRole(_)
                | Self::DeleteRole(_)
                | Self::GrantPermission(_)
                | Self::RevokePermission(_)
        )
    }
}

impl Machine {
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<(), Unknown> {
        if entry.kind != Entry::NORMAL {
            return Ok(());
        }
        let proposal = Proposal::decode(&entry.data).ok_or(UNKNOWN_REQUEST)?;
        let Proposal::V3(caller, request) = proposal else {
            return Ok(());
        };
        match request {
            Request::Put(_)
            | Request::Delete(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::Grant(_)
            | Request::Revoke(_)
                if self.alarm(AlarmMember::CORRUPT).is_some() => {}
            Request::Put(put) => self.write(&caller, Op::Put(&put))?,
            Request::Delete(delete) => self.write(&caller, Op::Delete(&delete))?,
            Request::Txn(txn) => self.write(&caller, Op::Txn(&txn))?,
            Request::Compact(compact) => self.attempt(kv::Request::Compact {
                revision: compact.revision,
            }),
            Request::Grant(grant) => {
                if grant.id != 0 && self.alarm(AlarmMember::NO_SPACE).is_none() {
                    let (id, ttl_s) = (grant.id, grant.ttl);
                    self.attempt(kv::Request::Grant { id, ttl_s });
                }
            }
            Request::Revoke(revoke) => {
                if self
                    .enforced(self.check_lease(&caller, revoke.id))
                    .passes()?
                {
                    self.attempt(kv::Request::Revoke { id: revoke.id });
                }
            }
            Request::Alarm(change) => {
                let alarm = (change.alarm, change.member_id);
                match change.action {
                    AlarmRequest::ACTIVATE => self.alarms.insert(alarm),
                    AlarmRequest::DEACTIVATE => self.alarms.remove(&alarm),
                    _ => false,
                };
            }
            // A checkpoint only shortens a lease, and every lease restarts with its full TTL.
            Request::Checkpoint(_) => {}
            other => {
                if other.changes_accounts() && !self.accounts.is_admin(&caller) {
                    self.enforced(Verdict::Fails).passes()?;
                }
                self.accounts.apply(&caller, other, self.minor_min)?;
            }
        }
        Ok(())
    }

    /// `path` is that of the database.
    pub(crate) fn finish(mut self, path: &Path) -> Result<State, Error> {
        if let Some(member) = self.alarm(AlarmMember::CORRUPT) {
            let path = path.to_owned();
            return Err(Error::CorruptAlarm { path, member });
        }
        let is_full = self.alarm(AlarmMember::NO_SPACE).is_some();
        self.attempt(kv::Request::Alarm { is_full });
        let added = self.accounts.add_to(&mut self.store);
        added.map_err(|error| Error::damaged(path, error))?;
        Ok(self.store.finish())
    }

    /// A member that has raised this alarm.
    fn alarm(&self, wanted: i32) -> Option<u64> {
        let found = self.alarms.iter().find(|(kind, _)| *kind == wanted);
        found.map(|(_, member)| *member)
    }

    /// For a request that the store rejects exactly when etcd does.
    fn attempt(&mut self, request: kv::Request) {
        self.store.apply(request).ok();
    }

    fn write(&mut self, caller: &Header, op: Op<'_>) -> Result<(), Unknown> {
        if !op.any(|op| matches!(op, Op::Put(_) | Op::Delete(_))) {
            return Ok(());
        }
        let rights = self.enforced(self.check_rights(caller, op, 0));
        let verdict = self.check_space(op).max(rights);
        if !verdict.passes()? {
            return Ok(());
        }
        let reads_negative = op.any(|op| matches!(op, Op::Range(range) if range.revision < 0));
        let op = convert(op).ok_or(UNKNOWN_REQUEST)?;
        match self.store.apply(kv::Request::Op(op)) {
            Ok(_) | Err(kv::Error::LeaseNotFound | kv::Error::KeyNotFound) => Ok(()),
            Err(kv::Error::Compacted | kv::Error::FutureRevision) => {
                let is_certain = self.checks_ranges() && !reads_negative;
                is_certain.then_some(()).ok_or(DISPUTED)
            }
            Err(_) => Err("its transaction has too many operations"),
        }
    }

    /// Before 3.7, only the member that serves the client may check the ranges of a transaction. If one fails, that member
    /// rejects the transaction and its peers apply it.
    fn checks_ranges(&self) -> bool {
        self.minor_min == MINOR_MAX || !self.has_peers
    }

    /// Before 3.6, a member that raises NOSPACE checks no permissions until the alarm is disarmed or the member restarts.
    fn enforced(&self, rights: Verdict) -> Verdict {
        match self.minor_min < 6 && self.alarm(AlarmMember::NO_SPACE).is_some() {
            true => rights.if_checked(),
            false => rights,
        }
    }

    fn check_space(&self, op: Op<'_>) -> Verdict {
        match op {
            _ if self.alarm(AlarmMember::NO_SPACE).is_none() || !op.any(Op::is_put) => {
                Verdict::Passes
            }
            // Older releases overlook the puts of nested transactions.
            Op::Txn(txn) if !txn.ops().any(Op::is_put) => Verdict::Disputed,
            _ => Verdict::Fails,
        }
    }

    /// `depth` counts the transactions around the operation.
    fn check_rights(&self, caller: &Header, op: Op<'_>, depth: usize) -> Verdict {
        let check = |key: &[u8], end: &[u8], access| self.accounts.check(caller, key, end, access);
        let check_previous = |is_wanted, key: &[u8], end: &[u8]| match is_wanted {
            true => check(key, end, Access::Read),
            false => Verdict::Passes,
        };
        match op {
            Op::Range(range) if self.checks_ranges() => {
                check(&range.key, &range.range_end, Access::Read)
            }
            Op::Range(range) => check(&range.key, &range.range_end, Access::Read).if_checked(),
            Op::Put(put) => {
                let previous = check_previous(put.prev_kv, &put.key, &[]);
                let more = previous.max(self.check_lease(caller, put.lease));
                let more = if depth > 0 { more.if_checked() } else { more };
                check(&put.key, &[], Access::Write).max(more)
            }
            Op::Delete(delete) => check(&delete.key, &delete.range_end, Access::Write).max(
                check_previous(delete.prev_kv, &delete.key, &delete.range_end),
            ),
            Op::Txn(txn) => {
                let compared = txn.compare.iter();
                let compared = compared.map(|it| check(&it.key, &it.range_end, Access::Read));
                let ops = txn.ops().map(|op| self.check_rights(caller, op, depth + 1));
                let worst = compared.chain(ops).max().unwrap_or(Verdict::Passes);
                if depth > 0 { worst.if_checked() } else { worst }
            }
        }
    }

    /// Attaching a key to a lease, or revoking it, takes the right to write all of its keys.
    fn check_lease(&self, caller: &Header, id: i64) -> Verdict {
        // This spares each put a visit of all keys of its lease.
        if !self.accounts.is_enabled {
            return Verdict::Passes;
        }
        let keys = self.store.store().keys_of(id);
        let verdicts = keys.map(|key| self.accounts.check(caller, key, &[], Access::Write));
        let verdict = verdicts.max().unwrap_or(Verdict::Passes);
        // Newer releases exempt an administrator, even one whose token is outdated.
        match self.accounts.is_admin(caller) {
            true => verdict.if_checked(),
            false => verdict,
        }
    }
}

/// Leaves out what affects only the response.
fn convert(op: Op<'_>) -> Option<kv::Op> {
    Some(match op {
        Op::Range(range) => kv::Op::Range(kv::Range {
            keys: Keys::one(range.key.clone()),
            // The store reads the newest revision for a negative one, which etcd may reject.
            revision: if range.revision < 0 {
                i64::MAX
            } else {
                range.revision
            },
            count_only: true,
            ..kv::Range::default()
        }),
        Op::Put(put) => kv::Op::Put(kv::Put {
            key: put.key.clone(),
            value: (!put.ignore_value).then(|| put.value.clone()),
            lease: (!put.ignore_lease).then_some(put.lease),
            wants_previous: false,
        }),
        Op::Delete(delete) => kv::Op::Delete(kv::Delete {
            keys: Keys {
                key: delete.key.clone(),
                end: delete.range_end.clone(),
            },
            wants_previous: false,
        }),
        Op::Txn(txn) => {
            let [success, failure] = [&txn.success, &txn.failure].map(|ops| {
                ops.iter()
                    .map(|op| convert(op.op()?))
                    .collect::<Option<_>>()
            });
            let compare = txn.compare.iter().map(convert_compare);
            kv::Op::Txn(kv::Txn {
                compare: compare.collect::<Option<_>>()?,
                success: success?,
                failure: failure?,
            })
        }
    })
}

fn convert_compare(compare: &Compare) -> Option<kv::Compare> {
    let relation = match compare.result {
        Compare::EQUAL => Relation::Equal,
        Compare::GREATER => Relation::Greater,
        Compare::LESS => Relation::Less,
        Compare::NOT_EQUAL => Relation::NotEqual,
        _ => return None,
    };
    // An operand that is missing, or meant for another target, counts as zero.
    let target = match compare.target {
        Compare::VERSION => Target::Version(compare.version),
        Compare::CREATE => Target::Create(compare.create_revision),
        Compare::MOD => Target::Mod(compare.mod_revision),
        Compare::VALUE => Target::Value(compare.value.clone()),
        Compare::LEASE => Target::Lease(compare.lease),
        _ => return None,
    };
    let (key, end) = (compare.key.clone(), compare.range_end.clone());
    Some(kv::Compare {
        keys: Keys { key, end },
        relation,
        target,
    })
}
