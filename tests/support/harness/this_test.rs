//! The current test's name, seed and output, and helpers for polling and assertions.

use std::fmt::Display;
use std::io::{self, Write};
use std::str::FromStr;
use std::thread;
use std::time::Instant;

use crate::ensemble::PATIENCE;
use crate::process::POLL;

/// Returns the name of the test that runs on the current thread, without its module path.
pub fn name() -> String {
    let thread = thread::current();
    let whole = thread.name().unwrap_or("a test");
    whole.rsplit("::").next().unwrap_or(whole).to_owned()
}

/// Prints a line after the test's name, directly to stderr: the test runner hides a passing test's output.
pub fn say(line: &str) {
    let _ = writeln!(io::stderr(), "{}: {line}", name());
}

/// Polls `look` until it returns `Ok`. On timeout, panics with the last error.
#[track_caller]
pub fn until<T, E: Display>(mut look: impl FnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match look() {
            Ok(found) => return found,
            Err(seen) => assert!(Instant::now() < deadline, "after {PATIENCE:?}: {seen}"),
        }
        thread::sleep(POLL);
    }
}

/// Fails, printing `text`, unless it contains `part`.
#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// Fails unless `text` contains all `facts`: the paths, keys, flags and ids that a message must name.
#[track_caller]
pub fn assert_names(text: &str, facts: &[&str]) {
    for fact in facts {
        assert!(text.contains(fact), "{fact:?} is not in:\n{text}");
    }
}

/// Returns the decimal numbers that are whole words of `text`, in order.
pub fn numbers_in(text: &str) -> Vec<u64> {
    let words = text.split(|c: char| !c.is_alphanumeric());
    words.filter_map(|word| word.parse().ok()).collect()
}

/// Fails, printing `text`, unless it starts with `beginning`.
#[track_caller]
pub fn assert_begins(text: &str, beginning: &str) {
    let begins = text.starts_with(beginning);
    assert!(begins, "{beginning:?} does not begin:\n{text}");
}

/// Parses an environment variable as a number. Returns `None` if it is unset.
pub fn number<T: FromStr>(variable: &str) -> Option<T> {
    let text = std::env::var(variable).ok()?;
    let number = text.parse().ok();
    Some(number.unwrap_or_else(|| panic!("{variable}={text} is no number")))
}

/// Prints and returns the seed of a randomized test: `QUORATE_SEED`, or else a fixed hash of the test's name.
pub fn seed() -> u64 {
    // FNV-1a, because the standard library's hasher may change between Rust releases.
    let hash = name()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
    let seed = number("QUORATE_SEED").unwrap_or(hash);
    say(&format!("QUORATE_SEED={seed}"));
    seed
}

/// Reads a page by its path in the repository. With `include_str!`, each edit of the page would rebuild the tests.
pub fn document(path: &str) -> &'static str {
    let path = format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path);
    text.unwrap_or_else(|error| panic!("{path}: {error}"))
        .leak()
}
