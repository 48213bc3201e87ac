//! setACL.

use quorate_protocol::{Acl, AclEntry, Perms, Stat};

use super::acl::{AclId, resolve};
use super::edit::NewData;
use super::znode::Znode;
use super::{Author, DataTree, Found, check_version, next_version};
use crate::error::OpError;

impl DataTree {
    /// The checks of a setACL up to its permission. Returns the resolved ACL and the znode.
    pub(super) fn authorize_set_acl(
        &self,
        author: &Author<'_>,
        path: &str,
        acl: &[AclEntry],
    ) -> Result<(Option<Vec<Acl>>, Found, Znode<'_>), OpError> {
        quorate_protocol::ZnodePath::check(path).map_err(|_| OpError::BadArguments)?;
        let acl = resolve(acl, author.identities, author.rules)?;
        let (found, znode) = self.authorize(author, path, Perms::ADMIN)?;
        Ok((acl, found, znode))
    }

    /// Sets the ACL. Nothing but `aversion` moves, and no watch fires.
    pub(crate) fn set_acl(
        &mut self,
        author: &Author<'_>,
        path: &str,
        acl: &[AclEntry],
        version: i32,
    ) -> Result<Stat, OpError> {
        let (acl, found, znode) = self.authorize_set_acl(author, path, acl)?;
        check_version(version, znode.aversion)?;

        let acl = match acl {
            None => AclId::OPEN,
            Some(acl) => self.number_acl(acl),
        };
        let stat = self.rewrite(found, &NewData::Keep, |znode| {
            znode.acl = acl;
            znode.aversion = next_version(znode.aversion);
        });
        Ok(stat)
    }
}
