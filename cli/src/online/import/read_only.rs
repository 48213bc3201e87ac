//! Imports znodes that have children, although their ACL lets nobody create one.
//!
//! Such a znode gets a further entry for the importing client, which is removed when the import ends.

use quorate_client::{AclEntry, Bytes, Client, Error, Perms, Reason};
use quorate_state::ZnodeKind;

use crate::online::writes::{UNDER_WAY, Writes};

/// The znodes that still have the further entry, with their final ACLs.
#[derive(Default)]
pub(super) struct ReadOnlyParents(Vec<(String, Vec<AclEntry>)>);

pub(super) fn forbids_children(acl: &[AclEntry]) -> bool {
    !acl.iter().any(|it| it.perms.intersects(Perms::CREATE))
}

impl ReadOnlyParents {
    /// Like [`Writes::add`].
    pub(super) async fn add(
        &mut self,
        (client, writes): (&Client, &mut Writes),
        (path, data): (String, Bytes),
        acl: Vec<AclEntry>,
        kind: ZnodeKind,
    ) -> Result<(), Error> {
        writes.settle().await?;
        let changed = writes.written.changed();
        let with = |scheme: &str, id: &str| {
            let own = AclEntry::new(Perms::CREATE | Perms::ADMIN, scheme, id);
            [&*acl, &[own]].concat()
        };
        let mut added = write(writes, (&path, &data), with("auth", ""), kind).await;
        // A client without credentials is known only by its address.
        if added.as_ref().is_err_and(|it| it.is(Reason::InvalidAcl)) {
            let identities = client.who_am_i().await?;
            if let Some((scheme, id)) = identities.iter().find(|(scheme, _)| scheme == "ip") {
                added = write(writes, (&path, &data), with(scheme, id), kind).await;
            }
        }
        if writes.written.changed() > changed {
            self.0.push((path, acl));
        }
        added
    }

    /// Gives each znode its final ACL, even if one fails. Returns the first error.
    pub(super) async fn finish(self, client: &Client) -> Result<(), Error> {
        let mut finished = Ok(());
        for batch in self.0.chunks(UNDER_WAY) {
            let sent = batch
                .iter()
                .map(|(path, acl)| client.set_acl(path, acl.clone()).send());
            for sent in Vec::from_iter(sent) {
                finished = finished.and(sent.await.map(drop));
            }
        }
        finished
    }
}

async fn write(
    writes: &mut Writes,
    (path, data): (&str, &Bytes),
    acl: Vec<AclEntry>,
    kind: ZnodeKind,
) -> Result<(), Error> {
    writes.add(path.to_owned(), data.clone(), acl, kind).await?;
    writes.settle().await
}
