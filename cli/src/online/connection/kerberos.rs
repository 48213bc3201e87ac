//! Kerberos logins from `--auth kerberos[:OPTIONS]` and from a JAAS `Krb5LoginModule`.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_client::{ConnectError, DialError, KerberosLogin, SaslLogin};

use crate::online::contexts::expanded;
use crate::{Exit, Failure};

pub(super) const SCHEME: &str = "kerberos";

/// `options` are comma-separated `KEY=VALUE` pairs, or empty.
pub(super) fn from_options(options: &str) -> Result<SaslLogin, Failure> {
    let mut given = BTreeMap::new();
    for option in options.split(',').filter(|it| !it.trim().is_empty()) {
        let (key, value) = option.split_once('=').unwrap_or_default();
        let (key, value) = (key.trim(), value.trim());
        if !["keytab", "cache", "principal", "service"].contains(&key) || value.is_empty() {
            bail!(Usage: "--auth: expected kerberos, or kerberos: followed by comma-separated keytab=FILE, cache=FILE, \
                principal=NAME or service=NAME");
        }
        given.insert(key, value);
    }
    let option = |key| given.get(key).copied();
    if option("keytab").and(option("cache")).is_some() {
        bail!(Usage: "--auth: kerberos takes keytab= or cache=, but not both");
    }
    let mut login = login(option("keytab"), option("cache"), option("principal"));
    if let Some(service) = option("service") {
        login = login.service(service);
    }
    Ok(SaslLogin::kerberos(login))
}

/// Uses the keytab if the module enables one, and the ticket cache otherwise.
pub(super) fn from_jaas(options: &BTreeMap<String, String>) -> SaslLogin {
    let option = |key: &str| options.get(key).map(|value| value.trim());
    let uses_keytab = option("useKeyTab").is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let keytab = uses_keytab.then(|| option("keyTab").unwrap_or("/etc/krb5.keytab"));
    SaslLogin::kerberos(login(keytab, option("ticketCache"), option("principal")))
}

fn login(keytab: Option<&str>, cache: Option<&str>, principal: Option<&str>) -> KerberosLogin {
    let login = match (keytab, cache) {
        (Some(keytab), _) => KerberosLogin::from_keytab(expanded(Path::new(keytab))),
        (None, Some(cache)) => KerberosLogin::from_cache(expanded(Path::new(cache))),
        (None, None) => KerberosLogin::from_default_cache(),
    };
    match principal {
        Some(principal) => login.principal(principal),
        None => login,
    }
}

/// Returns the failure for a connection that reached a server but had no ticket.
pub(super) fn failure(error: &ConnectError) -> Option<Failure> {
    let ConnectError::NoServer { failures, .. } = error else {
        return None;
    };
    failures.iter().find_map(|(_, error)| match &**error {
        DialError::Kerberos { source, .. } if source.is_transient() => {
            Some(Failure::new(Exit::Unavailable, error))
        }
        DialError::Kerberos { .. } => Some(Failure::new(Exit::Denied, error)),
        _ => None,
    })
}
