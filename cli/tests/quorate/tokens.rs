//! Zxids, which are fencing tokens, increase across a rollback to ZooKeeper, a second migration and a restore.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_ports::reserve_port;
use tempfile::TempDir;

use crate::lone::{Lone, wait};
use crate::run::{quorate, said, text, until};
use crate::takeover::zookeeper_goes_on;

/// Runs the server in `directory`, and returns the zxid of a write.
fn next_token(directory: &Path) -> i64 {
    let mut server = Lone::new(directory);
    server.start();
    let stat = wait(async { server.client().await.set("/", "").await });
    server.stop();
    stat.expect("it is written").mzxid.0
}

fn run(arguments: &[&str]) {
    said(&quorate(arguments), 0);
}

/// Returns a server's directory, a backup from before its rollback, and a token from after its second migration.
fn migrated_again() -> (TempDir, PathBuf, i64) {
    let directory = TempDir::new().expect("a directory");
    let [data, backup] = ["data", "old.tar"].map(|it| directory.path().join(it));
    next_token(directory.path());
    run(&["snapshot", "save", text(&data), text(&backup)]);
    zookeeper_goes_on(&data, "written", || {});
    let token = next_token(directory.path());
    (directory, backup, token)
}

#[test]
fn a_new_history_continues_above_the_data_that_was_set_aside() {
    let (directory, backup, mut token) = migrated_again();
    let data = directory.path().join("data");
    for restores in [true, true, false] {
        run(&["set-aside", text(&data)]);
        if restores {
            run(&["snapshot", "restore", text(&backup), text(&data)]);
        }
        let next = next_token(directory.path());
        assert!(next > token, "{next:#x} follows {token:#x}");
        run(&["set-aside", text(&data), "--purge", "--yes"]);
        token = next;
    }
}

#[test]
fn a_restore_on_a_new_disk_continues_above_later_backups_or_the_given_zxid() {
    let (directory, backup, token) = migrated_again();
    let restored = |flags: &[&str]| {
        let disk = TempDir::new().expect("a directory");
        let data = disk.path().join("data");
        run(&[&["snapshot", "restore", text(&backup), text(&data)], flags].concat());
        next_token(disk.path())
    };
    assert!(restored(&["--min-zxid", &format!("{token:#x}")]) > token);

    let data = directory.path().join("data");
    run(&["snapshot", "save", text(&data), text(directory.path())]);
    fs::write(directory.path().join("damaged.tar"), "no backup").expect("a file");
    let token = next_token(directory.path());
    assert!(restored(&[]) > token);
}

#[test]
fn a_recovery_continues_above_the_given_zxid() {
    let directory = TempDir::new().expect("a directory");
    let seen = next_token(directory.path()) + (1 << 40);
    let data = directory.path().join("data");
    run(&[
        "recover",
        text(&data),
        "--yes",
        "--min-zxid",
        &seen.to_string(),
    ]);
    assert!(next_token(directory.path()) > seen);
}

#[test]
fn a_server_restored_on_a_new_disk_continues_above_what_its_peer_has_set_aside() {
    continues_above_its_peer(false);
}

#[test]
fn a_server_recovered_from_an_old_copy_continues_above_what_its_peer_has_set_aside() {
    continues_above_its_peer(true);
}

fn continues_above_its_peer(recovers: bool) {
    let (old, backup, token) = migrated_again();
    let new = TempDir::new().expect("a directory");
    let line = |id| {
        format!(
            "server.{id}=127.0.0.1:{}:{}\n",
            reserve_port(),
            reserve_port()
        )
    };
    let lines = line(1) + &line(2) + "initLimit=10\nsyncLimit=5\n";
    run(&["set-aside", text(&old.path().join("data"))]);
    let mut servers = [(&new, "1"), (&old, "2")].map(|(directory, id)| {
        let server = Lone::of(
            env!("CARGO_BIN_EXE_quorate").into(),
            directory.path(),
            &lines,
        );
        fs::create_dir_all(server.data()).expect("a directory");
        fs::write(server.data().join("myid"), id).expect("a file");
        server
    });
    run(&[
        "snapshot",
        "restore",
        text(&backup),
        text(&servers[0].config()),
    ]);
    if recovers {
        run(&["recover", text(&servers[0].config()), "--yes"]);
    }
    servers.iter_mut().for_each(Lone::start);
    until("the ensemble serves", || {
        quorate(&["sync", "/", "--server", &servers[0].address()])
            .status
            .success()
    });
    let stat = wait(async { servers[0].client().await.set("/", "").await });
    assert!(stat.expect("it is written").mzxid.0 > token);
}
