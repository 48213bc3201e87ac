//! The port for administrators, and how fast clients may come.

use super::*;

#[test]
fn administrators_are_answered_on_loopback_unless_the_operator_says_otherwise() {
    let admin = Files::with("").config().admin;
    assert_eq!(admin.address.unwrap().to_string(), "127.0.0.1:8080");
    assert_eq!(admin.command_url, "/commands");
    assert_eq!(
        (admin.idle_timeout_ms, admin.rate_limit_ms),
        (30_000, 300_000)
    );
    assert!(admin.snapshot_enabled && admin.restore_enabled);
    let off = Files::with("admin.enableServer=false\nadmin.serverAddress=no.such.host.invalid\n");
    assert_eq!(off.config().admin.address, None);
}

#[test]
fn an_admin_port_that_is_not_what_was_asked_for_is_refused() {
    for (line, word) in [
        "admin.forceHttps=true => ssl.quorum.keyStore.location",
        "ssl.keyStore.location=/k\nadmin.forceHttps=true\nadmin.needClientAuth=true => ssl.trustStore.location",
        "admin.commandURL=commands => URL path prefix",
        "admin.commandURL=/a?b => URL path prefix",
        "admin.serverPort=70000 => from 0 to 65535",
    ]
    .map(case)
    {
        let error = Files::with(&format!("{line}\n")).error();
        has(&error, word);
    }
    let warnings = Files::with("admin.portUnification=true\n").warnings();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
}

#[test]
fn all_but_no_has_the_leader_serve_as_in_zookeeper() {
    for (value, serves) in [("no", false), ("yes", true), ("false", true), ("NO", true)] {
        let (config, warnings) = Files::with(&format!("leaderServes={value}\n"))
            .load()
            .unwrap();
        assert_eq!(config.throttling.leader_serves, serves, "{value}");
        assert_eq!(warnings.len(), usize::from(value == "false"), "{value}");
    }
}

#[test]
fn sessions_take_a_token_each_unless_weights_are_asked_for() {
    assert_eq!(Files::with("").config().throttling.sessions, None);
    let plain = Files::with("connection_throttle_tokens=100\n").config();
    let plain = plain.throttling.sessions.unwrap();
    let expected = SessionRate {
        tokens: 100,
        fill_time_ms: 1,
        fill_count: 1,
        freeze_time_ms: None,
        drop_increase: 20_000,
        drop_decrease: 2_000,
        decrease_ratio: 0,
        new_weight: 1,
        resumed_weight: 1,
    };
    assert_eq!(plain, expected);
    let error = Files::with("connection_throttle_drop_increase=2\n").error();
    has(&error, "from 0 to 1");
}

#[test]
fn the_admin_and_metrics_ports_enforce_the_clients_revocation_list_or_warn() {
    for (trust_store, is_shared) in [("/clients", true), ("/other", false)] {
        let files = Files::with(&format!(
            "secureClientPort=2281\nssl.keyStore.location=/k\nssl.trustStore.location=/clients\nssl.crlFile=/crl\n\
             admin.forceHttps=true\nadmin.needClientAuth=true\n\
             ssl.quorum.keyStore.location=/k\nssl.quorum.trustStore.location={trust_store}\n\
             metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
             metricsProvider.httpsPort=7000\nmetricsProvider.ssl.allowedCommonNames=prometheus\n\
             metricsProvider.ssl.keyStore.location=/k\nmetricsProvider.ssl.trustStore.location={trust_store}\n"
        ));
        let (config, warnings) = files.load().unwrap();
        let (admin, metrics) = (config.admin.tls.unwrap(), config.metrics_https.unwrap().tls);
        let expected = is_shared.then(|| PathBuf::from("/crl"));
        assert_eq!([&admin.crl_file, &metrics.crl_file], [&expected; 2]);
        assert_eq!(metrics.allowed_common_names, ["prometheus"]);
        assert_eq!(
            warnings.len(),
            if is_shared { 0 } else { 2 },
            "{warnings:?}"
        );
    }
}
