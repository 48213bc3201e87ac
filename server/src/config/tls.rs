//! TLS settings for clients and peers: `ssl.*`, `secureClientPort`, `sslQuorum` and related keys.
//!
//! Keys and defaults are ZooKeeper's, except that changed files are reloaded by default. This
//! module only records file names; `crate::security::tls` opens the files.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::error::{ConfigError, Note, Place};
use super::https;
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::raw::RawSettings;
use super::secret::Secret;
use super::value::list;

/// Which ports use TLS, and their settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSetup {
    pub secure_client_address: Option<SocketAddr>,
    /// Whether `secureClientPort` is set without `clientPort`, so that no port accepts plaintext clients.
    pub secure_clients_only: bool,
    /// Whether the client port accepts both TLS and plaintext.
    pub client_port_unification: bool,
    /// Whether this server connects to its peers with TLS, and requires it of them.
    pub quorum: bool,
    /// Whether the peer port accepts both TLS and plaintext.
    pub quorum_port_unification: bool,
    /// Set if any client port accepts TLS.
    pub client: Option<TlsPortSettings>,
    /// Set if the peer port accepts TLS.
    pub peers: Option<TlsPortSettings>,
}

/// The settings of one kind of TLS port. Their keys begin with `TlsPort::prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsPortSettings {
    pub port: TlsPort,
    /// Set if the settings are for this HTTP port, which only borrows the keys or the defaults of `port`.
    pub http: Option<HttpPort>,
    pub key_store: Store,
    /// `None` only if clients present no certificate.
    pub trust_store: Option<Store>,
    /// The key prefix of `trust_store`, if it differs from that of the other settings.
    pub trust_prefix: Option<&'static str>,
    /// Replaces `key_store` on connections to peers.
    pub outgoing_key_store: Option<Store>,
    /// Replaces `trust_store` on connections to peers.
    pub outgoing_trust_store: Option<Store>,
    pub crl_file: Option<PathBuf>,
    /// The key prefix of `crl_file`, if it differs from that of the other settings.
    pub crl_prefix: Option<&'static str>,
    /// Empty allows any name.
    pub allowed_common_names: Vec<String>,
    /// Empty allows any name.
    pub allowed_hosts: Vec<String>,
    /// Whether peers accept each other without verifying certificates.
    pub is_unauthenticated: bool,
    pub tls12: bool,
    pub tls13: bool,
    /// Java's names. `None` enables all safe suites.
    pub cipher_suites: Option<Vec<String>>,
    pub client_auth: ClientAuth,
    pub hostname_verification: bool,
    pub client_hostname_verification: bool,
    pub takes_unsafe_certificates: bool,
    pub handshake_detection_ms: u32,
    pub reload_on_change: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpPort {
    Admin,
    Metrics,
}

/// A kind of port that uses TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsPort {
    /// `ssl.*`.
    Client,
    /// `ssl.quorum.*`.
    Peer,
}

impl TlsPort {
    /// Returns the key prefix of this port's settings.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Client => "ssl.",
            Self::Peer => "ssl.quorum.",
        }
    }
}

/// Whether clients present a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// A certificate is required.
    #[default]
    Need,
    /// A certificate is optional, but an untrusted one closes the connection.
    Want,
    /// No certificate is requested.
    None,
}

/// A file of keys or certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    /// `location`.
    pub path: PathBuf,
    /// `password`.
    pub password: Option<Secret>,
    /// `passwordPath`: a file that holds the password. Takes precedence over `password`.
    pub password_path: Option<PathBuf>,
}

impl TlsSetup {
    /// Returns true if clients can authenticate with a certificate.
    pub(super) fn certificates_are_asked_for(&self) -> bool {
        let client = self.client.as_ref();
        client.is_some_and(|client| client.client_auth != ClientAuth::None)
    }

    pub(super) fn new(set: &RawSettings) -> Result<Self, ConfigError> {
        let port = set.last("secureClientPort").map(|port| &port.place);
        let host = set.last("secureClientPortAddress");
        if let (None, Some(host)) = (port, host) {
            let reason = "this address has no port: set secureClientPort";
            return Err(host.place.invalid(reason));
        }
        let secure = |_| set.address("secureClientPortAddress", "secureClientPort");
        Ok(Self {
            secure_client_address: port.map(secure).transpose()?,
            secure_clients_only: false,
            client_port_unification: set.is("client.portUnification"),
            quorum: set.is("sslQuorum"),
            quorum_port_unification: set.is("portUnification"),
            client: TlsPortSettings::new(set, TlsPort::Client)?,
            peers: TlsPortSettings::new(set, TlsPort::Peer)?,
        })
    }
}

/// Returns the setting that enables TLS on a kind of port.
fn enabled_at(set: &RawSettings, port: TlsPort) -> Option<&Place> {
    let asks = |key| set.last(key).filter(|_| set.is(key));
    let setting = match port {
        TlsPort::Client => set
            .last("secureClientPort")
            .or(asks("client.portUnification"))
            .or(asks("etcd.tls")),
        TlsPort::Peer => asks("sslQuorum").or(asks("portUnification")),
    };
    setting.map(|it| &it.place)
}

const UNAUTHENTICATED: &str = "ssl.quorum.allowUnauthenticated";

fn is_unauthenticated(set: &RawSettings, port: TlsPort) -> bool {
    port == TlsPort::Peer && set.is(UNAUTHENTICATED)
}

fn client_auth_of(set: &RawSettings, port: TlsPort) -> ClientAuth {
    match set.text(&format!("{}clientAuth", port.prefix())).as_str() {
        _ if is_unauthenticated(set, port) => ClientAuth::None,
        "want" => ClientAuth::Want,
        "none" => ClientAuth::None,
        _ => ClientAuth::Need,
    }
}

/// Returns the value of a key of this kind of port, unless it is empty.
fn given<'a>(set: &'a RawSettings, port: TlsPort, name: &str) -> Option<(&'a str, &'a Place)> {
    let setting = set.last(&format!("{}{name}", port.prefix()))?;
    let text = setting.value.text().filter(|text| !text.is_empty())?;
    Some((text, &setting.place))
}

/// Rejects every restriction that the other settings would leave without effect.
fn check_restrictions(set: &RawSettings, port: TlsPort) -> Result<(), ConfigError> {
    if is_unauthenticated(set, port)
        && let Some((_, place)) = given(set, port, "trustStore.location")
            .or(given(set, port, "server.trustStore.location"))
            .or(given(set, port, "clientAuth"))
    {
        return Err(place.invalid(format!(
            "contradicts {UNAUTHENTICATED}=true: remove one of them"
        )));
    }
    let client_auth = client_auth_of(set, port);
    let is_enabled = enabled_at(set, port).is_some() || https::admin_verifies_with(set, port);
    for (name, is_list, is_effective) in [
        ("crlFile", false, client_auth != ClientAuth::None),
        ("allowedCommonNames", true, client_auth == ClientAuth::Need),
        ("allowedHostnames", true, client_auth == ClientAuth::Need),
    ] {
        let Some((text, place)) = given(set, port, name) else {
            continue;
        };
        if !is_enabled {
            return Err(place.invalid(
                "cannot be enforced without TLS: enable TLS on this port, or remove the setting; on the admin port, it needs admin.needClientAuth=true",
            ));
        }
        if !is_effective {
            return Err(place.invalid(
                "cannot be enforced, because this port does not require certificates from a trusted CA: require \
                 them, or remove the setting",
            ));
        }
        if is_list && list(text).next().is_none() {
            return Err(place.invalid("lists no name: separate names with commas"));
        }
    }
    Ok(())
}

impl TlsPortSettings {
    /// Returns every file that the port reads.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let optional = [
            &self.trust_store,
            &self.outgoing_key_store,
            &self.outgoing_trust_store,
        ];
        let stores = optional.into_iter().flatten().chain([&self.key_store]);
        let files = stores.flat_map(|it| it.password_path.iter().chain([&it.path]));
        files.chain(&self.crl_file)
    }

    /// Returns `None` if this kind of port does not use TLS.
    fn new(set: &RawSettings, port: TlsPort) -> Result<Option<Self>, ConfigError> {
        check_restrictions(set, port)?;
        let Some(place) = enabled_at(set, port) else {
            return Ok(None);
        };
        let key = |name: &str| format!("{}{name}", port.prefix());
        let missing = |name: &str, what: &str| {
            let key = key(name);
            place.invalid(format!(
                "needs {key}.location, {what}; 'quorate certs init' generates files for testing"
            ))
        };
        let key_store = Store::new(set, &key("keyStore"));
        let key_store = key_store.ok_or_else(|| {
            missing(
                "keyStore",
                "the file with this server's certificate and private key",
            )
        })?;
        let mut settings = Self::read(set, port, key_store);
        if settings.client_auth != ClientAuth::None {
            settings.use_directional_stores(set);
            settings.check_revocation(set)?;
            settings.check_provider(set)?;
        }
        if settings.trust_store.is_none() && settings.client_auth != ClientAuth::None {
            let what = match port {
                TlsPort::Client => {
                    "the file with the CA certificates for verifying clients (or set ssl.clientAuth=none to \
                     request no client certificates)"
                }
                TlsPort::Peer => "the file with the CA certificates for verifying peers",
            };
            return Err(missing("trustStore", what));
        }
        Ok(Some(settings))
    }

    /// Applies ZooKeeper 3.10's `server.trustStore`, which verifies incoming connections, and `client.keyStore`, which is
    /// presented on outgoing ones (`X509Util.createSSLContextAndOptionsFromConfig`).
    pub(super) fn use_directional_stores(&mut self, set: &RawSettings) {
        let prefix = match self.port {
            TlsPort::Client => "ssl.server.",
            // Outgoing connections need this store, so the caller reports its absence.
            TlsPort::Peer if self.trust_store.is_none() => return,
            TlsPort::Peer => {
                self.outgoing_key_store = Store::new(set, "ssl.quorum.client.keyStore");
                "ssl.quorum.server."
            }
        };
        if let Some(store) = Store::new(set, &format!("{prefix}trustStore")) {
            let shared = self.trust_store.replace(store);
            self.outgoing_trust_store = shared.filter(|_| self.port == TlsPort::Peer);
            self.trust_prefix = Some(prefix);
        }
    }

    /// Returns true if peers may connect with other certificates than they serve with.
    #[cfg(feature = "tls")]
    pub(crate) fn separates_directions(&self) -> bool {
        self.outgoing_key_store.is_some() || self.outgoing_trust_store.is_some()
    }

    /// Rejects the JVM property that is ZooKeeper 3.10's default for `ssl.crl`, unless `crlFile` or
    /// `crl` is set explicitly.
    fn check_revocation(&self, set: &RawSettings) -> Result<(), ConfigError> {
        const KEY: &str = "com.sun.net.ssl.checkRevocation";
        let prefix = self.port.prefix();
        let is_decided = self.crl_file.is_some() || set.last(&format!("{prefix}crl")).is_some();
        if is_decided || !set.text(KEY).eq_ignore_ascii_case("true") {
            return Ok(());
        }
        Err(set.place(KEY).invalid(format!(
            "the server does not download revocation lists, so it would admit revoked certificates: set {prefix}crlFile, or \
             accept that with {prefix}crl=false"
        )))
    }

    /// Rejects a custom `x509` provider class, which in ZooKeeper decides which trusted
    /// certificates are admitted.
    fn check_provider(&self, set: &RawSettings) -> Result<(), ConfigError> {
        let custom = set
            .last("authProvider.x509")
            .filter(|it| it.value.text().is_none());
        match custom.filter(|_| self.port == TlsPort::Client) {
            Some(setting) => Err(setting.place.invalid(
                "the server cannot run a Java class, so it would admit every trusted certificate: remove the line, and \
                 restrict clients with ssl.allowedCommonNames or ssl.crlFile",
            )),
            None => Ok(()),
        }
    }

    /// Returns the settings that apply if only the key store is set.
    pub(crate) fn with_defaults(port: TlsPort, key_store: Store) -> Self {
        Self::read(&RawSettings::default(), port, key_store)
    }

    /// Returns the key prefix of these settings.
    #[cfg(feature = "tls")]
    pub(crate) fn prefix(&self) -> &'static str {
        match self.http {
            Some(HttpPort::Metrics) => https::METRICS_PREFIX,
            _ => self.port.prefix(),
        }
    }

    #[cfg(feature = "tls")]
    pub(crate) fn is_for_peers(&self) -> bool {
        self.port == TlsPort::Peer && self.http.is_none()
    }

    pub(super) fn read(set: &RawSettings, port: TlsPort, key_store: Store) -> Self {
        let key = |name: &str| format!("{}{name}", port.prefix());
        let names = |name: &str| -> Vec<String> {
            list(set.set_text(&key(name)).unwrap_or_default()).collect()
        };
        let versions = set.set_text(&key("enabledProtocols"));
        let versions = versions.or(set.set_text(&key("protocol")));
        let hostname_verification =
            set.is(&key("hostnameVerification")) && !is_unauthenticated(set, port);
        Self {
            port,
            http: None,
            key_store,
            trust_store: Store::new(set, &key("trustStore")),
            trust_prefix: None,
            outgoing_key_store: None,
            outgoing_trust_store: None,
            crl_file: set.path(&key("crlFile")),
            crl_prefix: None,
            allowed_common_names: names("allowedCommonNames"),
            allowed_hosts: names("allowedHostnames"),
            is_unauthenticated: is_unauthenticated(set, port),
            tls12: versions.is_none_or(|versions| versions.contains(TLS_1_2)),
            tls13: versions.is_none_or(|versions| versions.contains(TLS_1_3)),
            cipher_suites: set
                .set_text(&key("ciphersuites"))
                .map(|names| list(names).collect()),
            client_auth: client_auth_of(set, port),
            hostname_verification,
            // As in ZooKeeper, this requires `hostnameVerification`.
            client_hostname_verification: hostname_verification
                && set.is(&key("clientHostnameVerification")),
            takes_unsafe_certificates: set.is(&key("allowUnsafeCertificates")),
            handshake_detection_ms: set.number(&key("handshakeDetectionTimeoutMillis")),
            reload_on_change: set.is(match port {
                TlsPort::Client => "client.certReload",
                TlsPort::Peer => "sslQuorumReloadCertFiles",
            }),
        }
    }
}

impl Store {
    pub(super) fn new(set: &RawSettings, key: &str) -> Option<Self> {
        let password = set.set_text(&format!("{key}.password"));
        Some(Self {
            path: set.path(&format!("{key}.location"))?,
            password: password.map(|text| Secret::new(text.to_owned())),
            password_path: set.path(&format!("{key}.passwordPath")),
        })
    }
}

pub(super) const TLS_1_2: &str = "TLSv1.2";
pub(super) const TLS_1_3: &str = "TLSv1.3";
const TOO_OLD: &str = "older TLS versions are insecure and not supported: use TLSv1.2 or TLSv1.3";

/// Parses the name of a Java `SSLContext`, which enables the named version and earlier supported
/// ones.
pub(super) fn protocol(entry: &Entry) -> Checked {
    let spoken = match entry.value.as_str() {
        TLS_1_2 => TLS_1_2.to_owned(),
        TLS_1_3 | "TLS" | "Default" | "" => [TLS_1_2, TLS_1_3].join(","),
        "TLSv1.1" | "TLSv1" | "SSL" | "SSLv3" | "SSLv2" => return Err(entry.invalid(TOO_OLD)),
        _ => return Err(entry.invalid(format!("{} is not a TLS version", entry.quoted()))),
    };
    Ok((Value::Text(spoken), None))
}

pub(super) fn enabled_protocols(entry: &Entry) -> Checked {
    let is_spoken = |name: &String| [TLS_1_2, TLS_1_3].contains(&name.as_str());
    let (spoken, others): (Vec<String>, Vec<String>) = list(&entry.value).partition(is_spoken);
    let old = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello", "SSLv2"];
    if !others.iter().all(|name| old.contains(&name.as_str())) {
        return Err(entry.invalid(format!("{} contains no TLS version", entry.quoted())));
    }
    if spoken.is_empty() {
        return Err(entry.invalid(TOO_OLD));
    }
    let advice = "only TLSv1.2 and TLSv1.3 are enabled: older versions are insecure";
    let note = (!others.is_empty()).then(|| Note::Advice(advice.to_owned()));
    Ok((Value::Text(spoken.join(",")), note))
}

pub(super) fn client_auth(entry: &Entry) -> Checked {
    match entry.value.to_ascii_lowercase().as_str() {
        asked @ ("need" | "want" | "none" | "") => Ok((Value::Text(asked.to_owned()), None)),
        _ => Err(entry.invalid(format!(
            "{} is not one of need, want or none",
            entry.quoted()
        ))),
    }
}

pub(super) fn client_identity(entry: &Entry) -> Checked {
    match entry.value.to_ascii_lowercase().as_str() {
        name @ ("subject" | "uri") => Ok((Value::Text(name.to_owned()), None)),
        _ => Err(entry.invalid(format!("{} is not subject or uri", entry.quoted()))),
    }
}

/// Rejects `want` and `none` for peers, which would admit a host without a certificate as a server.
pub(super) fn peer_auth(entry: &Entry) -> Checked {
    match client_auth(entry)? {
        (Value::Text(asked), _) if ["want", "none"].contains(&asked.as_str()) => {
            Err(entry.refused("peers without a certificate are", "remove the line"))
        }
        need => Ok(need),
    }
}

/// Validates a store type. The value is otherwise unused, because detecting the format from the
/// file's contents is more reliable.
pub(super) fn store_type(entry: &Entry) -> Checked {
    const CONVERT: &str = "convert the file with keytool -importkeystore -deststoretype pkcs12";
    match entry.value.to_ascii_uppercase().as_str() {
        "PEM" | "PKCS12" | "JKS" | "" => Ok((Value::Is(true), None)),
        "BCFKS" => Err(entry.refused("Bouncy Castle (BCFKS) stores are", CONVERT)),
        _ => Err(entry.invalid(format!(
            "{} is not one of PEM, PKCS12 or JKS",
            entry.quoted()
        ))),
    }
}
