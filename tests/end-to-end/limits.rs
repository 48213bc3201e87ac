//! Limits that operators set at run time, fair writes and usage reports, on both ports.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::SetWatches;
use quorate_protocol::{ErrorCode, Id, Request, Zxid};
use quorate_tests::client::{
    Connection, EPHEMERAL, PERSISTENT, Reply, authenticate, create, delete, delete_record, exists,
    get_data, set_data, set_record,
};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::etcd::{Gateway, base64, ensemble, number, revision, started};
use quorate_tests::http;
use quorate_tests::process::{Finished, Process, run};
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::{assert_names, until};
use serde_json::{Value, json};

const SESSION_MS: i32 = 600_000;
const THROTTLED: i32 = ErrorCode::ThrottledOp as i32;
const OVER_QUOTA: i32 = ErrorCode::QuotaExceeded as i32;
const RESOURCE_EXHAUSTED: i32 = 8;
const LIMITS: &str = "/zookeeper/limits";
const LOOPBACK: &str = "--address 127.0.0.0/8";

fn servers(count: u64, settings: &[(&str, &str)]) -> Ensemble {
    let mut ensemble = ensemble(count).with("admin.enableServer", "true");
    ensemble.set("maxSessionTimeout", &SESSION_MS.to_string());
    settings
        .iter()
        .for_each(|(key, value)| ensemble.set(key, value));
    for id in ensemble.ids() {
        let ip = ensemble.address(id).ip().to_string();
        ensemble.launch(id).flags = vec!["--admin-address".to_owned(), ip];
    }
    started(ensemble)
}

fn connect(ensemble: &Ensemble, id: u64) -> Connection {
    until(|| Connection::open(ensemble.address(id), SESSION_MS))
}

/// Runs a command against server 1.
fn quorate(ensemble: &Ensemble, words: &str) -> Finished {
    let mut command = isolated(quorate_binary().unwrap());
    command.args(words.split(' ')).args(["-o", "json"]);
    command.arg(format!("--server={}", ensemble.address(1)));
    command.env("QUORATE_ADMIN", ensemble.data_dir(1));
    run(command, "", Duration::from_secs(60)).unwrap()
}

#[track_caller]
fn limits(ensemble: &Ensemble, words: &str) -> Value {
    let done = quorate(ensemble, &format!("limits {words}"));
    assert!(done.success, "{done:?}");
    serde_json::from_str(&done.stdout).unwrap()
}

fn page(ensemble: &Ensemble, id: u64, path: &str) -> String {
    let address = SocketAddr::new(ensemble.address(id).ip(), 8080);
    http::get(address, path).unwrap().body
}

fn metric(ensemble: &Ensemble, id: u64, name: &str) -> u64 {
    let metrics = page(ensemble, id, "/metrics");
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value
        .unwrap_or_else(|| panic!("no {name} in {metrics}"))
        .parse()
        .unwrap()
}

fn codes(client: &mut Connection, requests: &[Request]) -> Vec<i32> {
    client.ask_all(requests).iter().map(Reply::code).collect()
}

fn put(key: &str, value: &str) -> Value {
    json!({ "key": base64(key), "value": base64(value) })
}

#[track_caller]
fn until_code(client: &mut Connection, request: &Request, expected: i32) {
    until(|| match client.ask(request).code() {
        code if code == expected => Ok(()),
        code => Err(code),
    });
}

#[test]
fn a_limit_reaches_every_server_and_both_ports_survives_a_restart_and_can_be_removed() {
    let mut ensemble = servers(3, &[]);
    let read = exists("/", false);
    let listed = limits(&ensemble, &format!("set {LOOPBACK} --requests 0"));
    assert_eq!(
        (&listed[0]["name"], &listed[0]["value"]),
        (&json!("127.0.0.0/8"), &json!(0))
    );
    ensemble.kill(3);
    ensemble.start().unwrap();
    for id in ensemble.ids() {
        until_code(&mut connect(&ensemble, id), &read, THROTTLED);
        let gateway = Gateway::of(&ensemble, id);
        for (call, request) in [
            ("kv/put", put("a", "1")),
            ("kv/range", json!({ "key": "YQ==" })),
        ] {
            let response = until(|| gateway.try_call(call, &request));
            assert_eq!(response["code"], RESOURCE_EXHAUSTED, "{response}");
            assert_names(&response["message"].to_string(), &["127.0.0.0/8"]);
        }
    }
    let health: Value = serde_json::from_str(&quorate(&ensemble, "health").stdout).unwrap();
    assert_eq!(health["serves"], true, "{health}");
    assert_eq!(limits(&ensemble, &format!("rm {LOOPBACK}")), json!([]));
    for id in ensemble.ids() {
        until_code(&mut connect(&ensemble, id), &read, 0);
    }
    assert_eq!(Gateway::of(&ensemble, 1).get("a"), None);
}

#[test]
fn a_lock_holder_keeps_and_releases_its_lock_under_limits_of_zero() {
    let ensemble = servers(1, &[]);
    let (mut holder, mut other) = (connect(&ensemble, 1), connect(&ensemble, 1));
    let locks = ["/lock1", "/locks/2"].map(|path| create(path, b"", EPHEMERAL));
    assert_eq!(
        codes(&mut holder, &[create("/locks", b"", PERSISTENT)]),
        [0]
    );
    assert_eq!(codes(&mut holder, &locks), [0, 0]);
    let gateway = Gateway::of(&ensemble, 1);
    let lease = gateway.succeed("lease/grant", &json!({ "TTL": 600 }))["ID"].clone();
    let lock = gateway.succeed("lock/lock", &json!({ "name": base64("l"), "lease": lease }));
    gateway.put("plain", "1");
    limits(
        &ensemble,
        &format!("set {LOOPBACK} --requests 0 --write-bytes 0 --sessions 0 --watches 0"),
    );

    assert_eq!(
        codes(&mut other, &[delete("/lock1", -1), Request::Ping]),
        [THROTTLED, 0]
    );
    assert!(Connection::open(ensemble.address(1), SESSION_MS).is_err());
    let resumed = Connection::resume(ensemble.address(1), &holder.session(), holder.last_zxid);
    let mut holder = resumed.unwrap().unwrap();
    let requests = [
        set_data("/lock1", b"", -1),
        Request::Ping,
        delete("/lock1", -1),
        Request::Multi(vec![
            MultiOp::Delete(delete_record("/locks/2", -1)),
            MultiOp::SetData(set_record("/locks", b"released", -1)),
        ]),
        Request::CloseSession,
    ];
    assert_eq!(codes(&mut holder, &requests), [THROTTLED, 0, 0, 0, 0]);

    let rejected = gateway.call("kv/deleterange", &json!({ "key": base64("plain") }));
    assert_eq!(rejected["code"], RESOURCE_EXHAUSTED);
    let renewed = gateway.call("lease/keepalive", &json!({ "ID": lease }));
    assert_eq!(number(&renewed["result"]["TTL"]), 600);
    gateway.succeed("lock/unlock", &json!({ "key": lock["key"] }));
    gateway.succeed("lease/revoke", &json!({ "ID": lease }));
}

#[test]
fn a_rate_delays_a_sequential_client_and_rejects_the_excess_of_a_pipeline_in_order() {
    let ensemble = servers(1, &[]);
    let mut client = connect(&ensemble, 1);
    assert_eq!(codes(&mut client, &[create("/a", b"", PERSISTENT)]), [0]);
    limits(&ensemble, "set --path /a --requests 3");
    let write = set_data("/a", b"", -1);
    let mut applied = 0;
    until(|| {
        // A delayed request is counted as beyond the limit, and still succeeds.
        for _ in 0..8 {
            assert_eq!(client.ask(&write).code(), 0);
            applied += 1;
        }
        let exceeded = limits(&ensemble, "ls")[0]["exceeded"].as_u64().unwrap();
        (exceeded > 0).then_some(()).ok_or("no request was delayed")
    });
    let mut flood = vec![write; 2_000];
    flood.extend([Request::Ping, exists("/", false)]);
    let codes = codes(&mut client, &flood);
    let count = |wanted| {
        codes[..2_000]
            .iter()
            .filter(|code| **code == wanted)
            .count()
    };
    assert!(count(THROTTLED) > 1_000 && count(0) + count(THROTTLED) == 2_000);
    assert_eq!(codes[2_000..], [0, 0]);
    // Requests that are longer than one read are rejected too, instead of each waiting for its turn.
    let long = client.ask_all(&vec![set_data("/a", &vec![0; 100_000], 1 << 30); 60]);
    assert!(long.iter().any(|reply| reply.code() == THROTTLED));
    limits(&ensemble, "set --path /a --requests none");
    let version = client.ask(&get_data("/a", false)).stat().unwrap().version;
    assert_eq!(usize::try_from(version).unwrap(), applied + count(0));
}

#[test]
fn a_users_sessions_and_watches_are_limited_and_other_users_are_not() {
    let ensemble = servers(1, &[]);
    limits(&ensemble, "set --user digest:ann --sessions 1 --watches 2");
    let [mut first, mut second, mut bob] = ["ann:a", "ann:a", "bob:b"].map(|proof| {
        let mut client = connect(&ensemble, 1);
        assert_eq!(client.ask(&authenticate(proof)).code(), 0);
        client
    });
    let watches = ["/", "/zookeeper", "/", "/zookeeper/quota"].map(|path| exists(path, true));
    assert_eq!(codes(&mut first, &watches), [0, 0, 0, OVER_QUOTA]);
    assert_eq!(codes(&mut bob, &watches), [0; 4]);
    assert_eq!(codes(&mut second, &[exists("/", false)]), [OVER_QUOTA]);
    drop(first);
    until_code(&mut second, &watches[3], 0);
}

#[test]
fn etcd_users_and_watches_are_limited() {
    let ensemble = servers(1, &[]);
    let anonymous = Gateway::of(&ensemble, 1);
    anonymous.enable_auth();
    let root = anonymous.with("Authorization", &anonymous.log_in());
    limits(
        &ensemble,
        "set --user etcd:root --watches 1 --write-bytes 0",
    );
    assert_eq!(
        root.call("kv/put", &put("a", "1"))["code"],
        RESOURCE_EXHAUSTED
    );
    let request = json!({ "create_request": { "key": base64("a") } });
    let watch = || {
        let mut responses = root.begin("watch", &request).unwrap();
        let is_rejected = responses.next()["canceled"] == true;
        (!is_rejected)
            .then_some(responses)
            .ok_or("the watch was rejected")
    };
    let first = watch().unwrap();
    assert!(watch().is_err());
    drop(first);
    until(watch);
}

#[test]
fn keys_and_bytes_under_a_prefix_are_limited_through_deletes_and_compactions() {
    let ensemble = servers(1, &[]);
    let gateway = Gateway::of(&ensemble, 1);
    gateway.put("a b/1", "x");
    let is_accepted = |key, value| gateway.call("kv/put", &put(key, value))["code"].is_null();
    // The prefix has a space, and so cannot go through `limits`.
    let mut command = isolated(quorate_binary().unwrap());
    command.args([
        "limits",
        "set",
        "--prefix",
        "a b/",
        "--keys=2",
        "--bytes=20",
        "--admin",
    ]);
    command.arg(ensemble.data_dir(1));
    assert!(run(command, "", Duration::from_secs(60)).unwrap().success);
    assert!(is_accepted("a b/2", "x") && is_accepted("a b/2", "y") && is_accepted("b", "x"));
    assert!(!is_accepted("a b/3", "x"), "a third key");
    assert!(!is_accepted("a b/2", "0123456789"), "21 bytes");
    assert!(is_accepted("a b/2", "012345678"), "20 bytes");
    let deleted = gateway.succeed("kv/deleterange", &json!({ "key": base64("a b/2") }));
    gateway.succeed("kv/compaction", &json!({ "revision": revision(&deleted) }));
    until(|| {
        is_accepted("a b/3", "x")
            .then_some(())
            .ok_or("the deleted key still counts")
    });
    until(|| {
        let listed = limits(&ensemble, "ls");
        let is_exact = (&listed[0]["stored"], &listed[1]["stored"]) == (&json!(12), &json!(2));
        is_exact.then_some(()).ok_or(listed)
    });
}

#[test]
fn hard_quotas_can_be_enforced_without_a_restart() {
    let ensemble = servers(1, &[]);
    let mut client = connect(&ensemble, 1);
    assert_eq!(codes(&mut client, &[create("/q", b"", PERSISTENT)]), [0]);
    for (state, expected) in [("on", OVER_QUOTA), ("off", 0)] {
        limits(&ensemble, &format!("enforce-quotas {state}"));
        let done = quorate(&ensemble, "quota set /q --hard-count 1");
        assert_eq!(done.success, state == "on", "{done:?}");
        assert_eq!(
            client.ask(&create("/q/a", b"", PERSISTENT)).code(),
            expected
        );
    }
}

#[test]
fn only_an_administrator_changes_limits_even_where_acls_are_not_checked() {
    let ensemble = servers(
        1,
        &[
            ("skipACL", "yes"),
            ("enforce.auth.enabled", "true"),
            ("enforce.auth.schemes", "digest"),
        ],
    );
    let mut client = connect(&ensemble, 1);
    assert_eq!(client.ask(&authenticate("ann:a")).code(), 0);
    let no_auth = ErrorCode::NoAuth.code();
    assert_eq!(
        client.ask(&create(LIMITS, b"{}", PERSISTENT)).code(),
        no_auth
    );
    limits(&ensemble, "set --user digest:bob --requests 1 --soft");
    let attempts = [
        delete(LIMITS, -1),
        set_data(LIMITS, b"{}", -1),
        Request::Multi(vec![MultiOp::Delete(delete_record(LIMITS, -1))]),
    ];
    assert_eq!(codes(&mut client, &attempts), [no_auth; 3]);
    let admin = SocketAddr::new(ensemble.address(1).ip(), 8080);
    let anonymous = http::ask(
        admin,
        "/commands/remove_limits?user=digest:bob",
        "",
        Some(""),
    );
    assert_eq!(anonymous.unwrap().status, 401);
    for (words, code) in [
        ("set --address nowhere --requests 1", 2),
        ("set --user bob --requests 1", 2),
        ("set --path relative --requests 1", 2),
        ("set --path /a --keys 1", 2),
        ("rm --user digest:ann", 6),
    ] {
        assert_eq!(
            quorate(&ensemble, &format!("limits {words}")).code,
            Some(code),
            "{words}"
        );
    }
    assert_eq!(limits(&ensemble, "ls").as_array().unwrap().len(), 1);
}

#[test]
fn a_bulk_writer_yields_only_while_another_client_writes_on_any_server() {
    let ensemble = servers(3, &[("quorate.bulkWritesMin", "1")]);
    let deferred = || metric(&ensemble, 1, "quorate_bulk_writes_deferred_total");
    let (mut bulk, mut other) = (connect(&ensemble, 1), connect(&ensemble, 2));
    // Each is larger than the window, which therefore holds one at a time.
    let writes = vec![set_data("/", &vec![0; 500_000], -1); 8];
    let mut flood = || assert_eq!(codes(&mut bulk, &writes), [0; 8]);
    flood();
    assert_eq!(deferred(), 0);
    until(|| {
        assert_eq!(other.ask(&set_data("/", b"", -1)).code(), 0);
        flood();
        (deferred() > 0)
            .then_some(())
            .ok_or("no write was deferred")
    });
}

/// With several threads, a client's next writes can arrive while the batch with its previous ones is still being applied.
#[test]
fn clients_with_sixteen_writes_in_flight_are_never_deferred() {
    let mut ensemble = ensemble(1).with("admin.enableServer", "true");
    ensemble.set("quorate.bulkWritesMin", "1");
    ensemble.set("maxSessionTimeout", &SESSION_MS.to_string());
    let ip = ensemble.address(1).ip();
    ensemble.launch(1).flags = vec![format!("--admin-address={ip}"), "--threads=4".to_owned()];
    let ensemble = started(ensemble);
    let writes = &vec![set_data("/", b"", -1); 16];
    std::thread::scope(|scope| {
        for mut client in [(); 30].map(|()| connect(&ensemble, 1)) {
            scope.spawn(move || {
                for _ in 0..30 {
                    assert_eq!(codes(&mut client, writes), [0; 16]);
                }
            });
        }
    });
    assert_eq!(
        metric(&ensemble, 1, "quorate_bulk_writes_deferred_total"),
        0
    );
}

#[test]
fn top_and_the_metrics_show_the_users_and_namespaces_of_all_servers() {
    let ensemble = servers(3, &[]);
    let (mut client, gateway) = (connect(&ensemble, 2), Gateway::of(&ensemble, 3));
    let setup = [
        authenticate("ann:a"),
        create("/jobs", b"", PERSISTENT),
        get_data("/jobs", false),
    ];
    assert_eq!(codes(&mut client, &setup), [0; 3]);
    for name in ["read", "write"] {
        let count = format!("{name}_per_namespace_count{{key=\"jobs\"}}");
        assert_eq!(metric(&ensemble, 2, &count), 1);
    }
    let public = http::get(Gateway::of(&ensemble, 2).address, "/metrics").unwrap();
    assert!(!public.body.contains("jobs"));
    let has = |lines: &Value, field: &str, name: &str| {
        let mut lines = lines.as_array().unwrap().iter();
        lines.any(|line| line[field] == name && line["writes_per_second"] != 0)
    };
    until(|| {
        let top = std::thread::scope(|scope| {
            let top = scope.spawn(|| quorate(&ensemble, "top --once"));
            while !top.is_finished() {
                client.ask(&set_data("/jobs", b"", -1));
                gateway.put("/registry/pods/a", "1");
            }
            top.join().unwrap()
        });
        let usage = &serde_json::from_str::<Value>(&top.stdout).unwrap()["usage"];
        let is_complete = has(&usage["clients"], "user", "digest:ann")
            && has(&usage["clients"], "protocol", "etcd")
            && has(&usage["namespaces"], "namespace", "jobs")
            && has(&usage["namespaces"], "namespace", "etcd:/registry/pods");
        is_complete.then_some(()).ok_or(top.stdout)
    });
    let admin = SocketAddr::new(ensemble.address(1).ip(), 8080);
    let cookie = http::log_in(admin, &ensemble.data_dir(1)).unwrap();
    until(|| {
        let console = http::ask(admin, "/console/usage", &cookie, None)
            .unwrap()
            .body;
        console.contains("digest:ann").then_some(()).ok_or(console)
    });
}

#[test]
fn health_notes_data_near_the_capacity_and_fails_at_it() {
    let ensemble = servers(1, &[("quorate.capacityBytes", "1000000")]);
    let mut session = Connection::open(ensemble.address(1), 30_000).unwrap();
    for (path, bytes, is_healthy) in [("/a", 850_000, true), ("/b", 200_000, false)] {
        let request = create(path, &vec![1; bytes], 0);
        assert_eq!(session.ask(&request).code(), 0);
        let health = quorate(&ensemble, "health");
        assert_eq!(health.success, is_healthy, "{health:?}");
        assert_names(&health.stdout, &["quorate.capacityBytes"]);
    }
    assert_eq!(
        metric(&ensemble, 1, "quorate_stored_capacity_bytes"),
        1_000_000
    );
}

#[test]
fn limits_can_be_changed_when_clients_have_taken_all_connections_and_set_a_quota_on_them() {
    let ensemble = servers(1, &[("maxCnxns", "4"), ("enforceQuota", "true")]);
    limits(&ensemble, "set --path /a --requests 1");
    until(|| {
        let done = quorate(
            &ensemble,
            "create -p /zookeeper/quota/zookeeper/limits/zookeeper_limits byteHardLimit=1",
        );
        done.success.then_some(()).ok_or(done.stderr)
    });
    let _all = [(); 4].map(|()| connect(&ensemble, 1));
    let listed = limits(&ensemble, "set --path /b --requests 1");
    assert_eq!(listed.as_array().unwrap().len(), 2);
}

#[test]
fn restored_watches_beyond_the_limit_end_the_connection_unless_the_session_may_hold_a_lock() {
    let ensemble = servers(1, &[]);
    limits(&ensemble, "set --user digest:ann --watches 3");
    let restore = |paths: &[&str]| {
        Request::SetWatches(SetWatches {
            relative_zxid: Zxid::ZERO,
            data: Vec::new(),
            exist: paths.iter().map(|path| (*path).to_owned()).collect(),
            child: Vec::new(),
        })
    };
    let mut client = connect(&ensemble, 1);
    let requests = [
        authenticate("ann:a"),
        restore(&["/a", "/b"]),
        restore(&["/c", "/d"]),
    ];
    assert_eq!(codes(&mut client, &requests), [0, 0, OVER_QUOTA]);
    assert!(client.read_to_close().unwrap().is_empty());
    let requests = [authenticate("ann:a"), create("/lock", b"", EPHEMERAL)];
    let mut holder = connect(&ensemble, 1);
    assert_eq!(codes(&mut holder, &requests), [0, 0]);
    assert_eq!(
        codes(&mut holder, &[restore(&["/a", "/b", "/c", "/d"])]),
        [0]
    );
}

#[test]
fn failed_writes_take_no_place_among_the_namespaces() {
    let ensemble = servers(1, &[]);
    let (mut client, gateway) = (connect(&ensemble, 1), Gateway::of(&ensemble, 1));
    let writes = [
        set_data("/failed", b"", -1),
        create("/failed2/child", b"", PERSISTENT),
        Request::Multi(vec![MultiOp::Delete(delete_record("/failed3", -1))]),
        create("/created", b"", PERSISTENT),
        set_data("/created", b"", -1),
    ];
    client.ask_all(&writes);
    let without_lease = json!({ "key": base64("failed4/k"), "lease": 1 });
    assert!(!gateway.call("kv/put", &without_lease)["code"].is_null());
    gateway.put("put/k", "1");
    for (namespace, writes) in [("created", 2), ("etcd:put", 1)] {
        let name = format!("write_per_namespace_count{{key=\"{namespace}\"}}");
        assert_eq!(metric(&ensemble, 1, &name), writes);
    }
    assert!(
        !page(&ensemble, 1, "/metrics")
            .lines()
            .any(|line| line.contains("_per_namespace") && line.contains("failed"))
    );
}

#[test]
fn rates_apply_to_new_etcd_watches_and_to_queries_and_rejections_are_counted() {
    let ensemble = servers(1, &[]);
    let gateway = Gateway::of(&ensemble, 1);
    let is_watched = |key| {
        let request = json!({ "create_request": { "key": base64(key) } });
        gateway.begin("watch", &request).unwrap().next()["canceled"] != true
    };
    limits(&ensemble, "set --prefix a --requests 0");
    assert!(!is_watched("a") && is_watched("b"));
    limits(&ensemble, &format!("set {LOOPBACK} --requests 0"));
    let queries = [
        "maintenance/status",
        "maintenance/hashkv",
        "cluster/member/list",
        "auth/user/list",
    ];
    for call in queries {
        assert_eq!(
            gateway.call(call, &json!({}))["code"],
            RESOURCE_EXHAUSTED,
            "{call}"
        );
    }
    gateway.until_healthy();
    assert_eq!(
        codes(&mut connect(&ensemble, 1), &[exists("/", false)]),
        [THROTTLED]
    );
    assert_eq!(metric(&ensemble, 1, "throttled_ops"), 6);
    assert_eq!(metric(&ensemble, 1, "request_throttle_wait_count"), 0);
    limits(&ensemble, &format!("set {LOOPBACK} --requests 2"));
    until(|| {
        gateway.succeed("maintenance/status", &json!({}));
        let has_waited = metric(&ensemble, 1, "request_throttle_wait_count") > 0;
        has_waited.then_some(()).ok_or("no request was delayed")
    });
}

#[test]
fn even_the_superuser_cannot_store_invalid_limits() {
    let digest = Id::digest(b"super:pw").id;
    let ensemble = servers(1, &[("DigestAuthenticationProvider.superDigest", &digest)]);
    let (mut superuser, invalid) = (connect(&ensemble, 1), ErrorCode::BadArguments.code());
    let requests = [authenticate("super:pw"), create(LIMITS, b"{", PERSISTENT)];
    assert_eq!(codes(&mut superuser, &requests), [0, invalid]);
    limits(&ensemble, "set --path /a --requests 0");
    let requests = [
        set_data(LIMITS, b"{", -1),
        Request::Multi(vec![MultiOp::SetData(set_record(LIMITS, b"[1]", -1))]),
    ];
    assert_eq!(codes(&mut superuser, &requests), [invalid; 2]);
    let valid = r#"{"enforce_quotas":true,"limits":[{"scope":"path","name":"/b","resource":"requests","soft":false,"value":1}]}"#;
    for name in ["enforce_quotas", "limits", "path", "requests", "soft"] {
        let misspelt = set_data(LIMITS, valid.replace(name, &name[1..]).as_bytes(), -1);
        assert_eq!(codes(&mut superuser, &[misspelt]), [invalid], "{name}");
    }
    let valid = set_data(LIMITS, valid.as_bytes(), -1);
    assert_eq!(codes(&mut superuser, &[valid]), [0]);
    assert_eq!(limits(&ensemble, "ls").as_array().unwrap().len(), 1);
    assert_eq!(metric(&ensemble, 1, "quorate_limits_invalid"), 0);
    assert_eq!(codes(&mut superuser, &[set_data(LIMITS, b"{}", -1)]), [0]);
}

#[test]
fn the_server_table_of_top_includes_etcd_traffic() {
    let ensemble = servers(1, &[("4lw.commands.whitelist", "*")]);
    let gateway = Gateway::of(&ensemble, 1);
    let _watches = [(); 20].map(|()| gateway.watch(&json!({ "key": base64("w") })));
    until(|| {
        let top = std::thread::scope(|scope| {
            let top = scope.spawn(|| quorate(&ensemble, "top --once"));
            while !top.is_finished() {
                gateway.get("a");
            }
            top.join().unwrap()
        });
        let server = &serde_json::from_str::<Value>(&top.stdout).unwrap()["servers"][0];
        let has_all = server["watches"] == 20
            && server["connections"].as_u64() >= Some(20)
            && server["requests_per_second"].as_f64() > Some(10.0);
        has_all.then_some(()).ok_or(top.stdout)
    });
}

#[test]
fn limits_can_be_set_under_quorate_etcd_through_a_port_that_serves_only_the_local_key() {
    let (directory, ip) = (
        tempfile::tempdir().unwrap(),
        quorate_ports::reserve_address(),
    );
    let (data, gateway) = (
        directory.path().join("data"),
        Gateway::at((ip, 2379).into()),
    );
    let mut command = isolated(quorate_binary().unwrap());
    command.args(["etcd", "--data-dir"]).arg(&data);
    for (flag, port) in [
        ("listen-client", 2379),
        ("advertise-client", 2379),
        ("listen-peer", 2380),
        ("initial-advertise-peer", 2380),
    ] {
        command.arg(format!("--{flag}-urls=http://{ip}:{port}"));
    }
    let _server = Process::start("etcd", command, &directory.path().join("log")).unwrap();
    gateway.until_healthy();
    let mut command = isolated(quorate_binary().unwrap());
    command
        .args(["limits", "set", "--prefix=a", "--requests=0", "--admin"])
        .arg(&data);
    let done = run(command, "", Duration::from_secs(60)).unwrap();
    assert!(done.success, "{done:?}");
    assert_eq!(
        gateway.call("kv/put", &put("a", "1"))["code"],
        RESOURCE_EXHAUSTED
    );
    let access = std::fs::read_to_string(data.join("admin-access")).unwrap();
    let admin: SocketAddr = access.split(' ').next().unwrap().parse().unwrap();
    assert!(admin.ip().is_loopback());
    for path in ["/metrics", "/commands/usage", "/console/"] {
        for head in ["", "Authorization: local wrong\r\n"] {
            assert_eq!(
                http::ask(admin, path, head, None).unwrap().status,
                401,
                "{path}"
            );
        }
    }
}
