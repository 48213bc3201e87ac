//! Audit records for log commands: drafted before a command is applied, and completed with its outcome.

use std::sync::Arc;

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::{MultiOp, MultiResult};
use quorate_protocol::{Id, Response, SessionId, Zxid, request};
use quorate_state::{Action, Applied, ChangeKind, Command, OpError, Reply, Write};

use super::AuditLog;
use super::record::{self, Outcome, Record};

/// Operation names, as in ZooKeeper and, for its extensions, ClickHouse Keeper.
const CREATE: &str = "create";
const DELETE: &str = "delete";
const SET_DATA: &str = "setData";
const SET_ACL: &str = "setAcl";
const MULTI: &str = "multiOperation";
const RECONFIG: &str = "reconfig";
const CREATE_IF_NOT_EXISTS: &str = "createIfNotExists";
const REMOVE_RECURSIVE: &str = "removeRecursive";
const TRY_REMOVE: &str = "tryRemove";
const EPHEMERAL_GONE: &str = "ephemeralZNodeDeletionOnSessionCloseOrExpire";

/// The audit details of a command that is about to be applied.
#[derive(Debug)]
pub(crate) struct Draft {
    time_ms: i64,
    session: SessionId,
    identities: Arc<[Id]>,
    asked: Asked,
}

#[derive(Debug)]
enum Asked {
    One(Change),
    /// One element per operation; `None` for a check.
    Multi(Vec<Option<Change>>),
    /// A session close or expiry, which deletes the session's ephemeral znodes.
    End,
    /// A check outside a multi, which is not recorded.
    Nothing,
}

#[derive(Debug)]
struct Change {
    operation: &'static str,
    znode: Option<String>,
    znode_type: Option<&'static str>,
    acl: Option<String>,
}

impl Change {
    fn new(operation: &'static str, path: &str) -> Self {
        Self {
            operation,
            znode: Some(path.to_owned()),
            znode_type: None,
            acl: None,
        }
    }

    fn create(path: &str, flags: i32) -> Self {
        const TYPES: [&str; 7] = [
            "persistent",
            "ephemeral",
            "persistent_sequential",
            "ephemeral_sequential",
            "container",
            "persistent_with_ttl",
            "persistent_sequential_with_ttl",
        ];
        let number = usize::try_from(flags).ok();
        Self {
            znode_type: number.and_then(|number| TYPES.get(number)).copied(),
            ..Self::new(CREATE, path)
        }
    }

    /// Returns true if the operation succeeded without changing anything. Such an operation may need no permission,
    /// so recording it would let any client rotate the log away.
    fn had_no_effect(&self, applied: &Applied) -> bool {
        [CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE, TRY_REMOVE].contains(&self.operation)
            && applied.changes.is_empty()
    }

    fn of(write: &Write) -> Asked {
        Asked::One(match write {
            Write::Create(r) | Write::Create2(r) | Write::CreateContainer(r) => {
                Self::create(&r.path, r.flags)
            }
            Write::CreateTtl(r) => Self::create(&r.path, r.flags),
            Write::Delete(r) => Self::new(DELETE, &r.path),
            Write::SetData(r) => Self::new(SET_DATA, &r.path),
            Write::SetAcl(request::SetAcl { path, acl, .. }) => Self {
                acl: Some(record::acl(acl)),
                ..Self::new(SET_ACL, path)
            },
            Write::Reconfig(_) => Self::new(RECONFIG, "/zookeeper/config"),
            Write::Extended(write) => {
                return Self::of_extended(write).map_or(Asked::Nothing, Asked::One);
            }
            Write::Multi(ops) => return Asked::Multi(ops.iter().map(Self::of_op).collect()),
        })
    }

    fn of_op(op: &MultiOp) -> Option<Self> {
        Some(match op {
            MultiOp::Create(r) | MultiOp::Create2(r) | MultiOp::CreateContainer(r) => {
                Self::create(&r.path, r.flags)
            }
            MultiOp::CreateTtl(r) => Self::create(&r.path, r.flags),
            MultiOp::Delete(r) => Self::new(DELETE, &r.path),
            MultiOp::SetData(r) => Self::new(SET_DATA, &r.path),
            MultiOp::Check(_) => return None,
            MultiOp::Extended(write) => return Self::of_extended(write),
        })
    }

    fn of_extended(write: &ExtendedWrite) -> Option<Self> {
        Some(match write {
            ExtendedWrite::CreateIfNotExists(r) => Self {
                operation: CREATE_IF_NOT_EXISTS,
                ..Self::create(&r.path, r.flags)
            },
            ExtendedWrite::RemoveRecursive(r) => Self::new(REMOVE_RECURSIVE, &r.path),
            ExtendedWrite::TryRemove(r) => Self::new(TRY_REMOVE, &r.path),
            ExtendedWrite::CheckNotExists(_) | ExtendedWrite::CheckStat(_) => return None,
        })
    }
}

impl Draft {
    fn of(command: &Command) -> Option<Self> {
        let draft = |session: &SessionId, identities: Option<&Arc<[Id]>>, asked| Self {
            time_ms: command.time_ms,
            session: *session,
            identities: identities.map_or_else(|| Arc::new([]) as Arc<[Id]>, Arc::clone),
            asked,
        };
        match &command.action {
            Action::Write {
                session,
                identities,
                write,
                ..
            } => Some(draft(session, Some(identities), Change::of(write))),
            Action::CloseSession { session } | Action::ExpireSession { session, .. } => {
                Some(draft(session, None, Asked::End))
            }
            Action::OpenSession { .. }
            | Action::AttachSession { .. }
            | Action::Reap { .. }
            | Action::Marker { .. }
            | Action::Admit { .. }
            | Action::Kv(_)
            | Action::CompactImport(_) => None,
        }
    }
}

impl AuditLog {
    /// Drafts the record of a command proposed by this server, `server`. Returns `None` if the command is not to be
    /// recorded here.
    pub(crate) fn draft(&self, server: u64, zxid: Zxid, command: &Command) -> Option<Draft> {
        let is_ours = command.origin.connection.server == server;
        if !self.is_on() || !is_ours || self.has_written(zxid, command.time_ms) {
            return None;
        }
        Draft::of(command)
    }

    /// Records a write that was refused without a log entry.
    pub(crate) fn add_unreplicated(
        &self,
        command: &Command,
        reply: &Result<Response<'static>, OpError>,
    ) {
        if self.is_on()
            && let Some(draft) = Draft::of(command)
        {
            let applied = Applied {
                reply: Reply::Write(reply.clone()),
                changes: Vec::new(),
                session: None,
            };
            self.add_outcome(draft, None, &applied);
        }
    }

    /// Records the outcome of an applied command.
    pub(crate) fn add_applied(&self, draft: Draft, zxid: Zxid, applied: &Applied) {
        self.add_outcome(draft, Some(zxid), applied);
    }

    fn add_outcome(&self, draft: Draft, zxid: Option<Zxid>, applied: &Applied) {
        let common = Record {
            time_ms: draft.time_ms,
            session: Some(draft.session),
            identities: draft.identities.to_vec(),
            zxid,
            ..Record::default()
        };
        let result = match &applied.reply {
            Reply::Write(result) => result,
            // A session expiry, which has no reply.
            Reply::Nobody => &Ok(Response::Empty),
            // A void command had no effect, and the other replies are not recorded here.
            Reply::Void | Reply::Session(_) | Reply::Kv(_) => return,
        };
        match (draft.asked, result) {
            (Asked::One(change), Ok(_)) if change.had_no_effect(applied) => {}
            (Asked::One(change), Ok(_)) => {
                // Use the created path, which includes the suffix of a sequential znode.
                let created = applied
                    .changes
                    .iter()
                    .find(|done| done.kind == ChangeKind::Created);
                let znode = match (change.operation, created) {
                    (CREATE, Some(created)) => Some(created.path.to_string()),
                    _ => change.znode,
                };
                self.add(Record {
                    operation: change.operation,
                    znode,
                    znode_type: change.znode_type,
                    acl: change.acl,
                    ..common
                });
            }
            (Asked::One(change), Err(error)) => self.add(Record {
                operation: change.operation,
                znode: change.znode,
                znode_type: change.znode_type,
                acl: change.acl,
                result: Outcome::Failure,
                error: Some(error.code()),
                ..common
            }),
            (Asked::Multi(changes), Ok(Response::Multi(results))) => {
                let changes = changes
                    .into_iter()
                    .map(|change| change.filter(|change| !change.had_no_effect(applied)));
                self.add_multi(&common, changes, results);
            }
            (Asked::Multi(_), result) => self.add(Record {
                operation: MULTI,
                result: Outcome::Failure,
                error: result.as_ref().err().map(|error| error.code()),
                ..common
            }),
            (Asked::End, Ok(_)) => {
                for gone in applied
                    .changes
                    .iter()
                    .filter(|done| done.kind == ChangeKind::Deleted)
                {
                    self.add(Record {
                        operation: EPHEMERAL_GONE,
                        znode: Some(gone.path.to_string()),
                        ..common.clone()
                    });
                }
            }
            (Asked::End, Err(_)) | (Asked::Nothing, _) => {}
        }
    }

    fn add_multi(
        &self,
        common: &Record,
        changes: impl Iterator<Item = Option<Change>>,
        results: &[MultiResult<'_>],
    ) {
        let failed = results.iter().find_map(|result| match result {
            MultiResult::Error(Some(error)) => Some(*error),
            _ => None,
        });
        if let Some(error) = failed {
            return self.add(Record {
                operation: MULTI,
                result: Outcome::Failure,
                error: Some(error),
                ..common.clone()
            });
        }
        for (change, result) in changes.zip(results) {
            let Some(change) = change else {
                continue;
            };
            let created = match result {
                MultiResult::Create { path } | MultiResult::Create2 { path, .. } => {
                    Some(path.clone().into_owned())
                }
                _ => None,
            };
            self.add(Record {
                operation: change.operation,
                znode: created.or(change.znode),
                znode_type: change.znode_type,
                ..common.clone()
            });
        }
    }
}
