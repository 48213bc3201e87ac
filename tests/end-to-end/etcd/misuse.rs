//! One server, and clients that are too slow, ask too much, or go away.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use quorate_tests::certificates::Authority;
use quorate_tests::http;
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::this_test::{assert_has, until};
use serde_json::json;

use quorate_tests::etcd::{Gateway, base64, ensemble, list, number, revision, started};

#[test]
fn a_client_that_does_not_read_holds_up_nobody_and_later_gets_all_or_is_told_what_is_gone() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let key = json!({ "key": base64("a") });
    let (mut late, mut too_late) = (one.watch(&key), one.watch(&key));
    // Far more than sockets take.
    let last = (0..60)
        .map(|_| one.put("a", &"x".repeat(500_000)))
        .max()
        .unwrap();
    let revisions = late
        .events_up_to(last)
        .into_iter()
        .map(|event| number(&event["kv"]["mod_revision"]));
    assert!(revisions.eq(2..=last));

    let page = json!({ "key": base64("a"), "revision": last - 1, "keys_only": true });
    assert_eq!(revision(&one.succeed("kv/range", &page)), last);
    one.succeed("kv/compaction", &json!({ "revision": last }));
    let refusal = one.call("kv/range", &page);
    assert_eq!(
        refusal["message"],
        "etcdserver: mvcc: required revision has been compacted"
    );
    until(|| {
        let bytes = number(&one.succeed("maintenance/status", &json!({}))["dbSize"]);
        (bytes < 600_000).then_some(()).ok_or(bytes)
    });
    let mut next = 2;
    let ended = loop {
        let response = too_late.next();
        if response["canceled"] == true {
            break response;
        }
        for event in list(&response["events"]) {
            assert_eq!(number(&event["kv"]["mod_revision"]), next);
            next += 1;
        }
    };
    assert_eq!(number(&ended["compact_revision"]), last);
    let from_there = json!({ "key": base64("a"), "start_revision": last });
    assert_eq!(one.watch(&from_there).events_up_to(last).len(), 1);
}

/// A watch that is refused has the server catch up first, in one line with all reads.
#[test]
fn a_stream_that_stands_still_in_the_middle_of_a_request_holds_up_no_read() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    one.enable_auth();
    let token = one.log_in();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _unread = runtime.block_on(async {
        let socket = tokio::net::TcpStream::connect(one.address).await.unwrap();
        let mut builder = h2::client::Builder::new();
        let (mut calls, connection) = builder
            .initial_window_size(0)
            .handshake(socket)
            .await
            .unwrap();
        tokio::spawn(connection);
        let call = ::http::Request::post("http://etcd/etcdserverpb.Watch/Watch")
            .header("content-type", "application/grpc");
        let (response, mut requests) = calls.send_request(call.body(()).unwrap(), false).unwrap();
        let watch_a = b"\0\0\0\0\x05\x0a\x03\x0a\x01a";
        requests
            .send_data(bytes::Bytes::from(watch_a.repeat(10)), false)
            .unwrap();
        (calls, requests, response.await.unwrap())
    });
    let root = one.with("Authorization", &token);
    for _ in 0..50 {
        assert_eq!(root.get("a"), None);
    }
}

#[test]
fn ten_thousand_watches_on_one_stream_get_their_events_before_progress_is_told() {
    const WATCHES: usize = 10_000;
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let last = one.put("a", "1");
    let create =
        json!({ "create_request": { "key": base64("a"), "start_revision": last } }).to_string();
    let requests = create.repeat(WATCHES) + r#"{"progressRequest": {}}"#;
    let mut lines = one.begin("watch", &requests).unwrap();
    // For each watch: 1 once it is created, 2 with its event.
    let mut steps = vec![0; WATCHES];
    let progress = loop {
        let response = lines.next();
        let Ok(id) = usize::try_from(number(&response["watch_id"])) else {
            break response;
        };
        assert_eq!(response["created"] == true, steps[id] == 0);
        steps[id] += 1;
    };
    assert_eq!((revision(&progress), steps), (last, vec![2; WATCHES]));
}

#[test]
fn a_quiet_watch_is_told_the_revision_and_a_large_response_comes_in_fragments() {
    let ensemble = started(ensemble(1).with("etcd.progressIntervalMs", "100"));
    let one = Gateway::of(&ensemble, 1);
    let mut quiet =
        one.watch(&json!({ "key": base64("a"), "progress_notify": true, "filters": ["NOPUT"] }));
    let last = ["a", "b", "c"].map(|key| one.put(key, &"x".repeat(900_000)))[2];
    until(|| {
        let response = quiet.next();
        assert!(
            response["events"].is_null() && revision(&response) > 0,
            "{response}"
        );
        (revision(&response) == last)
            .then_some(())
            .ok_or("an earlier one")
    });
    let all =
        json!({ "key": base64("a"), "range_end": base64("z"), "prev_kv": true, "fragment": true });
    let mut watch = one.watch(&all);
    one.succeed(
        "kv/deleterange",
        &json!({ "key": base64("a"), "range_end": base64("z") }),
    );
    let parts = [(); 3]
        .map(|()| watch.next())
        .map(|part| (list(&part["events"]).len(), part["fragment"] == true));
    assert_eq!(parts, [(1, true), (1, true), (1, false)]);
}

#[test]
fn who_goes_away_while_it_waits_leaves_the_line_and_an_observer_sees_each_leader() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let campaign = |lease: i64| {
        one.succeed("lease/grant", &json!({ "ID": lease, "TTL": 600 }));
        let request =
            json!({ "name": base64("post"), "lease": lease, "value": base64(lease.to_string()) });
        let waiting = one.begin("election/campaign", &request).unwrap();
        until(|| one.get(&format!("post/{lease}")).ok_or("it is not in line"));
        waiting
    };
    let first = campaign(1).only().unwrap();
    let mut observer = one
        .begin("election/observe", &json!({ "name": base64("post") }))
        .unwrap();
    assert_eq!(observer.next()["kv"]["value"], base64("1"));
    let (gone, expired, next) = (campaign(2), campaign(3), campaign(4));
    drop(gone);
    until(|| one.get("post/2").map_or(Ok(()), Err));
    one.succeed("lease/revoke", &json!({ "ID": 3 }));
    assert_eq!(
        expired.only().unwrap()["message"],
        "mutex: session is expired"
    );
    one.succeed(
        "election/proclaim",
        &json!({ "leader": first["leader"], "value": base64("still 1") }),
    );
    one.succeed("election/resign", &json!({ "leader": first["leader"] }));
    assert_eq!(next.only().unwrap()["leader"]["key"], base64("post/4"));
    assert_eq!(
        [(); 2].map(|()| observer.next()["kv"]["value"].take()),
        [base64("still 1"), base64("4")]
    );
}

#[test]
fn what_is_too_large_malformed_or_half_said_gets_its_answer_and_changes_nothing() {
    let ensemble = started(ensemble(1).with("nio.sessionlessCnxnTimeout", "2000"));
    let one = Gateway::of(&ensemble, 1);
    let mut half = TcpStream::connect(one.address).unwrap();
    half.write_all(b"PRI * HTTP/2.0\r\n").unwrap();
    let large = json!({ "key": base64("a"), "value": base64(vec![0; 1_600_000]) }).to_string();
    for (call, body, code, text) in [
        ("kv/put", &*large, 3, "etcdserver: request is too large"),
        ("kv/put", "", 3, "etcdserver: key is not provided"),
        ("kv/put", "{\"key\":", 3, "not valid JSON"),
        (
            "kv/put",
            "{\"key\":\"not base64!\"}",
            3,
            "key: expected base64",
        ),
        (
            "kv/range",
            "{\"key\":\"YQ\",\"sortOrder\":9}",
            3,
            "etcdserver: invalid sort option",
        ),
        (
            "kv/txn",
            "{\"success\":[{}]}",
            3,
            "etcdserver: key not found",
        ),
        (
            "lease/grant",
            "{\"TTL\":\"9223372036854775807\"}",
            11,
            "etcdserver: too large lease TTL",
        ),
        ("maintenance/downgrade", "", 12, "maintenance/downgrade"),
    ] {
        let refusal = one.call(call, &body);
        assert_eq!(refusal["code"], code, "{refusal}");
        assert_has(refusal["message"].as_str().unwrap(), text);
    }
    assert_eq!(half.read(&mut [0]).unwrap(), 0);
    assert_eq!(one.put("a", "1"), 2);
    assert_has(
        &http::get(one.address, "/version").unwrap().body,
        "\"etcdserver\":\"3.7.4\"",
    );
    let metrics = http::get(one.address, "/metrics").unwrap().body;
    assert_has(&metrics, "\netcd_server_has_leader 1");
    assert_has(
        &metrics,
        "grpc_code=\"OK\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1",
    );
}

#[test]
fn old_revisions_are_compacted_if_that_is_asked_for_and_writes_are_audited_without_their_values() {
    let ensemble = ensemble(1)
        .with("etcd.revisionsKept", "5")
        .with("audit.enable", "true");
    let ensemble = started(ensemble.with("quorate.auditLog", "audit.log"));
    let one = Gateway::of(&ensemble, 1);
    let last = (0..20).map(|_| one.put("a", "hush")).max().unwrap();
    let at = |revision| {
        one.call(
            "kv/range",
            &json!({ "key": base64("a"), "revision": revision }),
        )
    };
    until(|| {
        (at(last - 6)["code"] == 11)
            .then_some(())
            .ok_or("it is not compacted")
    });
    assert_eq!(at(last - 5)["count"], "1");
    let audited = until(|| {
        let text =
            std::fs::read_to_string(ensemble.folder(1).join("audit.log")).unwrap_or_default();
        text.contains("compact")
            .then_some(text)
            .ok_or("it is not written")
    });
    assert_has(
        &audited,
        r#""operation":"etcd","request":"put a (4 bytes)","answer":"revision 2","result":"success""#,
    );
}

#[test]
#[ignore = "CI tier: needs etcdctl"]
fn with_tls_a_certificate_names_the_user_and_plain_text_gets_nothing() {
    require(&[Need::Etcd]);
    let mut ensemble = ensemble(1).with("etcd.tls", "true");
    let (one, folder) = (Gateway::of(&ensemble, 1), ensemble.folder(1));
    let authority = Authority::new(&folder, "ca");
    let file = |name: &str| folder.join(format!("{name}.pem"));
    for name in ["server", "root", "bob"] {
        authority.issue(name, &[&one.address.ip().to_string()], &file(name));
    }
    ensemble.set("ssl.keyStore.location", "server.pem");
    ensemble.set("ssl.trustStore.location", "ca.pem");
    ensemble.start().unwrap();
    let etcdctl = |user: &str, words: &str| {
        let (address, ca, own) = (one.address, file("ca"), file(user));
        let (ca, own) = (ca.display(), own.display());
        let done = one.etcdctl(
            &format!(
                "--endpoints=https://{address} --cacert={ca} --cert={own} --key={own} {words}"
            ),
            "",
        );
        if done.success {
            Ok(done.stdout)
        } else {
            Err(done.stderr)
        }
    };
    until(|| etcdctl("bob", "put a 1"));
    for words in [
        "user add root --no-password",
        "user grant-role root root",
        "auth enable",
    ] {
        etcdctl("root", words).unwrap();
    }
    assert_has(
        &etcdctl("bob", "get a").unwrap_err(),
        "etcdserver: permission denied",
    );
    assert_eq!(etcdctl("root", "get a").unwrap(), "a\n1\n");
    assert!(http::get(one.address, "/version").is_err());
    until(|| {
        ensemble
            .log(1)
            .contains("not using TLS")
            .then_some(())
            .ok_or("it is not logged")
    });
}
