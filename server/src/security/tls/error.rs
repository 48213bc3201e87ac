//! TLS configuration errors. Each names the file or setting, the problem and the remedy.

use std::io;
use std::path::PathBuf;

use quorate_certificates::duration;
use tokio_rustls::rustls;

use crate::config::{HttpPort, TlsPort, TlsPortSettings};

/// Why credentials cannot be loaded, or why changed files are not used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A key store or trust store cannot be used.
    #[error("{}{role}.location: {}: {}", port.prefix(), path.display(), fault.with_prefix(port.prefix()))]
    Store {
        port: TlsPort,
        role: Role,
        path: PathBuf,
        fault: StoreFault,
    },
    /// None of the configured cipher suites is usable.
    #[error("{}ciphersuites: none of the listed cipher suites is secure and supported: remove the line, or choose \
         from {supported}", port.prefix())]
    CipherSuites { port: TlsPort, supported: String },
    /// The TLS library rejects the settings, or a revocation list cannot be used.
    #[error("{}", explain(*port, source))]
    Refused {
        port: TlsPort,
        source: rustls::Error,
    },
}

/// A complete message, for keys that the released [`TlsError`] and [`TlsPort`] have no variant for.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Described(String);

impl TlsError {
    /// `text` begins with the key at fault.
    pub(super) fn described(port: TlsPort, text: String) -> Self {
        let source = rustls::OtherError(std::sync::Arc::new(Described(text))).into();
        Self::Refused { port, source }
    }

    /// Creates the error for a store whose configuration keys begin with `prefix`.
    pub(super) fn of_store(
        port: TlsPort,
        prefix: &str,
        role: Role,
        path: PathBuf,
        fault: StoreFault,
    ) -> Self {
        if prefix == port.prefix() {
            return Self::Store {
                port,
                role,
                path,
                fault,
            };
        }
        let (path, fault) = (path.display(), fault.with_prefix(prefix));
        Self::described(port, format!("{prefix}{role}.location: {path}: {fault}"))
    }

    /// Makes the message name the keys that `settings` were read from.
    pub(super) fn with_keys_of(self, settings: &TlsPortSettings) -> Self {
        let is_described = matches!(
            self,
            Self::Refused {
                source: rustls::Error::Other(_),
                ..
            }
        );
        if settings.http != Some(HttpPort::Metrics) || is_described {
            return self;
        }
        Self::described(
            settings.port,
            self.to_string().replacen("ssl.", settings.prefix(), 1),
        )
    }
}

/// The purpose of a store file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This server's certificate and key.
    KeyStore,
    /// The certificates used to verify clients and peers.
    TrustStore,
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::KeyStore => "keyStore",
            Self::TrustStore => "trustStore",
        })
    }
}

/// A problem with a key or certificate file. No message reveals a password or key material.
#[derive(Debug, thiserror::Error)]
pub enum StoreFault {
    #[error("cannot be read ({0}): check the path and permissions")]
    Unreadable(io::Error),
    #[error("cannot read the password file {} ({source}): check the path and permissions", path.display())]
    PasswordUnreadable { path: PathBuf, source: io::Error },
    #[error("is larger than {limit_bytes} bytes: check that it is a key store or certificate file")]
    TooLong { limit_bytes: u64 },
    #[error("is empty")]
    Empty,
    #[error(
        "is not in PEM, PKCS12 or JKS format: convert it with keytool -importkeystore -deststoretype pkcs12"
    )]
    UnknownKind,
    #[error("is a damaged {kind} file: check that it was copied completely")]
    Damaged { kind: &'static str },
    #[error("the password is wrong: check {0}.password or {0}.passwordPath")]
    WrongPassword(Role),
    #[error("a password is required: set {0}.password or {0}.passwordPath")]
    PasswordNeeded(Role),
    #[error("uses an unsupported encryption scheme: convert it with {0}")]
    UnknownEncryption(&'static str),
    #[error("contains no certificate")]
    NoCertificate,
    #[error(
        "contains only private key entries and no trusted certificate: use the CA certificate file, or import \
         the CA certificate with keytool -importcert"
    )]
    NothingTrusted,
    #[error("contains no private key{0}")]
    NoKey(String),
    #[error(
        "the private key is damaged or of an unsupported type: use RSA (2048 bits or more), ECDSA (P-256, P-384 \
         or P-521) or Ed25519"
    )]
    UnsupportedKey,
    #[error(
        "no certificate matches the private key: check that the key and the certificate belong together"
    )]
    KeyMismatch,
    #[error("the certificate is damaged")]
    BadCertificate,
    #[error("the certificate expired {} ago: renew it", duration(*seconds))]
    Expired { seconds: i64 },
    #[error(
        "the certificates of all its keys have expired ({certificates}; the latest {} ago): add a valid one",
        duration(*seconds)
    )]
    AllExpired { certificates: usize, seconds: i64 },
    #[error(
        "the certificate of {subject} expires in {} and is due for renewal: replace the file; no restart is needed",
        duration(*seconds)
    )]
    ExpiresSoon { subject: String, seconds: i64 },
    #[error("the certificate is not valid for another {}: check the clock", duration(*seconds))]
    NotYetValid { seconds: i64 },
    #[error(
        "the certificate is valid for {}, but peers connect to this server as {} and will reject it: reissue it \
         with that name in its subjectAltNames",
        one_or_more(has),
        one_or_more(hosts)
    )]
    WrongHost {
        hosts: Vec<String>,
        has: Vec<String>,
    },
    #[error(
        "the certificate is not valid for servers, so clients and peers will reject it: reissue it with \
         serverAuth in its extendedKeyUsage, or without that extension"
    )]
    NotForServers,
    #[error(
        "this server does not trust its own certificate ({0}), so its peers will reject it: add the CA to the \
         trust store of every server first"
    )]
    NotBelieved(String),
}

impl StoreFault {
    /// Formats the message with the port's `prefix` on the configuration keys.
    fn with_prefix(&self, prefix: &str) -> String {
        let text = self.to_string();
        match self {
            Self::WrongPassword(role) | Self::PasswordNeeded(role) => {
                let key = format!("{role}.password");
                text.replace(&key, &format!("{prefix}{key}"))
            }
            _ => text,
        }
    }
}

/// An `Other` error comes from this crate, and its message begins with the configuration key.
fn explain(port: TlsPort, source: &rustls::Error) -> String {
    match source {
        rustls::Error::Other(error) if error.0.is::<Described>() => error.to_string(),
        rustls::Error::Other(error) => format!("{}{error}", port.prefix()),
        error => format!("{}*: {error}", port.prefix()),
    }
}

fn one_or_more(hosts: &[String]) -> String {
    match hosts {
        [] => "no host".to_owned(),
        _ => hosts.join(", "),
    }
}
