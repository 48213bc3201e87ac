//! Refuses an unknown key that is one edit from a key for authentication, TLS, a listen address or a data directory.
//!
//! Ignoring such a line could leave a port open or put data in the wrong place. The guess is never applied. Other unknown
//! keys only cause a warning, because vendors add their own.

use super::error::{ConfigError, Place};
use super::raw::RawSettings;
use super::{Override, keys, spelling};

/// The protective keys are those that begin with one of these.
const PROTECTIVE: &[&str] = &[
    // Authentication.
    "DigestAuthenticationProvider.",
    "SASLAuthenticationProvider.",
    "X509AuthenticationProvider.",
    "admin.needClientAuth",
    "allowSaslFailedClients",
    "enforce.auth.",
    "ensembleAuthName",
    "java.security.",
    "kerberos.",
    "quorate.adminKeyOnly",
    "quorum.auth.",
    "sasl.",
    "security.",
    "sessionRequireClientSASLAuth",
    "superUser",
    // TLS.
    "admin.forceHttps",
    "admin.portUnification",
    "admin.ssl.",
    "client.certReload",
    "client.portUnification",
    "com.sun.net.ssl.",
    "etcd.tls",
    "metricsProvider.httpsPort",
    "metricsProvider.ssl.",
    "portUnification",
    "secureClientPort",
    "ssl",
    // Listen addresses.
    "admin.allowedHosts",
    "admin.enableServer",
    "admin.serverAddress",
    "clientPortAddress",
    "etcd.listenUrls",
    "etcd.metricsUrls",
    "etcd.peerListenUrls",
    "etcdPortAddress",
    "metricsProvider.httpHost",
    "quorate.zookeeperPortEnabled",
    "quorumListenOnAllIPs",
    // Data directories.
    "dataDir",
    "dataLogDir",
    "datadir.autocreate",
    "db.autocreate",
    "quorate.archiveDir",
    "quorate.backupDir",
    "quorate.zookeeperLogDir",
];

pub(super) fn protective_keys() -> impl Iterator<Item = &'static str> {
    keys::known().filter(|key| PROTECTIVE.iter().any(|prefix| key.starts_with(prefix)))
}

/// Call this once every source of settings has been read, because any of them may set the correct key.
pub(super) fn refuse(set: &RawSettings) -> Result<(), ConfigError> {
    let is_default =
        |place: &Place| matches!(place, Place::Setting { name } if name == Override::IMAGE_ADDRESS);
    let is_set = |key: &str| set.last(key).is_some_and(|it| !is_default(&it.place));
    for (place, written) in &set.unknown {
        // In another letter case, a key that grants access is known, and its line grants nothing.
        let is_ignored_grant = |key: &str| {
            key.eq_ignore_ascii_case(written) && keys::find(key).is_some_and(|row| row.grants)
        };
        let mut near = spelling::near(written);
        if let Some(key) = near.find(|key| {
            protective_keys().any(|it| it == *key) && !is_set(key) && !is_ignored_grant(key)
        }) {
            return Err(place.invalid(format!(
                "unknown key, but it resembles {key}, which is unsafe to ignore: correct its spelling, or remove it"
            )));
        }
    }
    Ok(())
}
