//! Kerberos on the client port: the `Krb5LoginModule` in the JAAS file, `krb5.conf`, and the rules for user names.
//!
//! The server never contacts a KDC. Its keytab is read here once, so that a wrong path or principal stops startup.

use std::path::PathBuf;
use std::time::Duration;

use quorate_kerberos::{Keytab, Krb5Conf, NameRules, Principal};

use super::error::{ConfigError, Note, quotable};
use super::jaas_file;
use super::raw::RawSettings;

const KRB5_CONF: &str = "java.security.krb5.conf";
const RULES: &str = "security.auth_to_local";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KerberosConfig {
    pub(crate) keytab_path: PathBuf,
    /// The keys at the time when the configuration was loaded.
    pub(crate) keytab: Keytab,
    /// `None` for `principal="*"`: any service in the keytab.
    pub(crate) service: Option<Principal>,
    pub(crate) clock_skew: Duration,
    pub(crate) names: NameRules,
}

impl KerberosConfig {
    /// Returns `None` if the JAAS file does not configure Kerberos for clients.
    pub(super) fn new(set: &mut RawSettings) -> Result<Option<Self>, ConfigError> {
        let Some(module) = jaas_file::kerberos_module(set)? else {
            return Ok(None);
        };
        let (place, section) = (set.place(jaas_file::KEY), set.text("sasl.serverconfig"));
        let invalid = |why: &str| {
            let section = quotable(&section);
            place.invalid(format!("Kerberos in section {section}: {why}"))
        };
        let option = |name: &str| {
            let found = module.options.iter().rfind(|(key, _)| key == name);
            found.map(|(_, value)| value.trim())
        };
        let (Some(keytab_path), Some(principal)) = (option("keyTab"), option("principal")) else {
            return Err(invalid(
                "a server needs a keytab and a principal: set keyTab=\"PATH\" and principal=\"zookeeper/HOST@REALM\"",
            ));
        };
        let conf = Krb5Conf::load(set.path(KRB5_CONF).as_deref());
        let conf = conf.map_err(|error| set.place(KRB5_CONF).invalid(error.to_string()))?;
        let realm = set.set_text("java.security.krb5.realm");
        let realm = realm.filter(|it| !it.is_empty()).or(conf.default_realm());
        let service = match (principal, Principal::parse(principal, realm)) {
            ("*", _) => None,
            (_, Some(service)) => Some(service),
            (_, None) => {
                return Err(invalid(
                    "the principal is invalid or has no realm: write it as zookeeper/HOST@REALM",
                ));
            }
        };
        let keytab_path = PathBuf::from(keytab_path.strip_prefix("file:").unwrap_or(keytab_path));
        let keytab = Keytab::read(&keytab_path, service.as_ref());
        let keytab = keytab.map_err(|error| invalid(&error.to_string()))?;
        let own = service.as_ref().or_else(|| keytab.principals().next());
        let realm = realm.or(own.map(Principal::realm)).unwrap_or_default();
        let names = NameRules::parse(&set.text(RULES), realm)
            .map_err(|error| set.place(RULES).invalid(error.to_string()))?
            .remove_host(set.is("kerberos.removeHostFromPrincipal"))
            .remove_realm(set.is("kerberos.removeRealmFromPrincipal"));
        if let Some(note) = jaas_file::readable_by_all(&keytab_path, "keys") {
            set.warn(&place, Note::Advice(note));
        }
        Ok(Some(Self {
            keytab_path,
            keytab,
            service,
            clock_skew: conf.clock_skew(),
            names,
        }))
    }

    /// Returns false if no principal maps to this SASL user.
    pub(crate) fn could_authenticate(&self, user: &str) -> bool {
        self.names.could_give(user)
    }
}
