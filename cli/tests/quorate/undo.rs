//! Reading and restoring past moments of a running server: `undo`, `export`, `diff`, archives and backups.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::fs;
use std::process::Output;

use quorate_client::{AclEntry, Client, Perms};
use quorate_ports::reserve_port;
use serde_json::Value;
use tempfile::TempDir;

use crate::lone::{Lone, wait};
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
        let deleted = events
            .as_array()
            .unwrap()
            .iter()
            .rfind(|it| it["event"] == "deleted");
        deleted.unwrap()["zxid"].as_str().unwrap().to_owned()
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
fn a_deleted_subtree_comes_back_with_its_versions_and_counters_while_other_writes_stay() {
    let scene = Scene::start("snapCount=10\nquorate.historyHours=1\n");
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
    let scene = Scene::start("");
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
    assert_names(
        &said(&scene.run("cp /app /short --max-steps 1"), 0),
        &["/short/q", "--max-steps"],
    );
    scene.with_client(async |client| {
        for top in ["/imported", "/copied"] {
            let item = client
                .create(&format!("{top}/q/job-"), b"")
                .sequential()
                .await
                .unwrap();
            assert_eq!(item.path, format!("{top}/q/job-0000000005"));
        }
    });
}
