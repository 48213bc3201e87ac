//! The revocation lists in effect on one port.
//!
//! A list that disappears from the file is kept, whatever its dates, until the file has a later edition of it, its root CA
//! leaves the trust store, or the server restarts. The kept lists are bounded by the issuers that the file has had.

use quorate_certificates::internal::RevocationList;
use quorate_certificates::{Certificate, Restrictions, Revoked, subject_of};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::crl_file::{self, CrlFile};
use super::error::TlsError;
use crate::config::TlsPortSettings;

#[derive(Debug, Default)]
pub(super) struct Revocations {
    entries: Vec<Entry>,
    /// The number of certificates and keys in the file that is in effect.
    other_sections: usize,
    /// Why a list is probably missing, for `quorate health`.
    pub(super) warning: Option<String>,
    /// The last warning in the log, which also has weaker signs of a missing list.
    logged: Option<String>,
}

#[derive(Debug)]
struct Entry {
    list: RevocationList,
    /// Whether the issuer has been a root CA in the trust store. Any other issuer may be an intermediate that clients send, so
    /// its absence from the store proves nothing.
    is_from_root: bool,
    is_lost: bool,
}

impl Revocations {
    /// Puts the file of `settings`, if any, into effect. Returns true if the revocations have changed.
    ///
    /// # Errors
    ///
    /// The file is unusable, and nothing has changed; or it lacks a list, and its other lists are in effect.
    pub(super) fn load(
        &mut self,
        settings: &TlsPortSettings,
        restrictions: &Restrictions,
        trusted: &[CertificateDer<'_>],
    ) -> Result<bool, TlsError> {
        let Some(path) = &settings.crl_file else {
            return Ok(false);
        };
        let prefix = settings.crl_prefix.unwrap_or(settings.prefix());
        let located = |text: String| format!("{prefix}crlFile: {}: {text}", path.display());
        let error = |text| TlsError::described(settings.port, located(text));
        let lists_before = self.entries.iter().filter(|it| !it.is_lost).count();
        let file = crl_file::read(path, lists_before).map_err(error)?;
        let misplaced = ca_without_list(&file.certificates, &file).map(|name| {
            format!(
                "has the certificate of {name} in place of that CA's revocation list: download the list again, or remove the \
                 certificate if that CA has no list"
            )
        });
        let doubt = doubt(&file, trusted);
        let cas: Vec<_> = trusted
            .iter()
            .filter_map(|it| Certificate::parse(it).ok())
            .collect();
        // If one issuer had several lists, only the counts show the loss, and not which list to keep.
        let is_replaced = |it: &Entry| file.lists.iter().any(|list| list.replaces(&it.list, &cas));
        if file.lists.len() < lists_before
            && file.other_sections > self.other_sections
            && self.entries.iter().all(|it| it.is_lost || is_replaced(it))
        {
            let text = "a certificate or a key has taken the place of a revocation list: download the list again";
            return Err(error(text.to_owned()));
        }
        self.other_sections = file.other_sections;
        self.merge(file.lists, &cas);
        let has_changed = restrictions.set_revoked(self.revoked());

        let lost = self
            .entries
            .iter()
            .filter(|it| it.is_lost)
            .map(|it| &it.list);
        // Removing the list of an issuer outside the trust store may be deliberate, so that alone is only a warning.
        let (certain, possible): (Vec<_>, Vec<_>) =
            lost.partition(|list| misplaced.is_some() || cas.iter().any(|ca| list.is_from(ca)));
        let possible = describe_loss(
            &possible,
            "if that CA is retired, restart the server to clear this warning",
        );
        self.warning = possible.or(file.warning).map(located);
        let loss = describe_loss(
            &certain,
            "if that CA is retired, remove its certificate too",
        );
        if let Some(loss) = loss.or(misplaced) {
            return Err(error(loss));
        }
        let logged = self.warning.clone().or(doubt.map(located));
        if let Some(warning) = logged.as_ref().filter(|_| logged != self.logged) {
            tracing::warn!("{warning}");
        }
        self.logged = logged;
        Ok(has_changed)
    }

    /// Replaces the entries with `lists` and the lost lists that must be kept.
    fn merge(&mut self, lists: Vec<RevocationList>, cas: &[Certificate<'_>]) {
        let mut earlier = std::mem::take(&mut self.entries);
        for list in lists {
            let is_from_root = earlier
                .iter()
                .any(|it| it.is_from_root && list.replaces(&it.list, cas))
                || cas
                    .iter()
                    .any(|ca| ca.subject == ca.issuer && list.is_from(ca));
            earlier.retain(|it| !list.replaces(&it.list, cas));
            self.entries.push(Entry {
                list,
                is_from_root,
                is_lost: false,
            });
        }
        earlier.retain(|it| !it.is_from_root || cas.iter().any(|ca| it.list.is_from(ca)));
        self.entries.extend(earlier.into_iter().map(|it| Entry {
            is_lost: true,
            ..it
        }));
    }

    fn revoked(&self) -> Revoked {
        let mut revoked = Revoked::default();
        for entry in &self.entries {
            match entry.is_lost {
                // The CA's successor may use the same serial numbers.
                true => revoked.add_for_its_issuer(entry.list.clone()),
                false => revoked.add_for_all_issuers(&entry.list),
            }
        }
        revoked
    }
}

fn describe_loss(lists: &[&RevocationList], alternative: &str) -> Option<String> {
    let issuers: Vec<String> = lists.iter().map(|list| list.issuer()).collect();
    (!issuers.is_empty()).then(|| {
        format!(
            "has lost the revocation list of {}, which applies beside the file's other lists only until a restart: put the \
             list back; {alternative}",
            issuers.join(" and ")
        )
    })
}

/// Describes a sign of a missing list that a correct file can have too.
fn doubt(file: &CrlFile, trusted: &[CertificateDer<'_>]) -> Option<String> {
    if file.other_sections > 0 {
        let text = "has a certificate or a key, which may have taken the place of a revocation list: keep only lists in this file";
        return Some(text.to_owned());
    }
    ca_without_list(trusted, file).map(|name| {
        format!("has no revocation list of the trusted CA {name}, so a list may be missing: add it, even if it is empty")
    })
}

/// Returns the subject of the first CA among `certificates` that has no list in `file`.
fn ca_without_list(certificates: &[CertificateDer<'_>], file: &CrlFile) -> Option<String> {
    let found = certificates.iter().find(|it| {
        Certificate::parse(it)
            .is_ok_and(|ca| ca.is_authority() && !file.lists.iter().any(|list| list.is_from(&ca)))
    });
    subject_of(found?)
}
