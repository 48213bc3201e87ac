//! See `quorate_fuzz_targets::cli::server_output`.

#![no_main]

use quorate_fuzz_targets::{cli, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(cli::server_output(input)));
