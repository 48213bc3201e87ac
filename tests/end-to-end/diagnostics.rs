//! The log and the CLI name the cause of a failure, and do not repeat it without end.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use quorate_tests::certificates::Authority;
use quorate_tests::client::{Connection, create, set_data};
use quorate_tests::ensemble::{Ensemble, PATIENCE};
use quorate_tests::environment::isolated;
use quorate_tests::etcd::{Gateway, base64, ensemble, started};
use quorate_tests::http;
use quorate_tests::process::{Finished, run};
use quorate_tests::scene::CUTS_LOG;
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::{assert_names, until};
use serde_json::json;

use crate::ensemble::members::{health, join_and_leave, open};
use crate::ensemble::operators::write;
use crate::ensemble::scene::wait_for_line;

fn port(ensemble: &Ensemble, port: u16) -> SocketAddr {
    SocketAddr::new(ensemble.address(1).ip(), port)
}

/// Runs the CLI in the directory of server 1. `words` are separated by spaces.
fn cli(ensemble: &Ensemble, words: &str) -> Finished {
    let mut command = isolated(quorate_binary().unwrap());
    command.args(words.split(' '));
    command.current_dir(ensemble.folder(1));
    run(command, "", PATIENCE).unwrap()
}

#[test]
fn both_sides_name_a_new_member_that_has_another_ensembles_data_and_id() {
    let joined = started(ensemble(1).with("reconfigEnabled", "true"));
    let mut members = ensemble(3).with("reconfigEnabled", "true");
    members.set("skipACL", "yes");
    let leader = members.start().unwrap();
    write(&joined, 1, "/own");
    let line = joined.member_line(1).replace("server.1=", "server.4=");
    let reply = open(&members, leader).ask(&join_and_leave(&line, "", -1));
    assert_eq!(reply.code(), 0);
    wait_for_line(&joined, 1, &["server 4", "set-aside"]);
    // `quorate health` shows the reason of the waiting change.
    wait_for_line(&members, leader, &["reconciler", "server 4", "set-aside"]);
}

#[test]
fn health_names_a_listed_server_that_has_another_ensembles_data() {
    let mut ensemble = ensemble(3);
    ensemble.set_lines(3, Some(ensemble.member_lines(&[3])));
    ensemble.spawn(3).unwrap();
    write(&ensemble, 3, "/own");
    ensemble.stop(3).unwrap();
    ensemble.bootstrap(&[1, 2]).unwrap();
    ensemble.spawn(1).unwrap();
    ensemble.spawn(2).unwrap();
    write(&ensemble, 1, "/theirs");
    ensemble.set_lines(3, None);
    ensemble.spawn(3).unwrap();
    let address = ensemble.address(3).to_string();
    until(|| {
        let (_, report) = health(&ensemble);
        let is_named = |line: &str| line.contains(&address) && line.contains("set-aside");
        report.lines().any(is_named).then_some(()).ok_or(report)
    });
}

#[test]
fn a_refused_connection_is_logged_with_its_limit_and_cannot_flood_the_log() {
    const REFUSED: usize = 200;
    for key in ["maxClientCnxns", "maxCnxns"] {
        let mut ensemble = ensemble(1).with(key, "37");
        ensemble.start().unwrap();
        let _open: Vec<_> = (0..37).map(|_| open(&ensemble, 1)).collect();
        for _ in 0..REFUSED {
            assert!(Connection::open(ensemble.address(1), 10_000).is_err());
        }
        wait_for_line(&ensemble, 1, &[key, " 38 ", " 37 "]);
        ensemble.stop(1).unwrap();
        assert!(ensemble.log(1).matches(key).count() <= REFUSED / 2);
    }
}

#[test]
fn an_oversized_request_is_logged_with_its_size_and_limit_on_every_port() {
    let mut ensemble = ensemble(1)
        .with("jute.maxbuffer", "50000")
        .with("etcd.requestBytesMax", "60000")
        .with("etcd.txnOpsMax", "70")
        .with("admin.enableServer", "true");
    let admin = port(&ensemble, 8080);
    ensemble.set("admin.serverAddress", &admin.ip().to_string());
    let ensemble = started(ensemble);
    let logged = |facts: &[&str]| wait_for_line(&ensemble, 1, facts);

    let announced = 54_321_u32.to_be_bytes();
    open(&ensemble, 1).send_raw(&announced).unwrap();
    logged(&["jute.maxbuffer", " 54321 ", " 50000 "]);
    let peer_magic = b"QuPeers\x01".as_slice();
    for (number, start, length) in [
        (2181, [].as_slice(), 65_432_u32),
        (2888, peer_magic, 76_543),
    ] {
        let mut stream = TcpStream::connect(port(&ensemble, number)).unwrap();
        stream
            .write_all(&[start, &length.to_be_bytes()].concat())
            .unwrap();
        logged(&[&format!(" {length} "), " 4096 "]);
    }

    let gateway = Gateway::of(&ensemble, 1);
    let put = |bytes| json!({ "key": base64("k"), "value": base64(vec![0; bytes]) });
    gateway.call("kv/put", &put(61_000));
    logged(&["etcd.requestBytesMax", " 61007 ", " 60000 "]);
    // The server may close the connection before the request is sent.
    let huge = put(1 << 20);
    let _ = gateway.try_call("kv/put", &huge);
    let size = format!(" {} ", huge.to_string().len());
    logged(&["etcd.requestBytesMax", &size]);
    let get = json!({ "request_range": { "key": base64("k") } });
    let nested = json!({ "request_txn": { "success": vec![get; 69] } });
    gateway.call("kv/txn", &json!({ "success": [nested, nested] }));
    logged(&["etcd.txnOpsMax", " 71 ", " 70 "]);

    let header = format!("X-Filler: {}\r\n", "x".repeat(100_000));
    let _ = http::ask(admin, "/readyz", &header, None);
    logged(&["admin", " 32768 "]);
}

#[test]
fn an_absent_member_that_needs_a_snapshot_causes_no_repeated_warning() {
    let mut ensemble = ensemble(3)
        .with(CUTS_LOG.0, CUTS_LOG.1)
        .with("snapCount", "200")
        .with("quorate.logSegmentBytes", "1048576");
    for id in ensemble.ids() {
        // The default level, which must not enable the Raft library's warnings when it is spelled out.
        ensemble.launch(id).flags = vec!["--log-level=info".to_owned()];
    }
    let leader = ensemble.start().unwrap();
    let absent = ensemble.others(leader)[0];
    ensemble.kill(absent);
    let mut client = open(&ensemble, leader);
    client.ask(&create("/filler", b"", 0));
    for _ in 0..25 {
        client.ask_all(&vec![set_data("/filler", b"", -1); 100]);
    }
    // The leader retries several times a second.
    thread::sleep(Duration::from_secs(3));
    ensemble.spawn(absent).unwrap();
    wait_for_line(&ensemble, absent, &["snapshot", "from the leader"]);
    let log = ensemble.log(leader);
    let mut counts = BTreeMap::new();
    for (_, warning) in log.lines().filter_map(|line| line.split_once(" WARN ")) {
        *counts.entry(warning).or_insert(0) += 1;
    }
    counts.retain(|warning, count| *count > 2 || warning.contains("openraft"));
    assert!(counts.is_empty(), "{counts:#?}");
}

#[test]
fn commands_name_the_flag_for_a_missing_or_rejected_client_certificate() {
    let mut ensemble = ensemble(1)
        .with("etcd.tls", "true")
        .with("client.portUnification", "true")
        .with("ssl.keyStore.location", "server.pem")
        .with("ssl.trustStore.location", "ca.pem");
    let (folder, host) = (ensemble.folder(1), ensemble.address(1).ip().to_string());
    let authority = Authority::new(&folder, "ca");
    authority.issue("server", &[&host], &folder.join("server.pem"));
    authority.issue("client", &[], &folder.join("client.pem"));
    Authority::new(&folder, "other").issue("client", &[], &folder.join("untrusted.pem"));
    ensemble.start().unwrap();
    let put = format!("kv put k v --ca ca.pem --endpoint https://{host}:2379");
    until(
        || match cli(&ensemble, &format!("{put} --cert client.pem")) {
            done if done.success => Ok(()),
            done => Err(done.stderr),
        },
    );
    let zookeeper = format!("--ca ca.pem --server {}", ensemble.address(1));
    for command in [
        put,
        format!("ls / {zookeeper}"),
        format!("health {zookeeper}"),
    ] {
        let [missing, untrusted] = ["", " --cert untrusted.pem"].map(|flags| {
            let done = cli(&ensemble, &format!("{command}{flags}"));
            assert!(!done.success, "{done:?}");
            done.stdout + &done.stderr
        });
        assert_names(&missing, &["--cert", "--key", &host]);
        assert_names(&untrusted, &["--cert", "--key", &host]);
        assert_ne!(missing, untrusted);
    }
}
