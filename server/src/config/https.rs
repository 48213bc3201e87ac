//! TLS on the admin port and the metrics port, with ZooKeeper's keys.

use std::net::SocketAddr;

use super::error::ConfigError;
use super::monitoring;
use super::raw::RawSettings;
use super::tls::{ClientAuth, HttpPort, Store, TLS_1_2, TLS_1_3, TlsPort, TlsPortSettings};
use super::value::list;

pub(super) const FORCE_HTTPS: &str = "admin.forceHttps";
const NEED_CLIENT_AUTH: &str = "admin.needClientAuth";
const ADMIN_PREFIX: &str = "admin.ssl.";
const ADMIN_TRUST_STORE: &str = "admin.ssl.trustStore.location";
pub(super) const HTTPS_PORT: &str = "metricsProvider.httpsPort";
pub(super) const METRICS_PREFIX: &str = "metricsProvider.ssl.";

/// The metrics port that uses TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsHttps {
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
    set.is(NEED_CLIENT_AUTH)
        && set.path(ADMIN_TRUST_STORE).is_none()
        && admin_key_store(set).is_some_and(|(own, _)| own == port)
}

/// Gives a port without a revocation list that of the client port, if they share a trust store. Serial numbers are unique only
/// within a CA.
fn with_shared_crl_file(set: &RawSettings, mut settings: TlsPortSettings) -> TlsPortSettings {
    let keys = ["ssl.trustStore.location", "ssl.server.trustStore.location"];
    let is_shared = |store: &Store| {
        keys.iter()
            .any(|key| set.path(key).as_ref() == Some(&store.path))
    };
    if settings.crl_file.is_none()
        && settings.client_auth != ClientAuth::None
        && settings.trust_store.as_ref().is_some_and(is_shared)
    {
        settings.crl_file = set.path("ssl.crlFile");
        settings.crl_prefix = Some(TlsPort::Client.prefix());
    }
    settings
}

/// Returns the names that `key` allows. None means any name.
fn allowed_names(set: &RawSettings, key: &'static str) -> Result<Vec<String>, ConfigError> {
    match set.set_text(key) {
        Some(text) if list(text).next().is_none() => Err(set
            .place(key)
            .invalid("lists no name: separate names with commas")),
        text => Ok(list(text.unwrap_or_default()).collect()),
    }
}

/// Rejects `admin.ssl.*` keys that the other settings would leave without effect.
fn check_admin_keys(set: &RawSettings) -> Result<(), ConfigError> {
    let is_enforced = set.path(ADMIN_TRUST_STORE).is_some()
        && set.is(NEED_CLIENT_AUTH)
        && admin_key_store(set).is_some();
    let mut given = set.made.iter().filter(|it| it.value.text() != Some(""));
    match given.find(|it| it.key.starts_with(ADMIN_PREFIX)) {
        Some(setting) if !is_enforced && set.is("admin.enableServer") => Err(setting.place.invalid(format!(
            "cannot be enforced: set all of {FORCE_HTTPS}=true, {NEED_CLIENT_AUTH}=true, ssl.quorum.keyStore.location and \
             {ADMIN_TRUST_STORE}, or remove the setting"
        ))),
        _ => Ok(()),
    }
}

/// Returns `None` if the admin port does not accept TLS.
pub(super) fn admin(set: &RawSettings) -> Result<Option<TlsPortSettings>, ConfigError> {
    check_admin_keys(set)?;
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
    if let Some(store) = Store::new(set, "admin.ssl.trustStore") {
        settings.trust_store = Some(store);
        settings.crl_file = set.path("admin.ssl.crlFile");
        (settings.trust_prefix, settings.crl_prefix) = (Some(ADMIN_PREFIX), Some(ADMIN_PREFIX));
        settings.allowed_common_names = allowed_names(set, "admin.ssl.allowedCommonNames")?;
        settings.allowed_hosts = allowed_names(set, "admin.ssl.allowedHostnames")?;
    } else if port == TlsPort::Client {
        // With the peers' keys, it uses `ssl.quorum.trustStore` in any case, as ZooKeeper's `JettyAdminServer` does.
        settings.use_directional_stores(set);
    }
    if !set.is(NEED_CLIENT_AUTH) {
        settings.client_auth = ClientAuth::None;
        (settings.trust_store, settings.crl_file) = (None, None);
    } else if settings.trust_store.is_none() {
        let what = format!(
            "{}trustStore.location, the file with the CA certificates for verifying clients",
            port.prefix()
        );
        return missing(NEED_CLIENT_AUTH, what);
    }
    Ok(Some(with_shared_crl_file(set, settings)))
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
        let names = |key: &'static str| {
            if set.last(key).is_some() && client_auth != ClientAuth::Need {
                return Err(set.place(key).invalid(
                    "cannot be enforced, because this port does not require certificates: require them, or remove the setting",
                ));
            }
            allowed_names(set, key)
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
            tls: with_shared_crl_file(
                set,
                TlsPortSettings {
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
            ),
        }))
    }
}
