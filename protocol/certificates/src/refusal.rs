//! Explains why a certificate was rejected: which certificate, what is wrong, and how to fix it.
//!
//! The TLS library's error, which determines the alert sent to the peer, carries only the kind of
//! failure. The details are therefore kept in a thread-local for the code that receives that error:
//! see [`take`].

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use tokio_rustls::rustls::{self, CertificateError, OtherError};

use crate::certificate::{Certificate, Purpose};
use crate::subject::{dotted, printed};

/// Why a certificate was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The subject's name, or empty if it cannot be parsed.
    pub subject: String,
    /// The issuer's name.
    pub issuer: String,
    pub reason: Reason,
    /// The setting that would make this certificate acceptable, if there is one.
    pub setting: Option<&'static str>,
}

/// What is wrong with a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    Malformed,
    /// No certification path ends at a trusted certificate.
    UnknownIssuer,
    /// A certificate with the issuer's name exists, but its key does not verify the signature.
    OtherIssuer,
    Expired {
        seconds: i64,
    },
    NotYetValid {
        seconds: i64,
    },
    WrongHost {
        host: String,
        has: Vec<String>,
    },
    WrongPurpose(Purpose),
    /// The certificate signed another one but is not a CA certificate.
    NoAuthority,
    TooFarBelow,
    /// A CA's name constraints do not permit one of the certificate's names.
    OutsideOfConstraints {
        authority: String,
    },
    NoPolicy,
    NotUnderstood {
        extension: String,
    },
    /// The signature uses SHA-1 or a short key.
    WeakSignature,
    UnsupportedSignature {
        algorithm: String,
    },
    UnsupportedKey,
    /// The `extendedKeyUsage` of a CA in the chain excludes this purpose.
    AuthorityForOthers {
        authority: String,
    },
    /// A revocation list contains the certificate's serial number.
    Revoked,
    /// The certificate has none of the `allowed` names of this `kind`.
    NotAllowed {
        kind: &'static str,
        allowed: Vec<String>,
    },
}

impl Refusal {
    pub(crate) fn new(certificate: &Certificate<'_>, reason: Reason) -> Self {
        Self {
            subject: printed(certificate.subject).unwrap_or_default(),
            issuer: printed(certificate.issuer).unwrap_or_default(),
            reason,
            setting: None,
        }
    }

    pub(crate) fn malformed() -> Self {
        Self {
            subject: String::new(),
            issuer: String::new(),
            reason: Reason::Malformed,
            setting: None,
        }
    }

    /// Converts to the TLS library's error, which alerts the peer. Stores the details for [`take`].
    pub(crate) fn into_error(self) -> rustls::Error {
        let error = match self.reason {
            Reason::Malformed => CertificateError::BadEncoding,
            Reason::UnknownIssuer | Reason::OtherIssuer => CertificateError::UnknownIssuer,
            Reason::Expired { .. } => CertificateError::Expired,
            Reason::NotYetValid { .. } => CertificateError::NotValidYet,
            Reason::WrongHost { .. } => CertificateError::NotValidForName,
            Reason::WrongPurpose(_) => CertificateError::InvalidPurpose,
            Reason::Revoked => CertificateError::Revoked,
            Reason::NotUnderstood { .. } => CertificateError::UnhandledCriticalExtension,
            _ => CertificateError::Other(OtherError(Arc::new(self.clone()))),
        };
        LAST.with_borrow_mut(|last| *last = Some(self));
        error.into()
    }
}

thread_local! {
    static LAST: RefCell<Option<Refusal>> = const { RefCell::new(None) };
}

/// Returns the details of an error that the TLS library has just returned, or `None` if it is not a
/// certificate error. Must be called on the same thread, with no `.await` in between.
pub fn take(error: &rustls::Error) -> Option<Refusal> {
    match error {
        rustls::Error::InvalidCertificate(_) => LAST.take(),
        _ => None,
    }
}

impl std::error::Error for Refusal {}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&*self.subject, &*self.issuer) {
            ("", "") => f.write_str("the certificate ")?,
            ("", issuer) => write!(f, "the certificate without a subject, signed by {issuer}, ")?,
            (subject, _) => write!(f, "the certificate of {subject} ")?,
        }
        self.explain(f)?;
        match self.setting {
            Some(setting) => write!(f, " (or trust it anyway with {setting})"),
            None => Ok(()),
        }
    }
}

impl Refusal {
    fn explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reason {
            Reason::Malformed => f.write_str("cannot be parsed: issue a new certificate"),
            Reason::UnknownIssuer => write!(
                f,
                "is signed by {}, which does not chain to a trusted CA: add the CA certificate to the trust \
                 store or, if it is already there, present the intermediate certificates as well",
                match &*self.issuer {
                    "" => "an unnamed issuer",
                    issuer => issuer,
                }
            ),
            Reason::OtherIssuer => write!(
                f,
                "has a signature that does not match the known certificate of its issuer, {}: if the CA has a \
                 new certificate, add it to the trust store",
                self.issuer
            ),
            Reason::Expired { seconds } => {
                write!(f, "expired {} ago: renew it", duration(*seconds))
            }
            Reason::NotYetValid { seconds } => write!(
                f,
                "is not valid for another {}: check the clocks on both hosts",
                duration(*seconds)
            ),
            Reason::WrongHost { host, has } => {
                match has.is_empty() {
                    true => write!(f, "is valid for no host name")?,
                    false => write!(f, "is valid for {}", has.join(", "))?,
                }
                write!(
                    f,
                    ", not for {host}: connect with a name in the certificate, or reissue it with {host} in its \
                     subjectAltNames"
                )
            }
            Reason::WrongPurpose(purpose) => {
                let (who, usage) = match purpose {
                    Purpose::Server => ("servers", "serverAuth"),
                    Purpose::Client => ("clients", "clientAuth"),
                };
                write!(
                    f,
                    "is not valid for {who}: reissue it with {usage} in its extendedKeyUsage, or without that \
                     extension"
                )
            }
            Reason::NoAuthority => f.write_str(
                "signed another certificate but is not a CA certificate: sign with a certificate that has \
                 CA:TRUE in its basicConstraints, and keyCertSign in its keyUsage if that extension is present",
            ),
            Reason::TooFarBelow => f.write_str(
                "has more intermediate CAs below it than the pathlen in its basicConstraints allows: sign with a \
                 CA higher in the chain",
            ),
            Reason::OutsideOfConstraints { authority } => write!(
                f,
                "has a name that the nameConstraints of {authority} do not permit: reissue it with permitted \
                 names, or use another CA"
            ),
            Reason::Revoked => f.write_str("is in the revocation list: issue a new certificate"),
            Reason::NotAllowed { kind, allowed } => write!(
                f,
                "has none of the allowed {kind} ({}): reissue it with one of them, or allow its name",
                allowed.join(", ")
            ),
            Reason::NoPolicy => f.write_str(
                "has none of the certificatePolicies that a CA in its chain requires: reissue it with a required \
                 policy",
            ),
            Reason::NotUnderstood { extension } => write!(
                f,
                "has an unsupported critical extension ({extension}): reissue it without that extension"
            ),
            Reason::WeakSignature => f.write_str(
                "is signed with SHA-1 or with a key shorter than 2048 bits, so it can be forged: reissue it with \
                 SHA-256 and a longer key",
            ),
            Reason::UnsupportedSignature { algorithm } => write!(
                f,
                "uses an unsupported signature algorithm ({algorithm}): reissue it with RSA, ECDSA or Ed25519, \
                 and SHA-256"
            ),
            Reason::UnsupportedKey => f.write_str(
                "has an unsupported key type: use RSA (2048 bits or more), ECDSA (P-256, P-384 or P-521) or Ed25519",
            ),
            Reason::AuthorityForOthers { authority } => write!(
                f,
                "is signed by {authority}, whose own extendedKeyUsage excludes this use: use another CA"
            ),
        }
    }
}

/// Formats the OID of an algorithm or extension in dotted notation.
pub(crate) fn number(identifier: &[u8]) -> String {
    dotted(identifier).unwrap_or_else(|| "unknown OID".to_owned())
}

/// Formats a duration in whole minutes, hours or days.
pub fn duration(seconds: i64) -> String {
    let hours = seconds / 3600;
    match hours {
        0 => format!("{} minutes", seconds / 60),
        1..48 => format!("{hours} hours"),
        _ => format!("{} days", hours / 24),
    }
}
