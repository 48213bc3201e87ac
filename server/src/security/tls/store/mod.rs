//! Reads key stores and trust stores in PEM, PKCS12 and JKS format.
//!
//! The format is detected from the contents. Since Java 9, `keytool` writes PKCS12 regardless of
//! the file name, so the extension is unreliable.

mod encryption;
mod jks;
mod pem;
mod pkcs12;

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_certificates::der::Malformed;
use quorate_certificates::internal::Pem;
use quorate_certificates::{Certificate, Identity, Purpose, Unusable};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

use super::error::{Role, StoreFault};
use super::expiry::Lives;
use crate::config::{Store, encoding};

/// Maximum file size: several times the size of a browser's CA bundle.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The raw input of a store. Equal values parse to equal contents.
#[derive(PartialEq, Eq)]
pub(super) struct Files {
    bytes: Vec<u8>,
    password: String,
    /// The adjacent `.key` file, for a PEM file that contains only certificates.
    key: Option<Vec<u8>>,
    /// True if the file that holds the key is world-readable.
    is_public: bool,
}

/// The key and certificate chain that this server presents from a key store.
pub(super) struct Shown {
    pub(super) identity: CertifiedKey,
    /// The time, in Unix seconds, from which another certificate in the store is preferred.
    pub(super) better_from: Option<i64>,
    pub(super) lives: Lives,
}

/// The parsed contents of a store.
#[derive(Default)]
struct Contents {
    /// Private keys, or the errors from reading them. Such errors do not affect callers that need
    /// only certificates.
    keys: Vec<Result<PrivateKeyDer<'static>, Fault>>,
    /// Certificates that belong, or may belong, to a key.
    certificates: Vec<CertificateDer<'static>>,
    /// Certificates to use as trust anchors.
    trusted: Vec<CertificateDer<'static>>,
}

/// Why a store cannot be parsed, without the context of which store and password setting are
/// involved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Damaged,
    WrongPassword,
    UnknownEncryption,
}

impl From<Malformed> for Fault {
    fn from(_: Malformed) -> Self {
        Self::Damaged
    }
}

impl Files {
    /// Reads a store's files.
    pub(super) fn read(store: &Store, role: Role) -> Result<Self, StoreFault> {
        let (bytes, mut mode) = read(&store.path)?;
        let password = match &store.password_path {
            Some(path) => password_in(path)?,
            None => store
                .password
                .as_ref()
                .map_or_else(String::new, |secret| secret.expose().to_owned()),
        };
        // A key next to a trust store may be the CA's private key, which must not be read.
        let is_beside = role == Role::KeyStore && pem::is_pem(&bytes) && !pem::has_key(&bytes);
        let beside = is_beside.then(|| read(&store.path.with_extension("key")));
        let key = match beside {
            Some(Ok((key, its_mode))) => {
                mode = its_mode;
                Some(key)
            }
            // A missing key is reported later, when it is needed.
            Some(Err(_)) | None => None,
        };
        Ok(Self {
            bytes,
            password,
            key,
            is_public: mode & 0o004 != 0,
        })
    }

    /// Returns true if the file that holds the key is world-readable.
    pub(super) fn is_public(&self) -> bool {
        self.is_public
    }

    /// Returns false if a part of a PEM file is neither a section nor a comment.
    pub(super) fn is_whole(&self) -> bool {
        !pem::is_pem(&self.bytes) || Pem::new(&self.bytes).is_whole
    }

    /// Selects the key and certificate chain to present. Of several, the valid one that expires
    /// last is chosen. `now` is in Unix seconds.
    pub(super) fn shown(
        &self,
        store: &Store,
        purpose: Purpose,
        now: i64,
    ) -> Result<Shown, StoreFault> {
        let mut contents = self.contents(Role::KeyStore)?;
        if let Some(key) = &self.key {
            let beside = pem::read(key, &self.password);
            contents.keys = beside
                .map_err(|fault| self.explain(fault, "PEM", Role::KeyStore))?
                .keys;
        }
        let is_pem = pem::is_pem(&self.bytes);
        let (keys, faults): (Vec<_>, Vec<_>) = contents.keys.into_iter().partition(Result::is_ok);
        let keys: Vec<PrivateKeyDer<'static>> = keys.into_iter().flatten().collect();
        if keys.is_empty() {
            let kind = if is_pem { "PEM" } else { "key store" };
            let beside = store.path.with_extension("key");
            return Err(match faults.into_iter().find_map(Result::err) {
                Some(fault) => self.explain(fault, kind, Role::KeyStore),
                None if is_pem => {
                    StoreFault::NoKey(format!(", and neither does {}", beside.display()))
                }
                None => StoreFault::NoKey(
                    ": check that it is a key store, not a trust store".to_owned(),
                ),
            });
        }
        if contents.certificates.is_empty() {
            return Err(StoreFault::NoCertificate);
        }
        let chosen = Identity::choose(&keys, &contents.certificates, purpose, now);
        let chosen = chosen.map_err(|unusable| match unusable {
            Unusable::BadCertificate => StoreFault::BadCertificate,
            Unusable::UnsupportedKey => StoreFault::UnsupportedKey,
            Unusable::KeyMismatch => StoreFault::KeyMismatch,
        })?;
        Ok(Shown {
            lives: Lives::new(&chosen.shown.cert, chosen.choices)?,
            identity: chosen.shown,
            better_from: chosen.better_from,
        })
    }

    /// Returns the store's trust anchors.
    pub(super) fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, StoreFault> {
        let contents = self.contents(Role::TrustStore)?;
        // PEM does not record a certificate's purpose. A file with a key and without a CA or
        // self-signed certificate is this server's own identity, not a trust store.
        let may_be_believed = |certificate: &CertificateDer<'_>| {
            Certificate::parse(certificate)
                .is_ok_and(|it| it.is_authority() || it.issuer == it.subject)
        };
        let is_own = !contents.keys.is_empty() && !contents.trusted.iter().any(may_be_believed);
        match (
            contents.trusted.is_empty() || is_own,
            contents.keys.is_empty(),
        ) {
            (false, _) => Ok(contents.trusted),
            (true, false) => Err(StoreFault::NothingTrusted),
            (true, true) => Err(StoreFault::NoCertificate),
        }
    }

    fn contents(&self, role: Role) -> Result<Contents, StoreFault> {
        let bytes = self.bytes.as_slice();
        let (kind, contents) = match bytes {
            [] => return Err(StoreFault::Empty),
            _ if pem::is_pem(bytes) => ("PEM", pem::read(bytes, &self.password)),
            [0xfe, 0xed, 0xfe, 0xed, ..] => ("JKS", jks::read(bytes, &self.password)),
            // JCEKS, a variant of JKS with different encryption.
            [0xce, 0xce, 0xce, 0xce, ..] => return Err(StoreFault::UnknownKind),
            // A single DER certificate, as exported by browsers.
            _ if Certificate::parse(bytes).is_ok() => {
                let certificate = CertificateDer::from(bytes.to_vec());
                let contents = Contents {
                    trusted: vec![certificate],
                    ..Contents::default()
                };
                ("DER", Ok(contents))
            }
            [0x30, ..] => ("PKCS12", pkcs12::read(bytes, &self.password)),
            _ => return Err(StoreFault::UnknownKind),
        };
        contents.map_err(|fault| self.explain(fault, kind, role))
    }

    fn explain(&self, fault: Fault, kind: &'static str, role: Role) -> StoreFault {
        match fault {
            Fault::Damaged => StoreFault::Damaged { kind },
            Fault::WrongPassword if self.password.is_empty() => StoreFault::PasswordNeeded(role),
            Fault::WrongPassword => StoreFault::WrongPassword(role),
            Fault::UnknownEncryption => StoreFault::UnknownEncryption(match kind {
                "PEM" => "openssl pkcs8 -topk8 -v2 aes-256-cbc",
                _ => "keytool -importkeystore -deststoretype pkcs12",
            }),
        }
    }
}

/// The bytes of a file, and its mode.
pub(super) fn read(path: &Path) -> Result<(Vec<u8>, u32), StoreFault> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| {
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        Ok(metadata.permissions().mode())
    });
    let mode = read.map_err(StoreFault::Unreadable)?;
    match bytes.len() as u64 > FILE_BYTES_MAX {
        true => Err(StoreFault::TooLong {
            limit_bytes: FILE_BYTES_MAX,
        }),
        false => Ok((bytes, mode)),
    }
}

/// Reads a password file, stripping the trailing newline that editors add.
fn password_in(path: &Path) -> Result<String, StoreFault> {
    let unreadable = |source| StoreFault::PasswordUnreadable {
        path: path.to_owned(),
        source,
    };
    let bytes = match read(path) {
        Ok((bytes, _)) => bytes,
        Err(StoreFault::Unreadable(source)) => return Err(unreadable(source)),
        Err(_) => return Err(unreadable(io::ErrorKind::FileTooLarge.into())),
    };
    let text = encoding::decode(&bytes)
        .and_then(|text| encoding::check(&text, 1).map(|()| text))
        .map_err(|error| unreadable(io::Error::new(io::ErrorKind::InvalidData, error)))?;
    let line = text.strip_suffix('\n').unwrap_or(&text);
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}
