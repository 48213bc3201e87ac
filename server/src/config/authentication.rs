//! Settings for client authentication and auditing: `authProvider.*`, `enforce.auth.*`,
//! `audit.enable` and related keys.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::error::{ConfigError, Note, Place, quotable};
use super::jaas_file::{self, KEY as JAAS_FILE};
use super::kind::{Checked, Value, idle};
use super::properties::Entry;
use super::raw::{RawSettings, Setting};
use super::secret::Secret;
use super::tls::TlsSetup;
use super::value::list;

const NO_SASL_FILE: &str = "set java.security.auth.login.config to a JAAS file that defines users";

const NO_TLS: &str = "no client could authenticate with x509 because no client port uses TLS: add secureClientPort=2281";
const NO_CERTIFICATES_ASKED: &str = "no client could authenticate with x509 because client certificates are not requested: remove \
     ssl.clientAuth=none";

/// The enabled authentication schemes besides `ip`, and those that clients must use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthenticationConfig {
    /// `DigestAuthenticationProvider.enabled=false`.
    pub digest_disabled: bool,
    /// `DigestAuthenticationProvider.digestAlg`, default SHA1.
    pub digest_algorithm: DigestAlgorithm,
    /// The SASL users and passwords from the `java.security.auth.login.config` file. `None`
    /// disables SASL logins with a password.
    pub sasl_users: Option<Vec<(String, Secret)>>,
    /// ACLs may name SASL users, because users are defined or an `authProvider.N` enables SASL.
    pub sasl_enabled: bool,
    /// `superUser` and `superUser.N`: SASL users that bypass all ACLs.
    pub sasl_superusers: BTreeSet<String>,
    /// `allowSaslFailedClients`, default false: a client that fails a SASL login stays connected,
    /// unauthenticated.
    pub sasl_failures_allowed: bool,
    /// An `authProvider.N` enables certificate identities. TLS clients have them regardless.
    pub x509_enabled: bool,
    /// `X509AuthenticationProvider.superUser`: the certificate subject that bypasses all ACLs.
    pub x509_superuser: Option<String>,
    /// Clients may name the ensemble that they expect, because `ensembleAuthName` is set or an
    /// `authProvider.N` enables it.
    pub ensemble_enabled: bool,
    /// `ensembleAuthName`: the accepted names of this ensemble; `None` accepts any name.
    pub ensemble_names: Option<BTreeSet<String>>,
    /// `sessionRequireClientSASLAuth`, or `enforce.auth.enabled` with `enforce.auth.schemes`: a
    /// client must authenticate with one of these schemes. Empty if authentication is optional.
    pub required_schemes: BTreeSet<String>,
    /// `audit.enable`; `None` disables the audit log.
    pub audit: Option<AuditConfig>,
}

/// Settings of the audit log, which records who changed what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// `quorate.auditLog`; `None`: `audit/audit.log` in the data directory.
    pub file: Option<PathBuf>,
    /// `quorate.auditLogBytes`, default 10 MiB: the size at which the file is rotated.
    pub file_bytes_max: u64,
    /// `quorate.auditLogsKept`, default 10: the number of rotated files to keep.
    pub files_kept: u32,
}

/// The hash that turns passwords into ids of the `digest` scheme.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DigestAlgorithm {
    #[default]
    Sha1,
    Sha256,
    Sha384,
    Sha512,
    Sha512Of256,
}

impl DigestAlgorithm {
    /// The algorithm names that Java uses.
    const NAMES: [(&str, Self); 7] = [
        ("SHA", Self::Sha1),
        ("SHA1", Self::Sha1),
        ("SHA-1", Self::Sha1),
        ("SHA-256", Self::Sha256),
        ("SHA-384", Self::Sha384),
        ("SHA-512", Self::Sha512),
        ("SHA-512/256", Self::Sha512Of256),
    ];

    fn parse(name: &str) -> Option<Self> {
        let mut names = Self::NAMES.iter();
        let found = names.find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, algorithm)| *algorithm)
    }
}

impl AuthenticationConfig {
    /// Validates the authentication settings together, and reads the JAAS file.
    pub(super) fn new(set: &mut RawSettings, tls: &TlsSetup) -> Result<Self, ConfigError> {
        let mut warnings = Vec::new();
        let mut lack = Some(NO_SASL_FILE.to_owned());
        let mut sasl_users = None;
        if let Some(path) = set.path(JAAS_FILE) {
            let place = set.place(JAAS_FILE);
            let users = jaas_file::users(&path, &set.text("sasl.serverconfig"))?;
            warnings.extend(users.notes.into_iter().map(|note| (place.clone(), note)));
            lack = (users.lack.as_ref()).map(|why| format!("{}: {why}", path.display()));
            if let Some(why) = users.lack {
                warnings.push((
                    place,
                    format!("no client can authenticate with SASL: {why}"),
                ));
            }
            sasl_users = users.passwords;
        } else {
            let about_sasl = set.made.iter().filter(|setting| is_about_sasl(setting));
            let note = format!("no client can authenticate with SASL: {NO_SASL_FILE}");
            warnings.extend(about_sasl.map(|setting| (setting.place.clone(), note.clone())));
        }
        let mut users = sasl_users.iter_mut().flatten();
        if let Some(password) = set.set_text("SASLAuthenticationProvider.superPassword")
            && let Some((_, known)) = users.find(|(name, _)| name == "super")
        {
            *known = Secret::new(password.to_owned());
        }
        let providers: Vec<&str> = set.family("authProvider").collect();
        let ensemble_names = set.set_text("ensembleAuthName");
        let mut config = Self {
            digest_disabled: !set.is("DigestAuthenticationProvider.enabled"),
            digest_algorithm: DigestAlgorithm::parse(
                &set.text("DigestAuthenticationProvider.digestAlg"),
            )
            .unwrap_or_default(),
            sasl_enabled: sasl_users.is_some() || providers.contains(&SASL),
            sasl_users,
            sasl_superusers: set.family("superUser").map(str::to_owned).collect(),
            sasl_failures_allowed: set.is("allowSaslFailedClients"),
            x509_enabled: providers.contains(&X509),
            x509_superuser: set
                .set_text("X509AuthenticationProvider.superUser")
                .map(str::to_owned),
            ensemble_enabled: ensemble_names.is_some() || providers.contains(&ENSEMBLE),
            ensemble_names: ensemble_names.map(|names| list(names).collect()),
            required_schemes: BTreeSet::new(),
            audit: set.is("audit.enable").then(|| AuditConfig {
                file: set.path("quorate.auditLog"),
                file_bytes_max: set.number("quorate.auditLogBytes"),
                files_kept: set.number("quorate.auditLogsKept"),
            }),
        };
        warnings.extend(config.require(set, lack.as_deref(), tls)?);
        for (place, note) in warnings {
            set.warn(&place, Note::Advice(note));
        }
        Ok(config)
    }

    /// Determines the required schemes, and rejects unusable ones, which could lock out all
    /// clients.
    ///
    /// `sasl_lack` is the reason why no client can log in with SASL, if there is one. Returns an
    /// optional warning and the line that it refers to.
    fn require(
        &mut self,
        set: &RawSettings,
        sasl_lack: Option<&str>,
        tls: &TlsSetup,
    ) -> Result<Option<(Place, String)>, ConfigError> {
        let older = "sessionRequireClientSASLAuth";
        let (place, schemes) = match (set.is(older), set.is("enforce.auth.enabled")) {
            (true, _) => (set.place(older), BTreeSet::from(["sasl".to_owned()])),
            (false, true) => (
                set.place("enforce.auth.enabled"),
                list(&set.text("enforce.auth.schemes")).collect(),
            ),
            (false, false) => return Ok(None),
        };
        let served = [
            ("digest", !self.digest_disabled),
            ("ip", true),
            ("sasl", sasl_lack.is_none()),
            ("x509", tls.certificates_are_asked_for()),
        ];
        let is_served = |scheme: &String| served.contains(&(&**scheme, true));
        if schemes.is_empty() {
            return Err(place.invalid("no authentication scheme is listed: set enforce.auth.schemes, for example enforce.auth.schemes=sasl"));
        }
        let mut note = None;
        for scheme in schemes.iter().filter(|scheme| !is_served(scheme)) {
            let reason = match (&**scheme, &tls.client) {
                ("sasl", _) => format!(
                    "no client could authenticate with SASL: {}",
                    sasl_lack.unwrap_or_default()
                ),
                ("x509", Some(_)) => NO_CERTIFICATES_ASKED.to_owned(),
                ("x509", None) => NO_TLS.to_owned(),
                _ => format!(
                    "no client can authenticate with the scheme \"{}\": it is unknown or disabled",
                    quotable(scheme)
                ),
            };
            // An unusable `x509` only warrants a warning if clients can use another listed scheme.
            if scheme != "x509" || schemes.len() == 1 {
                return Err(place.invalid(reason));
            }
            note = Some((place.clone(), reason));
        }
        self.required_schemes = schemes;
        Ok(note)
    }
}

/// Returns true if the setting has an effect only when SASL users are defined.
fn is_about_sasl(setting: &Setting) -> bool {
    match (setting.key.split('.').next(), &setting.value) {
        (Some("SASLAuthenticationProvider" | "sasl"), _) => true,
        (Some("allowSaslFailedClients"), Value::Is(is_on)) => *is_on,
        (Some("authProvider"), Value::Text(class)) => class == SASL,
        (Some("superUser"), Value::Text(user)) => !user.is_empty(),
        _ => false,
    }
}

const SASL: &str = "SASLAuthenticationProvider";
const X509: &str = "X509AuthenticationProvider";
const ENSEMBLE: &str = "EnsembleAuthenticationProvider";

/// Parses an `authProvider.N` value into a ZooKeeper class name without its package.
pub(super) fn provider(entry: &Entry) -> Checked {
    let class = entry.value.rsplit('.').next().unwrap_or_default();
    let others = ["DigestAuthenticationProvider", "IPAuthenticationProvider"];
    let is_known = [SASL, X509, ENSEMBLE].contains(&class) || others.contains(&class);
    match is_known || entry.value.is_empty() {
        true => Ok((Value::Text(class.to_owned()), None)),
        false => idle(
            "custom Java authentication providers are not supported, so no client is rejected that only this class would reject",
        ),
    }
}

pub(super) fn digest_algorithm(entry: &Entry) -> Checked {
    match DigestAlgorithm::parse(&entry.value) {
        Some(_) => Ok((Value::Text(entry.value.clone()), None)),
        None => Err(entry.invalid("expected SHA1, SHA-256, SHA-384, SHA-512 or SHA-512/256")),
    }
}
