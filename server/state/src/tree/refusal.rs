//! Finds out, without changing the tree, that a write would be refused before it has passed a permission to change anything.
//!
//! It runs the same checks in the same order as applying the write does, so the result is identical.

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Create, CreateTtl, SetData};
use quorate_protocol::{Perms, Response};

use super::extension::plan_if_missing;
use super::multi::failure;
use super::set_data::advanced_znode;
use super::{Author, DataTree, Plan, check_flags};
use crate::command::Write;
use crate::error::OpError;

/// What an operation is, once it has passed its checks.
enum Passed {
    /// It changes nothing, so the next operation of a multi sees the same tree.
    Condition,
    Change,
}

impl DataTree {
    /// See [`State::refusal`](crate::State::refusal).
    pub(crate) fn refusal(
        &self,
        author: &Author<'_>,
        write: &Write,
    ) -> Option<Result<Response<'static>, OpError>> {
        let rules = author.rules;
        let passed = match write {
            Write::Create(it) | Write::Create2(it) => {
                self.pass_create(author, Plan::of_create(it.flags, rules), it)
            }
            Write::CreateContainer(it) => {
                self.pass_create(author, Plan::of_create_container(it.flags, rules), it)
            }
            Write::CreateTtl(it) => self.pass_create_ttl(author, it),
            Write::Delete(it) => change(self.authorize_delete(author, &it.path)),
            Write::SetData(it) => self.pass_set_data(author, it),
            Write::SetAcl(it) => change(self.authorize_set_acl(author, &it.path, &it.acl)),
            Write::Extended(it) => self.pass_extended(author, it),
            Write::Reconfig(_) => Err(OpError::ReconfigDisabled),
            Write::Multi(ops) => return self.refusal_of_multi(author, ops),
        };
        passed.err().map(Err)
    }

    fn refusal_of_multi(
        &self,
        author: &Author<'_>,
        ops: &[MultiOp],
    ) -> Option<Result<Response<'static>, OpError>> {
        if let Err(error) = check_flags(ops) {
            return Some(Err(error));
        }
        for (index, op) in ops.iter().enumerate() {
            match self.pass_op(author, op) {
                Ok(Passed::Condition) => {}
                Ok(Passed::Change) => break,
                Err(error) => return Some(Ok(Response::Multi(failure(ops.len(), index, error)))),
            }
        }
        None
    }

    fn pass_op(&self, author: &Author<'_>, op: &MultiOp) -> Result<Passed, OpError> {
        let rules = author.rules;
        match op {
            MultiOp::Create(it) | MultiOp::Create2(it) => {
                self.pass_create(author, Plan::of_create_in_multi(it.flags, rules), it)
            }
            MultiOp::CreateContainer(it) => {
                self.pass_create(author, Plan::of_create_container(it.flags, rules), it)
            }
            MultiOp::CreateTtl(it) => self.pass_create_ttl(author, it),
            MultiOp::Delete(it) => change(self.authorize_delete(author, &it.path)),
            MultiOp::SetData(it) => self.pass_set_data(author, it),
            MultiOp::Check(it) => self.check(author, it).map(|_| Passed::Condition),
            MultiOp::Extended(it) => self.pass_extended(author, it),
        }
    }

    fn pass_extended(&self, author: &Author<'_>, write: &ExtendedWrite) -> Result<Passed, OpError> {
        match write {
            ExtendedWrite::CreateIfNotExists(it) => {
                self.pass_create(author, plan_if_missing(author, it), it)
            }
            ExtendedWrite::CheckNotExists(it) => {
                self.check_absent(author, it).map(|()| Passed::Condition)
            }
            ExtendedWrite::CheckStat(it) => self
                .check_stat(author, it.clone())
                .map(|()| Passed::Condition),
            ExtendedWrite::RemoveRecursive(it) => change(self.authorize_delete_subtree(author, it)),
            ExtendedWrite::TryRemove(it) => match self.authorize_delete(author, &it.path) {
                Err(OpError::NoNode) => Ok(Passed::Condition),
                result => change(result),
            },
        }
    }

    fn pass_create(
        &self,
        author: &Author<'_>,
        plan: Result<Plan, OpError>,
        create: &Create,
    ) -> Result<Passed, OpError> {
        plan?;
        change(self.authorize_create(author, &create.path, &create.acl))
    }

    fn pass_set_data(&self, author: &Author<'_>, set: &SetData) -> Result<Passed, OpError> {
        let data = set.data.as_deref().unwrap_or_default();
        match advanced_znode(author, &set.path, set.version) {
            Some(target) => change(self.authorize_advance(author, target, data)),
            None => change(self.authorize(author, &set.path, Perms::WRITE)),
        }
    }

    fn pass_create_ttl(&self, author: &Author<'_>, create: &CreateTtl) -> Result<Passed, OpError> {
        Plan::of_create_ttl(create.flags, create.ttl_ms, author.rules)?;
        change(self.authorize_create(author, &create.path, &create.acl))
    }
}

fn change<T>(authorized: Result<T, OpError>) -> Result<Passed, OpError> {
    authorized.map(|_| Passed::Change)
}
