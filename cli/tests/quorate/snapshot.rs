//! `quorate snapshot`, as operators and cron type it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, Instant};

use quorate_client::Client;
use serde_json::Value;
use tempfile::TempDir;

use crate::lone::{Lone, tree, wait};
use crate::run::{assert_names, quorate, said, text};
use crate::serve::Server;

fn snapshot(command: &str, places: &[&Path], flags: &[&str]) -> Output {
    let places: Vec<&str> = places.iter().map(|place| text(place)).collect();
    quorate(&[&["snapshot", command], &*places, flags].concat())
}

fn json(output: &Output) -> Value {
    serde_json::from_str(&said(output, 0)).expect("JSON")
}

/// Writes without a pause, until the backup is there; what was acknowledged before has to be in it.
#[test]
fn a_backup_made_under_load_is_restored_with_all_that_was_acknowledged_before_it() {
    let folder = TempDir::new().expect("a folder");
    let backups = folder.path().join("backups");
    fs::create_dir(&backups).expect("a folder");
    // A snapshot after every twenty writes, so that files vanish while they are copied.
    let mut server = Lone::of(
        env!("CARGO_BIN_EXE_quorate").into(),
        folder.path(),
        "snapCount=20\n",
    );
    server.start();
    let (before, ticket, saved) = wait(async {
        let client = server.client().await;
        for number in 0..100 {
            let path = format!("/before{number}");
            client.create(&path, b"x").await.expect("it is created");
        }
        let lock = client.create("/lock", b"").ephemeral();
        lock.await.expect("it is created");
        let before = tree(&client).await;
        let (data, target) = (server.config(), backups.clone());
        let saving = std::thread::spawn(move || {
            let target = target.join("one.tar");
            let flags = ["--force", "--format", "json"];
            let mut saved = Value::Null;
            for _ in 0..5 {
                saved = json(&snapshot("save", &[&data, &target], &flags));
            }
            saved
        });
        let mut number = 0;
        while !saving.is_finished() {
            let path = format!("/before{}", number % 100);
            client.set(&path, b"later").await.expect("it is set");
            number += 1;
        }
        let saved = saving.join().expect("it is saved");
        (before, client.detach().await.expect("a session"), saved)
    });
    server.stop();

    let backup = PathBuf::from(saved["path"].as_str().expect("a path"));
    let verified = said(&snapshot("verify", &[&backup], &[]), 0);
    assert_names(&verified, &["valid"]);
    assert!(
        verified.contains("(1 ephemeral), open sessions: "),
        "{verified}"
    );

    fs::rename(server.data(), folder.path().join("lost")).expect("it is moved");
    let restored = json(&snapshot(
        "restore",
        &[&backup, &server.config()],
        &["--format", "json"],
    ));
    let first = restored["first_zxid"].as_i64().expect("a number");
    assert!(first > saved["zxid"].as_i64().expect("a number"));
    server.start();
    wait(async {
        let old = Client::builder(&server.address()).ticket(ticket);
        old.connect().await.expect_err("the session has ended");
        let client = server.client().await;
        let paths = |tree: &str| -> Vec<String> {
            let lines = tree.lines().filter(|line| !line.starts_with("/lock "));
            let paths = lines.filter_map(|line| line.split(' ').next().map(str::to_owned));
            paths.collect()
        };
        assert_eq!(paths(&tree(&client).await), paths(&before));
        client.create("/after", b"").await.expect("it is created");
        let (_, stat) = client.get("/after").await.expect("it is there");
        assert!(stat.czxid.0 > first);
        client.close().await;
    });
    server.stop();
}

#[test]
fn what_is_wrong_is_said_in_one_line_and_changes_nothing() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    let backup = folder.path().join("backup.tar");
    let empty = folder.path().join("empty");
    fs::create_dir(&empty).expect("a folder");
    said(&snapshot("save", &[&empty, &backup], &[]), 3);

    server.start();
    wait(async { server.client().await.close().await });
    let data = server.data();
    let streamed = snapshot("save", &[&data, Path::new("-")], &[]);
    let copy = folder.path().join("streamed.tar");
    fs::write(&copy, &streamed.stdout).expect("a file");
    said(&snapshot("verify", &[&copy], &[]), 0);
    said(&snapshot("save", &[&data, &backup], &[]), 0);
    for (command, places, code, part) in [
        ("save", [&data, &backup], 2, "--force"),
        (
            "save",
            [&data, &empty.join("no/file")],
            1,
            "directory exists",
        ),
        ("save", [&folder.path().join("none"), &backup], 3, "none"),
        ("restore", [&backup, &data], 3, &*server.process()),
        (
            "restore",
            [&server.config(), &empty],
            3,
            "is not a Quorate backup",
        ),
        ("restore", [&data, &empty], 3, "is not a Quorate backup"),
    ] {
        let refused = said(&snapshot(command, &places.map(PathBuf::as_path), &[]), code);
        assert!(refused.contains(part), "{refused}");
        assert_eq!(refused.lines().count(), 1, "{refused}");
    }
    server.stop();
    let refused = said(&snapshot("restore", &[&backup, &data], &[]), 3);
    assert_names(&refused, &[text(&data), "server 1 "]);

    let bytes = fs::read(&backup).expect("a file");
    for (spoilt, part) in [
        (bytes[..bytes.len() / 2].to_vec(), "is incomplete"),
        ([&bytes[..520], b"x", &bytes[521..]].concat(), "backup"),
    ] {
        fs::write(&backup, spoilt).expect("a file");
        for command in ["verify", "restore"] {
            let places = [backup.as_path(), empty.as_path()];
            let places = &places[..if command == "verify" { 1 } else { 2 }];
            let refused = said(&snapshot(command, places, &[]), 3);
            assert!(refused.contains(part), "{refused}");
        }
    }
    assert_eq!(fs::read_dir(&empty).expect("a folder").count(), 0);
}

#[test]
fn a_configuration_that_is_not_there_is_no_new_data_directory() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    wait(async { server.client().await.close().await });
    server.stop();
    let backup = folder.path().join("backup.tar");
    said(&snapshot("save", &[&server.data(), &backup], &[]), 0);
    for (name, part) in [
        ("zoo.cgf", "did you mean"),
        ("zoocfg", "did you mean"),
        ("elsewhere/quorate.conf", "does not exist"),
    ] {
        let path = folder.path().join(name);
        let refused = said(&snapshot("restore", &[&backup, &path], &[]), 2);
        assert!(refused.contains(part), "{refused}");
        assert!(!path.exists(), "{name}");
    }
    for name in [
        "copy",
        "copy-2026.12.22",
        "copy.new",
        "zk1.example.com",
        "copy.cfg/",
    ] {
        let path = folder.path().join(name);
        said(&snapshot("restore", &[&backup, &path], &[]), 0);
    }
}

#[test]
fn a_restored_server_needs_no_word_about_which_one_it_is() {
    let folder = TempDir::new().expect("a folder");
    let settings = "quorate.serverId=2\n";
    let binary = env!("CARGO_BIN_EXE_quorate").into();
    let mut server = Lone::of(binary, folder.path(), settings);
    server.start();
    wait(async { server.client().await.close().await });
    server.stop();
    let (backup, copy) = (folder.path().join("2.tar"), folder.path().join("copy"));
    said(&snapshot("save", &[&server.data(), &backup], &[]), 0);
    said(&snapshot("restore", &[&backup, &copy], &[]), 0);
    let mut restored = Server::start(&copy, &[]);
    restored.says("serving clients");
    assert_eq!(restored.end().code(), Some(0));
}

/// Of all backups in a folder, those that can be used.
fn sound_backups(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).expect("a folder").flatten();
    let backups = files.map(|file| file.path());
    let mut backups: Vec<PathBuf> = backups
        .filter(|path| path.extension() == Some("tar".as_ref()))
        .collect();
    backups.sort();
    backups
}

#[test]
fn a_server_makes_backups_by_itself_and_keeps_the_newest() {
    let folder = TempDir::new().expect("a folder");
    let backups = folder.path().join("backups");
    let settings = format!(
        "quorate.backupDir={}\nquorate.backupIntervalMs=1000\nquorate.backupsKept=2\n",
        backups.display()
    );
    let mut server = Lone::of(
        env!("CARGO_BIN_EXE_quorate").into(),
        folder.path(),
        &settings,
    );
    server.start();
    // The disk is not there yet, which is no reason not to serve.
    wait(async { server.client().await.close().await });
    fs::create_dir(&backups).expect("a folder");
    let begun = Instant::now();
    let mut seen = Vec::new();
    while seen.len() < 4 {
        assert!(begun.elapsed() < Duration::from_secs(60), "{seen:?}");
        for path in sound_backups(&backups) {
            if !seen.contains(&path) {
                seen.push(path);
            }
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    server.stop();
    let kept = sound_backups(&backups);
    assert!((2..=3).contains(&kept.len()), "{kept:?}");
    said(&snapshot("verify", &[kept.last().expect("one")], &[]), 0);
    assert!(
        fs::read_dir(&backups)
            .expect("a folder")
            .flatten()
            .all(|file| { !file.path().to_string_lossy().ends_with(".tmp") }),
        "nothing unfinished is left"
    );
}

#[test]
fn retention_keeps_and_reports_a_manual_backup_in_the_same_directory() {
    let folder = TempDir::new().expect("a directory");
    let backups = folder.path().join("backups");
    fs::create_dir(&backups).expect("a directory");
    let mut server = Lone::new(folder.path());
    server.start();
    wait(async { server.client().await.close().await });
    server.stop();
    said(&snapshot("save", &[&server.config(), &backups], &[]), 0);
    let manual = sound_backups(&backups).pop().expect("a backup");

    let settings = format!(
        "quorate.backupDir={}\nquorate.backupIntervalMs=1000\nquorate.backupsKept=1\n",
        backups.display()
    );
    let mut server = Lone::of(
        env!("CARGO_BIN_EXE_quorate").into(),
        folder.path(),
        &settings,
    );
    server.start();
    let mut seen = Vec::new();
    crate::run::until("retention deletes a scheduled backup", || {
        seen.extend(sound_backups(&backups));
        seen.iter().any(|it| *it != manual && !it.exists())
    });
    server.stop();
    assert!(manual.exists());
    let report = said(&quorate(&["check", text(&server.config())]), 0);
    assert_names(&report, &["quorate.backupsKept", text(&manual)]);
}
