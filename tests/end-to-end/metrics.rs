//! Each metric is computed, or documented as a constant.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use quorate_protocol::request::Auth;
use quorate_protocol::{Id, Request};
use quorate_tests::client::Connection;
use quorate_tests::etcd::{ensemble, started};
use quorate_tests::http;
use quorate_tests::this_test::document;
use quorate_tests::this_test::until;

#[test]
fn the_manual_lists_exactly_the_metrics_that_are_always_zero() {
    let mut ensemble = ensemble(3).with("admin.enableServer", "true");
    for id in ensemble.ids() {
        ensemble.launch(id).flags = vec![format!("--admin-address={}", ensemble.address(id).ip())];
    }
    let mut ensemble = started(ensemble);
    let page = document("docs/monitoring/README.md");
    let (_, section) = page.split_once("### Metrics that are always 0").unwrap();
    let rows = section.split("\n#").next().unwrap().lines();
    let names = rows.filter_map(|row| row.split('|').nth(1));
    let listed: BTreeSet<&str> = names
        .flat_map(|names| names.split('`').skip(1).step_by(2))
        .collect();
    // Only a leader has all metrics.
    let leader = ensemble.leader().unwrap();
    let metrics = http::get(
        SocketAddr::new(ensemble.address(leader).ip(), 8080),
        "/metrics",
    )
    .unwrap()
    .body;
    let helps = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' '));
    let constants: BTreeSet<&str> = helps
        .filter_map(|(name, help)| help.starts_with("Always 0").then_some(name))
        .collect();
    assert_eq!(listed, constants);
}

#[test]
fn rejected_snapshots_and_clients_of_another_ensemble_are_counted() {
    let mut ensemble = ensemble(1).with("admin.enableServer", "true");
    let admin = SocketAddr::new(ensemble.address(1).ip(), 8080);
    ensemble.set("admin.serverAddress", &admin.ip().to_string());
    ensemble.set(
        "DigestAuthenticationProvider.superDigest",
        &Id::digest(b"super:pw").id,
    );
    ensemble.set("ensembleAuthName", "ours");
    let ensemble = started(ensemble);
    for status in [200, 429] {
        let response = http::ask(
            admin,
            "/commands/snapshot",
            "Authorization: digest super:pw\r\n",
            None,
        );
        assert_eq!(response.unwrap().status, status);
    }
    let auth = Request::Auth(Auth {
        auth_type: 0,
        scheme: Some("ensemble".to_owned()),
        auth: Some("other".into()),
    });
    assert!(
        Connection::open(ensemble.address(1), 60_000)
            .unwrap()
            .call(&auth)
            .is_err()
    );
    until(|| {
        let page = http::get(admin, "/metrics").unwrap().body;
        let counts = ["snapshot_rate_limited_count 1", "ensemble_auth_fail 1"];
        counts
            .iter()
            .all(|count| page.lines().any(|line| line == *count))
            .then_some(())
            .ok_or("not counted")
    });
}
