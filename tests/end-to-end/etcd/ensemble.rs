//! Three servers, of which some are killed, absent or restored.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::thread;

use quorate_tests::environment::isolated;
use quorate_tests::http;
use quorate_tests::this_test::{assert_has, assert_names, until};
use serde_json::{Value, json};

use quorate_tests::etcd::{Gateway, base64, ensemble, list, number, revision, started};

#[test]
fn a_new_ensemble_opens_the_api_while_a_member_has_never_started() {
    let mut ensemble = ensemble(3);
    ensemble.bootstrap(&[1, 2]).unwrap();
    ensemble.spawn(1).unwrap();
    ensemble.spawn(2).unwrap();
    let one = Gateway::of(&ensemble, 1);
    one.until_healthy();
    assert_eq!(one.put("a", "1"), 2);
}

#[test]
fn after_an_upgrade_the_api_opens_when_all_members_have_answered_and_says_so_until_then() {
    let mut ensemble = ensemble(3);
    ensemble.unset("etcdPort");
    ensemble.bootstrap(&[1, 2]).unwrap();
    ensemble.spawn(1).unwrap();
    ensemble.spawn(2).unwrap();
    ensemble.wait_until_all_serve().unwrap();
    for id in [1, 2] {
        // An earlier release has no record of a member that has never answered.
        let records = ensemble.data_dir(id).join("member-versions.json");
        until(|| records.metadata().map_err(|error| error.to_string()));
        ensemble.stop(id).unwrap();
        std::fs::remove_file(records).unwrap();
    }
    ensemble.set("etcdPort", "2379");
    ensemble.spawn(1).unwrap();
    ensemble.spawn(2).unwrap();
    let one = Gateway::of(&ensemble, 1);
    until(|| match http::get(one.address, "/health") {
        Ok(answer)
            if answer.status == 503 && answer.body.contains("server 3 is not responding") =>
        {
            Ok(())
        }
        other => Err(format!("{other:?}")),
    });
    let refusal = one.call("kv/put", &json!({ "key": base64("a") }));
    assert_eq!(refusal["code"], 14);
    assert_has(&refusal["message"].to_string(), "not available yet");
    ensemble.spawn(3).unwrap();
    one.until_healthy();
    assert_eq!(one.put("a", "1"), 2);
    // From now on a majority is enough, also after a restart.
    ensemble.kill(3);
    ensemble.kill(1);
    ensemble.spawn(1).unwrap();
    one.until_healthy();
    assert_eq!(one.put("a", "2"), 3);
}

#[test]
fn the_api_opens_while_a_member_is_down_that_has_answered_before() {
    let mut ensemble = ensemble(3);
    ensemble.unset("etcdPort");
    ensemble.start().unwrap();
    until(|| match ensemble.word(2, "ftfl") {
        Ok(flags) if flags.contains("try_remove\t1") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    ensemble.kill(3);
    ensemble.stop(1).unwrap();
    ensemble.set("etcdPort", "2379");
    ensemble.spawn(1).unwrap();
    let one = Gateway::of(&ensemble, 1);
    one.until_healthy();
    assert_eq!(one.put("a", "1"), 2);
}

/// Each writer puts two keys in one transaction, with a value that no other has. Returns what was acknowledged.
fn write_until(gateway: &Gateway, acknowledged: &AtomicI64, end: &AtomicI64) -> Vec<(i64, Value)> {
    let mut written = Vec::new();
    for count in 0.. {
        if acknowledged.load(SeqCst) >= end.load(SeqCst) {
            break;
        }
        let value = base64(format!("{} {count}", gateway.address));
        let puts = ["k1", "k2"]
            .map(|key| json!({ "request_put": { "key": base64(key), "value": value } }));
        match gateway.try_call("kv/txn", &json!({ "success": puts })) {
            Ok(response) if response["succeeded"] == true => {
                written.push((revision(&response), value.into()));
                acknowledged.fetch_add(1, SeqCst);
            }
            _ => thread::sleep(std::time::Duration::from_millis(20)),
        }
    }
    written
}

#[test]
fn leaders_are_killed_during_transactions_and_each_is_applied_whole_and_once_in_every_history() {
    let mut ensemble = started(ensemble(3).with("snapCount", "100"));
    let gateways: Vec<Gateway> = (1..=3).map(|id| Gateway::of(&ensemble, id)).collect();
    let (acknowledged, end) = (AtomicI64::new(0), AtomicI64::new(i64::MAX));
    let written = thread::scope(|scope| {
        let writers = gateways
            .iter()
            .map(|gateway| scope.spawn(|| write_until(gateway, &acknowledged, &end)));
        let writers: Vec<_> = writers.collect();
        // On this thread: servers end with the one that has started them.
        let killed = catch_unwind(AssertUnwindSafe(|| {
            let more = || {
                let wanted = acknowledged.load(SeqCst) + 200;
                until(|| {
                    (acknowledged.load(SeqCst) >= wanted)
                        .then_some(())
                        .ok_or("no writes")
                });
            };
            for _ in 0..3 {
                more();
                let leader = ensemble.leader().unwrap();
                ensemble.kill(leader);
                more();
                ensemble.spawn(leader).unwrap();
                Gateway::of(&ensemble, leader).until_healthy();
            }
        }));
        end.store(0, SeqCst);
        killed.unwrap();
        writers
            .into_iter()
            .flat_map(|writer| writer.join().unwrap())
            .collect::<Vec<_>>()
    });

    let last = gateways[0].put("k3", "");
    let all = json!({ "key": base64("k"), "range_end": base64("l"), "start_revision": 1 });
    let events = gateways[0].watch(&all).events_up_to(last);
    let mut values = Vec::new();
    for (pair, revision) in events.as_chunks::<2>().0.iter().zip(2..) {
        assert_eq!(
            [&pair[0], &pair[1]].map(|event| number(&event["kv"]["mod_revision"])),
            [revision; 2]
        );
        assert_eq!(pair[0]["kv"]["value"], pair[1]["kv"]["value"]);
        assert!(
            !values.contains(&&pair[0]["kv"]["value"]),
            "twice at {revision}"
        );
        values.push(&pair[0]["kv"]["value"]);
    }
    for (revision, value) in written {
        assert_eq!(*values[usize::try_from(revision - 2).unwrap()], value);
    }
    let hash = |gateway: &Gateway| {
        gateway.succeed("maintenance/hashkv", &json!({ "revision": last }))["hash"].clone()
    };
    for other in &gateways[1..] {
        assert_eq!(other.watch(&all).events_up_to(last), events);
        assert_eq!(hash(other), hash(&gateways[0]));
    }
}

#[test]
fn a_lock_goes_to_the_next_when_its_lease_ends_under_a_new_leader_and_not_before() {
    let mut ensemble = started(ensemble(3));
    let leader = ensemble.leader().unwrap();
    let others = ensemble.others(leader);
    let [one, other] = [others[0], others[1]].map(|id| Gateway::of(&ensemble, id));
    let lock = |lease| json!({ "name": base64("door"), "lease": lease });
    other.succeed("lease/grant", &json!({ "ID": 2, "TTL": 600 }));
    one.succeed("lease/grant", &json!({ "ID": 1, "TTL": 5 }));
    one.succeed("lock/lock", &lock(1));
    let waiting = other.begin("lock/lock", &lock(2)).unwrap();
    let renewed = std::time::Instant::now();
    assert_eq!(
        one.call("lease/keepalive", &json!({ "ID": 1 }))["result"]["TTL"],
        "5"
    );
    ensemble.kill(leader);
    assert_eq!(waiting.only().unwrap()["key"], base64("door/2"));
    assert!(renewed.elapsed().as_secs() >= 5);
    assert_eq!(one.get("door/1"), None);
    let over = one.call("lease/keepalive", &json!({ "ID": 1 }));
    assert_eq!(
        (
            number(&over["result"]["ID"]),
            number(&over["result"]["TTL"])
        ),
        (1, 0)
    );
}

#[test]
fn in_read_only_mode_only_serializable_reads_are_answered_and_watches_that_need_a_leader_end() {
    let mut ensemble = started(ensemble(3).with("readonlymode.enabled", "true"));
    let one = Gateway::of(&ensemble, 1);
    one.put("a", "1");
    let needs_leader = one.with("Grpc-Metadata-hasleader", "true");
    let key = json!({ "key": base64("a") });
    let (mut impatient, mut patient) = (needs_leader.watch(&key), one.watch(&key));
    ensemble.kill(2);
    ensemble.kill(3);
    assert_eq!(
        impatient.next()["error"]["message"],
        "etcdserver: no leader"
    );
    assert_eq!(
        needs_leader.call("kv/range", &key)["message"],
        "etcdserver: no leader"
    );
    let waiting = ["kv/range", "kv/deleterange"].map(|call| one.begin(call, &key).unwrap());
    let stale = one.succeed(
        "kv/range",
        &json!({ "key": base64("a"), "serializable": true }),
    );
    assert_eq!(stale["count"], "1");
    assert_eq!(http::get(one.address, "/health").unwrap().status, 503);
    assert_eq!(
        http::get(one.address, "/health?serializable=true")
            .unwrap()
            .status,
        200
    );
    for waiting in waiting {
        assert_eq!(
            waiting.only().unwrap()["message"],
            "etcdserver: request timed out"
        );
    }
    ensemble.spawn(2).unwrap();
    one.until_healthy();
    assert_eq!(
        one.put("a", "2"),
        3,
        "the delete that has timed out is not made up for"
    );
    assert_eq!(patient.events_up_to(3).len(), 1);
}

#[test]
fn members_are_listed_where_clients_reach_them_and_a_token_of_one_counts_at_another() {
    let mut ensemble = started(ensemble(3));
    let [one, two] = [1, 2].map(|id| Gateway::of(&ensemble, id));
    until(|| {
        let members = one.succeed("cluster/member/list", &json!({}));
        let urls = list(&members["members"])
            .iter()
            .map(|member| member["clientURLs"][0].clone());
        let expected =
            (1..=3).map(|id| Value::from(format!("http://{}", Gateway::of(&ensemble, id).address)));
        urls.eq(expected).then_some(()).ok_or(members.to_string())
    });
    // A server that stands still for a moment loses its leadership, or misses its turn.
    until(|| {
        let (leader, follower) = (ensemble.leader().unwrap(), ensemble.follower().unwrap());
        let to = json!({ "targetID": follower });
        let ask = |id| Gateway::of(&ensemble, id).call("maintenance/transfer-leadership", &to);
        let (refused, done) = (ask(follower), ask(leader));
        let is_so = refused["message"] == "etcdserver: not leader" && done["error"].is_null();
        is_so.then_some(()).ok_or(format!("{refused}, {done}"))
    });

    one.enable_auth();
    let token = one.log_in();
    two.with("Authorization", &token).put("a", "1");
    let key = json!({ "key": base64("a") });
    assert_eq!(
        two.with("Authorization", "forged").call("kv/range", &key)["message"],
        "etcdserver: invalid auth token"
    );
    let refused = two
        .begin("watch", &json!({ "create_request": key }))
        .unwrap()
        .next();
    assert_eq!(
        (&refused["canceled"], &refused["watch_id"]),
        (&json!(true), &json!("-1"))
    );
}

#[test]
fn a_restored_backup_has_the_keys_no_renewable_lease_and_no_revision_that_was_given_out_before() {
    let mut ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    one.put("kept", "1");
    for id in 1..=3 {
        one.succeed("lease/grant", &json!({ "ID": id, "TTL": 600 }));
    }
    one.succeed("lock/lock", &json!({ "name": base64("door"), "lease": 1 }));
    one.succeed("kv/put", &json!({ "key": base64("event"), "lease": 2 }));
    let quorate = |ensemble: &quorate_tests::ensemble::Ensemble, words: &str| {
        let mut command = isolated(quorate_tests::server::quorate_binary().unwrap());
        command
            .args(words.split(' '))
            .current_dir(ensemble.folder(1));
        quorate_tests::process::succeed(&mut command)
            .unwrap()
            .stdout
    };
    ensemble.stop(1).unwrap();
    assert_has(
        &quorate(&ensemble, "check zoo.cfg"),
        "3 etcd keys at revision 4",
    );
    assert_has(
        &quorate(&ensemble, "log dump zoo.cfg"),
        "etcd: put kept (1 bytes)",
    );
    quorate(&ensemble, "snapshot save zoo.cfg backup.tar");
    ensemble.start().unwrap();
    one.until_healthy();
    let seen = one.put("lost", "2");
    ensemble.kill(1);
    ensemble.lose_data(1).unwrap();
    let restored = quorate(&ensemble, "snapshot restore backup.tar zoo.cfg");
    assert_names(&restored, &["3 etcd keys", "revision 4", "leases: 3"]);
    ensemble.start().unwrap();
    one.until_healthy();

    let all = one.succeed(
        "kv/range",
        &json!({ "key": base64("\0"), "range_end": base64("\0") }),
    );
    assert_eq!(
        (&all["count"], &all["kvs"][2]["key"]),
        (&json!("3"), &json!(base64("kept")))
    );
    // Each may have taken a lock after the backup.
    let lives =
        |id: i64| one.call("lease/keepalive", &json!({ "ID": id }))["result"]["TTL"] == "600";
    assert_eq!([1, 2, 3].map(lives), [false; 3]);
    assert!((seen + 1..10_i64.pow(14)).contains(&revision(&all)));
    let ended = one
        .watch(&json!({ "key": base64("lost"), "start_revision": seen + 1 }))
        .next();
    assert_eq!(number(&ended["compact_revision"]), revision(&all));
}

#[test]
fn a_recovered_lease_expires_despite_keep_alives_unless_sessions_are_kept() {
    let mut ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let grant = |id: i64, ttl: i64| {
        one.succeed("lease/grant", &json!({ "ID": id, "TTL": ttl }));
        one.succeed(
            "kv/put",
            &json!({ "key": base64(id.to_string()), "lease": id }),
        );
    };
    let is_renewed =
        |id: i64| number(&one.call("lease/keepalive", &json!({ "ID": id }))["result"]["TTL"]) > 0;
    let has_key = |id: i64| {
        one.succeed("kv/range", &json!({ "key": base64(id.to_string()) }))["count"] == "1"
    };
    let mut recover = |flags: &[&str]| {
        ensemble.stop(1).unwrap();
        assert!(ensemble.quorate(1, "recover", flags).unwrap().success);
        ensemble.start().unwrap();
        one.until_healthy();
    };
    grant(1, 600);
    recover(&["--yes", "--keep-sessions"]);
    assert!(is_renewed(1));

    grant(2, 5);
    recover(&["--yes"]);
    assert!(!is_renewed(1) && has_key(1));
    until(|| {
        assert!(!is_renewed(2));
        (!has_key(2)).then_some(()).ok_or("the lease is alive")
    });
    grant(2, 600);
    assert!(is_renewed(2));
}

#[test]
fn servers_with_keys_alone_keep_them_beside_one_that_went_on_and_no_recovery_repeats_revisions_or_tokens()
 {
    let mut ensemble = started(ensemble(3));
    let one = Gateway::of(&ensemble, 1);
    one.put("a", "1");
    one.enable_auth();
    for id in [2, 3] {
        Gateway::of(&ensemble, id).log_in();
    }
    let go_on_alone = |ensemble: &mut quorate_tests::ensemble::Ensemble, id| {
        let done = ensemble.quorate(id, "recover", &["--yes"]).unwrap();
        assert_has(&done.stdout, "1 etcd keys");
        ensemble.set_lines(id, Some(ensemble.member_lines(&[id])));
        ensemble.spawn(id).unwrap();
        let alone = Gateway::of(ensemble, id);
        alone.until_healthy();
        let token = alone.log_in();
        (alone.with("Authorization", &token).put("b", "2"), token)
    };
    for id in 1..=3 {
        ensemble.stop(id).unwrap();
    }
    let (seen, token) = go_on_alone(&mut ensemble, 1);

    ensemble.stop(1).unwrap();
    ensemble.spawn(2).unwrap();
    ensemble.spawn(3).unwrap();
    ensemble.wait_for_leader(&[2, 3]).unwrap();
    ensemble.spawn(1).unwrap();
    until(|| {
        let log = ensemble.log(2);
        let (_, since) = log.split_once("no longer serving").ok_or(&log)?;
        since
            .contains("quorate recover")
            .then_some(())
            .ok_or(log.clone())
    });
    for id in [2, 3, 1] {
        ensemble.stop(id).unwrap();
    }
    let (later, _) = go_on_alone(&mut ensemble, 2);
    assert!(later > seen);
    let two = Gateway::of(&ensemble, 2).with("Authorization", &token);
    assert_eq!(
        two.call("kv/range", &json!({ "key": base64("a") }))["message"],
        "etcdserver: invalid auth token"
    );
}

#[test]
fn a_rejoining_server_is_not_ready_until_it_counts_towards_the_quorum() {
    let mut ensemble = started(ensemble(3));
    for _ in 0..3 {
        let lost = ensemble.follower().unwrap();
        let gateway = Gateway::of(&ensemble, lost);
        ensemble.kill(lost);
        ensemble.lose_data(lost).unwrap();
        ensemble.spawn(lost).unwrap();
        let is_ready = |_| http::get(gateway.address, "/readyz").is_ok_and(|it| it.status == 200);
        // The promotion takes only milliseconds, so poll in bursts.
        until(|| (0..200).any(is_ready).then_some(()).ok_or("not ready"));
        let status = gateway.succeed("maintenance/status", &json!({}));
        assert!(status.get("isLearner").is_none(), "{status}");
        ensemble.wait_until_all_serve().unwrap();
    }
}
