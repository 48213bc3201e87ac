//! See `quorate_fuzz_targets::cli::cli_value`.

#![no_main]

use quorate_fuzz_targets::{cli, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(cli::cli_value(input)));
