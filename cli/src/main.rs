//! The entry point of the `quorate` binary.
//!
//! Keep all other code in the library target. Cargo compiles a library while the server is still being optimized, but
//! starts a binary only after all its dependencies have finished.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate::main()
}
