//! Builds the campaign's fuzzer binaries.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use crate::root;

/// Set while cargo runs this program as its compiler wrapper.
pub(crate) const AS_COMPILER: &str = "QUORATE_FUZZ_COMPILES";

/// Builds all targets with optimizations and debug assertions.
///
/// There is no sanitizer, which would take half of the time: the fuzzed crates forbid unsafe code. Comparisons are not
/// traced, which would take another third: the seeds contain the words and numbers that matter.
pub(crate) fn build() -> io::Result<()> {
    let built = Command::new("cargo")
        .args("fuzz build --sanitizer none --no-trace-compares".split(' '))
        .current_dir(root().join("tests/fuzz"))
        // Allows the fuzzer's compiler flags on a stable toolchain.
        .env("RUSTC_BOOTSTRAP", "1")
        .env("RUSTC_WRAPPER", std::env::current_exe()?)
        .env(AS_COMPILER, "1")
        // Other builds are instrumented differently, which cargo cannot detect.
        .env("CARGO_TARGET_DIR", build_directory())
        .status()?;
    match built.success() {
        true => Ok(()),
        false => Err(io::Error::other("the targets do not build")),
    }
}

fn build_directory() -> PathBuf {
    root().join("tests/fuzz/target/campaign")
}

/// Runs the compiler for cargo, with coverage instrumentation for Quorate's crates only.
pub(crate) fn compile() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let compiler = words.next().unwrap_or_default();
    let words: Vec<String> = words.collect();
    let name = words.windows(2).find(|pair| pair[0] == "--crate-name");
    let is_ours = name.is_some_and(|pair| pair[1].starts_with("quorate"));
    let words = words
        .iter()
        .filter(|word| is_ours || !word.contains("sancov") && !word.contains("sanitizer-"))
        // Level 4 also traces indirect calls, which libFuzzer uses only with `-use_value_profile`.
        .map(|word| word.replace("coverage-level=4", "coverage-level=3"));
    match Command::new(compiler)
        .args(words)
        .arg("-Cdebuginfo=0")
        .status()
    {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Returns the path of a target's binary.
pub(crate) fn path(name: &str) -> io::Result<PathBuf> {
    // The first level is named after the machine's target triple.
    let triples = fs::read_dir(build_directory()).into_iter().flatten();
    triples
        .flatten()
        .map(|triple| triple.path().join("release").join(name))
        .find(|path| path.is_file())
        .ok_or_else(|| io::Error::other(format!("{name} is not built: use --build")))
}
