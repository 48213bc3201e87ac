//! Checks which features this package gives to development builds, and that other builds lack them.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns a line with the name, version and features of each package that the arguments select.
fn packages(arguments: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none", "--format={p} [{f}]"])
        .args(arguments.split(' '))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{output:?}");
    let lines = String::from_utf8_lossy(&output.stdout).replace(" (*)", "");
    lines.lines().map(str::to_owned).collect()
}

#[test]
fn no_test_adds_a_feature_to_the_server_or_its_dependencies() {
    let own = packages("--package=quorate-features --edges=normal,build");
    let all = packages("--workspace --edges=normal,build,dev");
    assert!(own.iter().any(|it| it.starts_with("quorate-cli ")));
    let differing = Vec::from_iter(own.difference(&all));
    assert!(
        differing.is_empty(),
        "add the dependency that changes these to tests/support/features/Cargo.toml: {differing:#?}"
    );
}

#[test]
fn an_installed_binary_has_no_feature_for_tests() {
    let is_for_tests = |it: &String| it.contains("test-util") || it.contains("fuzzing");
    let has_one = |package| packages(package).iter().any(is_for_tests);
    assert!(has_one("--package=quorate-features --edges=normal"));
    assert!(!has_one("--package=quorate-cli --edges=normal"));
}
