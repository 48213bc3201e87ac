//! etcd's limits and maintenance, as the `etcd.*` keys set them.

use quorate_etcd::client::{Client, Code};
use quorate_etcd::wire::{PutRequest, PutResponse};
use quorate_tests::etcd::{Gateway, base64, ensemble, list, number, started};
use quorate_tests::this_test::until;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

fn puts(count: usize, value: &str) -> Value {
    let put = |key: usize| json!({ "request_put": { "key": base64(key.to_string()), "value": base64(value) } });
    json!({ "success": (0..count).map(put).collect::<Vec<_>>() })
}

#[test]
fn raised_limits_admit_large_requests_and_every_replica_applies_them() {
    // On a busy machine, these requests occupy an unoptimized server for seconds. It must not give up on its quorum.
    let ensemble = ensemble(3).with("syncLimit", "100");
    let ensemble = ensemble.with("etcd.txnOpsMax", "1000");
    let ensemble = started(ensemble.with("etcd.requestBytesMax", "4000000"));
    let one = Gateway::of(&ensemble, 1);
    one.succeed("kv/txn", &puts(1_000, "x"));
    assert_eq!(one.call("kv/txn", &puts(1_001, "x"))["code"], 3);
    Runtime::new().unwrap().block_on(async {
        let address = one.address.to_string();
        let client = Client::connect(&address, None).await.unwrap();
        for (value_bytes, refusal) in [(3_000_000, None), (4_000_000, Some(Code::InvalidArgument))]
        {
            let put = PutRequest {
                key: "large".into(),
                value: vec![b'x'; value_bytes].into(),
                ..PutRequest::default()
            };
            let response = client
                .call::<PutResponse>("/etcdserverpb.KV/Put", &put)
                .await;
            assert_eq!(response.err().map(|status| status.code()), refusal);
        }
    });
    for id in ensemble.ids() {
        let all = json!({ "key": base64("\0"), "range_end": base64("\0"), "count_only": true });
        assert_eq!(
            Gateway::of(&ensemble, id).succeed("kv/range", &all)["count"],
            "1001"
        );
    }
}

#[test]
fn a_raised_size_limit_applies_to_json_requests() {
    let ensemble = started(ensemble(1).with("etcd.requestBytesMax", "4000000"));
    let one = Gateway::of(&ensemble, 1);
    one.put("large", &"x".repeat(3_000_000));
    assert_eq!(
        one.call("kv/txn", &puts(1, &"x".repeat(4_000_000)))["code"],
        3
    );
}

#[test]
fn the_smallest_limits_still_admit_a_small_request() {
    let ensemble = ensemble(1).with("etcd.txnOpsMax", "1");
    let ensemble = started(ensemble.with("etcd.requestBytesMax", "20"));
    let one = Gateway::of(&ensemble, 1);
    one.succeed("kv/txn", &puts(1, ""));
    assert_eq!(one.call("kv/txn", &puts(2, ""))["code"], 3);
    assert_eq!(one.call("kv/txn", &puts(1, &"x".repeat(20)))["code"], 3);
}

#[test]
fn keep_alives_renew_the_token_of_their_stream() {
    let ensemble = started(ensemble(1).with("etcd.tokenTtlMs", "5000"));
    let one = Gateway::of(&ensemble, 1);
    one.succeed("lease/grant", &json!({ "ID": 7, "TTL": 600 }));
    one.enable_auth();
    let token = one.log_in();
    let mut stream =
        super::gateway::WebSocket::open(&one.with("Authorization", &token), "lease/keepalive")
            .unwrap();
    // A younger token that is used only once shows when the first would have expired.
    let witness = one.log_in();
    let issued_ms: u128 = witness.split('.').next().unwrap().parse().unwrap();
    until(|| {
        stream.send(&json!({ "ID": 7 }));
        assert_eq!(stream.receive()["result"]["TTL"], "600");
        let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
        (now_ms > issued_ms + 5_001)
            .then_some(())
            .ok_or("the tokens are still young")
    });
    let read = |token| {
        one.with("Authorization", token)
            .call("kv/range", &json!({ "key": base64("a") }))
    };
    assert_eq!(read(&token)["code"], Value::Null);
    assert_eq!(read(&witness)["code"], 16);
}

#[test]
fn history_older_than_the_retention_time_is_compacted() {
    let ensemble = started(ensemble(1).with("etcd.retentionMs", "200"));
    let one = Gateway::of(&ensemble, 1);
    let (first, last) = (one.put("a", "1"), one.put("a", "2"));
    let read = |revision| {
        one.call(
            "kv/range",
            &json!({ "key": base64("a"), "revision": revision }),
        )
    };
    until(|| {
        (read(first)["code"] == 11)
            .then_some(())
            .ok_or("not compacted")
    });
    assert_eq!(read(last)["count"], "1");
}

#[test]
fn a_physical_compaction_returns_when_the_space_is_free() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    for _ in 0..100 {
        one.succeed("kv/txn", &puts(128, "x"));
    }
    let size = || number(&one.succeed("maintenance/status", &json!({}))["dbSize"]);
    let (before, revision) = (size(), one.put("last", ""));
    one.succeed(
        "kv/compaction",
        &json!({ "revision": revision, "physical": true }),
    );
    assert!(size() < before / 50, "{} of {before}", size());
}

#[test]
fn an_alarm_lasts_until_it_is_disarmed_for_each_of_its_members() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let alarm = |action: &str, member: u64| {
        let request = json!({ "action": action, "memberID": member, "alarm": "NOSPACE" });
        let response = one.succeed("maintenance/alarm", &request);
        let members = list(&response["alarms"]).iter();
        members
            .map(|it| number(&it["memberID"]))
            .collect::<Vec<_>>()
    };
    assert_eq!([alarm("ACTIVATE", 7), alarm("ACTIVATE", 8)], [[7], [8]]);
    assert_eq!(alarm("GET", 0), [7, 8]);
    assert_eq!(
        [alarm("DEACTIVATE", 9), alarm("DEACTIVATE", 7)],
        [vec![], vec![7]]
    );
    assert_eq!(
        one.call("kv/put", &json!({ "key": base64("a") }))["code"],
        8
    );
    assert_eq!(alarm("DEACTIVATE", 8), [8]);
    one.put("a", "1");
}

#[test]
fn etcd_clients_cannot_change_the_members_unless_that_is_enabled() {
    let ensemble = started(ensemble(3).with("reconfigEnabled", "true"));
    let one = Gateway::of(&ensemble, 1);
    assert_eq!(
        one.call("cluster/member/remove", &json!({ "ID": 2 }))["code"],
        9
    );
    assert_eq!(
        list(&one.succeed("cluster/member/list", &json!({}))["members"]).len(),
        3
    );
}
