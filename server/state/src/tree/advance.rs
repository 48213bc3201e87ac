//! Raises a znode's versions and sequence counter. Nothing here lowers a number.

use std::sync::Arc;

use quorate_protocol::{Perms, Stat};

use super::edit::NewData;
use super::journal::Undo;
use super::{Author, DataTree, Found};
use crate::advance::Numbers;
use crate::applied::{Change, ChangeKind};
use crate::error::OpError;

impl DataTree {
    /// The checks of an advance up to its permission.
    pub(super) fn authorize_advance(
        &self,
        author: &Author<'_>,
        path: &str,
        data: &[u8],
    ) -> Result<(Numbers, Found), OpError> {
        let wanted = Numbers::parse(data).ok_or(OpError::BadArguments)?;
        let found = self.find_valid(path)?;
        let znode = self.nodes.znode(found.id);
        match znode.czxid == author.zxid.0 || self.lets(author, &znode, Perms::ADMIN) {
            true => Ok((wanted, found)),
            false => Err(OpError::NoAuth),
        }
    }

    /// Needs the ADMIN permission, unless this command has created the znode. A higher version fires watches as a
    /// `setData` does, because caches hold the version.
    pub(super) fn advance(
        &mut self,
        author: &Author<'_>,
        path: &str,
        data: &[u8],
        changes: &mut Vec<Change>,
    ) -> Result<Stat, OpError> {
        let (wanted, found) = self.authorize_advance(author, path, data)?;
        let stat = self.nodes.stat(found.id);
        if stat.ephemeral_owner != 0 || path.split('/').nth(1) == Some("zookeeper") {
            return Err(OpError::BadArguments);
        }
        let children = self.nodes.child_list(found.id);
        let counter = children.map_or(0, |children| children.created);
        let before = Numbers::new(stat.version, stat.aversion, counter);
        let after = before.max(wanted);
        if after.counter > before.counter {
            self.drop_due(found.id);
            let before = self.change_child_list(found.id, found.place, |children| {
                (children.created, children.pzxid) = (after.counter, author.zxid.0);
            });
            self.add_due(found.id);
            self.note(|| Undo::Counted {
                id: found.id,
                before,
            });
        }
        let has_new_version = after.version > before.version;
        if has_new_version || after.acl_version > before.acl_version {
            self.rewrite(found, &NewData::Keep, |znode| {
                znode.version = after.version.cast_signed();
                znode.aversion = after.acl_version.cast_signed();
                if has_new_version {
                    (znode.mzxid, znode.mtime) = (author.zxid.0, author.time_ms);
                }
            });
        }
        if has_new_version {
            let acl = self.acl(found.id);
            changes.push(Change {
                kind: ChangeKind::DataChanged,
                path: path.into(),
                acl: Arc::clone(acl),
                parent_acl: Arc::clone(acl),
            });
        }
        Ok(self.nodes.stat(found.id))
    }
}
