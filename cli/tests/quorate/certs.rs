//! `quorate certs init`, and whether a server can use what it makes.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_server::config::FullConfig;
use quorate_server::security::tls::Credentials;
use tempfile::TempDir;

use crate::run::{assert_names, quorate, said, text};

fn init(folder: &Path, servers: &[&str]) -> String {
    let arguments = ["certs", "init", "--dir", text(folder)];
    said(&quorate(&[&arguments[..], servers].concat()), 0)
}

/// The files, which nobody but their owner may read.
fn files(folder: &Path) -> BTreeMap<String, String> {
    let entries = fs::read_dir(folder).expect("a folder");
    let read = entries.map(|entry| {
        let path = entry.expect("an entry").path();
        let mode = fs::metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{}", path.display());
        let name = path.file_name().expect("a name").to_string_lossy().into();
        (name, fs::read_to_string(&path).expect("text"))
    });
    read.collect()
}

#[test]
fn the_lines_that_are_printed_start_a_server() {
    let folder = TempDir::new().expect("a folder");
    let certs = folder.path().join("certs");
    let printed = init(&certs, &["zk1.example.com,10.0.0.1", "zk2.example.com"]);
    let lines = printed.lines().filter(|line| {
        line.split_once('=')
            .is_some_and(|(key, _)| key.starts_with("ssl") || key == "secureClientPort")
    });
    let lines: Vec<&str> = lines.collect();
    assert_eq!(lines.len(), 6, "{printed}");
    let config = folder.path().join("zoo.cfg");
    let text = format!(
        "dataDir={}\n{}\n",
        folder.path().display(),
        lines.join("\n")
    );
    fs::write(&config, text).expect("it is written");
    let (FullConfig { config, .. }, warnings) =
        FullConfig::load(Some(&config), &[]).expect("a configuration");
    assert!(warnings.is_empty(), "{warnings:?}");
    for settings in [config.tls.client, config.tls.peers] {
        let credentials = Credentials::load_at(&settings.expect("TLS is asked for"), Vec::new());
        let expires_at = credentials.expect("good files").expires_at();
        assert!(expires_at.is_some());
    }
}

#[test]
fn a_client_in_rust_is_shown_with_the_files_that_it_needs() {
    let folder = TempDir::new().expect("a folder");
    let printed = init(folder.path(), &["zk1.example.com"]);
    let file = |name| format!("\"{}\"", folder.path().join(name).display());
    let (ca, own) = (file("ca.pem"), file("client.pem"));
    let line = format!("from_files({ca}).client_files({own}, {own})");
    assert!(printed.contains(&line), "{printed}");
}

#[test]
fn files_that_are_there_stay_as_they_are() {
    let folder = TempDir::new().expect("a folder");
    let certs = folder.path().join("certs");
    init(&certs, &["zk1"]);
    let before = files(&certs);
    let names: Vec<&String> = before.keys().collect();
    assert_eq!(names, ["ca.key", "ca.pem", "client.pem", "zk1.pem"]);

    let printed = init(&certs, &["zk1", "zk2"]);
    assert!(printed.contains("zk1.pem: already exists"), "{printed}");
    let mut after = files(&certs);
    assert!(after.remove("zk2.pem").is_some());
    assert_eq!(after, before);

    // Another authority would not be believed by those who have this one's certificate.
    fs::remove_file(certs.join("ca.key")).expect("it is there");
    let refused = quorate(&["certs", "init", "--dir", text(&certs), "zk3"]);
    assert_names(&said(&refused, 2), &["ca.key", "--dir"]);
    assert!(!certs.join("zk3.pem").exists());
}

#[test]
fn names_that_no_server_can_have_are_refused() {
    let folder = TempDir::new().expect("a folder");
    let certs = folder.path().join("certs");
    for (servers, reason) in [
        (&["zk1:2888"][..], "without ports"),
        (&["../zk1"], "without ports"),
        (&[""], "not a valid host name"),
        (&["zk1", "zk1"], "duplicate file name"),
        (&["client"], "duplicate file name"),
    ] {
        let arguments = ["certs", "init", "--dir", text(&certs)];
        let refused = quorate(&[&arguments[..], servers].concat());
        assert!(said(&refused, 2).contains(reason), "{servers:?}");
        assert!(!certs.exists());
    }
}
