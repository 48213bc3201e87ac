//! The examples do what they say.
//!
//! Each starts a server of its own, and ends with an error if what it shows does not hold. They are built
//! by `cargo test`, beside the tests.
//!
//! This binary does not link the server. It is separate from `faults`, because `cargo test --test faults` builds no example.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

/// More than any of them takes, on a busy machine as well.
const LIMIT: Duration = Duration::from_secs(60);

/// Runs an example to its end: whether it has succeeded, and what it has said.
fn run(example: &str, arguments: &[&str]) -> (bool, String) {
    let test = std::env::current_exe().unwrap();
    // The test is in <target>/<profile>/build/<package>/<hash>/out.
    let built = test.ancestors().nth(5).unwrap().join("examples");
    let program = built.join(example);
    assert!(
        program.exists(),
        "{} is missing: run `cargo build -p quorate-recipes --examples` first",
        program.display()
    );
    // In a group of its own, as one of them starts more processes.
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()
        .unwrap();
    let mut output = child.stdout.take().unwrap();
    let (tell, told) = mpsc::channel();
    let reader = std::thread::spawn(move || {
        let mut said = String::new();
        output.read_to_string(&mut said).unwrap();
        tell.send(()).unwrap();
        said
    });
    let in_time = told.recv_timeout(LIMIT).is_ok();
    if !in_time {
        kill_process_group(Pid::from_child(&child), Signal::KILL).unwrap();
    }
    let status = child.wait().unwrap();
    let said = reader.join().unwrap();
    assert!(in_time, "{example} goes on for too long:\n{said}");
    (status.success(), said)
}

fn succeeds(example: &str) -> String {
    let (success, said) = run(example, &[]);
    assert!(success, "{example}:\n{said}");
    said
}

#[test]
fn a_nightly_job_is_done_once_though_a_machine_is_lost_and_one_comes_late() {
    let said = succeeds("nightly_job");
    assert!(said.contains("4 of 8 "), "{said}");
    assert_eq!(said.matches("the report is complete").count(), 1, "{said}");
    assert!(said.contains("in attempt 2"), "{said}");
}

#[test]
fn a_configuration_is_rolled_out_one_at_a_time() {
    succeeds("rolling_config");
}

#[test]
fn a_caller_is_answered_while_instances_come_and_go() {
    succeeds("service_registry");
}

#[test]
fn no_job_of_a_worker_pool_is_lost() {
    succeeds("worker_pool");
}

#[test]
fn every_customer_is_charged_once_by_a_leader_that_was_stopped() {
    let said = succeeds("payments");
    assert!(said.contains("was refused"), "{said}");
}

#[test]
fn without_fencing_a_customer_is_charged_twice() {
    let (success, said) = run("payments", &["--without-fencing"]);
    assert!(!success, "{said}");
    assert!(said.contains("customer 3 was charged 2 times"), "{said}");
}

/// Those of these pages are doc tests as they stand (`pages` in the crate), but for what is left out.
#[test]
fn no_sample_in_the_documentation_is_left_out_of_the_tests() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for page in [
        "docs/client.md",
        "docs/recipes/README.md",
        "docs/recipes/fencing.md",
        "docs/recipes/reference.md",
        "docs/recipes/timing.md",
    ] {
        let text = std::fs::read_to_string(root.join(page)).unwrap();
        assert!(text.contains("```rust"), "{page}");
        assert!(!text.contains("```rust,ignore"), "{page}");
    }
}
