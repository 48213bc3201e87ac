//! Tests of migration from Apache ZooKeeper and of rollback. `quorate export` writes the ZooKeeper files used here; the
//! tests of `zookeeper-files` start ZooKeeper on such exports.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::UNIX_EPOCH;

use quorate_client::Client;
use quorate_ports::reserve_port;
use tempfile::TempDir;

use crate::environment::isolated;
use crate::lone::Lone;
use crate::run::{assert_names, quorate, quorate_with, said, text, until};
use crate::serve::Server;

/// Waits until the server is serving, sets `/a` to `new`, and returns the previous value.
fn replace(server: &mut Server, new: &str) -> Option<String> {
    let line = server.says("serving clients");
    let port = line
        .trim_end()
        .rsplit(':')
        .next()
        .expect("a port")
        .to_owned();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let client = Client::connect(&format!("127.0.0.1:{port}"))
            .await
            .expect("it connects");
        let before = client.get("/a").await.ok();
        match before {
            Some(_) => client.set("/a", new).await.map(|_| ()),
            None => client.create("/a", new).await.map(|_| ()),
        }
        .expect("it is written");
        client.close().await;
        before.map(|before| String::from_utf8_lossy(&before.0).into_owned())
    })
}

fn end(server: Server) {
    assert_eq!(server.end().code(), Some(0));
}

fn copy_folder(from: &Path, to: &Path) {
    let copied = isolated("cp").arg("-r").args([from, to]).status();
    assert!(copied.expect("there is cp").success());
}

/// Removes all of Quorate's own files, as if the disk that held only those files were lost.
fn lose_own_files(data: &Path) {
    for entry in fs::read_dir(data).expect("a folder") {
        let path = entry.expect("an entry").path();
        let name = path
            .file_name()
            .expect("a name")
            .to_string_lossy()
            .into_owned();
        if path.is_file() && name != "taken-over-from-zookeeper" {
            fs::remove_file(&path).expect("it goes");
        }
    }
}

#[test]
fn migration_and_rollback_preserve_data_and_never_restore_stale_data() {
    let folder = TempDir::new().expect("a temporary directory");
    let (first, data) = (folder.path().join("first"), folder.path().join("data"));
    let mut server = Server::start(&first, &[]);
    assert_eq!(replace(&mut server, "1"), None);
    end(server);
    said(&quorate(&["export", text(&first), "--to", text(&data)]), 0);

    let verdict = said(&quorate(&["check", text(&data)]), 0);
    assert_names(&verdict, &["take over", "last zxid 0x"]);
    let mut server = Server::start(&data, &[]);
    assert_eq!(replace(&mut server, "2").as_deref(), Some("1"));
    end(server);
    let mut server = Server::start(&data, &[]);
    assert_eq!(
        replace(&mut server, "3").as_deref(),
        Some("2"),
        "it has data of its own"
    );
    end(server);

    // ZooKeeper's files are stale by now.
    let copy = folder.path().join("copy");
    copy_folder(&data, &copy);
    lose_own_files(&copy);
    let line = Server::refused(&copy);
    assert_names(&line, &["missing", "backup", text(&copy)]);
    said(&quorate(&["check", text(&copy)]), 3);

    // Roll back in place. ZooKeeper's previous files are kept.
    let exported = said(&quorate(&["export", text(&data)]), 0);
    assert_names(&exported, &["previous", text(&data)]);
    let elsewhere = folder.path().join("elsewhere");
    zookeeper_writes(&data, &elsewhere, "4");
    let mut server = Server::start(&elsewhere, &[]);
    assert_eq!(replace(&mut server, "5").as_deref(), Some("4"));
    end(server);
}

#[test]
fn a_copy_of_an_earlier_export_does_not_replace_later_writes() {
    let folder = TempDir::new().expect("a temporary directory");
    let (data, copy) = (folder.path().join("data"), folder.path().join("copy"));
    let write = |new| {
        let mut server = Server::start(&data, &[]);
        let before = replace(&mut server, new);
        end(server);
        before
    };
    write("1");
    said(&quorate(&["export", text(&data), "--to", text(&copy)]), 0);
    write("2");
    copy_folder(&copy.join("version-2"), &data);
    assert_eq!(write("3").as_deref(), Some("2"));
}

/// Where ZooKeeper's files are while it must not start.
const KEPT: &str = "version-2-before-migration";

fn is_fenced(data: &Path) -> bool {
    fs::create_dir_all(data.join("version-2")).is_err()
}

/// Leaves the directory as release 0.5.1 did.
fn remove_fence(data: &Path) {
    if is_fenced(data) {
        fs::remove_file(data.join("version-2")).expect("a link");
        fs::rename(data.join(KEPT), data.join("version-2")).expect("a directory");
    }
}

fn write_once(data: &Path, new: &str) -> Option<String> {
    let mut server = Server::start(data, &[]);
    let before = replace(&mut server, new);
    end(server);
    before
}

/// Returns a directory with an export in which `/a` is "1", and the name of its snapshot.
fn exported(folder: &Path) -> (PathBuf, PathBuf) {
    let (source, data) = (folder.join("source"), folder.join("data"));
    write_once(&source, "1");
    said(&quorate(&["export", text(&source), "--to", text(&data)]), 0);
    let files = fs::read_dir(data.join("version-2")).expect("a directory");
    let mut names = files.map(|it| PathBuf::from(it.expect("an entry").file_name()));
    let snapshot = names.find(|name| name.extension().is_some());
    (data, snapshot.expect("a snapshot"))
}

#[test]
fn the_directory_of_an_idle_zookeeper_is_neither_migrated_nor_fenced() {
    let folder = TempDir::new().expect("a temporary directory");
    let data = folder.path().join("data");
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/zookeeper/3.9");
    fs::create_dir(&data).expect("a directory");
    copy_folder(&sample.join("version-2"), &data.join("version-2"));
    let log = data.join("version-2/log.1");
    let open_as_zookeeper = || fs::File::options().append(true).open(&log).expect("a log");

    let zookeeper = open_as_zookeeper();
    assert_names(&Server::refused(&data), &["running", text(&data)]);
    assert!(!is_fenced(&data));
    drop(zookeeper);

    // A backup only reads.
    let _backup = fs::File::open(&log).expect("a log");
    write_once(&data, "1");
    assert!(is_fenced(&data));

    remove_fence(&data);
    let _zookeeper = open_as_zookeeper();
    assert_eq!(write_once(&data, "2").as_deref(), Some("1"));
    assert!(!is_fenced(&data));
}

#[test]
fn a_migrated_directory_is_fenced_whenever_the_server_has_run_since_the_last_export() {
    let folder = TempDir::new().expect("a temporary directory");
    let (data, snapshot) = exported(folder.path());
    let original = fs::read(data.join("version-2").join(&snapshot)).expect("a file");
    write_once(&data, "2");
    assert!(is_fenced(&data));
    remove_fence(&data);
    write_once(&data, "3");
    assert!(is_fenced(&data), "an earlier migration");

    said(&quorate(&["export", text(&data)]), 0);
    assert!(!is_fenced(&data));
    assert_eq!(write_once(&data, "4").as_deref(), Some("3"));
    assert!(is_fenced(&data), "the export is outdated");
    let entries = fs::read_dir(&data).expect("a directory");
    let mut copies = entries.filter_map(|it| fs::read(it.ok()?.path().join(&snapshot)).ok());
    assert!(copies.any(|it| it == original));

    let backup = folder.path().join("backup.tar");
    said(
        &quorate(&["snapshot", "save", text(&data), text(&backup)]),
        0,
    );
    said(&quorate(&["set-aside", text(&data)]), 0);
    said(
        &quorate(&["snapshot", "restore", text(&backup), text(&data)]),
        0,
    );
    assert_eq!(write_once(&data, "5").as_deref(), Some("4"));
    assert!(is_fenced(&data), "after a restore");
    assert!(
        !is_fenced(&folder.path().join("source")),
        "ZooKeeper has never been there"
    );
}

#[test]
fn fenced_files_are_migrated_again_once_the_operator_deletes_the_marker() {
    let folder = TempDir::new().expect("a temporary directory");
    let (data, _) = exported(folder.path());
    write_once(&data, "2");
    lose_own_files(&data);
    fs::remove_file(data.join("taken-over-from-zookeeper")).expect("a marker");
    assert_eq!(write_once(&data, "3").as_deref(), Some("1"));
}

#[test]
fn an_exported_snapshot_is_not_readable_by_other_users() {
    let folder = TempDir::new().expect("a temporary directory");
    let (data, snapshot) = exported(folder.path());
    let file = fs::metadata(data.join("version-2").join(snapshot)).expect("a file");
    assert_eq!(file.mode() & 0o037, 0);
}

#[test]
fn an_export_to_another_directory_has_the_zxid_of_one_in_place() {
    let folder = TempDir::new().expect("a temporary directory");
    let (_, snapshot) = exported(folder.path());
    let source = folder.path().join("source");
    said(&quorate(&["export", text(&source)]), 0);
    assert!(source.join("version-2").join(snapshot).exists());
}

#[test]
fn a_single_snapshot_without_a_log_is_refused_once_zookeeper_has_run_on_it() {
    let folder = TempDir::new().expect("a temporary directory");
    let (data, snapshot) = exported(folder.path());
    let theirs = data.join("version-2");
    let is_refused = || {
        assert_names(
            &Server::refused(&data),
            &["dataLogDir", "ignoreMissingZookeeperLog"],
        );
    };
    fs::write(theirs.join("currentEpoch"), i32::MAX.to_string()).expect("a file");
    said(&quorate(&["check", text(&data)]), 3);
    is_refused();

    // A standalone ZooKeeper has only its first snapshot until it restarts or has logged many writes.
    for name in [snapshot.as_path(), "currentEpoch".as_ref()] {
        fs::remove_file(theirs.join(name)).expect("a file");
    }
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/zookeeper/3.9");
    fs::copy(
        sample.join("version-2/snapshot.0"),
        theirs.join("snapshot.0"),
    )
    .expect("a file");
    is_refused();

    let logs = folder.path().join("logs");
    fs::create_dir_all(logs.join("version-2")).expect("a directory");
    fs::copy(sample.join("version-2/log.1"), logs.join("version-2/log.1")).expect("a file");
    let flag = format!("-Dzookeeper.quorate.zookeeperLogDir={}", text(&logs));
    let mut server = Server::start_with(&data, &[], &[("JVMFLAGS", &flag)]);
    server.says("found ZooKeeper's data");
    server.says("serving clients");
    end(server);
    assert_eq!(fs::read_dir(&logs).expect("a directory").count(), 1);
    write_once(&data, "2");
}

/// Simulates a ZooKeeper run: copies its files from `data` to `elsewhere`, and sets `/a` to `new` in the copy.
fn zookeeper_writes(data: &Path, elsewhere: &Path, new: &str) {
    fs::create_dir(elsewhere).expect("it is new");
    copy_folder(&data.join("version-2"), &elsewhere.join("version-2"));
    let mut server = Server::start(elsewhere, &[]);
    replace(&mut server, new);
    end(server);
    said(&quorate(&["export", text(elsewhere)]), 0);
}

/// Simulates a rollback after which ZooKeeper sets `/a` to `new`. `meanwhile` runs between the export and the arrival
/// of ZooKeeper's new files, and may start the server.
pub(crate) fn zookeeper_goes_on(data: &Path, new: &str, meanwhile: impl FnOnce()) {
    said(&quorate(&["export", text(data)]), 0);
    let elsewhere = data.with_extension("zookeeper");
    zookeeper_writes(data, &elsewhere, new);
    meanwhile();
    fs::remove_dir_all(data.join("version-2")).expect("it was there");
    copy_folder(&elsewhere.join("version-2"), &data.join("version-2"));
    fs::remove_dir_all(elsewhere).expect("it was there");
}

#[test]
fn zookeeper_writes_after_an_export_are_migrated_and_never_overwritten() {
    let folder = TempDir::new().expect("a temporary directory");
    let data = folder.path().join("data");
    let mut server = Server::start(&data, &[]);
    replace(&mut server, "1");
    end(server);
    for (new, next) in [("2", "3"), ("4", "5")] {
        zookeeper_goes_on(&data, new, || {});
        let refusal = said(&quorate(&["export", text(&data)]), 3);
        assert_names(&refusal, &["stale", "quorate serve"]);
        let verdict = said(&quorate(&["check", text(&data)]), 0);
        assert_names(&verdict, &["take over", "last zxid 0x"]);
        let mut server = Server::start(&data, &[]);
        assert_eq!(replace(&mut server, next).as_deref(), Some(new));
        end(server);
    }
    // ZooKeeper never runs on this export, and Quorate continues to write.
    said(&quorate(&["export", text(&data)]), 0);
    for (before, next) in [("5", "6"), ("6", "7")] {
        let mut server = Server::start(&data, &[]);
        assert_eq!(replace(&mut server, next).as_deref(), Some(before));
        end(server);
    }
}

/// ZooKeeper has not run on server 3, which has already set its outdated data aside when its peers begin to bootstrap.
#[test]
fn a_server_that_missed_the_rollback_does_not_block_the_second_migration() {
    let directories = [(); 3].map(|()| TempDir::new().expect("a temporary directory"));
    let [first, second, third] = directories.each_ref().map(|it| it.path().join("data"));
    let mut server = Server::start(&first, &[]);
    replace(&mut server, "1");
    end(server);
    zookeeper_goes_on(&first, "2", || copy_folder(&first, &third));
    copy_folder(&first, &second);
    let lines = [1, 2, 3].map(|id| {
        format!(
            "server.{id}=127.0.0.1:{}:{}\n",
            reserve_port(),
            reserve_port()
        )
    });
    let settings = lines.concat() + "initLimit=10\nsyncLimit=5\n";
    let start = |id: usize| {
        let host = Lone::of(PathBuf::new(), directories[id - 1].path(), &settings);
        lose_own_files(&host.data());
        fs::write(host.data().join("myid"), id.to_string()).expect("a file");
        (
            Server::run(&["serve", text(&host.config())], &[]),
            host.address(),
        )
    };
    let (mut late, address) = start(3);
    late.says("waiting for the ensemble");
    let _peers = [start(1), start(2)];
    until("server 3 has ZooKeeper's write", || {
        quorate(&["get", "/a", "--server", &address])
            .stdout
            .trim_ascii()
            == b"2"
    });
}

#[test]
fn diverged_zookeeper_and_quorate_data_require_an_operator_decision() {
    let folder = TempDir::new().expect("a temporary directory");
    let data = folder.path().join("data");
    let write = |new| {
        let mut server = Server::start(&data, &[]);
        replace(&mut server, new);
        end(server);
    };
    write("1");
    zookeeper_goes_on(&data, "2", || write("3"));
    assert_names(
        &said(&quorate(&["check", text(&data)]), 3),
        &["--ignore-zookeeper-data"],
    );
    let line = Server::refused(&data);
    assert_names(&line, &["version-2", "--ignore-zookeeper-data"]);
    for (flags, before, next) in [
        (&["--ignore-zookeeper-data"][..], "3", "4"),
        (&[], "4", "5"),
    ] {
        let mut server = Server::start(&data, flags);
        assert_eq!(replace(&mut server, next).as_deref(), Some(before));
        end(server);
    }

    zookeeper_goes_on(&data, "6", || {});
    // Recovering stale data requires an explicit flag.
    for how in ["--dry-run", "--yes"] {
        let refusal = said(&quorate(&["recover", text(&data), how]), 3);
        for part in ["stale", "--ignore-zookeeper-data"] {
            assert!(refusal.contains(part), "{part} in {refusal}");
        }
    }
    let wanted = ["recover", text(&data), "--yes", "--ignore-zookeeper-data"];
    said(&quorate(&wanted), 0);
    let mut server = Server::start(&data, &[]);
    assert_eq!(replace(&mut server, "7").as_deref(), Some("5"));
    end(server);
}

#[test]
fn unreadable_zookeeper_data_prevents_startup_unless_explicitly_ignored() {
    let folder = TempDir::new().expect("a temporary directory");
    let data = folder.path().join("data");
    let theirs = data.join("version-2");
    fs::create_dir_all(&theirs).expect("a folder");
    fs::write(theirs.join("snapshot.1f"), b"ZKSN\0\0\0\x02").expect("a file");

    let line = Server::refused(&data);
    for part in ["snapshot.1f", "damaged", "--ignore-zookeeper-data"] {
        assert!(line.contains(part), "{part} in {line}");
    }
    let verdict = said(&quorate(&["check", text(&data)]), 3);
    assert!(verdict.contains("refuse"), "{verdict}");

    let mut told = Server::start(&data, &["--ignore-zookeeper-data"]);
    told.says("serving clients");
    end(told);
    // The server now has its own data, so the flag is no longer needed.
    let mut again = Server::start(&data, &[]);
    again.says("serving clients");
    end(again);
    assert!(data.join(KEPT).join("snapshot.1f").exists());
}

/// A data directory with ZooKeeper's snapshots, of which the first one is empty, and without a log.
fn without_log(folder: &Path) -> PathBuf {
    let (source, data) = (folder.join("source"), folder.join("data"));
    let mut server = Server::start(&source, &[]);
    replace(&mut server, "1");
    end(server);
    said(&quorate(&["export", text(&source), "--to", text(&data)]), 0);
    let sample = "../tests/fixtures/zookeeper/3.9/version-2/snapshot.0";
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join(sample);
    fs::copy(sample, data.join("version-2/snapshot.0")).expect("it is copied");
    data
}

#[test]
fn a_missing_zookeeper_log_prevents_startup_unless_explicitly_ignored() {
    let folder = TempDir::new().expect("a temporary directory");
    let data = without_log(folder.path());
    let line = Server::refused(&data);
    for part in ["(5 znodes)", "ignoreMissingZookeeperLog=true"] {
        assert!(line.contains(part), "{part} in {line}");
    }
    let verdict = said(&quorate(&["check", text(&data)]), 3);
    assert!(verdict.contains("refuse"), "{verdict}");

    let flag = "-Dzookeeper.quorate.ignoreMissingZookeeperLog=true";
    let mut told = Server::start_with(&data, &[], &[("JVMFLAGS", flag)]);
    let warning = told.says("quorate.ignoreMissingZookeeperLog");
    for part in ["(5 znodes)", "to migrate all of"] {
        assert!(warning.contains(part), "{part} in {warning}");
    }
    assert_eq!(replace(&mut told, "2").as_deref(), Some("1"));
    end(told);
    // The server now has its own data, so the setting is no longer needed.
    let mut again = Server::start(&data, &[]);
    assert_eq!(replace(&mut again, "3").as_deref(), Some("2"));
    end(again);
}

/// Gives `data` a log that ZooKeeper begins after its snapshot, with one transaction of this type and body.
fn zookeeper_logs(data: &Path, time_ms: i64, kind: i32, body: &[u8]) -> PathBuf {
    remove_fence(data);
    let theirs = data.join("version-2");
    let names = fs::read_dir(&theirs).expect("a folder");
    let names = names.map(|entry| entry.expect("an entry").file_name());
    let zxids =
        names.filter_map(|name| i64::from_str_radix(name.to_str()?.split_once('.')?.1, 16).ok());
    let zxid = zxids.max().expect("a snapshot") + 1;
    let (session, xid) = (7_i64.to_be_bytes(), 1_i32.to_be_bytes());
    let (at, time, kind) = (
        zxid.to_be_bytes(),
        time_ms.to_be_bytes(),
        kind.to_be_bytes(),
    );
    let record = [&session[..], &xid, &at, &time, &kind, body].concat();
    let (low, high) = record.iter().fold((1, 0), |(low, high), byte| {
        let low = (low + u64::from(*byte)) % 65521;
        (low, (high + low) % 65521)
    });
    let adler32 = (high << 16 | low).to_be_bytes();
    let length = u32::try_from(record.len())
        .expect("it is short")
        .to_be_bytes();
    let file = [
        &b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0"[..],
        &adler32,
        &length,
        &record,
        b"B\0",
    ];
    let path = theirs.join(format!("log.{zxid:x}"));
    fs::write(&path, file.concat()).expect("a file");
    path
}

#[test]
fn writes_of_a_zookeeper_that_ran_without_an_export_are_migrated_or_refused() {
    const DELETE: i32 = 2;
    const OPEN_SESSION: i32 = -10;
    const LATER_MS: i64 = i64::MAX / 2;
    let folder = TempDir::new().expect("a temporary directory");
    let (source, data) = (folder.path().join("source"), folder.path().join("data"));
    let mut server = Server::start(&source, &[]);
    replace(&mut server, "1");
    end(server);
    said(&quorate(&["export", text(&source), "--to", text(&data)]), 0);
    let mut server = Server::start(&data, &[]);
    server.says("serving clients");
    end(server);
    let check = |code| said(&quorate(&["check", text(&data)]), code);
    let replaces = |flags, new| {
        let mut server = Server::start(&data, flags);
        let before = replace(&mut server, new);
        end(server);
        before
    };
    let deletes_a = |time_ms| zookeeper_logs(&data, time_ms, DELETE, b"\0\0\0\x02/a");

    // No client has written to Quorate's data.
    deletes_a(LATER_MS);
    assert_names(&check(0), &["take over"]);
    said(&quorate(&["export", text(&data)]), 3);
    assert_eq!(replaces(&[], "2"), None);

    zookeeper_logs(&data, LATER_MS, OPEN_SESSION, &4000_i32.to_be_bytes());
    assert_eq!(replaces(&[], "3").as_deref(), Some("2"), "nothing is lost");

    // A wrong clock does not hide this write, unless an earlier release has migrated the data and may have continued after it.
    let log = deletes_a(0);
    check(3);
    let mark = data.join("taken-over-from-zookeeper");
    let current = fs::read_to_string(&mark).expect("a marker");
    let earlier = current.replace("Every start checks for later writes by ZooKeeper.", "");
    fs::write(&mark, earlier).expect("a marker");
    // ZooKeeper's clock was behind, but this machine has written its file last.
    check(3);
    let file = fs::File::options().write(true).open(log).expect("a file");
    file.set_modified(UNIX_EPOCH).expect("it is writable");
    assert_names(&check(0), &["version-2"]);
    assert_eq!(replaces(&[], "4").as_deref(), Some("3"));

    deletes_a(LATER_MS);
    for refusal in [check(3), Server::refused(&data)] {
        assert_names(&refusal, &["--ignore-zookeeper-data", text(&data)]);
    }
    assert_eq!(
        replaces(&["--ignore-zookeeper-data"], "5").as_deref(),
        Some("4")
    );
    assert_eq!(replaces(&[], "6").as_deref(), Some("5"));
}

#[test]
fn an_unreadable_log_of_a_later_zookeeper_run_stops_the_server_unless_an_earlier_release_migrated()
{
    let folder = TempDir::new().expect("a temporary directory");
    let (source, data) = (folder.path().join("source"), folder.path().join("data"));
    let mut server = Server::start(&source, &[]);
    replace(&mut server, "1");
    end(server);
    said(&quorate(&["export", text(&source), "--to", text(&data)]), 0);
    let mut server = Server::start(&data, &[]);
    server.says("serving clients");
    end(server);

    let log = zookeeper_logs(&data, 0, 2, b"\0\0\0\x02/a");
    let mut damaged = fs::read(&log).expect("a file");
    damaged[0] ^= 1;
    fs::write(&log, damaged).expect("a file");
    let check = said(&quorate(&["check", text(&data)]), 3);
    for refusal in [check, Server::refused(&data)] {
        assert_names(&refusal, &[text(&log), "--ignore-zookeeper-data"]);
    }
    let backup = folder.path().join("backup.tar");
    let save = ["snapshot", "save", text(&data), text(&backup)];
    said(&quorate(&save), 0);

    let mark = data.join("taken-over-from-zookeeper");
    let current = fs::read_to_string(&mark).expect("a marker");
    let earlier = current.replace("Every start checks for later writes by ZooKeeper.", "");
    fs::write(&mark, earlier).expect("a marker");
    // Before and after a client has written.
    for (before, new) in [("1", "2"), ("2", "3")] {
        remove_fence(&data);
        assert_names(&said(&quorate(&["check", text(&data)]), 0), &[text(&log)]);
        let mut server = Server::start(&data, &[]);
        assert_eq!(replace(&mut server, new).as_deref(), Some(before));
        end(server);
    }

    fs::write(&mark, current).expect("a marker");
    for (flags, before) in [(&["--ignore-zookeeper-data"][..], "3"), (&[], "4")] {
        let mut server = Server::start(&data, flags);
        assert_eq!(replace(&mut server, "4").as_deref(), Some(before));
        end(server);
    }
}

#[test]
fn a_later_zookeeper_run_whose_log_is_missing_counts_as_a_write() {
    let folder = TempDir::new().expect("a temporary directory");
    let (source, data) = (folder.path().join("source"), folder.path().join("data"));
    let mut server = Server::start(&source, &[]);
    replace(&mut server, "1");
    end(server);
    said(&quorate(&["export", text(&source), "--to", text(&data)]), 0);
    let mut server = Server::start(&data, &[]);
    replace(&mut server, "2");
    end(server);
    let check = |code| said(&quorate(&["check", text(&data)]), code);
    let opens_a_session = || zookeeper_logs(&data, 0, -10, &4000_i32.to_be_bytes());

    let logs = [opens_a_session(), opens_a_session()];
    check(0);
    fs::remove_file(&logs[0]).expect("a file");
    assert_names(&check(3), &["both"]);

    // Only a snapshot shows how far ZooKeeper has got.
    let zxid = logs[1].extension().expect("a zxid");
    let snapshot = logs[1].with_file_name("snapshot").with_extension(zxid);
    fs::rename(&logs[1], snapshot).expect("a file");
    assert_names(&check(3), &["both"]);
}

#[test]
fn half_written_epoch_files_do_not_stop_a_standalone_server() {
    let folder = TempDir::new().expect("a temporary directory");
    let (source, data) = (folder.path().join("source"), folder.path().join("data"));
    let mut server = Server::start(&source, &[]);
    replace(&mut server, "1");
    end(server);
    said(&quorate(&["export", text(&source), "--to", text(&data)]), 0);
    for name in ["currentEpoch", "acceptedEpoch"] {
        fs::write(data.join("version-2").join(name), "").expect("a file");
    }
    let lines = [1, 2].map(|id| format!("{id}=localhost:{}:{}", reserve_port(), reserve_port()));
    let lines = lines.join(" ");
    let member = [
        ("QUORATE_SERVERS", lines.as_str()),
        ("QUORATE_SERVER_ID", "1"),
    ];
    let refused = quorate_with(
        &["serve", "--client-port", "0", "--data-dir", text(&data)],
        &member,
    );
    let line = said(&refused, 3);
    assert_names(&line, &["Epoch", "damaged"]);

    let mut alone = Server::start(&data, &[]);
    assert_eq!(replace(&mut alone, "2").as_deref(), Some("1"));
    end(alone);
}

/// CI selects these tests with `--ignored ci_tier::`.
mod ci_tier {
    use super::*;

    /// Operators start ZooKeeper as soon as the export reports success, so a power failure must not restore the old
    /// files.
    #[test]
    #[ignore = "CI tier: needs strace"]
    fn an_export_is_done_when_its_last_rename_is_on_disk() {
        let folder = TempDir::new().expect("a temporary directory");
        let (data, calls) = (folder.path().join("data"), folder.path().join("calls"));
        let mut server = Server::start(&data, &[]);
        assert_eq!(replace(&mut server, "1"), None);
        end(server);
        // The second export has to move the first one aside.
        for _ in 0..2 {
            let done = isolated("strace")
                .args([
                    "-f",
                    "-y",
                    "-qq",
                    "-e",
                    "trace=rename,renameat,renameat2,fsync",
                ])
                .args(["-o", text(&calls), env!("CARGO_BIN_EXE_quorate"), "export"])
                .arg(&data)
                .output();
            let done = done.expect("strace is missing: install it");
            assert!(done.status.success(), "{done:?}");
            let calls = fs::read_to_string(&calls).expect("the calls");
            let (_, after) = calls.rsplit_once("rename").expect("it renames");
            let synced = format!("<{}>", data.display());
            let is_synced = |line: &str| line.contains("fsync(") && line.contains(&synced);
            assert!(after.lines().any(is_synced), "{calls}");
        }
    }
}

#[test]
fn an_unusable_etcd_data_directory_is_not_served_as_an_empty_store() {
    let folder = TempDir::new().expect("a folder");
    let (member, port) = (folder.path().join("member"), reserve_port().to_string());
    fs::create_dir_all(member.join("snap")).expect("a folder");
    fs::write(member.join("snap/db"), "keys").expect("a file");
    for data in [folder.path(), &member] {
        let mut server = isolated(env!("CARGO_BIN_EXE_quorate"))
            .args([
                "serve",
                "--stop-with-stdin",
                "--data-dir",
                text(data),
                "--client-port",
                &port,
            ])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary runs");
        until("the server has exited", || {
            matches!(server.try_wait(), Ok(Some(_)))
        });
        let output = server.wait_with_output().expect("it has exited");
        assert_names(&said(&output, 3), &["etcd", text(data)]);
        assert!(!data.join("proxy").exists());
    }
}
