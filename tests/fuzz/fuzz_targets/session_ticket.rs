//! See `quorate_fuzz_targets::cli::session_ticket`.

#![no_main]

use quorate_fuzz_targets::{cli, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(cli::session_ticket(input)));
