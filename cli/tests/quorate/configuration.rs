//! `quorate check zoo.cfg`: whether a start would take it, also while a server runs with it.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;

use super::lone::{Lone, wait};
use super::run::{assert_names, quorate, said, text};

#[test]
fn a_configuration_is_judged_before_the_first_start_and_beside_a_server() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::of(
        env!("CARGO_BIN_EXE_quorate").into(),
        folder.path(),
        "tickTme=7\n",
    );
    let config = server.config();
    let check = |format: &str, code| {
        said(
            &quorate(&["check", text(&config), "--format", format]),
            code,
        )
    };

    let verdict = check("text", 0);
    assert_names(
        &verdict,
        &["tickTme", "tickTime", text(&config), text(&server.data())],
    );

    server.start();
    wait(async { server.client().await.close().await });
    let report: Value = serde_json::from_str(&check("json", 0)).expect("JSON");
    assert_eq!(report["configuration"]["error"], Value::Null);
    assert_eq!(
        report["configuration"]["warnings"].as_array().map(Vec::len),
        Some(1)
    );
    let unchecked = report["unchecked"].as_str().expect("a reason");
    assert_names(unchecked, &[text(&server.data()), &server.process()]);
    server.stop();

    // The files as well, once they can be looked at.
    let report: Value = serde_json::from_str(&check("json", 0)).expect("JSON");
    assert_eq!(report["start"]["verdict"], "starts");

    fs::write(&config, "clientPort=2181\n").expect("a file");
    let refused = check("text", 2);
    assert!(
        refused.starts_with("quorate: ") && refused.contains("dataDir"),
        "{refused}"
    );
}

#[test]
fn a_server_that_may_not_bootstrap_is_not_said_to_start_with_an_empty_tree() {
    let folder = TempDir::new().expect("a folder");
    let server = Lone::of(
        env!("CARGO_BIN_EXE_quorate").into(),
        folder.path(),
        "db.autocreate=false\n",
    );
    fs::create_dir(server.data()).expect("a folder");
    let run = |verb| said(&quorate(&[verb, text(&server.config())]), 0);
    assert!(!run("check").contains("would start"));
    run("bootstrap");
    assert!(run("check").contains("would start"));
}

#[test]
fn check_rejects_the_data_of_another_server() {
    let directory = TempDir::new().expect("a directory");
    let mut server = Lone::new(directory.path());
    server.start();
    wait(async { server.client().await.close().await });
    server.stop();
    let config = server.config();
    said(&quorate(&["check", text(&config)]), 0);
    fs::write(server.data().join("myid"), "2").expect("a file");
    said(&quorate(&["check", text(&config)]), 3);
    said(&quorate(&["serve", text(&config)]), 3);
}
