//! Lines that do nothing without another one, and seem to. ZooKeeper takes them in silence, and so the server starts.

use super::Config;
use super::error::{ConfigWarning, Note};
use super::kind::Value;
use super::raw::RawSettings;
use super::tls::{ClientAuth, TlsPort, TlsPortSettings};

/// Keys, whether what they ask for is granted, and else what is so instead, with the line that is missing.
type Wish = (&'static [&'static str], fn(&Config) -> bool, &'static str);

#[rustfmt::skip]
const WISHES: &[Wish] = &[
    (&["ssl.keyStore.location", "ssl.trustStore.location", "ssl.server.trustStore.location"], |config| config.tls.client.is_some() || admin_uses(config, TlsPort::Client),
        "client connections are not encrypted: add secureClientPort=2281, or client.portUnification=true"),
    (&["ssl.quorum.keyStore.location", "ssl.quorum.trustStore.location"], |config| config.tls.peers.is_some() || admin_uses(config, TlsPort::Peer) && !config.is_ensemble(),
        "peer connections are not encrypted: set portUnification=true on all servers, and then sslQuorum=true"),
    (&["ssl.quorum.server.trustStore.location", "ssl.quorum.client.keyStore.location"],
        |config| config.tls.peers.as_ref().is_some_and(|it| !it.is_unauthenticated),
        "peers do not authenticate each other: set sslQuorum=true, without ssl.quorum.allowUnauthenticated"),
    (&["admin.portUnification"], |config| config.admin.tls.is_some(),
        "the admin port does not accept TLS: set ssl.quorum.keyStore.location, and with admin.needClientAuth also \
         ssl.quorum.trustStore.location"),
    (&["admin.needClientAuth"], |config| config.admin.is_tls_only,
        "plaintext clients of the admin port need no certificate: add admin.forceHttps=true"),
    (&["metricsProvider.ssl.keyStore.location", "metricsProvider.ssl.trustStore.location", "metricsProvider.ssl.crlFile",
        "metricsProvider.ssl.allowedCommonNames", "metricsProvider.ssl.allowedHostnames"],
        |config| config.metrics_https.is_some(),
        "the metrics port is not encrypted: add metricsProvider.httpsPort"),
    (&["ssl.crlFile"], |config| !config.admin.tls.as_ref().is_some_and(lacks_revocations),
        "the admin port has another trust store, so it does not use this list (the client ports do): set ssl.quorum.crlFile, \
         or admin.ssl.crlFile with admin.ssl.trustStore.location"),
    (&["ssl.crlFile"], |config| !config.metrics_https.as_ref().is_some_and(|it| lacks_revocations(&it.tls)),
        "the metrics port has another trust store, so it does not use this list (the client ports do): set \
         metricsProvider.ssl.crlFile"),
    (&["enforce.auth.schemes"], |config| !config.authentication.required_schemes.is_empty(),
        "authentication is not enforced: add enforce.auth.enabled=true"),
    (&["X509AuthenticationProvider.superUser", "ssl.clientIdentity"], |config| config.tls.certificates_are_asked_for(),
        "no client can present a certificate: set secureClientPort, and do not set ssl.clientAuth=none"),
    (&["quorate.auditLog", "quorate.auditLogBytes", "quorate.auditLogsKept"], |config| config.authentication.audit.is_some(),
        "audit logging is disabled: add audit.enable=true"),
    (&["quorate.backupIntervalMs", "quorate.backupsKept", "quorate.backupHistory"], |config| config.backup_dir.is_some(),
        "scheduled backups are disabled: set quorate.backupDir"),
    (&["metricsProvider.httpHost", "metricsProvider.httpPort", "metricsProvider.httpsPort"],
        |config| config.monitoring.address.is_some() || config.metrics_https.is_some(),
        "the metrics port is disabled: add \
         metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"),
];

fn lacks_revocations(port: &TlsPortSettings) -> bool {
    port.client_auth != ClientAuth::None && port.crl_file.is_none()
}

fn admin_uses(config: &Config, port: TlsPort) -> bool {
    config.admin.tls.as_ref().is_some_and(|it| it.port == port)
}

/// Of several lines with the same wish the first one is named.
pub(super) fn warnings(config: &Config, set: &RawSettings) -> Vec<ConfigWarning> {
    let missed = WISHES
        .iter()
        .filter(|(_, is_granted, _)| !is_granted(config));
    let warning = |(keys, _, otherwise): &Wish| {
        let mut made = set
            .made
            .iter()
            .filter(|setting| setting.value.text() != Some(""))
            .filter(|setting| {
                !matches!(setting.value, Value::Is(false)) || !setting.key.starts_with("admin.")
            });
        let place = made
            .find(|setting| keys.contains(&&*setting.key))?
            .place
            .clone();
        Some(ConfigWarning {
            place,
            note: Note::NoEffect(otherwise),
        })
    };
    missed.filter_map(warning).collect()
}
