//! The writes and conditions of ClickHouse Keeper.

use std::borrow::Cow;
use std::sync::Arc;

use quorate_protocol::extension::{CheckStat, ExtendedWrite, Subtree};
use quorate_protocol::request::{Check, Create};
use quorate_protocol::{Perms, Response, Stat, ZnodePath};

use super::{Author, DataTree, Plan};
use crate::applied::Change;
use crate::error::OpError;

/// Several recursive deletes of one multi take no more znodes together, unless one's own limit is higher.
const CHANGES_MAX: usize = 10_000;
/// The mean length that the paths of a recursive delete may have: they are all in memory at once, on every server, and
/// the tree has a long name only once.
const PATH_BYTES_MEAN_MAX: usize = 4_096;

impl DataTree {
    pub(crate) fn extended(
        &mut self,
        author: &Author<'_>,
        write: ExtendedWrite,
        changes: &mut Vec<Change>,
    ) -> Result<Response<'static>, OpError> {
        match write {
            ExtendedWrite::CreateIfNotExists(create) => {
                let path = self.create_if_missing(author, create, changes)?;
                return Ok(Response::Path(Cow::Owned(path)));
            }
            ExtendedWrite::CheckNotExists(check) => self.check_absent(author, &check)?,
            ExtendedWrite::CheckStat(check) => self.check_stat(author, check)?,
            ExtendedWrite::RemoveRecursive(top) => self.delete_subtree(author, &top, changes)?,
            ExtendedWrite::TryRemove(it) => {
                match self.delete(author, &it.path, it.version, changes) {
                    Err(
                        OpError::NoNode | OpError::BadVersion { .. } | OpError::NotEmpty { .. },
                    ) => {}
                    deleted => deleted?,
                }
            }
        }
        Ok(Response::Empty)
    }

    fn create_if_missing(
        &mut self,
        author: &Author<'_>,
        create: Create,
        changes: &mut Vec<Change>,
    ) -> Result<String, OpError> {
        let plan = plan_if_missing(author, &create)?;
        let Create {
            path, data, acl, ..
        } = create;
        match self.create(author, plan, path.clone(), data.as_ref(), &acl, changes) {
            Ok(_) | Err(OpError::NodeExists) => Ok(path),
            Err(error) => Err(error),
        }
    }

    pub(super) fn check_absent(&self, author: &Author<'_>, check: &Check) -> Result<(), OpError> {
        match self.check(author, check) {
            Ok(_) => Err(OpError::NodeExists),
            Err(OpError::NoNode | OpError::BadVersion { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(super) fn check_stat(&self, author: &Author<'_>, check: CheckStat) -> Result<(), OpError> {
        let CheckStat {
            path,
            version,
            stat,
        } = check;
        let found = self.check(author, &Check { path, version })?;
        let actual = self.nodes.stat(found.id);
        let mut pairs = fields(&stat).into_iter().zip(fields(&actual));
        match pairs.all(|(wanted, actual)| wanted == -1 || wanted == actual) {
            true => Ok(()),
            false => Err(OpError::BadVersion {
                expected: version,
                actual: actual.version,
            }),
        }
    }

    /// The checks of a recursive delete up to the permission of its top znode's parent, which need not exist.
    pub(super) fn authorize_delete_subtree(
        &self,
        author: &Author<'_>,
        top: &Subtree,
    ) -> Result<(), OpError> {
        ZnodePath::check(&top.path).map_err(|_| OpError::BadArguments)?;
        match self.authorize_delete(author, &top.path) {
            Err(OpError::NoNode) => Ok(()),
            result => result,
        }
    }

    /// Children before their parents, by falling paths.
    fn delete_subtree(
        &mut self,
        author: &Author<'_>,
        top: &Subtree,
        changes: &mut Vec<Change>,
    ) -> Result<(), OpError> {
        self.authorize_delete_subtree(author, top)?;
        let may_delete = |id| self.lets(author, &self.nodes.znode(id), Perms::DELETE);
        let Some(found) = self.find(&top.path) else {
            return Ok(());
        };
        let left = CHANGES_MAX.max(top.limit()).saturating_sub(changes.len());
        let limit = top.limit().min(left).max(1);
        let (mut all, mut lengths, mut path_bytes) = (vec![found.id], vec![top.path.len()], 0);
        for (depth, id) in self.nodes.subtree(found.id).skip(1).take(limit) {
            lengths.truncate(depth as usize);
            let length = lengths[lengths.len() - 1] + 1 + self.nodes.name(id).len();
            lengths.push(length);
            path_bytes += length;
            all.push(id);
        }
        if all.len() > limit || path_bytes > all.len() * PATH_BYTES_MEAN_MAX {
            let children = self.nodes.child_count(found.id) as usize;
            return Err(OpError::NotEmpty { children });
        }
        if !all.iter().all(|id| may_delete(*id)) {
            return Err(OpError::NoAuth);
        }
        let mut all = self.locate(all);
        all.sort_unstable_by(|(one, _): &(Arc<str>, _), (other, _)| other.cmp(one));
        for (path, found) in all {
            self.delete_found(path, found, author.zxid, changes);
        }
        Ok(())
    }
}

pub(super) fn plan_if_missing(author: &Author<'_>, create: &Create) -> Result<Plan, OpError> {
    let plan = Plan::of_create_in_multi(create.flags, author.rules)?;
    match plan.is_sequential() {
        true => Err(OpError::BadArguments),
        false => Ok(plan),
    }
}

fn fields(stat: &Stat) -> [i64; 11] {
    [
        stat.czxid.0,
        stat.mzxid.0,
        stat.ctime,
        stat.mtime,
        stat.version.into(),
        stat.cversion.into(),
        stat.aversion.into(),
        stat.ephemeral_owner,
        stat.data_length.into(),
        stat.num_children.into(),
        stat.pzxid.0,
    ]
}
