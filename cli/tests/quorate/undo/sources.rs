//! Where the past comes from: the admin port, archives that are torn or have a gap, and long logs.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Stdio;

use super::*;
use crate::environment::isolated;

const ROOT: &str = "--auth digest:root:secret";
const ARCHIVE: &str = "quorate.archiveDir=$/archive\nquorate.archiveIntervalMs=100\n";
const MEGABYTE: usize = 1_000_000;

impl Scene {
    /// Authorizes `ROOT` on the admin port.
    fn with_administrator(self) -> Self {
        self.out(
            &format!("acl set / auth::cdrwa world:anyone:cdrwa {ROOT}"),
            0,
        );
        self
    }

    /// Creates znodes of a megabyte each below `parent`.
    fn flood(&self, parent: &str, megabytes: usize) {
        self.with_client(async |client| {
            client.ensure_path(parent).await.unwrap();
            for _ in 0..megabytes {
                let created = client.create(&format!("{parent}/n"), vec![7; MEGABYTE]);
                created.sequential().await.unwrap();
            }
        });
    }

    /// The archive's files with this extension, the oldest first.
    fn archived(&self, extension: &str) -> Vec<PathBuf> {
        let folders = fs::read_dir(self.folder.path().join("archive")).unwrap();
        let files = folders.flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap());
        let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        files.retain(|file| file.extension().is_some_and(|it| it == extension));
        files.sort();
        files
    }

    fn until_archived(&self, request: &str) {
        until("the write is archived", || {
            String::from_utf8_lossy(&self.run("log dump $/archive").stdout).contains(request)
        });
    }
}

#[test]
fn the_admin_port_gives_an_administrator_what_the_files_give() {
    let scene = Scene::start(ARCHIVE).with_administrator();
    scene.with_client(fill);
    let before = scene.exported("$/zoo.cfg --path /app");
    for line in [
        "kv put /k/a 1",
        "kv del /k/ --prefix -y",
        "rm -r -y /app",
        "create /last",
    ] {
        scene.out(line, 0);
    }
    scene.until_archived("/last");
    let remote = format!("{} {ROOT}", scene.admin);
    for top in ["/app", "etcd:/k/"] {
        let moment = format!("--before {}", scene.deleted_at(top, "$/zoo.cfg"));
        for arguments in [String::new(), format!(" {moment} --dry-run")] {
            let undo = |from: &str| format!("undo {top} --from {from}{arguments}");
            let expected = scene.json(&undo("$/zoo.cfg"), 0);
            for from in [
                &remote,
                &format!("{remote} --archive"),
                "$/zoo.cfg --archive",
            ] {
                assert_eq!(scene.json(&undo(from), 0), expected, "{from}");
            }
            scene.out(&undo(&scene.admin), 9);
            scene.out(&undo(&format!("{} --auth digest:a:b", scene.admin)), 9);
        }
        scene.out(&format!("undo {top} --from {remote} {moment} -y"), 0);
    }
    assert_eq!(scene.exported("$/zoo.cfg --path /app"), before);
    assert_eq!(scene.out("kv get /k/a", 0).trim(), "1");
    for moment in ["--at 2001-01-01T00:00Z", "--at 2201-01-01T00:00Z"] {
        scene.out(&format!("undo /app --from {remote} {moment}"), 6);
    }
    scene.out("undo /app --from $/data --archive", 2);
    let address = scene.admin.trim_start_matches("http://");
    assert_names(
        &said(&scene.run(&format!("undo /app --from {address}")), 2),
        &[&scene.admin],
    );
}

#[test]
fn the_admin_port_refuses_its_history_if_backups_are_disabled() {
    let scene = Scene::start("admin.snapshot.enabled=false\n").with_administrator();
    let refused = scene.run(&format!("undo /a --from {} {ROOT}", scene.admin));
    assert_names(&said(&refused, 8), &["admin.snapshot.enabled"]);
}

#[test]
fn the_admin_port_reports_that_a_server_has_no_archive() {
    let scene = Scene::start("").with_administrator();
    scene.out("create /small x", 0);
    let undo = format!("undo /small --from {} {ROOT} --latest", scene.admin);
    scene.out(&undo, 0);
    scene.out(&format!("{undo} --archive"), 6);
}

#[test]
fn a_server_reads_its_history_for_one_client_at_a_time_until_that_disconnects() {
    let scene = Scene::start("admin.idleTimeout=600000\n").with_administrator();
    // More than the sockets buffer.
    scene.flood("/large", 24);
    let mut stalled = TcpStream::connect(scene.admin.trim_start_matches("http://")).unwrap();
    let request = "GET /commands/history?path=/large&latest=true HTTP/1.0\r\nAuthorization: digest root:secret\r\n\r\n";
    stalled.write_all(request.as_bytes()).unwrap();
    let mut status = [0; 12];
    stalled.read_exact(&mut status).unwrap();
    assert!(status.ends_with(b"200"));
    let list = format!("undo /a --from {} {ROOT}", scene.admin);
    scene.out(&list, 1);
    drop(stalled);
    until("the next client is served", || {
        scene.run(&list).status.success()
    });
}

#[test]
fn a_torn_archive_still_shows_and_restores_what_precedes_the_damage() {
    let mut scene = Scene::start(ARCHIVE);
    scene.out("create /app old", 0);
    scene.out("rm /app", 0);
    scene.until_archived("delete /app");
    scene.out("create /last", 0);
    scene.until_archived("/last");
    scene.server.stop();
    let torn = scene.archived("chunk").pop().unwrap();
    fs::write(&torn, "torn").unwrap();
    let config = fs::read_to_string(scene.server.config()).unwrap();
    let config = config.replace("quorate.archive", "#");
    fs::write(scene.server.config(), config).unwrap();
    scene.server.start();
    until("the server is back", || scene.run("ls /").status.success());

    let dump = said(&scene.run("log dump $/archive"), 3);
    assert_names(&dump, &["delete /app", text(&torn)]);
    scene.out("snapshot verify $/archive", 3);
    scene.out("undo /app --from $/archive --latest", 3);
    let moment = scene.deleted_at("/app", "$/archive");
    scene.out(
        &format!("undo /app --from $/archive --before {moment} -y"),
        0,
    );
    assert_eq!(scene.out("get /app", 0).trim(), "old");
}

#[test]
fn a_queue_that_was_deleted_after_the_end_of_the_history_is_a_difference() {
    let scene = Scene::start("");
    for path in ["/app", "/app/config"] {
        scene.out(&format!("create {path} x"), 0);
    }
    scene.flood("/app/q", 1);
    scene.out("snapshot save $/zoo.cfg $/backup.tar", 0);
    scene.flood("/app/q", 2);
    let undo = |top: &str| format!("undo {top} --from $/backup.tar --latest --delete -y");
    // The queue still has its own counter.
    scene.out(&undo("/app"), 0);
    scene.out("rm -r -y /app", 0);
    for _ in 0..2 {
        assert_eq!(differences(&scene.json(&undo("/app"), 7)), ["/app/q"]);
    }
    scene.out(&undo("/app/config"), 0);
}

#[test]
fn check_warns_of_an_archive_on_the_data_disk_and_health_fails_while_it_has_a_gap() {
    let scene = Scene::start(&format!("{ARCHIVE}snapCount=10\n"));
    let verdict = scene.out("check $/zoo.cfg", 0);
    assert_names(&verdict, &["quorate.archiveDir", "dataDir"]);
    scene.out("create /first", 0);
    scene.until_archived("/first");
    scene.out("health", 0);

    let [archive, away] = ["archive", "away"].map(|name| scene.folder.path().join(name));
    fs::rename(&archive, &away).unwrap();
    until("the server purges what is not archived", || {
        scene.out("set /first again", 0);
        !scene.run("health").status.success()
    });
    fs::rename(&away, &archive).unwrap();
    scene.out("create /last", 0);
    scene.until_archived("/last");
    assert_names(&scene.out("health", 1), &["quorate.archiveDir"]);
    scene.out("log dump $/archive", 3);

    // The advice of the message: remove snapshots, the oldest first, until none precedes the gap.
    while !scene.run("snapshot verify $/archive").status.success() {
        fs::remove_file(&scene.archived("snap")[0]).unwrap();
    }
    until("the gap is accepted", || {
        scene.run("health").status.success()
    });
}

/// The peak memory, in KiB, of planning to undo one delete in the middle of a log of `megabytes`.
fn peak_kib(megabytes: usize) -> u64 {
    let scene = Scene::start("");
    scene.with_client(async |client| {
        let all = client.transaction().create("/app", b"");
        let create = |all: quorate_client::Transaction, number: u32| {
            all.create(&format!("/app/{number:0500}"), b"")
        };
        (0..500).fold(all, create).await.unwrap();
    });
    scene.flood("/flood", megabytes / 2);
    scene.out("rm -r -y /app", 0);
    scene.flood("/flood", megabytes / 2);
    let moment = scene.deleted_at("/app", "$/zoo.cfg");
    let mut undo = isolated(env!("CARGO_BIN_EXE_quorate"))
        .args([
            "undo",
            "/app",
            "--dry-run",
            "-o",
            "json",
            "--before",
            &moment,
        ])
        .args(["--from", text(&scene.server.config())])
        .args(["--server", &scene.server.address()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // The plan is larger than the pipe, so the process waits here, after it has read the history.
    let mut plan = undo.stdout.take().unwrap();
    plan.read_exact(&mut [0]).unwrap();
    let status = fs::read_to_string(format!("/proc/{}/status", undo.id())).unwrap();
    plan.read_to_end(&mut Vec::new()).unwrap();
    assert!(undo.wait().unwrap().success());
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    peak.unwrap()
        .trim_matches([' ', '\t', 'k', 'B'])
        .parse()
        .unwrap()
}

#[test]
fn undoing_one_delete_takes_no_more_memory_with_ten_times_the_log_and_the_data() {
    let (small, large) = (peak_kib(8), peak_kib(80));
    assert!(large < small + (24 << 10), "{small} KiB, then {large} KiB");
}
