//! Path validation from a peer's certificate to a trusted certificate (RFC 5280, section 6).
//!
//! The rules are those of Java's PKIX validator, as ZooKeeper's servers and clients use it.
//! [`Rules::takes_unsafe`] controls the unsafe cases that Java accepts: forgeable signatures, a CA
//! that signs for a purpose that its own certificate does not allow, and names that violate the
//! trusted certificate's own name constraints.
//!
//! `rustls-webpki` builds and verifies the path first. A path that it accepts must also pass the `check_` functions,
//! because webpki ignores, for example, a CA's `keyUsage` and name constraints on a common name. [`Search`] handles the
//! remaining chains: it finds the paths that only Java accepts, and the reason for a refusal.

use std::time::Duration;

use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::algorithms::{self, Signature};
use crate::certificate::{Certificate, Purpose};
use crate::constraints::Constraints;
use crate::der::Malformed;
use crate::names::are_same;
use crate::policies;
use crate::refusal::{Reason, Refusal, number};

/// The maximum number of intermediate CAs in a path. Real chains have at most three.
const AUTHORITIES_MAX: usize = 8;
/// The maximum number of signature verifications that an unauthenticated peer can trigger.
const SIGNATURES_MAX: usize = 24;

/// The parameters of a validation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) purpose: Purpose,
    /// Seconds since 1970.
    pub(crate) now: i64,
    pub(crate) takes_unsafe: bool,
}

/// Finds a valid path from `shown` to one of `trusted`, using the intermediates in `others`.
pub(crate) fn find<'a>(
    rules: Rules,
    shown: Certificate<'a>,
    others: &[Certificate<'a>],
    trusted: &[Certificate<'a>],
) -> Result<(), Refusal> {
    check_last(rules, &shown)?;
    if let Some((root, path)) = webpki_path(rules, shown, others, trusted)
        && path
            .iter()
            .skip(1)
            .all(|it| check_authority(rules, it).is_ok())
        && check_path(rules, &root, &path).is_ok()
    {
        return Ok(());
    }
    let mut search = Search {
        rules,
        others,
        trusted,
        signatures: 0,
    };
    search.climb(&mut vec![shown])
}

/// Returns the trusted certificate and the path, starting with `shown`, if webpki accepts the chain.
///
/// webpki allows 200,000 search steps, too many for an unauthenticated peer. It therefore gets only chains that do not
/// branch and that are within the limits of [`Search`].
pub(crate) fn webpki_path<'a>(
    rules: Rules,
    shown: Certificate<'a>,
    others: &[Certificate<'a>],
    trusted: &[Certificate<'a>],
) -> Option<(Certificate<'a>, Vec<Certificate<'a>>)> {
    if others.len() > AUTHORITIES_MAX {
        return None;
    }
    let mut roots: Vec<Certificate<'a>> = Vec::new();
    for certificate in others.iter().chain([&shown]) {
        let is_issuer = |it: &&Certificate<'a>| are_same(it.subject, certificate.issuer);
        roots.extend(trusted.iter().filter(is_issuer));
        if others.iter().filter(is_issuer).count() > 1
            || roots.len() + others.len() > SIGNATURES_MAX
        {
            return None;
        }
    }
    let encoded = |it: &Certificate<'a>| CertificateDer::from(it.whole);
    let encoded_roots: Vec<_> = roots.iter().map(encoded).collect();
    let (anchors, roots): (Vec<_>, Vec<_>) = encoded_roots
        .iter()
        .zip(roots)
        .filter_map(|(encoded, root)| Some((anchor_from_trusted_cert(encoded).ok()?, root)))
        .unzip();
    let intermediates: Vec<_> = others.iter().map(encoded).collect();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(rules.now.try_into().ok()?));
    let usage = match rules.purpose {
        Purpose::Server => KeyUsage::server_auth(),
        Purpose::Client => KeyUsage::client_auth(),
    };
    let leaf = encoded(&shown);
    let leaf = EndEntityCert::try_from(&leaf).ok()?;
    let verified = leaf
        .verify_for_usage(
            algorithms::KNOWN.all,
            &anchors,
            &intermediates,
            now,
            usage,
            None,
            None,
        )
        .ok()?;
    let mut path = vec![shown];
    for intermediate in verified.intermediate_certificates() {
        path.push(*others.iter().find(|it| *it.whole == *intermediate.der())?);
    }
    let (_, root) = anchors
        .iter()
        .zip(roots)
        .find(|(it, _)| *it == verified.anchor())?;
    Some((root, path))
}

struct Search<'a, 's> {
    rules: Rules,
    others: &'s [Certificate<'a>],
    trusted: &'s [Certificate<'a>],
    signatures: usize,
}

impl<'a> Search<'a, '_> {
    /// Extends `path`, which is valid so far, from its last certificate to a trusted one.
    fn climb(&mut self, path: &mut Vec<Certificate<'a>>) -> Result<(), Refusal> {
        let last = path[path.len() - 1];
        let mut refusal = Refusal::new(&last, Reason::UnknownIssuer);
        let mut note = |found: Refusal| {
            if refusal.reason == Reason::UnknownIssuer {
                refusal = found;
            }
        };
        let issuers = |all: &'_ [Certificate<'a>]| -> Vec<Certificate<'a>> {
            let issuers = all.iter().filter(|it| are_same(it.subject, last.issuer));
            issuers.copied().collect()
        };
        for trusted in issuers(self.trusted) {
            let checked = self.check_signature(&trusted, &last);
            match checked.and_then(|()| check_path(self.rules, &trusted, path)) {
                Ok(()) => return Ok(()),
                Err(found) => note(found),
            }
        }
        if path.len() > AUTHORITIES_MAX {
            return Err(refusal);
        }
        for next in issuers(self.others) {
            let is_same =
                |it: &Certificate<'_>| it.subject == next.subject && it.key.whole == next.key.whole;
            if path.iter().any(is_same) {
                continue;
            }
            let checked = check_authority(self.rules, &next);
            let checked = checked.and_then(|()| self.check_signature(&next, &last));
            let found = checked.and_then(|()| {
                path.push(next);
                let found = self.climb(path);
                path.pop();
                found
            });
            match found {
                Ok(()) => return Ok(()),
                Err(found) => note(found),
            }
        }
        Err(refusal)
    }

    fn check_signature(
        &mut self,
        issuer: &Certificate<'_>,
        certificate: &Certificate<'_>,
    ) -> Result<(), Refusal> {
        self.signatures += 1;
        if self.signatures > SIGNATURES_MAX {
            return Err(Refusal::new(certificate, Reason::UnknownIssuer));
        }
        let reason = match algorithms::signature(&issuer.key, certificate) {
            Signature::Good => return Ok(()),
            Signature::Weak if self.rules.takes_unsafe => return Ok(()),
            Signature::Weak => Reason::WeakSignature,
            Signature::Wrong => Reason::OtherIssuer,
            Signature::Unsupported => Reason::UnsupportedSignature {
                algorithm: algorithms::name(certificate.signature_algorithm),
            },
        };
        Err(Refusal::new(certificate, reason))
    }
}

/// Runs the checks that apply to every certificate except the trusted one.
fn check_any(rules: Rules, certificate: &Certificate<'_>) -> Result<(), Refusal> {
    let refuse = |reason| Err(Refusal::new(certificate, reason));
    if rules.now < certificate.not_before {
        return refuse(Reason::NotYetValid {
            seconds: certificate.not_before - rules.now,
        });
    }
    if rules.now > certificate.not_after {
        return refuse(Reason::Expired {
            seconds: rules.now - certificate.not_after,
        });
    }
    match certificate.not_understood() {
        None => Ok(()),
        Some(extension) => refuse(Reason::NotUnderstood {
            extension: number(extension),
        }),
    }
}

/// Checks the peer's own certificate, which is allowed to be a CA certificate.
fn check_last(rules: Rules, certificate: &Certificate<'_>) -> Result<(), Refusal> {
    check_any(rules, certificate)?;
    let checks = [
        (
            certificate.is_for(rules.purpose),
            Reason::WrongPurpose(rules.purpose),
        ),
        (
            Ok(algorithms::can_prove(&certificate.key)),
            Reason::UnsupportedKey,
        ),
    ];
    for (holds, reason) in checks {
        demand(certificate, holds, reason)?;
    }
    Ok(())
}

/// Checks an intermediate CA certificate.
fn check_authority(rules: Rules, certificate: &Certificate<'_>) -> Result<(), Refusal> {
    check_any(rules, certificate)?;
    demand(certificate, certificate.may_sign(), Reason::NoAuthority)
}

fn demand(
    certificate: &Certificate<'_>,
    holds: Result<bool, Malformed>,
    reason: Reason,
) -> Result<(), Refusal> {
    match holds {
        Ok(true) => Ok(()),
        Ok(false) => Err(Refusal::new(certificate, reason)),
        Err(Malformed) => Err(Refusal::new(certificate, Reason::Malformed)),
    }
}

/// Checks the constraints that CAs impose on the certificates below them. `path` starts with the
/// peer's certificate.
fn check_path(
    rules: Rules,
    trusted: &Certificate<'_>,
    path: &[Certificate<'_>],
) -> Result<(), Refusal> {
    let mut authorities_below = 0;
    for (at, authority) in path.iter().enumerate().skip(1) {
        let below = &path[..at];
        let length = authority.authority().map(Option::flatten);
        let fits = length.map(|length| length.is_none_or(|length| authorities_below <= length));
        demand(authority, fits, Reason::TooFarBelow)?;
        if !is_self_issued(authority) {
            authorities_below += 1;
        }
        check_names(rules, authority, below)?;
        if !rules.takes_unsafe {
            let reason = Reason::AuthorityForOthers {
                authority: Refusal::new(authority, Reason::Malformed).subject,
            };
            demand(&path[0], authority.has_purpose(rules.purpose), reason)?;
        }
    }
    if !rules.takes_unsafe {
        check_names(rules, trusted, path)?;
    }
    let from_above: Vec<Certificate<'_>> = path.iter().rev().copied().collect();
    demand(
        &path[0],
        policies::are_in_order(&from_above),
        Reason::NoPolicy,
    )
}

fn check_names(
    rules: Rules,
    authority: &Certificate<'_>,
    below: &[Certificate<'_>],
) -> Result<(), Refusal> {
    let malformed = |_| Refusal::new(authority, Reason::Malformed);
    let constraints = Constraints::of(authority).map_err(malformed)?;
    if constraints.is_empty() {
        return Ok(());
    }
    for (at, certificate) in below.iter().enumerate() {
        let is_last = at == 0;
        if is_last || !is_self_issued(certificate) {
            let reason = Reason::OutsideOfConstraints {
                authority: Refusal::new(authority, Reason::Malformed).subject,
            };
            let is_host = is_last && rules.purpose == Purpose::Server;
            demand(certificate, constraints.allow(certificate, is_host), reason)?;
        }
    }
    Ok(())
}

/// Returns true if the subject equals the issuer, as in a CA key rollover.
fn is_self_issued(certificate: &Certificate<'_>) -> bool {
    are_same(certificate.subject, certificate.issuer)
}
