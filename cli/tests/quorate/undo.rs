//! Reading and restoring past moments of a running server: `undo`, `export`, `diff`, archives and backups.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

mod harmless;
mod randomized;
mod read_only;
mod sources;

use std::fs;
use std::process::Output;

use quorate_client::{AclEntry, Client, Perms, digest_id};
use quorate_etcd::wire;
use quorate_ports::reserve_port;
use quorate_state::Numbers;
use quorate_state::kv::Keys;
use serde_json::Value;
use tempfile::TempDir;

use crate::lone::{CREDENTIALS, Lone, wait};
use crate::run::{assert_names, quorate_with, said, text, until};

struct Scene {
    server: Lone,
    folder: TempDir,
    etcd: String,
    admin: String,
}

impl Scene {
    fn start(settings: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let (etcd, admin) = (reserve_port(), reserve_port());
        fs::create_dir(folder.path().join("archive")).unwrap();
        let settings = settings.replace('$', text(folder.path()));
        let settings = format!("etcdPort={etcd}\nadmin.serverPort={admin}\n{settings}");
        let mut server = Lone::of(
            env!("CARGO_BIN_EXE_quorate").into(),
            folder.path(),
            &settings,
        );
        server.start();
        let (etcd, admin) = (
            format!("127.0.0.1:{etcd}"),
            format!("http://127.0.0.1:{admin}"),
        );
        let scene = Self {
            server,
            folder,
            etcd,
            admin,
        };
        until("the etcd API serves", || {
            scene.run("kv put ready 1").status.success()
        });
        let advances = !settings.contains("extendedWrites=false");
        until("the server knows which writes it offers", || {
            let facts = scene.out("get /zookeeper/ensemble", 0);
            serde_json::from_str::<Value>(&facts).unwrap()["advances"] == advances
        });
        scene
    }

    /// `$` stands for the server's directory.
    fn run(&self, line: &str) -> Output {
        let line = line.replace('$', text(self.folder.path()));
        let address = self.server.address();
        let environment = [
            ("QUORATE_SERVER", &*address),
            ("QUORATE_ENDPOINT", &*self.etcd),
        ];
        quorate_with(&Vec::from_iter(line.split(' ')), &environment)
    }

    fn out(&self, line: &str, code: i32) -> String {
        let output = self.run(line);
        said(&output, code);
        String::from_utf8(output.stdout).unwrap()
    }

    fn json(&self, line: &str, code: i32) -> Value {
        serde_json::from_str(&self.out(&format!("{line} -o json"), code)).unwrap()
    }

    fn with_client(&self, work: impl AsyncFnOnce(&Client)) {
        wait(async {
            let client = self.server.client().await;
            work(&client).await;
            client.close().await;
        });
    }

    /// The zxid at which the newest listed delete began.
    fn deleted_at(&self, path: &str, from: &str) -> String {
        let events = self.json(&format!("undo {path} --from {from}"), 0);
        let mut events = events.as_array().unwrap().iter();
        let row = events.rfind(|it| it["event"] == "deleted").unwrap();
        let zxid = row["continues"].as_str().or(row["zxid"].as_str());
        zxid.unwrap().to_owned()
    }

    /// The exported znodes without what a restore cannot keep.
    fn exported(&self, arguments: &str) -> Vec<Value> {
        let lines = self.out(&format!("export {arguments} --format jsonl"), 0);
        let znode = |line| {
            let mut znode: Value = serde_json::from_str(line).unwrap();
            znode
                .as_object_mut()
                .unwrap()
                .retain(|name, _| !name.ends_with("time") && !name.ends_with("zxid"));
            znode
        };
        lines.lines().skip(1).map(znode).collect()
    }
}

/// `/app/q` is a queue whose first three items were consumed.
async fn fill(client: &Client) {
    client.ensure_path("/app/q").await.unwrap();
    client.set("/app", b"top").await.unwrap();
    client.set("/app/q", b"queue").await.unwrap();
    for number in 0..5 {
        let item = client
            .create("/app/q/job-", b"job")
            .sequential()
            .await
            .unwrap();
        if number < 3 {
            client.delete(&item.path).await.unwrap();
        }
    }
    client.create("/app/config", b"").await.unwrap();
    let sets = (0..1_200).fold(client.transaction(), |all, number| {
        all.set("/app/config", number.to_string())
    });
    sets.await.unwrap();
    let acl = [
        AclEntry::open(),
        AclEntry::new(Perms::READ, "ip", "192.0.2.7"),
    ];
    client.set_acl("/app/config", acl.to_vec()).await.unwrap();
    client.create("/app/lease", b"x").container().await.unwrap();
}

#[test]
fn a_deleted_subtree_comes_back_by_steps_with_its_versions_and_counters_while_other_writes_stay() {
    let scene =
        Scene::start("snapCount=10\nquorate.historyHours=1\nquorate.extendedWrites=false\n");
    scene.with_client(fill);
    let before = scene.exported("$/zoo.cfg --path /app");
    scene.out("rm -r -y /app", 0);
    // More snapshots than would be kept without the retention.
    scene.with_client(async |client| {
        client.create("/other", b"").await.unwrap();
        until("six snapshots", || {
            scene.out("set /other later", 0);
            let names = fs::read_dir(scene.server.data()).unwrap().flatten();
            names
                .filter(|it| it.path().extension().is_some_and(|it| it == "snap"))
                .count()
                > 6
        });
    });
    let moment = format!("--before {}", scene.deleted_at("/app", "$/zoo.cfg"));
    assert_eq!(
        scene.exported(&format!("$/zoo.cfg --path /app {moment}")),
        before
    );
    let undo = format!("undo /app --from $/zoo.cfg {moment}");
    scene.out(&undo, 2);
    assert_eq!(
        scene
            .json(&format!("{undo} --dry-run"), 0)
            .as_array()
            .unwrap()
            .len(),
        before.len()
    );
    scene.out("get /app", 6);

    // The first run stops short, as an interrupted one does.
    let partial = scene.json(
        &format!("undo /app/q --from $/zoo.cfg {moment} -y --max-steps 0"),
        7,
    );
    assert_eq!(partial["created"], 4);
    assert_eq!(scene.json(&format!("{undo} -y"), 0)["created"], 2);
    assert_eq!(scene.exported("$/zoo.cfg --path /app"), before);
    assert_eq!(
        scene.json(&format!("{undo} --dry-run"), 0),
        Value::Array(Vec::new())
    );
    scene.out(&format!("diff @$/zoo.cfg:/app /app {moment}"), 0);
    assert_eq!(scene.out("get /other", 0).trim(), "later");
}

#[test]
fn later_writes_are_conflicts_until_they_are_overwritten_and_a_held_lock_is_never_touched() {
    let scene = Scene::start("");
    scene.with_client(async |client| {
        for path in ["/app", "/app/changed", "/app/deleted", "/app/lock"] {
            client.create(path, b"old").await.unwrap();
        }
        client.create("/app/member", b"").ephemeral().await.unwrap();
        let first = client.set("/app/changed", b"new").await.unwrap().mzxid;
        let changes = client
            .transaction()
            .delete("/app/deleted")
            .delete("/app/member")
            .set("/app/lock", b"record");
        let changes = changes
            .create("/app/lock/holder", b"")
            .ephemeral()
            .create("/app/added", b"");
        changes
            .create("/app/busy", b"")
            .create("/app/busy/member", b"")
            .ephemeral()
            .await
            .unwrap();
        let conflicts = |flags: &str| {
            let outcome = scene.json(
                &format!("undo /app --from $/zoo.cfg --before {} -y{flags}", first.0),
                7,
            );
            let conflicts = outcome["conflicts"].as_array().unwrap().iter();
            conflicts
                .map(|it| it["path"].as_str().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        let data = async |path: &str| {
            client
                .get(path)
                .await
                .ok()
                .map(|(data, _)| String::from_utf8(data.to_vec()).unwrap())
        };
        assert_eq!(conflicts(""), ["/app/changed", "/app/lock"]);
        assert_eq!(
            [data("/app/changed").await, data("/app/deleted").await].map(Option::unwrap),
            ["new", "old"]
        );
        assert!(data("/app/added").await.is_some() && data("/app/member").await.is_none());
        assert_eq!(
            conflicts(" --overwrite --delete"),
            ["/app/lock", "/app/busy"]
        );
        assert_eq!(
            [data("/app/changed").await, data("/app/lock").await].map(Option::unwrap),
            ["old", "record"]
        );
        assert!(data("/app/added").await.is_none() && data("/app/lock/holder").await.is_some());
    });
}

#[test]
fn a_deleted_prefix_comes_back_from_an_archive_although_it_was_overwritten_meanwhile() {
    let scene = Scene::start("quorate.archiveDir=$/archive\nquorate.archiveIntervalMs=100\n");
    for line in [
        "kv put /k/a 1",
        "kv put /k/b 2",
        "kv del /k/ --prefix -y",
        "kv put /k/b new",
    ] {
        scene.out(line, 0);
    }
    assert_eq!(scene.out("kv get /k/b --rev 4", 0).trim(), "2");
    let is_archived = || {
        scene
            .run("diff @$/archive:etcd:/k/b etcd:/k/b")
            .status
            .success()
    };
    until("the last write is archived", is_archived);
    scene.out("snapshot verify $/archive", 0);
    let moment = format!("--before {}", scene.deleted_at("etcd:/k/", "$/archive"));
    let keys = scene.exported(&format!("$/archive --path etcd:/k/ {moment}"));
    assert_eq!(
        Vec::from_iter(keys.iter().map(|it| &it["text"])),
        ["1", "2"]
    );
    let undo = format!("undo etcd:/k/ --from $/archive {moment} -y");
    let outcome = scene.json(&undo, 7);
    assert_eq!(
        (&outcome["created"], &outcome["conflicts"][0]["path"]),
        (&1.into(), &"etcd:/k/b".into())
    );
    let diff = format!("diff @$/archive:etcd:/k/ etcd:/k/ {moment}");
    assert_names(&scene.out(&diff, 1), &["/k/b", "new"]);
    scene.out(&format!("{undo} --overwrite"), 0);
    scene.out(&diff, 0);

    scene.out(&format!("snapshot restore $/archive $/copy {moment}"), 0);
    assert_eq!(scene.exported("$/copy --path etcd:/k/"), keys);
}

#[test]
fn a_plain_backup_lacks_overwritten_data_however_it_is_taken() {
    let mut scene = Scene::start("");
    scene.out("create /secret the-plain-password", 0);
    scene.out("set /secret sealed", 0);
    let root = "digest:root:secret";
    scene.out(
        &format!("acl set / auth::cdrwa world:anyone:r --auth {root}"),
        0,
    );
    scene.out(&format!("snapshot save {} $/denied.tar", scene.admin), 9);
    scene.out(
        &format!("snapshot save {} $/remote.tar --auth {root}", scene.admin),
        0,
    );
    scene.out(
        &format!(
            "snapshot save {} $/history.tar --with-history --auth {root}",
            scene.admin
        ),
        0,
    );
    scene.out("snapshot save $/zoo.cfg $/running.tar", 0);
    fs::write(
        scene.folder.path().join("piped.tar"),
        scene.run("snapshot save $/zoo.cfg -").stdout,
    )
    .unwrap();
    assert_names(&scene.out("log dump $/zoo.cfg", 0), &["set /secret"]);
    scene.server.stop();
    scene.out("snapshot save $/zoo.cfg $/stopped.tar", 0);
    for name in ["remote", "running", "piped", "stopped", "history"] {
        scene.out(&format!("snapshot verify $/{name}.tar"), 0);
        assert_eq!(
            scene.exported(&format!("$/{name}.tar --path /secret"))[0]["text"],
            "sealed"
        );
        let bytes = fs::read(scene.folder.path().join(format!("{name}.tar"))).unwrap();
        assert_eq!(
            String::from_utf8_lossy(&bytes).contains("the-plain-password"),
            name == "history",
            "{name}"
        );
    }
    assert_names(&scene.out("log dump $/history.tar", 0), &["set /secret"]);
    for (moment, code) in [
        ("2001-01-01T00:00Z", 6),
        ("2201-01-01T00:00Z", 6),
        ("2026-12-20T14:03", 2),
    ] {
        scene.out(
            &format!("export $/history.tar --format jsonl --at {moment}"),
            code,
        );
    }
}

#[test]
fn a_copied_or_imported_queue_continues_its_numbers_and_a_truncated_export_is_refused() {
    copy_a_queue("", false);
    copy_a_queue("quorate.extendedWrites=false\n", true);
}

fn copy_a_queue(settings: &str, takes_steps: bool) {
    let scene = Scene::start(settings);
    scene.with_client(fill);
    let export = scene.out("export $/zoo.cfg --format jsonl --path /app", 0);
    let file = scene.folder.path().join("app.jsonl");
    for length in [
        export.trim_end().rfind('\n').unwrap() + 1,
        export.len() - 20,
    ] {
        fs::write(&file, &export[..length]).unwrap();
        scene.out("import $/app.jsonl --path /imported", 2);
        scene.out("import $/app.jsonl $/copy", 2);
        scene.out("get /imported", 6);
    }
    fs::write(&file, export).unwrap();
    scene.out("import $/app.jsonl --path /imported", 0);
    scene.out("cp /app /copied", 0);
    let short = said(&scene.run("cp /app /short --max-steps 1"), 0);
    let mut tops = vec!["/imported", "/copied"];
    match takes_steps {
        true => assert_names(&short, &["/short/q", "--max-steps"]),
        false => tops.push("/short"),
    }
    scene.with_client(async |client| {
        for top in tops {
            let item = client
                .create(&format!("{top}/q/job-"), b"")
                .sequential()
                .await
                .unwrap();
            assert_eq!(item.path, format!("{top}/q/job-0000000005"));
        }
    });
}

/// The paths of the differences that a run has reported.
fn differences(outcome: &Value) -> Vec<&str> {
    let all = outcome["differences"].as_array().unwrap().iter();
    all.map(|it| it["path"].as_str().unwrap()).collect()
}

#[test]
fn numbers_come_back_without_steps_and_above_all_that_were_handed_out_after_the_moment() {
    let scene = Scene::start("");
    scene.with_client(async |client| {
        fill(client).await;
        let beyond_a_stat = Numbers::new(2_000_000_000, 3, 5_000_000_000).request("/app/old");
        let old = client.transaction().create("/app/old", b"");
        let old = old.set(&beyond_a_stat.path, beyond_a_stat.data.unwrap());
        old.if_version(beyond_a_stat.version).await.unwrap();
        let first = client.set("/app/config", b"later").await.unwrap().mzxid;
        for _ in 0..4 {
            client
                .create("/app/q/job-", b"")
                .sequential()
                .await
                .unwrap();
        }
        scene.out("rm -r -y /app", 0);
        let undo = format!(
            "undo /app --from $/zoo.cfg --before {} -y --max-steps 0",
            first.0
        );
        let plan = said(&scene.run(&undo), 0);
        assert_names(
            &plan,
            &["/app/old", &format!("{:#x}", first.0), "set /app/config"],
        );
        for (queue, next) in [("/app/q/", "0000000009"), ("/app/old/", "5000000000")] {
            let item = client.create(queue, b"").sequential().await.unwrap();
            assert_eq!(item.path, format!("{queue}{next}"));
        }
        let (data, stat) = client.get("/app/config").await.unwrap();
        assert_eq!(
            (&data[..], stat.version, stat.aversion),
            (&b"1199"[..], 1_202, 1)
        );
        assert_eq!(
            client.get("/app/old").await.unwrap().1.version,
            2_000_000_000
        );
    });
}

#[test]
fn a_version_that_stood_for_other_data_is_not_used_again_and_a_second_run_writes_nothing() {
    let scene = Scene::start("");
    scene.with_client(async |client| {
        client.create("/app", b"old").await.unwrap();
        let seen = client.set("/app", b"new").await.unwrap();
        client.delete("/app").await.unwrap();
        let undo = format!("undo /app --from $/zoo.cfg --before {} -y", seen.mzxid.0);
        for _ in 0..2 {
            scene.out(&undo, 0);
            let (_, stat) = client.get("/app").await.unwrap();
            assert_eq!((stat.version, stat.aversion), (seen.version + 1, 0));
        }
    });
}

#[test]
fn an_item_that_returns_to_a_recreated_queue_does_not_block_it() {
    let scene = Scene::start("");
    scene.with_client(fill);
    scene.out("rm -r -y /app/q", 0);
    scene.out("create /app/q other", 0);
    let moment = scene.deleted_at("/app/q/job-0000000003", "$/zoo.cfg");
    scene.out(
        &format!("undo /app/q/job-0000000003 --from $/zoo.cfg --before {moment} -y"),
        0,
    );
    assert_eq!(scene.out("get /app/q", 0).trim(), "other");
    scene.with_client(async |client| {
        let item = client.create("/app/q/job-", b"").sequential();
        assert_eq!(item.await.unwrap().path, "/app/q/job-0000000005");
    });
}

#[test]
fn a_masked_digest_does_not_equal_a_literal_one() {
    let scene = Scene::start("");
    scene.with_client(async |client| {
        let masked = vec![
            AclEntry::new(Perms::READ, "world", "anyone"),
            AclEntry::new(Perms::ALL, "digest", "app:x"),
        ];
        client.create("/app", b"").acl(masked).await.unwrap();
    });
    let outcome = scene.json("undo /app --from $/zoo.cfg --latest -y", 7);
    assert_eq!(differences(&outcome), ["/app"]);
}

#[test]
fn a_range_delete_is_its_own_row_with_its_connection() {
    let scene = Scene::start("");
    for line in [
        "put /s/a 1",
        "put /s/b 1",
        "put /s/job 1",
        "del /s/job",
        "del /s/ --prefix -y",
    ] {
        scene.out(&format!("kv {line}"), 0);
    }
    let rows = scene.json("undo etcd:/s/ --from $/zoo.cfg", 0);
    let [job, all] = &rows.as_array().unwrap()[..] else {
        panic!("{rows}");
    };
    assert_eq!([&job["count"], &all["count"]], [1, 2]);
    assert_ne!(job["client"], all["client"]);
    assert_names(all["client"].as_str().unwrap(), &["127.0.0.1"]);
    let zxid = all["zxid"].as_str().unwrap();
    let outcome = scene.json(
        &format!("undo etcd:/s/ --from $/zoo.cfg --before {zxid} -y"),
        0,
    );
    assert_eq!(outcome["created"], 2);
}

#[test]
fn the_history_of_another_ensemble_is_refused_before_any_write() {
    let (staging, production) = (Scene::start(""), Scene::start(""));
    staging.out("create /app staging", 0);
    staging.out("kv put /app staging", 0);
    let from = text(staging.folder.path());
    for (path, get) in [("/app", "get /app"), ("etcd:/app", "kv get /app")] {
        let undo = format!("undo {path} --from {from}/zoo.cfg --latest -y");
        assert_names(&said(&production.run(&undo), 2), &["--other-ensemble"]);
        production.out(get, 6);
        production.out(&format!("{undo} --other-ensemble"), 0);
        assert_eq!(production.out(get, 0).trim(), "staging");
    }
}

#[test]
fn the_plan_names_what_acls_forbid_or_hide_and_a_recreated_parent_gets_its_acl_back() {
    let scene = Scene::start("");
    scene.with_client(async |client| {
        let guarded = |others| {
            vec![
                AclEntry::new(Perms::ALL, "auth", ""),
                AclEntry::new(others, "world", "anyone"),
            ]
        };
        client.create("/app", b"").await.unwrap();
        for path in ["/app/locked", "/app/locked/child", "/app/members"] {
            client
                .create(path, b"")
                .acl(guarded(Perms::READ))
                .await
                .unwrap();
        }
        let changes = client
            .transaction()
            .delete("/app/locked/child")
            .delete("/app/members");
        let changes = changes
            .create("/app/members", b"")
            .create("/app/members/a", b"");
        changes.ephemeral().await.unwrap();
        let moment = scene.deleted_at("/app", "$/zoo.cfg");
        let undo = format!("undo /app --from $/zoo.cfg --before {moment} --overwrite");
        let plan = scene.json(&format!("{undo} --dry-run"), 0);
        let conflicts = plan
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["action"] == "conflict");
        let conflicts = Vec::from_iter(conflicts.map(|it| &it["path"]));
        assert_eq!(conflicts, ["/app/locked", "/app/locked/child"]);

        let owner = str::from_utf8(CREDENTIALS).unwrap();
        let outcome = scene.json(&format!("{undo} -y --auth digest:{owner}"), 7);
        assert_eq!(differences(&outcome), ["/app/members/a"]);
        let acl = async |path| client.acl(path).await.unwrap().0;
        assert_eq!(acl("/app/members").await, acl("/app/locked").await);
    });
}

#[test]
fn a_parent_that_came_back_as_a_container_is_a_difference() {
    let scene = Scene::start("");
    scene.with_client(async |client| {
        client.create("/app", b"").await.unwrap();
        client.delete("/app").await.unwrap();
        client.create("/app", b"").container().await.unwrap();
    });
    let moment = scene.deleted_at("/app", "$/zoo.cfg");
    let outcome = scene.json(
        &format!("undo /app --from $/zoo.cfg --before {moment} -y"),
        7,
    );
    assert_eq!(differences(&outcome), ["/app"]);
}

#[test]
fn a_value_over_a_lowered_limit_is_named_in_the_plan_and_the_rest_is_restored() {
    let mut scene = Scene::start("");
    let large = "x".repeat(100_000);
    for top in ["create /a", "kv put /a"] {
        for rest in [
            " top".to_owned(),
            format!("/large {large}"),
            "/small 1".to_owned(),
        ] {
            scene.out(&format!("{top}{rest}"), 0);
        }
    }
    scene.out("rm -r -y /a", 0);
    scene.out("kv del /a --prefix -y", 0);
    scene.server.stop();
    let settings = fs::read_to_string(scene.server.config()).unwrap();
    let lower = "jute.maxbuffer=65536\netcd.requestBytesMax=65536\n";
    fs::write(scene.server.config(), settings + lower).unwrap();
    scene.server.start();
    until("it serves again", || {
        scene.run("kv put ready 1").status.success()
    });
    for (path, setting) in [
        ("/a", "jute.maxbuffer"),
        ("etcd:/a", "etcd.requestBytesMax"),
    ] {
        let moment = scene.deleted_at(path, "$/zoo.cfg");
        let undo = format!("undo {path} --from $/zoo.cfg --before {moment}");
        assert_names(&scene.out(&format!("{undo} --dry-run"), 0), &[setting]);
        let outcome = scene.json(&format!("{undo} -y"), 7);
        assert_eq!(outcome["created"], 2);
        assert!(
            differences(&outcome).contains(&&*format!("{path}/large")),
            "{outcome}"
        );
    }
}

#[test]
fn a_rate_limit_below_the_size_of_a_transaction_only_slows_a_restore() {
    let scene = Scene::start(&format!(
        "DigestAuthenticationProvider.superDigest={}\n",
        digest_id(b"super:secret")
    ));
    scene.with_client(async |client| {
        let top = client.transaction().create("/app", b"");
        let all = (0..110).fold(top, |all, number| {
            all.create(&format!("/app/{number}"), b"x")
        });
        all.await.unwrap();
    });
    (0..22).for_each(|number| drop(scene.out(&format!("kv put /k/{number} x"), 0)));
    scene.out("rm -r -y /app", 0);
    scene.out("kv del /k/ --prefix -y", 0);
    let admin = format!("--admin {} --auth digest:super:secret", scene.admin);
    scene.out(
        &format!("limits set --path /app --write-bytes 600 {admin}"),
        0,
    );
    scene.out(&format!("limits set --path /app --requests 100 {admin}"), 0);
    scene.out(&format!("limits set --prefix /k/ --requests 4 {admin}"), 0);
    for (path, count) in [("/app", 111), ("etcd:/k/", 22)] {
        let moment = scene.deleted_at(path, "$/zoo.cfg");
        let outcome = scene.json(
            &format!("undo {path} --from $/zoo.cfg --before {moment} -y"),
            0,
        );
        assert_eq!(outcome["created"], count);
    }
}

async fn call<A: wire::Message>(
    etcd: &quorate_etcd::client::Client,
    path: &'static str,
    request: impl wire::Message,
) -> A {
    etcd.call(path, &request).await.unwrap()
}

/// Enables authentication, with a user `user:secret` who may read `prefix` and write one key.
fn add_etcd_user(address: &str, prefix: &'static str, key: &'static str) {
    wait(async {
        let etcd = quorate_etcd::client::Client::connect(address, None)
            .await
            .unwrap();
        for name in ["root", "user"].map(str::to_owned) {
            let user = wire::UserAddRequest {
                name: name.clone(),
                password: "secret".to_owned(),
                ..Default::default()
            };
            let (role, grant) = (
                wire::Name { name: name.clone() },
                wire::GrantRoleRequest {
                    user: name.clone(),
                    role: name,
                },
            );
            let _: wire::Acknowledgement = call(&etcd, "/etcdserverpb.Auth/UserAdd", user).await;
            let _: wire::Acknowledgement = call(&etcd, "/etcdserverpb.Auth/RoleAdd", role).await;
            let _: wire::Acknowledgement =
                call(&etcd, "/etcdserverpb.Auth/UserGrantRole", grant).await;
        }
        for (perm_type, keys) in [
            (0, Keys::with_prefix(prefix.into())),
            (2, Keys::one(key.into())),
        ] {
            let grant = wire::GrantPermissionRequest {
                name: "user".to_owned(),
                perm: Some(wire::Permission {
                    perm_type,
                    key: keys.key,
                    range_end: keys.end,
                }),
            };
            let _: wire::Acknowledgement =
                call(&etcd, "/etcdserverpb.Auth/RoleGrantPermission", grant).await;
        }
        let _: wire::Acknowledgement =
            call(&etcd, "/etcdserverpb.Auth/AuthEnable", wire::Empty {}).await;
    });
}

#[test]
fn the_plan_names_the_keys_that_an_etcd_user_may_not_write() {
    let scene = Scene::start("");
    for line in ["put /k/mine 1", "put /k/theirs 1", "del /k/ --prefix -y"] {
        scene.out(&format!("kv {line}"), 0);
    }
    add_etcd_user(&scene.etcd, "/k/", "/k/mine");
    let moment = scene.deleted_at("etcd:/k/", "$/zoo.cfg");
    let undo = format!("undo etcd:/k/ --from $/zoo.cfg --before {moment} --auth etcd:user:secret");
    scene.out(&format!("{} -y", undo.replace("etcd:/k/", "etcd:/")), 9);
    let plan = scene.json(&format!("{undo} --dry-run"), 0);
    assert_eq!(
        [&plan[0]["action"], &plan[1]["action"]],
        ["create", "conflict"]
    );
    scene.out("kv get /k/mine --auth etcd:user:secret", 6);
    assert_eq!(
        differences(&scene.json(&format!("{undo} -y"), 7)),
        ["etcd:/k/theirs"]
    );
}
