//! A release has a version of its own, and all that is handed out with it names that one.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    fs::read_to_string(root.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// `1.2.3`, as numbers that compare.
fn numbers(version: &str) -> Vec<u64> {
    let numbers = version.split('.').map(|number| number.parse().unwrap());
    numbers.collect()
}

#[test]
fn what_comes_after_a_release_has_a_higher_version() {
    let changelog = read("CHANGELOG.md");
    let mut sections = changelog.split("\n## [").skip(1);
    let unreleased = sections.next().unwrap();
    assert!(unreleased.starts_with("Unreleased]"), "{unreleased}");
    let has_entries = unreleased.lines().any(|line| line.starts_with("- "));
    let (released, _) = sections.next().unwrap().split_once(']').unwrap();
    let (ours, released) = (numbers(VERSION), numbers(released));
    assert!(
        if has_entries {
            ours > released
        } else {
            ours >= released
        },
        "{released:?} is released, and this is {VERSION}: count up, see CONTRIBUTING.md"
    );
}

#[test]
fn whatever_names_the_version_names_this_one() {
    let mut named = 0;
    for (path, before) in [
        ("Cargo.toml", "version = \""),
        ("testing/Cargo.toml", "version = \""),
        ("packaging/helm/quorate/Chart.yaml", "ersion: "),
        ("packaging/compose.yaml", "quorate:"),
        ("docs/install.md", "quorate_"),
        ("docs/install.md", "quorate-"),
        ("docs/install.md", "quorate:"),
        ("docs/install.md", "quorate_server-"),
        ("docs/install.md", "quorate-server-"),
        ("sdk/python/pyproject.toml", "version = \""),
        ("docs/recipes/java.md", "<version>"),
        ("docs/coming-from-zookeeper.md", "-quorate-"),
    ] {
        let text = read(path);
        // Other crates' versions stand in lines of their own.
        let lines = text.lines().filter(|line| {
            path != "Cargo.toml" || line.contains("quorate-") || line.starts_with("version")
        });
        for rest in lines.flat_map(|line| line.split(before).skip(1)) {
            let is_part = |c: char| c.is_ascii_digit() || c == '.';
            let version = rest.split(|c| !is_part(c)).next().unwrap_or_default();
            if version.matches('.').count() == 2 {
                assert_eq!(version, VERSION, "{path}: {before}{rest}");
                named += 1;
            }
        }
    }
    assert!(named >= 15, "{named} places");
}

/// `--locked` refuses what does not fit, but nobody builds these each day.
#[test]
fn the_lock_files_of_other_workspaces_have_this_version() {
    for path in [
        "tests/fuzz/Cargo.lock",
        "bench/clients/Cargo.lock",
        "examples/Cargo.lock",
    ] {
        let text = read(path);
        let (_, rest) = text.split_once("name = \"quorate-protocol\"\n").unwrap();
        let line = format!("version = \"{VERSION}\"\n");
        assert!(
            rest.starts_with(&line),
            "{path}: cargo update -w --manifest-path {}",
            path.replace(".lock", ".toml")
        );
    }
}

/// Those that are missing there could change without a trace in `quorate --version`.
#[test]
fn the_commit_of_the_binary_is_that_of_all_its_crates() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .canonicalize()
        .unwrap();
    let mut tree = Command::new(env!("CARGO"));
    tree.current_dir(&root)
        .args(["tree", "--offline", "--locked", "-p", "quorate-cli"]);
    let tree = tree
        .args(["-e", "normal", "--prefix", "none"])
        .output()
        .unwrap();
    let tree = String::from_utf8(tree.stdout).unwrap();
    let inside = format!("({}/", root.display());
    let folders = tree
        .lines()
        .filter_map(|line| line.split(&inside).nth(1)?.split(')').next());
    let folders: BTreeSet<&str> = folders.collect();
    assert!(folders.len() > 6, "{tree}");
    let script = read("cli/build.rs");
    for folder in folders {
        let folder = folder
            .strip_prefix("cli/")
            .map_or(format!("../{folder}"), str::to_owned);
        let is_named = ["/src", ""]
            .iter()
            .any(|end| script.contains(&format!("\"{folder}{end}\"")))
            || folder == "../cli";
        assert!(is_named, "{folder} is missing in cli/build.rs");
    }
}
