//! Predicts what the servers will let this session do, so that a plan can name what it cannot restore.

use quorate_client::{AclEntry, Perms};
use quorate_protocol::{Acl, Id};
use quorate_state::permits;

use crate::online::browse::cp::is_masked;
use crate::online::throttle::unthrottled;
use crate::online::verb::*;

/// The session's identities. `None` if the servers may not check ACLs: they then have the last word on every write.
#[derive(Debug, Default)]
pub(super) struct Rights(Option<Vec<Id>>);

impl Rights {
    pub(super) async fn read(cli: &Cli, client: &Client) -> Result<Self, Error> {
        let known = unthrottled(|| client.who_am_i()).await?;
        // The servers name a digest user without the hash. `user:x` is how a masked ACL shows that user.
        let known = known.into_iter().map(|(scheme, id)| match &*scheme {
            "digest" => Id::new(scheme, format!("{id}:x")),
            _ => Id::new(scheme, id),
        });
        let digests = cli.options.auth.iter().filter(|it| it.0 == "digest");
        let digests = digests.map(|(_, proof)| Id::digest(proof.as_bytes()));
        Ok(Self(Some(known.chain(digests).collect())))
    }

    /// Returns true if the servers may have masked the digests in `acl`. A stored digest can be a literal `user:x` too.
    pub(super) fn may_be_masked(&self, acl: &[AclEntry]) -> bool {
        let is_admin = |identities: &Vec<Id>| {
            let is_proven = |it: &&Id| it.scheme != "digest" || !it.id.ends_with(":x");
            let proven: Vec<Id> = identities.iter().filter(is_proven).cloned().collect();
            Acl::resolve(acl, &proven).is_ok_and(|acl| permits(&acl, Perms::ADMIN, &proven))
        };
        is_masked(acl) && !self.0.as_ref().is_some_and(is_admin)
    }

    pub(super) fn allow(&self, acl: &[AclEntry], wanted: Perms) -> bool {
        let Some(identities) = &self.0 else {
            return true;
        };
        Acl::resolve(acl, identities).map_or(true, |acl| permits(&acl, wanted, identities))
    }
}
