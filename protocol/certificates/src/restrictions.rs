//! Restrictions on certificates that a trusted CA has signed: revocation lists and allowed names, with etcd's rules.

use std::collections::HashSet;
use std::sync::{PoisonError, RwLock};

use crate::certificate::Certificate;
use crate::der::Malformed;
use crate::names::common_name_of;
use crate::refusal::{Reason, Refusal};
use crate::revocation_list::{RevocationList, without_padding};

/// The serial numbers in certificate revocation lists (RFC 5280, section 5.1).
///
/// A list comes from the operator and can only reject certificates, so its signature, issuer and dates are not checked.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Revoked {
    serials: HashSet<Vec<u8>>,
    /// Lists that apply only to the certificates of their own issuer.
    scoped: Vec<RevocationList>,
}

impl Revoked {
    /// Adds the serial numbers of one list in DER, which must be all of `bytes`.
    ///
    /// # Errors
    ///
    /// [`Malformed`]: the bytes are not a complete revocation list.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        self.add_for_all_issuers(&RevocationList::parse(bytes)?);
        Ok(())
    }

    #[doc(hidden)]
    pub fn add_for_all_issuers(&mut self, list: &RevocationList) {
        self.serials.extend(list.serials.iter().cloned());
    }

    #[doc(hidden)]
    pub fn add_for_its_issuer(&mut self, list: RevocationList) {
        self.scoped.push(list);
    }

    fn contains(&self, certificate: &Certificate<'_>) -> bool {
        self.serials.contains(without_padding(certificate.serial))
            || self.scoped.iter().any(|list| list.revokes(certificate))
    }
}

/// What a certificate must satisfy in addition to being trusted. The default restricts nothing.
#[derive(Debug, Default)]
pub struct Restrictions {
    common_names: Vec<String>,
    hosts: Vec<String>,
    revoked: RwLock<Revoked>,
}

impl Restrictions {
    /// A certificate must have one of the `common_names`, and one of the `hosts`. An empty list allows any name.
    pub fn new(common_names: Vec<String>, hosts: Vec<String>) -> Self {
        Self {
            common_names,
            hosts,
            revoked: RwLock::default(),
        }
    }

    /// Replaces the revoked certificates for all later handshakes. Returns true if they have changed.
    pub fn set_revoked(&self, revoked: Revoked) -> bool {
        let mut current = self.revoked.write().unwrap_or_else(PoisonError::into_inner);
        let has_changed = *current != revoked;
        *current = revoked;
        has_changed
    }

    /// `others` are the certificates that were presented with `shown`.
    pub(crate) fn check(
        &self,
        shown: &Certificate<'_>,
        others: &[Certificate<'_>],
    ) -> Result<(), Refusal> {
        let revoked = self.revoked.read().unwrap_or_else(PoisonError::into_inner);
        let mut chain = std::iter::once(shown).chain(others);
        if let Some(found) = chain.find(|it| revoked.contains(it)) {
            return Err(Refusal::new(found, Reason::Revoked));
        }
        let not_allowed = |kind, allowed: &[String]| {
            let allowed = allowed.to_vec();
            Err(Refusal::new(shown, Reason::NotAllowed { kind, allowed }))
        };
        if !self.common_names.is_empty()
            && !common_name_of(shown.whole).is_some_and(|name| self.common_names.contains(&name))
        {
            return not_allowed("common names", &self.common_names);
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|host| shown.names_host(host)) {
            return not_allowed("host names", &self.hosts);
        }
        Ok(())
    }
}
