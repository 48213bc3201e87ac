//! Who clients may prove to be, who has to, and what is written down of it: `authProvider.*`, `enforce.auth.*`, `audit.enable` and their like.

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

/// The schemes besides `ip`, and what is required of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthenticationConfig {
    /// `DigestAuthenticationProvider.enabled=false`.
    pub digest_disabled: bool,
    /// `DigestAuthenticationProvider.digestAlg`, default SHA1.
    pub digest_algorithm: DigestAlgorithm,
    /// What the section of the `java.security.auth.login.config` says: who may log in by SASL. `None`:
    /// SASL is not served.
    pub sasl_users: Option<Vec<(String, Secret)>>,
    /// ACLs may name SASL users: there are some, or an `authProvider.N` asks for it.
    pub sasl_enabled: bool,
    /// `superUser` and `superUser.N`: SASL users whom no ACL restricts.
    pub sasl_superusers: BTreeSet<String>,
    /// `allowSaslFailedClients`, default false: who fails to log in by SASL may stay, as nobody.
    pub sasl_failures_allowed: bool,
    /// An `authProvider.N` asks for identities from certificates. Where clients come by TLS they have them anyway.
    pub x509_enabled: bool,
    /// `X509AuthenticationProvider.superUser`: the subject of a certificate whom no ACL restricts.
    pub x509_superuser: Option<String>,
    /// Clients may say which ensemble they look for: there is an `ensembleAuthName`, or an `authProvider.N` asks for
    /// it.
    pub ensemble_enabled: bool,
    /// `ensembleAuthName`: what this ensemble may be called; `None` is any name.
    pub ensemble_names: Option<BTreeSet<String>>,
    /// `sessionRequireClientSASLAuth`, or `enforce.auth.enabled` with `enforce.auth.schemes`: a client has to have
    /// an identity of one of these schemes. Empty: of none.
    pub required_schemes: BTreeSet<String>,
    /// `audit.enable`; `None` keeps no such log.
    pub audit: Option<AuditConfig>,
}

/// The log of who has changed what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// `quorate.auditLog`; `None`: `audit/audit.log` in the data directory.
    pub file: Option<PathBuf>,
    /// `quorate.auditLogBytes`, default 10 MiB: a longer file is set aside, and a new one begins.
    pub file_bytes_max: u64,
    /// `quorate.auditLogsKept`, default 10: how many of those are kept.
    pub files_kept: u32,
}

/// How passwords become the ids of the scheme `digest`.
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
    /// Java's names.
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
    /// Checks the settings together, and reads the file with the users.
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

    /// Finds out which schemes are required. One that nobody can have would lock everybody out. `sasl_lack`: why no client
    /// can log in with SASL, if that is so. Returns what there is to say of a line.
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
            // With several, clients can have one of the others.
            if scheme != "x509" || schemes.len() == 1 {
                return Err(place.invalid(reason));
            }
            note = Some((place.clone(), reason));
        }
        self.required_schemes = schemes;
        Ok(note)
    }
}

/// Whether a line asks for something that only users of SASL can have.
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

/// The name of a class of ZooKeeper's, without its package.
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
