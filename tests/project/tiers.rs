//! Checks that no suite and no test binary is left out of the tiers.

use std::io::{self, Write as _};

const SUITES: &str = include_str!("../../.ci/suite");
const CHECK: &str = include_str!("../../.ci/check");
const CI: &str = include_str!("../../.ci/run");
const FULL: &str = include_str!("../../.ci/full");
const MANIFESTS: [&str; 4] = [
    include_str!("../Cargo.toml"),
    include_str!("../crash/storage/Cargo.toml"),
    include_str!("../fuzz/targets/Cargo.toml"),
    include_str!("../simulation/simulator/Cargo.toml"),
];

/// The names of the suites that `.ci/suite` defines.
fn suites() -> impl Iterator<Item = String> {
    SUITES
        .lines()
        .filter_map(|line| line.strip_prefix("suite_")?.strip_suffix("() {"))
        .map(|name| name.replace('_', "-"))
}

/// Returns true if a tier's script names the suite outside its comments.
fn runs(tier: &str, suite: &str) -> bool {
    tier.lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .flat_map(|line| line.split([' ', '(', ')', ';']))
        .any(|word| word == suite)
}

/// Also tells the reader of the test output which suites this run does not include.
#[test]
fn every_suite_belongs_to_a_tier() {
    assert!(suites().count() > 20);
    for suite in suites() {
        let is_run = [CHECK, CI, FULL].iter().any(|tier| runs(tier, &suite));
        assert!(is_run, "no tier runs the suite {suite}");
    }
    for (command, tier) in [(".ci/run", CI), ("just full", FULL)] {
        let names: Vec<String> = suites()
            .filter(|suite| runs(tier, suite) && !["build", "readme"].contains(&suite.as_str()))
            .collect();
        // Written directly, because the test runner hides what a passing test prints.
        let names = names.join(", ");
        writeln!(
            io::stderr(),
            "\nRun by `{command}`, not by `cargo test`: {names}"
        )
        .unwrap();
    }
}

#[test]
fn every_test_binary_that_cargo_omits_is_run_by_a_suite() {
    let omitted: Vec<&str> = MANIFESTS
        .iter()
        .flat_map(|manifest| manifest.split("[[test]]").skip(1))
        .filter(|target| target.contains("\ntest = false"))
        .filter_map(|target| target.split('"').nth(1))
        .collect();
    assert!(!omitted.is_empty());
    for name in omitted {
        let command = format!("workspace_test --test {name}");
        assert!(SUITES.contains(&command), "no suite runs {name}");
    }
}
