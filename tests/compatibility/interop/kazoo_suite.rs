//! kazoo's own tests, with three servers of Quorate where they start Java.

use std::path::Path;
use std::time::Duration;

use quorate_tests::environment::inheriting;
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::process::run;
use quorate_tests::server::quorate_binary;

/// Clients, watches, transactions, reconfig, TLS and SASL. `just kazoo` runs the others as well, which are about
/// kazoo's recipes and take eight minutes.
const SELECTED: &str = "test_client or test_sasl";
const PATIENCE: Duration = Duration::from_secs(600);

#[test]
fn kazoos_own_tests_of_its_client_pass() {
    require(&[Need::Kazoo("2.11"), Need::PureSasl]);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("compatibility/kazoo/run");
    let mut command = inheriting(script);
    command
        .args(["-q", "--timeout", "120", "-k", SELECTED])
        .env("QUORATE_BIN", quorate_binary().unwrap());
    let done = run(command, "", PATIENCE).unwrap();
    assert!(done.success, "{}\n{}", done.stdout, done.stderr);
    assert!(done.stdout.contains(" passed"), "{}", done.stdout);
}
