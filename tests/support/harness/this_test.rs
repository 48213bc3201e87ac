//! What a test says of itself to whoever runs it: its name, its seed, and why it cannot run.

use std::fmt::Display;
use std::io::{self, Write};
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use crate::ensemble::PATIENCE;
use crate::process::POLL;

/// The name of the test on whose thread this is called, without its modules.
pub fn name() -> String {
    let thread = thread::current();
    let whole = thread.name().unwrap_or("a test");
    whole.rsplit("::").next().unwrap_or(whole).to_owned()
}

/// A line, which begins with the test's name.
pub fn say(line: &str) {
    print(&format!("{}: {line}", name()));
}

/// Straight to stderr: the test runner would hide what a passing test prints.
fn print(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Looks again and again until it finds something; fails with what it saw last when it never does.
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

/// Fails, and shows the text, unless this is in it.
#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// Fails, and shows the text, unless it begins like this.
#[track_caller]
pub fn assert_begins(text: &str, beginning: &str) {
    let begins = text.starts_with(beginning);
    assert!(begins, "{beginning:?} does not begin:\n{text}");
}

/// A number in the environment.
pub fn number<T: FromStr>(variable: &str) -> Option<T> {
    let text = std::env::var(variable).ok()?;
    let number = text.parse().ok();
    Some(number.unwrap_or_else(|| panic!("{variable}={text} is no number")))
}

/// The seed of a random test: the one `QUORATE_SEED` names, or a new one. Printed, to be used again.
pub fn seed() -> u64 {
    let seed = number("QUORATE_SEED").unwrap_or_else(rand::random);
    say(&format!("QUORATE_SEED={seed}"));
    seed
}

/// Records that this test cannot run here. It passes, except where `QUORATE_INTEGRATION=required`: there it
/// fails.
pub fn skip(reason: &str) {
    skip_unless("QUORATE_INTEGRATION", reason);
}

/// As [`skip`], by another variable.
pub fn skip_unless(variable: &str, reason: &str) {
    static SKIPPED: AtomicUsize = AtomicUsize::new(0);
    let count = SKIPPED.fetch_add(1, Ordering::Relaxed) + 1;
    let name = name();
    print(&format!(
        "skipped: {name}: {reason} (skipped so far: {count})"
    ));
    let required = std::env::var(variable).is_ok_and(|value| value == "required");
    assert!(
        !required,
        "skipped: {name}: {reason}, but {variable}=required"
    );
}
