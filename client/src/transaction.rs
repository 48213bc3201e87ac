//! Several writes and conditions, all or none.

use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::extension::{CheckStat, ExtendedWrite, Subtree};
use quorate_protocol::multi::{MultiOp, MultiResult};
use quorate_protocol::request::{Check, Delete, SetData};
use quorate_protocol::{AclEntry, ErrorCode, OpCode, Request, Response, Stat};

use crate::client::Client;
use crate::error::{Error, Reason, Target};
use crate::operation::{
    Created, Plan, Policy, Prepare, Prepared, absolute, operation, seen_created,
};
use crate::session::request_queue::Answer;

/// A builder for an atomic transaction. See [`Client::transaction`].
///
/// A modifier such as `ephemeral` or `if_version` applies to the operation immediately before it.
///
/// ```
/// # use quorate_client::{Client, Error};
/// # async fn example(client: &Client, epoch: i32) -> Result<(), Error> {
/// let done = client
///     .transaction()
///     .check("/config/epoch").if_version(epoch)
///     .create("/jobs/job-", b"body").sequential()
///     .set("/config/count", b"5").if_version(4)
///     .delete("/jobs/old")
///     .await?;
/// println!("{}", done.created(1).map_or("", |job| &job.path));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before `.send()` or `.await`"]
pub struct Transaction {
    client: Client,
    steps: Vec<Step>,
    misused: Option<&'static str>,
    policy: Policy,
}

#[derive(Clone, Debug)]
struct Step {
    path: String,
    version: i32,
    what: What,
}

#[derive(Clone, Debug)]
enum What {
    Check,
    CheckAbsent,
    CheckStat(Stat),
    Create { data: Bytes, plan: Plan },
    CreateIfMissing { data: Bytes, plan: Plan },
    Set { data: Bytes },
    Delete,
    DeleteRecursive,
}

impl What {
    fn word(&self) -> &'static str {
        match self {
            Self::Check | Self::CheckAbsent | Self::CheckStat(_) => "check",
            Self::Create { .. } | Self::CreateIfMissing { .. } => "create",
            Self::Set { .. } => "set",
            Self::Delete | Self::DeleteRecursive => "delete",
        }
    }
}

/// The results of a committed transaction, indexed by operation from 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    results: Vec<Done>,
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Done {
    /// The condition held.
    Checked,
    /// The znode was created.
    Created(Created),
    /// The znode's data was set. Contains the stat immediately after this operation.
    Set(Stat),
    /// The znode was deleted.
    Deleted,
    /// The znode exists; [`Transaction::if_missing`] either created or found it.
    Present,
}

impl Committed {
    /// Returns the results of all operations, in order.
    pub fn results(&self) -> &[Done] {
        &self.results
    }

    /// Returns the znode created by the operation at `index`, or `None` if that result is not
    /// [`Done::Created`].
    pub fn created(&self, index: usize) -> Option<&Created> {
        match self.results.get(index)? {
            Done::Created(created) => Some(created),
            _ => None,
        }
    }

    /// Returns the stat after the operation at `index`, or `None` if that operation is not a set.
    pub fn set(&self, index: usize) -> Option<&Stat> {
        match self.results.get(index)? {
            Done::Set(stat) => Some(stat),
            _ => None,
        }
    }
}

impl Transaction {
    pub(crate) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            steps: Vec::new(),
            misused: None,
            policy: Policy::default(),
        }
    }

    fn step(mut self, path: &str, what: What) -> Self {
        self.steps.push(Step {
            path: path.to_owned(),
            version: -1,
            what,
        });
        self
    }

    /// Requires that the znode exists. Add [`Transaction::if_version`] to also check its version.
    pub fn check(self, path: &str) -> Self {
        self.step(path, What::Check)
    }

    /// Creates a znode.
    pub fn create(self, path: &str, data: impl AsRef<[u8]>) -> Self {
        let data = Bytes::copy_from_slice(data.as_ref());
        let plan = Plan::default();
        self.step(path, What::Create { data, plan })
    }

    /// Replaces a znode's data.
    pub fn set(self, path: &str, data: impl AsRef<[u8]>) -> Self {
        let data = Bytes::copy_from_slice(data.as_ref());
        self.step(path, What::Set { data })
    }

    /// Deletes a znode.
    pub fn delete(self, path: &str) -> Self {
        self.step(path, What::Delete)
    }

    /// Deletes a znode and all its descendants, if it exists. Requires DELETE permission for each
    /// of them, and fails with [`Reason::NotEmpty`] if there are more than the server's
    /// `quorate.recursiveDeleteMax`.
    ///
    /// This operation, `check_absent`, `check_stat` and `if_missing` are Quorate extensions. A
    /// transaction that uses one fails with [`Reason::Unimplemented`] unless every server supports
    /// it.
    pub fn delete_recursive(self, path: &str) -> Self {
        self.step(path, What::DeleteRecursive)
    }

    /// Requires that the znode does not exist; otherwise the transaction fails with
    /// [`Reason::NodeExists`].
    pub fn check_absent(self, path: &str) -> Self {
        self.step(path, What::CheckAbsent)
    }

    /// Requires that the znode's stat matches `stat`, ignoring fields set to -1; otherwise the
    /// transaction fails with [`Reason::BadVersion`]. Unlike a version check, comparing `czxid`
    /// detects a znode that was deleted and recreated.
    pub fn check_stat(self, path: &str, stat: Stat) -> Self {
        self.step(path, What::CheckStat(stat))
    }

    /// Makes the preceding create a no-op if the znode exists. The create must not be sequential or
    /// have a TTL.
    pub fn if_missing(mut self) -> Self {
        if let Some(step) = self.steps.last_mut()
            && let What::Create { data, plan } = step.what.clone()
        {
            step.what = What::CreateIfMissing { data, plan };
        } else {
            self.misused = Some("if_missing must follow a create");
        }
        self
    }

    /// Makes the preceding check, set or delete conditional on the znode having this version.
    pub fn if_version(mut self, version: i32) -> Self {
        match self.steps.last_mut() {
            Some(step) if matches!(step.what, What::Check | What::Set { .. } | What::Delete) => {
                step.version = version;
            }
            _ => self.misused = Some("if_version must follow a check, a set or a delete"),
        }
        self
    }

    fn plan(mut self, change: impl FnOnce(&mut Plan)) -> Self {
        match self.steps.last_mut().map(|step| &mut step.what) {
            Some(What::Create { plan, .. } | What::CreateIfMissing { plan, .. }) => change(plan),
            _ => {
                self.misused =
                    Some("ephemeral, sequential, container, ttl and acl must follow a create");
            }
        }
        self
    }

    /// Makes the preceding create ephemeral: the znode is deleted when the session ends.
    pub fn ephemeral(self) -> Self {
        self.plan(Plan::set_ephemeral)
    }

    /// Makes the preceding create sequential: the server appends a sequence number to the name.
    pub fn sequential(self) -> Self {
        self.plan(Plan::set_sequential)
    }

    /// Makes the preceding create a container, which the server deletes after its last child is
    /// deleted.
    pub fn container(self) -> Self {
        self.plan(Plan::set_container)
    }

    /// Gives the preceding create a TTL: the server deletes the znode once it has no children and
    /// has not been modified for `ttl`.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.plan(|plan| plan.set_ttl(ttl))
    }

    /// Sets the ACL of the preceding create.
    pub fn acl(self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.plan(|plan| plan.set_acl(acl.into()))
    }

    fn multi_op(&self, client: &Client, index: usize, step: &Step) -> Result<MultiOp, Error> {
        let target = Target::write(step.what.word(), &step.path).at(index);
        let version = step.version;
        Ok(match &step.what {
            What::Check => MultiOp::Check(Check {
                path: absolute(client, &target, &step.path)?,
                version,
            }),
            What::Set { data } => MultiOp::SetData(SetData {
                path: absolute(client, &target, &step.path)?,
                data: Some(data.clone()),
                version,
            }),
            What::Delete => MultiOp::Delete(Delete {
                path: absolute(client, &target, &step.path)?,
                version,
            }),
            What::CheckAbsent => MultiOp::Extended(ExtendedWrite::CheckNotExists(Check {
                path: absolute(client, &target, &step.path)?,
                version,
            })),
            What::CheckStat(stat) => MultiOp::Extended(ExtendedWrite::CheckStat(CheckStat {
                path: absolute(client, &target, &step.path)?,
                version,
                stat: *stat,
            })),
            What::DeleteRecursive => MultiOp::Extended(ExtendedWrite::RemoveRecursive(Subtree {
                path: absolute(client, &target, &step.path)?,
                limit: i32::MAX,
            })),
            What::CreateIfMissing { data, plan } => {
                let path = plan.absolute(client, &target, &step.path)?;
                let (Request::Create2(create) | Request::CreateContainer(create)) =
                    plan.request(&target, path, data.clone())?
                else {
                    let what = "if_missing cannot be combined with a TTL";
                    return Err(Error::InvalidArgument { target, what });
                };
                MultiOp::Extended(ExtendedWrite::CreateIfNotExists(create))
            }
            What::Create { data, plan } => {
                let path = plan.absolute(client, &target, &step.path)?;
                match plan.request(&target, path, data.clone())? {
                    Request::CreateContainer(create) => MultiOp::CreateContainer(create),
                    Request::CreateTtl(create) => MultiOp::CreateTtl(create),
                    // Servers before 3.8.4 answer a create2 in a multi without its stat.
                    Request::Create2(create) => MultiOp::Create2(create),
                    _ => {
                        return Err(Error::InvalidArgument {
                            target,
                            what: "internal error: unexpected request type for a create; please \
                                 report this bug",
                        });
                    }
                }
            }
        })
    }

    /// Takes its place among the client's requests, now. Cancel safe, as
    /// [`Get::send`](crate::operation::Get::send).
    fn send_any(self) -> crate::operation::Sent<Committed> {
        let names: Vec<(&'static str, String)> = self
            .steps
            .iter()
            .map(|step| (step.what.word(), step.path.clone()))
            .collect();
        let sent = crate::operation::send(&self, &self.client, self.policy);
        crate::operation::Sent::driven(async move {
            sent.await?.map_err(|failed| {
                let (word, path) = names
                    .get(failed.index)
                    .map_or(("commit", ""), |(word, path)| (word, path.as_str()));
                let target = Target::write(word, path).at(failed.index);
                failed.into_error(target)
            })
        })
    }
}

/// Committed, or the operation that failed and why.
type Outcome = Result<Committed, Failed>;

/// See [`Error::Refused`].
#[derive(Debug)]
pub(crate) struct Failed {
    index: usize,
    reason: Reason,
    repeated: bool,
}

impl Failed {
    pub(crate) fn into_error(self, target: Target) -> Error {
        Error::Refused {
            target,
            reason: self.reason,
            repeated: self.repeated,
        }
    }
}

impl Prepare for Transaction {
    type Output = Outcome;

    fn prepare(&self, client: &Client) -> Result<Prepared, Error> {
        let target = Target::write("commit", "");
        if let Some(what) = self.misused {
            return Err(Error::InvalidArgument { target, what });
        }
        let ops = self.steps.iter().enumerate();
        let ops = ops.map(|(index, step)| self.multi_op(client, index, step));
        Ok(Prepared {
            request: Request::Multi(ops.collect::<Result<_, _>>()?),
            target,
            interest: None,
        })
    }

    fn decode(answer: Answer, client: &Client) -> Result<Outcome, String> {
        let response = Response::decode(OpCode::Multi, &answer.body);
        let Response::Multi(results) = response.map_err(|error| error.to_string())? else {
            return Err("expected a list of results".to_owned());
        };
        let failed = results.iter().position(|result| {
            // 0 and RuntimeInconsistency stand for "because of another one".
            matches!(result, MultiResult::Error(Some(code)) if *code != ErrorCode::RuntimeInconsistency)
        });
        if let Some(index) = failed
            && let MultiResult::Error(Some(code)) = &results[index]
        {
            return Ok(Err(Failed {
                index,
                reason: Reason::from_code(code.code()),
                repeated: answer.repeated,
            }));
        }
        let results = results.into_iter().map(|result| {
            Ok(match result {
                MultiResult::Create { path } => {
                    Done::Created(seen_created(client, &path, Stat::default())?)
                }
                MultiResult::Create2 { path, stat } => {
                    Done::Created(seen_created(client, &path, stat)?)
                }
                MultiResult::Delete | MultiResult::Extended(OpCode::RemoveRecursive, _) => {
                    Done::Deleted
                }
                MultiResult::Extended(OpCode::CreateIfNotExists, _) => Done::Present,
                MultiResult::SetData(stat) => Done::Set(stat),
                MultiResult::Check
                | MultiResult::Extended(OpCode::CheckNotExists | OpCode::CheckStat, _) => {
                    Done::Checked
                }
                other => return Err(format!("unexpected result {other:?} in a transaction")),
            })
        });
        Ok(Ok(Committed {
            results: results.collect::<Result<_, String>>()?,
        }))
    }
}

operation!(Transaction, send_any, Committed);
