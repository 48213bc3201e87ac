//! The etcd port does not undo the protection of the ZooKeeper port, or the reverse.

use std::net::{SocketAddr, TcpStream};

use quorate_protocol::{AclEntry, Id, Perms};
use quorate_tests::client::{Connection, EPHEMERAL, SEQUENTIAL, create, set_acl};
use quorate_tests::etcd::{Gateway, base64, ensemble, number, started};
use quorate_tests::http;
use quorate_tests::this_test::{assert_has, until};
use serde_json::json;

use crate::ensemble::scene::wait_for_line;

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
    wait_for_line(&ensemble, 1, &["etcd.tls"]);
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

#[test]
fn an_administrator_by_the_roots_acl_reads_no_etcd_data_while_etcd_authentication_is_on() {
    let mut ensemble = ensemble(1).with("admin.enableServer", "true");
    let admin = SocketAddr::new(ensemble.address(1).ip(), 8080);
    ensemble.set("admin.serverAddress", &admin.ip().to_string());
    ensemble.set(
        "DigestAuthenticationProvider.superDigest",
        &Id::digest(b"super:pw").id,
    );
    let ensemble = started(ensemble);
    let gateway = Gateway::of(&ensemble, 1);
    gateway.succeed("lease/grant", &json!({ "ID": 1, "TTL": 600 }));
    gateway.succeed(
        "lock/lock",
        &json!({ "name": base64("secret-key"), "lease": 1 }),
    );
    let acl = vec![
        AclEntry::new(Perms::ALL, "world", "anyone"),
        AclEntry::new(Perms::ALL, "digest", &Id::digest(b"tenant:pw").id),
    ];
    Connection::open(ensemble.address(1), 60_000)
        .unwrap()
        .ask(&set_acl("/", acl));
    let ask = |user: &str, command: &str| {
        let head = format!("Authorization: digest {user}:pw\r\n");
        http::ask(admin, &format!("/commands/{command}"), &head, None).unwrap()
    };
    assert_has(&ask("tenant", "locks").body, "secret-key");

    gateway.enable_auth();
    for command in ["backup", "backup?history=true", "history?path=/"] {
        assert_eq!(ask("tenant", command).status, 403);
    }
    for command in ["locks", "lock_history"] {
        let answer = ask("tenant", command);
        assert!(
            answer.status == 200 && !answer.body.contains("secret-key"),
            "{}",
            answer.body
        );
        assert_has(&ask("super", command).body, "secret-key");
    }
}

#[test]
fn a_large_request_that_is_refused_is_not_replicated() {
    let ensemble = started(ensemble(1));
    let anonymous = Gateway::of(&ensemble, 1);
    let user = json!({ "name": "user", "password": "pw" });
    anonymous.succeed("auth/user/add", &user);
    anonymous.enable_auth();
    let token = anonymous.succeed("auth/authenticate", &user)["token"].clone();
    let user = anonymous.with("Authorization", token.as_str().unwrap());
    let root = anonymous.with("Authorization", &anonymous.log_in());
    let index = || number(&root.succeed("maintenance/status", &json!({}))["raftIndex"]);
    let large = base64([b'v'; 8 << 10]);
    let put = json!({ "key": base64("k"), "value": large });
    let calls = [
        ("kv/put", put.clone()),
        ("kv/txn", json!({ "failure": [{ "request_put": put }] })),
        ("kv/deleterange", json!({ "key": large })),
        ("auth/role/add", json!({ "name": large })),
    ];
    let before = index();
    // InvalidArgument without a user, and PermissionDenied with one.
    for (caller, code) in [(&anonymous, 3), (&user, 7)] {
        for (call, body) in &calls {
            assert_eq!(caller.call(call, body)["code"], code, "{call}");
        }
    }
    // The lock service reports the store's errors as Unknown, as in etcd.
    assert_eq!(
        user.call("lock/unlock", &json!({ "key": large }))["code"],
        2
    );
    assert_eq!(index(), before);
    root.succeed("kv/put", &put);
    assert_eq!(index(), before + 1);
}
