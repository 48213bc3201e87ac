//! The trust store, and the verifiers for client and server certificates.
//!
//! A certificate that is itself in the trust store is accepted regardless of its extensions, even
//! after it has expired: the key is what is trusted, and ZooKeeper servers keep running with such
//! certificates. Any other certificate needs a certification path to the store: see `path`. The
//! handshake signature is always verified, and so is the host name if that check is enabled.

use std::collections::HashSet;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::verify_tls13_signature_with_raw_key;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

use crate::algorithms;
use crate::certificate::{Certificate, Purpose};
use crate::der::Malformed;
use crate::path::{self, Rules};
use crate::refusal::{Reason, Refusal};
use crate::restrictions::Restrictions;

/// The maximum total size of the issuer names sent to clients. The list must fit a 16-bit length
/// field. A longer list is omitted, since clients with one certificate do not need it.
const ISSUERS_BYTES_MAX: usize = 32 << 10;

/// The policy for unsafe certificates that Java accepts: those with a forgeable signature, or that
/// the CA's own certificate forbids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsafe {
    Believed,
    /// Reject them. Error messages name `setting` as the way to accept them.
    Refused {
        setting: &'static str,
    },
}

/// The certificates of a trust store.
#[derive(Debug)]
pub struct Trust {
    /// The CA certificates.
    authorities: Vec<CertificateDer<'static>>,
    /// Every certificate in the store that could be parsed.
    certificates: HashSet<CertificateDer<'static>>,
    /// The acceptable issuers. A client with several certificates uses this list to choose one.
    issuers: Vec<DistinguishedName>,
    not_safe: Unsafe,
    /// The number of certificates that could not be parsed.
    left_out: usize,
    restrictions: Arc<Restrictions>,
    /// Every certificate counts as trusted.
    trusts_all: bool,
}

impl Trust {
    /// Builds a trust store, skipping certificates that cannot be parsed.
    pub fn new(
        certificates: impl IntoIterator<Item = CertificateDer<'static>>,
        not_safe: Unsafe,
    ) -> Self {
        let mut trust = Self {
            authorities: Vec::new(),
            certificates: HashSet::new(),
            issuers: Vec::new(),
            not_safe,
            left_out: 0,
            restrictions: Arc::default(),
            trusts_all: false,
        };
        for certificate in certificates {
            let Ok(fields) = Certificate::parse(&certificate) else {
                trust.left_out += 1;
                continue;
            };
            let signer = match fields.is_authority() {
                true => fields.subject,
                false => fields.issuer,
            };
            trust.issuers.push(DistinguishedName::in_sequence(signer));
            if fields.is_authority() {
                trust.authorities.push(certificate.clone());
            }
            trust.certificates.insert(certificate);
        }
        let bytes: usize = trust.issuers.iter().map(|it| it.as_ref().len()).sum();
        if bytes > ISSUERS_BYTES_MAX {
            trust.issuers.clear();
        }
        trust
    }

    /// Trusts every certificate, for connections that are encrypted but not authenticated.
    #[doc(hidden)]
    pub fn unauthenticated() -> Self {
        Self {
            trusts_all: true,
            ..Self::new([], Unsafe::Believed)
        }
    }

    /// Also rejects certificates that violate `restrictions`, including those in the trust store.
    #[doc(hidden)]
    #[must_use]
    pub fn restricted(self, restrictions: Arc<Restrictions>) -> Self {
        Self {
            restrictions,
            ..self
        }
    }

    /// Returns true if the store has no certificates.
    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    /// Returns the number of certificates that could not be parsed.
    pub fn left_out(&self) -> usize {
        self.left_out
    }

    /// Verifies the certificate `shown`, using `others` as intermediates.
    ///
    /// # Errors
    ///
    /// [`Refusal`] with the reason if the certificate is rejected.
    pub fn check(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let is_trusted = self.trusts_all || self.certificates.contains(shown);
        let shown = parse(shown)?;
        let others: Vec<_> = others.iter().filter_map(|it| parse(it).ok()).collect();
        self.restrictions.check(&shown, &others)?;
        if is_trusted {
            return Ok(());
        }
        let trusted: Vec<_> = self
            .authorities
            .iter()
            .filter_map(|it| parse(it).ok())
            .collect();
        let rules = Rules {
            purpose,
            now: i64::try_from(now.as_secs()).unwrap_or(i64::MAX),
            takes_unsafe: self.not_safe == Unsafe::Believed,
        };
        let found = path::find(rules, shown, &others, &trusted);
        found.map_err(|refusal| {
            let lenient = Rules {
                takes_unsafe: true,
                ..rules
            };
            let is_unsafe = || path::find(lenient, shown, &others, &trusted).is_ok();
            match self.not_safe {
                Unsafe::Refused { setting } if is_unsafe() => Refusal {
                    setting: Some(setting),
                    ..refusal
                },
                _ => refusal,
            }
        })
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<Certificate<'a>, Refusal> {
    Certificate::parse(certificate).map_err(|Malformed| Refusal::malformed())
}

/// The methods shared by [`ClientCertVerifier`] and [`ServerCertVerifier`]: both sides prove
/// possession of their key in the same way.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            shown: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = parse(shown).map_err(Refusal::into_error)?.key;
            verify_signature(message, &key, signed, &algorithms::ways(signed.scheme))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            shown: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = parse(shown).map_err(Refusal::into_error)?.key;
            if signed.scheme == SignatureScheme::ECDSA_NISTP521_SHA512 {
                let ways = algorithms::ways(signed.scheme);
                return verify_signature(message, &key, signed, &ways[..1]);
            }
            let key = SubjectPublicKeyInfoDer::from(key.whole);
            verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms::KNOWN)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms::schemes()
        }
    };
}

fn verify_signature(
    message: &[u8],
    key: &crate::certificate::PublicKey<'_>,
    signed: &DigitallySignedStruct,
    ways: &[algorithms::Way],
) -> Result<HandshakeSignatureValid, Error> {
    let is_valid = ways.iter().any(|way| {
        way.public_key_alg_id().as_ref() == key.algorithm
            && way
                .verify_signature(key.bits, message, signed.signature())
                .is_ok()
    });
    match is_valid {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// Verifies the certificates of incoming connections.
#[derive(Debug)]
pub struct Visitors {
    trust: Arc<Trust>,
    is_mandatory: bool,
    /// The purpose that the certificate must be valid for. Peers present their server certificates
    /// to each other, and requiring that purpose keeps a client from joining with its own
    /// certificate. Public CAs issue only server certificates anyway.
    purpose: Purpose,
    /// Whether client certificates are accepted regardless of `purpose`.
    accepts_clients: bool,
}

impl Visitors {
    pub fn new(trust: Arc<Trust>, is_mandatory: bool, purpose: Purpose) -> Self {
        Self {
            trust,
            is_mandatory,
            purpose,
            accepts_clients: false,
        }
    }

    /// Sets whether certificates that are valid only for clients are accepted too.
    #[doc(hidden)]
    #[must_use]
    pub fn accepting_clients(self, accepts_clients: bool) -> Self {
        Self {
            accepts_clients,
            ..self
        }
    }
}

impl ClientCertVerifier for Visitors {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.issuers
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let checked = match self.trust.check(shown, others, self.purpose, now) {
            Err(_) if self.accepts_clients => self.trust.check(shown, others, Purpose::Client, now),
            checked => checked,
        };
        checked.map_err(Refusal::into_error)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

/// Verifies server certificates on outgoing connections.
#[derive(Debug)]
pub struct Hosts {
    trust: Arc<Trust>,
    /// Whether the certificate must match the requested host name.
    checks_names: bool,
}

impl Hosts {
    pub fn new(trust: Arc<Trust>, checks_names: bool) -> Self {
        Self {
            trust,
            checks_names,
        }
    }

    fn check(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        self.trust.check(shown, others, Purpose::Server, now)?;
        if !self.checks_names {
            return Ok(());
        }
        let (shown, host) = (parse(shown)?, host.to_str());
        if shown.is_for_host(&host) {
            return Ok(());
        }
        let reason = Reason::WrongHost {
            host: host.into_owned(),
            has: shown.hosts(),
        };
        Err(Refusal::new(&shown, reason))
    }
}

impl ServerCertVerifier for Hosts {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let checked = self.check(shown, others, host, now);
        checked.map_err(Refusal::into_error)?;
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}
