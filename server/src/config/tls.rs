//! TLS towards clients and between servers: `ssl.*`, `secureClientPort`, `sslQuorum` and their like.
//!
//! The keys are ZooKeeper's, and so are their defaults, except for the reload of changed files, which is
//! on. Nothing is read here but the names of files: `crate::security::tls` opens them.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::error::{ConfigError, Note, Place};
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::secret::Secret;
use super::settings::Settings;
use super::value::list;

/// How this server encrypts, and whom it believes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// `secureClientPort` and `secureClientPortAddress`: where clients connect with TLS only.
    pub secure_client_address: Option<SocketAddr>,
    /// There is a `secureClientPort` and no `clientPort`. `Config::client_address` is the former then, and
    /// no port serves clients without TLS.
    pub secure_clients_only: bool,
    /// `client.portUnification`, default false: the client port takes clients with and without TLS.
    pub client_port_unification: bool,
    /// `sslQuorum`, default false: this server uses TLS where it connects to others, and demands it of them.
    pub quorum: bool,
    /// `portUnification`, default false: it takes others with and without TLS.
    pub quorum_port_unification: bool,
    /// Towards clients; there if any port takes them with TLS.
    pub client: Option<TlsSettings>,
    /// Between servers; there with `sslQuorum` or `portUnification`.
    pub peers: Option<TlsSettings>,
}

/// The settings of one kind of port that speaks TLS. Their keys begin with `ssl.` or `ssl.quorum.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// Whose settings these are.
    pub port: TlsPort,
    /// `keyStore`: this server's certificate and key.
    pub key_store: Store,
    /// `trustStore`: whose certificates are believed. Only clients that need not show one go without.
    pub trust_store: Option<Store>,
    /// TLS 1.2 is spoken. Both versions are, unless `enabledProtocols` or `protocol` says otherwise.
    pub tls12: bool,
    /// TLS 1.3 is spoken.
    pub tls13: bool,
    /// `ciphersuites`, by their names in Java. None: all that are safe.
    pub cipher_suites: Option<Vec<String>>,
    /// `clientAuth`, default need.
    pub client_auth: ClientAuth,
    /// `hostnameVerification`, default true: servers are believed only under the name in their line.
    pub hostname_verification: bool,
    /// `clientHostnameVerification`, between servers: so are those that connect.
    pub client_hostname_verification: bool,
    /// `allowUnsafeCertificates`, default false: what ZooKeeper believes is believed also where others can forge it, or
    /// where the authority's own certificate forbids it.
    pub takes_unsafe_certificates: bool,
    /// `handshakeDetectionTimeoutMillis`: how long a connection may take to show whether it speaks TLS.
    pub handshake_detection_ms: u32,
    /// `client.certReload` or `sslQuorumReloadCertFiles`: changed files are read again by themselves.
    pub reload_on_change: bool,
}

/// A kind of port that speaks TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsPort {
    /// `ssl.*`.
    Client,
    /// `ssl.quorum.*`.
    Peer,
}

impl TlsPort {
    /// How the keys of its settings begin.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Client => "ssl.",
            Self::Peer => "ssl.quorum.",
        }
    }
}

/// Whether clients show a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// They have to.
    #[default]
    Need,
    /// They may. One that is not believed ends the connection.
    Want,
    /// They are not asked.
    None,
}

/// A file of keys or certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    /// `location`.
    pub path: PathBuf,
    /// `password`.
    pub password: Option<Secret>,
    /// `passwordPath`: a file that holds the password, and counts more than `password`.
    pub password_path: Option<PathBuf>,
}

impl TlsConfig {
    /// Whether `Config::client_address` is a port of its own, where clients may go without TLS.
    pub fn is_plain_port_open(&self) -> bool {
        !self.secure_clients_only
    }

    /// Whether clients can prove by a certificate who they are.
    pub fn certificates_are_asked_for(&self) -> bool {
        let client = self.client.as_ref();
        client.is_some_and(|client| client.client_auth != ClientAuth::None)
    }
}

impl TlsConfig {
    pub(super) fn new(set: &Settings) -> Result<Self, ConfigError> {
        let port = set.last("secureClientPort").map(|port| &port.place);
        let host = set.last("secureClientPortAddress");
        if let (None, Some(host)) = (port, host) {
            let reason = "this address has no port: set secureClientPort";
            return Err(host.place.invalid(reason));
        }
        let secure = |_| set.address("secureClientPortAddress", "secureClientPort");
        let settings = |port| enabled_at(set, port).map(|place| TlsSettings::new(set, port, place));
        Ok(Self {
            secure_client_address: port.map(secure).transpose()?,
            secure_clients_only: false,
            client_port_unification: set.is("client.portUnification"),
            quorum: set.is("sslQuorum"),
            quorum_port_unification: set.is("portUnification"),
            client: settings(TlsPort::Client).transpose()?,
            peers: settings(TlsPort::Peer).transpose()?,
        })
    }
}

/// Returns the setting that enables TLS on a kind of port.
fn enabled_at(set: &Settings, port: TlsPort) -> Option<&Place> {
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

fn is_unauthenticated(set: &Settings, port: TlsPort) -> bool {
    port == TlsPort::Peer && set.is(UNAUTHENTICATED)
}

fn client_auth_of(set: &Settings, port: TlsPort) -> ClientAuth {
    match set.text(&format!("{}clientAuth", port.prefix())).as_str() {
        _ if is_unauthenticated(set, port) => ClientAuth::None,
        "want" => ClientAuth::Want,
        "none" => ClientAuth::None,
        _ => ClientAuth::Need,
    }
}

/// The settings of one kind of port that were added after [`TlsSettings`] was frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsOptions {
    /// `crlFile`.
    pub(crate) crl_file: Option<PathBuf>,
    /// `allowedCommonNames`. Empty allows any name.
    pub(crate) allowed_common_names: Vec<String>,
    /// `allowedHostnames`. Empty allows any name.
    pub(crate) allowed_hosts: Vec<String>,
    /// `allowUnauthenticated`: peers accept each other without verifying certificates.
    pub(crate) is_unauthenticated: bool,
}

impl TlsOptions {
    /// Rejects every restriction that the other settings would leave without effect.
    pub(super) fn new(set: &Settings, port: TlsPort) -> Result<Self, ConfigError> {
        let given = |name: &str| {
            let setting = set.last(&format!("{}{name}", port.prefix()))?;
            let text = setting.value.text().filter(|text| !text.is_empty())?;
            Some((text, &setting.place))
        };
        let restriction = |name: &str, effective_with: &[ClientAuth]| {
            let Some((text, place)) = given(name) else {
                return Ok(None);
            };
            if enabled_at(set, port).is_none() {
                return Err(place.invalid("cannot be enforced without TLS: enable TLS on this port, or remove the setting"));
            }
            if !effective_with.contains(&client_auth_of(set, port)) {
                return Err(place.invalid(
                    "cannot be enforced, because this port does not require certificates from a trusted CA: require \
                     them, or remove the setting",
                ));
            }
            Ok(Some(text))
        };
        let names = |name: &str| {
            let text = restriction(name, &[ClientAuth::Need])?;
            let names: Vec<String> = list(text.unwrap_or_default()).collect();
            match given(name) {
                Some((_, place)) if names.is_empty() => {
                    Err(place.invalid("lists no name: separate names with commas"))
                }
                _ => Ok(names),
            }
        };
        let is_unauthenticated = is_unauthenticated(set, port);
        if is_unauthenticated
            && let Some((_, place)) = given("trustStore.location").or(given("clientAuth"))
        {
            return Err(place.invalid(format!(
                "contradicts {UNAUTHENTICATED}=true: remove one of them"
            )));
        }
        Ok(Self {
            crl_file: restriction("crlFile", &[ClientAuth::Need, ClientAuth::Want])?
                .map(PathBuf::from),
            allowed_common_names: names("allowedCommonNames")?,
            allowed_hosts: names("allowedHostnames")?,
            is_unauthenticated,
        })
    }
}

impl TlsSettings {
    /// `place` is what asks for TLS.
    fn new(set: &Settings, port: TlsPort, place: &Place) -> Result<Self, ConfigError> {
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
        let trust_store = Store::new(set, &key("trustStore"));
        let client_auth = client_auth_of(set, port);
        if trust_store.is_none() && client_auth != ClientAuth::None {
            let what = match port {
                TlsPort::Client => {
                    "the file with the CA certificates for verifying clients (or set ssl.clientAuth=none to \
                     request no client certificates)"
                }
                TlsPort::Peer => "the file with the CA certificates for verifying peers",
            };
            return Err(missing("trustStore", what));
        }
        let versions = set.set_text(&key("enabledProtocols"));
        let versions = versions.or(set.set_text(&key("protocol")));
        let hostname_verification =
            set.is(&key("hostnameVerification")) && !is_unauthenticated(set, port);
        Ok(Self {
            port,
            key_store,
            trust_store,
            tls12: versions.is_none_or(|versions| versions.contains(TLS_1_2)),
            tls13: versions.is_none_or(|versions| versions.contains(TLS_1_3)),
            cipher_suites: set
                .set_text(&key("ciphersuites"))
                .map(|names| list(names).collect()),
            client_auth,
            hostname_verification,
            // Without the one there is none of the other, as in ZooKeeper.
            client_hostname_verification: hostname_verification
                && set.is(&key("clientHostnameVerification")),
            takes_unsafe_certificates: set.is(&key("allowUnsafeCertificates")),
            handshake_detection_ms: set.number(&key("handshakeDetectionTimeoutMillis")),
            reload_on_change: set.is(match port {
                TlsPort::Client => "client.certReload",
                TlsPort::Peer => "sslQuorumReloadCertFiles",
            }),
        })
    }
}

impl Store {
    fn new(set: &Settings, key: &str) -> Option<Self> {
        let password = set.set_text(&format!("{key}.password"));
        Some(Self {
            path: set.path(&format!("{key}.location"))?,
            password: password.map(|text| Secret::new(text.to_owned())),
            password_path: set.path(&format!("{key}.passwordPath")),
        })
    }
}

const TLS_1_2: &str = "TLSv1.2";
const TLS_1_3: &str = "TLSv1.3";
const TOO_OLD: &str = "older TLS versions are insecure and not supported: use TLSv1.2 or TLSv1.3";

/// The name of a Java context, which speaks the version it is named after and those before it.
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

/// Whoever has no certificate would be let in among the servers.
pub(super) fn peer_auth(entry: &Entry) -> Checked {
    match client_auth(entry)? {
        (Value::Text(asked), _) if ["want", "none"].contains(&asked.as_str()) => {
            Err(entry.refused("peers without a certificate are", "remove the line"))
        }
        need => Ok(need),
    }
}

/// A file says itself what it is, and better than its name or this line does.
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
