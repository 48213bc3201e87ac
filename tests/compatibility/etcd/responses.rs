//! Details of responses that scripts depend on, compared with etcd 3.7.

use quorate_tests::etcd::{Gateway, base64, number};
use quorate_tests::http;
use quorate_tests::this_test::assert_has;
use serde_json::{Value, json};

use super::members::Kind::{Etcd, Quorate};
use super::members::{Member, cluster};

fn both() -> [Member; 2] {
    let members = [Etcd, Quorate].map(|kind| {
        let mut member = Member::new("a");
        member.start(kind, &cluster(&[&member]));
        member
    });
    for member in &members {
        member.gateway.until_healthy();
    }
    members
}

/// The names in a JSON text, in their order.
fn field_names(text: &str) -> Vec<String> {
    let ends = text.match_indices("\":").map(|(end, _)| &text[..end]);
    ends.filter_map(|before| Some(before.rsplit_once('"')?.1.to_owned()))
        .collect()
}

#[test]
fn json_has_the_fields_of_etcd_in_the_same_order() {
    let members = both();
    let (key, large) = (base64("key"), base64("x".repeat(7_000)));
    let put = json!({ "key": key, "value": key, "lease": 7, "prev_kv": true });
    let get = json!({ "key": key });
    let ops = json!([{ "request_put": put }, { "request_range": get }]);
    for (call, request) in [
        ("lease/grant", json!({ "ID": 7, "TTL": 600 })),
        ("kv/put", put.clone()),
        ("kv/range", get.clone()),
        ("kv/txn", json!({ "success": ops })),
        (
            "kv/put",
            json!({ "key": key, "value": large, "lease": 7, "prev_kv": true }),
        ),
        ("kv/range", get.clone()),
        ("lease/timetolive", json!({ "ID": 7, "keys": true })),
        ("lease/keepalive", json!({ "ID": 7 })),
        ("lease/leases", json!({})),
        ("kv/deleterange", json!({ "key": key, "prev_kv": true })),
        (
            "election/campaign",
            json!({ "name": key, "lease": 7, "value": key }),
        ),
        ("election/leader", json!({ "name": key })),
        ("lease/revoke", json!({ "ID": 7 })),
        ("kv/compaction", json!({ "revision": 2 })),
        ("maintenance/defragment", json!({})),
        ("maintenance/hash", json!({})),
        ("maintenance/hashkv", json!({})),
        ("maintenance/alarm", json!({})),
        ("cluster/member/list", json!({})),
    ] {
        let [theirs, ours] = members.each_ref().map(|member| {
            let (path, body) = (format!("/v3/{call}"), request.to_string());
            let response = http::ask(member.gateway.address, &path, "", Some(&body)).unwrap();
            assert_eq!(response.status, 200, "{call}: {response:?}");
            field_names(&response.body)
        });
        assert_eq!(ours, theirs, "{call}");
    }
    for member in &members {
        let metrics = http::get(member.gateway.address, "/metrics").unwrap().body;
        assert_has(&metrics, "\netcd_mvcc_put_total 4");
        member.gateway.enable_auth();
        let root = member
            .gateway
            .with("Grpc-Metadata-Authorization", &member.gateway.log_in());
        root.succeed("auth/user/list", &json!({}));
    }
}

fn hash(gateway: &Gateway, revision: i64) -> (Value, i64) {
    let response = gateway.succeed("maintenance/hashkv", &json!({ "revision": revision }));
    (
        response["hash"].clone(),
        number(&response["compact_revision"]),
    )
}

#[test]
fn the_hash_of_a_revision_survives_its_compaction() {
    let members = both();
    assert_eq!(hash(&members[0].gateway, 0), hash(&members[1].gateway, 0));
    for Member { gateway, .. } in &members {
        for _ in 0..2 {
            gateway.put("key", "1");
            let revision = gateway.put("key", "2");
            let before = hash(gateway, revision);
            gateway.succeed(
                "kv/compaction",
                &json!({ "revision": revision, "physical": true }),
            );
            gateway.succeed("maintenance/defragment", &json!({}));
            assert_eq!(hash(gateway, revision), before);
            let (current, compacted) = hash(gateway, 0);
            assert!(current != before.0 && compacted == revision);
        }
    }
}
