//! `quorate recover` on what a server has left behind, as its operator types it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use quorate_client::{Client, SessionTicket};
use quorate_server::storage::log::LogOptions;
use quorate_server::storage::{DataDir, Identity};
use serde_json::Value;
use tempfile::TempDir;

use crate::lone::{Lone, tree, wait};
use crate::run::{assert_names, quorate, said, text};

fn recover(place: &Path, arguments: &[&str]) -> Output {
    quorate(&[&["recover", text(place)], arguments].concat())
}

/// All files below a folder, but for the lock.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(self::files(&path));
        } else if path.file_name() != Some("lock".as_ref()) {
            files.insert(path.clone(), fs::read(&path).expect("a file"));
        }
    }
    files
}

/// Leaves a session that goes on, with an ephemeral, behind.
async fn work(server: &Lone) -> (SessionTicket, String) {
    let client = server.client().await;
    for path in ["/a", "/a/b", "/a/c"] {
        client.create(path, path).await.expect("it is created");
    }
    client.delete("/a/c").await.expect("it is deleted");
    let member = client.create("/a/member", b"").ephemeral();
    member.await.expect("it is created");
    let all = tree(&client).await;
    (client.detach().await.expect("it has a session"), all)
}

#[test]
fn an_ensemble_that_was_recovered_has_all_there_was_and_goes_on_with_its_sessions() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    let (ticket, before) = wait(work(&server));
    let refused = said(&recover(&server.data(), &["--yes"]), 3);
    assert_names(&refused, &[text(&server.data()), &server.process()]);
    server.stop();

    let old = files(&server.data());
    let shown = said(&recover(&server.config(), &["--dry-run"]), 0);
    assert!(
        shown.contains("open sessions: 1") && shown.contains("(1 ephemeral)"),
        "{shown}"
    );
    let refused = said(&recover(&server.data(), &[]), 2);
    assert_names(&refused, &["--yes"]);
    assert!(files(&server.data()) == old);

    let done = recover(
        &server.config(),
        &["--yes", "--keep-sessions", "--format", "json"],
    );
    let done: Value = serde_json::from_str(&said(&done, 0)).expect("JSON");
    assert_eq!(done["found"]["sessions"], 1);
    assert_eq!(done["found"]["end"]["kind"], "whole");
    let aside = PathBuf::from(done["renewed"]["old_data_dir"].as_str().expect("a path"));
    // That file is no data: it names its ensemble, and the new one replaces it.
    for (path, contents) in old
        .iter()
        .filter(|(path, _)| !path.ends_with("capacity.json"))
    {
        let name = path.file_name().expect("a name");
        assert!(fs::read(aside.join(name)).expect("it is there") == *contents);
    }

    server.start();
    wait(async {
        let client = Client::builder(&server.address()).ticket(ticket.clone());
        let client = client.connect().await.expect("the session goes on");
        assert_eq!(client.session(), Some(ticket.session()));
        assert_eq!(tree(&client).await, before);
        client.create("/a/d", b"").await.expect("it is created");
        let (_, stat) = client.get("/a/d").await.expect("it is there");
        let first = done["renewed"]["first_zxid"].as_i64().expect("a number");
        assert!(stat.czxid.0 > first && first > 1 << 48);
        client.close().await;
    });
    server.stop();
    // Once more, and for people.
    let done = said(&recover(&server.data(), &["--yes"]), 0);
    assert_names(&done, &["set-aside-", "server.N"]);
    server.start();
    wait(async {
        let client = server.client().await;
        client.get("/a/d").await.expect("it is there");
        client.close().await;
    });
}

#[test]
fn a_recovery_expires_the_sessions_because_their_locks_may_be_lost() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    let (ticket, _) = wait(work(&server));
    server.stop();
    said(&recover(&server.data(), &["--yes"]), 0);
    server.start();
    wait(async {
        let client = server.client().await;
        client.get("/a/b").await.expect("it is there");
        client.get("/a/member").await.expect_err("it is gone");
        client.close().await;
        let old = Client::builder(&server.address()).ticket(ticket);
        assert!(old.connect().await.is_err());
    });
}

#[test]
fn a_folder_of_nobody_is_no_place_to_recover_from_and_one_that_is_not_there_is_not_made() {
    let folder = TempDir::new().expect("a folder");
    let refused = said(&recover(folder.path(), &["--yes"]), 3);
    let path = folder.path().display().to_string();
    assert!(refused.contains(&path), "{refused}");
    let nowhere = folder.path().join("nowhere");
    said(&recover(&nowhere, &["--yes"]), 3);
    assert!(!nowhere.exists());
}

#[test]
fn a_server_that_has_joined_but_received_nothing_is_not_recovered_as_an_empty_ensemble() {
    let folder = TempDir::new().expect("a folder");
    let identity = Identity {
        cluster: 5,
        server: 1,
        incarnation: 9,
    };
    let mut data_dir = DataDir::open(folder.path(), folder.path()).expect("it is opened");
    let initialized = data_dir.initialize(identity, &LogOptions::default());
    initialized.expect("it is initialized");
    drop(data_dir);
    let old = files(folder.path());
    for flag in ["--dry-run", "--yes"] {
        let refused = said(&recover(folder.path(), &[flag]), 3);
        assert_names(&refused, &[text(folder.path())]);
    }
    assert!(files(folder.path()) == old);
}

#[test]
fn a_recovery_or_export_without_the_log_changes_nothing_unless_the_loss_is_accepted() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    wait(work(&server));
    server.stop();
    let elsewhere = TempDir::new().expect("a folder");
    let (old, wrong) = (files(&server.data()), ["--log-dir", text(elsewhere.path())]);
    for how in ["--dry-run", "--yes"] {
        let refused = said(&recover(&server.data(), &[&wrong[..], &[how]].concat()), 3);
        assert_names(&refused, &["--log-dir", "--ignore-missing-log"]);
    }
    let data = server.data();
    said(
        &quorate(&[&["export", text(&data)], &wrong[..]].concat()),
        3,
    );
    assert!(files(&data) == old);
    let accepted = [&wrong[..], &["--yes", "--ignore-missing-log"]].concat();
    said(&recover(&server.data(), &accepted), 0);
}

#[test]
fn a_copy_becomes_another_server_only_if_that_is_said() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    wait(async { server.client().await.close().await });
    server.stop();
    fs::write(server.data().join("myid"), "7\n").expect("a file");
    for place in [server.data(), server.config()] {
        let refused = said(&recover(&place, &["--yes"]), 2);
        assert!(refused.contains("--server-id 7"), "{refused}");
    }
    let done = said(&recover(&server.data(), &["--yes", "--server-id", "8"]), 0);
    assert!(done.contains("next: write 8 to "), "{done}");
    let done = said(&recover(&server.data(), &["--yes", "--server-id", "7"]), 0);
    assert!(!done.contains("myid"), "{done}");
    server.start();
    wait(async { server.client().await.close().await });
}
