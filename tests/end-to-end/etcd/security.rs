//! The etcd port does not undo the protection of the ZooKeeper port, or the reverse.

use std::net::{SocketAddr, TcpStream};

use quorate_tests::client::{Connection, EPHEMERAL, SEQUENTIAL, create};
use quorate_tests::etcd::{Gateway, base64, ensemble, started};
use quorate_tests::http;
use quorate_tests::this_test::{assert_has, until};
use serde_json::json;

#[test]
fn the_metrics_on_the_etcd_port_name_no_znode_and_no_key() {
    let mut ensemble = ensemble(1).with("admin.enableServer", "true");
    let ip = ensemble.address(1).ip();
    ensemble.set("admin.serverAddress", &ip.to_string());
    let ensemble = started(ensemble);
    let gateway = Gateway::of(&ensemble, 1);
    let mut client = Connection::open(ensemble.address(1), 60_000).unwrap();
    client.ask(&create("/secret-znode", b"", 0));
    // A lock has metrics from its second contender on.
    let contender = create("/secret-znode/lock-", b"", EPHEMERAL | SEQUENTIAL);
    client.ask_all(&[contender.clone(), contender]);
    let _calls = [1, 2].map(|lease| {
        gateway.succeed("lease/grant", &json!({ "ID": lease, "TTL": 600 }));
        let lock = json!({ "name": base64("secret-key"), "lease": lease });
        gateway.begin("lock/lock", &lock).unwrap()
    });
    until(|| {
        let page = http::get(SocketAddr::new(ip, 8080), "/metrics").map_err(|it| it.to_string())?;
        let has_both = page.body.contains("secret-znode") && page.body.contains("secret-key");
        has_both.then_some(()).ok_or(page.body)
    });
    let page = http::get(gateway.address, "/metrics").unwrap().body;
    assert!(!page.contains("secret"), "{page}");
    for name in [
        "znode_count",
        "etcd_server_has_leader",
        "quorate_sequence_numbers_left",
    ] {
        assert!(page.lines().any(|line| line.starts_with(name)), "{name}");
    }
}

#[test]
fn an_ensemble_serves_etcd_clients_with_its_zookeeper_ports_off() {
    let mut ensemble = ensemble(3).with("quorate.zookeeperPortEnabled", "false");
    for id in ensemble.ids() {
        ensemble.spawn(id).unwrap();
    }
    for id in ensemble.ids() {
        let gateway = Gateway::of(&ensemble, id);
        gateway.until_healthy();
        gateway.put("a", "1");
        assert!(TcpStream::connect(ensemble.address(id)).is_err());
    }
}

#[test]
fn check_and_startup_warn_about_the_port_that_is_open() {
    let mut ensemble = ensemble(1).with("enforce.auth.enabled", "true");
    ensemble.set("enforce.auth.schemes", "digest");
    let mut ensemble = started(ensemble);
    assert_has(&ensemble.log(1), "etcd.tls");
    let checked = ensemble.quorate(1, "check", &[]).unwrap();
    assert!(checked.success, "{checked:?}");
    assert_has(&checked.stdout, "etcd.tls");

    Gateway::of(&ensemble, 1).enable_auth();
    ensemble.stop(1).unwrap();
    assert!(!ensemble.log(1).contains("quorate.zookeeperPortEnabled"));
    ensemble.unset("enforce.auth.enabled");
    ensemble.unset("enforce.auth.schemes");
    ensemble.start().unwrap();
    until(|| match ensemble.log(1) {
        log if log.contains("quorate.zookeeperPortEnabled") => Ok(()),
        log => Err(log),
    });
}
