//! The etcd port admits clients when the ZooKeeper port does, and probes and commands report when it does not.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use quorate_tests::client::Connection;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::etcd::{Gateway, base64, ensemble, started};
use quorate_tests::http;
use quorate_tests::process::run;
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::until;
use serde_json::{Value, json};

const HEALTH_CHECK: &str = "grpc.health.v1.Health/Check";
const IMPORT_STEP: &str = "quorate.Import/Step";

fn with_admin_ports(ensemble: Ensemble) -> Ensemble {
    let mut ensemble = ensemble.with("admin.enableServer", "true");
    for id in ensemble.ids() {
        let ip = ensemble.address(id).ip().to_string();
        ensemble.launch(id).flags = vec!["--admin-address".to_owned(), ip];
    }
    ensemble
}

fn status_of(address: SocketAddr, path: &str) -> u16 {
    http::get(address, path).unwrap().status
}

/// Makes a gRPC call on a new connection. Returns whether it succeeded, or an error if the connection was closed.
fn grpc(address: SocketAddr, method: &str, message: &[u8]) -> Result<bool, h2::Error> {
    let length = u8::try_from(message.len()).unwrap();
    let frame = Bytes::from([&[0, 0, 0, 0, length], message].concat());
    let call = ::http::Request::post(format!("http://etcd/{method}"));
    let call = call.header("content-type", "application/grpc").body(());
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let (mut calls, connection) = h2::client::handshake(socket).await?;
        tokio::spawn(connection);
        let (response, mut request) = calls.send_request(call.unwrap(), false)?;
        request.send_data(frame, true)?;
        let message = response.await?.into_body().data().await.transpose()?;
        Ok(message.is_some_and(|message| !message.is_empty()))
    })
}

/// Runs a client command against the ZooKeeper ports, and returns its exit code and its JSON output.
fn quorate(ensemble: &Ensemble, words: &str) -> (Option<i32>, Value) {
    let mut command = isolated(quorate_binary().unwrap());
    command.args(words.split(' '));
    command.args(["-o", "json", "--server", &ensemble.connect_string()]);
    let done = run(command, "", Duration::from_secs(60)).unwrap();
    (done.code, serde_json::from_str(&done.stdout).unwrap())
}

fn conditions(ensemble: &Ensemble) -> Vec<Value> {
    let (_, rows) = quorate(ensemble, "status");
    let rows = rows.as_array().unwrap().iter();
    rows.map(|row| row["conditions"].clone()).collect()
}

#[track_caller]
fn assert_rejects_clients_and_answers_probes(ensemble: &Ensemble, id: u64) {
    let gateway = Gateway::of(ensemble, id);
    assert!(Connection::open(ensemble.address(id), 10_000).is_err());
    assert!(grpc(gateway.address, HEALTH_CHECK, b"").is_err());
    let put = gateway.try_call("kv/put", &json!({ "key": base64("rejected") }));
    assert!(put.is_err(), "{put:?}");
    for (path, status) in [
        ("/livez", 200),
        ("/health?serializable=true", 200),
        ("/metrics", 200),
        ("/health", 503),
        ("/readyz", 503),
    ] {
        assert_eq!(status_of(gateway.address, path), status, "{path}");
    }
}

#[test]
fn a_server_without_a_quorum_disconnects_its_etcd_clients_until_it_has_one_again() {
    let mut ensemble = started(ensemble(3));
    let one = Gateway::of(&ensemble, 1);
    let mut watch = one.watch(&json!({ "key": base64("a") }));
    ensemble.kill(2);
    ensemble.kill(3);
    assert_eq!(watch.next()["error"]["code"], 14, "Unavailable");
    assert_rejects_clients_and_answers_probes(&ensemble, 1);
    ensemble.spawn(2).unwrap();
    one.until_healthy();
    assert_eq!(one.get("rejected"), None);
    assert!(grpc(one.address, HEALTH_CHECK, b"").unwrap());
}

#[test]
fn the_first_response_of_a_restarted_follower_is_a_success() {
    let mut ensemble = started(ensemble(3));
    let follower = ensemble.follower().unwrap();
    let gateway = Gateway::of(&ensemble, follower).with("Grpc-Metadata-hasleader", "true");
    let key = json!({ "key": base64("a") });
    for _ in 0..3 {
        ensemble.kill(follower);
        ensemble.spawn(follower).unwrap();
        let response = until(|| gateway.try_call("kv/range", &key));
        assert!(response["error"].is_null(), "{response}");
    }
}

#[test]
fn a_drain_waits_for_etcd_clients_and_shows_in_status_and_health() {
    // Without `conf`, as by default, the members are known only through a session.
    let ensemble = ensemble(3).with("4lw.commands.whitelist", "srvr,mntr");
    let mut ensemble = started(with_admin_ports(ensemble));
    let id = ensemble.follower().unwrap();
    let gateway = Gateway::of(&ensemble, id);
    let mut watch = gateway.watch(&json!({ "key": base64("a") }));
    assert!(ensemble.quorate(id, "drain", &[]).unwrap().success);
    // Only a drain that has waited leaves the end of the watch in the socket of a server that is killed now.
    ensemble.kill(id);
    assert_eq!(watch.next()["error"]["code"], 14, "Unavailable");

    ensemble.start().unwrap();
    gateway.until_healthy();
    until(|| {
        let drain = ensemble.quorate(id, "drain", &[]).unwrap();
        drain.success.then_some(()).ok_or(drain.stderr)
    });
    assert_rejects_clients_and_answers_probes(&ensemble, id);
    let expected = (1..=3).map(|other| match other == id {
        true => json!(["draining"]),
        false => json!([]),
    });
    assert_eq!(conditions(&ensemble), expected.collect::<Vec<_>>());
    assert_eq!(quorate(&ensemble, "health").0, Some(0));
    assert_eq!(quorate(&ensemble, "health --require-all").0, Some(1));
    let mut command = isolated(quorate_binary().unwrap());
    command.args([
        "health",
        "-o",
        "json",
        "--server",
        &ensemble.address(id).to_string(),
    ]);
    let drained_only = run(command, "", Duration::from_secs(60)).unwrap();
    let verdict: Value = serde_json::from_str(&drained_only.stdout).unwrap();
    assert_eq!(
        (&verdict["voters"], &verdict["serves"]),
        (&json!(3), &json!(false))
    );

    assert!(ensemble.quorate(id, "undrain", &[]).unwrap().success);
    gateway.put("a", "1");
    assert_eq!(conditions(&ensemble), vec![json!([]); 3]);
}

#[test]
fn an_unfinished_import_fails_every_health_check_that_covers_etcd_clients() {
    let ensemble = started(with_admin_ports(ensemble(1)));
    let etcd = Gateway::of(&ensemble, 1).address;
    let admin = SocketAddr::new(etcd.ip(), 8080);
    // The import with id 1 begins, and later finishes, at revision 5.
    let (begin, finish) = (b"\x08\x01\x10\x05", b"\x08\x01\x30\x05");
    for (step, is_served) in [(begin, false), (finish, true)] {
        assert!(grpc(etcd, IMPORT_STEP, step).unwrap());
        let (status, code, names) = match is_served {
            true => (200, 0, json!([])),
            false => (503, 1, json!(["etcd-import"])),
        };
        assert_eq!(status_of(admin, "/readyz"), status);
        assert_eq!(status_of(etcd, "/readyz"), status);
        assert_eq!(grpc(etcd, HEALTH_CHECK, b"").unwrap(), is_served);
        assert_eq!(quorate(&ensemble, "health").0, Some(code));
        assert_eq!(conditions(&ensemble), [names]);
        for path in [
            "/readyz?exclude=etcd",
            "/readyz?voting",
            "/readyz?rollout",
            "/ready",
            "/livez",
        ] {
            assert_eq!(status_of(admin, path), 200, "{path}");
        }
    }
}

#[test]
fn a_full_store_fails_the_health_command() {
    let ensemble = started(ensemble(1).with("etcd.quotaBytes", "1"));
    let put = json!({ "key": base64("a"), "value": base64("1") });
    assert_eq!(
        Gateway::of(&ensemble, 1).call("kv/put", &put)["code"],
        8,
        "ResourceExhausted"
    );
    assert_eq!(conditions(&ensemble), [json!(["etcd-nospace"])]);
    assert_eq!(quorate(&ensemble, "health").0, Some(1));
}
