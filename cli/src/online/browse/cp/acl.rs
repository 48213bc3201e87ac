//! ACLs on their way to a copy.

use quorate_client::{AclEntry, Perms};

use crate::online::verb::*;

/// Who we are to a server.
pub(super) struct Identities(Option<Vec<(String, String)>>);

impl Identities {
    pub(super) async fn ask(client: &Client) -> Result<Self, Error> {
        match client.who_am_i().await {
            Ok(known) => Ok(Self(Some(known))),
            // Apache ZooKeeper before 3.7.
            Err(error) if error.is(Reason::Unimplemented) => Ok(Self(None)),
            Err(error) => Err(error),
        }
    }

    /// The ACL for a znode until all its children are there, if it would keep us from creating them: we are
    /// let in, and nobody else.
    pub(super) fn opened(&self, acl: &[AclEntry]) -> Option<Vec<AclEntry>> {
        let known = self.0.as_ref()?;
        if known.iter().any(|(scheme, _)| scheme == "super")
            || acl.iter().any(|entry| self.grants(entry))
        {
            return None;
        }
        let perms = Perms::CREATE | Perms::ADMIN;
        let has_proved = known
            .iter()
            .any(|(scheme, _)| scheme != "ip" && scheme != "world");
        let us = match known.iter().find(|(scheme, _)| scheme == "ip") {
            _ if has_proved => AclEntry::new(perms, "auth", ""),
            Some((_, address)) => AclEntry::new(perms, "ip", address),
            None => return None,
        };
        let mut opened = acl.to_vec();
        opened.push(us);
        Some(opened)
    }

    /// Whether the entry lets us create children. Servers name a user without the proof, so only the name is
    /// compared; where that is too much, the children are refused, and said to be.
    fn grants(&self, entry: &AclEntry) -> bool {
        let (scheme, id) = entry.grantee();
        let is_us = |(known, user): &(String, String)| {
            known == scheme
                && (user == id || scheme == "digest" && id.split(':').next() == Some(user))
        };
        let is_ours = self.0.iter().flatten().any(is_us);
        entry.perms.intersects(Perms::CREATE) && (scheme == "world" || is_ours)
    }
}

/// Whether a server has hidden a part of it from us. A copy of that would let nobody in.
pub(in crate::online) fn is_masked(acl: &[AclEntry]) -> bool {
    acl.iter().any(|entry| {
        let (scheme, id) = entry.grantee();
        scheme == "digest" && id.ends_with(":x")
    })
}
