//! Runs the binary, and asks what it has said.

use std::path::Path;
use std::process::{Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::environment::isolated;

pub(crate) fn quorate(arguments: &[&str]) -> Output {
    quorate_with(arguments, &[])
}

pub(crate) fn quorate_with(arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    isolated(env!("CARGO_BIN_EXE_quorate"))
        .args(arguments)
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .output()
        .expect("the binary runs")
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Waits until `happened`, far longer than it should take.
#[track_caller]
pub(crate) fn until(what: &str, mut happened: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !happened() {
        assert!(begun.elapsed() < Duration::from_secs(60), "in vain: {what}");
        sleep(Duration::from_millis(20));
    }
}

/// Fails unless `text` contains all `facts`: the paths, keys, flags and ids that a message must name.
#[track_caller]
pub(crate) fn assert_names(text: &str, facts: &[&str]) {
    for fact in facts {
        assert!(text.contains(fact), "{fact:?} is not in:\n{text}");
    }
}

/// Asserts the exit code, and returns both streams.
#[track_caller]
pub(crate) fn said(output: &Output, code: i32) -> String {
    let text = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let text = text.join("");
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

/// Reads a page by its path in the repository. With `include_str!`, each edit of the page would rebuild the tests.
pub(crate) fn document(path: &str) -> &'static str {
    let path = format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path);
    text.unwrap_or_else(|error| panic!("{path}: {error}"))
        .leak()
}
