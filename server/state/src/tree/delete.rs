//! delete.

use quorate_protocol::Perms;

use super::{Author, DataTree, SYSTEM_PATHS, check_version, parent_of};
use crate::applied::Change;
use crate::error::OpError;

impl DataTree {
    /// The checks of a delete up to its permission.
    pub(super) fn authorize_delete(&self, author: &Author<'_>, path: &str) -> Result<(), OpError> {
        if !path.contains('/') || path.contains('\0') || SYSTEM_PATHS.contains(&path) {
            return Err(OpError::BadArguments);
        }
        let parent = self.find(parent_of(path)).ok_or(OpError::NoNode)?;
        match self.lets(author, &self.nodes.znode(parent.id), Perms::DELETE) {
            true => Ok(()),
            false => Err(OpError::NoAuth),
        }
    }

    /// Deletes a znode on behalf of a client. The permission is that of the parent; without it the
    /// reply does not tell whether the znode exists.
    pub(crate) fn delete(
        &mut self,
        author: &Author<'_>,
        path: &str,
        version: i32,
        changes: &mut Vec<Change>,
    ) -> Result<(), OpError> {
        self.authorize_delete(author, path)?;
        let found = self.find(path).ok_or(OpError::NoNode)?;
        check_version(version, self.nodes.znode(found.id).version)?;
        match self.nodes.child_count(found.id) {
            0 => {}
            children => {
                let children = children as usize;
                return Err(OpError::NotEmpty { children });
            }
        }
        self.delete_found(path.into(), found, author.zxid, changes);
        Ok(())
    }
}
