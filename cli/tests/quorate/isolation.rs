//! The user's shell does not reach the programs that tests start.

use std::path::Path;
use std::{env, fs};

use tempfile::TempDir;

use crate::environment::inheriting;
use crate::run::{assert_names, quorate, said};

const INNER_TESTS: [&str; 2] = [
    "etcd::the_yaml_that_etcd_accepts_is_accepted",
    "isolation::no_contexts_file_is_read",
];

#[test]
fn no_contexts_file_is_read() {
    // No context is found. An invalid file would be a usage error.
    said(&quorate(&["contexts"]), 6);
}

#[test]
fn tests_pass_in_a_shell_with_invalid_settings() {
    let home = TempDir::new().unwrap();
    let config = home.path().join(".config");
    fs::create_dir_all(config.join("quorate")).unwrap();
    fs::write(config.join("quorate/contexts.toml"), "invalid").unwrap();
    let output = inheriting(env::current_exe().unwrap())
        .arg("--exact")
        .args(INNER_TESTS)
        .envs(["ETCD_BIN", "QUORATE_OUTPUT", "QUORATE_THREADS"].map(|name| (name, "invalid")))
        .env("HOME", home.path())
        .env("XDG_CONFIG_HOME", config)
        .output();
    assert_names(&said(&output.unwrap(), 0), &["2 passed"]);
}

#[test]
fn every_program_is_started_through_the_environment_module() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let suites = [
        "cli/tests",
        "tests/compatibility",
        "tests/crash/faults",
        "tests/end-to-end",
        "tests/support/harness",
        "tests/upgrade",
    ];
    let mut paths = Vec::from(suites.map(|suite| root.join(suite)));
    assert!(paths.iter().all(|path| path.is_dir()), "{paths:?}");
    let mut direct = Vec::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() && !path.ends_with("target") {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            if source.contains(concat!("Command", "::new")) {
                direct.push(path);
            }
        }
    }
    let allowed = [root.join("tests/support/harness/environment.rs")];
    assert_eq!(direct, allowed, "use environment::isolated");
}
