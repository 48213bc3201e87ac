//! TLS on the admin port and the metrics port, with ZooKeeper's keys.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::error::ConfigError;
use super::monitoring;
use super::raw::RawSettings;
use super::tls::{ClientAuth, HttpPort, Store, TLS_1_2, TLS_1_3, TlsPort, TlsPortSettings};
use super::value::list;

pub(super) const FORCE_HTTPS: &str = "admin.forceHttps";
const NEED_CLIENT_AUTH: &str = "admin.needClientAuth";
pub(super) const HTTPS_PORT: &str = "metricsProvider.httpsPort";
pub(super) const METRICS_PREFIX: &str = "metricsProvider.ssl.";

/// The metrics port that uses TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MetricsHttps {
    pub(crate) address: SocketAddr,
    pub(crate) tls: TlsPortSettings,
}

/// Returns the key store of the admin port, if it accepts TLS, and the port whose keys name it. That is the peer port, as in
/// ZooKeeper, unless only the client port has a key store.
fn admin_key_store(set: &RawSettings) -> Option<(TlsPort, Store)> {
    let is_wanted = set.is(FORCE_HTTPS) || set.is("admin.portUnification");
    let store = |port: TlsPort| {
        let store = Store::new(set, &format!("{}keyStore", port.prefix()))?;
        Some((port, store))
    };
    let found = store(TlsPort::Peer).or_else(|| store(TlsPort::Client));
    found.filter(|_| is_wanted && set.is("admin.enableServer"))
}

/// Returns true if the admin port verifies client certificates with the keys of `port`.
pub(super) fn admin_verifies_with(set: &RawSettings, port: TlsPort) -> bool {
    set.is(NEED_CLIENT_AUTH) && admin_key_store(set).is_some_and(|(own, _)| own == port)
}

/// Returns the client port's revocation list if `trust_store` is its trust store too. Serial numbers are unique only within a CA.
fn shared_crl_file(set: &RawSettings, trust_store: Option<&Store>) -> Option<PathBuf> {
    let of_clients = Store::new(set, "ssl.trustStore")?;
    set.path("ssl.crlFile")
        .filter(|_| trust_store.is_some_and(|it| it.path == of_clients.path))
}

/// Returns `None` if the admin port does not accept TLS.
pub(super) fn admin(set: &RawSettings) -> Result<Option<TlsPortSettings>, ConfigError> {
    let is_forced = set.is(FORCE_HTTPS) && set.is("admin.enableServer");
    // Without its files, `admin.portUnification` causes only a warning, as it always has.
    let missing = |key: &'static str, what: String| match is_forced {
        true => Err(set.place(key).invalid(format!(
            "needs {what}; 'quorate certs init' generates files for testing"
        ))),
        false => Ok(None),
    };
    let Some((port, key_store)) = admin_key_store(set) else {
        let what =
            "ssl.quorum.keyStore.location, the file with this server's certificate and private key";
        return missing(FORCE_HTTPS, what.to_owned());
    };
    let mut settings = TlsPortSettings {
        http: Some(HttpPort::Admin),
        is_unauthenticated: false,
        client_auth: ClientAuth::Need,
        ..TlsPortSettings::read(set, port, key_store)
    };
    if !set.is(NEED_CLIENT_AUTH) {
        settings.client_auth = ClientAuth::None;
        (settings.trust_store, settings.crl_file) = (None, None);
    } else if settings.trust_store.is_none() {
        let what = format!(
            "{}trustStore.location, the file with the CA certificates for verifying clients",
            port.prefix()
        );
        return missing(NEED_CLIENT_AUTH, what);
    } else if settings.crl_file.is_none() {
        settings.crl_file = shared_crl_file(set, settings.trust_store.as_ref());
    }
    Ok(Some(settings))
}

impl MetricsHttps {
    pub(super) fn new(set: &RawSettings) -> Result<Option<Self>, ConfigError> {
        if set.last(HTTPS_PORT).is_none() || !monitoring::is_prometheus(set) {
            return Ok(None);
        }
        let key = |name: &str| format!("{METRICS_PREFIX}{name}");
        let invalid = |why: String| set.place(HTTPS_PORT).invalid(why);
        let key_store = Store::new(set, &key("keyStore")).ok_or_else(|| {
            invalid(format!(
                "needs {METRICS_PREFIX}keyStore.location, the file with this server's certificate and private key"
            ))
        })?;
        let trust_store = Store::new(set, &key("trustStore"));
        let client_auth = match (set.is(&key("need.client.auth")), &trust_store) {
            (true, Some(_)) => ClientAuth::Need,
            (true, None) => {
                return Err(invalid(format!(
                    "needs {METRICS_PREFIX}trustStore.location, the file with the CA certificates for verifying scrapers, \
                     or {METRICS_PREFIX}need.client.auth=false"
                )));
            }
            (false, Some(_)) if set.is(&key("want.client.auth")) => ClientAuth::Want,
            (false, _) => ClientAuth::None,
        };
        let crl_file = set.path(&key("crlFile"));
        if crl_file.is_some() && client_auth == ClientAuth::None {
            return Err(set.place("metricsProvider.ssl.crlFile").invalid(
                "cannot be enforced, because this port requests no certificates: require them, or remove the setting",
            ));
        }
        let verified_with = trust_store
            .as_ref()
            .filter(|_| client_auth != ClientAuth::None);
        let crl_file = crl_file.or_else(|| shared_crl_file(set, verified_with));
        let names = |key: &'static str| {
            match set.set_text(key) {
            Some(_) if client_auth != ClientAuth::Need => Err(set.place(key).invalid(
                "cannot be enforced, because this port does not require certificates: require them, or remove the setting",
            )),
            Some(text) if list(text).next().is_none() => {
                Err(set.place(key).invalid("lists no name: separate names with commas"))
            }
            text => Ok(list(text.unwrap_or_default()).collect()),
        }
        };
        let allowed_common_names = names("metricsProvider.ssl.allowedCommonNames")?;
        let allowed_hosts = names("metricsProvider.ssl.allowedHostnames")?;
        let address = set.address("metricsProvider.httpHost", HTTPS_PORT)?;
        if address.port() != 0 && set.set_number("metricsProvider.httpPort") == Some(address.port())
        {
            return Err(invalid("is the same port as metricsProvider.httpPort: remove that key, or choose another port".to_owned()));
        }
        let versions = set.set_text(&key("enabledProtocols"));
        let suites = set.set_text(&key("ciphersuites"));
        Ok(Some(Self {
            address,
            tls: TlsPortSettings {
                http: Some(HttpPort::Metrics),
                trust_store,
                client_auth,
                crl_file,
                allowed_common_names,
                allowed_hosts,
                tls12: versions.is_none_or(|versions| versions.contains(TLS_1_2)),
                tls13: versions.is_none_or(|versions| versions.contains(TLS_1_3)),
                cipher_suites: suites.map(|names| list(names).collect()),
                ..TlsPortSettings::with_defaults(TlsPort::Client, key_store)
            },
        }))
    }
}
