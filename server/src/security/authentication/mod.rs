//! Client authentication: which identities a client has, and whether it must authenticate.
//!
//! [`Authentication`] holds the rules, built once from the configuration. It maps a client's
//! credentials to identities or a rejection. It does no I/O, and takes time and randomness as
//! arguments. Connections call it in `client_port`, and other code may use it to recognise a
//! superuser. Errors and `Debug` output never contain a password.

pub mod certificate;
mod digest_md5;
pub(crate) mod failures;
#[cfg_attr(not(feature = "kerberos"), path = "without_kerberos.rs")]
pub(crate) mod kerberos;
pub(crate) mod sasl;
mod scram;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_protocol::Id;
use sha2::Digest as _;
use subtle::ConstantTimeEq as _;

use crate::config::{Config, DigestAlgorithm, Secret};
use sasl::Users;

/// A server's authentication rules.
#[derive(Debug, Default)]
pub struct Authentication {
    digest_disabled: bool,
    digest_algorithm: DigestAlgorithm,
    super_digest: Option<Secret>,
    pub(crate) sasl_users: Option<Users>,
    sasl_superusers: BTreeSet<String>,
    sasl_failures_allowed: bool,
    x509_superuser: Option<String>,
    identifies_by_uri: bool,
    ensemble_enabled: bool,
    ensemble_names: Option<BTreeSet<String>>,
    required_schemes: BTreeSet<String>,
}

/// The result of an accepted `auth` request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Proved {
    pub identities: Vec<Id>,
    /// True if the client gave the superuser's name with a wrong password.
    pub was_wrong_superuser: bool,
}

/// Why an `auth` request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Authentication failed, and the client does not retry.
    #[error("the credentials were not accepted")]
    Failed,
    /// The client should try another server.
    #[error("the client requested a different ensemble name")]
    OtherEnsemble,
}

impl Authentication {
    /// Builds the rules from the configuration. `seed` must be unpredictable.
    pub(crate) fn of(config: &Config, seed: &[u8; 32]) -> Self {
        let rules = &config.authentication;
        let users = rules.sasl_users.clone();
        Self {
            digest_disabled: rules.digest_disabled,
            digest_algorithm: rules.digest_algorithm,
            super_digest: config.super_digest.clone(),
            sasl_users: users.map(|users| Users::new(users, seed)),
            sasl_superusers: rules.sasl_superusers.clone(),
            sasl_failures_allowed: rules.sasl_failures_allowed,
            x509_superuser: rules.x509_superuser.clone(),
            identifies_by_uri: config.identifies_by_uri,
            ensemble_enabled: rules.ensemble_enabled,
            ensemble_names: rules.ensemble_names.clone(),
            required_schemes: rules.required_schemes.clone(),
        }
    }

    /// Authenticates `credentials` under `scheme`, for a client that already has the identities
    /// `known`.
    ///
    /// # Errors
    ///
    /// [`Refused`], after which the connection is closed.
    pub(crate) fn prove(
        &self,
        scheme: Option<&str>,
        credentials: &[u8],
        known: &[Id],
    ) -> Result<Proved, Refused> {
        let nothing_new = Proved {
            identities: Vec::new(),
            was_wrong_superuser: false,
        };
        match scheme {
            Some("digest") if !self.digest_disabled => Ok(self.digest(credentials)),
            // The client's address is already known, so this request changes nothing.
            Some("ip") => Ok(nothing_new),
            // A certificate identity is already known from the TLS handshake.
            Some("x509") if known.iter().any(|id| id.scheme == "x509") => Ok(nothing_new),
            Some("ensemble") if self.ensemble_enabled => match &self.ensemble_names {
                Some(names) if !credentials.is_empty() && !is_among(names, credentials) => {
                    Err(Refused::OtherEnsemble)
                }
                _ => Ok(nothing_new),
            },
            _ => Err(Refused::Failed),
        }
    }

    /// Returns the digest identity for `user:password`, plus the superuser identity if the
    /// credentials match the superuser's.
    fn digest(&self, credentials: &[u8]) -> Proved {
        let id = digest_id(self.digest_algorithm, credentials);
        let user = |id: &str| id.split(':').next().map(str::to_owned);
        let superuser = self.super_digest.as_ref().map(Secret::expose);
        let is_super = superuser.is_some_and(|known| known.as_bytes().ct_eq(id.as_bytes()).into());
        let names_super = superuser.is_some_and(|known| user(known) == user(&id));
        let id = Id::new("digest", id);
        Proved {
            identities: match is_super {
                true => vec![Id::superuser(), id],
                false => vec![id],
            },
            was_wrong_superuser: names_super && !is_super,
        }
    }

    /// Returns the identities of a user who has authenticated with SASL.
    pub(crate) fn sasl_identities(&self, user: String) -> Vec<Id> {
        let is_super = self.sasl_superusers.contains(&user);
        let superuser = is_super.then(Id::superuser);
        [Id::new("sasl", user)]
            .into_iter()
            .chain(superuser)
            .collect()
    }

    /// Returns the identities for a verified DER certificate.
    ///
    /// The result is empty if the certificate has no subject or, with `ssl.clientIdentity=uri`,
    /// does not have exactly one URI name. All such certificates would otherwise share one
    /// identity.
    pub(crate) fn certificate_identities(&self, certificate: &[u8]) -> Vec<Id> {
        let subject = match self.identifies_by_uri {
            true => certificate::uri_identity(certificate),
            false => certificate::subject_of(certificate).filter(|subject| !subject.is_empty()),
        };
        let Some(subject) = subject else {
            return Vec::new();
        };
        let is_super = self.x509_superuser.as_ref() == Some(&subject);
        let superuser = is_super.then(|| Id::new("super", &*subject));
        let id = Id::new("x509", subject);
        superuser.into_iter().chain([id]).collect()
    }

    /// Returns the etcd user of a verified certificate that has `common_name`.
    pub fn etcd_user(&self, certificate: &[u8], common_name: Option<String>) -> Option<String> {
        match self.identifies_by_uri {
            true => crate::security::tls::uri_of(certificate),
            false => common_name,
        }
    }

    pub(crate) fn digest_disabled(&self) -> bool {
        self.digest_disabled
    }

    /// Returns true if a client with these identities is allowed to send requests.
    pub(crate) fn lets_in(&self, identities: &[Id]) -> bool {
        self.required_schemes.is_empty()
            || identities
                .iter()
                .any(|id| self.required_schemes.contains(&id.scheme))
    }

    /// The schemes of `enforce.auth.schemes`.
    #[cfg(feature = "http")]
    pub(crate) fn required_schemes(&self) -> impl Iterator<Item = &String> {
        self.required_schemes.iter()
    }

    /// Returns true if SASL is one of the required schemes.
    pub(crate) fn requires_sasl(&self) -> bool {
        self.required_schemes.contains("sasl")
    }

    /// Returns true if a client that fails SASL authentication may stay connected, unauthenticated.
    pub(crate) fn tolerates_sasl_failures(&self) -> bool {
        self.sasl_failures_allowed && !self.requires_sasl()
    }
}

fn is_among(names: &BTreeSet<String>, name: &[u8]) -> bool {
    std::str::from_utf8(name).is_ok_and(|name| names.contains(name))
}

/// Like [`quorate_protocol::digest_id`], with a choice of hash algorithm.
fn digest_id(algorithm: DigestAlgorithm, credentials: &[u8]) -> String {
    let hash = match algorithm {
        DigestAlgorithm::Sha1 => return quorate_protocol::digest_id(credentials),
        DigestAlgorithm::Sha256 => STANDARD.encode(sha2::Sha256::digest(credentials)),
        DigestAlgorithm::Sha384 => STANDARD.encode(sha2::Sha384::digest(credentials)),
        DigestAlgorithm::Sha512 => STANDARD.encode(sha2::Sha512::digest(credentials)),
        DigestAlgorithm::Sha512Of256 => STANDARD.encode(sha2::Sha512_256::digest(credentials)),
    };
    let user = credentials.split(|byte| *byte == b':').next();
    let user = String::from_utf8_lossy(user.unwrap_or_default());
    format!("{user}:{hash}")
}

/// Runs a SASL exchange with `tokens` and returns the authenticated user, if any. The only account
/// is `user`, with the password `pencil`.
#[cfg(feature = "fuzzing")]
pub fn log_in(tokens: &[&[u8]]) -> Option<String> {
    // Built once, because key derivation takes longer than the rest of a fuzz iteration.
    static USERS: std::sync::LazyLock<Users> = std::sync::LazyLock::new(|| {
        let user = ("user".to_owned(), Secret::new("pencil".to_owned()));
        Users::new([user], &[0; 32])
    });
    let mut exchange = sasl::Exchange::default();
    let mut tokens = tokens.iter();
    tokens.find_map(|token| exchange.evaluate(&USERS, token, &[0; 24]).ok()?.user)
}

#[cfg(test)]
mod tests;
