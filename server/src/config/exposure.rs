//! Compares the protection of the ZooKeeper port and of the etcd port.
//!
//! The two APIs share memory, the disk and the log, so a client of an open port can fill or stall the service behind a
//! protected one. A difference is a warning and not an error, because enabling TLS passes through such a state.

use super::Config;
use super::error::{ConfigError, ConfigWarning, Note};
use super::raw::RawSettings;
use super::tls::ClientAuth;

pub(super) const ZOOKEEPER_PORT_ENABLED: &str = "quorate.zookeeperPortEnabled";

impl Config {
    /// Returns true if every ZooKeeper client must authenticate, by a required scheme or by a certificate.
    pub(crate) fn authenticates_zookeeper_clients(&self) -> bool {
        let by_certificate = self.tls.secure_clients_only && self.requires_certificates();
        by_certificate || !self.authentication.required_schemes.is_empty()
    }

    fn requires_certificates(&self) -> bool {
        let tls = self.tls.client.as_ref();
        tls.is_some_and(|tls| tls.client_auth == ClientAuth::Need)
    }
}

/// Returns a warning if one port is protected and the other is not.
///
/// # Errors
///
/// Both ports are off.
pub(super) fn check(
    config: &Config,
    set: &RawSettings,
) -> Result<Option<ConfigWarning>, ConfigError> {
    match (set.is(ZOOKEEPER_PORT_ENABLED), config.etcd.address) {
        (true, Some(_)) => Ok(difference(config).map(|(key, advice)| ConfigWarning {
            place: set.place(key),
            note: Note::Advice(advice.to_owned()),
        })),
        (false, None) => {
            let reason =
                "the server would have no port for clients: set etcdPort, or remove this line";
            Err(set.place(ZOOKEEPER_PORT_ENABLED).invalid(reason))
        }
        _ => Ok(None),
    }
}

/// Returns the key to warn at, and the warning.
fn difference(config: &Config) -> Option<(&'static str, &'static str)> {
    let authenticates = config.authenticates_zookeeper_clients();
    Some(match (config.tls.secure_clients_only, config.etcd.tls) {
        (true, false) => (
            "etcdPort",
            "ZooKeeper clients must use TLS, but the etcd port accepts plaintext clients without a certificate: set \
             etcd.tls=true, or remove etcdPort",
        ),
        (false, true) => (
            "etcd.tls",
            "etcd clients must use TLS, but the ZooKeeper port accepts plaintext clients without a certificate: \
             replace clientPort with secureClientPort, or set quorate.zookeeperPortEnabled=false",
        ),
        (_, has_tls) if authenticates && !(has_tls && config.requires_certificates()) => (
            "etcdPort",
            "ZooKeeper clients must authenticate, but the etcd port accepts anonymous clients unless you have run \
             `etcdctl auth enable`: do that, or set etcd.tls=true with ssl.clientAuth=need, or remove etcdPort",
        ),
        _ => return None,
    })
}
