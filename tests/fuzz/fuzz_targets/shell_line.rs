//! See `quorate_fuzz_targets::cli::shell_line`.

#![no_main]

use quorate_fuzz_targets::{cli, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(cli::shell_line(input)));
