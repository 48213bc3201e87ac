//! Starts programs with a known environment, so that no test depends on the user's shell.
//!
//! The CLI's tests include this file by its path, so it uses only the standard library.

use std::env;
use std::ffi::OsStr;
use std::process::Command;

/// Where programs, libraries and temporary files are, and how panics and coverage are reported.
const INHERITED: [&str; 5] = [
    "PATH",
    "LD_LIBRARY_PATH",
    "TMPDIR",
    "RUST_BACKTRACE",
    "LLVM_PROFILE_FILE",
];
/// The real home directory may contain `contexts.toml` or `.curlrc`.
const FIXED: [(&str, &str); 3] = [("HOME", "/nonexistent"), ("LANG", "C.UTF-8"), ("TZ", "UTC")];

/// Returns a command that inherits none of the user's settings.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(FIXED);
    for name in INHERITED {
        command.envs(env::var_os(name).map(|value| (name, value)));
    }
    command
}

/// Returns a command with this process's whole environment.
///
/// Use it for toolchains, which need their caches and mirrors, and for the test binary, which reads `QUORATE_SEED` and
/// the other test variables.
pub fn inheriting(program: impl AsRef<OsStr>) -> Command {
    Command::new(program)
}
