//! `quorate etcd` in the place of etcd 3.7: its flags, its data directories, its member calls and its snapshots.

use std::fs;

use quorate_tests::environment::isolated;
use quorate_tests::etcd::{base64, list};
use quorate_tests::http;
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::{assert_has, assert_names, until};
use serde_json::{Value, json};

use super::members::Kind::{Etcd, Quorate};
use super::members::{Kind, Member, cluster, contents, tool};

/// Returns the members and their flag `--initial-cluster`.
fn three(kind: Kind) -> ([Member; 3], String) {
    let mut members = ["a", "b", "c"].map(Member::new);
    let flags = cluster(&members.each_ref());
    for member in &mut members {
        member.start(kind, &flags);
    }
    for member in &members {
        member.gateway.until_healthy();
    }
    (members, flags)
}

fn one(kind: Kind) -> (Member, String) {
    let mut member = Member::new("a");
    let flags = cluster(&[&member]);
    member.start(kind, &flags);
    member.gateway.until_healthy();
    (member, flags)
}

fn put(member: &Member, key: &str) {
    member.insist(
        "kv/put",
        &json!({ "key": base64(key), "value": base64("x") }),
    );
}

/// Waits until the member list has these names, with `?` after those of learners.
fn until_listed(member: &Member, expected: &[&str]) -> Vec<Value> {
    until(|| {
        let response = member.insist("cluster/member/list", &json!({ "linearizable": true }));
        let describe = |it: &Value| {
            let mark = if it["isLearner"] == true { "?" } else { "" };
            format!("{}{mark}", it["name"].as_str().unwrap_or_default())
        };
        let mut names: Vec<String> = list(&response["members"]).iter().map(describe).collect();
        names.sort();
        (names == expected)
            .then(|| list(&response["members"]).to_vec())
            .ok_or(response.clone())
    })
}

fn until_voter(member: &Member) {
    until(|| {
        let status = member.insist("maintenance/status", &json!({}));
        status
            .get("isLearner")
            .is_none()
            .then_some(())
            .ok_or(status)
    });
}

#[test]
fn replacing_members_one_by_one_keeps_the_writes_that_the_first_has_missed() {
    let ([mut a, mut b, mut c], flags) = three(Etcd);
    a.gateway
        .succeed("lease/grant", &json!({ "ID": 26, "TTL": 600 }));
    a.gateway
        .succeed("kv/put", &json!({ "key": base64("leased"), "lease": 26 }));
    let old = a.gateway.put("changed", "1");
    a.start(Quorate, &flags);
    a.until_logged("1 of its 3 voting members");
    put(&b, "changed");
    let (now, then) = (contents(&b.gateway, 0), contents(&b.gateway, old));
    b.start(Quorate, &flags);
    for member in [&a, &b] {
        member.gateway.until_healthy();
        assert_eq!(
            (contents(&member.gateway, 0), contents(&member.gateway, old)),
            (now.clone(), then.clone())
        );
    }
    a.gateway.succeed("lease/revoke", &json!({ "ID": 26 }));
    c.start(Quorate, &flags);
    c.gateway.until_healthy();
    assert_eq!(c.gateway.get("leased"), None);
    until_listed(&c, &["a", "b", "c"]);

    // etcd would serve outdated data there, and a restart must not migrate it again.
    until(|| {
        let page = http::get(c.gateway.address, "/readyz").unwrap();
        (page.status == 200).then_some(()).ok_or(page.body)
    });
    a.kill();
    assert_has(&a.refusal(Etcd, &flags).stderr, "invalid datadir");
    a.start(Quorate, &flags);
    a.gateway.until_healthy();
    assert_eq!(a.gateway.get("leased"), None);
}

#[test]
fn forcing_a_new_cluster_on_etcds_directory_ends_renewals_only_if_it_had_peers() {
    let is_renewable_afterwards = |member: &mut Member| {
        let lease = json!({ "ID": 26, "TTL": 600 });
        member.gateway.succeed("lease/grant", &lease);
        let leased = json!({ "key": base64("leased"), "lease": 26 });
        member.gateway.succeed("kv/put", &leased);
        // etcd may record that a write is committed only with the next one.
        put(member, "next");
        let flags = format!("{} --force-new-cluster", cluster(&[member]));
        member.start(Quorate, &flags);
        member.gateway.until_healthy();
        assert!(member.gateway.get("leased").is_some());
        member.etcdctl("lease keep-alive --once 1a").success
    };
    assert!(is_renewable_afterwards(&mut one(Etcd).0));
    let ([mut a, _b, _c], _) = three(Etcd);
    assert!(!is_renewable_afterwards(&mut a));
}

#[test]
fn a_separate_wal_directory_is_replayed() {
    let mut a = Member::new("a");
    let flags = format!("{} --wal-dir={}", cluster(&[&a]), a.path("wal").display());
    for (kind, key) in [(Etcd, "first"), (Quorate, "second"), (Quorate, "third")] {
        a.start(kind, &flags);
        a.gateway.until_healthy();
        put(&a, key);
    }
    assert!(a.gateway.get("first").is_some() && a.gateway.get("second").is_some());
}

#[test]
fn a_running_or_restarted_etcd_in_the_directory_stops_the_start() {
    let (mut a, flags) = one(Etcd);
    put(&a, "key");
    assert_eq!(a.refusal(Quorate, &flags).code, Some(3));
    let checked = a.refusal(Quorate, &format!("{flags} --check"));
    assert!(
        checked.success && checked.stdout.contains(" MiB"),
        "{checked:?}"
    );
    assert_eq!(
        a.refusal(Quorate, "--check --discovery-srv=example.invalid")
            .code,
        Some(2)
    );
    let data = a.path("data");
    let check = || {
        isolated(quorate_binary().unwrap())
            .arg("check")
            .arg(&data)
            .output()
            .unwrap()
    };
    assert_eq!(check().status.code(), Some(3));
    a.kill();
    assert_has(
        &String::from_utf8_lossy(&check().stdout),
        "1 keys at revision 2",
    );
    a.start(Quorate, &flags);
    a.gateway.until_healthy();
    assert!(a.gateway.get("key").is_some());
    a.kill();
    fs::remove_file(a.path("data/proxy")).unwrap();
    let refused = a.refusal(Quorate, &flags);
    assert_eq!(refused.code, Some(3), "{refused:?}");
}

#[test]
fn check_fails_on_the_damaged_log_of_a_stopped_etcd() {
    let (mut a, flags) = one(Etcd);
    for key in ["first", "damaged-key", "last"] {
        put(&a, key);
    }
    a.kill();
    let check = format!("{flags} --check");
    let checked = a.refusal(Quorate, &check);
    assert!(checked.success, "{checked:?}");

    let log = a.path("data/member/wal/0000000000000000-0000000000000000.wal");
    let mut bytes = fs::read(&log).unwrap();
    let at = bytes.windows(11).position(|it| it == b"damaged-key");
    bytes[at.unwrap()] ^= 1;
    fs::write(&log, bytes).unwrap();
    let checked = a.refusal(Quorate, &check);
    assert_eq!(checked.code, Some(3), "{checked:?}");
    assert_has(&checked.stderr, ".wal");
    assert!(!a.path("data/proxy").exists());
}

#[test]
fn a_snapshot_restores_into_etcd_and_a_restored_directory_into_quorate() {
    let (a, _) = one(Quorate);
    a.gateway
        .succeed("lease/grant", &json!({ "ID": 26, "TTL": 600 }));
    a.gateway
        .succeed("kv/put", &json!({ "key": base64("leased"), "lease": 26 }));
    let old = a.gateway.put("changed", &"x".repeat(500_000));
    a.gateway.put("changed", "2");
    let expected = [0, old].map(|revision| contents(&a.gateway, revision));
    a.gateway.enable_auth();
    let file = a.path("saved.db").display().to_string();
    assert!(!a.etcdctl(&format!("snapshot save {file}")).success);
    let saved = a.etcdctl(&format!("--user=root:secret snapshot save {file}"));
    assert!(saved.success, "{saved:?}");
    let status = tool("etcdutl", &format!("snapshot status {file}"));
    assert_has(&status.stdout, "3.6.0");
    for kind in [Etcd, Quorate] {
        let mut restored = Member::new("restored");
        let (flags, data, peer) = (
            cluster(&[&restored]),
            restored.path("data"),
            &restored.peer_url,
        );
        let words = format!(
            "snapshot restore {file} --data-dir={} --name=restored --initial-advertise-peer-urls={peer} {flags}",
            data.display()
        );
        let done = tool("etcdutl", &words);
        assert!(done.success, "{done:?}");
        restored.start(kind, &flags);
        restored.gateway.until_healthy();
        let root = restored
            .gateway
            .with("Authorization", &restored.gateway.log_in());
        assert_eq!(
            [0, old].map(|revision| contents(&root, revision)),
            expected,
            "{kind:?}"
        );
        assert_eq!(
            root.succeed("lease/timetolive", &json!({ "ID": 26 }))["grantedTTL"],
            "600"
        );
    }
}

#[test]
fn members_are_added_promoted_moved_and_removed() {
    let (mut a, first_flags) = one(Quorate);
    put(&a, "key");
    let (mut b, mut c) = (Member::new("b"), Member::new("c"));
    let existing =
        |members: &[&Member]| format!("{} --initial-cluster-state=existing", cluster(members));

    // As kubeadm adds one.
    let learner = json!({ "peerURLs": [b.peer_url], "isLearner": true });
    let added = a.gateway.succeed("cluster/member/add", &learner);
    assert_eq!(added["member"]["peerURLs"], learner["peerURLs"]);
    let id = json!({ "ID": added["member"]["ID"] });
    until_listed(&a, &["?", "a"]);
    for (call, request, facts) in [
        ("add", &learner, "Peer URLs already exists"),
        ("promote", &id, "in sync with leader"),
    ] {
        assert_has(
            &a.gateway
                .call(&format!("cluster/member/{call}"), request)
                .to_string(),
            facts,
        );
    }
    b.start(Quorate, &existing(&[&a, &b]));
    until_listed(&a, &["a", "b?"]);
    assert_eq!(
        http::get(b.gateway.address, "/readyz/non_learner")
            .unwrap()
            .status,
        503
    );
    a.insist("cluster/member/promote", &id);
    until_listed(&b, &["a", "b"]);

    // A voter that starts before it is added waits.
    c.start(Quorate, &existing(&[&a, &b, &c]));
    c.until_logged("etcdctl member add");
    let done = b.etcdctl(&format!("member add c --peer-urls={}", c.peer_url));
    assert_has(&done.stdout, &format!("c={}", c.peer_url));
    until_voter(&c);
    let members = until_listed(&a, &["a", "b", "c"]);

    b.kill();
    b.move_peer_port();
    a.insist(
        "cluster/member/update",
        &json!({ "ID": id["ID"], "peerURLs": [b.peer_url] }),
    );
    b.start(Quorate, "");
    b.gateway.until_healthy();

    // The first member's flags still list it alone.
    a.start(Quorate, &first_flags);
    until_listed(&a, &["a", "b", "c"]);
    let first = json!({ "ID": members.iter().find(|it| it["name"] == "a").unwrap()["ID"] });
    until(|| {
        let response = c.gateway.call("cluster/member/remove", &first);
        (response["code"] == 5).then_some(()).ok_or(response)
    });
    a.kill();
    put(&b, "later");
    assert!(c.gateway.get("key").is_some() && c.gateway.get("later").is_some());
    until_listed(&c, &["b", "c"]);
}

#[test]
fn a_new_member_that_is_listed_as_started_counts_towards_the_quorum() {
    for kind in [Etcd, Quorate] {
        let [mut a, mut b, mut c] = ["a", "b", "c"].map(Member::new);
        let flags = cluster(&[&a, &b]);
        a.start(kind, &flags);
        b.start(kind, &flags);
        put(&a, "before");
        // etcd refuses this until its members have been connected for 5 s.
        a.insist("cluster/member/add", &json!({ "peerURLs": [c.peer_url] }));
        until_listed(&b, &["", "a", "b"]);
        let flags = format!(
            "{} --initial-cluster-state=existing",
            cluster(&[&a, &b, &c])
        );
        c.start(kind, &flags);
        until_listed(&a, &["a", "b", "c"]);
        b.kill();
        put(&a, "after");
    }
}

#[test]
fn a_rejoining_member_reports_itself_as_a_learner_until_it_counts_towards_the_quorum() {
    let ([a, mut b, mut c], flags) = three(Quorate);
    // While b replays these entries, its newest membership is the one in which its lost disk voted.
    let large = json!({ "key": base64("key"), "value": base64("x".repeat(500_000)) });
    for _ in 0..40 {
        a.insist("kv/put", &large);
    }
    b.kill();
    fs::remove_dir_all(b.path("data")).unwrap();
    b.start(Quorate, &flags);
    until_voter(&b);
    c.kill();
    put(&a, "after");
}

#[test]
fn a_member_that_has_lost_its_disk_rejoins_with_its_original_flags() {
    let ([a, mut b, _c], flags) = three(Quorate);
    put(&a, "key");
    b.kill();
    fs::remove_dir_all(b.path("data")).unwrap();
    b.start(Quorate, &flags);
    b.gateway.until_healthy();
    assert!(b.gateway.get("key").is_some());

    // The metrics that the alerts and the dashboard of etcd's mixin query.
    let page = http::get(a.gateway.address, "/metrics").unwrap().body;
    let names = "etcd_server_has_leader etcd_server_leader_changes_seen_total etcd_server_proposals_failed_total \
        etcd_server_quota_backend_bytes etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes \
        etcd_disk_wal_fsync_duration_seconds_bucket etcd_disk_backend_commit_duration_seconds_bucket \
        etcd_network_client_grpc_received_bytes_total etcd_network_client_grpc_sent_bytes_total \
        etcd_network_peer_received_bytes_total etcd_network_peer_sent_bytes_total etcd_network_peer_sent_failures_total \
        etcd_network_peer_round_trip_time_seconds_bucket grpc_server_started_total grpc_server_handled_total \
        grpc_server_handling_seconds_bucket process_resident_memory_bytes";
    for name in names.split(' ') {
        assert_has(&page, &format!("\n{name}"));
    }
}

/// kubeadm's first node lists only itself, so without its data it takes itself for server 1 of a new cluster.
#[test]
fn an_emptied_member_that_lists_only_itself_does_not_start_a_second_cluster() {
    let mut members = ["a", "b"].map(Member::new);
    members.sort_by(|a, b| a.peer_url.cmp(&b.peer_url));
    let flags = cluster(&members.each_ref());
    for member in &mut members {
        member.start(Quorate, &flags);
    }
    let [_first, mut second] = members;
    second.gateway.until_healthy();
    second.kill();
    fs::remove_dir_all(second.path("data")).unwrap();
    let alone = cluster(&[&second]);
    second.start(Quorate, &alone);
    second.until_logged("a running peer is trying to reach this server");
}

#[test]
fn every_flag_is_used_logged_or_refused() {
    let mut a = Member::new("a");
    for (flags, facts) in [
        ("--data-dri=x", &["--data-dri", "data-dir"][..]),
        ("--client-crl-file=revoked.pem", &["--client-crl-file"]),
        ("--max-txn-ops=many", &["--max-txn-ops"]),
        (
            "--initial-cluster=b=http://127.0.0.1:1",
            &["--initial-cluster", "--name"],
        ),
        ("--listen-client-urls=https://127.0.0.1:1", &["--cert-file"]),
        (
            "--listen-client-urls=ftp://socket",
            &["--listen-client-urls"],
        ),
    ] {
        let refused = a.refusal(Quorate, flags);
        assert_eq!(refused.code, Some(2), "{flags}: {refused:?}");
        assert_names(&refused.stderr, facts);
    }

    let probes = Member::new("probes").gateway.address;
    let (client, peer) = (a.gateway.address, &a.peer_url);
    let file = format!(
        "name: from-file\ndata-dir: data\nlisten-client-urls: http://{client}\nlisten-peer-urls: {peer}\n\
         initial-advertise-peer-urls: {peer}\nlisten-metrics-urls: http://{probes}\nquota-backend-bytes: 12345678\n\
         max-wals: 5\ndiscovery:\nproxy: 'off'\nclient-transport-security:\n  auto-tls: false\n"
    );
    fs::write(a.path("etcd.yaml"), file).unwrap();
    a.start(Quorate, "--config-file etcd.yaml");
    a.until_logged("max-wals in etcd.yaml");
    a.gateway.until_healthy();
    until_listed(&a, &["from-file"]);
    assert_eq!(
        a.gateway.succeed("maintenance/status", &json!({}))["dbSizeQuota"],
        "12345678"
    );
    assert_eq!(http::get(probes, "/readyz").unwrap().status, 200);
    assert!(http::ask(probes, "/v3/kv/range", "", Some("{}")).is_err());
}
