//! A restore harms no other client: it checks shared limits first, and writes only what its plan has seen.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use super::*;

const ROOT: &str = "digest:super:secret";

fn with_superuser(settings: &str) -> Scene {
    let digest = digest_id(b"super:secret");
    Scene::start(&format!(
        "DigestAuthenticationProvider.superDigest={digest}\n{settings}"
    ))
}

#[test]
fn a_prefix_that_would_reach_the_quota_is_restored_only_after_a_compaction() {
    let scene = Scene::start("etcd.quotaBytes=100000\n");
    for number in 0..6 {
        scene.out(&format!("kv put /k/{number} {}", "v".repeat(10_000)), 0);
    }
    scene.out("kv del /k/ --prefix -y", 0);
    let moment = scene.deleted_at("etcd:/k/", "$/zoo.cfg");
    let undo = format!("undo etcd:/k/ --from $/zoo.cfg --before {moment} -y");
    assert_names(
        &said(&scene.run(&format!("{undo} --dry-run")), 0),
        &["etcd.quotaBytes"],
    );
    assert_eq!(scene.json(&undo, 7)["created"], 0);
    scene.out("kv put /other 1", 0);
    wait(async {
        let client = quorate_etcd::client::Client::connect(&scene.etcd, None)
            .await
            .unwrap();
        let status: wire::StatusResponse = call(
            &client,
            "/etcdserverpb.Maintenance/Status",
            wire::Empty::default(),
        )
        .await;
        let request = wire::CompactionRequest {
            revision: status.header.unwrap().revision,
            physical: true,
        };
        let _: wire::Acknowledgement = call(&client, "/etcdserverpb.KV/Compact", request).await;
    });
    until("the restore fits", || scene.run(&undo).status.success());
}

#[test]
fn a_restore_beyond_a_hard_quota_or_a_prefix_limit_adds_nothing() {
    let scene = with_superuser("");
    for number in 0..3 {
        scene.out(&format!("create -p /app/q/{number} x"), 0);
        scene.out(&format!("kv put /k/{number} x"), 0);
    }
    scene.out("rm -r -y /app/q", 0);
    scene.out("kv del /k/ --prefix -y", 0);
    let admin = format!("--admin {} --auth {ROOT}", scene.admin);
    scene.out("quota set /app --hard-count 3", 1);
    let undo = |path| {
        format!(
            "undo {path} --from $/zoo.cfg --before {} -y",
            scene.deleted_at(path, "$/zoo.cfg")
        )
    };
    let is_blocked =
        |path| scene.json(&format!("{} --dry-run", undo(path)), 0)[0]["action"] == "conflict";
    assert!(!is_blocked("/app"), "the quota is not enforced");
    scene.out(&format!("limits enforce-quotas on {admin}"), 0);
    scene.out(&format!("limits set --prefix /k/ --keys 2 {admin}"), 0);
    for path in ["/app", "etcd:/k/"] {
        until("the limit is in force", || is_blocked(path));
        assert_eq!(scene.json(&undo(path), 7)["created"], 0);
    }
    scene.out("quota set /app --hard-count 5", 0);
    scene.out(&format!("limits set --prefix /k/ --keys 3 {admin}"), 0);
    for path in ["/app", "etcd:/k/"] {
        until("the limit is raised", || !is_blocked(path));
        scene.out(&undo(path), 0);
    }
}

#[test]
fn a_restore_that_fits_a_limit_only_after_it_has_shrunk_a_value_is_complete() {
    let scene = with_superuser("");
    let (short, long) = ("s".repeat(100), "l".repeat(1_100));
    scene.out(&format!("create -p /app/a {long}"), 0);
    scene.out(&format!("create /app/z {short}"), 0);
    scene.out(&format!("kv put /k/a {long}"), 0);
    scene.out(&format!("kv put /k/z {short}"), 0);
    for (verb, top) in [("set", "/app"), ("kv put", "/k")] {
        scene.out(&format!("{verb} {top}/a {short}"), 0);
        scene.out(&format!("{verb} {top}/z {long}"), 0);
    }
    let admin = format!("--admin {} --auth {ROOT}", scene.admin);
    scene.out(&format!("limits enforce-quotas on {admin}"), 0);
    scene.out("quota set /app --hard-bytes 1300", 0);
    scene.out(&format!("limits set --prefix /k/ --bytes 1300 {admin}"), 0);
    let moment = scene.json("undo /app --from $/zoo.cfg", 0)[0]["zxid"].clone();
    for path in ["/app", "etcd:/k/"] {
        let moment = moment.as_str().unwrap();
        let undo = format!("undo {path} --from $/zoo.cfg --before {moment} --overwrite -y");
        assert_eq!(scene.json(&undo, 0)["overwritten"], 2);
    }
    assert_eq!(scene.out("get /app/a", 0).trim(), long);
}

#[test]
fn a_restore_that_fits_a_limit_only_after_its_deletes_is_complete() {
    let scene = with_superuser("");
    scene.out("create /app top", 0);
    let fill = |name: &str| {
        for number in 0..3 {
            scene.out(&format!("create /app/{name}{number} x"), 0);
            scene.out(&format!("kv put /k/{name}{number} x"), 0);
        }
    };
    fill("old");
    scene.out("set /app changed", 0);
    let moment = scene.json("undo /app --from $/zoo.cfg", 0)[0]["zxid"].clone();
    for number in 0..3 {
        scene.out(&format!("rm /app/old{number}"), 0);
    }
    scene.out("kv del /k/ --prefix -y", 0);
    fill("new");
    let admin = format!("--admin {} --auth {ROOT}", scene.admin);
    scene.out(&format!("limits enforce-quotas on {admin}"), 0);
    scene.out("quota set /app --hard-count 5", 0);
    scene.out(&format!("limits set --prefix /k/ --keys 4 {admin}"), 0);
    for path in ["/app", "etcd:/k/"] {
        let moment = moment.as_str().unwrap();
        let undo =
            format!("undo {path} --from $/zoo.cfg --before {moment} --overwrite --delete -y");
        let outcome = scene.json(&undo, 0);
        assert_eq!([&outcome["created"], &outcome["deleted"]], [3, 3]);
    }
}

#[test]
fn a_moment_within_a_run_of_deletes_names_the_beginning_of_that_run() {
    let scene = Scene::start("");
    scene.out("create -p /app/a/1 x", 0);
    scene.out("create -p /app/b/1 x", 0);
    scene.with_client(async |client| {
        for top in ["/app/a", "/app/b"] {
            client
                .transaction()
                .delete(&format!("{top}/1"))
                .delete(top)
                .await
                .unwrap();
        }
    });
    let rows = scene.json("undo /app --from $/zoo.cfg", 0);
    let [first, second] = [0, 1].map(|row| rows[row]["zxid"].as_str().unwrap());
    let plan = |zxid| {
        said(
            &scene.run(&format!(
                "undo /app --from $/zoo.cfg --before {zxid} --dry-run"
            )),
            0,
        )
    };
    assert_names(&plan(second), &["warning", &format!("--before {first}")]);
    assert!(!plan(first).contains("warning"));
}

/// Forwards one connection, and calls `race` just before the first request that contains `mark`.
fn forward(listener: &TcpListener, server: &str, mark: &[u8], race: impl FnOnce()) {
    let (client, server) = (
        listener.accept().unwrap().0,
        TcpStream::connect(server).unwrap(),
    );
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &server, &mut &client).ok());
        let (mut race, mut buffer) = (Some(race), vec![0; 1 << 16]);
        while let Ok(length @ 1..) = (&client).read(&mut buffer) {
            let is_marked = buffer[..length].windows(mark.len()).any(|it| it == mark);
            if let Some(race) = race.take_if(|_| is_marked) {
                race();
            }
            (&server).write_all(&buffer[..length]).ok();
        }
        server.shutdown(Shutdown::Both).ok();
    });
}

#[test]
fn a_lock_that_is_taken_or_an_acl_that_changes_after_the_plan_is_left_alone() {
    let scene = Scene::start("");
    scene.out("create -p /app/lock old-record", 0);
    scene.out("set /app/lock new-record", 0);
    scene.out("create /app/added x", 0);
    let moment = scene.json("undo /app --from $/zoo.cfg", 0)[0]["zxid"].clone();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let undo = format!(
        "undo /app --from $/zoo.cfg --before {} --overwrite --delete -y --server {}",
        moment.as_str().unwrap(),
        listener.local_addr().unwrap()
    );
    thread::scope(|scope| {
        let outcome = scope.spawn(|| scene.json(&undo, 7));
        forward(&listener, &scene.server.address(), b"old-record", || {
            // The session stays open until it expires.
            wait(async {
                let client = scene.server.client().await;
                client
                    .create("/app/lock/holder", b"")
                    .ephemeral()
                    .await
                    .unwrap();
                std::mem::forget(client);
            });
            scene.out("acl set /app/added world:anyone:cdrwa ip:192.0.2.7:r", 0);
        });
        let outcome = outcome.join().unwrap();
        assert_eq!([&outcome["overwritten"], &outcome["deleted"]], [0, 0]);
    });
    assert_eq!(scene.out("get /app/lock", 0).trim(), "new-record");
    scene.out("get /app/added", 0);
}
