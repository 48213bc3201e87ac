//! ACLs on their way to a copy.

use quorate_client::AclEntry;

/// Whether a server has hidden a part of it from us. A copy of that would let nobody in.
pub(in crate::online) fn is_masked(acl: &[AclEntry]) -> bool {
    acl.iter().any(|entry| {
        let (scheme, id) = entry.grantee();
        scheme == "digest" && id.ends_with(":x")
    })
}
