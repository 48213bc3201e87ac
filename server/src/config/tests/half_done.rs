//! Lines that do nothing without another one.

use super::*;

#[test]
fn what_a_line_asks_for_and_another_would_turn_on_is_missed_aloud() {
    let stores = "ssl.keyStore.location=/k\nssl.trustStore.location=/t\n";
    let peer_stores = stores.replace("ssl.", "ssl.quorum.");
    let in_plain_text = "client connections are not encrypted";
    let peers_in_plain_text = "peer connections are not encrypted";
    let prometheus = "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let audit = "quorate.auditLog=/a\nquorate.auditLogsKept=3\n";
    let schemes = "enforce.auth.schemes=digest\n";
    let port = "metricsProvider.httpPort=7000\n";
    for (asks, words, missing) in [
        (stores, in_plain_text, "secureClientPort=2281"),
        (stores, in_plain_text, "client.portUnification=true"),
        (&peer_stores, peers_in_plain_text, "sslQuorum=true"),
        (&peer_stores, peers_in_plain_text, "portUnification=true"),
        (
            schemes,
            "authentication is not enforced",
            "enforce.auth.enabled=true",
        ),
        (audit, "audit logging is disabled", "audit.enable=true"),
        (
            "quorate.backupsKept=3\n",
            "scheduled backups are disabled",
            "quorate.backupDir=/b",
        ),
        (port, "the metrics port is disabled", prometheus),
    ] {
        let warnings = Files::with(asks).warnings();
        let warning = only(&warnings);
        let first = asks.split('=').next().unwrap();
        has(warning, &format!("{first}: no effect: {words}"));
        let (key, _) = missing.split_once('=').unwrap();
        has(warning, key);
        let whole = Files::with(&format!("{asks}{missing}\n"));
        assert_eq!(whole.warnings(), [""; 0], "{missing}");
    }
    let superuser = "X509AuthenticationProvider.superUser=CN=root\n";
    has(
        &Files::with(superuser).warnings()[0],
        "no client can present a certificate",
    );
    let served = format!("{superuser}{stores}secureClientPort=2281\n");
    assert_eq!(Files::with(&served).warnings(), [""; 0]);
}
