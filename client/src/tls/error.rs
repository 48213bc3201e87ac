//! Errors of TLS, in terms of files and certificates.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorate_certificates::{Reason, Refusal};
use tokio_rustls::rustls::{self, AlertDescription, InvalidMessage};

use super::pem::{PemRole, PemSource};
use crate::dial::TlsFault;

/// An error from loading TLS certificates or keys.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsOptionsError {
    /// The file is missing, unreadable or larger than 4 MiB.
    #[error("{role}: cannot read {}: {reason}", .file.display())]
    Read {
        /// What the PEM text was supposed to contain.
        role: PemRole,
        /// The path of the file.
        file: PathBuf,
        /// The operating system's error.
        reason: io::Error,
    },
    /// The PEM text contains no certificate.
    #[error(
        "{role}: {file} holds no certificate: it must be PEM, with a line \
         -----BEGIN CERTIFICATE-----"
    )]
    NoCertificate {
        /// What the PEM text was supposed to contain.
        role: PemRole,
        /// The source of the PEM text.
        file: PemSource,
    },
    /// The PEM text contains no private key.
    #[error(
        "client key: {file} holds no private key: it must be PEM, with a line \
         -----BEGIN PRIVATE KEY-----"
    )]
    NoKey {
        /// The source of the PEM text.
        file: PemSource,
    },
    /// The key is encrypted.
    #[error(
        "client key: {file} is encrypted, which is not supported: decrypt it (openssl pkey -in \
         ... -out ...) and restrict read access to the result"
    )]
    EncryptedKey {
        /// The source of the PEM text.
        file: PemSource,
    },
    /// The text is not valid PEM.
    #[error("{role}: {file} is not valid PEM: {fault}")]
    Malformed {
        /// What the PEM text was supposed to contain.
        role: PemRole,
        /// The source of the PEM text.
        file: PemSource,
        /// How the text is malformed.
        fault: PemFault,
    },
    /// A certificate could not be parsed.
    #[error("{role}: {file} has a certificate that cannot be used: {reason}")]
    BadCertificate {
        /// What the PEM text was supposed to contain.
        role: PemRole,
        /// The source of the PEM text.
        file: PemSource,
        /// The TLS library's error.
        reason: Box<dyn Error + Send + Sync>,
    },
    /// The private key is corrupt or of an unsupported type.
    #[error(
        "client key: {file} has a key that is corrupt or of a type that is not supported: use RSA \
         (2048 bits or more), ECDSA (P-256, P-384 or P-521) or Ed25519"
    )]
    UnsupportedKey {
        /// The source of the PEM text.
        file: PemSource,
    },
    /// The private key does not match any of the certificates.
    #[error("client key: {key} is not the key of any certificate in {certificate}")]
    KeyMismatch {
        /// The source of the certificates.
        certificate: PemSource,
        /// The source of the key.
        key: PemSource,
    },
    /// The configured server name is not a valid host name or IP address.
    #[error("{name:?} is not a valid TLS server name: use a host name or an IP address")]
    BadServerName {
        /// The name that was given.
        name: String,
    },
}

/// How a PEM text is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PemFault {
    /// A section has no END line; the text may be truncated.
    #[error("a section has no END line; the text may be truncated")]
    NoEnd,
    /// A BEGIN line is malformed; line breaks may have been lost.
    #[error("a BEGIN line is malformed; line breaks may have been lost")]
    BadBegin,
    /// A section is not valid base64.
    #[error("a section is not base64")]
    NotBase64,
}

/// Translates an error of the library for someone who configures a client. `shown` says whether we
/// have a certificate to show.
pub(super) fn fault(error: &rustls::Error, shown: bool) -> TlsFault {
    if let Some(refusal) = quorate_certificates::take(error) {
        return certificate_fault(refusal);
    }
    match error {
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => TlsFault::NotTls,
        rustls::Error::AlertReceived(alert) => alert_fault(*alert, shown),
        other => failed(other),
    }
}

fn certificate_fault(refusal: Refusal) -> TlsFault {
    match refusal.reason {
        Reason::UnknownIssuer => TlsFault::UnknownIssuer,
        Reason::Expired { seconds } => TlsFault::Expired {
            ago: Some(Duration::from_secs(seconds.unsigned_abs())),
        },
        Reason::NotYetValid { .. } => TlsFault::NotYetValid,
        Reason::WrongHost { host, has } => TlsFault::WrongName {
            name: host,
            presented: has,
        },
        _ => TlsFault::NotBelieved {
            reason: refusal.to_string(),
        },
    }
}

fn alert_fault(alert: AlertDescription, shown: bool) -> TlsFault {
    use AlertDescription as Alert;

    let name = || format!("{alert:?}");
    match alert {
        Alert::CertificateRequired => TlsFault::ClientCertificateRequired,
        // What Java's servers say in TLS 1.2. Others say handshake_failure, which may be anything.
        Alert::BadCertificate if !shown => TlsFault::ClientCertificateRequired,
        Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateRevoked
        | Alert::CertificateExpired
        | Alert::CertificateUnknown
        | Alert::UnknownCA
        | Alert::AccessDenied
            if shown =>
        {
            TlsFault::ClientCertificateRefused { alert: name() }
        }
        _ => TlsFault::Alert { alert: name() },
    }
}

fn failed(error: &rustls::Error) -> TlsFault {
    TlsFault::Failed {
        source: io::Error::new(io::ErrorKind::InvalidData, error.clone()),
    }
}
